use troupemq_config::{Schema, parse_extension};

use super::*;

const CLUSTER: &str = "<id>c</id><bootstrap-servers>k:9092</bootstrap-servers>";

fn file(cluster: &str, rest: &str) -> String {
    format!(
        "<kafka-configuration>{rest}<kafka-clusters><kafka-cluster>{cluster}</kafka-cluster></kafka-clusters></kafka-configuration>"
    )
}

fn outbound(id: &str, filter: &str, topic: &str) -> String {
    format!(
        "<mqtt-to-kafka-mapping><id>{id}</id><cluster-id>c</cluster-id><mqtt-topic-filters><mqtt-topic-filter>{filter}\
         </mqtt-topic-filter></mqtt-topic-filters><kafka-topic>{topic}</kafka-topic></mqtt-to-kafka-mapping>"
    )
}

fn inbound(id: &str, topic: &str, more: &str) -> String {
    format!(
        "<kafka-to-mqtt-mapping><id>{id}</id><cluster-id>c</cluster-id><kafka-topics><kafka-topic>{topic}</kafka-topic></kafka-topics>\
         {more}</kafka-to-mqtt-mapping>"
    )
}

fn mappings(outbound: &[String], inbound: &[String]) -> String {
    let outbound = outbound.concat();
    let inbound = inbound.concat();
    file(
        CLUSTER,
        &format!(
            "<mqtt-to-kafka-mappings>{outbound}</mqtt-to-kafka-mappings><kafka-to-mqtt-mappings>{inbound}</kafka-to-mqtt-mappings>"
        ),
    )
}

/// The settings and the warnings, or the errors.
fn load(text: &str) -> Result<(KafkaSettings, String), String> {
    let env = |name: &str| (name == "SECRET").then(|| "hunter2".to_owned());
    let loaded = parse_extension::<KafkaSettings>(text.as_bytes(), "kafka.xml", &env)
        .map_err(|errors| errors.to_string())?;
    Ok((
        loaded.settings.unwrap(),
        loaded.warnings.iter().map(ToString::to_string).collect(),
    ))
}

#[test]
fn the_rules_are_consistent() {
    assert_eq!(
        Schema::new().with_extension::<KafkaSettings>().mistakes(),
        [""; 0]
    );
}

#[test]
fn defaults_are_durable_and_the_old_element_names_work() {
    let text = mappings(
        &[outbound("out", "$expired/#", "Capitals")],
        &[inbound("in", "t", "")],
    );
    let (settings, warnings) = load(&text).unwrap();
    let to = &settings.to_kafka[0];
    let from = &settings.from_kafka[0];
    assert_eq!(
        (to.acks, to.key, to.max_request_bytes, to.max_queue_size),
        (Acks::All, RecordKey::Topic, 1_048_576, None)
    );
    assert_eq!(
        (from.group.as_str(), from.start_at_end, warnings.as_str()),
        ("hivemq-kafka-extension-in", true, "")
    );
    assert_eq!(
        load(&text.replace("mqtt-to-kafka-mapping", "topic-mapping"))
            .unwrap()
            .0,
        settings
    );
}

#[test]
fn variables_are_replaced_and_record_placeholders_are_kept() {
    let cluster = "<id>c</id><bootstrap-servers>SASL_SSL://a:1,\n [::1]:2</bootstrap-servers>\
                   <authentication><plain><username>u</username><password>${ENV:SECRET}</password></plain></authentication>";
    let mapping = inbound(
        "in",
        "t",
        "<mqtt-topics><mqtt-topic>${KAFKA_KEY}/${//a[0]}</mqtt-topic></mqtt-topics>",
    );
    let (settings, _) = load(&file(
        cluster,
        &format!("<kafka-to-mqtt-mappings>{mapping}</kafka-to-mqtt-mappings>"),
    ))
    .unwrap();
    assert_eq!(settings.clusters[0].bootstrap_servers, "a:1,[::1]:2");
    assert_eq!(
        settings.clusters[0]
            .sasl
            .as_ref()
            .unwrap()
            .password
            .expose(),
        "hunter2"
    );
    assert_eq!(
        settings.from_kafka[0].conversion.topics[0].sample("t", "x"),
        "x/x"
    );
    assert!(!format!("{settings:?}").contains("hunter2"));
}

#[test]
fn a_tls_prefix_turns_tls_on() {
    let cluster = |servers: &str, more: &str| {
        let inside = format!("<id>c</id><bootstrap-servers>{servers}</bootstrap-servers>{more}");
        load(&file(&inside, ""))
    };
    for (servers, has_tls) in [
        ("SSL://k:1", true),
        ("k:1,sasl_ssl://k:2", true),
        ("SASL_PLAINTEXT://k:1", false),
        ("k:1", false),
    ] {
        let (settings, notes) = cluster(servers, "").unwrap();
        assert_eq!(settings.clusters[0].tls.is_some(), has_tls, "{servers}");
        assert_eq!(notes.contains("remove it if"), has_tls, "{notes}");
    }
    let unverified = "<tls><hostname-verification>false</hostname-verification></tls>";
    let (settings, _) = cluster("SSL://k:1", unverified).unwrap();
    assert!(
        !settings.clusters[0]
            .tls
            .as_ref()
            .unwrap()
            .hostname_verification
    );
    let errors = cluster("SSL://k:1", "<tls><enabled>false</enabled></tls>").unwrap_err();
    assert!(errors.contains("remove the prefix"), "{errors}");
}

#[test]
fn mistakes_and_unsupported_features_are_errors_that_print_no_secret() {
    let cluster = |more: &str| file(&format!("{CLUSTER}{more}"), "");
    let login = |method: &str| cluster(&format!("<authentication>{method}</authentication>"));
    let property = |key: &str| {
        cluster(&format!(
            "<properties><property><key>{key}</key><value>hunter2</value></property></properties>"
        ))
    };
    let from = |more: &str| mappings(&[], &[inbound("in", "t", more)]);
    for (text, expected) in [
        (file("<id>c</id>", ""), "<bootstrap-servers> is missing"),
        (
            file("<id>c</id><bootstrap-servers>kafka</bootstrap-servers>", ""),
            "host:port",
        ),
        (
            file(
                "<id>c</id><bootstrap-servers>kafka://u:hunter2@k:1</bootstrap-servers>",
                "",
            ),
            "host:port",
        ),
        (cluster("<tls><enabled>no</enabled></tls>"), "true or false"),
        (
            login("<gssapi><principal>p</principal></gssapi>"),
            "login method is not supported",
        ),
        (
            login("<microsoft-entra-id/>"),
            "login method is not supported",
        ),
        (login("<oauth/>"), "exactly one of"),
        (
            login("<plain><username>u</username></plain>"),
            "password is missing",
        ),
        (
            login(
                "<scram-sha256><username>u</username><password>hunter2</password><token-auth>true</token-auth></scram-sha256>",
            ),
            "delegation tokens",
        ),
        (
            property("enable.auto.offset.store"),
            "the bridge sets enable.auto.offset.store itself",
        ),
        (property("max.request.size"), "no such property"),
        (property("linger.ms"), "does not accept this value"),
        (
            file(
                CLUSTER,
                "<kafka-to-mqtt-transformers><kafka-to-mqtt-transformer/></kafka-to-mqtt-transformers>",
            ),
            "Java classes",
        ),
        (
            mappings(&[outbound("a", "#", "t").replace(">c<", ">other<")], &[]),
            "the <id> of a <kafka-cluster>",
        ),
        (
            mappings(&[outbound("a", "#", "t")], &[inbound("a", "t", "")]),
            "used twice",
        ),
        (
            mappings(&[outbound("a", "$share/g/t", "t")], &[]),
            "without $share",
        ),
        (
            mappings(&[outbound("a", "#", "a/b")], &[]),
            "a Kafka topic name",
        ),
        (
            mappings(
                &[],
                &[inbound("in", "a)|(b", "").replace("kafka-topic>", "kafka-topic-pattern>")],
            ),
            "regular expression",
        ),
        (
            from("<use-schema-registry>confluent</use-schema-registry>"),
            "registries are not supported",
        ),
        (
            from("<mqtt-topics><mqtt-topic>a/+</mqtt-topic></mqtt-topics>"),
            "without wildcards",
        ),
        (
            from("<mqtt-payload>${//a[}</mqtt-payload>"),
            "${//a/b[0]/c}",
        ),
        (
            from("<mqtt-payload>${KAFKA_OFFSET}</mqtt-payload>"),
            "KAFKA_OFFSET is not set",
        ),
        (
            from("<mqtt-publish-fields><qos>3</qos></mqtt-publish-fields>"),
            "0, 1, 2",
        ),
    ] {
        let errors = load(&text).expect_err(expected);
        assert!(
            errors.contains(expected)
                && errors.contains("kafka.xml:1")
                && !errors.contains("hunter2"),
            "{expected}: {errors}"
        );
    }
}

#[test]
fn a_mapping_that_has_no_effect_or_may_loop_gets_a_warning() {
    let to = |topic: &str| format!("<mqtt-topics><mqtt-topic>{topic}</mqtt-topic></mqtt-topics>");
    for (text, expected) in [
        (
            mappings(&[outbound("My.Mapping", "#", "t")], &[]),
            "HiveMQ would refuse this id",
        ),
        (
            mappings(
                &[],
                &[inbound(
                    "in",
                    "t",
                    "<tracing><sampling><enabled>true</enabled></sampling></tracing>",
                )],
            ),
            "no effect",
        ),
        (
            mappings(&[], &[inbound("in", "t", "<future/>")]),
            "unknown element",
        ),
        (
            mappings(
                &[outbound("a", "x", "one"), outbound("b", "y", "two")],
                &[
                    inbound("c1", "one", &to("y")),
                    inbound("c2", "two", &to("x")),
                ],
            ),
            "circulate",
        ),
        (
            mappings(
                &[outbound("dead", "$dead/#", "t")],
                &[inbound("in", "t", "")],
            ),
            "circulate",
        ),
    ] {
        let (_, warnings) = load(&text).unwrap();
        assert!(warnings.contains(expected), "{expected}: {warnings}");
    }
    assert_eq!(
        load(&mappings(
            &[outbound("all", "#", "t")],
            &[inbound("in", "t", "")]
        ))
        .unwrap()
        .1,
        ""
    );
}

#[test]
fn a_pattern_matches_whole_names_and_no_internal_topic() {
    let pattern = |text: &str| {
        load(&mappings(
            &[],
            &[inbound("in", text, "").replace("kafka-topic>", "kafka-topic-pattern>")],
        ))
        .unwrap()
        .0
    };
    let settings = pattern(r"test-(.)*|a\d");
    assert_eq!(
        ["test-", "test-1", "a1", "my-test-1", "a12"]
            .map(|topic| settings.from_kafka[0].reads(topic)),
        [true, true, true, false, false]
    );
    assert!(!pattern(".*").from_kafka[0].reads("__consumer_offsets"));
}

#[test]
#[cfg(feature = "kafka")]
fn properties_with_which_a_client_cannot_start_are_reported() {
    let warnings = |key: &str, value: &str| {
        let property = format!(
            "<properties><property><key>{key}</key><value>{value}</value></property></properties>"
        );
        let text = mappings(&[outbound("out", "a", "one")], &[inbound("in", "two", "")]);
        load(&text.replace(CLUSTER, &format!("{CLUSTER}{property}")))
            .unwrap()
            .1
    };
    for (key, value) in [("max.in.flight", "10"), ("max.poll.interval.ms", "5000")] {
        let text = warnings(key, value);
        assert!(
            text.matches("will never run").count() == 1 && text.contains(key),
            "{key}: {text}"
        );
    }
    assert_eq!(warnings("max.in.flight", "5"), "");
    assert_eq!(warnings("group.protocol", "consumer"), "");
}
