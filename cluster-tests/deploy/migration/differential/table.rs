//! The configurations, and what clients see on them.

use troupemq_mqtt::ProtocolVersion::{V3_1_1, V5};
use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce, ExactlyOnce};

use super::scripts::Script::{
    Admitted, Alias, AliasesToClient, AssignedId, Connack, Delivery, Jobs, Login, Message, Offline,
    OfflineMember, Overlap, Qos2, ReceiveMaximum, Restart, Retained, Shell, Stalled, Sys, Takeover,
    ThirdConnection, Unmatched, Will, Window,
};
use super::{Row, differs, same};

pub(super) const ALL: &[&[Row]] = &[
    DEFAULTS,
    QUEUES,
    PROTOCOL,
    ACCESS,
    SHARED_WITH_DENY,
    LISTENERS,
    TLS,
    REVOCATION,
];

const WITHOUT_CERTIFICATE: &str =
    "mosquitto_pub -h localhost -p PORT --cafile ca.crt -t a -m m -q 1";
const PUMP: &str = "mosquitto_pub -h localhost -p PORT --cafile ca.crt --cert pump.crt --key pump.key -t a -m m -q 1";
const REVOKED: &str = "mosquitto_pub -h localhost -p PORT --cafile ca.crt --cert revoked.crt --key revoked.key -t a -m m -q 1";
const DOLLAR_WILL: &str =
    "mosquitto_pub -h 127.0.0.1 -p PORT --will-topic '$own/will' --will-payload m -t a -m m -q 1";
/// curl keeps an upgraded connection open, so it is ended after the status line.
const UPGRADE: &str = "curl -s -m 20 -D response -H Upgrade:websocket -H Connection:Upgrade -H Sec-WebSocket-Version:13 -H Sec-WebSocket-Protocol:mqtt -H Sec-WebSocket-Key:AAECAwQFBgcICQoLDA0ODw== http://127.0.0.1:PORT/any >/dev/null 2>&1 & while ! grep -qs ^HTTP response && kill -0 $!; do sleep 0.02; done; kill $! || true; grep -q '^HTTP/1.1 101' response";

pub(super) const DEFAULTS: &[Row] = &[Row {
    config: "",
    checks: &[
        same(Connack, "aliases=10"),
        differs(
            ReceiveMaximum,
            "20",
            "1024",
            "max_inflight_messages (default): CONNACK",
        ),
        differs(AssignedId, "auto", "tmq_", "auto_id_prefix (default)"),
        same(Login("", "", ""), "00 00"),
        same(Login("device", "anybody", "anything"), "00 00"),
        same(Delivery(AtMostOnce), "02, 0"),
        same(Delivery(ExactlyOnce), "02, 2"),
        same(Message(V5, "large", 300_000), "00, 1"),
        differs(
            Message(V3_1_1, "$own/topic", 1),
            "00, 1",
            "closed, 0",
            "a topic with a leading $",
        ),
        differs(
            Shell(DOLLAR_WILL),
            "succeeds",
            "fails",
            "whose will has a topic with a leading $",
        ),
        same(Unmatched, "10"),
        same(Alias(10), "00"),
        same(Alias(11), "closed with 94"),
        same(AliasesToClient, "0"),
        same(Overlap(V3_1_1, AtLeastOnce), "1"),
        differs(
            Overlap(V3_1_1, AtMostOnce),
            "0",
            "1",
            "allow_duplicate_messages (default)",
        ),
        differs(
            Overlap(V5, AtLeastOnce),
            "1 1",
            "1",
            "allow_duplicate_messages (default)",
        ),
        differs(
            Window(V3_1_1, None),
            "20",
            "50",
            "max_inflight_messages (default): a subscriber",
        ),
        differs(
            Window(V5, None),
            "20",
            "50",
            "max_inflight_messages (default): a subscriber",
        ),
        same(Window(V5, Some(2)), "2"),
        same(Window(V5, Some(60)), "60"),
        same(Offline, "1 2 3 4 5 6"),
        differs(
            OfflineMember,
            "2",
            "4",
            "an offline member of a shared subscription",
        ),
        differs(
            Takeover,
            "",
            "gone",
            "when a new connection resumes its session",
        ),
        same(Restart, "false, "),
    ],
}];

pub(super) const QUEUES: &[Row] = &[
    Row {
        config: "max_queued_messages 3",
        checks: &[
            differs(
                Offline,
                "1 2 3",
                "1 2 3 4 5 6",
                ":3: max_queued_messages: a persistent session's queue can exceed",
            ),
            differs(
                Stalled,
                "23",
                "3",
                ":3: max_queued_messages: unacknowledged",
            ),
        ],
    },
    Row {
        config: "max_inflight_messages 5",
        checks: &[
            same(Window(V3_1_1, None), "5"),
            same(Window(V5, None), "5"),
            differs(
                Window(V5, Some(60)),
                "60",
                "5",
                ":3: max_inflight_messages: the limit also applies",
            ),
            differs(
                ReceiveMaximum,
                "5",
                "1024",
                ":3: max_inflight_messages: CONNACK",
            ),
        ],
    },
    Row {
        config: "max_inflight_messages 30\nmax_queued_messages 3",
        checks: &[
            same(Stalled, "33"),
            differs(
                Offline,
                "1 2 3",
                "1 2 3 4 5 6",
                ":3: max_inflight_messages: the window is added",
            ),
        ],
    },
    Row {
        config: "max_inflight_messages 0\nmax_queued_messages 0",
        checks: &[
            same(ReceiveMaximum, "65535"),
            same(Window(V3_1_1, None), "70"),
            same(Offline, "1 2 3 4 5 6"),
        ],
    },
    Row {
        config: "max_queued_bytes 2",
        checks: &[differs(
            Offline,
            "1 2",
            "1 2 3 4 5 6",
            ":3: max_queued_bytes: not carried over",
        )],
    },
    Row {
        config: "queue_qos0_messages true",
        checks: &[differs(
            Offline,
            "0 1 2 3 4 5 6",
            "1 2 3 4 5 6",
            ":3: queue_qos0_messages: not carried over",
        )],
    },
    Row {
        config: "persistence true",
        checks: &[same(Restart, "true, queued retained")],
    },
    Row {
        config: "retained_persistence true",
        checks: &[same(Restart, "true, queued retained")],
    },
    Row {
        config: "include_dir conf.d",
        checks: &[differs(
            Stalled,
            "22",
            "2",
            "queue.conf:1: max_queued_messages: unacknowledged",
        )],
    },
];

pub(super) const PROTOCOL: &[Row] = &[
    Row {
        config: "max_qos 1\nmax_topic_alias 3",
        checks: &[
            same(Connack, "aliases=3 qos=1"),
            same(Delivery(AtLeastOnce), "01, 1"),
            same(Qos2(V3_1_1), "closed"),
            same(Qos2(V5), "closed with 9b"),
            same(Will(V5), "9b"),
            differs(
                Will(V3_1_1),
                "closed",
                "87",
                ":3: max_qos: an MQTT 3 client",
            ),
            same(Alias(3), "00"),
            same(Alias(4), "closed with 94"),
        ],
    },
    Row {
        config: "maximum_qos 0\nmax_topic_alias 0\nmax_keepalive 100",
        checks: &[
            same(Connack, "keep-alive=100 qos=0"),
            same(Delivery(AtMostOnce), "00, 0"),
        ],
    },
    Row {
        config: "retain_available false",
        checks: &[
            same(Connack, "aliases=10 retain=0"),
            same(Retained(V3_1_1), "closed"),
            same(Retained(V5), "closed with 9a"),
            same(Will(V5), "9a"),
            differs(
                Will(V3_1_1),
                "closed",
                "87",
                ":3: retain_available: an MQTT 3 client",
            ),
        ],
    },
    Row {
        config: "max_packet_size 100",
        checks: &[
            same(Connack, "aliases=10 size=100"),
            same(Message(V3_1_1, "a", 93), "00, 1"),
            differs(
                Message(V3_1_1, "a", 94),
                "00, 1",
                "closed, 0",
                ":3: max_packet_size: the limit includes",
            ),
            same(Message(V5, "a", 95), "closed with 95, 0"),
        ],
    },
    Row {
        config: "message_size_limit 100",
        checks: &[
            same(Message(V3_1_1, "a", 100), "00, 1"),
            differs(
                Message(V3_1_1, "a", 101),
                "00, 0",
                "00, 1",
                ":3: message_size_limit: becomes a limit on packets",
            ),
            differs(
                Message(V3_1_1, "a", 2000),
                "00, 0",
                "closed, 0",
                "a larger packet closes the connection",
            ),
        ],
    },
    Row {
        config: "persistent_client_expiration 1h\nsys_interval 1\nauto_id_prefix site-\nupgrade_outgoing_qos true\nallow_duplicate_messages true",
        checks: &[
            differs(
                Connack,
                "aliases=10",
                "aliases=10 expiry=3600",
                ":3: persistent_client_expiration: an MQTT 5 client",
            ),
            differs(Sys, "1", "0", ":4: sys_interval: $SYS topics"),
            differs(
                AssignedId,
                "site",
                "tmq_",
                ":5: auto_id_prefix: not carried over",
            ),
            differs(
                Delivery(AtMostOnce),
                "02, 2",
                "02, 0",
                ":6: upgrade_outgoing_qos: not carried over",
            ),
            differs(
                Overlap(V3_1_1, AtLeastOnce),
                "1 1",
                "1",
                ":7: allow_duplicate_messages: not carried over",
            ),
        ],
    },
];

pub(super) const ACCESS: &[Row] = &[
    Row {
        config: "use_username_as_clientid true",
        checks: &[
            same(Login("device", "anybody", "anything"), "00 00"),
            same(Login("device", "", ""), "87 87"),
        ],
    },
    Row {
        config: "allow_anonymous false\npassword_file passwd",
        checks: &[
            same(Login("device", "ann", "word"), "00 00"),
            same(Login("device", "ann", "wrong"), "87 87"),
            same(Login("device", "eve", "word"), "87 87"),
            same(Login("device", "", ""), "87 87"),
        ],
    },
    Row {
        config: "password_file passwd\nacl_file acl",
        checks: &[
            same(Login("device", "", ""), "00 00"),
            same(Login("device", "eve", "word"), "87 87"),
            same(Message(V3_1_1, "jobs/secret", 1), "00, 0"),
            same(Message(V5, "jobs/secret", 1), "87, 0"),
            same(Jobs("jobs/+"), "01, jobs/1"),
        ],
    },
    Row {
        config: "acl_file narrow-acl",
        checks: &[differs(
            Jobs("$share/workers/jobs/+"),
            "01, jobs/1",
            "87",
            ":3: acl_file: a shared subscription is refused",
        )],
    },
    Row {
        config: "clientid_prefixes dev-",
        checks: &[
            same(Login("dev-1", "", ""), "00 00"),
            same(Login("other", "", ""), "87 87"),
            same(Login("", "", ""), "87 87"),
        ],
    },
    Row {
        config: "allow_zero_length_clientid false",
        checks: &[
            same(Login("device", "", ""), "00 00"),
            differs(
                Login("", "", ""),
                "85 80",
                "85 85",
                ":3: allow_zero_length_clientid: an MQTT 5 client",
            ),
        ],
    },
    Row {
        config: "per_listener_settings true\nlistener PORT 127.0.0.1\nallow_anonymous false\npassword_file passwd",
        checks: &[
            same(Login("device", "ann", "word"), "00 00"),
            same(Login("device", "", ""), "87 87"),
        ],
    },
];

pub(super) const SHARED_WITH_DENY: &[Row] = &[Row {
    config: "acl_file acl",
    checks: &[same(Jobs("$share/workers/jobs/+"), "01, jobs/1")],
}];

pub(super) const LISTENERS: &[Row] = &[
    Row {
        config: "port PORT\nbind_address 127.0.0.1\nsocket_domain ipv4",
        checks: &[same(Login("device", "", ""), "00 00")],
    },
    Row {
        config: "max_connections 2",
        checks: &[differs(
            ThirdConnection,
            "closed",
            "97",
            ":3: max_connections: a client above",
        )],
    },
    // `mount_points` compares several listeners.
    Row {
        config: "mount_point tenant/",
        checks: &[same(Delivery(ExactlyOnce), "02, 2")],
    },
    // Mosquitto 2.0.11 does not start with a WebSocket listener alone.
    Row {
        config: "protocol websockets\nlistener 0 mosquitto.sock",
        checks: &[same(Shell(UPGRADE), "succeeds")],
    },
];

pub(super) const TLS: &[Row] = &[
    Row {
        config: "certfile server.crt\nkeyfile server.key\nciphers ECDHE-RSA-AES128-GCM-SHA256\nciphers_tls1.3 TLS_AES_128_GCM_SHA256",
        checks: &[
            same(Shell(WITHOUT_CERTIFICATE), "succeeds"),
            same(
                Shell(
                    "openssl s_client -connect 127.0.0.1:PORT -tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256",
                ),
                "succeeds",
            ),
            same(
                Shell(
                    "openssl s_client -connect 127.0.0.1:PORT -tls1_2 -cipher ECDHE-RSA-AES256-GCM-SHA384",
                ),
                "fails",
            ),
            same(
                Shell(
                    "openssl s_client -connect 127.0.0.1:PORT -tls1_3 -ciphersuites TLS_AES_128_GCM_SHA256",
                ),
                "succeeds",
            ),
            same(
                Shell(
                    "openssl s_client -connect 127.0.0.1:PORT -tls1_3 -ciphersuites TLS_AES_256_GCM_SHA384",
                ),
                "fails",
            ),
        ],
    },
    Row {
        config: "certfile server.crt\nkeyfile server.key\ncafile ca.crt\ncrlfile ca.crl\nrequire_certificate true",
        checks: &[
            same(Shell(PUMP), "succeeds"),
            same(Shell(REVOKED), "fails"),
            same(Shell(WITHOUT_CERTIFICATE), "fails"),
        ],
    },
    Row {
        config: "certfile server.crt\nkeyfile server.key\ncapath cas\nrequire_certificate true\nuse_identity_as_username true\nallow_anonymous false\ntls_version tlsv1.3",
        checks: &[
            same(Shell(PUMP), "succeeds"),
            same(
                Shell(
                    "openssl s_client -connect 127.0.0.1:PORT -tls1_2 -cert pump.crt -key pump.key",
                ),
                "fails",
            ),
        ],
    },
];

pub(super) const REVOCATION: &[Row] = &[
    Row {
        config: "certfile server.crt\nkeyfile server.key\nrequire_certificate true\ncafile fleet/ca.crt\ncrlfile fleet/appended.crl",
        checks: &[same(Admitted(&["good", "revoked"]), "good")],
    },
    Row {
        config: "certfile server.crt\nkeyfile server.key\nrequire_certificate true\ncafile fleet/ca.crt\ncrlfile fleet/stale.crl",
        checks: &[same(Admitted(&["good", "revoked"]), "")],
    },
    Row {
        config: "certfile server.crt\nkeyfile server.key\nrequire_certificate true\ncafile fleet/rollover.crt\ncrlfile fleet/rollover.crl",
        checks: &[same(Admitted(&["good", "young", "revoked"]), "good young")],
    },
    Row {
        config: "certfile server.crt\nkeyfile server.key\nrequire_certificate true\ncafile fleet/ca.crt\ncrlfile fleet/factory.crl",
        checks: &[same(Admitted(&["built", "good"]), "built")],
    },
    Row {
        config: "certfile server.crt\nkeyfile server.key\nrequire_certificate true\ncafile fleet/ca.crt\ncrlfile fleet/version-1.crl",
        checks: &[same(Admitted(&["good", "revoked"]), "good")],
    },
    Row {
        config: "certfile server.crt\nkeyfile server.key\nrequire_certificate true\ncafile fleet/with-list.crt\ncrlfile fleet/before.crl",
        checks: &[same(Admitted(&["good", "revoked"]), "good")],
    },
    Row {
        config: "certfile server.crt\nkeyfile server.key\nrequire_certificate true\ncafile fleet/ca.crt\ncrlfile fleet/closed-factory.crl",
        checks: &[differs(
            Admitted(&["built", "good"]),
            "built good",
            "good",
            "revoked intermediate CA",
        )],
    },
    Row {
        config: "certfile server.crt\nkeyfile server.key\nrequire_certificate true\ncafile fleet/ca.crt\ncrlfile fleet/then-sha224.crl",
        checks: &[same(Admitted(&["good", "revoked"]), "good")],
    },
    Row {
        config: "certfile server.crt\nkeyfile server.key\nrequire_certificate true\ncafile fleet/factory.crt",
        checks: &[same(Admitted(&["built"]), "")],
    },
];
