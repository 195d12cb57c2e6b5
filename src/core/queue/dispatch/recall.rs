//! Decides when a member must return the entries that its connection cannot send.
//!
//! A connection has one send window for all its subscriptions, and a dispatcher sees only its own
//! entries. So it asks a member that finishes nothing. It recalls entries only if another member can
//! take them. Otherwise they keep their place at the connection, so that no subscription starves.

use super::{Dispatcher, MemberKey, MemberState};

/// What the dispatcher knows about a member's connection. A finished entry resets it.
#[derive(Debug, Default)]
pub(super) struct Sending {
    /// The member has got entries since its last recall.
    pub(super) may_have_unsent: bool,
    /// It had entries when the current interval began.
    had_entries: bool,
    /// It has had entries for a whole interval.
    is_stalled: bool,
    is_asked: bool,
    /// Its connection cannot send. It gets entries only while no member is available.
    pub(super) is_blocked: bool,
}

impl MemberState {
    /// Whether the member can send a further entry now, or is finishing those that it has.
    pub(super) fn is_available(&self) -> bool {
        self.window > 0
            && !self.refused
            && !self.sending.is_blocked
            && (self.free() > 0 || !self.sending.is_stalled)
    }
}

impl Dispatcher {
    pub fn begin_interval(&mut self) {
        self.members.edit(|members| {
            for member in members {
                member.sending.had_entries = member.held > 0;
            }
        });
    }

    /// Returns the members to ask whether they can send, and for each whether it must also return
    /// its unsent entries. Pass each answer to `set_blocked`.
    pub fn end_interval(&mut self) -> Vec<(MemberKey, bool)> {
        // Otherwise a recalled entry could visit all blocked members, one in each interval.
        let asks_all = std::mem::take(&mut self.has_recalled);
        self.members
            .edit(|members| Self::queries(members, asks_all))
    }

    fn queries(members: &mut [MemberState], asks_all: bool) -> Vec<(MemberKey, bool)> {
        for member in &mut *members {
            member.sending.is_stalled = member.sending.had_entries && member.held > 0;
        }
        let available = members.iter().filter(|it| it.is_available()).count();
        let mut queries = Vec::new();
        for member in members.iter_mut().filter(|it| !it.sending.is_asked) {
            let recalls = member.sending.is_stalled
                && member.sending.may_have_unsent
                && available > usize::from(member.is_available());
            if recalls || (member.free() > 0 && (asks_all || member.sending.is_blocked)) {
                member.sending.is_asked = true;
                member.sending.may_have_unsent &= !recalls;
                queries.push((member.key, recalls));
            }
        }
        queries
    }

    /// Records an answer, or `None` for a failed query. It is ignored if the member has finished an
    /// entry since the query.
    pub fn set_blocked(&mut self, member: MemberKey, is_blocked: Option<bool>) {
        if let Some(member) = self.member_mut(member)
            && std::mem::take(&mut member.sending.is_asked)
        {
            member.sending.is_blocked = is_blocked == Some(true);
            member.sending.may_have_unsent |= is_blocked.is_none();
        }
    }

    /// Like `refuse`, but a recalled entry does not lower its member's limit.
    pub fn take_refused(&mut self, seq: u64) {
        let member = self.holder(seq).and_then(|key| self.member_mut(key));
        match member.filter(|it| it.sending.is_asked || it.sending.is_blocked) {
            Some(member) => {
                member.sending.is_blocked = true;
                self.has_recalled = true;
                self.give_back(seq);
            }
            None => self.refuse(seq),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: MemberKey = (1, 1, 1);
    const B: MemberKey = (1, 1, 2);

    fn interval(dispatcher: &mut Dispatcher) -> Vec<(MemberKey, bool)> {
        dispatcher.begin_interval();
        dispatcher.end_interval()
    }

    fn dispatch(dispatcher: &mut Dispatcher) -> Vec<(u64, MemberKey)> {
        dispatcher.retry();
        let handed = dispatcher.dispatch(u64::MAX);
        handed.iter().map(|it| (it.seq, it.member)).collect()
    }

    #[test]
    fn a_blocked_member_has_entries_only_while_no_other_is_available() {
        let mut dispatcher = Dispatcher::new();
        dispatcher.set_members(&[(A, 1), (B, 1)]);
        dispatcher.offer(1..=2);
        assert_eq!(dispatch(&mut dispatcher), [(1, A), (2, B)]);
        assert_eq!(interval(&mut dispatcher), [], "both are busy");
        dispatcher.done(2);
        assert_eq!(interval(&mut dispatcher), [(A, true)]);
        dispatcher.take_refused(1);
        dispatcher.set_blocked(A, Some(true));
        dispatcher.offer([3]);
        assert_eq!(dispatch(&mut dispatcher), [(1, B)]);
        assert_eq!(dispatch(&mut dispatcher), [], "B may finish soon");
        assert_eq!(interval(&mut dispatcher), [(A, false)]);
        dispatcher.set_blocked(A, Some(true));
        assert_eq!(dispatch(&mut dispatcher), [(3, A)]);
    }

    #[test]
    fn a_member_with_a_long_job_is_asked_once_and_gets_the_next_job_at_once() {
        let mut dispatcher = Dispatcher::new();
        dispatcher.set_members(&[(A, 1), (B, 1)]);
        dispatcher.offer([1]);
        assert_eq!(dispatch(&mut dispatcher), [(1, A)]);
        assert_eq!(interval(&mut dispatcher), [(A, true)]);
        dispatcher.set_blocked(A, Some(true));
        assert_eq!(interval(&mut dispatcher), []);
        dispatcher.done(1);
        dispatcher.offer(2..=3);
        assert_eq!(dispatch(&mut dispatcher), [(2, B), (3, A)]);
    }
}
