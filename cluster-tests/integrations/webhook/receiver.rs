//! An HTTP server on loopback that records requests and answers as the test says.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::harness::{ports, wait};

const ARRIVAL: Duration = Duration::from_secs(60);
/// In place of a status: close the connection, or serve other requests until the broker does.
pub(crate) const CLOSE: u16 = 998;
pub(crate) const HANG: u16 = 999;

#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub at: Instant,
    /// The request line and the headers.
    pub head: Vec<String>,
    pub body: String,
    /// The status that it got.
    pub status: u16,
}

impl Request {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.head
            .iter()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub(crate) fn messages(&self) -> Vec<Value> {
        serde_json::from_str::<Value>(&self.body).unwrap()["data"]
            .as_array()
            .unwrap()
            .clone()
    }

    pub(crate) fn payloads(&self) -> Vec<String> {
        self.messages()
            .iter()
            .map(|message| message["payload"].as_str().unwrap().to_owned())
            .collect()
    }
}

/// Gives the status and further header lines.
type Answer = Box<dyn FnMut(&Request) -> (u16, &'static str) + Send>;

pub(crate) struct Receiver {
    port: u16,
    state: Arc<Mutex<(Vec<Request>, Answer)>>,
    running: Option<(Arc<AtomicBool>, JoinHandle<()>)>,
}

impl Receiver {
    pub(crate) fn start(
        answer: impl FnMut(&Request) -> (u16, &'static str) + Send + 'static,
    ) -> Self {
        let mut receiver = Self {
            port: ports::reserve(),
            state: Arc::new(Mutex::new((Vec::new(), Box::new(answer)))),
            running: None,
        };
        receiver.listen();
        receiver
    }

    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}/hook?token=hunter2", self.port)
    }

    pub(crate) fn listen(&mut self) {
        let listener = TcpListener::bind(("127.0.0.1", self.port)).unwrap();
        let state = Arc::clone(&self.state);
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            for stream in listener
                .incoming()
                .flatten()
                .take_while(|_| !stopped.load(Ordering::Relaxed))
            {
                // A broker that is killed leaves half a request.
                _ = serve(&stream, &state);
            }
        });
        self.running = Some((stop, thread));
    }

    /// Closes the port, and resets the connections that wait.
    pub(crate) fn stop(&mut self) {
        let Some((stop, thread)) = self.running.take() else {
            return;
        };
        stop.store(true, Ordering::Relaxed);
        _ = TcpStream::connect(("127.0.0.1", self.port));
        _ = thread.join();
    }

    pub(crate) fn requests(&self) -> Vec<Request> {
        self.state.lock().unwrap().0.clone()
    }

    /// The messages of the requests that succeeded.
    pub(crate) fn accepted(&self) -> Vec<Value> {
        self.requests()
            .iter()
            .filter(|request| request.status < 300)
            .flat_map(Request::messages)
            .collect()
    }

    /// Waits for `count` accepted messages, and returns their payloads.
    #[track_caller]
    pub(crate) fn payloads(&self, count: usize) -> Vec<String> {
        let messages = wait::until(&format!("{count} messages arrive"), ARRIVAL, || {
            Some(self.accepted()).filter(|all| all.len() >= count)
        });
        messages
            .iter()
            .map(|message| message["payload"].as_str().unwrap().to_owned())
            .collect()
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.stop();
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<(Vec<Request>, Answer)>) -> Option<()> {
    stream.set_read_timeout(Some(ARRIVAL)).ok()?;
    let mut reader = BufReader::new(stream);
    let head = reader
        .by_ref()
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty())
        .collect();
    let mut request = Request {
        at: Instant::now(),
        head,
        body: String::new(),
        status: 0,
    };
    let mut body = vec![0; request.header("content-length")?.parse().ok()?];
    reader.read_exact(&mut body).ok()?;
    request.body = String::from_utf8(body).unwrap();
    let mut state = state.lock().unwrap();
    let (requests, answer) = &mut *state;
    let (status, headers) = answer(&request);
    requests.push(Request { status, ..request });
    drop(state);
    match status {
        CLOSE => return None,
        HANG => {
            let mut stream = stream.try_clone().ok()?;
            std::thread::spawn(move || stream.read_exact(&mut [0]));
            return None;
        }
        _ => {}
    }
    stream
        .write_all(
            format!(
                "HTTP/1.1 {status} -\r\n{headers}content-length: 0\r\nconnection: close\r\n\r\n"
            )
            .as_bytes(),
        )
        .ok()
}
