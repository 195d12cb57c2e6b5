//! Checks the manual's pages on Kubernetes. Runs the commands that need no cluster, and validates
//! the chart values, files and subcommands named in the rest.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::harness::permit::{Weight, acquire};
use crate::harness::script::run;
use crate::harness::{program, repository};

use super::pod::contents;
use super::tools::{Tools, succeeded, tools};

const WITHIN: Duration = Duration::from_secs(60);
/// In the order in which their commands run.
const PAGES: [&str; 3] = [
    "docs/kubernetes.md",
    "docs/kubernetes-values.md",
    "docs/kubernetes-operations.md",
];

pub(crate) struct Block {
    pub info: String,
    pub text: String,
}

fn blocks() -> Vec<Block> {
    PAGES.into_iter().flat_map(blocks_of).collect()
}

/// The fenced code blocks of a document, with their info strings.
pub(crate) fn blocks_of(document: &str) -> Vec<Block> {
    let text = fs::read_to_string(repository().join(document)).expect("a document");
    let mut blocks = Vec::new();
    let mut open: Option<Block> = None;
    for line in text.lines() {
        match (line.strip_prefix("```"), open.take()) {
            (Some(info), None) => {
                open = Some(Block {
                    info: info.to_owned(),
                    text: String::new(),
                })
            }
            (Some(_), Some(block)) => blocks.push(block),
            (None, Some(mut block)) => {
                block.text.push_str(line);
                block.text.push('\n');
                open = Some(block);
            }
            (None, None) => {}
        }
    }
    assert!(open.is_none(), "a block does not end");
    blocks
}

/// Every line of the guide's shell blocks.
fn commands() -> Vec<String> {
    let shell = blocks()
        .into_iter()
        .filter(|block| block.info.starts_with("sh"));
    shell
        .flat_map(|block| block.text.lines().map(str::to_owned).collect::<Vec<_>>())
        .collect()
}

/// A shell in a directory that mirrors the repository root, with the tools on its PATH.
fn shell(tools: &Tools, directory: &Path) -> Command {
    for name in ["k8s", "config", "docs"] {
        std::os::unix::fs::symlink(repository().join(name), directory.join(name)).expect("a link");
    }
    let bin = directory.join("bin");
    fs::create_dir(&bin).expect("a directory");
    std::os::unix::fs::symlink(program(), bin.join("troupemq")).expect("a link");
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = Command::new("bash");
    command.env(
        "PATH",
        format!("{}:{}:{path}", bin.display(), tools.bin().display()),
    );
    command
        .env("KUBECONFIG", "/dev/null")
        .env("HOME", directory)
        .current_dir(directory);
    command
}

#[test]
fn the_commands_that_need_no_cluster_work_in_their_order() {
    let Some(tools) = tools("guide") else { return };
    let _permit = acquire(Weight::Node);
    let directory = tempfile::tempdir().expect("a directory");
    let offline: Vec<Block> = blocks()
        .into_iter()
        .filter(|block| block.info == "sh offline")
        .collect();
    assert!(offline.len() >= 5, "{}", offline.len());
    let script: String = offline.iter().map(|block| block.text.as_str()).collect();
    let mut command = shell(&tools, directory.path());
    let printed = succeeded(
        &script,
        run(command.args(["-euo", "pipefail", "-c", &script]), WITHIN),
    );
    assert!(
        printed.contains("<max-interval>604800</max-interval>"),
        "{printed}"
    );
    // The files that the commands wrote must pass schema validation.
    let files = [
        "troupemq-cluster",
        "troupemq-users",
        "monitoring",
        "mutual-tls",
    ];
    let texts = files.map(|name| {
        fs::read_to_string(directory.path().join(format!("{name}.yaml"))).expect("a file")
    });
    let manifests = tools.objects(&texts);
    for (name, manifest) in files.iter().zip(&manifests) {
        assert!(!manifest.0.is_empty(), "{name}");
    }
    for (manifest, name, key) in [
        (&manifests[0], "troupemq-cluster", "secret"),
        (&manifests[1], "troupemq-users", "credentials.xml"),
    ] {
        assert!(
            manifest.get("Secret", name)["data"][key].is_string(),
            "{name} has {key}"
        );
    }
    let users = &contents(manifests[1].get("Secret", "troupemq-users"))["credentials.xml"];
    assert!(
        users.matches("<user>").count() == 1 && !users.contains("PASSWORD_HASH"),
        "only the operator's own user: {users}"
    );
    assert!(manifests[2].find("PrometheusRule", "troupemq").is_some());
}

/// Renders each `helm install` and `helm upgrade` command with the values it sets.
#[test]
fn the_values_in_the_helm_commands_are_values_of_the_chart() {
    let Some(tools) = tools("guide's values") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let mut seen = 0;
    let directory = tempfile::tempdir().expect("a directory");
    let mut rendered = Vec::new();
    for line in commands() {
        let Some(arguments) = ["helm install ", "helm upgrade "]
            .iter()
            .find_map(|start| line.strip_prefix(start))
        else {
            continue;
        };
        seen += 1;
        let only_installed = [
            "--install",
            "--create-namespace",
            "--reset-then-reuse-values",
            "--force-conflicts",
        ];
        let words: Vec<&str> = arguments
            .split(' ')
            .filter(|word| !only_installed.contains(word))
            .collect();
        rendered.push(format!("helm template {} >/dev/null", words.join(" ")));
    }
    assert!(seen >= 6, "{seen}");
    let mut command = shell(&tools, directory.path());
    let script = rendered.join("\n");
    succeeded(
        &script,
        run(command.args(["-euo", "pipefail", "-c", &script]), WITHIN),
    );
}

/// For each `kubectl exec POD -- troupemq ..`, the subcommand and its options must exist.
#[test]
fn the_commands_in_pods_are_commands_of_the_program() {
    let _permit = acquire(Weight::Node);
    let mut seen = 0;
    for line in commands() {
        let Some((_, inside)) = line.split_once(" -- troupemq ") else {
            continue;
        };
        seen += 1;
        let inside = inside.split(['<', '>']).next().unwrap_or_default().trim();
        let mut command = Command::new(program());
        let finished = run(command.args(inside.split(' ')).arg("--help"), WITHIN);
        assert!(
            finished.code == Some(0) && finished.stdout.contains("Usage: troupemq"),
            "{line}: {finished:?}"
        );
        // `logins.rs` runs the commands that use the REST API, and `config` needs no node.
        if ["top", "role ", "user ", "config "]
            .iter()
            .any(|start| inside.starts_with(start))
        {
            continue;
        }
        // Without --help, the command must parse and then fail because no node is running.
        let directory = tempfile::tempdir().expect("a directory");
        let mut command = Command::new(program());
        let finished = run(
            command
                .args(inside.split(' '))
                .env(
                    "TROUPEMQ_URL",
                    format!("127.0.0.1:{}", crate::harness::ports::reserve()),
                )
                .current_dir(directory.path()),
            WITHIN,
        );
        let says = |text| finished.stderr.contains(text);
        assert!(
            says("./data") || says("no answer from"),
            "{line}: {finished:?}"
        );
    }
    assert!(seen >= 6, "{seen}");
}

#[test]
fn files_that_the_guide_names_are_there() {
    let guide = PAGES
        .map(|page| fs::read_to_string(repository().join(page)).expect("a page"))
        .concat();
    let words = guide.split(|c: char| c.is_whitespace() || "`(),;".contains(c));
    let named: Vec<&str> = words
        .filter(|word| {
            ["k8s/", "config/", "cluster-tests/"]
                .iter()
                .any(|start| word.starts_with(start))
        })
        .collect();
    assert!(named.len() >= 15, "{named:?}");
    for name in named {
        assert!(
            repository()
                .join(name.trim_end_matches(['.', ':']))
                .exists(),
            "{name}"
        );
    }
    let linked = guide
        .split("](")
        .skip(1)
        .filter_map(|rest| rest.split([')', '#']).next());
    for link in linked.filter(|link| !link.is_empty() && !link.starts_with("http")) {
        assert!(repository().join("docs").join(link).exists(), "{link}");
    }
}
