//! A folder with a user's files, and the programs that run in it.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::harness::script::{Finished, run};
use crate::harness::{SOON, program, wait};

/// The time limit for a program to start or finish on a busy machine.
const WITHIN: Duration = Duration::from_secs(60);

pub(crate) struct Site(TempDir);

impl Site {
    pub(crate) fn new() -> Self {
        Self(
            tempfile::Builder::new()
                .prefix("troupemq-")
                .tempdir()
                .expect("a temporary directory"),
        )
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn put(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        fs::write(path, content).expect("written");
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("a text file")
    }

    /// Returns the node's event log so far. The node creates the file with the first event.
    pub(crate) fn event_log(&self) -> String {
        fs::read_to_string(self.path("data/log/event.log")).unwrap_or_default()
    }

    /// Writes `conf/config.xml`.
    pub(crate) fn configure(&self, listeners: &str, more: &str) {
        self.put(
            "conf/config.xml",
            format!("<hivemq>\n<listeners>\n{listeners}\n</listeners>\n{more}</hivemq>\n"),
        );
    }

    /// Runs shell commands in the folder. `troupemq` is the program under test.
    pub(crate) fn try_shell(&self, script: &str) -> Finished {
        run(&mut self.command(script), WITHIN)
    }

    #[track_caller]
    pub(crate) fn shell(&self, script: &str) -> Finished {
        let finished = self.try_shell(script);
        assert_eq!(finished.code, Some(0), "{script}: {finished:?}");
        finished
    }

    pub(crate) fn check(&self) -> Finished {
        self.try_shell("troupemq config check conf/config.xml")
    }

    /// Creates `ca.crt`, and `server.pem` with an RSA key for `localhost`.
    pub(crate) fn make_server_keys(&self) {
        self.self_signed("ca");
        self.shell(
            "openssl req -newkey rsa:2048 -nodes -subj /CN=localhost -keyout server.key -out server.csr
             echo subjectAltName=DNS:localhost > server.ext
             openssl x509 -req -in server.csr -CA ca.crt -CAkey ca.key -CAcreateserial -extfile server.ext -out server.crt
             cat server.crt server.key > server.pem",
        );
    }

    /// Creates the folder `fleet`, which `fleet.sh` describes.
    pub(crate) fn make_fleet(&self) {
        self.shell(include_str!("fleet.sh"));
    }

    /// Returns those devices of `fleet.sh` that can publish, separated by spaces.
    pub(crate) fn admitted(&self, port: u16, devices: &[&str]) -> String {
        let publishes = |name: &&str| {
            let identity = format!("--cert fleet/{name}.crt --key fleet/{name}.key");
            self.try_shell(&format!(
                "mosquitto_pub -h localhost -p {port} --cafile ca.crt {identity} -t a -m m -q 1"
            ))
            .code
                == Some(0)
        };
        devices
            .iter()
            .copied()
            .filter(publishes)
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Creates `NAME.crt` and `NAME.key`, with `CA:TRUE`.
    pub(crate) fn self_signed(&self, name: &str) {
        self.shell(&format!(
            "openssl req -x509 {EC_KEY} -subj /CN={name} -keyout {name}.key -out {name}.crt -addext basicConstraints=critical,CA:TRUE"
        ));
    }

    /// Creates `NAME.key` and an X.509 version 1 certificate `NAME.crt`.
    pub(crate) fn version_1(&self, name: &str, issuer: &str) {
        self.version_1_by("openssl", name, issuer);
    }

    /// The same, expired a day ago. OpenSSL 3.0.20 refuses a negative number of days.
    pub(crate) fn expired_version_1(&self, name: &str, issuer: &str) {
        self.version_1_by("faketime -f -31d openssl", name, issuer);
    }

    fn version_1_by(&self, openssl: &str, name: &str, issuer: &str) {
        // OpenSSL 3.2 and later make version 1 only on request.
        self.shell(&format!(
            "openssl req {EC_KEY} -subj /CN={name} -keyout {name}.key -out {name}.csr
             {openssl} x509 -req -in {name}.csr -CA {issuer}.crt -CAkey {issuer}.key -CAcreateserial -days 30 -out {name}.crt
             openssl x509 -in {name}.crt -noout -text | grep -q 'Version: 1' ||
               {openssl} req -x509v1 -config /dev/null -in {name}.csr -CA {issuer}.crt -CAkey {issuer}.key -days 30 -out {name}.crt"
        ));
    }

    /// Starts a node with this file and waits until it is ready.
    pub(crate) fn start_node(&self, config: &str) -> Daemon {
        self.start_until_logged(
            "node",
            &format!("\"$TROUPEMQ\" start --config {config} --data data"),
            "started in",
        )
    }

    /// Starts a server and waits until its log has the text.
    pub(crate) fn start_until_logged(&self, name: &str, command: &str, text: &str) -> Daemon {
        let mut server = self.spawn(name, command);
        wait::until(&format!("{name} is ready"), WITHIN, || {
            server.running_log().contains(text).then_some(())
        });
        server
    }

    /// Starts a server and waits until it accepts connections on the port.
    pub(crate) fn start_server(&self, name: &str, command: &str, port: u16) -> Daemon {
        let mut server = self.spawn(name, command);
        wait::until(&format!("{name} listens"), SOON, || {
            server.running_log();
            TcpStream::connect(local(port)).ok()
        });
        server
    }

    fn spawn(&self, name: &str, command: &str) -> Daemon {
        let log = self.path(&format!("{name}.log"));
        let file = File::create(&log).expect("a log file");
        let mut command = self.command(&format!("exec {command}"));
        command
            .stdin(Stdio::null())
            .stdout(file.try_clone().expect("cloned"))
            .stderr(file);
        Daemon {
            child: command.spawn().expect("a shell"),
            log,
        }
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        let script =
            format!("PATH=$PATH:/usr/sbin; troupemq() {{ \"$TROUPEMQ\" \"$@\"; }}\n{script}");
        command
            .args(["-ec", &script])
            .env("TROUPEMQ", program())
            .current_dir(self.0.path());
        command
    }
}

const EC_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// A server process. It is killed on drop.
pub(crate) struct Daemon {
    child: Child,
    log: PathBuf,
}

impl Daemon {
    /// Returns standard output and standard error so far.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    fn running_log(&mut self) -> String {
        assert!(
            self.child.try_wait().expect("a status").is_none(),
            "{} ended: {}",
            self.log.display(),
            self.log()
        );
        self.log()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("--- {}\n{}", self.log.display(), self.log());
        }
    }
}

pub(crate) fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Returns a listener element on loopback.
pub(crate) fn listener(kind: &str, port: u16, more: &str) -> String {
    format!("<{kind}><port>{port}</port><bind-address>127.0.0.1</bind-address>{more}</{kind}>")
}

/// Returns a TLS listener with `server.pem`, which is in the home folder.
pub(crate) fn tls_listener(port: u16, more: &str) -> String {
    listener(
        "tls-tcp-listener",
        port,
        &format!("<tls><keystore><path>server.pem</path></keystore>{more}</tls>"),
    )
}

/// Asserts the exit status, and that standard error contains each text.
#[track_caller]
pub(crate) fn assert_says(finished: &Finished, code: i32, texts: &[&str]) {
    assert!(
        finished.code == Some(code) && texts.iter().all(|text| finished.stderr.contains(text)),
        "{texts:?}: {finished:?}"
    );
}
