//! HAProxy in front of a node.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;

use super::site::{Daemon, Site, assert_says, listener, local, tls_listener};
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports::reserve;
use crate::harness::script::{Finished, interop_skipped};
use crate::harness::{SOON, repository, wait};

const PROXY_PROTOCOL: &str = "<proxy-protocol>true</proxy-protocol>";
const DEFAULTS: &str = "defaults\n mode tcp\n option log-health-checks\n timeout connect 20s\n timeout client 1m\n timeout server 1m\n";

fn start_haproxy(site: &Site, config: &str, port: u16) -> Daemon {
    site.put("haproxy.cfg", config);
    site.start_server("haproxy", "haproxy -db -f haproxy.cfg", port)
}

/// Waits for the event of a client's connect, and returns the address in it.
fn logged_address(site: &Site, client_id: &str) -> String {
    wait::until("the connect is logged", SOON, || {
        let log = site.event_log();
        Some(
            log.split_once(&format!("Client ID: {client_id}, IP: "))?
                .1
                .split_once(',')?
                .0
                .to_owned(),
        )
    })
}

#[test]
fn haproxy_marks_every_kind_of_listener_up_and_its_checks_are_not_logged() {
    if interop_skipped("haproxy") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let [front, plain, secure, web] = [(); 4].map(|()| reserve());
    site.make_server_keys();
    let secure_listener =
        tls_listener(secure, "").replace("<tls>", &format!("{PROXY_PROTOCOL}<tls>"));
    let listeners = [
        listener("tcp-listener", plain, PROXY_PROTOCOL),
        secure_listener,
        listener("websocket-listener", web, PROXY_PROTOCOL),
    ];
    site.configure(&listeners.concat(), "");
    let node = site.start_node("conf/config.xml");
    // The interval is also the time limit of a check, and the first one runs at once.
    let check = "send-proxy-v2 check inter 20s";
    let config = format!(
        "global\n max-spread-checks 100ms\n{DEFAULTS}listen secure\n bind 127.0.0.1:{front}\n server secure 127.0.0.1:{secure} ssl verify none {check}\n\
         backend others\n server plain 127.0.0.1:{plain} {check}\n server web 127.0.0.1:{web} {check}\n"
    );
    let haproxy = start_haproxy(&site, &config, front);
    for server in ["secure/secure", "others/plain", "others/web"] {
        wait::until(server, SOON, || {
            haproxy
                .log()
                .contains(&format!("Health check for server {server} succeeded"))
                .then_some(())
        });
    }
    site.shell(&format!(
        "mosquitto_pub -p {front} -A 127.0.0.5 -h 127.0.0.1 -i device -t a -m 1 -q 1"
    ));
    assert_eq!(logged_address(&site, "device"), "127.0.0.5");
    assert!(!node.log().contains("WARN"), "{}", node.log());
    assert!(site.event_log().lines().all(|line| line.contains("device")));
}

/// Connects over WebSocket from a loopback address, with a header of the client's choice.
async fn connect_websocket(port: u16, from: [u8; 4], client_id: char) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind((from, 0).into()).expect("bound");
    let mut stream = socket.connect(local(port)).await.expect("connected");
    let request = "GET /mqtt HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n\
                   Sec-WebSocket-Key: AAECAwQFBgcICQoLDA0ODw==\r\nSec-WebSocket-Protocol: mqtt\r\nX-Forwarded-For: 192.0.2.66\r\n\r\n";
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        response.push(stream.read_u8().await.expect("a response"));
    }
    let frame = [
        b"\x82\x8F\0\0\0\0\x10\x0D\0\x04MQTT\x04\x02\0\0\0\x01",
        client_id.to_string().as_bytes(),
    ]
    .concat();
    stream.write_all(&frame).await.expect("sent");
    let mut connack = [0; 6];
    stream.read_exact(&mut connack).await.expect("a CONNACK");
    assert_eq!(connack, [0x82, 4, 0x20, 2, 0, 0]);
}

#[tokio::test]
async fn x_forwarded_for_counts_only_from_a_named_proxy() {
    if interop_skipped("haproxy") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let [front, trusting, plain] = [(); 3].map(|()| reserve());
    let proxies = "<trusted-proxies><proxy>127.0.0.1</proxy></trusted-proxies>";
    site.configure(
        &(listener("websocket-listener", trusting, proxies)
            + &listener("websocket-listener", plain, "")),
        "",
    );
    let _node = site.start_node("conf/config.xml");
    let config = format!(
        "{DEFAULTS}listen web\n mode http\n option forwardfor\n bind 127.0.0.1:{front}\n server a 127.0.0.1:{trusting}\n"
    );
    let _haproxy = start_haproxy(&site, &config, front);
    for (port, last_byte, client_id) in [(front, 5, 'a'), (trusting, 6, 'b'), (plain, 1, 'c')] {
        connect_websocket(port, [127, 0, 0, last_byte], client_id).await;
        assert_eq!(
            logged_address(&site, &client_id.to_string()),
            format!("127.0.0.{last_byte}")
        );
    }
}

/// Runs the two files in the section "End TLS in the proxy" of `docs/load-balancers.md`.
#[test]
fn the_documented_haproxy_serves_a_modem_with_cbc_and_rsa_and_passes_its_identity_on() {
    if interop_skipped("haproxy") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let front = reserve();
    let back = reserve();
    site.make_server_keys();
    site.version_1("modem-7", "ca");
    site.self_signed("stranger");
    let page =
        std::fs::read_to_string(repository().join("docs/load-balancers.md")).expect("the page");
    let section = page
        .split_once("## End TLS in the proxy")
        .expect("the section")
        .1;
    let block = |language: &str| {
        let text = section
            .split_once(&format!("```{language}\n"))
            .and_then(|(_, rest)| rest.split_once("```"))
            .expect("a block")
            .0;
        text.replace(":8883", &format!("127.0.0.1:{front}"))
            .replace("1884", &back.to_string())
            .replace("/etc/haproxy/", "")
    };
    site.put("conf/config.xml", block("xml"));
    site.put("conf/acl", "pattern modems/%u/#\n");
    let _node = site.start_node("conf/config.xml");
    let haproxy = start_haproxy(&site, &block("haproxy"), front);

    // This client has one suite, with RSA key exchange and CBC, and sends CONNECT, a retained
    // PUBLISH and DISCONNECT.
    let publish = |name: &str| {
        site.put(
            "packets",
            b"\x10\x0D\0\x04MQTT\x04\x02\0\0\0\x01m\x33\x15\0\x10modems/modem-7/t\0\x011\xE0\0",
        );
        let client = format!("-tls1_2 -cipher AES128-SHA -quiet -cert {name}.crt -key {name}.key");
        site.try_shell(&format!(
            "openssl s_client -connect 127.0.0.1:{front} {client} < packets | od -An -tx1"
        ))
        .stdout
    };
    assert!(publish("modem-7").starts_with(" 20 02 00 00"));
    assert_eq!(publish("stranger"), "");
    let certificate =
        format!("-h localhost -p {front} --cafile ca.crt --cert modem-7.crt --key modem-7.key");
    assert_eq!(
        site.shell(&format!("mosquitto_sub {certificate} -t '#' -C 1 -v"))
            .stdout,
        "modems/modem-7/t 1\n"
    );

    // The listener accepts neither a client without the proxy, nor a header from another address.
    assert_ne!(
        site.try_shell(&format!(
            "mosquitto_pub -p {back} -h 127.0.0.1 -u modem-7 -t a -m 1"
        ))
        .code,
        Some(0)
    );
    drop(haproxy);
    let elsewhere = block("haproxy")
        .replace(
            "send-proxy-v2-ssl-cn",
            "source 127.0.0.9 send-proxy-v2-ssl-cn",
        )
        .replace(" check", "");
    let _haproxy = start_haproxy(&site, &elsewhere, front);
    assert_eq!(publish("modem-7"), "");
}

/// Imports a listener whose client certificates the proxy verifies, and returns the import's result.
fn import_behind_proxy(site: &Site, port: u16, more: &str) -> Finished {
    site.put(
        "mosquitto.conf",
        format!("listener {port} 127.0.0.1\nenable_proxy_protocol 2\nrequire_certificate true\nallow_anonymous true\n{more}"),
    );
    let finished = site.try_shell("troupemq config import mosquitto.conf --output .");
    for advice in ["certfile", "cafile", "RSA", "remove the element"] {
        assert!(!finished.stderr.contains(advice), "{advice}: {finished:?}");
    }
    finished
}

#[test]
fn an_imported_listener_takes_the_user_name_from_its_proxy_once_that_is_named() {
    if interop_skipped("haproxy") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let [front, back] = [(); 2].map(|()| reserve());
    site.make_server_keys();
    site.version_1("modem-7", "ca");
    site.put("acl", "pattern modems/%u/#\n");
    let more = "use_identity_as_username true\nproxy_protocol_v2_require_tls true\nacl_file acl\n";
    assert_says(
        &import_behind_proxy(&site, back, more),
        2,
        &[
            ":3: require_certificate: ",
            "add <proxy>ADDRESS</proxy>",
            "found no <proxy>",
        ],
    );

    let named = site.read("conf/config.xml").replace(
        "<trusted-proxies>",
        "<trusted-proxies><proxy>127.0.0.1</proxy>",
    );
    site.put("conf/config.xml", named);
    let _node = site.start_node("conf/config.xml");
    let config = format!(
        "{DEFAULTS}listen secure\n bind 127.0.0.1:{front} ssl crt server.pem ca-file ca.crt verify optional\n \
         server node 127.0.0.1:{back} send-proxy-v2-ssl-cn\n"
    );
    let _haproxy = start_haproxy(&site, &config, front);
    let proxied = format!("-h localhost -p {front} --cafile ca.crt");
    let modem = format!("{proxied} --cert modem-7.crt --key modem-7.key");
    site.shell(&format!(
        "mosquitto_pub {modem} -t modems/modem-7/t -m 1 -q 1 -r"
    ));
    assert_eq!(
        site.shell(&format!("mosquitto_sub {modem} -t '#' -C 1 -v"))
            .stdout,
        "modems/modem-7/t 1\n"
    );
    for without_certificate in [proxied, format!("-h 127.0.0.1 -p {back}")] {
        let refused = site.try_shell(&format!(
            "mosquitto_pub {without_certificate} -u modem-7 -t a -m 1"
        ));
        assert_says(&refused, 4, &["bad user name or password"]);
    }
}

#[test]
fn the_import_leaves_a_certificate_check_without_a_user_name_to_the_proxy() {
    let finished = import_behind_proxy(&Site::new(), 1883, "");
    assert_says(
        &finished,
        2,
        &[
            "restricts access and is not carried over",
            "let the proxy require one",
        ],
    );
}

#[test]
fn the_import_says_how_to_take_headers_only_from_the_proxy() {
    let site = Site::new();
    site.put(
        "mosquitto.conf",
        "listener 1883 127.0.0.1\nenable_proxy_protocol 2\nallow_anonymous true\n",
    );
    assert_says(
        &site.try_shell("troupemq config import mosquitto.conf --output ."),
        0,
        &["add it to the listener's <trusted-proxies>"],
    );
}

#[test]
fn the_import_names_what_a_login_with_a_certificate_lacks() {
    for (lines, advice) in [
        (
            "enable_proxy_protocol 2",
            "require_certificate with use_identity_as_username",
        ),
        (
            "enable_proxy_protocol 1\nuse_identity_as_username true",
            "`enable_proxy_protocol 2`",
        ),
    ] {
        let site = Site::new();
        site.put(
            "mosquitto.conf",
            format!("listener 1883 127.0.0.1\nrequire_certificate true\n{lines}\n"),
        );
        let finished = site.try_shell("troupemq config import mosquitto.conf --output .");
        assert_says(&finished, 2, &[advice]);
    }
}
