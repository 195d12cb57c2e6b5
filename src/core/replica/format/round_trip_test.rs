//! Seeded tests that a value and its bytes determine each other.

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde::de::DeserializeOwned;

use super::command::Body;
use crate::mqtt::{QoS, ReasonCode};
use crate::replica::channel::{ChannelCommand, DurableCommand};
use crate::replica::command::Command;
use crate::replica::event::Outcome;
use crate::replica::large_payload::{Cut, INLINE_BYTES_MAX, cut};
use crate::replica::records::{decode, encode};
use crate::replica::sessions::{Checkpoint, ConsumerAction, ConsumerCommand};
use crate::replica::testing::{Bench, facts, group, message};
use crate::signal::refused_delivery::DeliveryRefusal;
use crate::signal::shortage::Shortage;
use crate::signal::{DROP_DETAIL, DropCause, DropReason, Dropped, Receiver, RenderedOnce};

/// Values of the variant with this number, each with its bytes. They are decoded from small random
/// numbers, most of which are valid for any field. Empty if there is no such variant.
fn samples<T: DeserializeOwned>(number: u8) -> Vec<(T, Vec<u8>)> {
    let mut seed = u64::from(number);
    let mut byte = move || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        [0, 0, 0, 0, 0, 0, 0, 1, 1, 1, 1, 1, 1, 1, 2, 3][(seed >> 60) as usize]
    };
    let sample = |_| {
        let mut bytes = vec![1, number];
        bytes.resize_with(400, &mut byte);
        let config = bincode::config::standard();
        let (value, len) = bincode::serde::decode_from_slice(&bytes[1..], config).ok()?;
        bytes.truncate(1 + len);
        Some((value, bytes))
    };
    (0..500).filter_map(sample).collect()
}

/// The samples of all variants, which must be at least `count`.
fn of_all_variants<T: DeserializeOwned>(count: usize) -> Vec<(T, Vec<u8>)> {
    let variants: Vec<_> = (0..).map(samples).take_while(|it| !it.is_empty()).collect();
    assert!(variants.len() >= count, "only {} variants", variants.len());
    variants.into_iter().flatten().collect()
}

#[track_caller]
fn assert_survives(command: Command) {
    assert_eq!(decode(b"", &encode(&command)), Ok(command));
}

#[test]
fn each_plain_command_is_encoded_as_it_was_read() {
    for (command, bytes) in of_all_variants::<Command>(33) {
        assert_eq!(encode(&command), bytes, "{command:?}");
        assert!(
            bytes[1] < 33 || command.since() > 11,
            "release 0.6.0 cannot read {command:?}"
        );
    }
}

#[test]
fn each_command_in_an_envelope_is_encoded_as_it_was_read() {
    for (Body(command), bytes) in of_all_variants::<Body<Command>>(30) {
        assert_eq!(encode(&Body(&command)), bytes, "{command:?}");
        assert_eq!(command.encoded_len(), bytes.len());
        assert_survives(command);
    }
    for (durable, _) in of_all_variants::<DurableCommand>(7) {
        assert_survives(ChannelCommand::from(durable).into());
    }
}

#[test]
fn a_command_stays_small() {
    assert!(size_of::<Command>() <= 96, "{}", size_of::<Command>());
}

#[test]
fn a_large_command_in_an_envelope_is_uploaded_and_keeps_its_order() {
    let mut staged = samples::<DurableCommand>(6).remove(0).0;
    let DurableCommand::Forward { message, .. } = &mut staged else {
        panic!("{staged:?}")
    };
    message.key.name = "q".into();
    Arc::make_mut(&mut message.content).body = vec![7; INLINE_BYTES_MAX].into();
    let review = Command::WithholdShared {
        group: group("g", "t"),
        seqs: vec![7; INLINE_BYTES_MAX],
    };
    for command in [ChannelCommand::from(staged).into(), review] {
        let Cut::Large {
            command: whole,
            body,
        } = cut(command.clone())
        else {
            panic!("it is not cut")
        };
        assert_survives(whole.clone());
        let Command::Whole { command: rest, .. } = whole else {
            panic!("{whole:?}")
        };
        assert_eq!(rest.adds_to_channel(), command.adds_to_channel());
        let Command::Encoded(rest) = *rest else {
            panic!("{rest:?}")
        };
        assert_eq!(rest.clone().with_upload(body), command);
        let Command::Encoded(malformed) = rest.with_upload(Bytes::from_static(b"\x01\xfa")) else {
            panic!("it is decoded")
        };
        let is_refused = malformed.outcome() == Outcome::Refused(ReasonCode::UnspecifiedError);
        assert_eq!(is_refused, command.adds_to_channel().is_none());
    }
}

#[test]
fn a_malformed_access_command_changes_no_consumer() {
    for name in [
        "\0access/unknown",
        "\0access/replace",
        "\0access/commit-whole",
    ] {
        let action = ConsumerAction::Declare(samples(0).remove(0).0);
        let bytes = encode(&Command::Consumer(Box::new(ConsumerCommand::new(
            name, action,
        ))));
        let command: Command = decode(b"", &bytes).unwrap();
        assert_eq!(encode(&command), bytes);
        let mut bench = Bench::new();
        assert_eq!(bench.run(command).0, Outcome::Stale);
        assert_eq!(bench.state.consumer_names().count(), 0);
    }
}

fn cause() -> impl Strategy<Value = DropCause> {
    let refusal = |(code, text): (u8, Option<String>)| {
        DropCause::Refused(Box::new(DeliveryRefusal::new(code, text.map(Into::into))))
    };
    prop_oneof![
        Just(DropCause::Withheld),
        prop::sample::select(&Shortage::ALL[..]).prop_map(DropCause::Shortage),
        (any::<u8>(), prop::option::of("[a ]{0,3}")).prop_map(refusal),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_drop_is_reported_alike_after_it_was_stored(
        cause in prop::option::of(cause()),
        details in prop::collection::vec(0..3_usize, 0..4),
    ) {
        let reason = cause.as_ref().map_or(DropReason::ClientMessageQueueFull, DropCause::reason);
        let texts = ["own", Shortage::Disk.detail(), reason.text()];
        let mut message = message("t");
        let properties = details.iter().map(|at| (DROP_DETAIL.into(), texts[*at].into()));
        Arc::make_mut(&mut message).user_properties.extend(properties);
        let dropped = Dropped {
            message,
            qos: QoS::AtLeastOnce,
            receiver: Receiver::Client("c".into()),
            reason,
            cause,
            at_ms: 7,
            rendered: RenderedOnce::default(),
        };
        let reported = |it: &Dropped| {
            let own = it.message.user_properties.iter().map(|(_, text)| text.to_string());
            (own.chain(it.detail().map(str::to_owned)).collect::<Vec<_>>(), it.cause.clone())
        };
        let read: Dropped = decode(b"", &encode(&dropped)).unwrap();
        prop_assert_eq!(reported(&read), reported(&dropped));
        prop_assert_eq!(encode(&read), encode(&dropped));
    }

    #[test]
    fn the_details_of_a_connection_survive(
        common_name in prop::option::of("a?"),
        names in prop::option::of(prop::collection::vec("(\\x00mount-point/)?[a\\x00]{0,2}", 0..3)),
        mount_point in "(a/)?",
        login in prop::option::of("a?"),
    ) {
        let mut facts = Arc::unwrap_or_clone(facts("c"));
        let names = names.map(|names| names.into_iter().map(Into::into).collect());
        facts.set_certificate_names(common_name.map(Into::into), names);
        facts.set_mount_point(&mount_point);
        if let Some(login) = login {
            facts.set_login(&login);
        }
        prop_assert_eq!(decode(b"", &encode(&facts)), Ok(facts));
    }

    #[test]
    fn a_checkpoint_survives_with_any_name(name in "[a\\x00]{0,3}", text in "a?", revision: u64) {
        assert_survives(Checkpoint { revision, text: text.into() }.into_command(&name));
    }
}
