//! The parts of the `rpc` scene that other flows lack: requesters and responders.

use std::cell::RefCell;
use std::rc::Rc;

use tokio::task::JoinSet;

use super::Names;
use crate::Failure;
use crate::mqtt::codec::Frame;
use crate::net::grpc::GrpcClient;
use crate::traffic::publisher::Publisher;
use crate::traffic::subscriber::Subscriber;
use crate::worker::drive::Machine;
use crate::worker::thread::Thread;

const PUBLISH: u8 = 3;

/// Publishes queries and receives their responses on one connection.
pub(super) struct Requester {
    pub publisher: Rc<RefCell<Publisher>>,
    pub subscriber: Rc<RefCell<Subscriber>>,
}

impl Machine for Requester {
    fn produce(&mut self, thread: &Thread, now_ns: u64, out: &mut Vec<u8>) {
        self.publisher.borrow_mut().produce(thread, now_ns, out);
    }

    fn handle(
        &mut self,
        thread: &Thread,
        frame: Frame,
        packet: &[u8],
        now_ns: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        // Both machines collect their times in the thread's one list, so each finishes at once.
        if frame.first_byte >> 4 == PUBLISH {
            handle(
                &mut *self.subscriber.borrow_mut(),
                thread,
                (frame, packet),
                now_ns,
                out,
            )
        } else {
            handle(
                &mut *self.publisher.borrow_mut(),
                thread,
                (frame, packet),
                now_ns,
                out,
            )
        }
    }

    fn finish_read(&mut self, _: &Thread, _: u64) {}
}

fn handle(
    machine: &mut impl Machine,
    thread: &Thread,
    (frame, packet): (Frame, &[u8]),
    now_ns: u64,
    out: &mut Vec<u8>,
) -> Result<(), Failure> {
    machine.handle(thread, frame, packet, now_ns, out)?;
    machine.finish_read(thread, now_ns);
    Ok(())
}

/// Subscribes the responders. They run until the result is dropped, or end with a failure.
pub(super) async fn start_responders(
    names: &Names,
    grpc: &[String],
    responders: usize,
) -> Result<JoinSet<Failure>, Failure> {
    let mut tasks = JoinSet::new();
    for (number, address) in grpc.iter().cycle().take(responders).enumerate() {
        let mut subscribed = subscribe_responder(names, address, number).await;
        for next in grpc.iter().cycle().skip(number + 1).take(grpc.len() - 1) {
            if subscribed.is_err() {
                subscribed = subscribe_responder(names, next, number).await;
            }
        }
        tasks.spawn(subscribed?);
    }
    Ok(tasks)
}

async fn subscribe_responder(
    names: &Names,
    address: &str,
    number: usize,
) -> Result<impl Future<Output = Failure> + use<>, Failure> {
    let subscribe = async {
        let id = names.client("responder-", number);
        let client = GrpcClient::connect(address, id, names.target.password.clone()).await?;
        client.echo(names.channel(0), "bench").await
    };
    tokio::time::timeout(names.setup_timeout, subscribe)
        .await
        .map_err(|_| Failure::Timeout {
            what: "gRPC subscription",
            ms: names.setup_timeout.as_millis(),
        })?
}
