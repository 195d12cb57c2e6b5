//! `troupemq start` without a file. Its ports are fixed, so it runs in a network namespace of its
//! own.

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};

use crate::cluster::faults::net::permitted;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::run;
use crate::harness::{SOON, program, skipped, wait};

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

#[test]
fn a_node_without_a_file_serves_the_console_and_the_commands_on_loopback() {
    if let Err(why) = permitted() {
        return skipped::leave_out(&format!("there are no network namespaces: {why}"));
    }
    let _permit = acquire(Weight::Node);
    let home = tempfile::tempdir().unwrap();
    let banner = home.path().join("banner");
    let mut start = Command::new("unshare");
    start
        .args([
            "--net",
            "sh",
            "-c",
            r#"PATH="$PATH:/usr/sbin" ip link set lo up && exec "$0" start"#,
        ])
        .arg(program());
    let node = Killed(
        start
            .current_dir(&home)
            .stdout(File::create(&banner).unwrap())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );
    let banner = wait::until("the banner", 3 * SOON, || {
        fs::read_to_string(&banner)
            .ok()
            .filter(|text| text.contains("Try:"))
    });
    assert!(
        banner.contains("Web console          http://127.0.0.1:8888/console/\n"),
        "{banner}"
    );
    let mut top = Command::new("nsenter");
    top.arg(format!("--net=/proc/{}/ns/net", node.0.id()))
        .arg(program())
        .args(["top", "--once"])
        .env_remove("TROUPEMQ_URL");
    let top = run(&mut top, SOON);
    assert!(top.stdout.contains("HEALTHY: The node is up."), "{top:?}");
}
