//! The elements of `<mqtt><shared-subscriptions>` that choose a member for each message, and EMQX's
//! `$queue/`.

use std::collections::BTreeMap;

use crate::render::{Summary, word};
use crate::schema::{Rule, Section, View};

pub(crate) const BASE: &str = "mqtt/shared-subscriptions";

/// How a shared subscription chooses the member for a message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SharedStrategy {
    #[default]
    RoundRobin,
    HashClientId,
    HashTopic,
}

/// The words are EMQX's.
const STRATEGIES: &[(&str, SharedStrategy); 3] = &[
    ("round_robin", SharedStrategy::RoundRobin),
    ("hash_clientid", SharedStrategy::HashClientId),
    ("hash_topic", SharedStrategy::HashTopic),
];

impl SharedStrategy {
    pub(crate) fn name(self) -> &'static str {
        word(STRATEGIES, &self)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SharedSubscriptionSettings {
    pub strategy: SharedStrategy,
    /// The strategies that replace the default, by share name.
    pub groups: BTreeMap<String, SharedStrategy>,
    /// Whether `$queue/t` means `$share/$queue/t`.
    pub has_queue_prefix: bool,
}

impl SharedSubscriptionSettings {
    pub fn strategy_of(&self, share_name: &str) -> SharedStrategy {
        self.groups
            .get(share_name)
            .copied()
            .unwrap_or(self.strategy)
    }

    pub(crate) fn print_for_comparison(&self, out: &mut Summary) {
        out.heading(BASE);
        out.line("strategy", self.strategy.name());
        out.set(
            "group",
            self.groups
                .iter()
                .map(|(name, strategy)| format!("{name} ({})", strategy.name())),
        );
        out.line("queue-prefix", self.has_queue_prefix);
    }
}

pub(crate) fn section() -> Section {
    let rules = [
        Rule::choice(
            "strategy",
            STRATEGIES,
            "With `round_robin`, a QoS 1 or 2 message goes to the connected member with the fewest messages in flight, \
             and QoS 0 messages go to the members in turn. `hash_clientid` keeps the messages of one publisher with one member, in \
             order. `hash_topic` does so for the messages of one topic.",
        ),
        Rule::group("group", "The strategy for one group name.").repeated(),
        Rule::text(
            "group/name",
            "The name, such as `orders` for `$share/orders/#`.",
        )
        .if_absent("required"),
        Rule {
            default: None,
            ..Rule::choice(
                "group/strategy",
                STRATEGIES,
                "Replaces `strategy` for this name.",
            )
        }
        .if_absent("required"),
        Rule::flag(
            "queue-prefix",
            false,
            "Accepts EMQX's `$queue/t` as a shared subscription to `t` with the group name `$queue`.",
        ),
    ];
    let intro = "Chooses which member of a shared subscription gets a message. Use the same values on every node. See \
                 [shared-subscriptions.md](shared-subscriptions.md).";
    Section::new(BASE, "Shared subscription strategies", intro)
        .rules(rules)
        .examples(EXAMPLE, &[])
}

pub(crate) fn read(shared: &View<'_>) -> SharedSubscriptionSettings {
    let mut groups = BTreeMap::new();
    for group in shared.all("group") {
        let element = group.at("name");
        if !element.exists() || !group.at("strategy").exists() {
            group.error("each <group> needs <name> and <strategy>");
        }
        let Some(name) = element.content() else {
            continue;
        };
        if name.contains(['/', '+', '#']) {
            element.invalid("a group name without /, + or #, such as orders for $share/orders/t");
        } else if groups
            .insert(name.to_owned(), group.choice("strategy", STRATEGIES))
            .is_some()
        {
            element.error("another <group> has this name; remove one of them");
        }
    }
    let has_queue_prefix = shared.flag("queue-prefix");
    if has_queue_prefix && !shared.flag("enabled") {
        shared
            .at("queue-prefix")
            .error("needs shared subscriptions; set <enabled> to true, or remove this element");
    }
    SharedSubscriptionSettings {
        strategy: shared.choice("strategy", STRATEGIES),
        groups,
        has_queue_prefix,
    }
}

const EXAMPLE: &str = "\
<mqtt>
  <shared-subscriptions>
    <group><name>orders</name><strategy>hash_clientid</strategy></group>
  </shared-subscriptions>
</mqtt>";
