//! Runs the examples in `config/examples` with real clients. Each test starts a node from the
//! example's files and prints what the analyst sees (`-- --nocapture`). `failover` and the modules
//! `cluster_*` run the pages of the manual that need a cluster.

mod cluster_backends;
mod cluster_growth;
mod cluster_reconnects;
mod emqx;
mod failover;
mod fleet;
mod kit;
mod machinery;
mod smart_car;
mod smart_device;

use std::process::Command;
use std::time::Duration;

use crate::harness::program;
use crate::harness::script::run;

const EXAMPLES: [&str; 4] = ["connected-machinery", "fleet", "smart-car", "smart-device"];

/// Creates the required files first, with `certificate.sh` or otherwise.
#[test]
fn every_example_passes_the_check_without_a_warning() {
    let there = std::fs::read_dir(kit::examples())
        .expect("examples")
        .filter_map(|entry| {
            let entry = entry.expect("an entry");
            // The other folders belong to optional features, whose own tests run them.
            entry
                .path()
                .join("conf/declared-shared-subscriptions.xml")
                .is_file()
                .then(|| entry.file_name().into_string().expect("a name"))
        });
    let mut there: Vec<String> = there.collect();
    there.sort();
    assert_eq!(there, EXAMPLES);
    for name in EXAMPLES {
        let files = kit::Files::copy(name);
        let config = files.conf().join("config.xml");
        let finished = run(
            Command::new(program())
                .args(["config", "check"])
                .arg(&config),
            Duration::from_secs(30),
        );
        assert_eq!(
            (finished.code, finished.stderr.as_str()),
            (Some(0), ""),
            "{name}"
        );
        for in_force in ["credentials.xml", "$share/"] {
            assert!(
                finished.stdout.contains(in_force),
                "{name}: no {in_force} in {}",
                finished.stdout
            );
        }
        assert!(
            files.path().join("README.md").is_file(),
            "{name} tells its story"
        );
    }
}

#[test]
fn the_examples_of_optional_features_pass_the_check() {
    let files = kit::Files::copy_all();
    let entries = std::fs::read_dir(files.path())
        .expect("examples")
        .map(|entry| entry.expect("an entry").path());
    let mut checked = 0;
    for path in entries.filter(|path| !EXAMPLES.iter().any(|name| path.ends_with(name))) {
        let candidates = [path.join("conf/config.xml"), path.join("config.xml"), path];
        let Some(config) = candidates
            .iter()
            .find(|path| path.is_file() && path.extension().is_some_and(|end| end == "xml"))
        else {
            continue;
        };
        let mut command = Command::new(program());
        command.args(["config", "check"]).arg(config).envs([
            ("BACKEND_TOKEN", "only-for-this-test"),
            ("MONGODB_URI", "mongodb://127.0.0.1"),
            ("POSTGRESQL_URL", "postgresql://broker@127.0.0.1/iot"),
            ("WEBHOOK_URL", "http://127.0.0.1/events"),
            (
                "WEBHOOK_SECRET",
                "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=",
            ),
        ]);
        let finished = run(&mut command, Duration::from_secs(30));
        assert_eq!(
            finished.code,
            Some(0),
            "{}: {}",
            config.display(),
            finished.stderr
        );
        checked += 1;
    }
    assert_eq!(checked, 12);
}
