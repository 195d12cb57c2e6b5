//! Listening sockets and the accept loop that all listeners share.

use std::future::Future;
use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Connections that wait in the kernel to be accepted.
const BACKLOG: i32 = 4096;
/// Pause after an accept that failed for want of file descriptors or memory.
const PAUSE: Duration = Duration::from_millis(50);
/// Accepts in one pass over an arbiter's tasks. A message takes three passes, and each holds the work of the connections accepted in the ones
/// before: in a storm the rest is to wait in the kernel, not in front of clients that are in.
const PASS_ACCEPTS: u128 = 32;
/// Where passes are long for other reasons, one for so much of their time: busy clients do not keep new ones out.
const ACCEPT_EVERY: Duration = Duration::from_micros(500);

/// Binds `count` sockets to one address; port 0 becomes the same free port for all.
pub fn bind_shared(address: SocketAddr, count: usize) -> io::Result<Vec<StdListener>> {
    // SO_REUSEPORT would also let a second broker of the same user share the port unnoticed: an exclusive bind tells first.
    let probe = socket(address, false)?;
    let bound = probe.local_addr()?.as_socket().unwrap_or(address);
    drop(probe);
    (0..count).map(|_| socket(bound, true).map(StdListener::from)).collect()
}

fn socket(address: SocketAddr, share: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(share)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    if share {
        // Accepted sockets have it from the listening one: a system call less for each.
        socket.set_tcp_nodelay(true)?;
        socket.listen(BACKLOG)?;
        socket.set_nonblocking(true)?;
    } else {
        // Listening is what finds another listener with SO_REUSEADDR on the same port.
        socket.listen(1)?;
    }
    Ok(socket)
}

/// Accepts until stopped and hands each connection on.
pub async fn accept_loop<F, Fut>(socket: StdListener, stop: CancellationToken, handle: F)
where
    F: Fn(TcpStream, SocketAddr) -> Fut,
    Fut: Future<Output = ()>,
{
    let listener = match TcpListener::from_std(socket) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "a listening socket cannot be used");
            return;
        }
    };
    let mut left = PASS_ACCEPTS;
    loop {
        if left == 0 {
            let began = Instant::now();
            tokio::task::yield_now().await;
            left = (began.elapsed().as_micros() / ACCEPT_EVERY.as_micros()).max(PASS_ACCEPTS);
        }
        left -= 1;
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stop.cancelled() => return,
        };
        match accepted {
            Ok((stream, peer)) => {
                handle(stream, peer).await;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection; trying again shortly (too many open files?)");
                actix_rt::time::sleep(PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::{poll_fn, ready};
    use std::pin::pin;

    use super::*;

    /// The clock stands still: passes take no time.
    #[tokio::test(start_paused = true)]
    async fn others_have_a_turn_between_the_accepts_of_a_full_backlog() {
        const CLIENTS: usize = 100;
        let socket = bind_shared(([127, 0, 0, 1], 0).into(), 1).unwrap().remove(0);
        let _clients: Vec<_> =
            (0..CLIENTS).map(|_| std::net::TcpStream::connect(socket.local_addr().unwrap()).unwrap()).collect();
        let (stop, turns) = (CancellationToken::new(), RefCell::new(Vec::new()));
        let mut accepting = pin!(accept_loop(socket, stop.clone(), |_, _| {
            let mut turns = turns.borrow_mut();
            *turns.last_mut().unwrap() += 1;
            if turns.iter().sum::<usize>() == CLIENTS {
                stop.cancel();
            }
            ready(())
        }));
        poll_fn(|cx| {
            turns.borrow_mut().push(0);
            accepting.as_mut().poll(cx)
        })
        .await;
        assert_eq!(turns.borrow().iter().max().map(|most| *most as u128), Some(PASS_ACCEPTS), "{turns:?}");
    }
}
