//! A subscription through the REST API, for commands that read messages themselves.

use std::io::{BufRead, BufReader, Lines};
use std::net::SocketAddr;

use reqwest::Method;
use reqwest::blocking::Response;

use super::api::Api;
use troupemq_http::console::model::decode_payload;

/// Yields the payload of each message, until the node ends the subscription or is lost.
pub(in crate::cli) struct Payloads(Lines<BufReader<Response>>);

impl Payloads {
    /// `None` if the node does not answer, or wants the login of a configured user.
    pub(in crate::cli) fn subscribe(address: SocketAddr, filter: &str) -> Option<Self> {
        let api = Api::anonymous(format!("http://{address}")).ok()?;
        let request = api.request(Method::GET, "mqtt/subscribe");
        let response = api.send(request.query(&[("topic", filter)])).ok()?;
        Some(Self(BufReader::new(response).lines()))
    }
}

impl Iterator for Payloads {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        // The data of the stream's other events is not a message.
        self.0.by_ref().map_while(Result::ok).find_map(|line| {
            decode_payload(&serde_json::from_str(line.strip_prefix("data: ")?).ok()?)
        })
    }
}
