use crate::actor::client::connect::Acceptance;
use crate::actor::client::fixture::{awaiting_answer, connect, connected};
use crate::actor::client::inbound::STORING_BYTES_MAX;
use crate::actor::flow::load::LEVEL_MAX;
use crate::mqtt::Packet;
use crate::session::Machine;

use super::*;

const INPUTS: [Input; 4] = [
    Input::Packet,
    Input::Probe,
    Input::NextRead,
    Input::FirstRead,
];

/// A reason, the first input that it blocks, and its cause.
type Row = (ReadBlock, Input, fn(&mut Client));

const ROWS: &[Row] = &[
    (ReadBlock::Paused, Input::FirstRead, Client::pause_reads),
    (ReadBlock::Overload, Input::FirstRead, |client| {
        let budget = &client.local.node().memory().hub_inboxes;
        budget.add(2 * budget.max());
    }),
    (ReadBlock::Rate, Input::Packet, |client| {
        let credits = &client.local.node().load.credits;
        credits.update(LEVEL_MAX, client.now.mono_ms);
        (0..1024).for_each(|_| {
            credits.spend(&mut client.extras.get_mut().read.spent, client.now.mono_ms)
        });
    }),
    (ReadBlock::Lease, Input::Packet, |client| {
        client.acceptance = Acceptance::Accepted;
        client.reader.awaits_lease = true;
    }),
    (ReadBlock::Ending, Input::Packet, Client::begin_closing),
    (ReadBlock::TurnLimit, Input::Packet, |client| {
        client.reader.turn_packets = TURN_PACKETS_MAX
    }),
    (ReadBlock::MassDisconnect, Input::Packet, |client| {
        client.reader.defers_disconnect = true
    }),
    (ReadBlock::FirstWindow, Input::Packet, |client| {
        client.reader.set_awaits_first_window(true)
    }),
    (ReadBlock::Requests, Input::Packet, |client| {
        client.machine = Machine::new(client.local.node().session_settings(), client.now);
        client
            .machine
            .handle_packet(connect(), &String::new, client.now, &mut client.effects);
    }),
    (ReadBlock::Order, Input::Packet, |client| {
        client.hold_publishes_until(std::future::pending())
    }),
    (ReadBlock::Storing, Input::Packet, |client| {
        client.inbound.add_storing(STORING_BYTES_MAX + 1)
    }),
    (ReadBlock::Held, Input::Packet, |client| {
        client.set_held_bytes(STORING_BYTES_MAX + 1)
    }),
    (ReadBlock::Unwritable, Input::NextRead, |client| {
        client.set_writable(false);
        (0..16_384).for_each(|_| client.write(&Packet::Pingresp));
    }),
];

#[test]
fn each_reason_blocks_its_input_and_the_later_ones() {
    actix_rt::System::new().block_on(async {
        for &(block, first, cause) in ROWS {
            let mut client = connected();
            assert_eq!(INPUTS.map(|input| client.read_block(input)), [None; 4]);
            cause(&mut client);
            assert_eq!(
                INPUTS.map(|input| client.read_block(input)),
                INPUTS.map(|input| (input >= first).then_some(block))
            );
        }
    });
}

#[test]
fn above_the_nodes_budget_only_a_client_with_nothing_waiting_is_read() {
    let causes: [(_, fn(&mut Client)); 2] = [
        (ReadBlock::Storing, |client| client.inbound.add_storing(1)),
        (ReadBlock::Held, |client| client.set_held_bytes(1)),
    ];
    actix_rt::System::new().block_on(async {
        for (block, cause) in causes {
            let mut client = connected();
            let charge = client.local.node().memory().storing.exceed(1);
            assert_eq!(INPUTS.map(|input| client.read_block(input)), [None; 4]);
            cause(&mut client);
            assert_eq!(
                INPUTS.map(|input| client.read_block(input)),
                [Some(block); 4]
            );
            drop(charge);
            assert_eq!(INPUTS.map(|input| client.read_block(input)), [None; 4]);
        }
    });
}

#[test]
fn held_messages_hide_no_read_packet_from_a_takeover() {
    actix_rt::System::new().block_on(async {
        let mut client = connected();
        client.set_held_bytes(STORING_BYTES_MAX + 1);
        client.begin_takeover_flush(oneshot::channel().0);
        assert_eq!(
            INPUTS.map(|input| client.read_block(input)),
            INPUTS.map(|input| (input >= Input::Probe).then_some(ReadBlock::Held))
        );
    });
}

#[test]
fn a_socket_that_deliveries_have_filled_is_read() {
    actix_rt::System::new().block_on(async {
        let mut client = connected();
        client.set_writable(false);
        assert_eq!(INPUTS.map(|input| client.read_block(input)), [None; 4]);
    });
}

#[test]
fn a_wait_for_the_authorization_service_blocks_reads_only_when_memory_is_short() {
    actix_rt::System::new().block_on(async {
        let [small, large] = [1, 100_000].map(awaiting_answer);
        let _charges = [&small, &large].map(|client| {
            assert!(client.has_unanswered() && client.may_take(Input::FirstRead));
            let budget = &client.local.node().memory().storing;
            budget.charge(budget.max())
        });
        assert_eq!(INPUTS.map(|input| small.read_block(input)), [None; 4]);
        let expected =
            INPUTS.map(|input| (input >= Input::Probe).then_some(ReadBlock::Authorization));
        assert_eq!(INPUTS.map(|input| large.read_block(input)), expected);
        let _charge = small.local.node().memory().storing.exceed(1);
        assert_eq!(INPUTS.map(|input| small.read_block(input)), expected);
    });
}

#[test]
fn no_later_reason_hides_a_reason_to_pause() {
    actix_rt::System::new().block_on(async {
        let (pauses, others) = ROWS.split_at(3);
        for &(block, _, cause) in pauses {
            let mut client = connected();
            others.iter().for_each(|(.., other)| other(&mut client));
            cause(&mut client);
            assert_eq!(client.read_block(Input::FirstRead), Some(block));
        }
    });
}
