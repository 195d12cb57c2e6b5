//! The kinds of fault, and how often a random schedule chooses each.

use rand::seq::IndexedRandom;

use super::Traffic;
use crate::sim::machine::network::Firewall;
use crate::sim::world::World;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    Crash,
    CrashOfNext,
    PowerLoss,
    PowerLossOfAll,
    PowerLossOfAllInNewTerm,
    PowerLossOfConnector,
    PowerLossOfZone,
    Stop,
    Pause,
    Isolation,
    BriefIsolation,
    LongIsolation,
    IsolationThenPowerLoss,
    IsolationOfZone,
    CutPair,
    CutOneWay,
    Blip,
    LossyLink,
    ResetLinks,
    Lag,
    ClockJump,
    ClockAheadAndBack,
    SlowDisk,
    StalledDisk,
    StalledDiskAndTransfers,
    LostDisk,
    LostDamagedDisk,
    FlippedBits,
    LostSegments,
    DamagedStart,
    RefillOfEmptyDisk,
    RefillAfterAbsence,
    Removal,
    Transfer,
    TransferOverSlowLinks,
    Clients,
    LowBandwidth(Traffic),
    Reject(Firewall),
    /// One of `WEIGHTS`.
    Any,
}

impl Fault {
    /// The faults that a seed can draw. The others are special cases or sequences of these.
    pub(crate) const WEIGHTS: &[(Self, u32)] = &[
        (Self::Crash, 10),
        (Self::PowerLoss, 8),
        (Self::PowerLossOfAll, 2),
        (Self::PowerLossOfZone, 1),
        (Self::Stop, 6),
        (Self::Pause, 10),
        (Self::Isolation, 7),
        (Self::BriefIsolation, 3),
        (Self::IsolationThenPowerLoss, 4),
        (Self::IsolationOfZone, 2),
        (Self::CutPair, 7),
        (Self::CutOneWay, 7),
        (Self::Blip, 8),
        (Self::LossyLink, 6),
        (Self::ResetLinks, 6),
        (Self::Lag, 3),
        (Self::ClockJump, 5),
        (Self::ClockAheadAndBack, 2),
        (Self::SlowDisk, 5),
        (Self::StalledDisk, 1),
        (Self::StalledDiskAndTransfers, 3),
        (Self::LostDisk, 3),
        (Self::FlippedBits, 10),
        (Self::LostSegments, 6),
        (Self::DamagedStart, 4),
        (Self::Removal, 2),
        (Self::Transfer, 4),
        (Self::TransferOverSlowLinks, 2),
        (Self::Clients, 4),
        (Self::LowBandwidth(Traffic::Both), 2),
        (Self::LowBandwidth(Traffic::Inbound), 1),
        (Self::LowBandwidth(Traffic::Outbound), 1),
        (Self::Reject(Firewall::Packets), 4),
        (Self::Reject(Firewall::Connections), 2),
    ];
}

impl World {
    pub(super) fn inject_one_of(&mut self, is_allowed: impl Fn(&Fault) -> bool) {
        let weight = |(fault, weight): &(Fault, u32)| u32::from(is_allowed(fault)) * weight;
        if let Ok((fault, _)) = Fault::WEIGHTS.choose_weighted(&mut self.rng, weight) {
            self.inject(*fault);
        }
    }

    pub(in crate::sim) fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::Crash => self.kill(false),
            Fault::CrashOfNext => self.kill_next(),
            Fault::PowerLoss => self.kill(true),
            Fault::PowerLossOfAll => self.all_lose_power(),
            Fault::PowerLossOfAllInNewTerm => self.all_lose_power_in_new_term(),
            Fault::PowerLossOfConnector => self.consumer_loses_power(),
            Fault::PowerLossOfZone => self.lose_zone(true),
            Fault::Stop => self.stop_gracefully(),
            Fault::Pause => self.pause(),
            Fault::Isolation => self.isolate(),
            Fault::BriefIsolation => self.isolate_briefly(),
            Fault::LongIsolation => self.isolate_for(4_500),
            Fault::IsolationThenPowerLoss => self.cut_off_and_lose_power(),
            Fault::IsolationOfZone => self.lose_zone(false),
            Fault::CutPair => self.cut_pair(),
            Fault::CutOneWay => self.cut_one_way(),
            Fault::Blip => self.blip(),
            Fault::LossyLink => self.slow_link(),
            Fault::ResetLinks => self.reset_links(),
            Fault::Lag => self.lag(),
            Fault::ClockJump => self.clock_jump(),
            Fault::ClockAheadAndBack => self.clock_ahead_and_back(),
            Fault::SlowDisk => self.slow_disk(),
            Fault::StalledDisk => self.stall_disk(false),
            Fault::StalledDiskAndTransfers => self.stall_disk(true),
            Fault::LostDisk => self.lose_disk(),
            Fault::LostDamagedDisk => self.lose_other_disk(),
            Fault::FlippedBits => self.damage_disks(false),
            Fault::LostSegments => self.damage_disks(true),
            Fault::DamagedStart => self.start_with_damage(),
            Fault::RefillOfEmptyDisk => self.refill(true),
            Fault::RefillAfterAbsence => self.refill(false),
            Fault::Removal => self.remove_a_member(),
            Fault::Transfer => self.transfer_leadership(),
            Fault::TransferOverSlowLinks => self.transfer_over_slow_links(),
            Fault::Clients => self.disturb_clients(),
            Fault::LowBandwidth(traffic) => self.limit_bandwidth(traffic),
            Fault::Reject(firewall) => self.reject(firewall),
            Fault::Any => self.inject_one_of(|_| true),
        }
    }
}
