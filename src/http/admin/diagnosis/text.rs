//! The sentences of a diagnosis: what has happened, and what to do.

use troupemq_core::signal::DropReason;
use troupemq_core::signal::removal::RemovalReason;
use troupemq_server::actor::auth::explain::{DISABLED_USER, NO_VERIFIER, UNKNOWN_USER, WRONG_PASSWORD, WRONG_PASSWORD_OR_USER};
use troupemq_server::actor::findings::{Finding, Kind};

use crate::rest::model::{ClientCounters, ClientFinding, FindingKind, Timestamp};

type Text = (String, &'static str);

const QUEUE_REMEDY: &str = "Bring the client online, make it read faster, or raise mqtt/queued-messages/max-queue-size.";

fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

pub(super) fn banned(reason: &str, refused: u64) -> Text {
    let refused =
        if refused > 0 { format!(" {} refused.", counted(refused, "connect was", "connects were")) } else { String::new() };
    (format!("The client id or its address is {reason}.{refused}"), "Remove the ban, or wait until it ends.")
}

pub(super) fn not_acknowledging(&ClientCounters { in_flight, max_in_flight, .. }: &ClientCounters) -> Text {
    let then = if in_flight >= max_in_flight { ", so it gets no further ones" } else { "" };
    let detail = format!(
        "The client does not acknowledge its messages: {in_flight} of at most {max_in_flight} (Receive Maximum) are in flight{then}."
    );
    (detail, "Make the client send PUBACK or PUBCOMP. Look for a message handler that blocks, or for manual acknowledgements.")
}

pub(super) fn queue_full(messages: usize, limit: u64, is_connected: bool) -> Text {
    let full = if messages as u64 >= limit { format!("{messages} of {limit} messages") } else { "its limit in bytes".to_owned() };
    let (offline, remedy) = match is_connected {
        true => ("", "Make the client read faster, or raise mqtt/queued-messages/max-queue-size."),
        false => ("The client is offline. ", "Bring the client online, or raise mqtt/queued-messages/max-queue-size."),
    };
    (format!("{offline}Its queue is full with {full}, so messages are dropped or refused."), remedy)
}

pub(super) fn holding_publishers() -> Text {
    let remedy = "Make the client read faster, share its subscription among more clients, or disconnect it.";
    ("Publishers wait for this client, because its queue is full.".to_owned(), remedy)
}

/// `None` for a kind that only a newer node knows.
pub(super) fn of_past(finding: &Finding) -> Option<ClientFinding> {
    let (count, cause, subjects) = (finding.count, finding.cause.as_str(), finding.subjects.join(", "));
    let with = |words: &str| if subjects.is_empty() { String::new() } else { format!("{words} {subjects}") };
    let (messages, connects) = (counted(count, "message", "messages"), counted(count, "connect was", "connects were"));
    let (kind, (detail, remedy)) = match finding.kind {
        Kind::RefusedConnect => {
            let user =
                with(if matches!(cause, UNKNOWN_USER | DISABLED_USER | WRONG_PASSWORD_OR_USER) { "" } else { " for user" });
            (
                FindingKind::RefusedConnect,
                (format!("{connects} refused: {}{user}.", cause.trim_end_matches('.')), refusal_remedy(cause)),
            )
        }
        Kind::Banned => (
            FindingKind::Banned,
            (format!("{connects} refused while the client was banned."), "The ban has ended. Connect again."),
        ),
        Kind::DeniedSubscribe => {
            let why = if cause.is_empty() { "no permission covers the filter" } else { cause };
            let detail =
                format!("{} denied, because {why}{}.", counted(count, "subscription was", "subscriptions were"), with(":"));
            (
                FindingKind::DeniedSubscribe,
                (detail, "Add a permission to one of the user's roles, and make the client subscribe again."),
            )
        }
        Kind::DeniedPublish => {
            // The cause is the user's name, which ends with a clean session.
            let who = if cause.is_empty() { "it".to_owned() } else { format!("the user {cause}") };
            let detail =
                format!("The client was denied {messages}, because no permission allows {who} to publish{}.", with(" to"));
            (FindingKind::DeniedPublish, (detail, "Add a permission to one of the user's roles, or correct the client's topic."))
        }
        Kind::Dropped => {
            let (why, remedy) = drop_cause(cause);
            let were = if count == 1 { "was" } else { "were" };
            (FindingKind::Dropped, (format!("{messages}{} {were} dropped, because {why}.", with(" on")), remedy))
        }
        Kind::Expired => {
            let detail = format!("{messages}{} expired in the queue before the client took delivery.", with(" on"));
            (
                FindingKind::Expired,
                (detail, "Make the client connect and read sooner, or raise the publisher's Message Expiry Interval."),
            )
        }
        Kind::TakenOver => {
            let detail = format!(
                "A new connection with the same client id{} ended the old one {}.",
                with(" from"),
                counted(count, "time", "times")
            );
            (
                FindingKind::TakenOver,
                (detail, "Give each device its own client id. Now and then, this is a reconnect after a broken link."),
            )
        }
        Kind::Revoked => {
            let detail = format!("The broker closed the connection{}, because {cause}.", with(" of user"));
            (FindingKind::Revoked, (detail, "If the device should have access, give it a valid login and make it connect again."))
        }
        _ => return None,
    };
    Some(ClientFinding { kind, count, last_at: Timestamp(finding.last_at_ms), detail, remedy })
}

fn refusal_remedy(cause: &str) -> &'static str {
    match cause {
        WRONG_PASSWORD => "Correct the password on the device, or set a new one for the user.",
        UNKNOWN_USER => "Add the user, or correct the user name on the device.",
        DISABLED_USER => "Enable the user.",
        NO_VERIFIER => "Set the password again, or let the device use one of the user's mechanisms.",
        WRONG_PASSWORD_OR_USER => {
            "Check the device's user name and password against the password file or the authentication service."
        }
        _ if cause.contains("revoked") => "Give the device a new certificate, or remove the revocation.",
        _ if cause.contains("will") => "Allow the user to publish the Will's topic, or change that topic.",
        _ if cause.contains("too many failed") => "Correct the cause of the earlier refusals, and wait a few seconds.",
        _ if ["available", "busy", "moment"].iter().any(|word| cause.to_lowercase().contains(word)) => {
            "The broker could not serve the client then. Check the cluster's state, and let the client try again."
        }
        _ => "Correct the client's CONNECT or its credentials, or the broker's setting that the reason names.",
    }
}

fn drop_cause(reason: &str) -> (&str, &'static str) {
    use DropReason::{
        ClientMessageQueueFull, ExtensionPreventedOutbound, MaximumPacketSizeExceeded, Qos0ChannelNotWritable, Qos0MemoryExceeded,
    };
    let slow = "Make the client read faster, or subscribe with QoS 1.";
    let known = [
        (ClientMessageQueueFull, "the client's queue was full", QUEUE_REMEDY),
        (
            MaximumPacketSizeExceeded,
            "the size was above the client's Maximum Packet Size",
            "Raise the Maximum Packet Size in the client's CONNECT, or publish smaller messages.",
        ),
        (Qos0ChannelNotWritable, "the client did not read its socket fast enough for QoS 0", slow),
        (Qos0MemoryExceeded, "the memory for waiting QoS 0 messages was used up", slow),
        (
            ExtensionPreventedOutbound,
            "a rule of <prevented-messages> matched",
            "Change that rule, if the client should get them.",
        ),
    ];
    let removed = [
        (
            RemovalReason::PermissionWithdrawn,
            "the client had no permission to read",
            "Add a permission to subscribe, if the client should get them.",
        ),
        (RemovalReason::SessionExpired, "the session expired", "Connect sooner, or raise the client's Session Expiry Interval."),
        (
            RemovalReason::CleanStart,
            "the client connected with Clean Start",
            "Connect without Clean Start to resume the session.",
        ),
        (
            RemovalReason::SessionEnded,
            "the session ended with its connection",
            "Use a persistent session, if the client should get them later.",
        ),
        (RemovalReason::SessionDeleted, "an operator deleted the session", "The audit log shows who did it."),
        (RemovalReason::Purged, "an operator purged the queue", "The audit log shows who did it."),
        (RemovalReason::Damaged, "every stored copy was damaged", "Check the disks of the nodes. Their logs have the details."),
    ];
    let known = known.into_iter().map(|(known, why, remedy)| (known.text(), why, remedy));
    let found = known.chain(removed.map(|(known, why, remedy)| (known.text(), why, remedy))).find(|(known, ..)| *known == reason);
    found
        .map_or(("of an internal error", "Look for the cause in the log of the client's node."), |(_, why, remedy)| (why, remedy))
}
