//! `troupemq config import`, compared with Mosquitto on the same files.

use std::net::{Ipv6Addr, SocketAddr, TcpListener};

use troupemq_mqtt::{QoS, ReasonCode};

use super::site::{Site, assert_says, local};
use crate::harness::client::{Client, ConnectError, Options};
use crate::harness::config::{GRACE_PERIOD, NO_GRACE_PERIOD};
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports::reserve;
use crate::harness::script::interop_skipped;
use crate::harness::{SOON, wait};

const IMPORT: &str = "troupemq config import mosquitto.conf --force";
const IMPORTED: &str = "troupemq-config/conf/config.xml";

/// Debian's file, with `conf.d` in the site.
const DEBIAN: &str = "# Place your local configuration in conf.d\n\npid_file /run/mosquitto/mosquitto.pid\n\npersistence true\n\
                      persistence_location /var/lib/mosquitto/\n\nlog_dest file /var/log/mosquitto/mosquitto.log\n\ninclude_dir conf.d\n";

const ACL: &str = "\
topic read public/#
topic deny public/secret
user ann
topic home/#
topic deny home/safe/#
topic write public/#
user bob
topic read home/+/temperature
user admin
topic #
pattern readwrite devices/%c/#
pattern write inbox/%u
pattern deny devices/+/key
";

const TOPICS: &[&str] = &[
    "public/news",
    "public/secret",
    "home/hall/temperature",
    "home/hall/light",
    "home/safe/temperature",
    "devices/ann-id/a",
    "devices/ann-id/key",
    "devices/bob-id/a",
    "devices/-id/a",
    "inbox/ann",
    "inbox/bob",
    "other",
];

fn login(user: &str, version: fn(&str) -> Options) -> Options {
    let options = version(&format!("{user}-id"));
    if user.is_empty() {
        options
    } else {
        options.username(user).password(&format!("{user}-word"))
    }
}

/// Publishes to every topic, and returns the topics that `reader` gets.
async fn delivered(
    writer: &mut Client,
    reader: &mut Client,
    admin: &mut Client,
    end: &str,
) -> Vec<String> {
    for topic in TOPICS {
        writer.publish(topic, b"m", QoS::AtLeastOnce).await;
    }
    admin.publish(end, b"end", QoS::AtLeastOnce).await;
    let mut topics = Vec::new();
    loop {
        let message = reader.message().await;
        if message.payload == "end" {
            return topics;
        }
        topics.push(message.topic.to_string());
    }
}

/// Returns the topics that each user can write, and those that it can read with a subscription to
/// `#`.
async fn observe(broker: SocketAddr) -> Vec<[Vec<String>; 2]> {
    let mut observed = Vec::new();
    let mut admin = Client::connect(broker, &login("admin", Options::v3)).await;
    for (user, version) in [
        ("ann", Options::v3 as fn(&str) -> Options),
        ("bob", Options::v5),
        ("", Options::v3),
        ("cat", Options::v5),
    ] {
        let mut client =
            Client::connect(broker, &login(user, version).will("other", "forbidden", 0)).await;
        let mut watcher =
            Client::connect(broker, &login("admin", Options::v3).named("watcher")).await;
        watcher.subscribe("#", QoS::AtLeastOnce).await;
        let written = delivered(&mut client, &mut watcher, &mut admin, "end").await;
        assert!(!client.subscribe("#", QoS::AtLeastOnce).await.is_error());
        let mut writer =
            Client::connect(broker, &login("admin", Options::v3).named("writer")).await;
        let read = delivered(
            &mut writer,
            &mut client,
            &mut admin,
            &format!("devices/{user}-id/end"),
        )
        .await;
        client.disconnect().await;
        observed.push([written, read]);
    }
    observed
}

async fn accepts(broker: SocketAddr, options: &Options) -> bool {
    Client::try_connect(broker, options).await.is_ok()
}

#[test]
fn options_that_change_nothing_for_clients_get_no_warning() {
    let site = Site::new();
    site.put(
        "mosquitto.conf",
        "log_dest stdout\nlog_type error\nlog_type notice\nconnection_messages true\nuser mosquitto\n\
         autosave_interval 60\nqueue_qos0_messages false\nset_tcp_nodelay true\nupgrade_outgoing_qos true\n",
    );
    let imported = site.try_shell(IMPORT);
    assert_says(
        &imported,
        0,
        &["the same goes for connection_messages, log_type"],
    );
    let said = imported.stderr;
    let (warnings, notes): (Vec<&str>, Vec<&str>) = said
        .lines()
        .filter(|line| line.contains("not carried over"))
        .partition(|line| line.contains("warning"));
    assert_eq!((warnings.len(), notes.len()), (1, 3), "{said}");
    assert!(warnings[0].contains("upgrade_outgoing_qos"), "{said}");
}

#[tokio::test]
async fn passwords_and_acl_mean_the_same_as_in_mosquitto() {
    if interop_skipped("mosquitto") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let port = reserve();
    site.shell(
        "mosquitto_passwd -b -c passwd ann ann-word; mosquitto_passwd -H sha512 -b passwd bob bob-word
         mosquitto_passwd -b passwd admin admin-word; mosquitto_passwd -b passwd cat cat-word",
    );
    site.put("acl", ACL);
    site.put("conf.d/README", "Not a configuration file.");
    site.put(
        "conf.d/local.conf",
        format!(
            "user root\nlistener {port} 127.0.0.1\nallow_anonymous true\npassword_file passwd\nacl_file acl\n"
        ),
    );
    site.put("mosquitto.conf", DEBIAN);
    let broker = local(port);
    let mosquitto = site.start_server("mosquitto", "mosquitto -c conf.d/local.conf", port);
    let expected = observe(broker).await;
    let unnamed = Options::v3("unnamed").username("").password("");
    assert!(
        accepts(broker, &unnamed).await,
        "an empty user name is anonymous"
    );
    assert_eq!(
        expected[1],
        [
            vec!["devices/bob-id/a", "inbox/bob"],
            vec![
                "home/hall/temperature",
                "home/safe/temperature",
                "devices/bob-id/a"
            ]
        ]
    );
    drop(mosquitto);

    // Mosquitto 2.1 also reads this form. The hash is from the reference implementation of Argon2.
    site.put(
        "passwd",
        site.read("passwd") + "dan:$argon2id$v=19$m=64,t=1,p=1$c2FsdHNhbHRzYWx0$x8VF5ZAHnnmLNCucXfZduXLXKdnaMW+aWg+bivYzHKfDz0h9WlUWB2kKkUCLgUJtz+7FZDve24/PXMWRNODiuw\n",
    );
    assert_says(
        &site.try_shell(IMPORT),
        0,
        &[
            "mosquitto.conf:3: pid_file: not carried over",
            "mosquitto.conf:8: log_dest",
            "the same goes for user",
        ],
    );
    let node = site.start_node(IMPORTED);
    assert_eq!(observe(broker).await, expected);
    assert!(accepts(broker, &unnamed).await);
    assert!(accepts(broker, &login("dan", Options::v5)).await);
    for user in ["ann", "bob", "dan", "eve"] {
        assert!(
            !accepts(broker, &login(user, Options::v5).password("admin-word")).await,
            "{user}"
        );
    }

    // Retained messages are filtered too, and both files are reloaded.
    let mut admin = Client::connect(broker, &login("admin", Options::v5)).await;
    admin
        .publish_retained("home/safe/code", b"1234", QoS::AtLeastOnce)
        .await;
    let mut ann = Client::connect(broker, &login("ann", Options::v5)).await;
    ann.subscribe("home/#", QoS::AtLeastOnce).await;
    assert!(
        !ann.subscribe("$share/g/home/+/code", QoS::AtLeastOnce)
            .await
            .is_error()
    );
    for refused in ["$share/g/#", "$share/g/home/safe/+"] {
        assert!(
            ann.subscribe(refused, QoS::AtLeastOnce).await.is_error(),
            "{refused}"
        );
    }
    ann.nothing().await;
    site.shell(
        "cd troupemq-config/conf; printf 'user ann\\ntopic deny home/hall/#\\n' >> acl; mosquitto_passwd -b passwd fay fay-word",
    );
    assert!(
        site.read("troupemq-config/conf/config.xml")
            .contains("<reload-on-sighup-only>true<")
    );
    assert!(
        !accepts(broker, &login("fay", Options::v5)).await,
        "the files are not reloaded before the signal"
    );
    site.shell(&format!("kill -HUP {}", node.pid()));
    wait::until("the files are reloaded", SOON, || {
        site.read("node.log")
            .contains("reloaded the password")
            .then_some(())
    });
    assert!(accepts(broker, &login("fay", Options::v5)).await);
    admin
        .publish("home/hall/light", b"denied", QoS::AtLeastOnce)
        .await;
    admin
        .publish("home/door", b"allowed", QoS::AtLeastOnce)
        .await;
    assert_eq!(ann.text().await, "allowed");

    // A reload disconnects a removed user and one with a new password, and nobody else.
    let mut fay = Client::connect(broker, &login("fay", Options::v5)).await;
    site.shell(
        "cd troupemq-config/conf; mosquitto_passwd -D passwd ann; mosquitto_passwd -b passwd fay new-word",
    );
    site.shell(&format!("kill -HUP {}", node.pid()));
    assert_eq!(ann.closed().await, Some(ReasonCode::NotAuthorized));
    assert_eq!(fay.closed().await, Some(ReasonCode::NotAuthorized));
    admin
        .publish("home/door", b"still connected", QoS::AtLeastOnce)
        .await;
}

#[tokio::test]
async fn forbidden_messages_take_no_space_in_an_offline_queue() {
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let [port, open] = [(); 2].map(|()| reserve());
    site.put("acl", ACL);
    site.put(
        "mosquitto.conf",
        format!(
            "per_listener_settings true\nmax_queued_messages 3\nlistener {port} 127.0.0.1\nallow_anonymous true\nacl_file acl\n\
             listener {open} 127.0.0.1\nallow_anonymous true\n"
        ),
    );
    site.shell(IMPORT);
    let imported = site.read(IMPORTED);
    assert!(imported.contains(GRACE_PERIOD), "{imported}");
    site.put(IMPORTED, imported.replace(GRACE_PERIOD, NO_GRACE_PERIOD));
    let _node = site.start_node(IMPORTED);
    let readers = [
        (
            port,
            login("bob", Options::v5),
            ["home/hall/temperature", "devices/bob-id/a"],
        ),
        (
            port,
            Options::v3("unnamed").username("").password(""),
            ["public/news", "public/news"],
        ),
        (
            open,
            login("bob", Options::v5).named("unrestricted"),
            ["other", "other"],
        ),
    ]
    .map(|(port, options, topics)| (local(port), options.persistent(), topics));
    for (address, options, _) in &readers {
        let mut reader = Client::connect(*address, options).await;
        reader.subscribe("#", QoS::AtLeastOnce).await;
        reader.disconnect().await;
    }
    // QoS 2 of a persistent publisher is routed from an outbox, and QoS 1 directly.
    let mut admin = Client::connect(local(port), &login("admin", Options::v5).persistent()).await;
    for (qos, readable) in [
        (QoS::AtLeastOnce, "home/hall/temperature"),
        (QoS::ExactlyOnce, "devices/bob-id/a"),
    ] {
        for topic in [
            "other",
            "other",
            "other",
            "public/secret",
            readable,
            "public/news",
        ] {
            admin.publish(topic, b"m", qos).await;
        }
    }
    for (address, options, topics) in &readers {
        let mut reader = Client::connect(*address, options).await;
        for topic in topics {
            assert_eq!(
                reader.message().await.topic,
                *topic,
                "{}",
                options.client_id()
            );
        }
    }
}

#[test]
fn each_address_of_a_name_gets_a_listener_with_the_same_policy() {
    let site = Site::new();
    site.put("acl", "topic a\n");
    let listener = |host: &str| {
        format!(
            "listener 8080 {host}\nprotocol websockets\nallow_anonymous true\nacl_file acl\nmax_qos 1\n"
        )
    };
    site.put(
        "mosquitto.conf",
        format!(
            "per_listener_settings true\n{}listener 1883 127.0.0.1\nmax_qos 1\n",
            listener("lo")
        ),
    );
    site.shell(IMPORT);
    let xml = site.read(IMPORTED);
    let addresses = 1 + usize::from(TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok());
    let counts = [
        "<websocket-listener>",
        "<listener-name>websocket-",
        "<policy>\n",
        "<max-qos>1<",
    ]
    .map(|text| xml.matches(text).count());
    assert_eq!(counts, [addresses, addresses, 2, 1], "{xml}");

    site.put(
        "mosquitto.conf",
        format!("per_listener_settings true\n{}", listener("localhost")),
    );
    assert_says(&site.try_shell(IMPORT), 0, &["listening on 127.0.0.1"]);
}

#[tokio::test]
async fn an_ipv4_and_an_ipv6_listener_share_a_port() {
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let [first, second] = [(); 2].map(|()| reserve());
    site.put(
        "mosquitto.conf",
        format!(
            "per_listener_settings true\nlistener {first} 127.0.0.1\nallow_anonymous true\nlistener {first} ::\n\
             listener {second}\nsocket_domain ipv6\nlistener {second} 127.0.0.1\nallow_anonymous true\n"
        ),
    );
    site.shell(&format!("{IMPORT}; troupemq config check {IMPORTED}"));
    // Some containers have no IPv6.
    if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
        return;
    }
    let _node = site.start_node(IMPORTED);
    for port in [first, second] {
        assert!(accepts(local(port), &Options::v5("four")).await);
        let refused =
            Client::try_connect((Ipv6Addr::LOCALHOST, port).into(), &Options::v5("six")).await;
        assert!(
            matches!(refused, Err(ConnectError::Refused(_))),
            "the IPv6 listener allows no anonymous client"
        );
    }
}

#[test]
fn debians_file_alone_gives_an_open_broker_on_loopback() {
    let site = Site::new();
    site.put("mosquitto.conf", DEBIAN);
    site.put("conf.d/README", "");
    site.shell("troupemq config import mosquitto.conf");
    let checked = site.shell(&format!("troupemq config check {IMPORTED}"));
    assert!(
        checked.stdout.contains("MQTT over TCP on 127.0.0.1:1883")
            && !checked.stdout.contains("0.0.0.0:1883"),
        "{checked:?}"
    );
    assert!(
        site.read(IMPORTED).contains("<mode>file</mode>")
            && !site.read(IMPORTED).contains("<mosquitto-access>")
    );
    assert_says(
        &site.try_shell("troupemq config import mosquitto.conf"),
        2,
        &["exists", "--force"],
    );
}

#[test]
fn new_connections_have_the_limits_of_mosquitto() {
    let site = Site::new();
    site.make_server_keys();
    site.put(
        "mosquitto.conf",
        "listener 8883 127.0.0.1\nallow_anonymous true\ncertfile server.crt\nkeyfile server.key\n",
    );
    site.shell(IMPORT);
    let xml: String = site.read(IMPORTED).split_whitespace().collect();
    assert!(!xml.contains("<connect-overload-protection>"), "{xml}");
    for setting in ["<no-connect-idle-timeout>90000<", "<handshake-timeout>0<"] {
        assert!(xml.contains(setting), "{setting}: {xml}");
    }
}

#[test]
fn a_listener_option_with_another_scope_than_in_mosquitto_is_named() {
    let site = Site::new();
    for (config, text) in [
        (
            "max_connections 5\n",
            "mosquitto.conf:1: max_connections: Mosquitto opens port 1883",
        ),
        (
            "listener 1883 127.0.0.1\nmax_connections 5\nlistener 1884 127.0.0.1\nmax_connections 5\n",
            "mosquitto.conf:4: max_connections: a node has one limit",
        ),
    ] {
        site.put("mosquitto.conf", config);
        assert_says(&site.try_shell(IMPORT), 0, &[text]);
    }
}

#[test]
fn the_differences_of_password_and_acl_files_are_named_once_at_the_option_or_the_plugin() {
    let site = Site::new();
    site.put("passwd", "");
    site.put("acl", "topic a\n");
    let plugins = "plugin_load p mosquitto_password_file.so\nplugin_opt_password_file passwd\n\
                   plugin_load a mosquitto_acl_file.so\nplugin_opt_acl_file acl\n\
                   listener 1883 127.0.0.1\nplugin_use p\nplugin_use a\nlistener 1884 127.0.0.1\nplugin_use p\nplugin_use a\n";
    for (config, passwords, acl) in [
        (
            "password_file passwd\nacl_file acl\n",
            ":1: password_file",
            ":2: acl_file",
        ),
        (
            plugins,
            ":2: plugin_opt_password_file",
            ":4: plugin_opt_acl_file",
        ),
    ] {
        site.put("mosquitto.conf", config);
        let imported = site.shell(IMPORT);
        for text in [
            format!("{passwords}: a reload disconnects a client whose hash changed"),
            format!("{acl}: a shared subscription is refused"),
            format!("{acl}: the publisher of a retained message"),
        ] {
            assert_eq!(
                imported.stderr.matches(text.as_str()).count(),
                1,
                "{text}: {imported:?}"
            );
        }
    }
}

#[test]
fn a_difference_is_named_only_for_a_file_that_has_it() {
    let site = Site::new();
    site.make_server_keys();
    site.put("leading", "pattern read %u/#\n");
    site.put("inner", "pattern read users/%u/#\n");
    let import = |lines: &str| {
        site.put(
            "mosquitto.conf",
            format!("listener 1883 127.0.0.1\nallow_anonymous true\n{lines}\n"),
        );
        site.shell(IMPORT)
    };
    let tls = "certfile server.crt\nkeyfile server.key\ncafile ca.crt";
    let required = format!("require_certificate true\n{tls}");
    let optional = format!("require_certificate false\n{tls}");
    for (with, without, text) in [
        (
            "acl_file leading",
            "acl_file inner",
            ":3: acl_file: a pattern that starts with %c or %u",
        ),
        (
            "acl_file inner",
            "",
            ":3: acl_file: a shared subscription's message goes to a member",
        ),
        (
            "acl_file inner",
            "",
            ":3: acl_file: a message that is refused on delivery",
        ),
        (tls, "", ":3: certfile: clients need TLS 1.3"),
        (
            required.as_str(),
            optional.as_str(),
            ":3: require_certificate: a client certificate with an RSA key below 2,048 bits",
        ),
        (
            required.as_str(),
            optional.as_str(),
            ":3: require_certificate: a revocation list in cafile",
        ),
        (
            "protocol websockets",
            "protocol mqtt",
            ":3: protocol: a packet above 64 KiB",
        ),
        (
            "persistence true",
            "persistence false",
            ":3: persistence: the sessions and retained messages",
        ),
        ("", "max_inflight_bytes 9", "max_inflight_bytes (default)"),
        ("", "memory_limit 9", "memory_limit (default)"),
    ] {
        assert_says(&import(with), 0, &[text]);
        assert!(!import(without).stderr.contains(text), "{without}: {text}");
    }
    assert_says(
        &import(""),
        0,
        &[
            "the Keep Alive timeout",
            "DISCONNECT with a reason code",
            "a protocol error",
        ],
    );
}

#[test]
fn a_listener_that_admits_no_client_and_a_widened_option_get_a_warning() {
    let site = Site::new();
    site.put("mosquitto.conf", "port 1883\n");
    assert_says(
        &site.try_shell(IMPORT),
        0,
        &["mosquitto.conf:1: port: no client can log in"],
    );
    site.put(
        "mosquitto.conf",
        "per_listener_settings true\nlistener 1883 127.0.0.1\nallow_zero_length_clientid false\nallow_anonymous true\n\
         listener 1884 127.0.0.1\nallow_anonymous true\n",
    );
    let imported = site.try_shell(IMPORT);
    assert_says(
        &imported,
        0,
        &["mosquitto.conf:3: allow_zero_length_clientid: applies to all listeners"],
    );
    assert!(
        !imported.stderr.contains("no client can log in"),
        "{imported:?}"
    );
}

#[test]
fn listeners_keep_their_tls_and_their_own_access_rules() {
    if interop_skipped("mosquitto") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let [open, closed, secure, web] = [(); 4].map(|()| reserve());
    site.make_server_keys();
    site.version_1("pump", "ca");
    site.shell(
        "mkdir cas; cp ca.crt cas; openssl rehash cas; mosquitto_passwd -b -c passwd ann word",
    );
    site.put("acl", "pattern %u/#\n");
    site.put(
        "mosquitto.conf",
        format!(
            "per_listener_settings true\nlistener {open} 127.0.0.1\nallow_anonymous true\nlistener {closed} 127.0.0.1\npassword_file passwd\n\
             listener {secure} 127.0.0.1\ncapath cas\ncertfile server.crt\nkeyfile server.key\nrequire_certificate true\n\
             use_identity_as_username true\nacl_file acl\nciphers ECDHE-RSA-AES128-GCM-SHA256:AES128-SHA\n\
             listener {web} 127.0.0.1\nprotocol websockets\n"
        ),
    );
    assert_says(
        &site.try_shell(IMPORT),
        0,
        &["ciphers: only TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 remain"],
    );
    let _node = site.start_node(IMPORTED);
    let pump = format!("-p {secure} --cafile ca.crt --cert pump.crt --key pump.key");
    for (arguments, accepted) in [
        (format!("-p {open} -t a"), true),
        (format!("-p {closed} -t a"), false),
        (format!("-p {closed} -t a -u '' -P ''"), false),
        (format!("-p {closed} -t a -u ann -P word"), true),
        (format!("{pump} -t pump/a -u ann"), true),
        (format!("{pump} -t ann/a -u ann"), false),
        (
            format!("-p {secure} --cafile ca.crt -t pump/a -u pump"),
            false,
        ),
    ] {
        let published = site.try_shell(&format!(
            "mosquitto_pub -h localhost -V 5 -q 1 -m 1 {arguments}"
        ));
        assert_eq!(
            published.code == Some(0) && published.stderr.is_empty(),
            accepted,
            "{arguments}: {published:?}"
        );
    }
    let upgrade = "-H Upgrade:websocket -H Connection:Upgrade -H Sec-WebSocket-Version:13 -H Sec-WebSocket-Key:AAECAwQFBgcICQoLDA0ODw==";
    let response = site.try_shell(&format!(
        "curl -si -m 1 {upgrade} http://127.0.0.1:{web}/any/path"
    ));
    assert!(response.stdout.starts_with("HTTP/1.1 101"), "{response:?}");
}

#[test]
fn the_intermediate_certificate_in_cafile_is_sent_to_clients() {
    if interop_skipped("mosquitto") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let port = reserve();
    site.self_signed("root");
    site.shell(
        "issue() {
           openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$1 -keyout $1.key -out csr
           echo $3 > ext
           openssl x509 -req -in csr -CA $2.crt -CAkey $2.key -CAcreateserial -extfile ext -out $1.crt
         }
         issue between root basicConstraints=critical,CA:TRUE
         issue localhost between subjectAltName=DNS:localhost",
    );
    site.put(
        "mosquitto.conf",
        format!(
            "user root\nlistener {port} 127.0.0.1\nallow_anonymous true\ncertfile localhost.crt\nkeyfile localhost.key\ncafile between.crt\n"
        ),
    );
    let publish = format!("mosquitto_pub -h localhost -p {port} --cafile root.crt -t a -m 1 -q 1");
    let mosquitto = site.start_server("mosquitto", "mosquitto -c mosquitto.conf", port);
    site.shell(&publish);
    drop(mosquitto);

    assert_says(
        &site.try_shell(IMPORT),
        0,
        &["mosquitto.conf:4: certfile: copied to conf/chain"],
    );
    let _node = site.start_node(IMPORTED);
    site.shell(&publish);

    site.shell("cat localhost.crt between.crt > fullchain.pem");
    site.shell(IMPORT);
    assert!(site.read(IMPORTED).contains("/fullchain.pem</path>"));
}

#[tokio::test]
async fn an_imported_bridge_maps_topics_over_tls() {
    if interop_skipped("mosquitto") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let [ours, plain, secure] = [(); 3].map(|()| reserve());
    site.make_server_keys();
    site.shell(
        "mkdir cas; cp ca.crt cas; openssl rehash cas; mosquitto_passwd -b -c passwd edge 'a<b&${c}'",
    );
    site.put(
        "remote.conf",
        format!(
            "user root\nper_listener_settings true\nlistener {plain} 127.0.0.1\nallow_anonymous true\n\
             listener {secure} 127.0.0.1\ncertfile server.crt\nkeyfile server.key\npassword_file passwd\n"
        ),
    );
    let _remote = site.start_server("mosquitto", "mosquitto -c remote.conf", plain);
    let mut far = Client::connect(local(plain), &Options::v3("far")).await;
    far.subscribe("$SYS/broker/connection/edge-1/state", QoS::AtLeastOnce)
        .await;
    far.subscribe("plant/#", QoS::AtLeastOnce).await;
    site.put(
        "mosquitto.conf",
        format!(
            "listener {ours} 127.0.0.1\nallow_anonymous true\nconnection cloud\naddress localhost:{secure}\nbridge_capath cas\n\
             remote_clientid edge-1\nremote_username edge\nremote_password a<b&${{c}}\ntopic data/# out 1 \"\" plant/\n\
             topic # in 1 local/ commands/\nrestart_timeout 5\n"
        ),
    );
    assert_says(
        &site.try_shell(IMPORT),
        0,
        &["mosquitto.conf:11: restart_timeout: not carried over"],
    );
    let _node = site.start_node(IMPORTED);
    assert_eq!(far.text().await, "1");
    let mut near = Client::connect(local(ours), &Options::v3("near")).await;
    near.subscribe("local/#", QoS::AtLeastOnce).await;
    near.publish("data/a", b"up", QoS::AtLeastOnce).await;
    assert_eq!(far.message().await.topic, "plant/data/a");
    far.publish_retained("commands/b", b"down", QoS::AtLeastOnce)
        .await;
    assert_eq!(near.message().await.topic, "local/b");
}

#[test]
fn a_bridge_topic_that_overlaps_an_earlier_one_in_its_direction_is_named() {
    let site = Site::new();
    let topics = "topic a/# in 1\ntopic a/b out 1\ntopic b in 1 x/ a/\ntopic + out 1 a/ y/\ntopic c both 1 # a/";
    site.put(
        "mosquitto.conf",
        format!("listener 1883 127.0.0.1\nconnection edge\naddress 127.0.0.1:1\n{topics}\n"),
    );
    let import = site.try_shell(IMPORT);
    assert_says(
        &import,
        0,
        &[
            "mosquitto.conf:6: topic: overlaps an earlier",
            "mosquitto.conf:7: topic: overlaps an earlier",
        ],
    );
    assert_eq!(
        [import.stdout, import.stderr]
            .concat()
            .matches("overlaps an earlier")
            .count(),
        2
    );
}

#[test]
fn the_file_plugins_give_the_same_policies_as_the_options() {
    let site = Site::new();
    site.put("passwd", "");
    site.put("acl", "topic a\n");
    site.put("other", "topic b\n");
    let import = |config: String| {
        site.put("mosquitto.conf", config);
        site.shell(IMPORT);
        site.read(IMPORTED)
    };
    let first = "listener 1883 127.0.0.1\n";
    let second = "listener 1884 127.0.0.1\n";
    let options = "password_file passwd\nacl_file acl\n";
    let passwords = "/usr/lib/mosquitto_password_file.so\nplugin_opt_password_file passwd\n";
    let acl = "C:\\Program Files\\mosquitto_acl_file.dll\nplugin_opt_acl_file acl\n";
    let separate = "per_listener_settings true\n";

    let on_both = import(format!("{first}{options}{second}"));
    assert_eq!(
        import(format!("{first}plugin {passwords}plugin {acl}{second}")),
        on_both
    );
    assert_eq!(
        import(format!(
            "{separate}{first}global_plugin {passwords}global_plugin {acl}{second}"
        )),
        on_both
    );

    let on_first = import(format!("{separate}{first}{options}{second}"));
    assert_eq!(
        import(format!(
            "{separate}{first}plugin {passwords}plugin {acl}{second}"
        )),
        on_first
    );
    assert_eq!(
        import(format!(
            "plugin_load p {passwords}plugin_load a {acl}{first}plugin_use p\nplugin_use a\n{second}"
        )),
        on_first
    );

    for (config, text) in [
        (
            format!("{first}acl_file other\nplugin {acl}"),
            "merge the files",
        ),
        (
            format!("{separate}plugin {acl}{first}"),
            "it belongs to no listener",
        ),
        (
            format!(
                "{first}plugin mosquitto_acl_file.so\nplugin other.so\nplugin_opt_acl_file acl\n"
            ),
            "the plugin has no file",
        ),
    ] {
        site.put("mosquitto.conf", config);
        assert_says(&site.try_shell(IMPORT), 2, &[text]);
    }
}

#[tokio::test]
async fn a_policy_without_the_sighup_setting_reloads_a_changed_file() {
    if interop_skipped("mosquitto") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let port = reserve();
    site.put(
        "mosquitto.conf",
        format!("listener {port} 127.0.0.1\npassword_file passwd\n"),
    );
    site.shell(&format!(
        "mosquitto_passwd -c -b passwd ann ann-word; {IMPORT}; sed -i /reload-on-sighup-only/d {IMPORTED}"
    ));
    let node = site.start_node(IMPORTED);
    site.shell("mosquitto_passwd -b troupemq-config/conf/passwd fay fay-word");
    wait::until("the files are reloaded", SOON, || {
        node.log().contains("reloaded the password").then_some(())
    });
    assert!(accepts(local(port), &login("fay", Options::v5)).await);
}

#[test]
fn a_protection_that_is_not_carried_over_keeps_the_result_from_starting() {
    let site = Site::new();
    for line in [
        "plugin /usr/lib/mosquitto_dynamic_security.so",
        "require_certificate true",
        "bind_interface eth1",
    ] {
        site.put(
            "mosquitto.conf",
            format!("listener 1883 127.0.0.1\nallow_anonymous true\n{line}\n"),
        );
        assert_says(
            &site.try_shell(IMPORT),
            2,
            &[
                "mosquitto.conf:3: ",
                "restricts access and is not carried over",
            ],
        );
        assert_says(
            &site.try_shell(&format!("troupemq start --config {IMPORTED} --data data")),
            2,
            &["remove this element"],
        );
    }
}

#[test]
fn the_file_of_another_broker_is_refused() {
    let site = Site::new();
    for (broker, config) in [
        ("EMQX", "node {\n  name = \"emqx@127.0.0.1\"\n}\n"),
        ("NanoMQ", "listeners.tcp {\n  bind = \"0.0.0.0:1883\"\n}\n"),
        ("VerneMQ", "allow_anonymous = off\n"),
        ("HiveMQ", "<?xml version=\"1.0\"?>\n<hivemq/>\n"),
        (
            "FlashMQ",
            "allow_anonymous true\nlisten {\n  port 1883\n}\n",
        ),
        (
            "FlashMQ without a listener",
            "mosquitto_password_file passwd\n",
        ),
    ] {
        site.put("mosquitto.conf", config);
        assert_says(
            &site.try_shell(IMPORT),
            2,
            &[
                "is not a mosquitto.conf",
                "docs/migrating.md",
                "Nothing was written",
            ],
        );
        assert!(!site.path("troupemq-config").exists(), "{broker}");
    }
}

#[test]
fn mistakes_name_their_line_and_never_a_password() {
    let site = Site::new();
    site.put("acl", "user ann\ntopic allow a\n");
    for (config, code, text) in [
        (
            "listener 0 /run/mosquitto.sock",
            2,
            "no listener can be carried over",
        ),
        (
            "listener port",
            2,
            "mosquitto.conf:1: listener: invalid value",
        ),
        (
            "\nallow_anonymous yes",
            2,
            "mosquitto.conf:2: allow_anonymous: invalid value; allowed: true or false",
        ),
        (
            "password_file /nowhere/passwd",
            2,
            "mosquitto.conf:1: password_file: /nowhere/passwd does not exist",
        ),
        (
            "remote_password hunter2",
            2,
            "put it after a `connection` line",
        ),
        (
            "acl_file /mosquitto/config/acl",
            2,
            "acl:2: found \"allow\"",
        ),
        (
            "remote_password hunter2\u{fffd}",
            2,
            "mosquitto.conf:1: remote_password: the value is not UTF-8",
        ),
        ("<hivemq/>", 2, "is not a mosquitto.conf"),
        (
            "remote-password hunter2",
            0,
            "mosquitto.conf:1: remote-password: not carried over",
        ),
        (
            "remote-password=hunter2",
            2,
            "line 1 is not a Mosquitto option",
        ),
    ] {
        site.put("mosquitto.conf", config);
        let imported = site.try_shell(IMPORT);
        assert_says(&imported, code, &[text]);
        assert!(!imported.stderr.contains("hunter2"), "{imported:?}");
    }
}

#[test]
fn a_control_character_is_refused_at_its_line_if_it_would_be_carried_over() {
    let site = Site::new();
    for (config, place) in [
        (
            "connection a\naddress 127.0.0.1:1\ntopic a out\nremote_password hunter2\u{1}",
            "mosquitto.conf:4: remote_password",
        ),
        (
            "listener 1883 127.0.0.1\nclientid_prefixes a\u{1b}b",
            "mosquitto.conf:2: clientid_prefixes",
        ),
    ] {
        site.put("mosquitto.conf", config);
        let imported = site.try_shell(IMPORT);
        assert_says(
            &imported,
            2,
            &[
                place,
                "the value has a control character",
                "Nothing was written",
            ],
        );
        assert!(
            !imported.stderr.contains("hunter2") && !site.path("troupemq-config").exists(),
            "{imported:?}"
        );
    }
    site.put("mosquitto.conf", "log_timestamp_format \u{1b}[1m%H");
    assert_says(
        &site.try_shell(IMPORT),
        0,
        &["mosquitto.conf:1: log_timestamp_format"],
    );
}
