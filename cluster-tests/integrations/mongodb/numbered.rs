//! Publishes numbered messages without pause, through any failures, and remembers which were
//! acknowledged.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options, publish};
use crate::harness::wait;

const PATIENCE: Duration = Duration::from_secs(5);
const PROGRESS: Duration = Duration::from_secs(90);

/// Each number is sent once, so a second copy anywhere is the broker's doing. The publisher has its
/// own thread.
pub(crate) struct Numbered {
    acknowledged: Arc<Mutex<Vec<u64>>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Numbered {
    /// Publishes the decimal numbers from 0 to `topic`, in a persistent session on any of `nodes`.
    pub(crate) fn start(nodes: Vec<SocketAddr>, topic: &'static str, qos: QoS) -> Self {
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        let stop = Arc::new(AtomicBool::new(false));
        let shared = Arc::clone(&acknowledged);
        let stopped = Arc::clone(&stop);
        let run = async move {
            let options = Options::v5(&format!("numbered {topic}"))
                .expiry(600)
                .connack_within(PATIENCE);
            let mut numbers = 0_u64..;
            for node in nodes
                .iter()
                .cycle()
                .take_while(|_| !stopped.load(Ordering::Relaxed))
            {
                let Ok(mut client) = Client::try_connect(*node, &options).await else {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                };
                client.patience = PATIENCE;
                for number in numbers
                    .by_ref()
                    .take_while(|_| !stopped.load(Ordering::Relaxed))
                {
                    match client
                        .try_publish(publish(topic, number.to_string().as_bytes(), qos))
                        .await
                    {
                        Ok(code) if !code.is_error() => shared.lock().unwrap().push(number),
                        Ok(_) | Err(_) => break,
                    }
                }
            }
        };
        let thread = std::thread::spawn(|| {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap()
                .block_on(run)
        });
        Self {
            acknowledged,
            stop,
            thread: Some(thread),
        }
    }

    pub(crate) fn acknowledged(&self) -> Vec<u64> {
        self.acknowledged.lock().unwrap().clone()
    }

    /// Waits until `count` further messages are acknowledged.
    #[track_caller]
    pub(crate) fn wait_for_more(&self, count: usize) {
        let so_far = || self.acknowledged.lock().unwrap().len();
        let wanted = so_far() + count;
        wait::until(
            &format!("{count} more messages are acknowledged"),
            PROGRESS,
            || (so_far() >= wanted).then_some(()),
        );
    }

    /// Stops, and returns the acknowledged numbers.
    pub(crate) fn finish(mut self) -> Vec<u64> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().unwrap();
        self.acknowledged()
    }
}

impl Drop for Numbered {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
