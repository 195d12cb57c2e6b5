//! The description of a `fleet` run.

use std::time::Duration;

use super::{Common, in_range, invalid, is_payload, is_rate};
use crate::failure::Failure;
use crate::mqtt::QoS;
use crate::net::target::TargetPlan;

const DEVICES_MAX: usize = 1_000_000;
/// Each backend and each dashboard keeps a record for every device.
const READERS_MAX: usize = 100;

/// Devices, and the backends and dashboards that follow them.
#[derive(Debug, Clone)]
pub struct FleetPlan {
    pub target: TargetPlan,
    pub common: Common,
    pub devices: usize,
    /// The user name and password of each device. If empty, devices use the target's login.
    pub logins: Vec<(String, String)>,
    /// Readings per second of all devices.
    pub rate: f64,
    /// Commands per second of all backends.
    pub command_rate: f64,
    pub backends: usize,
    /// Whether the backends form a shared subscription. Otherwise each gets all readings.
    pub shared: bool,
    pub dashboards: usize,
    /// QoS of readings and commands.
    pub qos: QoS,
    pub payload_bytes: usize,
    /// The mean time before each attempt to reconnect.
    pub pause: Duration,
    pub duration: Duration,
    /// The final wait for progress, beyond the time that a client needs to change its server.
    pub drain: Duration,
}

impl Default for FleetPlan {
    fn default() -> Self {
        Self {
            target: TargetPlan {
                keep_alive: 10,
                connect_timeout: Duration::from_secs(10),
                ..TargetPlan::default()
            },
            common: Common::default(),
            devices: 1000,
            logins: Vec::new(),
            rate: 500.0,
            command_rate: 50.0,
            backends: 1,
            shared: false,
            dashboards: 6,
            qos: QoS::AtLeastOnce,
            payload_bytes: 64,
            pause: Duration::from_secs(3),
            duration: Duration::from_secs(30),
            drain: Duration::from_secs(5),
        }
    }
}

impl FleetPlan {
    /// # Errors
    /// `Plan` if a value is out of its range.
    pub fn check(&self) -> Result<(), Failure> {
        self.common.check()?;
        in_range("devices", self.devices, DEVICES_MAX)?;
        in_range("backends", self.backends, READERS_MAX.min(self.devices))?;
        if self.dashboards > READERS_MAX {
            return invalid(&format!("--dashboards must be at most {READERS_MAX}"));
        }
        is_rate(self.rate)?;
        if self.command_rate != 0.0 {
            is_rate(self.command_rate)?;
        }
        is_payload(self.payload_bytes)?;
        if self.qos == QoS::AtMostOnce {
            return invalid("QoS 0 messages may be lost in a failover; use --qos 1 or 2");
        }
        if self.duration.is_zero() {
            return invalid("--duration must be more than 0");
        }
        super::check_logins(self.logins.len(), self.devices, "devices")
    }

    /// The number of connections, with the watcher's.
    pub(crate) fn clients(&self) -> usize {
        self.devices + self.backends + self.dashboards + 1
    }

    /// How long the run waits without progress before it counts anything as missing. A server may
    /// have frozen at the last moment, so its clients get the time to notice that and to reconnect.
    pub(crate) fn progress_timeout(&self) -> Duration {
        Duration::from_secs(self.target.keep_alive.into())
            + self.pause.mul_f64(1.5)
            + self.target.connect_timeout
            + self.drain
    }
}
