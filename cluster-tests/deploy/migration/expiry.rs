//! Warnings about certificates and revocation lists that expire.

use super::revocation::listener;
use super::site::{Site, assert_says, local, tls_listener};
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports::reserve;
use crate::harness::script::interop_skipped;
use crate::harness::{SOON, http, wait};

const OLD_CA: &str = "\"CN=old\" expired at 2021-01-01 00:00 UTC";

fn fleet() -> Site {
    let site = Site::new();
    site.make_server_keys();
    site.make_fleet();
    site
}

fn webhook(tls: &str) -> String {
    let url = format!("https://localhost:{}/", reserve());
    format!(
        "<webhooks><webhook><name>hook</name><url>{url}</url><topic>t</topic><tls>{tls}</tls></webhook></webhooks>"
    )
}

#[test]
fn the_check_names_each_chain_trust_store_and_list_that_expires() {
    if interop_skipped("openssl") {
        return;
    }
    let site = fleet();
    // A list that a newer one replaces causes no warning, and neither does a new certificate for
    // one day.
    site.shell(
        "openssl req -x509 -key server.key -subj /CN=brief -days 1 | cat - server.key > server.pem",
    );
    site.configure(&listener(1, &["ancient", "version-1"], ""), "");
    let checked = site.check();
    assert!(
        checked.code == Some(0) && !checked.stderr.contains("expire"),
        "{checked:?}"
    );

    site.shell(
        "cat fleet/old.crt >> fleet/rollover.crt
         openssl x509 -req -in server.csr -CA fleet/old.crt -CAkey fleet/old.key | cat - fleet/old.crt server.key > server.pem
         faketime -f -80d openssl req -x509 -key server.key -subj /CN=soon -days 90 | cat - server.key > soon.pem",
    );
    let database =
        "<postgresql><url>postgresql://u@localhost/db?sslrootcert=fleet/old.crt</url></postgresql>";
    let more = webhook("<keystore><path>soon.pem</path></keystore>")
        + &format!("<security><authentication>{database}</authentication></security>")
        + "<mongodb><uri>mongodb://localhost/?tls=true&amp;tlsCAFile=fleet/old.crt</uri></mongodb>";
    site.configure(&(listener(1, &["stale"], "") + &tls_listener(2, "")), &more);
    let said = site.check().stderr;
    for warning in [
        &format!("listener/tls/keystore/path>: the certificate {OLD_CA}; renew it"),
        &format!("listener/tls/truststore/path>: the trusted certificate {OLD_CA}"),
        "truststore/crl>: the revocation list of \"CN=Fleet CA\" expired at 2020-02-01 00:00 UTC",
        "webhook/tls/keystore/path>: the certificate \"CN=soon\" expires at ",
        &format!("postgresql/url>: the trusted certificate {OLD_CA}"),
        &format!("mongodb/uri>: the trusted certificate {OLD_CA}"),
    ] {
        assert!(said.contains(warning), "{warning}: {said}");
    }
    site.configure(&listener(1, &["stale"], ""), "");
    assert_says(&site.check(), 0, &["expired at"]);
}

#[test]
fn a_list_that_lapses_while_the_node_runs_is_announced_until_it_is_replaced() {
    if interop_skipped("openssl") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = fleet();
    let [lenient, strict, metrics] = [reserve(), reserve(), reserve()];
    let listeners = listener(lenient, &["live"], "")
        + &listener(
            strict,
            &["live"],
            "<require-current-crl>true</require-current-crl>",
        );
    let http = format!("<http><port>{metrics}</port><bind-address>127.0.0.1</bind-address></http>");
    site.configure(
        &listeners,
        &(http + &webhook("<truststore><path>fleet/old.crt</path></truststore>")),
    );
    site.shell("cp fleet/current.crl fleet/live.crl");
    let node = site.start_node("conf/config.xml");
    let end_of = |file: &str| {
        let samples = http::samples(&http::get(local(metrics), "/metrics").unwrap().1);
        samples
            .into_iter()
            .find(|(key, _)| {
                key.starts_with("troupemq_tls_expiry_timestamp_seconds") && key.contains(file)
            })
            .unwrap()
            .1
    };
    let reload_until = |what: &str, is_done: &dyn Fn() -> bool| {
        wait::until(what, SOON, || {
            site.shell(&format!("kill -HUP {}", node.pid()));
            is_done().then_some(())
        });
    };
    assert_eq!(end_of("old.crt").to_string(), "1609459200");
    let far = end_of("live.crl");
    assert_eq!(site.admitted(strict, &["good"]), "good");

    site.shell(
        "cd fleet; CA=ca openssl ca -config openssl.cnf -gencrl -crlsec 2 -out new.crl; mv new.crl live.crl",
    );
    reload_until("the lapse is logged", &|| {
        node.log()
            .contains("the revocation list of \"CN=Fleet CA\" expired at")
    });
    assert!(end_of("live.crl") < far);
    reload_until("the strict listener refuses", &|| {
        site.admitted(strict, &["good"]).is_empty()
    });
    assert_eq!(site.admitted(lenient, &["good", "revoked"]), "good");

    site.shell("cp fleet/current.crl fleet/new.crl; mv fleet/new.crl fleet/live.crl");
    reload_until("the new list is in use", &|| {
        end_of("live.crl") >= far && site.admitted(strict, &["good"]) == "good"
    });
}
