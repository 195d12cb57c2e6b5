//! Recreates a container's mounted files, environment and command under a test directory that
//! stands in for `/`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::harness::script::{Finished, run};
use crate::harness::{program, repository};
use crate::mqtt::transports::pki::Pki;

use super::manifest::{Manifest, element, list, text};

const WITHIN: Duration = Duration::from_secs(30);
/// Placeholder for a Secret that the manifests expect to exist.
const CLUSTER_SECRET: &str = "a-secret-that-somebody-made";

/// One pod of the StatefulSet.
pub(crate) struct Pod {
    pub name: String,
    root: PathBuf,
    pub env: Vec<(String, String)>,
    /// The text of `config.xml`, with paths moved under the test directory.
    pub config: String,
}

impl Pod {
    /// Writes the pod's files under `root`.
    pub(crate) fn new(manifest: &Manifest, ordinal: usize, root: &Path, pki: &Pki) -> Self {
        let name = format!(
            "{}-{ordinal}",
            text(&manifest.stateful_set()["metadata"]["name"])
        );
        let mut pod = Self {
            env: env(manifest, &name),
            name,
            root: root.to_owned(),
            config: String::new(),
        };
        let mounts = list(&manifest.container()["volumeMounts"]);
        let places: Vec<&str> = mounts
            .iter()
            .map(|mount| text(&mount["mountPath"]))
            .collect();
        for mount in mounts {
            let folder = pod.place(text(&mount["mountPath"]));
            fs::create_dir_all(&folder).expect("a directory");
            for (file, mut content) in files(manifest, text(&mount["name"]), pki) {
                places.iter().for_each(|place| {
                    content = content.replace(*place, &pod.place(place).display().to_string())
                });
                // The extension folder is the parent of the mount point.
                let users = "/etc/troupemq/users<";
                let below = pod.place("/etc/troupemq/users");
                content = content.replace(users, &format!("{}<", below.display()));
                fs::write(folder.join(file), content).expect("a file");
            }
        }
        pod.config =
            fs::read_to_string(pod.config_path(manifest)).expect("the file that the command names");
        pod
    }

    fn place(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// The configuration file named in the container's command.
    fn config_path(&self, manifest: &Manifest) -> PathBuf {
        let arguments = list(&manifest.container()["args"]);
        let at = arguments
            .iter()
            .position(|argument| argument == "--config")
            .expect("--config");
        self.place(text(&arguments[at + 1]))
    }

    /// Runs `troupemq config check` on that file with only the pod's environment.
    pub(crate) fn check(&self, manifest: &Manifest) -> Finished {
        let mut command = Command::new(program());
        command
            .env_clear()
            .envs(self.env.iter().map(|(name, value)| (name, value)));
        run(
            command
                .args(["config", "check"])
                .arg(self.config_path(manifest)),
            WITHIN,
        )
    }
}

fn env(manifest: &Manifest, pod: &str) -> Vec<(String, String)> {
    let value = |variable: &Value| {
        let from = &variable["valueFrom"];
        if let Some(value) = variable["value"].as_str() {
            return value.to_owned();
        }
        if let Some(field) = from["fieldRef"]["fieldPath"].as_str() {
            if let Some(label) = field
                .strip_prefix("metadata.labels['")
                .and_then(|rest| rest.strip_suffix("']"))
            {
                // The value of a missing label is empty.
                return manifest.pod()["metadata"]["labels"][label]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned();
            }
            assert_eq!(field, "metadata.name");
            return pod.to_owned();
        }
        let (kind, reference) = match (&from["secretKeyRef"], &from["configMapKeyRef"]) {
            (Value::Null, map) => ("ConfigMap", map),
            (secret, _) => ("Secret", secret),
        };
        let name = text(&reference["name"]);
        let key = text(&reference["key"]);
        match manifest.find(kind, name) {
            Some(object) => contents(object)
                .remove(key)
                .unwrap_or_else(|| panic!("no {key} in {kind} {name}")),
            None if key == "uri" => {
                "mongodb://user:word@mongodb.example/?w=majority&appName=broker".to_owned()
            }
            None if key == "database" => {
                "postgresql://user:word@db.example/iot?sslmode=verify-full&connect_timeout=3"
                    .to_owned()
            }
            None if key == "signature" => format!("whsec_{}", STANDARD.encode(CLUSTER_SECRET)),
            None if key == "url" => "https://backend.example/in?a=1&token=2".to_owned(),
            None if kind == "Secret" => CLUSTER_SECRET.to_owned(),
            None => panic!("no {kind} {name}"),
        }
    };
    list(&manifest.container()["env"])
        .iter()
        .map(|variable| (text(&variable["name"]).to_owned(), value(variable)))
        .collect()
}

/// Keys and contents of a ConfigMap or Secret.
pub(crate) fn contents(object: &Value) -> BTreeMap<String, String> {
    let entries = |field: &str| object[field].as_object().into_iter().flatten();
    let plain = |(key, value): (&String, &Value)| (key.clone(), text(value).to_owned());
    let decoded = |(key, value): (&String, &Value)| {
        let bytes = STANDARD.decode(text(value)).expect("base64");
        (key.clone(), String::from_utf8(bytes).expect("text"))
    };
    if object["kind"] == "Secret" {
        entries("data")
            .map(decoded)
            .chain(entries("stringData").map(plain))
            .collect()
    } else {
        entries("data").map(plain).collect()
    }
}

/// The files of a volume.
fn files(manifest: &Manifest, volume: &str, pki: &Pki) -> BTreeMap<String, String> {
    let volumes = list(&manifest.pod()["spec"]["volumes"]);
    let Some(volume) = volumes.iter().find(|known| known["name"] == volume) else {
        return BTreeMap::new();
    };
    if let Some(name) = volume["configMap"]["name"].as_str() {
        return contents(manifest.get("ConfigMap", name));
    }
    if let Some(items) = volume["downwardAPI"]["items"].as_array() {
        let annotation = |item: &Value| {
            let field = text(&item["fieldRef"]["fieldPath"]);
            let name = field
                .strip_prefix("metadata.annotations['")
                .and_then(|rest| rest.strip_suffix("']"));
            text(&manifest.pod()["metadata"]["annotations"][name.expect("an annotation")])
                .to_owned()
        };
        return items
            .iter()
            .map(|item| (text(&item["path"]).to_owned(), annotation(item)))
            .collect();
    }
    let Some(name) = volume["secret"]["secretName"].as_str() else {
        return BTreeMap::new();
    };
    if let Some(secret) = manifest.find("Secret", name) {
        let all = contents(secret);
        let Some(items) = volume["secret"]["items"].as_array() else {
            return all;
        };
        let file = |item: &Value| {
            (
                text(&item["path"]).to_owned(),
                all[text(&item["key"])].clone(),
            )
        };
        return items.iter().map(file).collect();
    }
    // Created outside the manifests, by cert-manager or an operator.
    let read = |path: PathBuf| fs::read_to_string(path).expect("a file");
    if volume["name"] == "tls" {
        let server = || read(pki.path().join("server.pem"));
        let files = [
            ("tls.crt", server()),
            ("tls.key", server()),
            ("ca.crt", read(pki.path().join("ca.pem"))),
        ];
        return files
            .into_iter()
            .map(|(name, content)| (name.to_owned(), content))
            .collect();
    }
    if volume["name"] == "cluster-tls" {
        let (certificate, key) = pki.node(&node_names(manifest, name));
        let files = [
            ("tls.crt", certificate),
            ("tls.key", key),
            ("ca.crt", read(pki.path().join("ca.pem"))),
        ];
        return files
            .into_iter()
            .map(|(name, content)| (name.to_owned(), content))
            .collect();
    }
    if ["kafka-files", "postgresql-files", "oidc-files", "client-ca"]
        .contains(&text(&volume["name"]))
    {
        return [("ca.crt".to_owned(), read(pki.path().join("ca.pem")))].into();
    }
    if volume["name"] == "bridge-config" {
        let example = "config/examples/bridge/extensions/hivemq-bridge-extension/conf/config.xml";
        return [("config.xml".to_owned(), read(repository().join(example)))].into();
    }
    assert_eq!(volume["name"], "users", "who makes Secret {name}?");
    let credentials = "config/rbac/extensions/hivemq-file-rbac-extension/conf/credentials.xml";
    [(
        "credentials.xml".to_owned(),
        read(repository().join(credentials)),
    )]
    .into_iter()
    .collect()
}

/// The DNS names that cert-manager would put in a Secret's certificate, or placeholder names if the
/// operator supplies it.
fn node_names(manifest: &Manifest, secret: &str) -> Vec<String> {
    let made = manifest
        .of_kind("Certificate")
        .find(|certificate| certificate["spec"]["secretName"] == secret);
    let Some(spec) = made.map(|certificate| &certificate["spec"]) else {
        return vec!["node.example".to_owned()];
    };
    assert_eq!(
        spec["usages"],
        serde_json::json!(["server auth", "client auth"])
    );
    list(&spec["dnsNames"])
        .iter()
        .map(|name| text(name).to_owned())
        .collect()
}

/// The shutdown settings in `config.xml`.
pub(crate) struct Shutdown {
    pub delay: u64,
    pub clients_per_second: u64,
    pub timeout: u64,
}

pub(crate) fn shutdown(manifest: &Manifest) -> Shutdown {
    let of = |name: &str| {
        element(manifest.config(), &format!("shutdown/{name}"))
            .parse()
            .expect("a number")
    };
    Shutdown {
        delay: of("delay"),
        clients_per_second: of("clients-per-second"),
        timeout: of("timeout"),
    }
}
