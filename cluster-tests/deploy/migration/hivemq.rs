//! HiveMQ's home folder and `config.xml`.

use troupemq_mqtt::QoS;

use super::site::{Site, assert_says, listener, local, tls_listener};
use crate::harness::client::{Client, Options};
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports::reserve;
use crate::harness::script::interop_skipped;

fn add_extension(site: &Site, id: &str) {
    site.put(
        &format!("extensions/{id}/hivemq-extension.xml"),
        format!("<hivemq-extension>\n<id>{id}</id>\n</hivemq-extension>"),
    );
    site.put(&format!("extensions/{id}/{id}.jar"), "PK");
}

#[tokio::test]
async fn a_home_folder_as_the_installer_leaves_it_serves_clients() {
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let port = reserve();
    let metrics = reserve();
    let statistics =
        "<anonymous-usage-statistics><enabled>true</enabled></anonymous-usage-statistics>";
    site.configure(
        &listener("tcp-listener", port, "").replace("127.0.0.1", "0.0.0.0"),
        statistics,
    );
    for file in [
        "bin/run.sh",
        "conf/logback.xml",
        "conf/config.xsd",
        "data/.keep",
        "license/README.txt",
        "log/hivemq.log",
    ] {
        site.put(file, "");
    }
    add_extension(&site, "hivemq-allow-all-extension");
    for id in [
        "hivemq-enterprise-security-extension",
        "hivemq-kafka-extension",
        "hivemq-bridge-extension",
    ] {
        add_extension(&site, id);
        site.put(&format!("extensions/{id}/DISABLED"), "");
    }
    assert_says(
        &site.check(),
        0,
        &["hivemq-allow-all-extension is enabled: everybody is let in"],
    );

    site.configure(
        &listener("tcp-listener", port, "<name>Plant floor</name>"),
        statistics,
    );
    add_extension(&site, "hivemq-prometheus-extension");
    site.put(
        "extensions/hivemq-prometheus-extension/conf/config.properties",
        format!("port={metrics}\nip=127.0.0.1\nmetric_path=/m"),
    );
    add_extension(&site, "hivemq-influxdb-extension");
    let node = site.start_node("conf/config.xml");
    assert!(
        node.log()
            .contains("the extension hivemq-influxdb-extension is not running")
    );
    let mut client = Client::connect(local(port), &Options::v3("device")).await;
    client.subscribe("a", QoS::AtLeastOnce).await;
    client.publish("a", b"served", QoS::AtLeastOnce).await;
    assert_eq!(client.text().await, "served");
    assert!(
        site.shell(&format!("curl -sf http://127.0.0.1:{metrics}/m"))
            .stdout
            .contains("com_hivemq_")
    );

    site.shell("rm extensions/hivemq-enterprise-security-extension/DISABLED");
    assert_says(
        &site.check(),
        2,
        &[
            "hivemq-enterprise-security-extension/hivemq-extension.xml:2:",
            "controls access",
            "DISABLED",
        ],
    );
}

#[test]
fn tls_that_would_have_no_effect_is_an_error() {
    let site = Site::new();
    let store = "<keystore><path>server.pem</path></keystore>";
    let mode = "<client-authentication-mode>REQUIRED</client-authentication-mode>";
    for (listeners, more, advice) in [
        (
            listener("websocket-listener", 8001, &format!("<tls>{store}</tls>")),
            "",
            "<tls-websocket-listener>",
        ),
        (
            listener("tcp-listener", 1883, store),
            "",
            "<tls-tcp-listener>",
        ),
        (
            tls_listener(8883, "").replace("<tls>", &format!("{mode}<tls>")),
            "",
            "tls-tcp-listener/tls/client-authentication-mode>",
        ),
        (
            listener("tcp-listener", 1883, "")
                + &format!("<ssl-listener><tls>{store}</tls></ssl-listener>"),
            "",
            "<tls-tcp-listener>",
        ),
        (
            listener("tcp-listener", 1883, ""),
            "<cluster><tls><enabled>true</enabled></tls></cluster>",
            "<cluster/transport/",
        ),
    ] {
        site.configure(&listeners, more);
        assert_says(
            &site.check(),
            2,
            &["conf/config.xml:", "has no effect in this place", advice],
        );
    }
}

#[test]
fn an_unknown_element_is_an_error_in_each_section_that_controls_access() {
    let site = Site::new();
    for more in [
        "<security><authentication><ldap/></authentication></security>",
        "<mosquitto-access><policy><acl_file/></policy></mosquitto-access>",
        "<rest-api><allowed-host/></rest-api>",
        "<sse><bind-adress/></sse>",
        "<kubemq><gprc/></kubemq>",
        "<cluster><transport><quic/></transport></cluster>",
        "<postgresql><enabled>false</enabled><sinks/></postgresql>",
    ] {
        site.configure(&listener("tcp-listener", 1883, ""), more);
        assert_says(
            &site.check(),
            2,
            &["conf/config.xml:5:", ": unknown element; "],
        );
    }
    site.configure(
        &tls_listener(8883, "<client-auth-mode>REQUIRED</client-auth-mode>"),
        "",
    );
    assert_says(
        &site.check(),
        2,
        &[": unknown element; ", "<client-authentication-mode>"],
    );
}

#[test]
fn unsupported_suites_and_versions_are_left_out_while_a_handshake_remains_possible() {
    if interop_skipped("openssl") {
        return;
    }
    let site = Site::new();
    site.make_server_keys();
    let suites = |names: &[&str]| {
        let items: String = names
            .iter()
            .map(|name| format!("<cipher-suite>{name}</cipher-suite>"))
            .collect::<Vec<_>>()
            .concat();
        format!("<cipher-suites>{items}</cipher-suites>")
    };
    let old = "TLS_RSA_WITH_AES_128_CBC_SHA";
    let rsa = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    let ecdsa = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let versions =
        "<protocols><protocol>TLSv1.1</protocol><protocol>TLSv1.2</protocol></protocols>";
    for (more, code, text) in [
        (
            suites(&[rsa, old]),
            0,
            "\"TLS_RSA_WITH_AES_128_CBC_SHA\" is not supported and is left out",
        ),
        (
            versions.to_owned(),
            0,
            "\"TLSv1.1\" is not supported and is left out",
        ),
        (suites(&[old]), 2, old),
        (suites(&[ecdsa, old]), 2, "no cipher suite fits the RSA key"),
        (
            suites(&[ecdsa, "TLS_AES_128_GCM_SHA256"]) + versions,
            2,
            "no cipher suite fits the RSA key",
        ),
    ] {
        site.configure(&tls_listener(8883, &more), "");
        assert_says(&site.check(), code, &[text]);
    }
}

#[test]
fn every_xml_file_may_be_utf_16_or_in_its_declared_encoding() {
    let latin_1 = |xml: &str| -> Vec<u8> {
        let text = format!("<?xml version=\"1.0\" encoding=\"ISO-8859-1\"?>{xml}");
        text.chars()
            .map(|c| u8::try_from(c).expect("Latin-1"))
            .collect()
    };
    let utf_16 = |xml: &str| -> Vec<u8> {
        format!("\u{feff}{xml}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect()
    };
    for encode in [&latin_1 as &dyn Fn(&str) -> Vec<u8>, &utf_16] {
        let site = Site::new();
        let listeners = listener("tcp-listener", 1883, "<name>Werk Süd</name>");
        site.put(
            "conf/config.xml",
            encode(&format!(
                "<hivemq><listeners>{listeners}</listeners></hivemq>"
            )),
        );
        let declared = "<subscription><share-name>größe</share-name><topic-filter>a</topic-filter></subscription>";
        let root = "declared-shared-subscriptions";
        site.put(
            &format!("conf/{root}.xml"),
            encode(&format!("<{root}>{declared}</{root}>")),
        );
        let settings = "<extension-configuration><password-type>PLAIN</password-type>\
                        <listener-names><listener-name>Werk Süd</listener-name></listener-names></extension-configuration>";
        let users = "<file-rbac><users><user><name>jörg</name><password>p</password><roles><id>r</id></roles></user></users><roles><role>\
                     <id>r</id><permissions><permission><topic>#</topic></permission></permissions></role></roles></file-rbac>";
        site.put(
            "extensions/hivemq-file-rbac-extension/conf/config.xml",
            encode(settings),
        );
        site.put(
            "extensions/hivemq-file-rbac-extension/conf/credentials.xml",
            encode(users),
        );
        let checked = site.check();
        assert_eq!((checked.code, checked.stderr.as_str()), (Some(0), ""));
        assert!(
            checked.stdout.matches("Werk Süd").count() == 2 && checked.stdout.contains("größe"),
            "{checked:?}"
        );
    }
}

#[test]
fn a_mistyped_mongodb_key_fails_the_check_and_the_node_still_starts() {
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let mongodb =
        "<mongodb><enabled>false</enabled><id-stratgy>payload-field</id-stratgy></mongodb>";
    site.configure(&listener("tcp-listener", reserve(), ""), mongodb);
    assert_says(&site.check(), 2, &["id-stratgy"]);
    let log = site.start_node("conf/config.xml").log();
    assert!(
        log.lines()
            .any(|line| line.contains("ERROR") && line.contains("id-stratgy")),
        "{log}"
    );
}
