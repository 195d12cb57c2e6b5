//! `troupemq health`: queries a node's health API, for containers that have no HTTP client.

use std::error::Error;
use std::io::{self, Read};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use reqwest::blocking::Client;
use reqwest::redirect::Policy;
use reqwest::{StatusCode, Url};
use serde_json::Value;
use tokio_rustls::rustls::crypto::aws_lc_rs;

use super::write_line;

#[derive(Debug, Clone, PartialEq, Eq, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct HealthArgs {
    /// Base URL of the node's HTTP listener
    ///
    /// The address of the `http` element in config.xml, as http://HOST or http://HOST:PORT.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8080", value_parser = base)]
    pub url: Url,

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

const EXAMPLES: &str = "\
Examples:
  troupemq health
      Print UP, or DOWN and the reason
  troupemq health --liveness
  troupemq health --url http://node2:8080

Exit status: 0 up, 1 down or no response, 2 usage error.";

/// The largest body of a response, in bytes.
const ANSWER_MAX: u64 = 1 << 20;
const NOT_HEALTH: &str = "the response is not from a health API";

pub(crate) fn run(arguments: &HealthArgs) -> ExitCode {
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
            let host = arguments.url.host_str().unwrap_or_default();
            let port = arguments.url.port_or_known_default().unwrap_or_default();
            let cause = root_cause(&*error);
            let message = format!(
                "troupemq: health check of {host}:{port} failed: {cause}; check that the node is running and has <http> on that address"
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

fn base(text: &str) -> Result<Url, String> {
    let hint = "expected http://HOST[:PORT], such as http://127.0.0.1:8080";
    let url = Url::parse(text).map_err(|error| format!("{error}; {hint}"))?;
    let is_origin = url.as_str() == format!("{}/", url.origin().ascii_serialization());
    if url.scheme() == "http" && is_origin {
        Ok(url)
    } else {
        Err(hint.to_owned())
    }
}

fn query(arguments: &HealthArgs) -> Result<Verdict, Box<dyn Error>> {
    let _already_installed = aws_lc_rs::default_provider().install_default();
    // A probe asks the node itself, whatever HTTP_PROXY says. It uses no TLS, so it does not spend
    // time on loading the system's certificates.
    let client = Client::builder()
        .no_proxy()
        .redirect(Policy::none())
        .tls_certs_only([])
        .build()?;
    let path = if arguments.liveness {
        "api/v1/health/liveness"
    } else {
        "api/v1/health/readiness"
    };
    let response = client
        .get(arguments.url.join(path)?)
        .header("accept", "application/json")
        .timeout(Duration::from_secs(arguments.timeout.into()))
        .send()?;
    let status = response.status();
    let mut body = Vec::new();
    response.take(ANSWER_MAX + 1).read_to_end(&mut body)?;
    if body.len() as u64 > ANSWER_MAX {
        return Err("the response is too large".into());
    }
    let body: Value = serde_json::from_slice(&body).map_err(|_| NOT_HEALTH)?;
    match (status, body["status"].as_str()) {
        (StatusCode::OK, Some("UP")) => Ok(Verdict {
            up: true,
            text: "UP".to_owned(),
        }),
        (StatusCode::SERVICE_UNAVAILABLE, Some("DOWN")) => Ok(Verdict {
            up: false,
            text: format!("DOWN: {}", reasons(&body)),
        }),
        _ => Err(NOT_HEALTH.into()),
    }
}

/// The outer errors of reqwest only repeat the URL.
fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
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
    use std::io::Write;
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
            ("http://[::1]:8080", Some(("[::1]", 8080))),
            ("http://[::1]", Some(("[::1]", 80))),
            ("https://node2:8080", None),
            ("node2:8080", None),
            ("http://", None),
            ("http://:8080", None),
            ("http://node2:http", None),
            ("http://node2:70000", None),
            ("http://user@node2:8080", None),
            ("http://node2/health", None),
            ("http://node2?a", None),
            ("http://a b:80", None),
        ];
        for (text, expected) in cases {
            let found = base(text).ok();
            assert_eq!(
                found
                    .as_ref()
                    .and_then(|url| url.host_str().zip(url.port_or_known_default())),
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
                    .starts_with(&format!("GET /api/v1/health/{path} HTTP/1.1\r\n"))
            );
        }
    }

    #[test]
    fn the_size_of_the_body_is_limited() {
        let max = usize::try_from(ANSWER_MAX).unwrap();
        for (len, expected) in [(max, "UP"), (max + 1, "the response is too large")] {
            let body = r#"{"status":"UP"}"#;
            let padding = " ".repeat(len - body.len());
            let (url, served) = server(format!("HTTP/1.1 200 OK\r\n\r\n{body}{padding}"));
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

    fn failure(url: &str) -> String {
        root_cause(&*query(&arguments(url, false)).err().unwrap())
    }

    #[test]
    fn other_servers_and_silence_are_errors() {
        for (answer, expected) in [
            ("", "connection closed"),
            ("not HTTP\r\n\r\n", "invalid HTTP"),
            (
                "HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\n{",
                "end of file",
            ),
            ("HTTP/1.1 200 OK\r\n\r\n<html>", NOT_HEALTH),
            ("HTTP/1.1 302 Found\r\nlocation: /login\r\n\r\n", NOT_HEALTH),
            ("HTTP/1.1 404 Not Found\r\n\r\n{}", NOT_HEALTH),
            ("HTTP/1.1 200 OK\r\n\r\n{\"status\":\"DOWN\"}", NOT_HEALTH),
        ] {
            let (url, served) = server(answer.to_owned());
            let cause = failure(&url);
            assert!(cause.contains(expected), "{answer}: {cause}");
            served.join().unwrap();
        }
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap());
        assert_eq!(failure(&url), "operation timed out");
        drop(silent);
        assert!(failure(&url).starts_with("Connection refused"));
    }
}
