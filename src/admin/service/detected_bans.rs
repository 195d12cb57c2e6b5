//! The bans of unstable clients. Each node detects them itself, and keeps its own in a file.

use std::io::ErrorKind;
use std::path::PathBuf;

use bytestring::ByteString;
use troupemq_session::auth::bans as detected;
use troupemq_session::auth::unstable::Cause;

use super::{Admin, BanTarget, blocking, files};
use crate::rest::model::{Ban, BanCause, Timestamp};

impl Admin {
    pub(super) fn detected_bans(&self) -> Vec<Ban> {
        let view = |(target, ban): (detected::BanTarget, detected::Ban)| {
            let (client_id, address) = match target {
                detected::BanTarget::ClientId(id) => (Some(id.to_string()), None),
                detected::BanTarget::Address(address) => (None, Some(address.to_string())),
            };
            let cause = match ban.cause {
                Cause::Flapping => BanCause::Flapping,
                Cause::Fight => BanCause::Takeovers,
            };
            let created_at = Timestamp(ban.since_ms);
            let expires_at = Some(Timestamp(ban.until_ms));
            Ban {
                client_id,
                address,
                cause,
                reason: None,
                created_by: None,
                created_at,
                expires_at,
            }
        };
        self.node.guard.bans().into_iter().map(view).collect()
    }

    pub(super) fn remove_detected_ban(&self, target: &BanTarget) -> bool {
        self.node.guard.unban(&detected_target(target))
    }

    /// Returns how many are new. A node that bans no unstable clients takes none.
    pub(super) fn add_detected_bans(&self, bans: &[Ban]) -> usize {
        self.node.guard.restore(bans.iter().filter_map(|ban| {
            let cause = if ban.cause == BanCause::Flapping {
                Cause::Flapping
            } else {
                Cause::Fight
            };
            Some((
                detected_target(&BanTarget::of(ban)),
                detected::Ban {
                    since_ms: ban.created_at.0,
                    until_ms: ban.expires_at?.0,
                    cause,
                },
            ))
        }))
    }

    /// The file is a JSON array of the API's bans.
    fn detected_bans_path(&self) -> Option<PathBuf> {
        self.settings
            .is_persistent
            .then(|| self.settings.folder.join("detected-bans.json"))
    }

    /// Returns the bans of the file. These bans are short, so a damaged file does not stop the
    /// node.
    pub(super) fn load_detected_bans(&self) -> Vec<Ban> {
        let Some(path) = self.detected_bans_path() else {
            return Vec::new();
        };
        let read =
            std::fs::read(&path).and_then(|json| Ok(serde_json::from_slice::<Vec<Ban>>(&json)?));
        if let Some(error) = read
            .as_ref()
            .err()
            .filter(|error| error.kind() != ErrorKind::NotFound)
        {
            tracing::warn!(
                path = %path.display(),
                %error,
                "cannot read the bans of unstable clients; they have ended"
            );
        }
        read.inspect(|bans| _ = self.add_detected_bans(bans))
            .unwrap_or_default()
    }

    /// Writes the file if the bans differ from `saved`. After a failure, the next call tries again.
    pub(super) async fn save_detected_bans(&self, saved: &mut Vec<Ban>) {
        let bans = self.detected_bans();
        let Some(path) = self.detected_bans_path().filter(|_| bans != *saved) else {
            return;
        };
        if let Ok(Ok(bans)) =
            blocking(move || files::replace(&path, &serde_json::to_vec(&bans)?).map(|()| bans))
                .await
        {
            *saved = bans;
        }
    }
}

fn detected_target(target: &BanTarget) -> detected::BanTarget {
    match target {
        BanTarget::ClientId(id) => detected::BanTarget::ClientId(ByteString::from(id.as_str())),
        BanTarget::Address(address) => detected::BanTarget::Address(address.as_str().into()),
    }
}
