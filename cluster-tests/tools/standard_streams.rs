//! `-` in place of a file, which is the only way in and out of a container without a shell.

use std::process::Command;

use tempfile::TempDir;

use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{Finished, run};
use crate::harness::{SOON, program};
use crate::mqtt::transports::pki::Pki;

/// A shell in an empty folder. `troupemq` is the program, and `remote` adds the node's socket.
struct Shell {
    folder: TempDir,
    data: Option<std::path::PathBuf>,
}

impl Shell {
    fn new(node: Option<&Node>) -> Self {
        Self {
            folder: tempfile::tempdir().unwrap(),
            data: node.map(Node::data),
        }
    }

    fn attempt(&self, script: &str) -> Finished {
        let functions =
            r#"troupemq() { "$TROUPEMQ" "$@"; }; remote() { troupemq "$@" --data "$DATA"; }"#;
        let mut command = Command::new("bash");
        command
            .args(["-eo", "pipefail", "-c", &format!("{functions}; {script}")])
            .env("TROUPEMQ", program())
            .env("DATA", self.data.clone().unwrap_or_default())
            .current_dir(self.folder.path());
        let finished = run(&mut command, SOON);
        assert!(!self.folder.path().join("-").exists(), "{script}");
        finished
    }

    #[track_caller]
    fn prints(&self, script: &str, text: &str) -> Finished {
        let finished = self.attempt(script);
        assert!(
            finished.code == Some(0) && finished.stdout.contains(text),
            "{script}: {finished:?}"
        );
        finished
    }

    #[track_caller]
    fn fails(&self, script: &str, code: i32, text: &str) {
        let finished = self.attempt(script);
        assert!(
            finished.code == Some(code) && finished.stderr.contains(text),
            "{script}: {finished:?}"
        );
    }
}

#[test]
fn passwords_backups_and_archives_pass_through_pipes() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        more: "<security><authentication><built-in/></authentication></security>".to_owned(),
        ..Config::default()
    });
    let shell = Shell::new(Some(&node));
    shell.prints(
        r##"echo '{"permissions": [{"topic": "#"}]}' | remote role set device --file -"##,
        "device",
    );
    let imported = shell.prints(
        r"printf 'username\ncar-1\ncar-2\n' | remote user import - --role device --generate-passwords - | tee logins.csv",
        "username,password\ncar-1,",
    );
    assert_eq!(imported.stdout.lines().count(), 3, "{imported:?}");
    assert!(
        imported.stderr.contains("imported users: 2"),
        "{imported:?}"
    );
    let connect = format!(
        "troupemq bench connect {} --clients 2 --hold 0",
        node.mqtt()
    );
    shell.prints(
        &format!(
            "cat logins.csv | {connect} --logins - --json - | troupemq bench report - --html -"
        ),
        "</html>",
    );
    shell.prints(
        &format!("sed -n 's/^car-1,//p' logins.csv | {connect} --user car-1 --password-file -"),
        "connect",
    );
    // Passwords that nobody has received must not take effect.
    shell.fails(
        r"printf 'username\ncar-3\n' | remote user import - --generate-passwords - >/dev/full",
        1,
        "nothing was imported",
    );
    shell.fails("remote user show car-3", 1, "car-3");

    let created = shell.prints("remote backup create --output - --json | cat >backup", "");
    let created: serde_json::Value = serde_json::from_str(&created.stderr).unwrap();
    let id = created["backup"]["id"].as_str().unwrap();
    shell.prints(
        &format!("remote backup download {id} --output - | cmp - backup"),
        "",
    );
    shell.fails(
        &format!("remote backup download {id} --output - >/dev/full"),
        1,
        "cannot download",
    );
    shell.prints("remote user delete car-2", "deleted");
    shell.fails("head -c -9 backup | remote backup restore -", 1, "backup");
    shell.prints(
        "cat backup | remote backup restore - --with-access",
        "car-2",
    );

    shell.prints(
        "remote diagnostics create --output - >archive; head -c 2 archive; ! grep -a 'created archive' archive",
        "PK",
    );
    shell.prints(
        "remote trace start all >/dev/null; remote trace download all --output - >trace; head -c 2 trace",
        "PK",
    );
    let pki = Pki::new();
    let certificate = pki.path().join("server.pem");
    shell.prints(
        &format!("remote certificate revoke - <{}", certificate.display()),
        "revoked",
    );
}

#[test]
fn configurations_and_certificates_are_read_from_standard_input() {
    let shell = Shell::new(None);
    let config = |size: &str| {
        format!(
            "echo '<hivemq><security><allow-anonymous><enabled>true</enabled></allow-anonymous></security><mqtt><queued-messages><max-queue-size>{size}</max-queue-size></queued-messages></mqtt></hivemq>'"
        )
    };
    shell.prints(&format!("{} | troupemq config check -", config("77")), "77");
    shell.fails(
        &format!("{} | troupemq config check -", config("many")),
        2,
        "max-queue-size",
    );
    shell.fails("troupemq start --config -", 2, "name a file");
    shell.prints(
        r"printf 'listener 1884 127.0.0.1\nallow_anonymous true\n' | troupemq config import -; cat troupemq-config/conf/config.xml",
        "<port>1884</port>",
    );
    // One stream holds the certificate and its key. The run gets as far as connecting.
    let pki = Pki::new();
    let port = crate::harness::ports::reserve();
    let connect = format!(
        "troupemq bench connect 127.0.0.1:{port} --clients 1 --hold 0 --tls --insecure --cert - --key -"
    );
    shell.fails(&format!("echo | {connect}"), 2, "no PEM certificate");
    let server = pki.path().join("server.pem");
    let finished = shell.attempt(&format!("cat {} | {connect}", server.display()));
    assert_eq!(finished.code, Some(1), "{finished:?}");
}
