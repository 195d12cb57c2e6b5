//! Checks that the Helm chart and the kustomize overlays produce the same objects.

use serde_json::Value;

use crate::harness::permit::{Weight, acquire};

use super::manifest::{Manifest, text};
use super::sets::{one, rendered};
use super::tools::tools;

/// Labels that only the Helm chart sets.
const HELMS: [&str; 3] = [
    "helm.sh/chart",
    "app.kubernetes.io/managed-by",
    "app.kubernetes.io/version",
];
/// Test CAs that only the TLS overlays create.
const TRIAL: [&str; 6] = [
    "Certificate troupemq-ca",
    "Issuer troupemq-ca",
    "Issuer troupemq-self-signed",
    "Certificate troupemq-peers-ca",
    "Issuer troupemq-peers-ca",
    "Issuer troupemq-peers-self-signed",
];

#[test]
fn the_chart_and_the_overlays_give_the_same_objects() {
    let Some(tools) = tools("chart and overlays") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let all = rendered(&tools);
    for (set, folder) in [
        ("one node", "base"),
        ("defaults", "overlays/three-nodes"),
        ("cert-manager", "overlays/tls"),
        ("TLS between nodes", "overlays/cluster-tls"),
        ("monitoring", "overlays/monitoring"),
    ] {
        let chart = comparable(one(all, set));
        let overlay = comparable(one(all, folder));
        let names = |objects: &[(String, Value)]| {
            objects
                .iter()
                .map(|(name, _)| name.clone())
                .collect::<Vec<_>>()
        };
        assert_eq!(names(&chart), names(&overlay), "{set} and {folder}");
        for ((name, by_chart), (_, by_overlay)) in chart.iter().zip(&overlay) {
            if by_chart == by_overlay {
                continue;
            }
            let pretty = |object| serde_json::to_string_pretty(object).expect("JSON");
            panic!(
                "{name}, by the chart ({set}):\n{}\nby {folder}:\n{}",
                pretty(by_chart),
                pretty(by_overlay)
            );
        }
    }
}

/// Sorted names and objects, without the expected differences: Helm's labels, Secrets and hooks
/// (which only Helm generates), and each tool's way of giving a revision its own configuration.
fn comparable(manifest: &Manifest) -> Vec<(String, Value)> {
    let mut objects = Vec::new();
    for (name, object) in manifest.names().into_iter().zip(&manifest.0) {
        let is_hook = object["metadata"]["annotations"]["helm.sh/hook"].is_string();
        if object["kind"] == "Secret" || is_hook || TRIAL.contains(&name.as_str()) {
            continue;
        }
        let mut object = object.clone();
        plain(&mut object);
        objects.push((
            format!(
                "{} {}",
                text(&object["kind"]),
                text(&object["metadata"]["name"])
            ),
            object,
        ));
    }
    objects.sort_by(|a, b| a.0.cmp(&b.0));
    objects
}

fn plain(value: &mut Value) {
    match value {
        Value::Object(map) => {
            if let Some(Value::Object(labels)) = map.get_mut("labels") {
                HELMS.iter().for_each(|label| _ = labels.remove(*label));
            }
            if let Some(Value::Object(annotations)) = map.get_mut("annotations") {
                annotations.retain(|name, _| {
                    !name.starts_with("checksum/") && !name.starts_with("config/")
                });
            }
            if map.remove("downwardAPI").is_some() {
                map.insert(
                    "configMap".to_owned(),
                    serde_json::json!({ "name": "troupemq-config" }),
                );
            }
            map.values_mut().for_each(plain);
            // The base has no namespace; kubectl supplies one.
            map.remove("namespace");
            map.retain(|name, inside| {
                name != "annotations" || inside.as_object().is_some_and(|inside| !inside.is_empty())
            });
        }
        Value::Array(items) => {
            items.iter_mut().for_each(plain);
            if items.iter().all(Value::is_object) {
                items.sort_by_key(in_order);
            }
        }
        Value::String(text) => {
            // kustomize appends a hash to the name.
            if let Some((name, hash)) = text.rsplit_once('-')
                && name == "troupemq-config"
                && hash.len() == 10
            {
                *text = name.to_owned();
            }
        }
        _ => {}
    }
}

/// A sort key that does not depend on the order of object keys.
fn in_order(value: &Value) -> String {
    match value {
        Value::Object(map) => {
            let mut entries: Vec<String> = map
                .iter()
                .map(|(name, inside)| format!("{name}: {}", in_order(inside)))
                .collect();
            entries.sort();
            entries.join(", ")
        }
        Value::Array(items) => items.iter().map(in_order).collect::<Vec<_>>().join("; "),
        other => other.to_string(),
    }
}
