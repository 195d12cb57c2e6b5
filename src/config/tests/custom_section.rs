//! Another crate adds a section to `config.xml`, using only the public API.

use std::net::SocketAddr;

use troupemq_config::settings::Secret;
use troupemq_config::{Config, ConfigErrors, CustomSection, Rule, Schema, Section, View};

#[derive(Debug, PartialEq)]
struct Sse {
    address: SocketAddr,
    payload_envelope: bool,
    keep_alive_ms: u32,
    format: Format,
    token: Option<Secret>,
    streams: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Format {
    Json,
    Raw,
}

const FORMATS: &[(&str, Format); 2] = &[("json", Format::Json), ("raw", Format::Raw)];

impl CustomSection for Sse {
    fn section() -> Section {
        Section::new("sse", "Server-sent events", "Streams topics over HTTP.")
            .rules([
                Rule::port("port", "The port.").default(8090),
                Rule::address("bind-address", "127.0.0.1", "The local address."),
                Rule::flag("payload-envelope", true, "Wraps payloads."),
                Rule::number(
                    "keep-alive-ms",
                    1_000..=60_000,
                    "The time between comments.",
                )
                .default(20_000)
                .clamped(|value| value.clamp(1_000, 60_000))
                .unit("ms"),
                Rule::choice("format", FORMATS, "The payload encoding."),
                Rule::secret("auth/bearer-token", "The token that callers send.").if_absent("none"),
                Rule::group("stream", "A stream.").repeated(),
                Rule::text("stream/topic", "The stream's topic filter.").if_absent("required"),
            ])
            .examples("<sse><port>8090</port></sse>", &["<sse><stream/></sse>"])
    }

    fn read(sse: &View<'_>) -> Self {
        let address = SocketAddr::new(sse.address("bind-address"), sse.get("port"));
        sse.serves_clients_on(address.ip(), address.port());
        let topic = |stream: &View<'_>| {
            if !stream.at("topic").exists() {
                stream.error("the element <topic> is missing");
            }
            stream.optional("topic")
        };
        Self {
            address,
            payload_envelope: sse.flag("payload-envelope"),
            keep_alive_ms: sse.get("keep-alive-ms"),
            format: sse.choice("format", FORMATS),
            token: sse.secret("auth/bearer-token"),
            streams: sse.all("stream").iter().filter_map(topic).collect(),
        }
    }
}

fn schema() -> Schema {
    Schema::new().with::<Sse>()
}

/// Returns a file with one listener, and `extra` starting on line 3.
fn file(extra: &str) -> String {
    let listener =
        "<tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener>";
    format!("<hivemq>\n<listeners>{listener}</listeners>\n{extra}\n</hivemq>")
}

fn parse(extra: &str) -> Result<Config, ConfigErrors> {
    let env = |name: &str| match name {
        "PORT" => Some("9001".to_owned()),
        "TOKEN" => Some("hunter2".to_owned()),
        _ => None,
    };
    schema().parse(file(extra).as_bytes(), "c.xml", &env)
}

/// Returns all errors and warnings, one per line.
fn diagnostics(extra: &str) -> String {
    let all = parse(extra).map_or_else(
        |failed| [failed.errors, failed.warnings].concat(),
        |config| config.loaded.warnings,
    );
    all.iter()
        .map(|diagnostic| format!("{}: {diagnostic}", diagnostic.level))
        .collect::<Vec<_>>()
        .join("\n")
}

const FULL: &str = "<sse><port>${PORT}</port><payload-envelope>0</payload-envelope><keep-alive-ms>5</keep-alive-ms><format>RAW</format>\
                    <auth><bearer-token>${TOKEN}</bearer-token></auth>\
                    <stream><topic>a/#</topic></stream><stream><topic>b</topic></stream></sse>";

#[test]
fn an_absent_section_is_off_and_changes_nothing() {
    let config = parse("").unwrap();
    assert_eq!(config.section::<Sse>(), None);
    let builtin = troupemq_config::from_bytes(file("").as_bytes(), "c.xml", &|_| None).unwrap();
    assert_eq!(config.render(), troupemq_config::render(&builtin.settings));
    assert_eq!(config.loaded, builtin);
}

#[test]
fn an_empty_section_has_the_defaults() {
    let expected = Sse {
        address: "127.0.0.1:8090".parse().unwrap(),
        payload_envelope: true,
        keep_alive_ms: 20_000,
        format: Format::Json,
        token: None,
        streams: Vec::new(),
    };
    assert_eq!(parse("<sse/>").unwrap().section(), Some(&expected));
}

#[test]
fn values_are_read_from_a_file_with_placeholders_and_clamping() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config.xml");
    std::fs::write(&path, file(&FULL.replace("${TOKEN}", "hunter2"))).unwrap();
    let expected = Sse {
        address: "127.0.0.1:9001".parse().unwrap(),
        payload_envelope: false,
        keep_alive_ms: 1_000,
        format: Format::Raw,
        token: Some(Secret::new("hunter2")),
        streams: vec!["a/#".to_owned(), "b".to_owned()],
    };
    assert_eq!(
        schema()
            .load(&path, |name| (name == "PORT").then(|| "9001".to_owned()))
            .unwrap()
            .section(),
        Some(&expected)
    );
}

#[test]
fn diagnostics_name_the_line_and_the_element() {
    for (xml, expected) in [
        (
            "<sse>\n<port>x</port></sse>",
            "error: c.xml:4: <sse/port>: found \"x\"; allowed: an integer from 0 to 65535",
        ),
        (
            "<sse><keep-alive-ms>5</keep-alive-ms></sse>",
            "warning: c.xml:3: <sse/keep-alive-ms>: found \"5\"; allowed: an integer from 1000 to 60000; using 1000 instead",
        ),
        (
            "<sse>\n\n<stream/></sse>",
            "error: c.xml:5: <sse/stream>: the element <topic> is missing",
        ),
        (
            "<sse><prot/></sse>",
            "error: c.xml:3: <sse/prot>: unknown element; allowed: <port> <bind-address>",
        ),
        (
            "<sse><topic>a</topic></sse>",
            "error: c.xml:3: <sse/topic>: unknown element; remove it or move it into <sse/stream>",
        ),
        (
            "<sse/>\n<sse/>",
            "error: c.xml:4: <sse>: duplicate element, first on line 3",
        ),
        (
            "<sse><port>1883</port></sse>",
            "error: c.xml:3: <sse>: found port 1883 on 127.0.0.1, in use by line 2",
        ),
        (
            "<sse><bind-address>0.0.0.0</bind-address></sse>",
            "error: c.xml:3: <sse>: found bind address 0.0.0.0, which other machines",
        ),
    ] {
        let found = diagnostics(xml);
        assert!(
            found.starts_with(expected) && found.lines().count() == 1,
            "{xml}: {found}"
        );
    }
}

#[test]
fn a_new_section_does_not_invalidate_a_file_that_loaded_before() {
    let xml = "<mqtt><keep-alive-ms>1</keep-alive-ms></mqtt>";
    assert!(troupemq_config::from_bytes(file(xml).as_bytes(), "c.xml", &|_| None).is_ok());
    assert!(parse(xml).is_ok());
}

#[test]
fn secrets_and_placeholder_values_stay_out_of_diagnostics() {
    let token =
        |content: &str| format!("<sse><auth><bearer-token>{content}</bearer-token></auth></sse>");
    let placeholder = "<sse><format>${TOKEN}</format></sse>".to_owned();
    for xml in [
        token("a&hunter2;"),
        token("a<hunter2>"),
        token("<hunter2/>"),
        token("a${hunter2}"),
        placeholder,
    ] {
        let found = diagnostics(&xml);
        assert!(
            found.starts_with("error: c.xml:3: ") && !found.contains("hunter2"),
            "{xml}: {found}"
        );
    }
}

#[test]
fn config_check_prints_the_effective_values() {
    let text = parse(FULL).unwrap().render();
    let section = text.lines().skip_while(|line| *line != "sse");
    let lines: Vec<_> = section
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
        .collect();
    let expected = [
        "sse",
        "port 9001",
        "bind-address 127.0.0.1",
        "payload-envelope false",
        "keep-alive-ms 1000 ms",
        "format raw",
        "auth/bearer-token ***",
        "stream/topic a/#",
        "stream/topic b",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn the_reference_has_a_chapter_for_the_section() {
    let text = schema().reference(&[]);
    for expected in [
        "[Server-sent events](#server-sent-events)",
        "## Server-sent events\n\nStreams topics over HTTP.\n\nPaths are relative to `<hivemq><sse>`.",
        "| `keep-alive-ms` | 1,000 to 60,000 ms; below 1,000: 1,000; above 60,000: 60,000 | `20000` | TroupeMQ | The time between comments. |",
        "| `auth/bearer-token` | text, secret | none |",
        "<sse><stream/></sse>\n  error: <sse/stream>: the element <topic> is missing",
    ] {
        assert!(text.contains(expected), "{expected}");
    }
}

#[test]
fn mistakes_in_rules_are_listed() {
    struct Broken;
    impl CustomSection for Broken {
        fn section() -> Section {
            Section::new("mqtt", "Broken", "").rules([
                Rule::number("a", 1..=2, "A.").default(3),
                Rule::number("b", 1..=2, "B.").default(1).clamped(|_| 0),
                Rule::text("c", ""),
                Rule::flag("a/d", true, "D."),
                Rule::flag("topic-alias/enabled", true, "E."),
            ])
        }

        fn read(_: &View<'_>) -> Self {
            Self
        }
    }
    assert_eq!(schema().mistakes(), [""; 0]);
    let expected = [
        "mqtt: not a new top-level element",
        "mqtt/a: the default is not a valid value",
        "mqtt/b: a replacement is out of range",
        "mqtt/c: needs default() or if_absent()",
        "mqtt/c: has no description",
        "mqtt/a/d: its parent is not a group",
        "mqtt/topic-alias/enabled: has two rules",
    ];
    assert_eq!(Schema::new().with::<Broken>().mistakes(), expected);
}
