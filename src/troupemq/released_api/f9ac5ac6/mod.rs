//! The public items of commit f9ac5ac6, by crate. Items with `#[doc(hidden)]` are not promised, and
//! not listed.
//!
//! The `all_*` lists are exhaustive patterns. They also stop compiling if a type gains a field or a
//! variant, or becomes `#[non_exhaustive]`, because that breaks programs that construct it or match
//! on it.

macro_rules! all_fields {
    ([$($generics:tt)*] $type:ty = $path:path : $($name:tt)*) => {
        const _: () = {
            fn f<$($generics)*>(value: &$type) {
                use $path as Struct;
                let Struct { $($name: _),* } = value;
            }
        };
    };
    ($type:path : $($name:tt)*) => {
        all_fields! { [] $type = $type: $($name)* }
    };
}

macro_rules! all_variants {
    ([$($generics:tt)*] $type:ty = $path:path : $($name:ident $(($($tuple:tt)*))? $({$($fields:tt)*})?),*) => {
        const _: () = {
            fn f<$($generics)*>(value: &$type) {
                use $path as Enum;
                match *value {
                    $(Enum::$name $(($($tuple)*))? $({$($fields)*})? => {})*
                }
            }
        };
    };
    ($type:path : $($variants:tt)*) => {
        all_variants! { [] $type = $type: $($variants)* }
    };
}

/// The variants of a `#[non_exhaustive]` enum, each with all its fields.
macro_rules! open_variants {
    ($type:path : $($name:ident $(($($tuple:tt)*))? $({$($fields:tt)*})?),*) => {
        const _: () = {
            fn f(value: &$type) {
                use $type as Enum;
                $(if let Enum::$name $(($($tuple)*))? $({$($fields)*})? = value {})*
            }
        };
    };
}

mod cluster;
mod config;
#[cfg(all(feature = "kafka", feature = "mongodb"))]
mod connectors;
mod core;
mod http;
#[cfg(feature = "grpc")]
mod kubemq;
mod lab;
mod load;
mod mqtt;
#[cfg(all(feature = "sim", feature = "fuzzing"))]
mod optional;
mod root;
mod server;
mod session;
mod storage;
mod telemetry;

/// Nodes send KubeMQ's commands and queries, and their responses, to each other in this encoding.
#[test]
fn kubemq_requests_and_responses_keep_their_bytes() {
    use troupemq::kubemq::patterns::rpc::{Request, Response};

    fn encode(value: &impl serde::Serialize) -> Vec<u8> {
        bincode::serde::encode_to_vec(value, bincode::config::standard())
            .expect("it can be encoded")
    }

    let request = Request {
        id: "a".into(),
        client_id: "b".into(),
        channel: "c".into(),
        metadata: "d".into(),
        tags: vec![("e".into(), "f".into())],
        body: "g".into(),
        span: "h".into(),
        reply_channel: "i".into(),
        timeout_ms: 300,
        cache_key: "j".into(),
        cache_ttl_s: 7,
    };
    assert_eq!(
        encode(&request),
        b"\x01a\x01b\x01c\x01d\x01\x01e\x01f\x01g\x01h\x01i\xfb\x2c\x01\x01j\x07"
    );
    let response = Response {
        client_id: "a".into(),
        metadata: "b".into(),
        tags: vec![("c".into(), "d".into())],
        body: "e".into(),
        span: "f".into(),
        timestamp_ns: -3,
        executed: true,
        error: "g".into(),
        cache_hit: false,
    };
    assert_eq!(
        encode(&response),
        b"\x01a\x01b\x01\x01c\x01d\x01e\x01f\x05\x01\x01g\x00"
    );
}
