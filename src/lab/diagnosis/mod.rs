//! Pure diagnosis of one connection from its events.
//!
//! `facts` folds events into bounded state, `path` does so for TCP and IP headers, `verdict`
//! decides why the connection ended, and `answers` words the five questions of a [`Report`].

mod answers;
mod connection;
mod facts;
mod loss;
mod path;
mod report;
mod timeline;
mod verdict;

#[cfg(test)]
mod verdict_test;

pub(crate) use connection::Connection;
pub(crate) use path::{DUPLICATE_WINDOW, Header, Path};
pub(crate) use report::{ClosedBy, Report};
pub(crate) use timeline::TimelineLimit;
pub(crate) use verdict::{Verdict, timeout_window};

use crate::event::Event;

/// Receives the results of an analysis while the file is being read.
pub(crate) trait Sink {
    /// Receives each event before it is added to `connection`.
    fn event(&mut self, _connection: &Connection, _event: &Event) {}

    fn report(&mut self, report: Report);

    /// Reading fails when more connections than this are in memory.
    fn connections_max(&self) -> usize {
        usize::MAX
    }

    /// Whether reading can stop, because the output is closed.
    fn is_closed(&self) -> bool {
        false
    }
}

/// The error for a file that exceeds `Sink::connections_max`.
pub(crate) fn too_many_connections(max: usize) -> String {
    format!(
        "more than {max} connections are open at once; raise --max-connections, which needs at least 4 kB of memory for each"
    )
}

impl Sink for Vec<Report> {
    fn report(&mut self, report: Report) {
        self.push(report);
    }
}
