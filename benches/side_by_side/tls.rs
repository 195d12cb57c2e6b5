//! Clusters with TLS, and their connect storms: with a password for each client, and with tickets of
//! another node.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use parking_lot::Mutex;
use tempfile::TempDir;

use super::figure::{self, Round};
use super::loads;
use super::logins::FILE as LOGINS;
use super::settings::Settings;
use super::watch::Stage;
use crate::Failure;
use crate::common::environment::Program;
use crate::common::keystore;
use crate::common::nodes::{GRACE_PERIOD_S, Shape, Trio, free_address};
use crate::common::process::output;

const GENERATE: &str = "--generate-passwords";
const NO_SCRAM: &str = "--no-scram";
const BUILT_IN_USERS: &str = "<security><authentication><built-in/></authentication></security>";
/// Without it, 0.4.0 imports the large fleet's users for minutes in every round.
const QUICK_IMPORT: &str = "<built-in><password-iterations>1</password-iterations></built-in>";
/// This is what `troupemq init` writes, besides the grace period.
const RECOMMENDED: &str = "<security>
        <authentication><built-in/></authentication>
        <session-ownership><enabled>true</enabled></session-ownership>
    </security>
    <mqtt-addons>
        <dropped-messages-topic><enabled>true</enabled></dropped-messages-topic>
        <expired-messages-topic><enabled>true</enabled></expired-messages-topic>
        <client-lifecycle-topic><enabled>true</enabled></client-lifecycle-topic>
        <cluster-events-topic><enabled>true</enabled></cluster-events-topic>
        <presence-topic><enabled>true</enabled></presence-topic>
    </mqtt-addons>";

/// The last file of generated passwords. A base that cannot generate any imports this one.
static GENERATED: Mutex<Option<Vec<u8>>> = Mutex::new(None);

#[derive(Clone, Copy)]
pub(crate) enum Tls {
    /// An ECDSA key, and built-in users.
    Passwords,
    /// An RSA key, and TLS between the nodes, without which they share no ticket keys.
    Tickets,
    /// The setup of `troupemq init cluster --secure`.
    Recommended,
    /// The same, with the users of the large fleet.
    LargeFleet,
    /// TLS on the links between the nodes, and not for clients.
    BetweenNodes,
}

impl Tls {
    pub(crate) fn users(self, settings: &Settings) -> usize {
        match self {
            Self::Passwords => settings.tls_clients,
            Self::Tickets | Self::BetweenNodes => 0,
            // The fleet's backend and dashboards share one more.
            Self::Recommended => settings.devices + 1,
            Self::LargeFleet => settings.large_devices + 1,
        }
    }

    /// Starts the nodes. The directory has their keys, and must outlive them.
    pub(crate) fn start(
        self,
        program: &Program,
        shape: Shape<'_>,
        users: usize,
    ) -> Result<(Trio, TempDir), Failure> {
        let files = TempDir::new()?;
        let ecdsa = keystore::ecdsa(files.path())?;
        let with_users = |shape: Shape<'_>| {
            let rest_api = free_address()?;
            let shape = Shape {
                keystore: Some(&ecdsa),
                rest_port: Some(rest_api.port()),
                ..shape
            };
            let trio = Trio::start_as(program, &shape)?;
            add_users(program, rest_api, files.path(), users).map(|()| trio)
        };
        let trio = match self {
            Self::Passwords => with_users(Shape {
                more: &format!("{}{BUILT_IN_USERS}", shape.more),
                ..shape
            })?,
            Self::Recommended | Self::LargeFleet => with_users(Shape {
                more: &match self {
                    Self::LargeFleet => RECOMMENDED.replace("<built-in/>", QUICK_IMPORT),
                    _ => RECOMMENDED.to_owned(),
                },
                grace_period_s: Some(GRACE_PERIOD_S),
                protection: "<connect-overload-protection/>",
                peer_keystore: Some(&ecdsa),
                ..shape
            })?,
            Self::Tickets => {
                let rsa = keystore::rsa(files.path())?;
                let shape = Shape {
                    keystore: Some(&rsa),
                    peer_keystore: Some(&ecdsa),
                    ..shape
                };
                Trio::start_as(program, &shape)?
            }
            Self::BetweenNodes => {
                let shape = Shape {
                    peer_keystore: Some(&ecdsa),
                    ..shape
                };
                Trio::start_as(program, &shape)?
            }
        };
        Ok((trio, files))
    }
}

pub(crate) fn passwords(stage: &mut Stage<'_>, options: &[&str]) -> Result<Round, Failure> {
    let files = stage.files.as_ref().ok_or("the scene needs users")?;
    let logins = format!("--logins={}", files.path().join(LOGINS).display());
    storm(stage, &[options, &[logins.as_str()]].concat())
}

pub(crate) fn tickets(stage: &mut Stage<'_>) -> Result<Round, Failure> {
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
    run("role set device --topic # --subscribe $client-events/#")?;
    let mut generated = GENERATED.lock();
    let help = run("user import --help")?;
    if help.contains(GENERATE) {
        let names: Vec<String> = (0..count).map(|number| format!("u{number}\n")).collect();
        fs::write(
            directory.join("names.csv"),
            format!("username\n{}", names.concat()),
        )?;
        let mut import = format!("user import names.csv --role device {GENERATE} {LOGINS}");
        if help.contains(NO_SCRAM) {
            import = format!("{import} {NO_SCRAM}");
        }
        run(&import)?;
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
