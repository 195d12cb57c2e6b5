//! Tests of the whole machine that belong to no single packet type.

mod authorization;
mod mount;
mod order;
mod pair;
mod property;
mod reason;
mod size;
mod tenants;
