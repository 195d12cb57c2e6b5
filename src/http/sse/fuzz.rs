//! Fuzzes the head of a request, with its credentials and `X-Forwarded-For`.

use std::net::IpAddr;

use troupemq_server::listener::websocket::forwarded::client_ip;

use super::request::{HEAD_BYTES_MAX, Request};

/// # Panics
/// If the end of a head depends on the bytes after it, or a client can choose its address.
pub fn http_head(data: &[u8]) {
    let Ok(Some((request, len))) = Request::parse(data) else {
        return;
    };
    assert!(len <= HEAD_BYTES_MAX);
    let len_of = |bytes: &[u8]| Request::parse(bytes).map(|head| head.map(|(_, len)| len));
    assert_eq!(len_of(data.split_at(len).0), Ok(Some(len)));
    assert_eq!(len_of(data.split_at(len - 1).0), Ok(None));
    if let Err(refusal) = request.credentials("token") {
        assert!(refusal.code.is_error());
    }
    let trusted: Vec<_> = "10.0.0.0/8".parse().into_iter().collect();
    let proxy = IpAddr::from([10, 0, 0, 1]);
    let client = IpAddr::from([192, 0, 2, 1]);
    let lines = || request.forwarded_for.iter().map(String::as_bytes);
    let named = client_ip(proxy, lines(), &trusted);
    assert_eq!(named, named.to_canonical());
    let appended = lines().chain([&b"192.0.2.1"[..]]);
    assert_eq!(client_ip(proxy, appended, &trusted), client);
}
