//! The associated types of all releases, for our own traits and those of the standard library.
//!
//! `<Hub as InboxHandler>::Item` is missing, because it is a hidden type.

use std::marker::PhantomData;
use std::ops::Deref;
use std::str::FromStr;
use std::sync::Arc;

use troupemq_admin::rest::{ApiError, Body, Caller, Operator, Params};
use troupemq_admin::service::Cursor;
use troupemq_config::settings::Network;
use troupemq_core::replica::retained::Matching;
use troupemq_kubemq::patterns::channels::ChannelError;
use troupemq_kubemq::patterns::queue::TransactionId;
use troupemq_mqtt::Message;
use troupemq_server::actor::client::deregister::{Claim, NotRegistered, Registering};
use troupemq_server::actor::context::signal_bus::BusItem;
use troupemq_server::actor::mailbox::inbox::InboxHandler;
use troupemq_server::actor::mailbox::messages::{ConsumerItem, GroupItem};
use troupemq_server::actor::publish::outbox_consumer::OutboxConsumer;
use troupemq_server::actor::shared::SharedSubscription;
use troupemq_server::actor::worker::queue::{Queue, QueueItem};
use troupemq_server::addon::supervisor::Supervisor;

macro_rules! same_types {
    ($($associated:ty = $expected:ty;)*) => {
        $(const _: PhantomData<$associated> = PhantomData::<$expected>;)*
    };
}

same_types! {
    <Operator as Deref>::Target = Caller;
    <Body<u8> as Deref>::Target = u8;
    <Params<u8> as Deref>::Target = u8;
    <Cursor as FromStr>::Err = ApiError;
    <Network as FromStr>::Err = ();
    <TransactionId as FromStr>::Err = ChannelError;
    <Matching<'static> as Iterator>::Item = &'static Arc<Message>;
    <Registering as Future>::Output = Result<Claim, NotRegistered>;
    <OutboxConsumer as InboxHandler>::Item = ConsumerItem;
    <Queue as InboxHandler>::Item = QueueItem;
    <SharedSubscription as InboxHandler>::Item = GroupItem;
    <Supervisor as InboxHandler>::Item = BusItem;
}

#[cfg(feature = "grpc")]
fn grpc_streams<T: troupemq_kubemq::grpc::proto::kubemq_server::Kubemq>(
    _: T::SendEventsStreamStream,
    _: T::SubscribeToEventsStream,
    _: T::SubscribeToRequestsStream,
    _: T::StreamQueueMessageStream,
    _: T::QueuesDownstreamStream,
    _: T::QueuesUpstreamStream,
) {
}
