//! Reads the presence of a shard's clients, page by page, from a position that takes constant
//! memory.
//!
//! A reader follows the latest changes. If the log no longer has all that it needs, it *scans*: it
//! gets the ended sessions and then the sessions whose versions lie between its position and the
//! start of the scan. What changes during the scan follows afterwards. So the versions of a client
//! rise, and none comes twice unless a Raft snapshot replaces the state during a scan.

use bytestring::ByteString;

use super::State;
use crate::replica::message::shift;
use crate::replica::presence::{Presence, Stamp, Status};
use crate::replica::sessions::{ScanPosition, Stored, is_internal};

/// The most sessions or changes that one read visits.
const VISITS_MAX: usize = 1024;
/// A page ends when it has this size.
const PAGE_BYTES_MAX: usize = 128 * 1024;
/// A reader that is this far behind skips the changes that a later one has replaced.
const BEHIND_MS: u64 = 2_000;

/// What a reader knows when it begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// Nothing. It gets each session.
    Snapshot,
    /// It wants only the changes from now on.
    Changes,
    /// An earlier state. It gets each session, and each ended one that the shard remembers.
    Resume,
    /// All changes up to this version.
    After(u64),
}

/// The shard has forgotten the end of a session that the reader may know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooFarBehind;

/// A reader's position in one shard.
#[derive(Debug)]
pub struct PresenceCursor {
    /// `None` reads all clients.
    client: Option<ByteString>,
    /// The reader has the changes up to this version. `None` until the first read takes the present
    /// one.
    through: Option<u64>,
    /// The sessions that have not changed since then are wanted too.
    wants_all: bool,
    /// The next scan accepts that ended sessions are forgotten, because the reader was away.
    was_away: bool,
    scan: Option<Scan>,
    /// The first part ends with this version. `None` while that is not known.
    complete_at: Option<u64>,
    /// The reader may take the one `client` for one that has a session.
    may_know_session: bool,
}

#[derive(Debug)]
struct Scan {
    until: u64,
    ended_through: u64,
    sessions: Option<ScanPosition>,
}

/// The result of a read.
struct Page<'a> {
    states: &'a mut Vec<Presence>,
    max: usize,
    bytes: usize,
}

impl Page<'_> {
    fn is_full(&self) -> bool {
        self.states.len() >= self.max || self.bytes >= PAGE_BYTES_MAX
    }

    fn push(&mut self, presence: Presence) {
        self.bytes += presence.size_bytes();
        self.states.push(presence);
    }
}

impl PresenceCursor {
    pub fn new(client: Option<ByteString>, start: Start) -> Self {
        let (through, wants_all) = match start {
            Start::Snapshot => (None, true),
            Start::Changes => (None, false),
            Start::Resume => (Some(0), true),
            Start::After(version) => (Some(version), false),
        };
        let was_away = through.is_some();
        Self {
            client,
            through,
            wants_all,
            was_away,
            scan: None,
            complete_at: None,
            may_know_session: was_away,
        }
    }

    /// Reads each session again. The ends of sessions that the reader has not got yet still come.
    pub fn restart(&mut self) {
        self.wants_all = true;
        self.scan = None;
        self.complete_at = None;
    }

    /// Whether the reads so far have given a state of the whole shard.
    pub fn is_complete(&self) -> bool {
        self.through
            .zip(self.complete_at)
            .is_some_and(|(through, complete_at)| through >= complete_at)
    }

    /// The version for `Start::After`. `None` during the snapshot.
    pub fn position(&self) -> Option<u64> {
        self.through.filter(|_| !self.wants_all)
    }
}

impl State {
    /// Sets how many bytes of ended sessions this replica remembers, from the next entry on. With
    /// `None` it keeps nothing for readers of presence.
    pub fn keep_presence(&mut self, ended_bytes_max: Option<usize>) {
        self.presence.ended_bytes_max = ended_bytes_max;
    }

    /// No change so far has a higher version.
    pub fn presence_version(&self) -> u64 {
        self.presence.versions().last
    }

    /// The state of a client id that has a session, or whose ended session is remembered.
    pub fn presence_of(&self, client: &str) -> Option<Presence> {
        self.current_presence(client)
            .map(|presence| self.presence_in_local_time(presence))
    }

    /// Fills the empty `states` with up to `max` states, and returns whether more may be ready.
    /// `now_ms` is this node's wall clock.
    pub fn read_presence(
        &self,
        cursor: &mut PresenceCursor,
        (states, max): (&mut Vec<Presence>, usize),
        now_ms: u64,
    ) -> Result<bool, TooFarBehind> {
        debug_assert!(states.is_empty() && max > 0);
        let last = self.presence.versions().last;
        let through = *cursor.through.get_or_insert(last);
        if through > last {
            return Err(TooFarBehind);
        }
        let late_before_ms = shift(now_ms, self.local_skew_ms()).saturating_sub(BEHIND_MS);
        let page = &mut Page {
            states,
            max,
            bytes: 0,
        };
        let has_more = if let Some(client) = cursor.client.clone() {
            self.read_client(cursor, (&client, through), page, late_before_ms);
            false
        } else if cursor.scan.is_some()
            || cursor.wants_all
            || self.presence.changes_after(through).is_none()
        {
            self.scan_presence(cursor, through, page)?;
            true
        } else {
            self.read_changes(cursor, through, page, late_before_ms)
        };
        states
            .iter_mut()
            .for_each(|presence| presence.since_ms = self.since_in_local_time(presence.since_ms));
        Ok(has_more)
    }

    fn scan_presence(
        &self,
        cursor: &mut PresenceCursor,
        through: u64,
        page: &mut Page<'_>,
    ) -> Result<(), TooFarBehind> {
        let versions = self.presence.versions();
        let scan = cursor.scan.get_or_insert(Scan {
            until: versions.last,
            ended_through: through,
            sessions: None,
        });
        if scan.ended_through < scan.until {
            if versions.forgotten > scan.ended_through && !cursor.was_away {
                return Err(TooFarBehind);
            }
            for ended in self
                .presence
                .ended_after(scan.ended_through)
                .take_while(|ended| ended.version <= scan.until)
            {
                page.push(ended.clone());
                if page.is_full() {
                    scan.ended_through = ended.version;
                    return Ok(());
                }
            }
            scan.ended_through = scan.until;
        }
        for (visits, (slot, stored)) in (1..).zip(self.sessions.table.scan(scan.sessions.as_ref()))
        {
            let version = stored.stamp.version;
            if version <= scan.until
                && (cursor.wants_all || version > through)
                && !is_internal(&stored.session.client)
            {
                page.push(presence_of_session(stored));
            }
            if page.is_full() || visits >= VISITS_MAX {
                scan.sessions = Some(self.sessions.table.position_after(slot));
                return Ok(());
            }
        }
        cursor.through = Some(scan.until);
        cursor.wants_all = false;
        cursor.was_away = false;
        cursor.scan = None;
        cursor.complete_at.get_or_insert(versions.last);
        Ok(())
    }

    fn read_changes(
        &self,
        cursor: &mut PresenceCursor,
        through: u64,
        page: &mut Page<'_>,
        late_before_ms: u64,
    ) -> bool {
        let last = self.presence.versions().last;
        cursor.was_away = false;
        cursor.complete_at.get_or_insert(last);
        for (visits, change) in
            (1..).zip(self.presence.changes_after(through).into_iter().flatten())
        {
            let presence = &change.presence;
            let is_replaced = || {
                self.current_presence(&presence.client)
                    .is_some_and(|now| now.version > presence.version)
            };
            if change.at_ms >= late_before_ms || !is_replaced() {
                page.push(presence.clone());
            }
            if page.is_full() || visits >= VISITS_MAX {
                cursor.through = Some(presence.version);
                return true;
            }
        }
        cursor.through = Some(last);
        false
    }

    fn read_client(
        &self,
        cursor: &mut PresenceCursor,
        (client, through): (&ByteString, u64),
        page: &mut Page<'_>,
        late_before_ms: u64,
    ) {
        let versions = self.presence.versions();
        let current = self.current_presence(client);
        let has_session = current
            .as_ref()
            .is_some_and(|current| current.status != Status::Ended);
        match current {
            // Replicas forget ended sessions at different times, so the reader may have had a later
            // version than that of the end.
            Some(current) if cursor.wants_all && !has_session && current.version > through => {
                page.push(Presence {
                    version: versions.last,
                    ..current
                });
            }
            Some(current) if current.version > through || (cursor.wants_all && has_session) => {
                let mut earlier = self
                    .presence
                    .change(current.version)
                    .filter(|_| !cursor.wants_all);
                page.push(current);
                while let Some(change) =
                    earlier.and_then(|later| self.presence.change(later.previous))
                    && change.presence.version > through
                    && change.at_ms >= late_before_ms
                    && !page.is_full()
                {
                    page.push(change.presence.clone());
                    earlier = Some(change);
                }
                page.states.reverse();
            }
            // The end of the session is forgotten.
            None if cursor.may_know_session && versions.forgotten > through => {
                page.push(Presence::new(
                    client.clone(),
                    None,
                    Status::Ended,
                    Stamp {
                        version: versions.last,
                        ..Stamp::default()
                    },
                ));
            }
            Some(_) | None => {}
        }
        cursor.through = Some(versions.last);
        cursor.wants_all = false;
        cursor.may_know_session = has_session;
        cursor.complete_at.get_or_insert(versions.last);
    }

    fn current_presence(&self, client: &str) -> Option<Presence> {
        let session = self
            .sessions
            .table
            .stored(client)
            .filter(|_| !is_internal(client));
        session
            .map(presence_of_session)
            .or_else(|| self.presence.ended(client).cloned())
    }

    fn presence_in_local_time(&self, presence: Presence) -> Presence {
        Presence {
            since_ms: self.since_in_local_time(presence.since_ms),
            ..presence
        }
    }

    fn since_in_local_time(&self, since_ms: u64) -> u64 {
        if since_ms == 0 {
            0
        } else {
            shift(since_ms, self.to_local_ms())
        }
    }
}

fn presence_of_session(Stored { session, stamp, .. }: &Stored) -> Presence {
    let (status, stamp) = match session.connection {
        Some(_) if stamp.at_ms == 0 => (
            Status::Connected,
            Stamp {
                at_ms: session.facts.connected_at_ms,
                ..*stamp
            },
        ),
        Some(_) => (Status::Connected, *stamp),
        None => (Status::Offline, *stamp),
    };
    Presence::new(
        session.client.clone(),
        session.facts.username.clone(),
        status,
        stamp,
    )
}
