//! An HTTP server on loopback whose responses a test decides.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

type Respond = Box<dyn Fn(&Value) -> (u16, String) + Send>;

struct State {
    respond: Mutex<Respond>,
    /// The head and the JSON body of each request.
    requests: Mutex<Vec<(String, Value)>>,
    is_held: watch::Sender<bool>,
    delay: Mutex<Duration>,
    open: AtomicUsize,
}

pub(crate) struct Server {
    pub url: String,
    state: Arc<State>,
    accepting: JoinHandle<()>,
}

impl Server {
    pub(crate) async fn start(respond: impl Fn(&Value) -> (u16, String) + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/auth", listener.local_addr().unwrap());
        let respond = Mutex::new(Box::new(respond) as Respond);
        let state = Arc::new(State {
            respond,
            requests: Mutex::default(),
            is_held: watch::Sender::new(false),
            delay: Mutex::default(),
            open: 0.into(),
        });
        let shared = Arc::clone(&state);
        let accepting = tokio::spawn(async move {
            loop {
                tokio::spawn(serve(
                    listener.accept().await.unwrap().0,
                    Arc::clone(&shared),
                ));
            }
        });
        Self {
            url,
            state,
            accepting,
        }
    }

    /// Answers all further requests in the same way.
    pub(crate) fn always(&self, status: u16, body: impl ToString) {
        let body = body.to_string();
        self.respond(move |_| (status, body.clone()));
    }

    /// Decides the responses to all further requests. A request that is held keeps its response.
    pub(crate) fn respond(&self, respond: impl Fn(&Value) -> (u16, String) + Send + 'static) {
        *self.state.respond.lock().unwrap() = Box::new(respond);
    }

    /// Delays all responses while `is_held` is true.
    pub(crate) fn hold(&self, is_held: bool) {
        self.state.is_held.send_replace(is_held);
    }

    /// Makes each further response take this long.
    pub(crate) fn delay(&self, delay: Duration) {
        *self.state.delay.lock().unwrap() = delay;
    }

    pub(crate) fn requests(&self) -> Vec<(String, Value)> {
        self.state.requests.lock().unwrap().clone()
    }

    /// The requests that wait for their response.
    pub(crate) fn open(&self) -> usize {
        self.state.open.load(Ordering::SeqCst)
    }

    /// Closes the port.
    pub(crate) async fn stop(self) {
        self.accepting.abort();
        assert!(self.accepting.await.is_err());
    }
}

async fn serve(stream: TcpStream, state: Arc<State>) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head).await? == 0 {
            return Ok(());
        }
    }
    let mut body = vec![
        0;
        head.lines()
            .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
            .unwrap_or(0)
    ];
    stream.read_exact(&mut body).await?;
    let body = serde_json::from_slice(&body).unwrap_or(Value::Null);
    let (status, text) = state.respond.lock().unwrap()(&body);
    state.requests.lock().unwrap().push((head, body));
    state.open.fetch_add(1, Ordering::SeqCst);
    drop(state.is_held.subscribe().wait_for(|is_held| !is_held).await);
    let delay = *state.delay.lock().unwrap();
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    state.open.fetch_sub(1, Ordering::SeqCst);
    let media_type = if text.starts_with("result=") {
        "Content-Type: application/x-www-form-urlencoded\r\n"
    } else {
        ""
    };
    let headers = format!(
        "Connection: close\r\nLocation: /elsewhere\r\n{media_type}Content-Length: {}",
        text.len()
    );
    let head = format!("HTTP/1.1 {status} Test\r\n{headers}\r\n\r\n");
    stream.write_all((head + &text).as_bytes()).await
}
