//! Commands for connections, sessions and Wills.

mod connect;
pub(super) mod ending;
mod failover;
mod presence;
mod session;
mod will_check;

#[cfg(test)]
mod connect_test;
#[cfg(test)]
mod consumer_test;
#[cfg(test)]
mod deadlines_test;
#[cfg(test)]
mod failover_test;
#[cfg(test)]
mod presence_test;
#[cfg(test)]
mod session_test;
