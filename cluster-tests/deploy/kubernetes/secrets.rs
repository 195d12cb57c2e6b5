//! Tests of which Secrets and users the chart generates.

use crate::harness::permit::{Weight, acquire};

use super::chart::{Api, applied};
use super::guide::blocks_of;
use super::manifest::{Manifest, text};
use super::sets::SETS;
use super::tools::{succeeded, tools};

const BUILT_IN: &str = "authentication: {builtIn: {enabled: true}}\nrestApi: {enabled: true}";

#[test]
fn built_in_users_keep_the_generated_user_but_never_bring_it_back() {
    let Some(tools) = tools("generated user") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let running = &["Secret", "StatefulSet"][..];
    let uninstalled = &["Secret"][..];
    let upgrade = |from: &Manifest, kinds: &[&str], more: &[&str]| {
        succeeded(
            "upgrade",
            Api::start(&tools, &applied(from, kinds)).upgrade_with(&tools, BUILT_IN, more),
        )
    };
    let with_user = tools
        .objects(&[succeeded("install", tools.template("", &[]))])
        .remove(0);
    let removed = tools
        .objects(&[upgrade(
            &with_user,
            running,
            &["--set=authentication.generatedUser=false"],
        )])
        .remove(0);
    assert!(
        removed.find("Secret", "troupemq-users").is_some(),
        "older pods still mount it"
    );
    for kinds in [running, uninstalled] {
        assert!(
            upgrade(&with_user, kinds, &[]).contains("/etc/troupemq/users"),
            "{kinds:?}"
        );
        assert!(
            !upgrade(&removed, kinds, &[]).contains("/etc/troupemq/users"),
            "{kinds:?}"
        );
    }
    let install = |more: &[&str]| succeeded("install", tools.template(BUILT_IN, more));
    let rendered = install(&[]);
    assert!(
        !rendered.contains("troupemq-users")
            && rendered.contains("set authentication.generatedUser=true")
    );
    assert!(install(&["--set=authentication.generatedUser=true"]).contains("/etc/troupemq/users"));
}

#[test]
fn two_renderings_are_equal_once_the_named_secrets_are_supplied() {
    let Some(tools) = tools("equal renderings") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    for set in SETS {
        let required = "--set=requireExistingSecrets=true";
        let refusal = tools.template(set.values, &[required]).stderr;
        let named = refusal
            .split(' ')
            .filter(|word| word.ends_with(".existingSecret"));
        let supplied = named.fold(required.to_owned(), |all, value| {
            format!("{all},{value}=ours")
        });
        // Argo CD does not compare hooks.
        let arguments = [supplied.as_str(), "--no-hooks"];
        let render = || succeeded(set.name, tools.template(set.values, &arguments));
        assert_eq!(render(), render(), "{}", set.name);
    }
}

#[test]
fn the_example_for_argo_cd_renders_no_secret_and_the_same_objects_each_time() {
    let Some(tools) = tools("Argo CD") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let blocks = blocks_of("docs/kubernetes-values.md");
    let application = blocks.iter().find(|block| block.info == "yaml").unwrap();
    let (_, values) = application.text.split_once("valuesObject:\n").unwrap();
    let render = |values: &str| succeeded("sync", tools.template(values, &[]));
    let later = values.replace("bootstrap: all", "bootstrap: manual");
    let texts = [values, values, &later].map(render);
    assert!(texts[0] == texts[1] && texts[0] != texts[2]);
    let manifests = tools.objects(&texts[1..]);
    assert_eq!(manifests[0].of_kind("Secret").count(), 0);
    assert_eq!(manifests[0].stateful_set(), manifests[1].stateful_set());
}

#[test]
fn each_generated_secret_names_the_value_that_replaces_it() {
    let Some(tools) = tools("generated Secrets") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let manifest = tools
        .objects(&[succeeded(
            "install",
            tools.template("restApi: {enabled: true}", &[]),
        )])
        .remove(0);
    for (secret, value) in [
        ("troupemq-cluster", "cluster"),
        ("troupemq-users", "authentication"),
        ("troupemq-api", "restApi"),
    ] {
        let warning =
            text(&manifest.get("Secret", secret)["metadata"]["annotations"]["secret/warning"]);
        assert!(
            warning.contains(&format!("set {value}.existingSecret")),
            "{warning}"
        );
    }
}
