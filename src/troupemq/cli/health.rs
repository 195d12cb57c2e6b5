//! `troupemq health`: queries a node's health API, for containers that have no HTTP client.

use std::error::Error;
use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, HOST};
use hyper::{Request, Response, Version};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::io::AsyncReadExt;

use super::write_line;

#[derive(Debug, Clone, PartialEq, Eq, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct HealthArgs {
    /// Base URL of the node's HTTP listener
    ///
    /// The address of the `http` element in config.xml, as http://HOST or http://HOST:PORT.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8080", value_parser = base)]
    pub url: Base,

    /// Check liveness instead of readiness
    ///
    /// A node that is waiting for its cluster is live but not ready. Restart a container or pod
    /// only when the liveness check fails.
    #[arg(long)]
    pub liveness: bool,

    /// Time to wait for the response, in seconds
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 3,
        value_parser = clap::value_parser!(u16).range(1..=300)
    )]
    pub timeout: u16,
}

/// Host and port of a URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Base {
    host: String,
    port: u16,
}

const EXAMPLES: &str = "\
Examples:
  troupemq health
      Print UP, or DOWN and the reason
  troupemq health --liveness
  troupemq health --url http://node2:8080

Exit status: 0 up, 1 down or no response, 2 usage error.";

/// Maximum response size in bytes, including the headers.
const ANSWER_MAX: u64 = 1 << 20;
/// The default HTTP port.
const PORT: u16 = 80;

pub fn run(arguments: &HealthArgs) -> ExitCode {
    match query(arguments) {
        Ok(verdict) => {
            write_line(&mut io::stdout(), &verdict.text);
            if verdict.up {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            }
        }
        Err(error) => {
            let Base { host, port } = &arguments.url;
            let message = format!(
                "troupemq: health check of {host}:{port} failed: {error}; check that the node is running and has <http> on that address"
            );
            write_line(&mut io::stderr(), message);
            ExitCode::FAILURE
        }
    }
}

struct Verdict {
    up: bool,
    /// `UP`, or `DOWN: ` followed by the reasons.
    text: String,
}

fn base(text: &str) -> Result<Base, String> {
    let hint = "expected http://HOST[:PORT], such as http://127.0.0.1:8080";
    let authority = text
        .strip_prefix("http://")
        .map(|rest| rest.strip_suffix('/').unwrap_or(rest))
        .unwrap_or_default();
    let (host, port) = match authority.rsplit_once(':') {
        // The last colon of an IPv6 address is inside its brackets.
        Some((host, port)) if !port.ends_with(']') => (
            host,
            port.parse::<u16>()
                .map_err(|_| format!("{port:?} is not a port number; {hint}"))?,
        ),
        _ => (authority, PORT),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if host.is_empty()
        || host.contains(|c: char| "/@?#".contains(c) || c.is_whitespace() || c.is_control())
    {
        return Err(hint.to_owned());
    }
    Ok(Base {
        host: host.to_owned(),
        port,
    })
}

/// Opens the connection itself, because reqwest's URLs cannot have an IPv6 zone (`[fe80::1%eth0]`).
fn query(arguments: &HealthArgs) -> io::Result<Verdict> {
    let Base { host, port } = &arguments.url;
    let timeout = Duration::from_secs(arguments.timeout.into());
    let deadline = Instant::now() + timeout;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut refused = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
    for address in (host.as_str(), *port).to_socket_addrs()? {
        let answer = left(deadline)
            .and_then(|left| TcpStream::connect_timeout(&address, left))
            .and_then(|stream| {
                let path = if arguments.liveness {
                    "liveness"
                } else {
                    "readiness"
                };
                runtime.block_on(get(
                    stream,
                    &format!("/api/v1/health/{path}"),
                    host,
                    deadline,
                ))
            });
        match answer {
            Ok(answer) => return verdict(answer),
            Err(error) => refused = error,
        }
    }
    Err(refused)
}

fn left(deadline: Instant) -> io::Result<Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() {
        Err(io::ErrorKind::TimedOut.into())
    } else {
        Ok(left)
    }
}

/// Returns `None` if the server does not send a complete HTTP response.
async fn get(
    stream: TcpStream,
    path: &str,
    host: &str,
    deadline: Instant,
) -> io::Result<Option<Response<Bytes>>> {
    let host = if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    };
    let request = Request::get(path)
        .version(Version::HTTP_10)
        .header(HOST, host)
        .header(ACCEPT, "application/json");
    let request = request
        .body(Empty::<Bytes>::new())
        .map_err(io::Error::other)?;
    stream.set_nonblocking(true)?;
    let (reader, writer) = tokio::net::TcpStream::from_std(stream)?.into_split();
    let mut reader = reader.take(ANSWER_MAX + 1);
    let socket = TokioIo::new(tokio::io::join(&mut reader, writer));
    let (mut sender, connection) = http1::handshake(socket).await.map_err(io::Error::other)?;
    let response = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        body.collect()
            .await
            .map(|body| Response::from_parts(head, body.to_bytes()))
    };
    // The connection ends once `sender` is dropped, and passes its errors on to the response.
    let exchange = tokio::time::timeout(
        left(deadline)?,
        futures_util::future::join(response, connection),
    );
    let (response, _) = exchange
        .await
        .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?;
    if reader.limit() == 0 {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the response is too large",
        ));
    }
    response
        .map(Some)
        .or_else(|error| socket_error(&error).map_or(Ok(None), Err))
}

fn socket_error(error: &hyper::Error) -> Option<io::Error> {
    error
        .source()?
        .downcast_ref::<io::Error>()?
        .raw_os_error()
        .map(io::Error::from_raw_os_error)
}

fn verdict(answer: Option<Response<Bytes>>) -> io::Result<Verdict> {
    let invalid = || {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "the response is not from a health API",
        )
    };
    let answer = answer.ok_or_else(invalid)?;
    let body: Value = serde_json::from_slice(answer.body()).map_err(|_| invalid())?;
    match (
        answer.status().as_u16(),
        body.get("status").and_then(Value::as_str),
    ) {
        (200, Some("UP")) => Ok(Verdict {
            up: true,
            text: "UP".to_owned(),
        }),
        (503, Some("DOWN")) => Ok(Verdict {
            up: false,
            text: format!("DOWN: {}", reasons(&body)),
        }),
        _ => Err(invalid()),
    }
}

/// Describes why the node is not ready.
fn reasons(body: &Value) -> String {
    let mut reasons = Vec::new();
    if body.pointer("/details/draining").and_then(Value::as_bool) == Some(true) {
        reasons.push("the node is draining".to_owned());
    }
    if let Some(waiting) = body
        .pointer("/components/cluster/details/waiting-for")
        .and_then(Value::as_str)
    {
        reasons.push(format!("waiting for {waiting}"));
    }
    if let Some(waiting) = body
        .pointer("/components/mqtt/details/waiting-for")
        .and_then(Value::as_str)
    {
        reasons.push(format!("waiting for {waiting}"));
    }
    let listeners = body
        .pointer("/components/mqtt/components")
        .and_then(Value::as_object);
    let down = |part: &Value| part.get("status").and_then(Value::as_str) == Some("DOWN");
    reasons.extend(
        listeners
            .into_iter()
            .flatten()
            .filter(|(_, part)| down(part))
            .map(|(name, _)| format!("{name} is not listening")),
    );
    if reasons.is_empty() {
        "no reason given".to_owned()
    } else {
        reasons.join("; ")
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    fn arguments(url: &str, liveness: bool) -> HealthArgs {
        HealthArgs {
            url: base(url).unwrap(),
            liveness,
            timeout: 1,
        }
    }

    /// Starts a server that answers one request. Returns its URL and a handle that yields the
    /// request.
    fn server(answer: String) -> (String, thread::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let served = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = Vec::new();
            let mut byte = [0];
            while !request.ends_with(b"\r\n\r\n") {
                stream.read_exact(&mut byte).unwrap();
                request.push(byte[0]);
            }
            stream.write_all(answer.as_bytes()).unwrap();
            String::from_utf8(request).unwrap()
        });
        (url, served)
    }

    #[test]
    fn urls_have_a_host_and_perhaps_a_port() {
        let cases = [
            ("http://127.0.0.1:8080", Some(("127.0.0.1", 8080))),
            ("http://node2:8080/", Some(("node2", 8080))),
            ("http://node2", Some(("node2", 80))),
            ("http://[::1]:8080", Some(("::1", 8080))),
            ("http://[::1]", Some(("::1", 80))),
            ("https://node2:8080", None),
            ("node2:8080", None),
            ("http://", None),
            ("http://:8080", None),
            ("http://node2:http", None),
            ("http://node2:70000", None),
            ("http://user@node2:8080", None),
            ("http://node2/health", None),
            ("http://a\r\nb:80", None),
        ];
        for (text, expected) in cases {
            let found = base(text).ok();
            assert_eq!(
                found.as_ref().map(|base| (base.host.as_str(), base.port)),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn the_health_response_is_summarized_in_one_line() {
        let waiting = r#"{"status":"DOWN","details":{"draining":false},"components":{
            "cluster":{"status":"DOWN","details":{"waiting-for":"a majority"}},
            "mqtt":{"status":"DOWN","components":{"tcp-listener-1883":{"status":"DOWN"},"websocket-listener-8000":{"status":"UP"}}}}}"#;
        let draining = r#"{"status":"DOWN","details":{"draining":true}}"#;
        let cases = [
            ("200 OK", r#"{"status":"UP"}"#, true, "UP"),
            (
                "503 Service Unavailable",
                waiting,
                false,
                "DOWN: waiting for a majority; tcp-listener-1883 is not listening",
            ),
            (
                "503 Service Unavailable",
                draining,
                false,
                "DOWN: the node is draining",
            ),
            (
                "503 Service Unavailable",
                r#"{"status":"DOWN"}"#,
                false,
                "DOWN: no reason given",
            ),
        ];
        for (status, body, up, text) in cases {
            let (url, served) = server(format!(
                "HTTP/1.1 {status}\r\ncontent-type: application/json\r\n\r\n{body}"
            ));
            let verdict = query(&arguments(&url, !up)).unwrap();
            assert_eq!((verdict.up, verdict.text.as_str()), (up, text));
            let path = if up { "readiness" } else { "liveness" };
            assert!(
                served
                    .join()
                    .unwrap()
                    .starts_with(&format!("GET /api/v1/health/{path} HTTP/1.0\r\n"))
            );
        }
    }

    #[test]
    fn an_ipv6_address_may_have_a_zone() {
        let (url, served) =
            server("HTTP/1.1 200 OK\r\ncontent-length: 15\r\n\r\n{\"status\":\"UP\"}".to_owned());
        // The IPv4-mapped loopback address also works in a container that has no `::1`.
        let url = url.replace("127.0.0.1", "[::ffff:127.0.0.1%1]");
        assert!(query(&arguments(&url, false)).unwrap().up);
        assert!(
            served
                .join()
                .unwrap()
                .contains("host: [::ffff:127.0.0.1%1]\r\n")
        );
    }

    #[test]
    fn the_size_limit_includes_the_headers() {
        let max = usize::try_from(ANSWER_MAX).unwrap();
        for (len, expected) in [(max, "UP"), (max + 1, "the response is too large")] {
            let answer = "HTTP/1.1 200 OK\r\n\r\n{\"status\":\"UP\"}";
            let (url, served) = server(format!("{answer}{}", " ".repeat(len - answer.len())));
            let arguments = HealthArgs {
                timeout: 30,
                ..arguments(&url, false)
            };
            assert_eq!(
                query(&arguments).map_or_else(|error| error.to_string(), |verdict| verdict.text),
                expected
            );
            served.join().unwrap();
        }
    }

    #[test]
    fn other_servers_and_silence_are_errors() {
        for answer in [
            "",
            "not HTTP\r\n\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\n{",
            "HTTP/1.1 200 OK\r\n\r\n<html>",
            "HTTP/1.1 404 Not Found\r\n\r\n{}",
            "HTTP/1.1 200 OK\r\n\r\n{\"status\":\"DOWN\"}",
        ] {
            let (url, served) = server(answer.to_owned());
            let error = query(&arguments(&url, false)).err().unwrap();
            assert_eq!(
                error.to_string(),
                "the response is not from a health API",
                "{answer}"
            );
            served.join().unwrap();
        }
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap());
        assert_eq!(
            query(&arguments(&url, false)).err().unwrap().kind(),
            io::ErrorKind::TimedOut
        );
        drop(silent);
        assert_eq!(
            query(&arguments(&url, false)).err().unwrap().kind(),
            io::ErrorKind::ConnectionRefused
        );
    }
}
