//! Keeps the last lines of the broker's log in memory, for diagnostic archives. The log itself goes
//! to standard error, which the process cannot read back.

use std::collections::VecDeque;
use std::io::{self, Write};

use parking_lot::Mutex;

const BYTES_MAX: usize = 256 * 1024;

static TAIL: Mutex<Tail> = Mutex::new(Tail(VecDeque::new()));

struct Tail(VecDeque<u8>);

impl Tail {
    fn push(&mut self, line: &[u8]) {
        let line = &line[line.len().saturating_sub(BYTES_MAX)..];
        let excess = (self.0.len() + line.len()).saturating_sub(BYTES_MAX);
        if excess > 0 {
            let end = self.0.range(excess - 1..).position(|byte| *byte == b'\n');
            self.0.drain(..end.map_or(self.0.len(), |end| excess + end));
        }
        self.0.extend(line);
    }

    /// Without the colours of a terminal. Text from clients cannot contain an escape character.
    fn text(&mut self) -> String {
        let text = String::from_utf8_lossy(self.0.make_contiguous());
        let mut parts = text.split('\u{1b}');
        let first = parts.next();
        let plain = parts.map(|part| part.split_once('m').map_or(part, |(_, rest)| rest));
        first.into_iter().chain(plain).collect()
    }
}

/// Writes each line to standard error, and keeps it.
pub(super) struct Output;

impl Write for Output {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        TAIL.lock().push(line);
        io::stderr().write_all(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// The last 256 KiB of the log, in whole lines.
pub fn recent_lines() -> String {
    TAIL.lock().text()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_whole_lines_are_kept_without_colours() {
        let mut tail = Tail(VecDeque::new());
        for number in 0..20_000 {
            tail.push(format!("\u{1b}[32mline\u{1b}[0m {number:05}\n").as_bytes());
        }
        let text = tail.text();
        assert_eq!(text.lines().count(), BYTES_MAX / 20);
        assert!(text.starts_with("line ") && text.ends_with("line 19999\n"));
    }
}
