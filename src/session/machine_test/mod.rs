//! Tests of the whole machine that belong to no single packet type.

mod order;
mod pair;
mod property;
mod reason;
mod size;
