//! Paging through 100,000 sessions beside MQTT traffic.

fn main() {}
