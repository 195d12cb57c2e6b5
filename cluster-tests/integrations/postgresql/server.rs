//! A real PostgreSQL server, and psql to read it back.

use std::fs::{self, File, Permissions};
use std::net::TcpStream;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;

use crate::harness::script::{self, Finished, interop_skipped};
use crate::harness::{ports, wait};

const START: Duration = Duration::from_secs(120);
/// How long a test waits for rows.
pub(crate) const STORED: Duration = Duration::from_secs(60);
/// The password of the role `broker`.
pub(crate) const PASSWORD: &str = "open-sesame-5432";
/// The server refuses to run as root.
const NOBODY: u32 = 65_534;
/// Without `fsync`, a commit still survives a crash of the server's processes.
const SETTINGS: [&str; 4] = [
    "listen_addresses=127.0.0.1",
    "fsync=off",
    "shared_buffers=16MB",
    "autovacuum=off",
];

/// It has the role `broker`, which logs in with SCRAM and may create tables.
pub(crate) struct Postgres {
    pub port: u16,
    /// Each is `name=value`, and applies from the next start.
    pub settings: Vec<String>,
    process: Option<Child>,
    programs: PathBuf,
    home: TempDir,
}

impl Postgres {
    /// `None` skips the test.
    pub(crate) fn ready() -> Option<Self> {
        if interop_skipped("postgresql") {
            return None;
        }
        let mut server = Self::without_data();
        let mut initdb = server.command("initdb");
        initdb.args([
            "--username=postgres",
            "--auth-local=trust",
            "--auth-host=scram-sha-256",
            "--encoding=UTF8",
            "--no-locale",
        ]);
        let finished = script::run(initdb.args(["--no-sync", "--wal-segsize=1"]), START);
        assert_eq!(finished.code, Some(0), "{}", finished.stderr);
        server.start();
        server.sql(&format!(
            "CREATE ROLE broker LOGIN PASSWORD '{PASSWORD}'; GRANT CREATE ON SCHEMA public TO broker"
        ));
        Some(server)
    }

    fn without_data() -> Self {
        let programs =
            programs().expect("no initdb: run `make test-needs` (or set TROUPEMQ_SKIP_INTEROP=1)");
        let home = tempfile::tempdir().unwrap();
        give_to_server(home.path());
        Self {
            port: ports::reserve(),
            settings: SETTINGS.map(String::from).into(),
            process: None,
            programs,
            home,
        }
    }

    /// Starts an asynchronous standby of this server.
    pub(crate) fn standby(&self) -> Self {
        let mut standby = Self::without_data();
        let mut copy = standby.command("pg_basebackup");
        copy.args([
            "--username=postgres",
            "--pgdata=data",
            "--write-recovery-conf",
            "--checkpoint=fast",
            "--no-sync",
        ]);
        let finished = script::run(
            copy.args(["-p", &self.port.to_string(), "-h"])
                .arg(self.home.path()),
            START,
        );
        assert_eq!(finished.code, Some(0), "{}", finished.stderr);
        standby.start();
        standby
    }

    /// Starts PgBouncer in transaction mode, with one connection to this server.
    pub(crate) fn pooler(&self) -> Pooler {
        let port = ports::reserve();
        let settings = format!(
            "[databases]\npostgres = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
             unix_socket_dir =\nauth_type = plain\nauth_file = users\npool_mode = transaction\ndefault_pool_size = 1\n",
            self.port
        );
        for (name, text) in [
            ("pool.ini", settings),
            ("users", format!("\"broker\" \"{PASSWORD}\"\n")),
        ] {
            fs::write(self.home.path().join(name), text).unwrap();
            give_to_server(&self.home.path().join(name));
        }
        let path = std::env::var("PATH").unwrap_or_default() + ":/usr/sbin";
        let program = std::env::split_paths(&path)
            .find_map(|folder| folder.join("pgbouncer").canonicalize().ok());
        let mut command = self.command(program.expect("no pgbouncer: run `make test-needs`"));
        let pooler = Pooler {
            url: url_of(port),
            process: command.args(["--quiet", "pool.ini"]).spawn().unwrap(),
        };
        wait::until("PgBouncer listens", STORED, || {
            TcpStream::connect(("127.0.0.1", port)).ok()
        });
        pooler
    }

    /// Runs a query as another client of a pooler.
    pub(crate) fn sql_through(&self, pooler: &Pooler, query: &str) -> String {
        let finished = script::run(
            self.command("psql")
                .args(["-XAtq", "-c", query, &pooler.url]),
            STORED,
        );
        finished.stdout + &finished.stderr
    }

    pub(crate) fn url(&self) -> String {
        url_of(self.port)
    }

    pub(crate) fn start(&mut self) {
        let log = self.home.path().join("postgres.log");
        let mut command = self.command("postgres");
        command
            .args(["-p", &self.port.to_string(), "-k"])
            .arg(self.home.path());
        command.args(self.settings.iter().map(|setting| format!("--{setting}")));
        let mut process = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        let process_id = process.id().to_string();
        let mut has_ended = false;
        // This is what pg_ctl waits for.
        let state = self.home.path().join("data/postmaster.pid");
        let is_ready = || {
            fs::read_to_string(&state)
                .is_ok_and(|text| text.starts_with(&process_id) && text.contains("\nready"))
        };
        wait::until("PostgreSQL is ready", START, || {
            has_ended = process.try_wait().unwrap().is_some();
            (has_ended || is_ready()).then_some(())
        });
        assert!(
            !has_ended,
            "PostgreSQL ended: {}",
            fs::read_to_string(&log).unwrap_or_default()
        );
        self.process = Some(process);
    }

    /// An immediate shutdown. The next start recovers as after a crash.
    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            _ = kill_process(Pid::from_child(&process), Signal::QUIT);
            _ = process.wait();
        }
    }

    /// Restarts the server, which then accepts only TLS. `pem` has the certificate and its key.
    pub(crate) fn require_tls(&mut self, pem: &str) {
        self.offer_tls(pem, "hostssl");
    }

    /// `admitted` is a connection type of `pg_hba.conf`.
    pub(crate) fn offer_tls(&mut self, pem: &str, admitted: &str) {
        self.kill();
        let file = self.home.path().join("server.pem");
        fs::write(&file, pem).unwrap();
        fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
        give_to_server(&file);
        let access =
            format!("local all all trust\n{admitted} all all 127.0.0.1/32 scram-sha-256\n");
        fs::write(self.home.path().join("data/pg_hba.conf"), access).unwrap();
        let file = file.display();
        self.settings.extend([
            "ssl=on".to_owned(),
            format!("ssl_cert_file={file}"),
            format!("ssl_key_file={file}"),
        ]);
        self.start();
    }

    /// Runs statements as the superuser. Returns one line for each row, with `|` between the
    /// values.
    #[track_caller]
    pub(crate) fn sql(&self, statements: &str) -> Vec<String> {
        let finished = self.psql(statements);
        assert_eq!(finished.code, Some(0), "{statements}: {}", finished.stderr);
        finished.stdout.lines().map(str::to_owned).collect()
    }

    /// Waits until a query succeeds and has at least `count` rows. Returns all of them.
    #[track_caller]
    pub(crate) fn rows(&self, query: &str, count: usize) -> Vec<String> {
        wait::until(&format!("{count} rows of {query}"), STORED, || {
            let finished = self.psql(query);
            let rows: Vec<String> = finished.stdout.lines().map(str::to_owned).collect();
            (finished.code == Some(0) && rows.len() >= count).then_some(rows)
        })
    }

    /// The text payloads of a default table, in the order of insertion.
    #[track_caller]
    pub(crate) fn payloads(&self, table: &str, count: usize) -> Vec<String> {
        self.rows(
            &format!("SELECT convert_from(payload, 'UTF8') FROM {table} ORDER BY id"),
            count,
        )
    }

    /// Waits until a connection of the broker waits for a lock.
    #[track_caller]
    pub(crate) fn wait_for_blocked_sink(&self) {
        self.rows(
            "SELECT pid FROM pg_stat_activity WHERE application_name = 'troupemq' AND wait_event_type = 'Lock'",
            1,
        );
    }

    fn psql(&self, statements: &str) -> Finished {
        let mut psql = self.command("psql");
        psql.env("PGCLIENTENCODING", "UTF8")
            .env("PGOPTIONS", "-c synchronous_commit=on -c TimeZone=UTC");
        psql.args([
            "--no-psqlrc",
            "--quiet",
            "--no-align",
            "--tuples-only",
            "--pset=null=NULL",
            "--username=postgres",
        ]);
        script::run(
            psql.args(["-p", &self.port.to_string(), "-c", statements, "-h"])
                .arg(self.home.path()),
            STORED,
        )
    }

    fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command
            .env_clear()
            .env("LC_ALL", "C")
            .env("PGDATA", self.home.path().join("data"))
            .current_dir(self.home.path());
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }
}

pub(crate) struct Pooler {
    pub url: String,
    process: Child,
}

impl Drop for Pooler {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The URL for the role `broker` at a local port.
pub(crate) fn url_of(port: u16) -> String {
    format!("postgresql://broker:{PASSWORD}@127.0.0.1:{port}/postgres")
}

fn give_to_server(path: &Path) {
    if geteuid().is_root() {
        chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
    }
}

/// The folder of the `initdb` on the PATH, or else of Debian's newest version.
fn programs() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .flatten();
    let mut debian: Vec<PathBuf> = versions.map(|version| version.path().join("bin")).collect();
    debian.sort();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut folders = std::env::split_paths(&path).chain(debian.into_iter().rev());
    folders.find_map(|folder| {
        Some(
            folder
                .join("initdb")
                .canonicalize()
                .ok()?
                .parent()?
                .to_owned(),
        )
    })
}
