//! Runs helm, kubectl and the schema validator from `.kube`, which `make test-needs` creates.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::harness::repository;
use crate::harness::script::{Finished, interop_skipped, run};

use super::manifest::Manifest;

pub(crate) const RELEASE: &str = "troupemq";
pub(crate) const NAMESPACE: &str = "mqtt";
/// The oldest Kubernetes that the chart supports, and the newest that has schemas.
const KUBERNETES: [&str; 2] = ["1.30", "1.37"];
const WITHIN: Duration = Duration::from_secs(60);

pub(crate) struct Tools {
    bin: PathBuf,
    /// Holds input files for the tools.
    directory: tempfile::TempDir,
}

/// Prints the reason and returns `None` if the tools are unavailable or disabled.
pub(crate) fn tools(test: &str) -> Option<Tools> {
    if interop_skipped(test) {
        return None;
    }
    let home = repository().join(".kube");
    if let Ok(reason) = fs::read_to_string(home.join("skipped")) {
        println!("SKIPPED {test}: {}", reason.trim());
        return None;
    }
    let bin = home.join("bin");
    assert!(
        bin.join("helm").exists(),
        "no helm in {}: run `make test-needs` (or set TROUPEMQ_SKIP_INTEROP=1)",
        bin.display()
    );
    Some(Tools {
        bin,
        directory: tempfile::tempdir().expect("a directory"),
    })
}

pub(crate) fn chart() -> PathBuf {
    repository().join("k8s/helm/troupemq")
}

impl Tools {
    /// The folder that contains helm, kubectl and python.
    pub(crate) fn bin(&self) -> &Path {
        &self.bin
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// A command for one of the tools, isolated from any cluster configured on this machine.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.bin.join(program));
        command
            .env("KUBECONFIG", "/dev/null")
            .env("HOME", self.path());
        command
    }

    pub(crate) fn values(&self, values: &str) -> PathBuf {
        let file = self.path().join("values.yaml");
        fs::write(&file, values).expect("a file");
        file
    }

    pub(crate) fn lint(&self, values: &str) -> Finished {
        run(
            self.command("helm")
                .args(["lint", "--strict"])
                .arg(chart())
                .arg("-f")
                .arg(self.values(values)),
            WITHIN,
        )
    }

    /// `helm template` with these values, as YAML, and these arguments.
    pub(crate) fn template(&self, values: &str, more: &[&str]) -> Finished {
        let mut command = self.command("helm");
        command
            .args(["template", RELEASE])
            .arg(chart())
            .args(["-n", NAMESPACE])
            .arg("-f")
            .arg(self.values(values))
            .args(more);
        run(&mut command, WITHIN)
    }

    /// `kubectl kustomize` of a folder in `k8s`.
    pub(crate) fn kustomize(&self, folder: &str) -> Finished {
        run(
            self.command("kubectl")
                .arg("kustomize")
                .arg(repository().join("k8s").join(folder)),
            WITHIN,
        )
    }

    /// Parses the objects in these texts and validates each against its schema.
    pub(crate) fn objects(&self, texts: &[String]) -> Vec<Manifest> {
        let files: Vec<PathBuf> = (0..texts.len())
            .map(|index| self.path().join(format!("{index}.yaml")))
            .collect();
        for (file, text) in files.iter().zip(texts) {
            fs::write(file, text).expect("a file");
        }
        let mut command = self.command("python");
        command
            .arg("-B")
            .arg(repository().join("cluster-tests/deploy/kubernetes/check.py"));
        for release in KUBERNETES {
            command.args(["--release", release]);
        }
        let checked = succeeded("check.py", run(command.args(&files), WITHIN));
        let lists: Vec<Vec<Value>> = serde_json::from_str(&checked).expect("JSON");
        lists.into_iter().map(Manifest).collect()
    }
}

/// Asserts that the program succeeded and returns its output.
#[track_caller]
pub(crate) fn succeeded(what: &str, finished: Finished) -> String {
    assert_eq!(
        finished.code,
        Some(0),
        "{what}:\n{}\n{}",
        finished.stdout,
        finished.stderr
    );
    finished.stdout
}
