//! Aliases that keep released names compiling. New code does not use them.

use troupemq_session::kubemq::Pattern;

/// Returns its argument: the grammar and the channel registry have the same type.
#[doc(hidden)]
pub fn registered(pattern: Pattern) -> Pattern {
    pattern
}
