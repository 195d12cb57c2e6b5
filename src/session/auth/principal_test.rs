//! Table tests of publish and subscribe permissions.

use super::role_index::Search;
use super::*;
use crate::config::rbac::Template;

const Q: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];

fn permission(topic: &str) -> Permission {
    Permission {
        topic: Template::Fixed(topic.into()),
        activity: Activity::All,
        qos: [true; 3],
        retain: Retain::All,
        share: Share::All,
        group: None,
    }
}

fn principal(permissions: Vec<Permission>) -> Principal {
    let role = Arc::new(Role::new("r".into(), permissions));
    Principal::with_roles("u".into(), "c".into(), [role].into())
}

fn filter(text: &str) -> SubscriptionFilter {
    SubscriptionFilter::parse(&text.into()).unwrap()
}

#[test]
fn a_publish_needs_a_permission_that_matches_its_topic() {
    let table = [
        ("a/b", "a/b", true),
        ("a/b", "a/b/", false),
        ("a/b/", "a/b", false),
        ("a/b", "a/c", false),
        ("a/+", "a/b", true),
        ("a/+", "a/b/c", false),
        ("a/#", "a", true),
        ("a/#", "a/b/c", true),
        ("#", "a/b", true),
        ("#", "/", true),
        ("/", "/", true),
        ("+", "/", false),
        ("#", "$expired/a", false),
        ("+/a", "$expired/a", false),
        ("$expired/#", "$expired/a", true),
    ];
    for (permitted, topic, expected) in table {
        let allowed = principal(vec![permission(permitted)]).may_publish(topic, Q[0], false);
        assert_eq!(allowed, expected, "{permitted} for {topic}");
    }
}

#[test]
fn a_subscription_needs_a_permission_that_covers_all_it_matches() {
    let table = [
        ("a/b", "a/b", true),
        ("a/+", "a/b", true),
        ("a/+", "a/+", true),
        // Allowed by HiveMQ.
        ("a/+", "a/#", false),
        ("a/+", "a/+/#", false),
        ("+", "#", false),
        ("a/#", "a/#", true),
        ("a/#", "a/+/b", true),
        ("a/#", "a", true),
        ("a/#", "#", false),
        ("a/b", "a/+", false),
        ("#", "#", true),
        ("#", "$dead/#", false),
        ("+/#", "$dead/#", false),
        ("$dead/#", "$dead/a/#", true),
        ("$dead/a", "$dead/#", false),
        ("a/#", "$share/g/a/b", true),
        ("a/b", "$share/g/a/#", false),
        ("#", "$share/g/$dead/#", false),
    ];
    for (permitted, asked, expected) in table {
        let allowed = principal(vec![permission(permitted)]).may_subscribe(&filter(asked), Q[0]);
        assert_eq!(allowed, expected, "{permitted} for {asked}");
    }
}

#[test]
fn activity_qos_retain_and_share_must_fit_too() {
    let base = permission("t");
    let share = |share, group: Option<&str>| Permission {
        share,
        group: group.map(Into::into),
        ..base.clone()
    };
    let qos = |qos| Permission {
        qos,
        ..base.clone()
    };
    let retain = |retain| Permission {
        retain,
        ..base.clone()
    };
    let activity = |activity| Permission {
        activity,
        ..base.clone()
    };
    // Permission; PUBLISH of QoS 0, 1, 2, retained of QoS 0; SUBSCRIBE with QoS 0, 1, 2, $share/g
    // with QoS 0, $share/h with QoS 0.
    let table = [
        (base.clone(), "1111", "11111"),
        (activity(Activity::Publish), "1111", "00000"),
        (activity(Activity::Subscribe), "0000", "11111"),
        (qos([true, false, false]), "1001", "10011"),
        (qos([false, true, true]), "0110", "01100"),
        (retain(Retain::Retained), "0001", "11111"),
        (retain(Retain::NotRetained), "1110", "11111"),
        (share(Share::Shared, None), "1111", "00011"),
        (share(Share::NotShared, None), "1111", "11100"),
        (share(Share::All, Some("g")), "1111", "11110"),
        (share(Share::Shared, Some("h")), "1111", "00001"),
    ];
    let digits = |allowed: &[bool]| {
        allowed
            .iter()
            .map(|a| if *a { '1' } else { '0' })
            .collect::<String>()
    };
    for (permission, publish, subscribe) in table {
        let who = principal(vec![permission.clone()]);
        let mut allowed: Vec<bool> = Q
            .iter()
            .map(|qos| who.may_publish("t", *qos, false))
            .collect();
        allowed.push(who.may_publish("t", Q[0], true));
        assert_eq!(digits(&allowed), publish, "{permission:?}");
        let mut allowed: Vec<bool> = Q
            .iter()
            .map(|qos| who.may_subscribe(&filter("t"), *qos))
            .collect();
        allowed.extend(
            ["$share/g/t", "$share/h/t"].map(|shared| who.may_subscribe(&filter(shared), Q[0])),
        );
        assert_eq!(digits(&allowed), subscribe, "{permission:?}");
    }
}

#[test]
fn any_matching_permission_suffices_and_without_one_nothing_is_allowed() {
    let one = Permission {
        qos: [true, false, false],
        ..permission("t")
    };
    let two = Permission {
        qos: [false, true, false],
        ..permission("t")
    };
    let who = principal(vec![one, two]);
    assert_eq!(
        Q.map(|qos| who.may_publish("t", qos, false)),
        [true, true, false]
    );
    assert!(!principal(Vec::new()).may_publish("t", Q[0], false));
    for all in [Principal::anonymous(), Principal::unlimited("u".into())] {
        assert!(all.may_publish("t", Q[2], true) && all.may_subscribe(&filter("$dead/#"), Q[2]));
    }
}

fn with_a_thousand_rules(prefix: &str) -> Principal {
    principal(
        (0..1000)
            .map(|number| permission(&format!("{prefix}/+/{number}/#")))
            .collect(),
    )
}

#[test]
fn a_check_visits_one_of_a_thousand_rules() {
    let one = with_a_thousand_rules("dev");
    let visits = std::cell::Cell::new(0);
    one.find_rule("dev/a/700/state", |_, _| {
        visits.update(|count| count + 1);
        false
    });
    assert_eq!(visits.get(), 1);
}

#[test]
fn a_changed_role_gets_a_new_index() {
    let allowed =
        |it: &Principal| ["old/a/7", "new/a/7"].map(|topic| it.may_publish(topic, Q[0], false));
    let before = with_a_thousand_rules("old").following_user();
    assert_eq!(allowed(&before), [true, false]);
    let Refreshed::Changed(after) =
        before.refresh(|_| with_a_thousand_rules("new").roles, |_| None)
    else {
        panic!("the roles have changed")
    };
    assert_eq!(allowed(&after), [false, true]);
}

#[test]
fn many_roles_take_one_search_unless_their_merged_index_is_too_large() {
    for (count, rules, is_merged) in [(3, 10, false), (64, 10, true), (9, 20_000, false)] {
        let role = |number| {
            // The second role is empty.
            let mut permissions =
                vec![permission(&format!("t/{number}")); if number == 1 { 0 } else { rules }];
            if number > 1 {
                permissions.push(permission("common"));
            }
            Arc::new(Role::new(format!("r{number}").into(), permissions))
        };
        let roles: Arc<[Arc<Role>]> = (0..count).map(role).collect();
        let who = Principal::with_roles("u".into(), "c".into(), Arc::clone(&roles));
        let other = Principal::with_roles("v".into(), "d".into(), Arc::clone(&roles));
        match [&who, &other].map(|it| it.search.of(&roles)) {
            [Search::Merged(one), Search::Merged(two)] => {
                assert!(is_merged && Arc::ptr_eq(one, two));
            }
            [Search::EachRole, Search::EachRole] => assert!(!is_merged),
            _ => panic!("{count} roles are scanned, or searched in two ways"),
        }
        assert_eq!(
            ["t/0", "t/1", "t/2", "common"]
                .map(|topic| Some(&*who.rule_to_publish(topic, Q[0], false)?.0.id)),
            [Some("r0"), None, Some("r2"), Some("r2")]
        );
    }
}
