//! Connect storms over TLS: with a password for each client, and with tickets of another node.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use parking_lot::Mutex;
use tempfile::TempDir;

use super::figure::{self, Round};
use super::loads;
use super::watch::Stage;
use crate::Failure;
use crate::common::environment::Program;
use crate::common::keystore;
use crate::common::nodes::{Shape, Trio, free_address};
use crate::common::process::output;

const GENERATE: &str = "--generate-passwords";
const LOGINS: &str = "logins.csv";
const BUILT_IN_USERS: &str = "<security><authentication><built-in/></authentication></security>";

/// The last file of generated passwords. A base that cannot generate any imports this one.
static GENERATED: Mutex<Option<Vec<u8>>> = Mutex::new(None);

#[derive(Clone, Copy)]
pub enum Tls {
    /// An ECDSA key, and built-in users.
    Passwords,
    /// An RSA key, and TLS between the nodes, without which they share no ticket keys.
    Tickets,
}

impl Tls {
    /// Starts the nodes. The directory has their keys, and must outlive them.
    pub fn start(
        self,
        program: &Program,
        shape: Shape<'_>,
        clients: usize,
    ) -> Result<(Trio, TempDir), Failure> {
        let files = TempDir::new()?;
        let ecdsa = keystore::ecdsa(files.path())?;
        let trio = match self {
            Self::Passwords => {
                let rest_api = free_address()?;
                let more = format!("{}{BUILT_IN_USERS}", shape.more);
                let shape = Shape {
                    keystore: Some(&ecdsa),
                    rest_port: Some(rest_api.port()),
                    more: &more,
                    ..shape
                };
                let trio = Trio::start_as(program, &shape)?;
                add_users(program, rest_api, files.path(), clients)?;
                trio
            }
            Self::Tickets => {
                let rsa = keystore::rsa(files.path())?;
                let shape = Shape {
                    keystore: Some(&rsa),
                    peer_keystore: Some(&ecdsa),
                    ..shape
                };
                Trio::start_as(program, &shape)?
            }
        };
        Ok((trio, files))
    }
}

pub fn passwords(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let files = stage.files.as_ref().ok_or("the scene needs users")?;
    let logins = files.path().join(LOGINS);
    storm(stage, &[&format!("--logins={}", logins.display())])
}

pub fn tickets(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    storm(stage, &["--tls-resume", "--tls-other-server"])
}

fn storm(stage: &mut Stage<'_>, options: &[&str]) -> Result<Round, Failure> {
    let all = ["--tls", "--insecure"].iter().chain(options);
    stage.options = all.map(ToString::to_string).collect();
    let mut round = loads::connects(stage, stage.settings.tls_clients, stage.settings.handshakes)?;
    // The clients reuse the memory of the import, or of the connections that fetched the tickets.
    round
        .values
        .retain(|(kind, _)| *kind != figure::CONNECTION_MEMORY);
    Ok(round)
}

/// Each client has its own user, so that no login finds its password already verified.
fn add_users(
    program: &Program,
    rest_api: SocketAddr,
    directory: &Path,
    count: usize,
) -> Result<(), Failure> {
    let program = program.path.canonicalize()?;
    let run = |arguments: &str| {
        output(
            Command::new(&program)
                .args(arguments.split(' '))
                .arg(format!("--url=http://{rest_api}"))
                .current_dir(directory),
        )
    };
    run("role set device --topic #")?;
    let mut generated = GENERATED.lock();
    if run("user import --help")?.contains(GENERATE) {
        let names: Vec<String> = (0..count).map(|number| format!("u{number}\n")).collect();
        fs::write(
            directory.join("names.csv"),
            format!("username\n{}", names.concat()),
        )?;
        run(&format!(
            "user import names.csv --role device {GENERATE} {LOGINS}"
        ))?;
        *generated = Some(fs::read(directory.join(LOGINS))?);
    } else {
        let logins = generated
            .as_ref()
            .ok_or("this program cannot generate passwords; name it in TROUPEMQ_BENCH_BASE")?;
        fs::write(directory.join(LOGINS), logins)?;
        run(&format!("user import {LOGINS} --role device"))?;
    }
    Ok(())
}
