//! A real MongoDB server, and pymongo to read it back.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::script::{interop_skipped, python};
use crate::harness::{ports, repository, wait};

const START: Duration = Duration::from_secs(120);
/// How long a test waits for documents.
pub(crate) const STORED: Duration = Duration::from_secs(60);

/// A process that is killed when this is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

struct Own {
    process: Option<Process>,
    program: PathBuf,
    port: u16,
    arguments: Vec<String>,
    home: TempDir,
}

pub(crate) struct Mongo {
    pub uri: String,
    /// A name that is unique to the test.
    pub database: String,
    shell: Option<(Process, BufReader<ChildStdout>)>,
    own: Option<Own>,
}

impl Mongo {
    /// The server that `TROUPEMQ_TEST_MONGODB_URI` names, or else a new one. `None` skips the test.
    pub(crate) fn any() -> Option<Self> {
        match std::env::var("TROUPEMQ_TEST_MONGODB_URI") {
            Ok(uri) if !uri.is_empty() && !interop_skipped("mongodb") => Some(Self::at(uri, None)),
            _ => Self::own(&[]),
        }
    }

    /// A new server with further arguments, which the test may kill. `None` skips the test.
    pub(crate) fn own(arguments: &[&str]) -> Option<Self> {
        if interop_skipped("mongodb") {
            return None;
        }
        let Some(program) = mongod() else {
            assert!(
                std::env::var_os("CI").is_none(),
                "no mongod: run `make test-needs`, or set TROUPEMQ_MONGOD"
            );
            eprintln!(
                "skipped: this test starts mongod; run `make test-needs`, or set TROUPEMQ_MONGOD"
            );
            return None;
        };
        let port = ports::reserve();
        let home = tempfile::tempdir().unwrap();
        let own = Own {
            process: None,
            program,
            port,
            arguments: arguments.iter().map(ToString::to_string).collect(),
            home,
        };
        let mut mongo = Self::at(
            format!("mongodb://127.0.0.1:{port}/?directConnection=true"),
            Some(own),
        );
        mongo.start();
        Some(mongo)
    }

    /// A replica set of one member.
    pub(crate) fn replica_set() -> Option<Self> {
        let mut mongo = Self::own(&["--replSet", "one"])?;
        let member = format!("{{'_id': 0, 'host': '127.0.0.1:{}'}}", mongo.port());
        mongo.eval(&format!(
            "client.admin.command('replSetInitiate', {{'_id': 'one', 'members': [{member}]}})"
        ));
        wait::until("the member is primary", START, || {
            (mongo.eval("client.admin.command('hello')['isWritablePrimary']") == true).then_some(())
        });
        Some(mongo)
    }

    fn at(uri: String, own: Option<Own>) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let database = format!(
            "troupemq_{}_{}",
            std::process::id(),
            COUNT.fetch_add(1, Ordering::Relaxed)
        );
        Self {
            uri,
            database,
            shell: None,
            own,
        }
    }

    pub(crate) fn port(&self) -> u16 {
        self.own.as_ref().unwrap().port
    }

    pub(crate) fn start(&mut self) {
        let own = self.own.as_mut().unwrap();
        let log = own.home.path().join("mongod.log");
        let mut command = Command::new(&own.program);
        command.args([
            "--bind_ip",
            "127.0.0.1",
            "--port",
            &own.port.to_string(),
            "--nounixsocket",
            "--wiredTigerCacheSizeGB",
            "0.25",
        ]);
        command.args([
            "--setParameter",
            "enableTestCommands=1",
            "--setParameter",
            "diagnosticDataCollectionEnabled=false",
        ]);
        command
            .arg("--dbpath")
            .arg(own.home.path())
            .arg("--logpath")
            .arg(&log)
            .arg("--logappend")
            .args(&own.arguments);
        let process = own.process.insert(Process(
            command
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .spawn()
                .unwrap(),
        ));
        wait::until("mongod listens", START, || {
            assert!(
                process.0.try_wait().unwrap().is_none(),
                "mongod ended: {}",
                std::fs::read_to_string(&log).unwrap_or_default()
            );
            TcpStream::connect(("127.0.0.1", own.port)).ok()
        });
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.own.as_mut().unwrap().process = None;
        self.shell = None;
    }

    /// Makes pymongo, and configurations made from now on, use another URI.
    pub(crate) fn use_uri(&mut self, uri: String) {
        self.uri = uri;
        self.shell = None;
    }

    /// Evaluates a Python expression, in which `db` is the test's database. See `shell.py`.
    pub(crate) fn eval(&mut self, expression: &str) -> Value {
        let (process, output) = self.shell.get_or_insert_with(|| {
            let mut command = Command::new(python());
            command
                .arg(repository().join("cluster-tests/integrations/mongodb/shell.py"))
                .args([&self.uri, &self.database]);
            let mut child = command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap();
            let output = BufReader::new(child.stdout.take().unwrap());
            (Process(child), output)
        });
        writeln!(process.0.stdin.as_ref().unwrap(), "{expression}").unwrap();
        let mut line = String::new();
        output.read_line(&mut line).unwrap();
        let mut answer: Value = serde_json::from_str(&line).expect("pymongo answers");
        assert!(
            answer["error"].is_null(),
            "{expression}: {}",
            answer["error"]
        );
        answer["result"].take()
    }

    pub(crate) fn count(&mut self, collection: &str) -> u64 {
        self.eval(&format!("db['{collection}'].count_documents({{}})"))
            .as_u64()
            .unwrap()
    }

    /// Waits for `count` documents, and returns all as canonical Extended JSON, in order of
    /// reception.
    #[track_caller]
    pub(crate) fn documents(&mut self, collection: &str, count: u64) -> Vec<Value> {
        wait::until(
            &format!("{collection} has {count} documents"),
            STORED,
            || (self.count(collection) >= count).then_some(()),
        );
        let text = self.eval(&format!(
            "typed(list(db['{collection}'].find().sort(['receivedAt', 'receivedAtNanos'])))"
        ));
        let documents: Vec<Value> = serde_json::from_str(text.as_str().unwrap()).unwrap();
        assert_eq!(
            documents.len() as u64,
            count,
            "{:.2000}",
            format!("{documents:?}")
        );
        documents
    }

    /// The text payloads of [`Self::documents`].
    #[track_caller]
    pub(crate) fn payloads(&mut self, collection: &str, count: u64) -> Vec<String> {
        self.documents(collection, count)
            .iter()
            .map(|document| document["payload"].as_str().unwrap().to_owned())
            .collect()
    }

    /// A `<mongodb>` section with these (filter, collection) entries and further elements.
    pub(crate) fn section(&self, sinks: &[(&str, &str)], more: &str) -> String {
        let database = &self.database;
        let sink = |(topic, collection): &(&str, &str)| {
            format!(
                "<mongo-sink><topic>{topic}</topic><database>{database}</database><collection>{collection}</collection></mongo-sink>"
            )
        };
        let drain = "<drain><flush-interval-ms>10</flush-interval-ms><retry-delay-ms>20</retry-delay-ms></drain>";
        let uri = self.uri.replace('&', "&amp;");
        let sinks = sinks.iter().map(sink).collect::<String>();
        format!(
            "<mongodb><uri>{uri}</uri>{sinks}{more}{}</mongodb>",
            if more.contains("<drain>") { "" } else { drain }
        )
    }
}

impl Drop for Mongo {
    fn drop(&mut self) {
        if self.own.is_none() && !std::thread::panicking() {
            self.eval("client.drop_database(db)");
        }
    }
}

fn mongod() -> Option<PathBuf> {
    let on_path = std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|folder| folder.join("mongod"))
        .collect::<Vec<_>>();
    let named = std::env::var_os("TROUPEMQ_MONGOD")
        .filter(|path| !path.is_empty())
        .map(PathBuf::from);
    named.or_else(|| {
        [repository().join(".peers/mongodb/bin/mongod")]
            .into_iter()
            .chain(on_path)
            .find(|path| path.is_file())
    })
}
