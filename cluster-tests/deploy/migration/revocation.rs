//! Revocation lists in a file written for TroupeMQ. `differential` has those of an imported one.

use std::time::Duration;

use super::site::{Site, assert_says, tls_listener};
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports::reserve;
use crate::harness::script::interop_skipped;
use crate::harness::wait;

/// Returns a listener that trusts both root CAs of the fleet, with these lists.
pub(super) fn listener(port: u16, lists: &[&str], more: &str) -> String {
    let lists: String = lists
        .iter()
        .map(|name| format!("<crl>fleet/{name}.crl</crl>"))
        .collect();
    let mode = "<client-authentication-mode>REQUIRED</client-authentication-mode>";
    tls_listener(
        port,
        &format!("{mode}<truststore><path>fleet/rollover.crt</path>{lists}{more}</truststore>"),
    )
}

#[test]
fn the_newest_list_of_the_issuers_key_counts_in_any_order() {
    if interop_skipped("openssl") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    site.make_server_keys();
    site.make_fleet();
    let cases: [(&[&str], &str); 7] = [
        (&["before", "current"], "good"),
        (&["current", "before"], "good"),
        // The newer list no longer has the device.
        (&["stale", "before"], "good revoked"),
        (&["stale"], "good"),
        (&["successor"], "young"),
        (&["successor", "current"], "good young"),
        // The newest list is about other certificates.
        (&["only-cas", "current"], "good"),
    ];
    let cases = cases.map(|(lists, admitted)| (reserve(), lists, admitted));
    site.configure(
        &cases
            .map(|(port, lists, _)| listener(port, lists, ""))
            .concat(),
        "",
    );
    let _node = site.start_node("conf/config.xml");
    for (port, lists, admitted) in cases {
        assert_eq!(
            site.admitted(port, &["good", "revoked", "young"]),
            admitted,
            "{lists:?}"
        );
    }

    site.put("fleet/text.crl", "not a list");
    site.configure(
        &(listener(1, &["current", "delta"], "") + &listener(2, &["text"], "")),
        "",
    );
    assert_says(
        &site.check(),
        2,
        &[
            "delta.crl: has a delta list",
            "text.crl: is not a valid certificate revocation list",
        ],
    );
    site.configure(
        &listener(1, &[], "<require-current-crl>true</require-current-crl>"),
        "",
    );
    assert_says(&site.check(), 2, &["there is no revocation list"]);
}

#[test]
fn the_rest_api_follows_its_list_and_the_revoked_certificates() {
    if interop_skipped("openssl") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    site.make_server_keys();
    site.make_fleet();
    site.shell("cp fleet/before.crl fleet/live.crl");
    let [mqtt, http, https] = [(); 3].map(|()| reserve());
    let secure = listener(https, &["live"], "").replace("tls-tcp-listener", "https");
    let more = format!(
        "<security><authentication><built-in/></authentication></security>\
         <rest-api><enabled>true</enabled><listeners><http><port>{http}</port></http>{secure}</listeners></rest-api>"
    );
    site.configure(&listener(mqtt, &[], ""), &more);
    let _node = site.start_node("conf/config.xml");
    let admits = |name: &str| {
        let files = format!("--cacert ca.crt --cert fleet/{name}.crt --key fleet/{name}.key");
        site.try_shell(&format!(
            "curl -sS --noproxy localhost {files} https://localhost:{https}/api/v1/access/users"
        ))
        .code
            == Some(0)
    };
    assert!(admits("revoked"));
    site.shell("cp fleet/current.crl fleet/new.crl; mv fleet/new.crl fleet/live.crl");
    wait::until("the new list is in use", Duration::from_secs(60), || {
        (!admits("revoked")).then_some(())
    });
    for (command, is_admitted) in [("revoke", false), ("accept", true)] {
        site.shell(&format!(
            "troupemq certificate {command} fleet/first.crt --url http://127.0.0.1:{http}"
        ));
        assert_eq!(
            [admits("good"), admits("again")],
            [true, is_admitted],
            "{command}"
        );
    }
}
