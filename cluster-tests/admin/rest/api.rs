//! A client of the REST API, and the configuration that enables the API.

use std::process::Command;

use reqwest::{Method, RequestBuilder};
use serde_json::Value;

use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::script::run;
use crate::harness::{SOON, program};

pub(crate) const OPERATOR_TOKEN: &str = "operator-token-for-tests";
pub(crate) const VIEWER_TOKEN: &str = "viewer-token-for-tests";

/// `<rest-api>` with a listener on a free port.
pub(crate) fn xml(inside: &str) -> String {
    format!(
        "<rest-api><enabled>true</enabled><listeners><http><port>0</port></http></listeners>{inside}</rest-api>"
    )
}

/// The operator `ann` with this password, the viewer `bob` with `bobs-password`, and both tokens.
pub(crate) fn auth(password: &str) -> String {
    format!(
        "<auth><users><user><name>ann</name><password>{password}</password><role>operator</role></user>\
         <user><name>bob</name><password>bobs-password</password></user></users>\
         <tokens><token><name>ci</name><secret>{OPERATOR_TOKEN}</secret><role>operator</role></token>\
         <token><name>dashboard</name><secret>{VIEWER_TOKEN}</secret></token></tokens></auth>"
    )
}

/// Enables the API without logins.
pub(crate) fn enable(config: &mut Config) {
    config.more += &xml("");
}

pub(crate) fn node(inside: &str) -> Node {
    Node::ready(Config {
        more: xml(inside),
        ..Config::default()
    })
}

/// Encodes a path segment or a query value.
pub(crate) fn encoded(text: &str) -> String {
    text.bytes()
        .map(|byte| {
            if byte.is_ascii_alphanumeric() {
                char::from(byte).to_string()
            } else {
                format!("%{byte:02X}")
            }
        })
        .collect()
}

pub(crate) fn http_client() -> reqwest::ClientBuilder {
    let _already_installed =
        tokio_rustls::rustls::crypto::aws_lc_rs::default_provider().install_default();
    reqwest::Client::builder().no_proxy().timeout(SOON)
}

#[derive(Clone)]
pub(crate) struct Api {
    /// Scheme and authority.
    pub base: String,
    pub client: reqwest::Client,
    pub token: Option<String>,
}

impl Api {
    /// A client for the first API listener in the node's start banner, with the node's own token if
    /// it has one.
    pub(crate) fn of(node: &Node) -> Self {
        let url = |line: &str| {
            Some(
                line.trim()
                    .strip_prefix("REST API")?
                    .trim()
                    .strip_suffix("/api/v1/")?
                    .to_owned(),
            )
        };
        let base = crate::harness::wait::until("the API's address", SOON, || {
            node.stdout().lines().find_map(url)
        });
        Self {
            base,
            client: http_client().tls_certs_only([]).build().expect("a client"),
            token: node.api_token(),
        }
    }

    pub(crate) fn with_token(&self, token: &str) -> Self {
        Self {
            token: Some(token.to_owned()),
            ..self.clone()
        }
    }

    /// `path` is below `/api/v1/`, unless it starts with a slash.
    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let prefix = if path.starts_with('/') {
            ""
        } else {
            "/api/v1/"
        };
        let request = self
            .client
            .request(method, format!("{}{prefix}{path}", self.base));
        self.token.iter().fold(request, RequestBuilder::bearer_auth)
    }

    pub(crate) async fn get(&self, path: &str) -> (u16, Value) {
        answer(self.request(Method::GET, path)).await
    }

    /// The body of a GET that must succeed.
    pub(crate) async fn json(&self, path: &str) -> Value {
        let (status, body) = self.get(path).await;
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    pub(crate) async fn delete(&self, path: &str) -> (u16, Value) {
        answer(self.request(Method::DELETE, path)).await
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> (u16, Value) {
        answer(self.request(Method::POST, path).json(body)).await
    }

    /// The body of a PUT that must succeed.
    pub(crate) async fn put(&self, path: &str, body: &Value) -> Value {
        let (status, body) = answer(self.request(Method::PUT, path).json(body)).await;
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    /// The items of all pages.
    pub(crate) async fn all(&self, path: &str) -> Vec<Value> {
        let mut items = Vec::new();
        let mut path = path.to_owned();
        loop {
            let page = self.json(&path).await;
            items.extend(page["items"].as_array().expect("items").iter().cloned());
            match page["_links"]["next"].as_str() {
                Some(next) => next.clone_into(&mut path),
                None => return items,
            }
        }
    }

    /// One text field of the items of all pages.
    pub(crate) async fn texts(&self, path: &str, field: &str) -> Vec<String> {
        self.all(path)
            .await
            .iter()
            .map(|item| item[field].as_str().expect("a text").to_owned())
            .collect()
    }

    /// The output of a `troupemq` command that uses this API and must succeed.
    #[track_caller]
    pub(crate) fn command(&self, arguments: &[&str]) -> String {
        let token = self.token.iter().map(|token| ("TROUPEMQ_TOKEN", token));
        let finished = run(
            Command::new(program())
                .args(arguments)
                .args(["--url", &self.base])
                .envs(token),
            SOON,
        );
        assert_eq!(finished.code, Some(0), "{arguments:?}: {finished:?}");
        finished.stdout
    }

    /// Downloads a zip file, and unpacks it with Python into names and texts.
    pub(crate) async fn unzip(&self, path: &str) -> serde_json::Map<String, Value> {
        let response = self
            .request(Method::GET, path)
            .send()
            .await
            .expect("a response");
        assert_eq!(
            (
                response.status().as_u16(),
                &response.headers()["content-type"]
            ),
            (200, &"application/zip".parse().unwrap())
        );
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, response.bytes().await.expect("a body")).expect("a file");
        let script = "import json,sys,zipfile; z=zipfile.ZipFile(sys.argv[1]); print(json.dumps({n:z.read(n).decode() for n in z.namelist()}))";
        let unpacked = run(
            Command::new("python3")
                .args(["-c", script])
                .arg(file.path()),
            SOON,
        );
        serde_json::from_str(&unpacked.stdout).unwrap_or_else(|_| panic!("{}", unpacked.stderr))
    }
}

/// The status, and the body or `null`.
pub(crate) async fn answer(request: RequestBuilder) -> (u16, Value) {
    let response = request.send().await.expect("a response");
    (
        response.status().as_u16(),
        response.json().await.unwrap_or_default(),
    )
}

/// Checks the status and a part of the detail of an error.
#[track_caller]
pub(crate) fn refused((status, body): (u16, Value), expected: u16, cause: &str) {
    let detail = body["errors"][0]["detail"].as_str().unwrap_or_default();
    assert!(
        status == expected && detail.contains(cause) && body["errors"][0]["title"].is_string(),
        "{status} {body}"
    );
}
