//! Delivers the retained messages for new subscriptions at the subscriber's pace.
//!
//! A subscription has a cursor into the retained messages of all shards. The next page is read when
//! the previous one is nearly sent, so a slow subscriber holds only about one page. A page for a
//! persistent session goes through its replicated queue, and the shard stores the cursor with it.
//!
//! Live messages in memory wait for the retained ones, from the SUBSCRIBE on, until their queue is
//! a quarter full. Those in a replicated queue cannot wait, because later pages are queued behind
//! them.
//!
//! A live message must not be followed by an older retained message of its topic. So that retained
//! message is sent ahead of it, and the cursor skips the topic later.

mod corrections;
mod feed;
pub(crate) mod source;
mod store;
mod unconfirmed;
mod watch;

pub(crate) use corrections::{Corrections, next_correction};
pub(crate) use feed::{Page, RetainedFeed, Wanted};
pub(crate) use source::is_nothing_retained;
pub(crate) use store::store;
pub(crate) use watch::{Watch, Watches};
