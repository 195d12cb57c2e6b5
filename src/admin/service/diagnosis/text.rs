//! The sentences of a diagnosis: what has happened, and what to do.

use serde::Deserialize;
use serde::de::value::{self, U32Deserializer};
use troupemq_core::signal::DropReason;
use troupemq_core::signal::refused_delivery;
use troupemq_core::signal::removal::RemovalReason;
use troupemq_core::signal::shortage::Shortage;
use troupemq_server::actor::findings::{Finding, Kind, NO_SPACE, RefusalCause};

use super::condition::{Condition, EmqxPrefix};
use crate::rest::model::{ClientCounters, ClientFinding, FindingKind, Timestamp};

type Text = (String, &'static str);

pub(super) const TOPIC_OFF: &str =
    "The broker publishes nothing there, because its configuration does not turn this topic on.";
pub(super) const TENANT_UNKNOWN: &str = " The tenant is not known before a login succeeds, so this can be another tenant's client with the same id.";

const QUEUE_REMEDY: &str = "Bring the client online, make it read faster, or raise mqtt/queued-messages/max-queue-size or its limit in bytes.";
const PROTOCOL_REMEDY: &str =
    "Correct the client, or update its MQTT library. A trace shows the packets that it sends.";
const LIMIT_REMEDY: &str = "Make the client stay within the limit, or change the setting.";
const UNAVAILABLE_REMEDY: &str =
    "Check the authorization service. `troupemq connector list` shows its last error.";
const SERVICE_REMEDY: &str = "Allow the topic in the service. `troupemq client reauthorize` then discards the cached denial.";
const AUDIT_REMEDY: &str = "`troupemq audit` and the console's audit log show who did it.";

pub(super) fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

pub(super) fn banned(reason: &str, refused: u64) -> Text {
    let refused = if refused > 0 {
        format!(
            " {} refused.",
            counted(refused, "connect was", "connects were")
        )
    } else {
        String::new()
    };
    (
        format!("The client id or its address is {reason}.{refused}"),
        "Remove the ban, or wait until it ends.",
    )
}

pub(super) fn of_present(condition: &Condition, last_at: Timestamp) -> ClientFinding {
    let (count, (detail, remedy)) = match condition {
        Condition::NotAcknowledging(counters) => (counters.in_flight, not_acknowledging(counters)),
        Condition::QueueFull {
            messages,
            limit,
            is_connected,
        } => (*messages, queue_full(*messages, *limit, *is_connected)),
        Condition::QueueInGracePeriod(queue) => (queue.messages, queue.text()),
        Condition::QueueWithoutSpace { messages } => (*messages, queue_without_space()),
        Condition::HoldingPublishers { messages } => (*messages, holding_publishers()),
        Condition::Qos0Subscriptions { count, first } => {
            (*count, qos0_subscriptions(*count, first))
        }
        Condition::TopicsOff { count, first } => (*count, topics_off(*count, first)),
        Condition::UnreachableSubscriptions {
            prefix,
            count,
            first,
        } => {
            let (why, remedy) = unreachable(*prefix);
            (
                *count,
                (
                    format!("The client subscribes to {first}{}. {why}", others(*count)),
                    remedy,
                ),
            )
        }
    };
    ClientFinding {
        kind: condition.kind(),
        count: count.max(1) as u64,
        last_at,
        detail,
        remedy: remedy.into(),
    }
}

fn others(count: usize) -> String {
    if count > 1 {
        format!(" and {} more", count - 1)
    } else {
        String::new()
    }
}

/// A sentence that says why no message arrives, and a remedy.
pub(super) fn unreachable(prefix: EmqxPrefix) -> (&'static str, &'static str) {
    match prefix {
        EmqxPrefix::Queue => (
            "Nothing can arrive on $queue/ while mqtt/shared-subscriptions/queue-prefix is off.",
            "Subscribe to $share/<group>/<filter>, or turn that setting on and make the client start a new session.",
        ),
        EmqxPrefix::Stream => (
            "Nothing can arrive on $stream/, because the broker does not have EMQX's streams.",
            "Subscribe to the topic itself. A persistent session with QoS 1 keeps its messages while the client is offline.",
        ),
    }
}

fn topics_off(count: usize, first: &str) -> Text {
    (
        format!(
            "The client subscribes to {first}{}. {TOPIC_OFF}",
            others(count)
        ),
        "Turn the topic on in the configuration of every node, and restart the nodes one at a time.",
    )
}

fn qos0_subscriptions(count: usize, first: &str) -> Text {
    let others = others(count);
    let detail = format!(
        "The client subscribes to {first}{others} with QoS 0, so those messages are not queued while it is offline."
    );
    (
        detail,
        "Subscribe with QoS 1, if the client should get them when it returns.",
    )
}

fn not_acknowledging(
    &ClientCounters {
        in_flight,
        max_in_flight,
        ..
    }: &ClientCounters,
) -> Text {
    let then = if in_flight >= max_in_flight {
        ", so it gets no further ones"
    } else {
        ""
    };
    let detail = format!(
        "The client does not acknowledge its messages: {in_flight} of at most {max_in_flight} (Receive Maximum) are in flight{then}."
    );
    (
        detail,
        "Make the client send PUBACK or PUBCOMP. Look for a message handler that blocks, or for manual acknowledgements.",
    )
}

fn queue_full(messages: usize, limit: u64, is_connected: bool) -> Text {
    let full = if messages as u64 >= limit {
        format!("{messages} of {limit} messages")
    } else {
        "its limit in bytes".to_owned()
    };
    let (offline, remedy) = match is_connected {
        true => (
            "",
            "Make the client read faster, or raise mqtt/queued-messages/max-queue-size.",
        ),
        false => (
            "The client is offline. ",
            "Bring the client online, or raise mqtt/queued-messages/max-queue-size.",
        ),
    };
    (
        format!("{offline}Its queue is full with {full}, so messages are dropped or refused."),
        remedy,
    )
}

fn queue_without_space() -> Text {
    (
        "Its queue is full, so its publishers wait or are refused.".to_owned(),
        "Let the client catch up, add space, or delete its session with `troupemq client delete`.",
    )
}

fn holding_publishers() -> Text {
    let remedy =
        "Make the client read faster, share its subscription among more clients, or disconnect it.";
    (
        "Publishers wait for this client, because its queue is full.".to_owned(),
        remedy,
    )
}

/// `None` for a kind that only a newer node knows.
pub(super) fn kind_of(kind: Kind) -> Option<FindingKind> {
    Some(match kind {
        Kind::RefusedConnect => FindingKind::RefusedConnect,
        Kind::Banned => FindingKind::Banned,
        Kind::DeniedSubscribe | Kind::SubscribeDeniedByService => FindingKind::DeniedSubscribe,
        Kind::AuthorizationUnavailable => FindingKind::AuthorizationUnavailable,
        Kind::DeniedPublish | Kind::PublishDeniedByService => FindingKind::DeniedPublish,
        Kind::Dropped => FindingKind::Dropped,
        Kind::Expired => FindingKind::Expired,
        Kind::TakenOver => FindingKind::TakenOver,
        Kind::Revoked => FindingKind::Revoked,
        Kind::KeepAliveTimeout => FindingKind::KeepAliveTimeout,
        Kind::ClosedForProtocolError | Kind::RefusedAsInvalid => FindingKind::ProtocolError,
        Kind::ClosedAtLimit | Kind::RefusedAtLimit | Kind::WaitedForRoom => {
            FindingKind::LimitExceeded
        }
        Kind::ClosedForPermission | Kind::ClosedByOperator | Kind::ClosedByNode => {
            FindingKind::Disconnected
        }
        Kind::Unknown => return None,
    })
}

/// `has_queue_prefix` tells whether `$queue/` is turned on.
pub(super) fn of_past(finding: &Finding, has_queue_prefix: bool) -> Option<ClientFinding> {
    let (mut detail, mut remedy) = describe_past(finding)?;
    let kind = kind_of(finding.kind)?;
    for prefix in [EmqxPrefix::Stream]
        .into_iter()
        .chain((!has_queue_prefix).then_some(EmqxPrefix::Queue))
    {
        // A permission for such a filter would not help.
        if kind == FindingKind::DeniedSubscribe
            && finding
                .subjects
                .iter()
                .any(|it| EmqxPrefix::of(it) == Some(prefix))
        {
            let (why, advice) = unreachable(prefix);
            detail = format!("{detail} {why}");
            remedy = advice;
        }
    }
    Some(ClientFinding {
        kind,
        count: finding.count,
        last_at: Timestamp(finding.last_at_ms),
        detail,
        remedy: remedy.into(),
    })
}

/// What happened, and what to do about it.
fn describe_past(finding: &Finding) -> Option<(String, &'static str)> {
    let count = finding.count;
    let cause = finding.cause.as_str();
    let subjects = finding.subjects.join(", ");
    let with = |words: &str| {
        if subjects.is_empty() {
            String::new()
        } else {
            format!("{words} {subjects}")
        }
    };
    let messages = counted(count, "message", "messages");
    let connects = counted(count, "connect was", "connects were");
    let closed = format!(
        "The broker closed {}",
        counted(count, "connection", "connections")
    );
    let refused = format!("The broker refused {}", counted(count, "packet", "packets"));
    let (detail, remedy) = match finding.kind {
        Kind::RefusedConnect => {
            let refusal = finding.refusal.unwrap_or(RefusalCause::Other);
            let user = with(match refusal {
                RefusalCause::UnknownUser
                | RefusalCause::DisabledUser
                | RefusalCause::WrongPasswordOrUser => "",
                _ => " for user",
            });
            (
                format!("{connects} refused: {}{user}.", cause.trim_end_matches('.')),
                refusal_remedy(refusal),
            )
        }
        Kind::Banned => (
            format!("{connects} refused while the client was banned."),
            "The ban has ended. Connect again.",
        ),
        Kind::DeniedSubscribe => {
            let why = if cause.is_empty() {
                "no permission covers the filter"
            } else {
                cause
            };
            let detail = format!(
                "{} denied, because {why}{}.",
                counted(count, "subscription was", "subscriptions were"),
                with(":")
            );
            (
                detail,
                "Add a permission to one of the user's roles, and make the client subscribe again.",
            )
        }
        Kind::DeniedPublish => {
            // The cause is the user's name, which ends with a clean session.
            let who = if cause.is_empty() {
                "it".to_owned()
            } else {
                format!("the user {cause}")
            };
            let detail = format!(
                "The client was denied {messages}, because no permission allows {who} to publish{}.",
                with(" to")
            );
            (
                detail,
                "Add a permission to one of the user's roles, or correct the client's topic.",
            )
        }
        Kind::SubscribeDeniedByService => {
            let subscriptions = counted(count, "subscription", "subscriptions");
            let why = if cause.is_empty() {
                String::new()
            } else {
                format!(", because {cause}")
            };
            (
                format!(
                    "The authorization service denied {subscriptions}{}{why}.",
                    with(" to")
                ),
                SERVICE_REMEDY,
            )
        }
        Kind::PublishDeniedByService => (
            format!(
                "The authorization service denied {messages}{}.",
                with(" to")
            ),
            SERVICE_REMEDY,
        ),
        Kind::AuthorizationUnavailable => {
            let times = counted(count, "time", "times");
            let detail = format!(
                "{cause}{} failed {times}, because the authorization service did not answer.",
                with(" to")
            );
            (detail, UNAVAILABLE_REMEDY)
        }
        Kind::Dropped => {
            let (why, remedy) = drop_cause(cause);
            let were = if count == 1 { "was" } else { "were" };
            (
                format!("{messages}{} {were} dropped, because {why}.", with(" on")),
                remedy,
            )
        }
        Kind::Expired => {
            let detail = format!(
                "{messages}{} expired in the queue before the client took delivery.",
                with(" on")
            );
            (
                detail,
                "Make the client connect and read sooner, or raise the publisher's Message Expiry Interval.",
            )
        }
        Kind::TakenOver => {
            let detail = format!(
                "A new connection with the same client id{} ended the old one {}.",
                with(" from"),
                counted(count, "time", "times")
            );
            (
                detail,
                "Give each device its own client id. Now and then, this is a reconnect after a broken link.",
            )
        }
        Kind::Revoked => {
            let detail = format!(
                "The broker closed the connection{}, because {cause}.",
                with(" of user")
            );
            (
                detail,
                "If the device should have access, give it a valid login and make it connect again.",
            )
        }
        Kind::KeepAliveTimeout => (
            format!("{closed}, because the client stayed silent beyond its Keep Alive of {cause}."),
            "Make the client send PINGREQ in time, or raise its Keep Alive. Look for a blocked event loop or a broken link.",
        ),
        Kind::ClosedForProtocolError => (
            format!("{closed} for a protocol error ({cause})."),
            PROTOCOL_REMEDY,
        ),
        Kind::RefusedAsInvalid => (format!("{refused} as invalid ({cause})."), PROTOCOL_REMEDY),
        Kind::ClosedAtLimit => (format!("{closed} at a limit ({cause})."), LIMIT_REMEDY),
        Kind::RefusedAtLimit if cause == NO_SPACE => (
            format!("{refused} at a limit ({cause})."),
            "`troupemq queues` names a full queue, and `troupemq cluster status` a full memory or disk. Free space there, and send the message again.",
        ),
        Kind::RefusedAtLimit => (format!("{refused} at a limit ({cause})."), LIMIT_REMEDY),
        Kind::WaitedForRoom => (
            format!(
                "The client's messages had to wait unacknowledged, because {cause}{}.",
                with(":")
            ),
            "Find the largest queues with `troupemq queues`. Bring their subscribers online, delete the abandoned ones, or add disk space or memory.",
        ),
        Kind::ClosedForPermission => (
            format!("{closed} for a missing permission ({cause})."),
            "Add a permission to one of the user's roles, or correct the client's topic.",
        ),
        Kind::ClosedByOperator => (format!("{closed}, because {cause}."), AUDIT_REMEDY),
        Kind::ClosedByNode => (
            format!("{closed} that it could not serve ({cause})."),
            "Let the client reconnect, also to another node. If it happens again, check the cluster's state.",
        ),
        Kind::Unknown => return None,
    };
    Some((detail, remedy))
}

fn refusal_remedy(cause: RefusalCause) -> &'static str {
    match cause {
        RefusalCause::WrongPassword => {
            "Correct the password on the device, or set a new one for the user."
        }
        RefusalCause::UnknownUser => "Add the user, or correct the user name on the device.",
        RefusalCause::DisabledUser => "Enable the user.",
        RefusalCause::WrongPasswordOrUser => {
            "Check the device's user name and password against the password file or the authentication service."
        }
        RefusalCause::NoVerifier => {
            "Set the password again, or let the device use one of the user's mechanisms."
        }
        RefusalCause::AuthenticationMethod => {
            "Make the client use an Authentication Method that the broker has, or none."
        }
        RefusalCause::AuthenticationUnavailable => {
            "Check the service or database that decides logins, and the cluster's state. Then let the client try again."
        }
        RefusalCause::TooManyFailures => {
            "Correct the cause of the earlier refusals, and wait a few seconds."
        }
        RefusalCause::RevokedCertificate => {
            "Give the device a new certificate, or remove the revocation."
        }
        RefusalCause::TlsHandshake => {
            "Check that the device uses TLS, trusts the CA, and has a valid certificate if it needs one."
        }
        RefusalCause::HandshakeTimeout => {
            "Check the device's network, and that it speaks the listener's protocol. For slow devices, raise handshake-timeout and no-connect-idle-timeout."
        }
        RefusalCause::ForeignSession => {
            "Give the device its own client id, or delete the other user's session."
        }
        RefusalCause::EmptyClientId => "Give the device a client id.",
        RefusalCause::ProtocolVersion => {
            "Make the client use a version of MQTT that the listener accepts."
        }
        RefusalCause::Protocol => PROTOCOL_REMEDY,
        RefusalCause::Limit => LIMIT_REMEDY,
        RefusalCause::WillQos => {
            "Lower the QoS of the client's Will, or raise mqtt/quality-of-service/max-qos."
        }
        RefusalCause::WillRetain => {
            "Clear the Retain flag of the client's Will, or turn on mqtt/retained-messages."
        }
        RefusalCause::WillTopic => "Change the topic of the client's Will.",
        RefusalCause::WillDenied => {
            "Allow the user to publish the Will's topic, or change that topic."
        }
        RefusalCause::WillDeniedByService => {
            "Allow the Will's topic in the authorization service, or change that topic."
        }
        RefusalCause::AuthorizationUnavailable => UNAVAILABLE_REMEDY,
        RefusalCause::InvalidMountPoint => {
            "Give the login a valid value for each placeholder in the listener's mount-point."
        }
        RefusalCause::NoMountPoint => {
            "Give every listener and SSE the same mount-point, on all nodes."
        }
        RefusalCause::MountPointFull => {
            "Close other connections of this tenant, or raise the listener's max-connections-per-mount-point."
        }
        RefusalCause::PrefixRequired => {
            "Give the login a tenant and the listener a mount-point, or add the user to users-without-prefix on all nodes."
        }
        RefusalCause::NodeFull => "Connect to another node, or raise restrictions/max-connections.",
        RefusalCause::MemoryFull => "Run `troupemq cluster status` to see what fills the memory.",
        RefusalCause::DiskFull => {
            "Drain the queues, delete abandoned sessions, or enlarge the volumes."
        }
        RefusalCause::Redirected => {
            "Connect to the server that the broker redirects its clients to."
        }
        RefusalCause::ConnectRate => {
            "Let the client try again, or raise the listener's connect-overload-protection/connect-rate."
        }
        RefusalCause::OpenFiles => "Connect to another node, or raise the limit on open files.",
        RefusalCause::Banned => "Remove the ban, or wait for its end.",
        RefusalCause::LoginTimeout => "Make the client answer each AUTH packet at once.",
        RefusalCause::Unavailable | RefusalCause::LoginOverload => {
            "The broker could not serve the client then. Check the cluster's state, and let the client try again."
        }
        RefusalCause::Credentials | RefusalCause::Other => {
            "Correct the client's CONNECT or its credentials, or the broker's setting that the reason names."
        }
    }
}

/// A clause that follows "because", and a remedy.
type Cause = (&'static str, &'static str);

/// Findings name a reason by its text, which all releases share.
fn drop_cause(text: &str) -> Cause {
    if text == troupemq_core::signal::DropCause::NODE_LOST {
        return (
            "the client's node was lost or unreachable",
            "Use a persistent session and QoS 1 to keep messages through a failover.",
        );
    }
    if text == refused_delivery::TEXT {
        return (
            "the client answered with an error in PUBACK or PUBREC",
            "The report on $dropped has the client's reason code and Reason String.",
        );
    }
    let by_index =
        |index| DropReason::deserialize(U32Deserializer::<value::Error>::new(index)).ok();
    let dropped = (0..)
        .map_while(by_index)
        .find(|reason| reason.text() == text)
        .map(of_drop);
    let removed = || {
        RemovalReason::ALL
            .iter()
            .copied()
            .find(|reason| reason.text() == text)
            .map(of_removal)
    };
    let short = || {
        let shortage = Shortage::ALL.into_iter().find(|it| it.text() == text)?;
        Some((shortage.detail(), shortage.remedy()))
    };
    dropped.or_else(removed).or_else(short).unwrap_or((
        "of a reason that this node does not know",
        "`troupemq undelivered` names it.",
    ))
}

fn of_drop(reason: DropReason) -> Cause {
    let slow = "Make the client read faster, or subscribe with QoS 1.";
    match reason {
        DropReason::ClientMessageQueueFull => ("the client's queue was full", QUEUE_REMEDY),
        DropReason::MaximumPacketSizeExceeded => (
            "the size was above the client's Maximum Packet Size",
            "Raise the Maximum Packet Size in the client's CONNECT, or publish smaller messages.",
        ),
        DropReason::Qos0ChannelNotWritable => (
            "the client did not read its socket fast enough for QoS 0",
            slow,
        ),
        DropReason::Qos0MemoryExceeded => {
            ("the memory for waiting QoS 0 messages was used up", slow)
        }
        DropReason::ExtensionPreventedOutbound => (
            "a rule of <prevented-messages> matched",
            "Change that rule, if the client should get them.",
        ),
        DropReason::ExtensionPreventedInbound => (
            "an inbound rule of <prevented-messages> matched",
            "Change that rule, if the client should publish them.",
        ),
        DropReason::RetainedMessageLimitReached => (
            "a limit of retained messages was reached",
            "Delete retained messages, or raise their limits.",
        ),
        DropReason::InternalError => (
            "of an internal error",
            "Report this with a diagnostic archive.",
        ),
    }
}

fn of_removal(reason: RemovalReason) -> Cause {
    match reason {
        RemovalReason::GroupEnded => (
            "the shared subscription ended after this client, its last member, had left",
            "Give the members persistent sessions, or declare the shared subscription.",
        ),
        RemovalReason::PermissionWithdrawn => (
            "the client had no permission to read",
            "Add a permission to subscribe, if the client should get them.",
        ),
        RemovalReason::SessionExpired => (
            "the session expired",
            "Connect sooner, or raise the client's Session Expiry Interval.",
        ),
        RemovalReason::CleanStart => (
            "the client connected with Clean Start",
            "Connect without Clean Start to resume the session.",
        ),
        RemovalReason::SessionEnded => (
            "the session ended with its connection",
            "Use a persistent session, if the client should get them later.",
        ),
        RemovalReason::SessionDeleted => ("an operator deleted the session", AUDIT_REMEDY),
        RemovalReason::Purged => ("an operator purged the queue", AUDIT_REMEDY),
        RemovalReason::Damaged => (
            "every stored copy was damaged",
            "Check the disks of the nodes.",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_names_the_queue_prefix_only_while_that_is_off() {
        let json = serde_json::json!({
            "kind": Kind::SubscribeDeniedByService, "cause": "", "is_replicated": false, "count": 2, "last_at_ms": 0,
            "subjects": ["$stream/a", "$queue/a"],
        });
        let finding: Finding = serde_json::from_value(json).unwrap();
        for is_on in [false, true] {
            let detail = of_past(&finding, is_on).unwrap().detail;
            assert_eq!(
                (
                    detail.contains("arrive on $stream/"),
                    detail.contains("arrive on $queue/")
                ),
                (true, !is_on),
                "{detail}"
            );
        }
    }
}
