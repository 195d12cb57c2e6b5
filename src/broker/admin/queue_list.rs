//! The listing of `troupemq queues`.

use crate::actor::context::memory::QueueSummary;

/// One line of the listing.
#[derive(Debug)]
struct Line {
    /// The use of the nearest limit, in millionths.
    share: u128,
    messages: usize,
    limit: u32,
    owner: String,
    /// The size and its place. A stored queue has it only if its byte limit is the nearer one.
    bytes: Option<(u64, &'static str)>,
}

/// Keeps the fullest of the queues that it is given.
#[derive(Debug)]
pub(super) struct QueueList {
    lines: Vec<Line>,
    top: usize,
}

impl QueueList {
    pub(super) fn new(top: usize) -> Self {
        Self { lines: Vec::new(), top }
    }

    /// `messages` and `bytes` are the queue's size and limit.
    pub(super) fn add_stored(&mut self, owner: &str, (messages, limit): (usize, u32), (bytes, bytes_max): (u64, u64)) {
        let of_messages = messages as u128 * 1_000_000 / u128::from(limit.max(1));
        let of_bytes = u128::from(bytes) * 1_000_000 / u128::from(bytes_max.max(1));
        let bytes = (of_bytes > of_messages).then_some((bytes, "stored"));
        self.add(Line { share: of_messages.max(of_bytes), messages, limit, owner: owner.to_owned(), bytes });
    }

    /// `limit` is the limit in messages.
    pub(super) fn add_in_memory(&mut self, queue: &QueueSummary, limit: u32) {
        let (share, owner) = (queue.percent as u128 * 10_000, queue.client.to_string());
        self.add(Line { share, messages: queue.messages, limit, owner, bytes: Some((queue.bytes as u64, "in memory")) });
    }

    pub(super) fn into_text(mut self) -> String {
        self.keep_fullest();
        if self.lines.is_empty() {
            return "all queues are empty".to_owned();
        }
        let text = |Line { share, messages, limit, owner, bytes }: &Line| {
            let bytes = bytes.map(|(bytes, place)| format!("  ({bytes} bytes {place})")).unwrap_or_default();
            format!("{:>4} %  {messages} of {limit}  {}{bytes}", share / 10_000, owner.escape_debug())
        };
        self.lines.iter().map(text).collect::<Vec<_>>().join("\n")
    }

    fn add(&mut self, line: Line) {
        self.lines.push(line);
        if self.lines.len() >= self.top * 4 {
            self.keep_fullest();
        }
    }

    fn keep_fullest(&mut self) {
        self.lines.sort_by(|a, b| (b.share, b.messages).cmp(&(a.share, a.messages)).then_with(|| a.owner.cmp(&b.owner)));
        self.lines.truncate(self.top);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fullest_queues_come_first() {
        let mut list = QueueList::new(2);
        (1..=20).for_each(|messages| list.add_stored(&format!("c{messages}"), (messages, 100), (1, 1000)));
        list.add_stored("line\nbreak", (3, 10), (900, 1000));
        assert_eq!(list.into_text(), "  90 %  3 of 10  line\\nbreak  (900 bytes stored)\n  20 %  20 of 100  c20");
        assert_eq!(QueueList::new(2).into_text(), "all queues are empty");
    }
}
