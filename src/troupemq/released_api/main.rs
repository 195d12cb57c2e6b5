//! Names every public module, type, function, constant, field, variant and method of the releases,
//! as `cargo doc` lists them. The files beside this one are of commit 5cd2421, and `f9ac5ac6/`,
//! `94c5fd8c.rs`, `c9333376.rs`, `7343710e.rs` and `d861e295.rs` are of those commits.
//!
//! The lists are frozen. If this test stops compiling, add an alias to the `compat` module of the
//! crate that changed.

#![allow(
    dead_code,
    deprecated,
    unused_imports,
    unused_qualifications,
    elided_lifetimes_in_paths,
    irrefutable_let_patterns,
    clippy::all,
    reason = "the items are only named, never run"
)]

macro_rules! items {
    ($($module:ident)::+ : $($name:ident)*) => {
        const _: () = {
            use $($module)::+ as module;
            $(use module::$name as _;)*
        };
    };
}

macro_rules! fields {
    ([$($generics:tt)*] $type:ty : $($name:tt)*) => {
        const _: () = {
            fn f<$($generics)*>(value: &$type) {
                $(let _ = &value.$name;)*
            }
        };
    };
    ($type:ty : $($name:tt)*) => {
        fields! { [] $type: $($name)* }
    };
}

macro_rules! variants {
    ([$($generics:tt)*] $type:ty = $path:path : $($name:ident $(($($tuple:tt)*))? $({$($fields:tt)*})?),*) => {
        const _: () = {
            fn f<$($generics)*>(value: &$type) {
                use $path as Enum;
                $(if let Enum::$name $(($($tuple)*))? $({$($fields)*, ..})? = value {})*
            }
        };
    };
    ($type:path : $($variants:tt)*) => {
        variants! { [] $type = $type: $($variants)* }
    };
}

macro_rules! associated {
    ([$($generics:tt)*] $type:ty : $($name:ident)*) => {
        const _: () = {
            fn f<$($generics)*>() {
                $(let _ = <$type>::$name;)*
            }
        };
    };
    ($type:ty : $($name:ident)*) => {
        associated! { [] $type: $($name)* }
    };
}

macro_rules! trait_items {
    ($trait:path : $($name:ident)*) => {
        const _: () = {
            fn f<T: $trait>() {
                $(let _ = <T as $trait>::$name;)*
            }
        };
    };
}

mod actor;
mod addon;
mod admin;
mod associated_types;
mod auth;
mod broker;
mod cli;
mod cluster;
mod config;
mod edge;
#[macro_use]
mod f9ac5ac6;
mod internal_client;
mod listener;
mod load;
mod mqtt;
#[cfg(all(feature = "sim", feature = "fuzzing"))]
mod optional;
mod plant;
mod queue;
mod replica;
mod routing;
mod rustls_features;
mod session;
mod signal;
mod storage;
mod telemetry;
#[path = "94c5fd8c.rs"]
mod v0_2_0;
#[path = "c9333376.rs"]
mod v0_3_0;
#[path = "7343710e.rs"]
mod v0_4_0;
#[path = "d861e295.rs"]
mod v0_5_0;

#[test]
fn renamed_types_are_aliases_of_the_new_ones() {
    use std::any::TypeId;

    assert_eq!(
        TypeId::of::<troupemq::session::Seldom<u8>>(),
        TypeId::of::<troupemq::session::LazyBox<u8>>()
    );
    assert_eq!(
        TypeId::of::<troupemq::queue::Lending>(),
        TypeId::of::<troupemq::queue::prefetch::PrefetchWindow>()
    );
    assert_eq!(
        TypeId::of::<troupemq::replica::look::Look>(),
        TypeId::of::<troupemq::replica::queue_read::QueueRead>()
    );
}
