//! Public items of `troupemq::addon` at commit 5cd2421.

items! { troupemq: addon }
items! {
    troupemq::addon: AddonCounter AddonSettings Count Rendered Skipped dead on_enqueued record record_made render supervisor
}
items! { troupemq::addon::supervisor: AddonRenderer Supervisor SupervisorMail }

variants! {
    troupemq::addon::AddonCounter: Expired, ExpiredTopicEnqueued, ExpiredTopicDropped, ExpiredTopicExpired, ExpiredTopicDead,
    Dropped, DroppedTopicDropped, DroppedTopicCreatedClient, DroppedTopicCreatedShared, DroppedTopicCreatedConsumer,
    DroppedTopicEnqueued, DroppedTopicDead, Dead, DeadTopicEnqueued, DeadTopicDead, DeadTopicDropped, DeadTopicExpired,
    LifecyclePublished, LifecycleSkipped
}
associated! { troupemq::addon::AddonCounter: ALL name }
fields! { troupemq::addon::AddonSettings: expired dropped dead lifecycle message_expiry_max_s }
associated! { troupemq::addon::AddonSettings: new }
fields! { troupemq::addon::Count: counter by }
fields! { troupemq::addon::Rendered: message counts skipped }
variants! { troupemq::addon::Skipped: TopicTooLong, LifecycleTopic }
associated! { troupemq::addon::supervisor::AddonRenderer: new with_events }
associated! { troupemq::addon::supervisor::Supervisor: start_for }
