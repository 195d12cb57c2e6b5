//! The manual's way to S3 and back, with rclone, and SeaweedFS as the server.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::harness::script::{self, Running};
use crate::harness::{ports, program, repository, wait};

const WITHIN: Duration = Duration::from_secs(90);

/// Runs a script with `troupemq`, `rclone` and `weed` on its `PATH`, and without the user's
/// settings.
fn shell(folder: &Path, script: &str) -> Command {
    let mut path: Vec<PathBuf> = vec![program().parent().unwrap().to_owned()];
    path.extend([".peers/rclone/bin", ".peers/seaweedfs/bin"].map(|peer| repository().join(peer)));
    path.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap()));
    let mut command = Command::new("bash");
    command.args(["-ec", script]).current_dir(folder);
    command
        .env_clear()
        .env("HOME", folder)
        .env("PATH", std::env::join_paths(path).unwrap());
    command
}

/// Starts the server, and configures it as rclone's remote `s3`.
fn start_server(folder: &Path) -> Running {
    let port = ports::reserve();
    let mut server = format!(
        "AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret exec weed -logtostderr server >weed.log 2>&1 -dir . -ip 127.0.0.1 \
         -master.peers none -master.telemetry=false -volume.max 20 -volume.minFreeSpace 0 -filer.localSocket filer.sock \
         -s3 -s3.localSocket s3.sock -s3.port.iceberg 0 -s3.port {port} -s3.port.grpc {}",
        ports::reserve()
    );
    for part in ["master", "volume", "filer"] {
        server += &format!(
            " -{part}.port {} -{part}.port.grpc {}",
            ports::reserve(),
            ports::reserve()
        );
    }
    let running = script::start(&mut shell(folder, &server));
    let remote =
        "[s3]\ntype = s3\nprovider = SeaweedFS\naccess_key_id = key\nsecret_access_key = secret";
    std::fs::write(
        folder.join(".rclone.conf"),
        format!("{remote}\nendpoint = http://127.0.0.1:{port}\n"),
    )
    .unwrap();
    wait::until("the S3 server listens", WITHIN, || {
        TcpStream::connect(("127.0.0.1", port)).ok()
    });
    running
}

mod slow {
    use super::{WITHIN, shell, start_server};
    use crate::admin::backup::api::{self, lone_node};
    use crate::admin::backup::scheduled::completed;
    use crate::admin::backup::{leave_subscribed, resume, texts};
    use crate::harness::node::Node;
    use crate::harness::permit::{Weight, acquire};
    use crate::harness::{SOON, repository, script, skipped, wait};
    use crate::integrations::mongodb::{numbers, publish_all};

    #[tokio::test]
    async fn a_new_cluster_is_restored_from_a_scheduled_backup_in_s3() {
        let _permit = acquire(Weight::Cluster);
        let folder = tempfile::tempdir().unwrap();
        if script::run(&mut shell(folder.path(), "type rclone weed"), SOON).code != Some(0) {
            return skipped::leave_out(
                "rclone or SeaweedFS is missing; `make test-slow` installs them",
            );
        }
        let _server = start_server(folder.path());
        std::os::unix::fs::symlink(repository().join("config"), folder.path().join("config"))
            .unwrap();
        let manual = std::fs::read_to_string(repository().join("docs/backup.md")).unwrap();
        let mut blocks = manual
            .split("```")
            .filter_map(|block| block.strip_prefix("sh\n"))
            .filter(|block| block.contains("s3:"));
        let run = |node: &Node, commands: &str| {
            let url = format!("http://127.0.0.1:{}", api::port_of(node));
            let finished = script::run(
                shell(folder.path(), commands).env("TROUPEMQ_URL", url),
                WITHIN,
            );
            assert_eq!(finished.code, Some(0), "{finished:?}");
            finished.stdout
        };

        let mut old = lone_node(|_| {});
        leave_subscribed(old.mqtt(), "device", "t").await;
        publish_all(&old, "t", numbers(0..3)).await;
        old.stop();
        old.config.more += "<scheduled-backups/>";
        old.start();
        let backup = wait::until("the scheduled backup", SOON, || completed(&old).pop());
        let id = api::id_of(&backup);
        let copy = blocks.next().unwrap();
        assert!(run(&old, copy).contains(id));
        assert!(!run(&old, copy).contains(id), "a file is copied once");
        drop(old);

        let new = lone_node(|_| {});
        run(
            &new,
            &blocks
                .next()
                .unwrap()
                .replace("20260301-020000-scheduled", id),
        );
        assert_eq!(
            texts(&mut resume(new.mqtt(), "device").await, 3).await,
            ["0", "1", "2"]
        );
    }
}
