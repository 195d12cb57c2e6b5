//! The text of `troupemq ban list` and `troupemq queues`, over the socket and over the REST API
//! alike.

use troupemq_http::rest::model::{Ban, BanCause, ListedQueue, QueueItem, Timestamp};

pub(crate) const QUEUES_MAX: usize = 1_000;
pub(crate) const BAN_REMOVED: &str = "removed the ban on all nodes";
pub(crate) const NO_SUCH_BAN: &str = "the cluster has no such ban; see `troupemq ban list`";

pub(crate) fn bans(bans: &[Ban], now: Timestamp) -> String {
    let line = |ban: &Ban| {
        let kind = if ban.client_id.is_some() {
            "client id"
        } else {
            "address"
        };
        let name = ban
            .client_id
            .as_deref()
            .or(ban.address.as_deref())
            .unwrap_or_default();
        let why = match ban.cause {
            BanCause::Operator => "banned by an operator",
            BanCause::Flapping => "connected too often",
            BanCause::Takeovers => "was taken over too often",
        };
        let left = ban
            .expires_at
            .map(|until| format!("{} s left", until.0.saturating_sub(now.0).div_ceil(1000)));
        let by: Vec<String> = [&ban.created_by, &ban.reason]
            .into_iter()
            .flatten()
            .map(|text| text.escape_debug().to_string())
            .collect();
        let by = if by.is_empty() {
            String::new()
        } else {
            format!("  ({})", by.join(": "))
        };
        format!(
            "{kind} {}  {why}, {}{by}",
            name.escape_debug(),
            left.as_deref().unwrap_or("no end")
        )
    };
    lines(bans.iter().map(line), "no bans")
}

pub(crate) fn queues(queues: &[ListedQueue]) -> String {
    let line = |listed: &ListedQueue| {
        let QueueItem {
            owner,
            messages,
            max_messages,
            bytes,
            percent,
            node,
            ..
        } = &listed.queue;
        let grace = listed.grace_ends_at.map_or_else(String::new, |end| {
            format!(
                "  (grace period; drops messages from {})",
                end.without_fraction()
            )
        });
        let size = match node {
            Some(_) => format!("  ({bytes} bytes in memory)"),
            // Its byte limit is the nearer one.
            None if *percent > *messages as u64 * 100 / max_messages.max(&1) => {
                format!("  ({bytes} bytes stored)")
            }
            None => String::new(),
        };
        format!(
            "{percent:>4} %  {messages} of {max_messages}  {}{size}{grace}",
            owner.escape_debug()
        )
    };
    lines(queues.iter().map(line), "all queues are empty")
}

fn lines(lines: impl Iterator<Item = String>, if_empty: &str) -> String {
    Some(lines.collect::<Vec<_>>().join("\n"))
        .filter(|text| !text.is_empty())
        .unwrap_or_else(|| if_empty.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_queue_shows_its_size_if_that_is_nearer_to_its_limit() {
        let queue = |owner: &str, percent: u64| -> ListedQueue {
            let json = serde_json::json!({
                "owner": owner, "kind": "SESSION", "messages": 3, "maxMessages": 10, "bytes": 900, "percent": percent,
            });
            serde_json::from_value(json).unwrap()
        };
        assert_eq!(
            queues(&[queue("line\nbreak", 90), queue("c", 30)]),
            "  90 %  3 of 10  line\\nbreak  (900 bytes stored)\n  30 %  3 of 10  c"
        );
    }
}
