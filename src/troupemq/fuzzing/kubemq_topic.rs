//! Fuzzes KubeMQ's topic grammar. Each input is read as a channel name and as a filter.

use bytestring::ByteString;
use troupemq_session::kubemq::{Grammar, Pattern, channel};

use crate::mqtt::packet::{RetainHandling, SubscriptionOptions};
use crate::mqtt::{ProtocolVersion, QoS};

pub fn kubemq_topic(data: &[u8]) {
    let text = ByteString::from(String::from_utf8_lossy(data).into_owned());
    assert_eq!(*channel::of(&channel::topic(Pattern::Store, &text)), *text);
    let options = SubscriptionOptions {
        qos: QoS::AtLeastOnce,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::Send,
    };
    let Ok(subscribed) =
        Grammar::default().subscribe(&text, (options, None), "client", ProtocolVersion::V5)
    else {
        return;
    };
    let filter = &subscribed.canonical.filter;
    match subscribed.pattern {
        Some(pattern) => assert_eq!(*channel::topic(pattern, &subscribed.channel()), **filter),
        None => assert!(filter.starts_with("$reply/client/")),
    }
    let topic = ByteString::from(filter.replace(['+', '#'], "level"));
    assert!(subscribed.matches(&topic) && !subscribed.shown_topic(&topic).is_empty());
}
