//! A Mosquitto process on loopback.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::harness::script::run;
use crate::harness::{SOON, ports, wait};

pub(crate) const PASSWORD: &str = "open-sesame-7";

pub(crate) struct Mosquitto {
    /// An anonymous listener for the test's clients.
    pub address: SocketAddr,
    home: TempDir,
    process: Option<Child>,
}

impl Mosquitto {
    /// `settings` may name the files `passwords`, with the user `bridge`, and `acl`, which has
    /// `acl` for that user.
    pub(crate) fn new(settings: &str, acl: &str) -> Self {
        let home = tempfile::tempdir().unwrap();
        let port = ports::reserve();
        let write = |name: &str, text: &str| fs::write(home.path().join(name), text).unwrap();
        write("passwords", &format!("bridge:{PASSWORD}\n"));
        assert_eq!(
            run(
                Command::new("mosquitto_passwd")
                    .arg("-U")
                    .arg(home.path().join("passwords")),
                SOON
            )
            .code,
            Some(0)
        );
        write(
            "acl",
            &format!("topic #\ntopic $SYS/#\nuser bridge\n{acl}\n"),
        );
        // As root, Mosquitto would otherwise change to a user who cannot read the directory.
        let common =
            "user root\nallow_anonymous true\nmax_queued_messages 1000000\nset_tcp_nodelay true";
        write(
            "mosquitto.conf",
            &format!("{common}\nlistener {port} 127.0.0.1\n{settings}\n"),
        );
        let mut mosquitto = Self {
            address: SocketAddr::from(([127, 0, 0, 1], port)),
            home,
            process: None,
        };
        mosquitto.start();
        mosquitto
    }

    pub(crate) fn port(&self) -> u16 {
        self.address.port()
    }

    pub(crate) fn start(&mut self) {
        let mut command = Command::new(
            Some("/usr/sbin/mosquitto")
                .filter(|path| Path::new(path).exists())
                .unwrap_or("mosquitto"),
        );
        let log = fs::File::create(self.home.path().join("log")).unwrap();
        command
            .args(["-c", "mosquitto.conf"])
            .current_dir(self.home.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        self.process = Some(
            command
                .spawn()
                .expect("mosquitto starts; run `make test-needs`"),
        );
        wait::until("Mosquitto runs", SOON, || {
            self.log()
                .contains(" running")
                .then(|| TcpStream::connect(self.address).ok())
                .flatten()
        });
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            _ = process.kill();
            _ = process.wait();
        }
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Mosquitto {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("---- mosquitto\n{}", self.log());
        }
    }
}
