//! Gives sessions, connections and shared queues their identities, and applies the commands that
//! carry one or another option.

use bytestring::ByteString;

use super::scope::Scope;
use crate::mqtt::{GroupId, ReasonCode};
use crate::replica::command::{Command, CommandOption};
use crate::replica::event::Outcome;
use crate::replica::ids::ShardId;
use crate::replica::queues::QueueHead;
use crate::replica::retained::cursor::RetainedCursor;
use crate::replica::state::State;

/// An event in the `Lifetime` of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SessionChange {
    Created,
    Resumed,
    Disconnected,
}

impl State {
    pub(super) fn apply_with(
        &mut self,
        scope: &mut Scope,
        options: &[CommandOption],
        command: &Command,
    ) -> Outcome {
        if matches!(command, Command::With { .. }) {
            return Outcome::Refused(ReasonCode::UnspecifiedError);
        }
        let (mut is_identified, mut take_part) = (false, None);
        for option in options {
            match option {
                CommandOption::OnlyFor(identity) if self.is_replaced(identity) => {
                    return Outcome::Stale;
                }
                CommandOption::OnlyFor(_) => is_identified = true,
                CommandOption::TakePart { first, last } => take_part = Some((*first, *last)),
                CommandOption::StartCursors | CommandOption::KeepUpload => {}
            }
        }
        scope.is_identified = is_identified;
        scope.keeps_upload = options.contains(&CommandOption::KeepUpload);
        scope.take_part = take_part;
        let outcome = self.apply_command(scope, command);
        (scope.is_identified, scope.keeps_upload, scope.take_part) = (false, false, None);
        if options.contains(&CommandOption::StartCursors) {
            self.start_cursors(command, &outcome);
        }
        outcome
    }

    /// Applies `CommandOption::StartCursors` after its command.
    fn start_cursors(&mut self, command: &Command, outcome: &Outcome) {
        let (
            Command::Subscribe {
                client,
                subscriptions,
                ..
            },
            Outcome::Subscribed(existed),
        ) = (command, outcome)
        else {
            return;
        };
        for (new, existed) in subscriptions.iter().zip(existed) {
            if new.filter.share.is_none()
                && RetainedCursor::is_wanted(new.options.retain_handling, *existed)
            {
                let start = RetainedCursor::start_of(ShardId(0));
                self.retained
                    .set_cursor(client, &new.filter.filter, start, &mut self.dirty);
            }
        }
    }

    /// The caller marks the session's record.
    pub(super) fn update_lifetime(
        &mut self,
        scope: &Scope,
        client: &ByteString,
        change: SessionChange,
    ) {
        self.note_session_change(client, change);
        if self.rules.has_identities()
            && let Some(stored) = self.sessions.table.stored_mut(client)
        {
            if change == SessionChange::Created {
                stored.lifetime.created = scope.index;
            }
            if change != SessionChange::Disconnected {
                stored.lifetime.connected = scope.index;
            }
            stored.lifetime.changed_ms = scope.now_ms;
        }
    }

    /// Creates the queue of a shared subscription, unless it has one.
    pub(super) fn ensure_group(&mut self, scope: &Scope, id: &GroupId, head: &QueueHead) {
        if self.groups.create_if_missing(id, head, &mut self.dirty) && self.rules.has_identities() {
            self.groups.ensure_epoch(id, scope.index, &mut self.dirty);
        }
    }
}
