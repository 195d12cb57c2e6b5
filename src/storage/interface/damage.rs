//! The extent of the damage that a node has found in its data.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::error::StorageError;

/// Damage that only a refill from the peers repairs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    /// The groups whose replicas are damaged. `None` if the damage is in a file that all groups
    /// share.
    pub groups: Option<BTreeSet<u16>>,
    /// The first finding, with its file and position.
    pub reason: String,
}

impl Damage {
    /// `None` unless `error` reports damage. A place that starts with `group N` confines it to that
    /// group.
    pub(crate) fn of(error: &StorageError) -> Option<Self> {
        let StorageError::Damaged { offset, .. } = error else {
            return None;
        };
        let group = offset
            .strip_prefix("group ")
            .and_then(|rest| rest.split(' ').next()?.parse().ok());
        Some(Self {
            groups: group.map(|group| [group].into()),
            reason: error.finding(),
        })
    }

    pub fn affects(&self, group: u16) -> bool {
        self.groups
            .as_ref()
            .is_none_or(|groups| groups.contains(&group))
    }

    pub(crate) fn covers(&self, other: &Self) -> bool {
        other
            .groups
            .as_ref()
            .map_or(self.groups.is_none(), |groups| {
                groups.iter().all(|group| self.affects(*group))
            })
    }

    /// Adds this damage to `known`.
    pub(crate) fn add_to(self, known: &mut Option<Self>) {
        *known = Some(match known.take() {
            Some(known) => Self {
                groups: known
                    .groups
                    .zip(self.groups)
                    .map(|(one, other)| &one | &other),
                reason: known.reason,
            },
            None => self,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(place: &str) -> Damage {
        Damage::of(&StorageError::damaged(
            "state".as_ref(),
            place,
            "it is unreadable",
        ))
        .unwrap()
    }

    #[test]
    fn damage_is_confined_to_the_groups_that_its_places_name() {
        assert_eq!(Damage::of(&StorageError::Engine("group 1".into())), None);
        assert_eq!(
            at("group 2").reason,
            "state is damaged at group 2: it is unreadable"
        );
        let mut known = Some(at("group 2 key a"));
        at("group 11 load").add_to(&mut known);
        let both = known.clone().unwrap();
        assert_eq!(both.groups, Some([2, 11].into()));
        assert!(
            both.covers(&at("group 2"))
                && !both.covers(&at("group 1"))
                && !both.covers(&at("byte 7"))
        );
        at("byte 7").add_to(&mut known);
        assert!(
            known.is_some_and(|all| all.affects(0) && all.covers(&both) && all.covers(&at("open")))
        );
    }
}
