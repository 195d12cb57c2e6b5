//! Collects the messages that leave a consumer's queue after a write, and makes the commands that
//! remove them.

use crate::mqtt::codec::has_discouraged;
use crate::replica::command::QueueStep;
use crate::replica::consumer::{ConsumerAction, ConsumerCommand};
use crate::signal::DropReason;

/// A longer detail on `$dropped` is cut.
const DETAIL_BYTES_MAX: usize = 256;

/// A command has one detail for all its drops, so each change of the detail begins a part.
#[derive(Default)]
pub(super) struct Finished(Vec<Part>);

#[derive(Default)]
struct Part {
    steps: Vec<(u64, QueueStep)>,
    detail: Option<String>,
}

impl Finished {
    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|part| part.steps.len()).sum()
    }

    pub(super) fn push(&mut self, position: u64, step: QueueStep) {
        match self.0.last_mut() {
            Some(part) => part.steps.push((position, step)),
            None => self.0.push(Part {
                steps: vec![(position, step)],
                detail: None,
            }),
        }
    }

    /// Adds a message that the external system has refused. `detail` is reported on `$dropped`.
    pub(super) fn refuse(&mut self, position: u64, reason: DropReason, detail: &str) {
        let detail = publishable(detail);
        match self.0.last_mut() {
            Some(part) if part.detail.as_ref().is_none_or(|known| *known == detail) => {
                part.detail = Some(detail)
            }
            _ => self.0.push(Part {
                steps: Vec::new(),
                detail: Some(detail),
            }),
        }
        self.push(position, QueueStep::Dropped(reason));
    }

    pub(super) fn into_commands(
        self,
        name: &str,
        epoch: u64,
    ) -> impl Iterator<Item = ConsumerCommand> {
        self.0
            .into_iter()
            .map(move |Part { steps, detail }| ConsumerCommand {
                name: name.into(),
                action: ConsumerAction::Acknowledge { epoch, steps },
                drop_detail: detail.map(Into::into),
            })
    }
}

/// Cuts a text, and replaces the characters for which a receiver may close its connection (MQTT 5
/// section 1.5.4).
pub(super) fn publishable(text: &str) -> String {
    let kept = text
        .char_indices()
        .take_while(|(at, char)| at + char.len_utf8() <= DETAIL_BYTES_MAX);
    kept.map(|(_, char)| {
        if has_discouraged(char.encode_utf8(&mut [0; 4])) {
            ' '
        } else {
            char
        }
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_drop_has_its_own_detail() {
        let mut finished = Finished::default();
        finished.push(1, QueueStep::Completed);
        for (position, detail) in [(2, "a"), (3, "a"), (4, "b")] {
            finished.refuse(position, DropReason::InternalError, detail);
        }
        finished.push(5, QueueStep::Completed);
        assert_eq!(finished.len(), 5);
        let shown = finished.into_commands("sink", 1).map(|command| {
            let ConsumerAction::Acknowledge { steps, .. } = command.action else {
                panic!("no acknowledgement")
            };
            format!(
                "{} {} {:?}",
                command.name,
                command.drop_detail.unwrap(),
                steps
                    .iter()
                    .map(|(position, _)| position)
                    .collect::<Vec<_>>()
            )
        });
        assert_eq!(
            shown.collect::<Vec<_>>(),
            ["sink a [1, 2, 3]", "sink b [4, 5]"]
        );
    }

    #[test]
    fn a_detail_is_short_and_has_no_control_characters() {
        assert_eq!(publishable("a\0b\nc\u{ffff}é"), "a b c é");
        assert_eq!(publishable(&"€".repeat(1_000)).len(), DETAIL_BYTES_MAX - 1);
    }
}
