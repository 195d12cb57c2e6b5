//! Session state, takeover and Keep Alive.

mod cases;
mod cluster_storm;
mod cluster_takeover;
mod keep_alive;
mod keep_alive_cases;
mod takeover;
mod takeover_cases;
