//! Measures connect storms over TLS, with full handshakes and with resumed ones.

use std::time::Duration;

use tempfile::TempDir;
use troupemq_load::{ConnectPace, Mark, Scene};

use super::load::{Watch, connects, figure, over_tls, play, user_bytes};
use super::settings::Settings;
use crate::Failure;
use crate::common::keystore;
use crate::common::nodes::{Shape, Trio};
use crate::common::report::Report;

const HANDSHAKES: usize = 96;
const SETTLE: Duration = Duration::from_secs(3);
/// The fraction of handshakes that must be resumed for a "resumed" row to be valid.
const RESUMED_MIN: f64 = 0.99;
const KIB_EACH: f64 = 15.0;

pub(crate) fn run(settings: &Settings, report: &mut Report) -> Result<(), Failure> {
    let directory = TempDir::new()?;
    let keystore = keystore::ecdsa(directory.path())?;
    let shape = Shape {
        nodes: 1,
        queue_max: 1_000,
        keystore: Some(keystore.as_path()),
        ..Shape::default()
    };
    let closed = ConnectPace::Handshakes(HANDSHAKES);
    for (what, resume, pace, clients) in [
        (
            "full handshakes, 96 concurrent",
            false,
            closed,
            settings.tls,
        ),
        (
            "resumed with a ticket, 96 concurrent",
            true,
            closed,
            settings.tls,
        ),
        (
            "full handshakes, all at once",
            false,
            ConnectPace::Burst,
            settings.tls / 5,
        ),
        (
            "resumed with a ticket, all at once",
            true,
            ConnectPace::Burst,
            settings.tls / 5,
        ),
    ] {
        let trio = Trio::start_as(&settings.program, &shape)?;
        let server = trio.mqtt()[0];
        let before = user_bytes(&trio);
        let mut watch = Watch::new(&trio, Mark::Begin, Mark::End, Mark::Held);
        let outcome = play(
            over_tls(server, resume),
            Scene::Connect(connects(clients, pace, SETTLE)),
            &mut watch,
        )?;
        let times = outcome.times("connect").unwrap_or_default();
        let each = watch.bytes.saturating_sub(before) as f64 / 1024.0 / clients as f64;
        let value = format!(
            "{:.0} connects/s, {:.0} us of CPU each; SYN to CONNACK p50 {:.0}, p99 {:.0} ms; {each:.1} KiB each; {:.0} resumed",
            figure(&outcome, "connects_per_s"),
            watch.cpu_s() * 1e6 / clients as f64,
            times.p50,
            times.p99,
            figure(&outcome, "resumed"),
        );
        let resumed = figure(&outcome, "resumed");
        if (resumed >= RESUMED_MIN * clients as f64) != resume || (!resume && resumed > 0.0) {
            return Err(
                format!("{what}: {resumed:.0} of {clients} handshakes were resumed").into(),
            );
        }
        // With only a few hundred clients, the node's fixed costs would dominate.
        let goal = (pace == closed && !settings.quick)
            .then(|| (format!("<= {KIB_EACH} KiB each"), each <= KIB_EACH));
        report.add(
            &format!("TLS: {clients} clients, {what}"),
            settings.program.name,
            value,
            goal,
        );
    }
    Ok(())
}
