//! Delays the links between the nodes. Each node advertises the port of a `troupemq lab proxy`,
//! which forwards to its own. The nodes must use TLS between them, because the proxy reads
//! unencrypted bytes as MQTT.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::Failure;
use super::process::Process;

/// One proxy for each node.
pub(crate) struct DelayedLinks(Vec<Process>);

impl DelayedLinks {
    /// The links have no delay at first.
    pub(crate) fn start(
        program: &Path,
        advertised: &[u16],
        bound: &[u16],
    ) -> Result<Self, Failure> {
        let start = |(advertised, bound): (&u16, &u16)| {
            Process::start(
                Command::new(program)
                    .args(["lab", "proxy", "--quiet"])
                    .arg(format!("--listen=127.0.0.1:{advertised}"))
                    .arg(format!("--upstream=127.0.0.1:{bound}"))
                    .stdin(Stdio::piped())
                    .stdout(Stdio::null())
                    .stderr(Stdio::null()),
            )
        };
        let proxies = advertised.iter().zip(bound).map(start);
        Ok(Self(proxies.collect::<Result<_, _>>()?))
    }

    /// Adds this time to the round trip of every link, half of it in each direction.
    pub(crate) fn lengthen(&self, by: Duration) -> Result<(), Failure> {
        for proxy in &self.0 {
            let mut child = proxy.child();
            let input = child.stdin.as_mut().expect("a pipe");
            writeln!(input, "add both:delay={}ms", (by / 2).as_millis())
                .map_err(|error| format!("the proxy of a node has ended: {error}"))?;
        }
        Ok(())
    }
}
