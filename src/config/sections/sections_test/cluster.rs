//! `<cluster>` and `<shutdown>`: transports, discovery, and timeouts that depend on each other.

use super::*;

#[test]
fn cluster_settings_arrive() {
    let outcome = check_text(&cluster_file("<shards>12</shards>"));
    assert!(outcome.warnings.is_empty(), "{:?}", outcome.warnings);
    let cluster = outcome.settings.unwrap().cluster;
    assert_eq!(
        (
            cluster.enabled,
            cluster.node_name.as_str(),
            cluster.secret.as_str()
        ),
        (true, "n1", "0123456789abcdef")
    );
    assert_eq!((cluster.bind_port, cluster.shards), (7001, Some(12)));
    assert_eq!(
        cluster.static_nodes,
        ["127.0.0.1:7001", "[fd00::2]:7002", "10.0.0.3:7003"]
    );
    assert_eq!(cluster.advertised(), "127.0.0.1:7001");
}

#[test]
fn a_cluster_of_two_nodes_gets_a_warning() {
    let two_listed = |extra| {
        cluster_file(extra).replace("<node><host>10.0.0.3</host><port>7003</port></node>", "")
    };
    for (text, expected) in [
        (two_listed(""), true),
        (cluster_file("<expected-nodes>2</expected-nodes>"), true),
        (two_listed("<expected-nodes>0</expected-nodes>"), false),
    ] {
        let warnings = check_text(&text).warnings;
        let warns = warnings
            .iter()
            .any(|warning| warning.message.contains("tolerates no failure"));
        assert_eq!(warns, expected, "{text}");
    }
}

#[test]
fn external_address_and_port_are_advertised() {
    let advertised = |transport: &str| {
        let text = cluster_file("").replace(
            "<bind-address>127.0.0.1</bind-address><bind-port>7001</bind-port></tcp>",
            transport,
        );
        check_text(&text).settings.unwrap().cluster.advertised()
    };
    assert_eq!(
        advertised(
            "<external-address>b1.example</external-address><external-port>17000</external-port></tcp>",
        ),
        "b1.example:17000"
    );
    assert_eq!(
        advertised("<bind-address>::1</bind-address></tcp>"),
        "[::1]:7000"
    );
    assert_eq!(advertised("</tcp>"), "n1:7000");
}

#[test]
fn cluster_errors_name_the_missing_setting() {
    let without = |part: &str| cluster_file("").replace(part, "");
    let secret = error(&without("<secret>0123456789abcdef</secret>"));
    assert!(
        secret.contains(
            ": <cluster/secret>: there is no cluster secret; allowed: 16 characters or more"
        ),
        "{secret}"
    );
    assert!(
        secret.contains(
            "set <secret> in <cluster>, or without it the environment variable TROUPEMQ_CLUSTER_SECRET",
        ),
        "{secret}"
    );
    let short = error(&cluster_file("").replace("0123456789abcdef", "hunter2"));
    assert!(
        short.contains("found 7 characters; allowed: 16 characters or more")
            && !short.contains("hunter2"),
        "{short}"
    );

    let unnamed = without("<node-name>n1</node-name>");
    assert!(error(&unnamed).contains("add <node-name>node1</node-name> to <cluster>"));
    let host = |name: &str| (name == "HOSTNAME").then(|| "pod-0".to_owned());
    assert_eq!(
        check_with(&unnamed, &host)
            .settings
            .unwrap()
            .cluster
            .node_name,
        "pod-0"
    );
    assert_eq!(
        check_with(&cluster_file(""), &host)
            .settings
            .unwrap()
            .cluster
            .node_name,
        "n1"
    );
    let named = |name: &str| {
        error(&cluster_file("").replace("<node-name>n1<", &format!("<node-name>{name}<")))
    };
    assert!(
        named("a b").contains("<cluster/node-name>: found \"a b\"; allowed: up to 255 letters")
    );
    assert!(named("a/b").contains("found \"a/b\""));

    let nodes = "<node><host>127.0.0.1</host><port>7001</port></node><node><host>fd00::2</host><port>7002</port></node>\
                 <node><host>10.0.0.3</host><port>7003</port></node>";
    assert!(error(&without(nodes)).contains(
        "<cluster/discovery/static>: found no node; allowed: one or more; add <discovery>"
    ));
    let node = |inside: &str| {
        error(&cluster_file("").replace(
            "<node><host>127.0.0.1</host><port>7001</port></node>",
            inside,
        ))
    };
    assert!(
        node("<node><host>a</host></node>")
            .contains("<cluster/discovery/static/node>: the element <port> is missing")
    );
    assert!(node("<node><port>7000</port></node>").contains("the element <host> is missing"));
    assert!(
        node("<node><host>a:7000</host><port>7000</port></node>")
            .contains("found \"a:7000\"; allowed: a host name or an IP address")
    );
    assert!(
        node("<node><host>a</host><port>0</port></node>")
            .contains("found \"0\"; allowed: an integer from 1 to 65535")
    );

    let disabled = cluster_file("")
        .replacen("true", "false", 1)
        .replace("<secret>0123456789abcdef</secret>", "");
    assert!(check_text(&disabled).settings.is_some());
}

#[test]
fn a_delay_before_the_shutdown_is_below_its_timeout() {
    let shutdown = |delay: u32, timeout: u32| {
        file(&format!(
            "<shutdown><delay>{delay}</delay><timeout>{timeout}</timeout></shutdown>"
        ))
    };
    assert!(check_text(&shutdown(24, 25)).settings.is_some());
    assert!(error(&shutdown(25, 25)).contains("allowed: a delay below the timeout"));
}

#[test]
fn raft_times_must_fit_each_other() {
    let raft = |heartbeat: u32, min: u32, max: u32| {
        file(&format!(
            "<cluster><raft><heartbeat-interval>{heartbeat}</heartbeat-interval><election-timeout-min>{min}</election-timeout-min>\
             <election-timeout-max>{max}</election-timeout-max></raft></cluster>"
        ))
    };
    assert!(check_text(&raft(100, 300, 301)).settings.is_some());
    assert!(
        error(&raft(100, 299, 600)).contains(
            "<cluster/raft>: found heartbeat-interval 100 and election-timeout-min 299 ms"
        )
    );
    assert!(error(&raft(100, 300, 300)).contains("allowed: min below max"));
    assert!(
        error(&file("<cluster><shards>0</shards></cluster>"))
            .contains("found \"0\"; allowed: an integer from 1 to 64")
    );
}

#[test]
fn a_cluster_takes_one_known_transport_and_one_known_discovery() {
    let udp = check_text(
        &cluster_file("")
            .replace("tcp>", "udp>")
            .replace("udp></udp-", "tcp></tcp-"),
    );
    // The replacement does not touch `<tcp-listener>`.
    let cluster = udp.settings.unwrap().cluster;
    assert_eq!(
        (cluster.bind_port, udp.warnings[0].path.as_str()),
        (7001, "cluster/transport/udp")
    );
    assert!(udp.warnings[0].message.contains("treated as <tcp>"));
    let both = error(&cluster_file("").replace("</tcp>", "</tcp><udp/>"));
    assert!(
        both.contains("<cluster/transport>: found both <tcp> and <udp>"),
        "{both}"
    );
    let neither = check_text(&file("<cluster><transport><sctp/></transport></cluster>"));
    let neither = neither.errors.last().unwrap().to_string();
    assert!(
        neither.contains("<cluster/transport>: found no known transport"),
        "{neither}"
    );
    for discovery in ["<multicast/>", "<broadcast/>"] {
        let text = cluster_file("").replace("<static>", &format!("{discovery}<static>"));
        assert!(
            error(&text)
                .contains("not supported by this version; list the nodes in <discovery><static>"),
            "{discovery}"
        );
        assert!(
            check_text(&file(&nest("cluster/discovery", discovery)))
                .settings
                .is_some(),
            "{discovery}, disabled"
        );
    }
}

#[test]
fn nodes_are_found_by_dns_as_the_extension_of_hivemq_does() {
    let file = |inside: &str, extra: &str| {
        let text = cluster_file(extra);
        let start = text.find("<static>").unwrap();
        let end = text.find("</static>").unwrap() + "</static>".len();
        format!(
            "{}<extension>{inside}</extension>{}",
            &text[..start],
            &text[end..]
        )
    };
    let env = |name: &str| match name {
        "HIVEMQ_DNS_DISCOVERY_ADDRESS" => Some("hivemq.example".to_owned()),
        "HIVEMQ_DNS_DISCOVERY_INTERVAL" => Some("31".to_owned()),
        _ => None,
    };
    let cluster = |text: &str| check_with(text, &env).settings.unwrap().cluster;
    let of_env = cluster(&file("", "<expected-nodes>3</expected-nodes>"));
    let dns = of_env.dns.clone().unwrap();
    assert_eq!(
        (
            dns.address.as_str(),
            dns.resolution_timeout_s,
            dns.reload_interval_s
        ),
        ("hivemq.example", 30, 31)
    );
    assert_eq!(
        (of_env.bootstrap_size(), of_env.static_nodes.len()),
        (Some(3), 0)
    );
    let written = cluster(&file(
        "<address>a.example</address><reload-interval>5</reload-interval><resolution-timeout>2</resolution-timeout>",
        "<expected-nodes>1</expected-nodes>",
    ));
    let dns = written.dns.unwrap();
    assert_eq!(
        (
            dns.address.as_str(),
            dns.resolution_timeout_s,
            dns.reload_interval_s
        ),
        ("a.example", 2, 5)
    );
    // Without `<expected-nodes>`, DNS discovery never bootstraps.
    let silent = check_with(&file("", ""), &env);
    assert!(
        silent.warnings[0]
            .message
            .contains("add <expected-nodes>3</expected-nodes>"),
        "{:?}",
        silent.warnings
    );
    assert_eq!(silent.settings.unwrap().cluster.bootstrap_size(), None);
    assert_eq!(
        cluster(&cluster_file("<expected-nodes>0</expected-nodes>")).bootstrap_size(),
        None
    );
    assert_eq!(cluster(&cluster_file("")).bootstrap_size(), Some(3));
    for (expected, warns) in [(1, false), (2, false), (4, true)] {
        let found = check_with(
            &cluster_file(&format!("<expected-nodes>{expected}</expected-nodes>")),
            &env,
        );
        let reported = found
            .warnings
            .iter()
            .any(|warning| warning.message.contains("discovery/static lists"));
        assert_eq!(reported, warns, "{expected}: {:?}", found.warnings);
    }
    assert!(error(&file("", "")).contains("found no name to resolve; allowed: a DNS name"));
    assert!(error(&file("<address>a b</address>", "")).contains("without white space"));
    assert!(
        error(&file("<address>a:7000</address>", ""))
            .contains("found \"a:7000\"; allowed: a DNS name")
    );
    let loud = |name: &str| (name == "HIVEMQ_DNS_DISCOVERY_TIMEOUT").then(|| "soon".to_owned());
    let errors = check_with(&file("<address>a</address>", ""), &loud).errors;
    assert!(
        errors[0]
            .message
            .contains("found \"soon\" in the environment variable HIVEMQ_DNS_DISCOVERY_TIMEOUT"),
        "{errors:?}"
    );
}

#[test]
fn a_node_that_is_not_listed_or_not_reachable_is_warned_of() {
    let warnings = |from: &str, to: &str| check_text(&cluster_file("").replace(from, to)).warnings;
    let elsewhere = warnings("<port>7001</port>", "<port>7009</port>");
    assert!(
        elsewhere[0]
            .message
            .contains("this node, 127.0.0.1:7001, is not listed"),
        "{elsewhere:?}"
    );
    // A host name in the list might be this node.
    assert!(warnings("<host>127.0.0.1</host>", "<host>one.example</host>").is_empty());
    let everywhere = warnings(
        "<bind-address>127.0.0.1</bind-address><bind-port>",
        "<bind-address>0.0.0.0</bind-address><bind-port>",
    );
    assert!(
        everywhere[0]
            .message
            .contains("advertises its node name, n1:7001"),
        "{everywhere:?}"
    );
    let twice = warnings(
        "<host>fd00::2</host><port>7002</port>",
        "<host>127.0.0.1</host><port>7001</port>",
    );
    assert!(
        twice[0]
            .message
            .contains("found 127.0.0.1:7001 a second time"),
        "{twice:?}"
    );
}

fn with_zone(text: &str, variable: &str) -> Result<crate::Config, String> {
    let env = |name: &str| (name == "TROUPEMQ_ZONE").then(|| variable.to_owned());
    Schema::builtin()
        .parse(text.as_bytes(), "c.xml", &env)
        .map_err(|errors| errors.to_string())
}

#[test]
fn the_zone_comes_from_the_file_or_else_from_the_environment() {
    for (element, variable, zone, warnings) in [
        ("", "", None, 0),
        ("", " eu-west-1a ", Some("eu-west-1a"), 0),
        ("<zone>rack_7</zone>", "", Some("rack_7"), 0),
        ("<zone>a</zone>", "b", Some("a"), 1),
    ] {
        let config = with_zone(&cluster_file(element), variable).unwrap();
        assert_eq!(
            (
                config.loaded.settings.cluster.zone.as_deref(),
                config.loaded.warnings.len()
            ),
            (zone, warnings),
            "{element} {variable}"
        );
        let text = config.render();
        assert_eq!(
            text.lines()
                .find_map(|line| line.strip_prefix("  zone "))
                .map(str::trim),
            zone
        );
    }
    let single = cluster_file("").replace("<enabled>true</enabled>", "<enabled>false</enabled>");
    assert_eq!(
        with_zone(&single, "not a zone")
            .unwrap()
            .loaded
            .settings
            .cluster
            .zone
            .as_deref(),
        None
    );
}

#[test]
fn an_invalid_zone_is_refused_with_its_source() {
    for zone in ["eu west", "a/b", &"z".repeat(256)] {
        let error = with_zone(&cluster_file(&format!("<zone>{zone}</zone>")), "").unwrap_err();
        assert!(
            error.contains("<cluster/zone>") && error.contains("allowed: up to 255 letters"),
            "{error}"
        );
        let error = with_zone(&cluster_file(""), zone).unwrap_err();
        assert!(
            error.contains("TROUPEMQ_ZONE") && error.contains("allowed: up to 255 letters"),
            "{error}"
        );
    }
}

#[test]
fn a_node_without_a_zone_of_its_own_finds_it_in_the_list() {
    let zone = |own: &str, list: &str| {
        let variables = [("TROUPEMQ_ZONE", own), ("TROUPEMQ_NODE_ZONES", list)];
        let env = |name: &str| {
            variables
                .iter()
                .find(|(known, _)| *known == name)
                .map(|(_, value)| (*value).to_owned())
        };
        let config = Schema::builtin().parse(cluster_file("").as_bytes(), "c.xml", &env);
        config
            .map(|config| {
                config
                    .loaded
                    .settings
                    .cluster
                    .zone
                    .as_deref()
                    .unwrap_or("none")
                    .to_owned()
            })
            .map_err(|errors| errors.to_string())
    };
    assert_eq!(zone("", "n0=a, n1=b").unwrap(), "b");
    assert_eq!(zone("c", "n0=a,n1=b").unwrap(), "c");
    assert_eq!(zone("", "n10=a").unwrap(), "none");
    for list in ["n1", "n1=", "n0=a b,n1=b", "n1=a,n1=b", "n1=a,"] {
        let error = zone("", list).unwrap_err();
        assert!(
            error.contains("TROUPEMQ_NODE_ZONES") && error.contains("allowed: NODE=ZONE"),
            "{list}: {error}"
        );
    }
}
