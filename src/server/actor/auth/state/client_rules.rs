//! The settings for whose session a client may take, and how much one client may ask for.

use crate::actor::context::ServerContext;
use crate::config::{CustomSection, Rule, Section, View};

const TOPIC_LEVELS_DEFAULT: u64 = 1_000;
const SUBSCRIPTIONS_DEFAULT: u64 = 100_000;

#[derive(Debug, Clone, Copy, Default)]
pub struct ClientRules {
    pub ownership: SessionOwnership,
    pub limits: ClientLimits,
}

impl ClientRules {
    pub fn new(ownership: Option<&SessionOwnership>, limits: Option<&ClientLimits>) -> Self {
        Self {
            ownership: ownership.copied().unwrap_or_default(),
            limits: limits.copied().unwrap_or_default(),
        }
    }
}

impl ServerContext {
    pub fn client_limits(&self) -> ClientLimits {
        self.client_rules.get().copied().unwrap_or_default().limits
    }

    /// The reason why a client could not send this topic or topic filter, if it is too large.
    pub fn topic_size_fault(&self, topic: &str) -> Option<&'static str> {
        if topic.len() > usize::from(self.settings.session.max_topic_length) {
            Some("it is longer than restrictions/max-topic-length")
        } else if self.client_limits().has_too_many_levels(topic) {
            Some("it has more levels than restrictions/per-client/max-topic-levels")
        } else {
            None
        }
    }
}

/// `<security><session-ownership>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionOwnership {
    pub(crate) is_enabled: bool,
}

impl Default for SessionOwnership {
    fn default() -> Self {
        Self { is_enabled: true }
    }
}

impl CustomSection for SessionOwnership {
    fn section() -> Section {
        let rules = [Rule::flag(
            "enabled",
            true,
            "Refuses a client whose ID has a session of another user.",
        )];
        let intro = "Keeps a user from resuming, replacing or taking over the session of another user. It is on without the element too. See \
                     [access.md](access.md#protect-client-ids).";
        Section::new("security/session-ownership", "Session ownership", intro)
            .rules(rules)
            .examples(
                "<security>\n  <session-ownership>\n    <enabled>false</enabled>\n  </session-ownership>\n</security>",
                &[],
            )
    }

    fn read(ownership: &View<'_>) -> Self {
        Self {
            is_enabled: ownership.flag("enabled"),
        }
    }
}

/// `<restrictions><per-client>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientLimits {
    topic_levels: u64,
    subscriptions: u64,
}

impl Default for ClientLimits {
    fn default() -> Self {
        Self {
            topic_levels: TOPIC_LEVELS_DEFAULT,
            subscriptions: SUBSCRIPTIONS_DEFAULT,
        }
    }
}

impl ClientLimits {
    pub(crate) fn has_too_many_levels(&self, topic: &str) -> bool {
        topic.len() as u64 >= self.topic_levels
            && topic.matches('/').count() as u64 >= self.topic_levels
    }

    /// `weight` is the sum of their `filter_weight`. A lowered limit still allows long filters.
    pub fn allows_subscriptions(&self, count: usize, weight: usize) -> bool {
        count as u64 <= self.subscriptions
            && weight as u64 <= self.subscriptions.max(SUBSCRIPTIONS_DEFAULT)
    }
}

impl CustomSection for ClientLimits {
    fn section() -> Section {
        let rules = [
            Rule::number(
                "max-topic-levels",
                1..=65_536,
                "The levels of a topic or a topic filter. A client that sends more is disconnected with Topic Name invalid (0x90) or \
                 Topic Filter invalid (0x8F).",
            )
            .default(TOPIC_LEVELS_DEFAULT),
            Rule::number(
                "max-subscriptions",
                1..=1_000_000_000,
                "The subscriptions of one session. A SUBSCRIBE that would exceed it is refused as a whole with Quota exceeded (0x97). \
                 A long filter counts once for every 512 bytes or 16 levels, against this value or the default, whichever is higher.",
            )
            .default(SUBSCRIPTIONS_DEFAULT),
        ];
        let intro = "Limits what one MQTT client can make the cluster store. The defaults apply without the element too.";
        Section::new("restrictions/per-client", "Limits per client", intro)
            .rules(rules)
            .examples(
                "<restrictions>\n  <per-client>\n    <max-subscriptions>100</max-subscriptions>\n  </per-client>\n</restrictions>",
                &[],
            )
    }

    fn read(limits: &View<'_>) -> Self {
        Self {
            topic_levels: limits.get("max-topic-levels"),
            subscriptions: limits.get("max-subscriptions"),
        }
    }
}
