//! The MongoDB sink against a subscriber that writes with pymongo.

fn main() {}
