//! An HTTP client on reqwest that parses event streams as the HTML standard says.

use std::sync::Arc;
use std::time::Duration;

use reqwest::{Method, RequestBuilder, Response};
use serde_json::Value;
use tokio::time::timeout;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::harness::node::Node;
use crate::harness::{QUIET, SOON, wait};

pub(crate) struct Reader {
    client: reqwest::Client,
    base: String,
}

impl Reader {
    pub(crate) fn of(node: &Node) -> Self {
        let tls = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap();
        Self::new(
            format!("http://{}", super::address(node)),
            tls.with_root_certificates(RootCertStore::empty())
                .with_no_client_auth(),
        )
    }

    pub(crate) fn new(base: String, tls: ClientConfig) -> Self {
        Self {
            client: reqwest::Client::builder()
                .tls_backend_preconfigured(tls)
                .no_proxy()
                .build()
                .unwrap(),
            base,
        }
    }

    pub(crate) fn request(&self, method: Method, target: &str) -> RequestBuilder {
        self.client
            .request(method, format!("{}{target}", self.base))
    }

    pub(crate) fn get(&self, target: &str) -> RequestBuilder {
        self.request(Method::GET, target)
    }

    pub(crate) async fn status(&self, target: &str) -> u16 {
        self.get(target).send().await.unwrap().status().as_u16()
    }

    pub(crate) async fn json(&self, target: &str) -> (u16, Value) {
        let response = self.get(target).send().await.unwrap();
        (response.status().as_u16(), response.json().await.unwrap())
    }

    /// Expects that an `EventSource` is told to try again.
    pub(crate) async fn is_told_to_retry(&self, query: &str) {
        let mut stream = Stream::open(
            self.get(&format!("/mqtt-sse?{query}"))
                .header("Accept", "text/event-stream"),
        )
        .await;
        assert!(stream.frame().await.contains("\nretry:"));
        stream.ends().await;
    }

    /// Waits until a number of `/mqtt/stats` has this value.
    pub(crate) async fn stat_becomes(&self, name: &str, value: u64) {
        let has_value = async || (self.json("/mqtt/stats").await.1[name] == value).then_some(());
        wait::until_async(&format!("{name} is {value}"), SOON, has_value).await;
    }

    pub(crate) async fn stream(&self, query: &str) -> Stream {
        Stream::open(self.get(&format!("/mqtt-sse?{query}"))).await
    }
}

pub(crate) struct Stream {
    response: Response,
    buffer: Vec<u8>,
}

impl Stream {
    pub(crate) async fn open(request: RequestBuilder) -> Self {
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), 200);
        assert_eq!(
            response.headers()["content-type"],
            "text/event-stream; charset=utf-8"
        );
        let mut stream = Self {
            response,
            buffer: Vec::new(),
        };
        if stream.response.content_length().is_none() {
            assert_eq!(stream.frame().await, ":\n\n", "the opening comment");
        }
        stream
    }

    /// The text up to the next blank line, or `None` if the response has ended.
    async fn read(&mut self) -> Option<String> {
        loop {
            if let Some(end) = memchr::memmem::find(&self.buffer, b"\n\n") {
                return Some(String::from_utf8(self.buffer.drain(..end + 2).collect()).unwrap());
            }
            self.buffer.extend(self.response.chunk().await.unwrap()?);
        }
    }

    pub(crate) async fn frame(&mut self) -> String {
        timeout(SOON, self.read())
            .await
            .expect("an event in time")
            .expect("an open stream")
    }

    /// The data of the next event, or `None` if none comes in time.
    pub(crate) async fn try_data(&mut self, within: Duration) -> Option<String> {
        loop {
            let frame = timeout(within, self.read())
                .await
                .ok()?
                .expect("an open stream");
            let lines: Vec<_> = frame
                .lines()
                .filter_map(|line| line.strip_prefix("data:"))
                .collect();
            if !lines.is_empty() {
                return Some(
                    lines
                        .iter()
                        .map(|line| line.strip_prefix(' ').unwrap_or(line))
                        .collect::<Vec<_>>()
                        .join("\n"),
                );
            }
        }
    }

    pub(crate) async fn data(&mut self) -> String {
        self.try_data(SOON).await.expect("an event in time")
    }

    pub(crate) async fn envelope(&mut self) -> Value {
        serde_json::from_str(&self.data().await).unwrap()
    }

    /// The next envelope's payload, `replay` and `retain`.
    pub(crate) async fn flags(&mut self) -> (String, bool, bool) {
        let envelope = self.envelope().await;
        (
            envelope["payload"].as_str().unwrap().to_owned(),
            envelope["replay"].as_bool().unwrap(),
            envelope["retain"].as_bool().unwrap(),
        )
    }

    pub(crate) async fn nothing(&mut self) {
        assert_eq!(self.try_data(QUIET).await, None);
    }

    /// The first data line of each event until the response ends.
    pub(crate) async fn rest(&mut self) -> Vec<String> {
        let mut all = Vec::new();
        while let Some(frame) = timeout(SOON, self.read()).await.expect("the end in time") {
            let data = frame.lines().find_map(|line| line.strip_prefix("data:"));
            all.extend(data.map(str::to_owned));
        }
        all
    }

    /// Expects the response to end without a further event.
    pub(crate) async fn ends(mut self) {
        assert_eq!(
            timeout(SOON, self.read()).await.expect("the end in time"),
            None
        );
    }
}
