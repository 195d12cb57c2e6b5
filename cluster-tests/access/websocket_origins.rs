//! DNS rebinding against a WebSocket listener without logins.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::harness::SOON;
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

#[test]
fn a_plain_origin_with_the_requested_dns_name_passes_for_paho_but_not_for_a_browser() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let browser = "User-Agent: Mozilla/5.0 (X11; Linux x86_64)\r\n";
    for (host, user_agent, status) in [
        ("broker.example:8000", "", "101"),
        ("broker.example:8000", browser, "403"),
        ("192.0.2.1:8000", browser, "101"),
    ] {
        let mut stream = TcpStream::connect(node.addresses().websocket).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        let request = format!(
            "GET /mqtt HTTP/1.1\r\nHost: {host}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nOrigin: http://{host}\r\n\
             Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n{user_agent}\r\n"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut line = [0; 12];
        stream.read_exact(&mut line).unwrap();
        assert_eq!(&line[9..], status.as_bytes(), "{host} {user_agent}");
    }
}
