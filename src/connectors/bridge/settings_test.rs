use std::sync::Arc;

use bytes::Bytes;
use troupemq_config::{Schema, parse_extension};
use troupemq_mqtt::{Origin, ProtocolVersion, QoS};
use troupemq_server::consumer::new_message;

use super::BridgeSettings;
use super::forwarding::{Forwarding, Held};
use super::settings::Bridge;
use super::topics::Route;

fn bridge(remote: &str, topic: &str) -> String {
    format!(
        "<bridge><name>b</name><remote-broker><connection><static><host>far</host></static></connection>{remote}</remote-broker>\
         <topics><topic>{topic}</topic></topics></bridge>"
    )
}

fn load(bridges: &str) -> Result<Vec<Arc<Bridge>>, String> {
    let text =
        format!("<hivemq-bridge-extension><bridges>{bridges}</bridges></hivemq-bridge-extension>");
    let loaded = parse_extension::<BridgeSettings>(text.as_bytes(), "bridge.xml", &|_| None)
        .map_err(|errors| errors.to_string())?;
    Ok(loaded.settings.unwrap().bridges)
}

#[test]
fn the_rules_are_consistent() {
    assert_eq!(
        Schema::new().with_extension::<BridgeSettings>().mistakes(),
        [""; 0]
    );
}

#[test]
fn by_default_a_bridge_publishes_with_mqtt_5_and_keeps_its_session() {
    let loaded = load(&bridge("", "<filter>a/#</filter>")).unwrap().remove(0);
    let remote = &loaded.remote;
    assert_eq!(
        (remote.version, remote.clean_start, &remote.addresses[..]),
        (ProtocolVersion::V5, false, &[("far".to_owned(), 1883)][..])
    );
    assert_eq!(
        (
            loaded.outbound.len(),
            loaded.inbound.len(),
            loaded.outbound[0].max_qos
        ),
        (1, 0, QoS::AtLeastOnce)
    );
    assert_eq!(
        load("<bridge><enabled>false</enabled></bridge>"),
        Ok(Vec::new())
    );
}

#[test]
fn the_remote_session_never_expires_unless_the_file_says_so() {
    for (mqtt, expected) in [
        ("", u32::MAX),
        ("<session-expiry>3600</session-expiry>", 3600),
        ("<clean-start>true</clean-start>", 0),
    ] {
        let remote = format!("<mqtt>{mqtt}</mqtt>");
        let loaded = load(&bridge(&remote, "<filter>a/#</filter>")).unwrap();
        assert_eq!(loaded[0].remote.session_expiry_s, expected, "{mqtt}");
    }
}

#[test]
fn prefixes_without_a_filter_are_whole_topics() {
    let loaded = load(&bridge(
        "",
        "<mode>PUBSUB</mode><local-prefix>here</local-prefix><remote-prefix>there/x</remote-prefix>",
    ))
    .unwrap()
    .remove(0);
    assert_eq!(
        (
            loaded.outbound[0].filter.as_str(),
            loaded.outbound[0].map("here").unwrap()
        ),
        ("here", "there/x".into())
    );
    assert_eq!(
        (
            loaded.inbound[0].filter.as_str(),
            loaded.inbound[0].map("there/x").unwrap()
        ),
        ("there/x", "here".into())
    );
}

#[test]
fn a_share_name_in_the_remote_prefix_is_no_part_of_the_topics() {
    for (topic, subscription, remote, local) in [
        (
            "<filter>jobs/#</filter><remote-prefix>$share/g/</remote-prefix>",
            "$share/g/jobs/#",
            "jobs/1",
            "jobs/1",
        ),
        (
            "<filter>jobs/#</filter><remote-prefix>$share/g/r/</remote-prefix>",
            "$share/g/r/jobs/#",
            "r/jobs/1",
            "jobs/1",
        ),
        (
            "<filter>g/jobs/#</filter><remote-prefix>$share/</remote-prefix>",
            "$share/g/jobs/#",
            "jobs/1",
            "jobs/1",
        ),
        (
            "<local-prefix>here</local-prefix><remote-prefix>$share/g/there</remote-prefix>",
            "$share/g/there",
            "there",
            "here",
        ),
    ] {
        let loaded = load(&bridge("", &format!("<mode>SUB</mode>{topic}")))
            .unwrap()
            .remove(0);
        let route = Route::find(&loaded.inbound, remote).unwrap();
        assert_eq!(
            (route.subscription().as_str(), route.map(remote).unwrap()),
            (subscription, local.into())
        );
    }
}

#[test]
fn mistakes_are_errors_that_print_no_secret() {
    let valid = bridge("", "<filter>a</filter>");
    let login = |inside: &str| {
        format!(
            "<authentication><mqtt-simple-authentication>{inside}</mqtt-simple-authentication></authentication>"
        )
    };
    let with_id = bridge(
        &login("<client-identifier>i</client-identifier>"),
        "<filter>a</filter>",
    );
    for (text, expected) in [
        ("<bridge/>".to_owned(), "no address"),
        (valid.repeat(2), "another bridge has this name"),
        (
            with_id.replace(">b<", ">c<") + &with_id,
            "disconnect each other",
        ),
        (
            valid.replace(">far<", ">mqtt://u:hunter2@far<"),
            "found a URL",
        ),
        (
            bridge(
                &format!(
                    "<mqtt><version>3</version></mqtt>{}",
                    login("<password>hunter2</password>")
                ),
                "<filter>a</filter>",
            ),
            "add <username>",
        ),
        (bridge("", "<mode>SUB</mode>"), "<filter> is missing"),
        (bridge("", "<filter>a/#/b</filter>"), "an MQTT topic filter"),
        (
            bridge("", "<filter>#</filter><local-prefix>l</local-prefix>"),
            "valid after its prefix",
        ),
        (bridge("", "<filter>$share/g/a</filter>"), "mode SUB only"),
        (
            bridge(
                "",
                "<filter>a</filter><local-prefix>$share/g/</local-prefix>",
            ),
            "mode SUB only",
        ),
        (
            bridge("", "<filter>a</filter><destination>x/#</destination>"),
            "placeholders such as",
        ),
        (
            bridge(
                "",
                "<filter>a</filter><destination>$ENV{SITE}/{#}</destination>",
            ),
            "write ${ENV:NAME}",
        ),
    ] {
        let errors = load(&text).expect_err(expected);
        assert!(
            errors.contains(expected) && !errors.contains("hunter2"),
            "{expected}: {errors}"
        );
    }
}

#[test]
fn a_bridge_holds_back_only_the_messages_that_it_has_carried() {
    let loaded = load(&bridge("", "<filter>#</filter><mode>PUBSUB</mode>"))
        .unwrap()
        .remove(0);
    let own = Forwarding::new(Arc::clone(&loaded), "one");
    let other = Forwarding::new(loaded, "two");
    let sent = own
        .outbound(
            &new_message(
                "t",
                Bytes::from_static(b"request"),
                QoS::AtLeastOnce,
                Origin::Extension,
            ),
            0,
        )
        .unwrap();
    // No Local does not apply to retained messages.
    let mut echo = sent.clone();
    echo.retain = true;
    assert_eq!(own.inbound(echo, Origin::Extension, 0), Err(Held::Loop));
    let mut elsewhere = other.inbound(sent, Origin::Extension, 0).unwrap();
    assert_eq!(own.outbound(&elsewhere, 0), Err(Held::Loop));
    elsewhere.payload = Bytes::from_static(b"a reply with the same user properties");
    assert!(own.outbound(&elsewhere, 0).is_ok());
}

#[test]
fn a_dollar_topic_crosses_in_both_directions_without_a_loop() {
    let loaded = load(&bridge("", "<filter>$aws/#</filter><mode>PUBSUB</mode>"))
        .unwrap()
        .remove(0);
    let own = Forwarding::new(Arc::clone(&loaded), "one");
    let other = Forwarding::new(loaded, "two");
    let sent = own
        .outbound(
            &new_message("$aws/a", Bytes::new(), QoS::AtLeastOnce, Origin::Extension),
            0,
        )
        .unwrap();
    let elsewhere = other.inbound(sent.clone(), Origin::Extension, 0).unwrap();
    assert_eq!(own.outbound(&elsewhere, 0), Err(Held::Loop));

    let reserved = load(&bridge("", "<filter>$SYS/#</filter><mode>SUB</mode>"))
        .unwrap()
        .remove(0);
    let mut packet = sent;
    packet.topic = "$SYS/broker/uptime".into();
    assert_eq!(
        Forwarding::new(reserved, "two").inbound(packet, Origin::Extension, 0),
        Err(Held::InvalidTopic)
    );
}

#[test]
fn overlapping_entries_with_the_same_destination_can_use_their_highest_qos() {
    let entries = [
        ("d/#", 0, "{#}"),
        ("d/1", 1, "{#}"),
        ("d/+", 2, "other/{#}"),
    ]
    .map(|(filter, qos, destination)| {
        format!(
            "<filter>{filter}</filter><mode>PUBSUB</mode><max-qos>{qos}</max-qos><destination>{destination}</destination>"
        )
    });
    let highest = "<highest-qos>true</highest-qos>";
    for (setting, topic, expected) in [
        ("", "d/1", QoS::AtMostOnce),
        (highest, "d/1", QoS::AtLeastOnce),
        (highest, "d/2", QoS::AtMostOnce),
    ] {
        let text = bridge("", &entries.join("</topic><topic>"))
            .replace("</bridge>", &format!("{setting}</bridge>"));
        let loaded = load(&text).unwrap().remove(0);
        let own = Forwarding::new(Arc::clone(&loaded), "one");
        let other = Forwarding::new(loaded, "two");
        let mut packet = own
            .outbound(
                &new_message(topic, Bytes::new(), QoS::ExactlyOnce, Origin::Extension),
                0,
            )
            .unwrap();
        assert_eq!(packet.qos, expected, "{setting} {topic}");
        packet.qos = QoS::ExactlyOnce;
        assert_eq!(
            other.inbound(packet, Origin::Extension, 0).unwrap().qos,
            expected,
            "{setting} {topic}"
        );
    }
}
