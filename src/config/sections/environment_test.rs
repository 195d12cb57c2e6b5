//! The effect and the diagnostics of each environment variable.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{Effect, VARIABLES};
use crate::diagnostic::Level;
use crate::settings::HttpListenerKind;
use crate::{Loaded, Schema, from_bytes};

fn file(extra: &str) -> String {
    format!(
        "<hivemq>\n<listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener></listeners>\n{extra}\n</hivemq>"
    )
}

fn cluster(transport: &str) -> String {
    file(&format!(
        "<cluster><enabled>true</enabled><node-name>n1</node-name><secret>0123456789abcdef</secret>{transport}\
         <expected-nodes>3</expected-nodes><discovery><extension><address>nodes</address></extension></discovery></cluster>\
         <mqtt><queued-messages><grace-period>300</grace-period></queued-messages></mqtt>"
    ))
}

/// Loads a file with these variables.
fn load(text: &str, variables: &[(&str, &str)]) -> Result<Loaded, String> {
    let env = |name: &str| {
        variables
            .iter()
            .find(|(known, _)| *known == name)
            .map(|(_, value)| (*value).to_owned())
    };
    from_bytes(text.as_bytes(), "c.xml", &env).map_err(|errors| errors.to_string())
}

fn warnings(loaded: &Loaded) -> Vec<String> {
    loaded
        .warnings
        .iter()
        .map(|found| format!("{}: {found}", found.level))
        .collect()
}

#[test]
fn port_and_address_of_the_cluster_are_taken_where_the_file_has_none() {
    let at = |transport: &str, variables: &[(&str, &str)]| {
        let loaded = load(&cluster(transport), variables).unwrap();
        (
            loaded.settings.cluster.bind_address.to_string(),
            loaded.settings.cluster.bind_port,
            warnings(&loaded),
        )
    };
    let both = [
        ("HIVEMQ_CLUSTER_PORT", "7800"),
        ("HIVEMQ_BIND_ADDRESS", "127.0.0.7"),
    ];
    let (address, port, reported) = at("", &both);
    assert_eq!((address.as_str(), port), ("127.0.0.7", 7800));
    assert!(reported.is_empty(), "{reported:?}");
    let (address, port, _) = at("", &[]);
    assert_eq!((address.as_str(), port), ("0.0.0.0", 7000));
    let (address, port, _) = at(
        "",
        &[("HIVEMQ_CLUSTER_PORT", " "), ("HIVEMQ_BIND_ADDRESS", "")],
    );
    assert_eq!(
        (address.as_str(), port),
        ("0.0.0.0", 7000),
        "what is empty is not set"
    );
    let (address, _, _) = at("", &[("HIVEMQ_BIND_ADDRESS", "[::1]")]);
    assert_eq!(
        address.parse::<IpAddr>().unwrap(),
        "::1".parse::<IpAddr>().unwrap()
    );

    let written = "<transport><tcp><bind-address>127.0.0.1</bind-address><bind-port>7001</bind-port></tcp></transport>";
    let (address, port, reported) = at(written, &both);
    assert_eq!((address.as_str(), port), ("127.0.0.1", 7001));
    assert!(reported.iter().any(|line| {
        line.contains(
            "<cluster/transport/tcp/bind-port>: overrides the environment variable HIVEMQ_CLUSTER_PORT",
        )
    }));
    assert!(reported.iter().any(|line| {
        line.contains(
            "<cluster/transport/tcp/bind-address>: overrides the environment variable HIVEMQ_BIND_ADDRESS",
        )
    }));
    let (_, _, reported) = at(
        written,
        &[
            ("HIVEMQ_CLUSTER_PORT", "7001"),
            ("HIVEMQ_BIND_ADDRESS", "127.0.0.1"),
        ],
    );
    assert!(
        reported.is_empty(),
        "nothing is to be said where both say the same: {reported:?}"
    );
}

#[test]
fn errors_for_wrong_values_name_the_allowed_values() {
    let anonymous =
        "<security><allow-anonymous><enabled>true</enabled></allow-anonymous></security>";
    let cases = [
        (
            cluster(""),
            "HIVEMQ_CLUSTER_PORT",
            "0",
            "found \"0\"; allowed: 1 to 65535; correct",
        ),
        (
            cluster(""),
            "HIVEMQ_CLUSTER_PORT",
            "70000",
            "found \"70000\"; allowed: 1 to 65535; correct",
        ),
        (
            cluster(""),
            "HIVEMQ_CLUSTER_PORT",
            "tcp://10.0.0.9:7000",
            "a Service named hivemq-cluster: set enableServiceLinks: false",
        ),
        (
            cluster(""),
            "HIVEMQ_BIND_ADDRESS",
            "eth0",
            "found \"eth0\"; allowed: an IP address of this machine",
        ),
        (
            cluster(""),
            "HIVEMQ_CLUSTER_TRANSPORT_TYPE",
            "SCTP",
            "found \"SCTP\"; allowed: TCP (UDP is treated as TCP)",
        ),
        (
            file(anonymous),
            "HIVEMQ_ALLOW_ALL_CLIENTS",
            "yes",
            "found \"yes\"; allowed: true or false",
        ),
        (
            file(""),
            "HIVEMQ_REST_API_ENABLED",
            "1",
            "found \"1\"; allowed: true or false",
        ),
    ];
    for (text, name, value, expected) in cases {
        let error = load(&text, &[(name, value)]).unwrap_err();
        assert!(
            error.starts_with(&format!("c.xml: environment variable {name}: ")),
            "{error}"
        );
        assert!(
            error.contains(expected) && error.lines().count() == 1,
            "{name}={value}: {error}"
        );
    }
    // A single node ignores the cluster variables, even invalid ones.
    let alone = load(
        &file(""),
        &[
            ("HIVEMQ_CLUSTER_PORT", "tcp://10.0.0.9:7000"),
            ("HIVEMQ_BIND_ADDRESS", "eth0"),
        ],
    )
    .unwrap();
    assert!(warnings(&alone).is_empty());
}

#[test]
fn udp_is_treated_as_tcp_and_reported() {
    for (value, words) in [("TCP", 0), ("tcp", 0), ("UDP", 1)] {
        let reported =
            warnings(&load(&cluster(""), &[("HIVEMQ_CLUSTER_TRANSPORT_TYPE", value)]).unwrap());
        assert_eq!(
            reported
                .iter()
                .filter(|line| line.contains("UDP is treated as TCP"))
                .count(),
            words,
            "{value}: {reported:?}"
        );
    }
}

#[test]
fn anonymous_clients_are_admitted_unless_the_file_or_the_variable_forbids_it() {
    let anonymous = |word: &str| {
        format!("<security><allow-anonymous><enabled>{word}</enabled></allow-anonymous></security>")
    };
    let yes = anonymous("true");
    let no = anonymous("false");
    let cases = [
        ("", None, false, ""),
        ("", Some("true"), true, ""),
        ("", Some("TRUE"), true, ""),
        ("", Some("false"), false, ""),
        (yes.as_str(), None, true, ""),
        (yes.as_str(), Some("true"), true, ""),
        (
            &anonymous("true"),
            Some("false"),
            false,
            "HIVEMQ_ALLOW_ALL_CLIENTS is false: anonymous clients are refused",
        ),
        (
            no.as_str(),
            Some("true"),
            false,
            "HIVEMQ_ALLOW_ALL_CLIENTS is true; the file takes precedence",
        ),
        (no.as_str(), Some("false"), false, ""),
    ];
    for (element, variable, expected, word) in cases {
        let variables: Vec<_> = variable
            .map(|value| ("HIVEMQ_ALLOW_ALL_CLIENTS", value))
            .into_iter()
            .collect();
        let loaded = load(&file(element), &variables).unwrap();
        assert_eq!(
            loaded.settings.security.allow_anonymous, expected,
            "{element} {variable:?}"
        );
        let reported = warnings(&loaded);
        assert!(
            if word.is_empty() {
                reported.is_empty()
            } else {
                reported.len() == 1 && reported[0].contains(word)
            },
            "{reported:?}"
        );
    }
    // The override makes a listener outside loopback an error.
    let open = file(&yes).replace("127.0.0.1", "0.0.0.0");
    assert!(load(&open, &[]).is_ok());
    let error = load(&open, &[("HIVEMQ_ALLOW_ALL_CLIENTS", "false")]).unwrap_err();
    assert!(
        error.contains("which other machines can reach, but no authenticator"),
        "{error}"
    );
}

#[test]
fn the_rest_api_has_the_port_of_the_image_unless_the_file_speaks_of_it() {
    let listeners = |element: &str, value: &str| {
        let loaded = load(&file(element), &[("HIVEMQ_REST_API_ENABLED", value)]).unwrap();
        let all: Vec<_> = loaded
            .settings
            .http
            .iter()
            .map(|http| (http.kind, http.bind_address.to_string(), http.port))
            .collect();
        (all, warnings(&loaded))
    };
    let (http, reported) = listeners("", "true");
    assert_eq!(
        http,
        [(HttpListenerKind::RestApi, "0.0.0.0".to_owned(), 8888)]
    );
    assert!(
        reported.len() == 1 && reported[0].contains("port 8888 has no TLS"),
        "{reported:?}"
    );
    assert_eq!(listeners("", "false"), (Vec::new(), Vec::new()));
    assert!(
        listeners("<rest-api><enabled>false</enabled></rest-api>", "true")
            .0
            .is_empty()
    );
    let twice = load(
        &file("<http><port>8888</port></http>"),
        &[("HIVEMQ_REST_API_ENABLED", "true")],
    )
    .unwrap_err();
    assert!(twice.contains("port 8888"), "{twice}");
}

#[test]
fn a_variable_without_effect_is_reported_without_its_value() {
    for (name, level) in [
        ("HIVEMQ_LICENSE", Level::Info),
        ("HIVEMQ_CONTROL_CENTER_USER", Level::Warning),
        ("HIVEMQ_CONTROL_CENTER_PASSWORD", Level::Warning),
        ("HIVEMQ_VERBOSE_ENTRYPOINT", Level::Info),
    ] {
        let loaded = load(&file(""), &[(name, "s3cret")]).unwrap();
        assert_eq!(loaded.warnings.len(), 1, "{:?}", loaded.warnings);
        assert_eq!(loaded.warnings[0].level, level, "{name}");
        assert!(
            loaded.warnings[0]
                .message
                .starts_with(&format!("environment variable {name}: ")),
            "{:?}",
            loaded.warnings
        );
        assert!(!loaded.warnings[0].message.contains("s3cret"));
        assert!(load(&file(""), &[(name, "")]).unwrap().warnings.is_empty());
    }
    assert!(
        load(&file(""), &[("HIVEMQ_VERBOSE_ENTRYPOINT", "false")])
            .unwrap()
            .warnings
            .is_empty()
    );
}

#[test]
fn loading_reads_exactly_the_variables_of_the_table() {
    let text = "<hivemq><listeners><tcp-listener><port>0</port><bind-address>::1</bind-address></tcp-listener></listeners>\
                    <cluster><enabled>true</enabled><secret>0123456789abcdef</secret><discovery><extension/></discovery></cluster></hivemq>";
    let asked = RefCell::new(BTreeSet::new());
    let answer = |name: &str| {
        asked.borrow_mut().insert(name.to_owned());
        (name == "HIVEMQ_DNS_DISCOVERY_ADDRESS").then(|| "nodes".to_owned())
    };
    _ = from_bytes(text.as_bytes(), "c.xml", &answer);
    let mut known: BTreeSet<_> = VARIABLES
        .iter()
        .map(|variable| variable.name.to_owned())
        .collect();
    // The backup service reads this one when it starts.
    assert!(known.remove("HIVEMQ_BACKUP_FOLDER"));
    assert_eq!(asked.into_inner(), known);
}

#[test]
fn variables_refer_to_elements_and_have_descriptions() {
    for variable in VARIABLES {
        let described = match variable.effect {
            Effect::Sets(element, description) => {
                (element.is_empty() || Schema::builtin().find(element).is_some())
                    && !description.is_empty()
            }
            Effect::Ignored(_, reason) => !reason.is_empty(),
        };
        assert!(described, "{}", variable.name);
    }
}
