//! The counters of the MQTT add-ons.

macro_rules! addon_counters {
    ($($(#[$doc:meta])* $variant:ident = $name:literal;)*) => {
        /// One counter of the MQTT Add-ons.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum AddonCounter { $($(#[$doc])* $variant,)* }

        impl AddonCounter {
            /// All counters, in the order of their discriminants.
            pub(crate) const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The exact dotted name in HiveMQ. Two are irregular: `expired-messages` has no
            /// `.count`, and dead messages of `$expired` are under `expired.topic.dead`.
            pub(crate) fn name(self) -> &'static str {
                match self { $(Self::$variant => concat!("com.hivemq.messages.", $name),)* }
            }
        }
    };
}

addon_counters! {
    /// Every expired message, whether or not the add-on is on.
    Expired = "expired-messages";
    /// Copies queued to receivers of a `$expired` topic.
    ExpiredTopicEnqueued = "expired.topic.enqueued.count";
    ExpiredTopicDropped = "expired.topic.dropped.count";
    /// Messages that expired with `$expired` already in their topic. They are not republished.
    ExpiredTopicExpired = "expired.topic.expired.count";
    ExpiredTopicDead = "expired.topic.dead.count";
    /// Every dropped message, once per receiver, whether or not the add-on is on.
    Dropped = "dropped.count";
    DroppedTopicDropped = "dropped.topic.dropped.count";
    DroppedTopicCreatedClient = "dropped.topic.message-created.client.count";
    DroppedTopicCreatedShared = "dropped.topic.message-created.shared.count";
    DroppedTopicCreatedConsumer = "dropped.topic.message-created.consumer.count";
    DroppedTopicEnqueued = "dropped.topic.enqueued.count";
    DroppedTopicDead = "dropped.topic.dead.count";
    /// Every dead message, whether or not the add-on is on.
    Dead = "dead.count";
    DeadTopicEnqueued = "dead.topic.enqueued.count";
    /// Dead messages with `$dead` already in their topic. They are not republished.
    DeadTopicDead = "dead.topic.dead.count";
    DeadTopicDropped = "dead.topic.dropped.count";
    DeadTopicExpired = "dead.topic.expired.count";
    LifecyclePublished = "client-lifecycle-topic.published.count";
    /// Events whose topic would be too long or not a valid Topic Name.
    LifecycleSkipped = "client-lifecycle-topic.skipped.count";
}
