//! Tests of a connection with a mount point, and of `$queue/`.

use std::assert_matches;
use std::sync::Arc;

use bytes::BytesMut;

use crate::auth::{Principal, Verdict};
use crate::config::rbac::{Role, claim};
use crate::mount::MountPoint;
use crate::mqtt::packet::{Auth, AuthProperties, Connect};
use crate::mqtt::{Delivery, Origin, Packet, ReasonCode, Source, SubscriptionFilter};
use crate::test_kit::*;
use crate::{Effect, Registered, SessionSettings};

fn client() -> Rig {
    Rig::with_principal(connect(V5), tenant("a/"))
}

fn on(topic: &str) -> Delivery {
    Delivery {
        message: Arc::new(message(topic, Q0)),
        ..delivery(Q0, Source::Local)
    }
}

#[test]
fn the_session_and_the_will_have_the_prefix_and_the_client_sees_its_own_id() {
    for (shares, key) in [(false, "mount:a/#assigned-1"), (true, "assigned-1")] {
        let mut rig = Rig::new(settings());
        let principal = Principal::anonymous()
            .with_mount_point(MountPoint::new("a/").map(|it| it.sharing_client_ids(shares)));
        let effects = rig.log_in(
            Connect {
                client_id: "".into(),
                will: Some(will()),
                ..connect(V5)
            },
            principal,
        );
        let [Effect::Register(registration)] = &effects[..] else {
            panic!("{effects:?}")
        };
        let will = &registration.will.as_ref().unwrap().message;
        assert_eq!(
            (&*registration.client_id, &*will.topic, &will.origin),
            (key, "a/will", &Origin::Client(key.into()))
        );
        assert_eq!(
            rig.connack(Ok(Registered::default()))
                .properties
                .assigned_client_identifier
                .unwrap(),
            "assigned-1"
        );
    }
}

#[test]
fn an_id_that_looks_like_a_key_is_wrapped_only_on_a_node_with_tenants() {
    for (has_tenants, key) in [(true, "mount:#mount:a/#c"), (false, "mount:a/#c")] {
        let principal = Principal::anonymous().beside_tenants(has_tenants);
        let connect = Connect {
            client_id: "mount:a/#c".into(),
            ..connect(V5)
        };
        assert_eq!(principal.session_key(&connect.client_id), key);
        assert_eq!(
            briefs(&Rig::new(settings()).log_in(connect, principal)),
            [format!("register {key}")]
        );
    }
}

#[test]
fn the_prefix_follows_the_share_name_and_the_namespace() {
    let table = [
        ("#", "a/#"),
        ("/t", "a//t"),
        ("$share/g/t", "$share/g/a/t"),
        ("$dropped/#", "$dropped/a/#"),
        ("$dead/t", "$dead/a/t"),
        ("$share/g/$expired/+", "$share/g/$expired/a/+"),
    ];
    for (own, full) in table {
        let mut rig = client();
        assert_eq!(
            briefs(&rig.subscribe(&[(own, Q0)])),
            [format!("subscribe {full}:0 as 1")]
        );
        assert_eq!(
            briefs(&rig.packet(Packet::Unsubscribe(Box::new(unsubscribe(2, &[own]))))),
            [format!("unsubscribe {full} as 2")]
        );
    }
    for own in [
        "$SYS/#",
        "$client-events/#",
        "$presence/+",
        "$sparkplug/#",
        "$dead/$expired/#",
        "$dead",
        "$share/g/$SYS/#",
    ] {
        assert_eq!(
            briefs(&client().subscribe(&[(own, Q0)])),
            ["SUBACK 1 87"],
            "{own}"
        );
    }
    assert_eq!(
        briefs(&Rig::with_principal(connect(V5), tenant("a")).subscribe(&[("#", Q0)])),
        ["SUBACK 1 8f"]
    );
}

#[test]
fn limits_and_permissions_apply_to_the_topic_as_written() {
    let permissions = claim::permissions(&serde_json::json!([{"topic": "t"}])).unwrap();
    let roles = [Arc::new(Role::new("r".into(), permissions))];
    let user = Principal::with_roles("u".into(), "c".into(), roles.into())
        .with_mount_point(MountPoint::new("a/"));
    for (full, expected) in [
        ("a/t", true),
        ("t", false),
        ("a/u", false),
        ("b/t", false),
        ("$dropped/a/t", false),
    ] {
        let filter = SubscriptionFilter {
            share: None,
            filter: full.into(),
        };
        let checks = [
            user.may_receive(full),
            user.may_keep_subscription(&filter, Q0),
        ];
        assert_eq!(checks, [expected; 2], "{full}");
    }
    let mut rig = Rig::new(SessionSettings {
        max_topic_length: 1,
        ..settings()
    });
    rig.log_in(connect(V5), user);
    rig.register(Ok(Registered::default()));
    assert_eq!(
        briefs(&rig.publish(publish("t", Q0, 0))),
        ["publish a/t as 1"]
    );
}

#[test]
fn a_name_that_the_prefix_makes_too_long_is_refused() {
    let long = "t".repeat(65_534);
    assert_matches!(
        client().publish(publish(&long[1..], Q1, 1))[..],
        [Effect::Publish { .. }]
    );
    assert_eq!(
        briefs(&client().publish(publish(&long, Q1, 1))),
        ["PUBACK 1 90"]
    );
    assert_eq!(briefs(&client().subscribe(&[(&long, Q0)])), ["SUBACK 1 8f"]);
    let refusal = |connect| briefs(&Rig::new(settings()).log_in(connect, tenant("a/")));
    let mut will = will();
    will.topic = long.as_str().into();
    assert_eq!(
        refusal(Connect {
            will: Some(will),
            ..connect(V5)
        }),
        ["CONNACK 90", "close"]
    );
    assert_eq!(
        refusal(Connect {
            client_id: long.into(),
            ..connect(V5)
        }),
        ["CONNACK 85", "close"]
    );
}

#[test]
fn a_tenant_cannot_publish_to_a_dollar_topic_that_a_bridge_names() {
    let packet = Packet::Publish(Box::new(publish("$aws/t", Q0, 0)));
    let effects = client().run(|machine, now, out| {
        machine.handle_classified_packet(packet, true, &String::new, now, out)
    });
    assert_eq!(
        briefs(&effects),
        ended_by_server(V5, ReasonCode::ProtocolError)
    );
}

#[test]
fn a_topic_that_would_be_empty_or_start_with_a_dollar_is_not_sent() {
    for topic in [
        "a",
        "a/",
        "a/$x",
        "a/$dropped/t",
        "ab/t",
        "$dropped/a/",
        "$dropped/a/$x",
        "$dead/$dropped/a/t",
        "$SYS/a/t",
    ] {
        let mut rig = client();
        assert!(
            tenant("a/").is_hidden(topic) && !tenant("a/").may_receive(topic),
            "{topic}"
        );
        assert!(
            !rig.machine
                .encode_delivery(&on(topic), rig.now, usize::MAX, &mut BytesMut::new()),
            "{topic}"
        );
        assert!(
            matches!(rig.deliver(on(topic)).1[..], [Effect::Dropped { .. }]),
            "{topic}"
        );
    }
}

#[test]
fn aliases_and_the_packet_size_do_not_depend_on_the_prefix() {
    let prefix = "p/".repeat(100);
    let topic = "a/topic/that/is/worth/an/alias";
    for aliases in [None, Some(1)] {
        let mut connect = connect(V5);
        connect.properties.maximum_packet_size = Some(64);
        connect.properties.topic_alias_maximum = aliases;
        let [plain, mounted] = ["", prefix.as_str()].map(|prefix| {
            let mut rig = Rig::with_principal(connect.clone(), tenant(prefix));
            let mut bytes = BytesMut::new();
            let delivery = on(&[prefix, topic].concat());
            assert_eq!(
                rig.machine
                    .encode_delivery(&delivery, rig.now, usize::MAX, &mut bytes),
                aliases.is_none()
            );
            (bytes, [(); 3].map(|()| rig.deliver(delivery.clone())))
        });
        assert_eq!(plain, mounted);
    }
    let mut rig = client();
    for topic in ["t", ""] {
        let mut aliased = publish(topic, Q0, 0);
        aliased.properties.topic_alias = Some(1);
        aliased.properties.response_topic = Some("reply".into());
        let effects = rig.publish(aliased);
        let [Effect::Publish { message, .. }] = &effects[..] else {
            panic!("{effects:?}")
        };
        assert_eq!(
            (&*message.topic, message.response_topic.as_deref()),
            ("a/t", Some("reply"))
        );
    }
}

#[test]
fn a_report_names_clients_and_groups_as_the_tenant_knows_them() {
    let table = [
        ("hmq-drop-client", "mount:a/#c", Some("c")),
        ("hmq-dead-client", "backend", None),
        ("hmq-drop-consumer", "billing", None),
        (
            "hmq-drop-consumer",
            "retained-messages",
            Some("retained-messages"),
        ),
        ("hmq-exp-consumer", "billing", None),
        ("troupemq-drop-detail", "400 Bad Request", None),
        ("troupemq-delivery-id", "cluster/billing/5/7", None),
        ("hmq-exp-client", "mount:a/b/#c", None),
        (
            "hmq-drop-shared-subscription",
            "$share/g/a/#",
            Some("$share/g/#"),
        ),
        ("hmq-exp-shared-subscription", "$share/g/+/t", None),
        ("other", "a/t", Some("a/t")),
    ];
    for (name, full, own) in table {
        let mut report = message("$dropped/a/t", Q0);
        report.user_properties.push((name.into(), full.into()));
        let seen = MountPoint::new("a/")
            .unwrap()
            .strip_message(&report)
            .unwrap();
        assert_eq!(
            (
                &*seen.topic,
                seen.user_properties.first().map(|(_, value)| &**value)
            ),
            ("$dropped/t", own)
        );
    }
}

#[test]
fn re_authentication_has_the_own_id_and_cannot_change_the_prefix() {
    for (prefix, expected) in [
        ("a/", "AUTH 00 m -"),
        ("b/", "DISCONNECT 87"),
        ("", "DISCONNECT 87"),
    ] {
        let mut connect = connect(V5);
        connect.properties.authentication_method = Some("m".into());
        let mut rig = Rig::with_principal(connect, tenant("a/"));
        let properties = AuthProperties {
            authentication_method: Some("m".into()),
            ..AuthProperties::default()
        };
        let effects = rig.packet(Packet::Auth(Box::new(Auth {
            reason_code: ReasonCode::ReAuthenticate,
            properties,
        })));
        assert_matches!(&effects[..], [Effect::Authenticate(input)] if input.client_id == "client");
        assert_eq!(
            briefs(&rig.authenticated(Verdict::Accept {
                principal: Arc::new(tenant(prefix)),
                data: None
            }))[0],
            expected
        );
    }
}

#[test]
fn the_queue_prefix_is_a_shared_subscription_only_if_it_is_on() {
    let table = [
        (true, "", "$queue/t", "subscribe $share/$queue/t:0 as 1"),
        (true, "a/", "$queue/t", "subscribe $share/$queue/a/t:0 as 1"),
        (true, "", "$queue/", "DISCONNECT 8f"),
        (false, "", "$queue/t", "subscribe $queue/t:0 as 1"),
        (false, "a/", "$queue/t", "SUBACK 1 87"),
    ];
    for (is_on, prefix, filter, expected) in table {
        let mut rig = Rig::new(settings());
        rig.machine = rig.machine.with_queue_prefix(is_on);
        rig.log_in(connect(V5), tenant(prefix));
        rig.register(Ok(Registered::default()));
        assert_eq!(briefs(&rig.subscribe(&[(filter, Q0)]))[0], expected);
    }
}
