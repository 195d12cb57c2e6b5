//! Changes toxics while the proxy runs: one command per line, and one line in reply.

use std::io::{self, BufRead, IsTerminal, Write};
use std::sync::Arc;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::Proxy;
use crate::net::within_timeout;
use crate::text::printable;

const COMMAND_BYTES_MAX: u64 = 4096;
pub(crate) const ERROR_PREFIX: &str = "error: ";

fn execute(proxy: &Proxy, line: &str) -> String {
    let result = match line.trim().split_once(' ').unwrap_or((line.trim(), "")) {
        ("add", toxic) => toxic.trim().parse().and_then(|toxic| proxy.add(toxic)).map(|id| format!("added toxic {id}")),
        ("remove", which) => match proxy.remove(Some(which.trim())) {
            0 => Err(format!("there is no toxic {which:?}")),
            count => Ok(format!("removed {count}")),
        },
        ("clear", "") => Ok(format!("removed {}", proxy.remove(None))),
        ("list", "") => {
            let listed: Vec<String> =
                proxy.rules.borrow().iter().map(|rule| format!("{} {}", rule.id, rule.toxic.text)).collect();
            Ok(if listed.is_empty() { "no toxics".to_owned() } else { listed.join("; ") })
        }
        _ => Err("the commands are: add TOXIC, remove NUMBER, clear, list".to_owned()),
    };
    format!("{}\n", printable(&result.unwrap_or_else(|error| format!("{ERROR_PREFIX}{error}"))))
}

/// Takes one command per connection, so the body of a stray HTTP request is never run.
pub(crate) async fn serve(proxy: Arc<Proxy>, listener: TcpListener) {
    let answer = async |mut stream: TcpStream| {
        let mut line = String::new();
        BufReader::new((&mut stream).take(COMMAND_BYTES_MAX)).read_line(&mut line).await?;
        stream.write_all(execute(&proxy, &line).as_bytes()).await
    };
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(within_timeout(answer(stream)).await),
            Err(_) => tokio::time::sleep(std::time::Duration::from_millis(500)).await,
        }
    }
}

/// Reads commands from standard input, unless the proxy is a background job, which a read would stop.
pub(crate) fn read_stdin(proxy: Arc<Proxy>) {
    if io::stdin().is_terminal() && rustix::termios::tcgetpgrp(io::stdin()).ok() != Some(rustix::process::getpgrp()) {
        return;
    }
    std::thread::spawn(move || {
        for line in io::stdin().lock().lines().map_while(Result::ok).filter(|line| !line.trim().is_empty()) {
            let _ = io::stderr().write_all(execute(&proxy, &line).as_bytes());
        }
    });
}
