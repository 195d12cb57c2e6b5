//! The rules of `<listeners>`.

use super::{
    ALL, DEFAULT_SUBPROTOCOLS, GRAMMARS, RATE_WITH_BURST_ONLY, WEBSOCKET, WITH_TLS, print,
};
use crate::Level;
use crate::mount_point::MountPoint;
use crate::schema::{Rule, Section};
use crate::sections::NO_EFFECT;

pub(crate) fn section() -> Section {
    let kinds = [
        Rule::group("tcp-listener", "MQTT over TCP."),
        Rule::group(
            "tls-tcp-listener",
            "MQTT over TLS. Needs a `<tls>` block; see [TLS for listeners](#tls-for-listeners).",
        ),
        Rule::group("websocket-listener", "MQTT over WebSocket."),
        Rule::group(
            "tls-websocket-listener",
            "MQTT over secure WebSocket. Needs a `<tls>` block.",
        ),
    ];
    let common = [
        Rule::port("*/port", "The port. 0 selects any free port.").if_absent("required"),
        Rule::address(
            "*/bind-address",
            "0.0.0.0",
            "The local address to listen on. `0.0.0.0` and `::` mean all interfaces.",
        ),
        Rule::text(
            "*/name",
            "The name in logs, metrics and File RBAC. A duplicate gets the suffix `-1`, with a warning.",
        )
        .if_absent("type and port, such as `tcp-listener-1883`"),
        Rule::flag(
            "*/proxy-protocol",
            false,
            "Takes the client address from a PROXY header (version 1 or 2). Use it only if nothing but the load balancer can reach the listener.",
        ),
        Rule::flag(
            "*/connect-overload-protection/enabled",
            true,
            "Delays new connections during a connect storm.",
        ),
        Rule::rate(
            "*/connect-overload-protection/connect-rate",
            "New connections per second on this listener.",
        )
        .if_absent(format!(
            "as spare CPU allows, or {RATE_WITH_BURST_ONLY} if a burst size is set"
        )),
        Rule::number(
            "*/connect-overload-protection/connect-burst-size",
            1..=i64::MAX,
            "Connections accepted in one burst.",
        )
        .if_absent("twice the rate"),
    ];
    let websocket = [
        Rule::word(
            "*/path",
            "WebSocket only: the exact path of the upgrade request, or `*` for any path.",
        )
        .format("*name* that starts with `/`, without `?` or `#`")
        .default("/mqtt"),
        Rule::text(
            "*/subprotocols/subprotocol",
            "WebSocket only: an accepted subprotocol.",
        )
        .format("an RFC 6455 token")
        .repeated()
        .if_absent(format!("`{}`", DEFAULT_SUBPROTOCOLS.join("`, `"))),
        Rule::flag("*/allow-extensions", false, "WebSocket only.")
            .notice(Level::Warning, NO_EFFECT)
            .unless("false"),
    ];
    let intro = "The ports that MQTT clients connect to. Without any, the node serves TCP on 0.0.0.0:1883, as HiveMQ does. \
                 Without an authenticator, a listener that other machines can reach requires `security/allow-anonymous`, so that a broker is never open by accident.";
    Section::new("listeners", "Listeners", intro)
        .rules(kinds.map(|rule| rule.repeated().hivemq()))
        .rules(common.map(|rule| rule.each(ALL).hivemq()))
        .rules(websocket.map(|rule| rule.each(WEBSOCKET).hivemq()))
        .rules(own_rules())
        .examples(EXAMPLE, MISTAKES)
        .prints(print)
}

/// The elements that HiveMQ lacks.
fn own_rules() -> [Rule; 12] {
    [
        Rule::flag(
            "*/ipv6-only",
            false,
            "A listener on `::` then accepts no IPv4, so that an IPv4 listener can have the same port.",
        )
        .each(ALL),
        Rule::choice(
            "*/topic-grammar",
            GRAMMARS,
            "With `kubemq`, the first level of a topic selects a KubeMQ pattern. See [kubemq.md](kubemq.md).",
        )
        .each(ALL),
        MountPoint::rule("*/mount-point").each(ALL),
        Rule::flag(
            "*/share-client-ids",
            false,
            "Keeps one set of client IDs for all prefixes, as Mosquitto does. A client can then disconnect one of another tenant \
             and end its session.",
        )
        .each(ALL),
        Rule::number(
            "*/max-connections-per-mount-point",
            1..=1_000_000_000,
            "The connections with one prefix in the cluster. Further clients are refused with Quota exceeded (0x97).",
        )
        .if_absent("no limit")
        .each(ALL),
        Rule::text(
            "*/trusted-proxies/proxy",
            "A proxy that may report a client's address. A WebSocket listener ignores `X-Forwarded-For` from any other peer. With `proxy-protocol`, \
             a PROXY header from any other peer closes the connection.",
        )
        .format("an IP address, or a range such as `10.0.0.0/8`")
        .repeated()
        .if_absent("no `X-Forwarded-For`; a PROXY header from any peer")
        .each(ALL),
        Rule::flag(
            "*/trusted-proxies/authenticate-clients",
            false,
            "Treats the common name in a trusted proxy's PROXY header as that of a verified client certificate. See \
             [load-balancers.md](load-balancers.md#end-tls-in-the-proxy).",
        )
        .each(ALL),
        Rule::number(
            "*/tls/max-record-size",
            64..=16_384,
            "TLS only: the most plaintext in a record that the broker sends, for devices with small buffers. Framing adds up to 29 bytes.",
        )
        .default(16_384)
        .unit("bytes")
        .each(WITH_TLS),
        Rule::flag(
            "*/tls/truststore/require-current-crl",
            false,
            "TLS only: rejects all certificates of a CA whose revocation list has expired, as Mosquitto does. Otherwise the list stays in \
             use, with a warning.",
        )
        .each(WITH_TLS),
        Rule::flag(
            "*/tls/truststore/require-valid-root",
            false,
            "TLS only: a client's chain must end at a self-signed certificate in the trust store that has not expired, as in Mosquitto. \
             Otherwise each certificate in the store is trusted.",
        )
        .each(WITH_TLS),
        Rule::text(
            "*/allowed-origins/origin",
            "WebSocket only: an origin whose web pages may connect. Clients that send no `Origin` header may always connect.",
        )
        .format(
            "an origin such as `https://app.example.com`, `loopback` for all pages on `localhost` or a loopback address, or `*`",
        )
        .repeated()
        .if_absent("all, if clients need a password or token; otherwise loopback, and the listener's own host with HTTPS or as an IP address")
        .each(WEBSOCKET),
        Rule::number(
            "*/ping-interval",
            0..=86_400,
            "WebSocket only: the time between pings from the broker, which keep a proxy from closing an idle connection. 0 sends none. \
             A client's pong does not count for its Keep Alive.",
        )
        .default(0)
        .unit("s")
        .each(WEBSOCKET),
    ]
}

const EXAMPLE: &str = "\
<listeners>
  <tcp-listener>
    <port>1883</port>
    <bind-address>127.0.0.1</bind-address>
    <name>sensors</name>
    <connect-overload-protection>
      <connect-rate>200</connect-rate>
      <connect-burst-size>1000</connect-burst-size>
    </connect-overload-protection>
  </tcp-listener>
  <websocket-listener>
    <port>8000</port>
    <bind-address>127.0.0.1</bind-address>
    <path>/mqtt</path>
    <subprotocols><subprotocol>mqtt</subprotocol></subprotocols>
  </websocket-listener>
</listeners>";

const MISTAKES: &[&str] = &[
    "<hivemq/>",
    "<hivemq><listeners><tcp-listener><bind-address>127.0.0.1</bind-address></tcp-listener></listeners></hivemq>",
    "<hivemq><listeners><tcp-listener><port>1883</port></tcp-listener></listeners></hivemq>",
    "<hivemq><listeners><tcp-listener><port>1883</port><bind-address>my-host</bind-address></tcp-listener></listeners></hivemq>",
    "<hivemq><listeners><tcp-listener><port>1883</port><bind-address>::1</bind-address></tcp-listener>\
         <websocket-listener><port>1883</port><bind-address>::1</bind-address></websocket-listener></listeners></hivemq>",
    "<hivemq><listeners><websocket-listener><port>8000</port><bind-address>::1</bind-address><path>mqtt</path></websocket-listener></listeners></hivemq>",
];
