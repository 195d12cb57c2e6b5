//! Compares the index with a `VecDeque` of slots.

use std::collections::VecDeque;

use super::*;
use crate::mqtt::QoS;
use crate::replica::payloads::StoredAs;
use crate::replica::queues::cursor::{DeliveryOptions, Link};
use crate::replica::queues::packed::Stub;
use crate::replica::testing::Seeded;

fn stub(seq: u64, bytes: u32, expires_at_ms: Option<u64>) -> Stub {
    Stub {
        seq,
        facts: 0b1001,
        bytes,
        expires_at_ms,
        stored_as: StoredAs::INLINE,
        ..Stub::default()
    }
}

fn drawn(draw: &mut Seeded, seq: u64) -> Slot {
    let expiry = [None, Some(draw.below(300)), Some(u64::MAX - draw.below(2))];
    let link = Link {
        backlog: 1 + draw.below(2),
        position: draw.below(500),
        options: DeliveryOptions(draw.pick(&[0, 5, 1 << 33])),
    };
    let stub = Stub {
        link: draw.pick(&[None, Some(link)]),
        facts: draw.pick(&[0b1001, 0b1001, 0b1010, 0b1101, 0b1000]),
        stored_as: StoredAs(draw.pick(&[1, 1, 1, 2, 900, u32::MAX])),
        tenant: draw.pick(&[0, 0, 0, 1, 70_000]),
        ..stub(
            seq,
            draw.pick(&[90, 90, 91, 0, u32::MAX]),
            draw.pick(&expiry),
        )
    };
    stub.into()
}

fn stubs<'a>(slots: impl Iterator<Item = Cow<'a, Slot>>) -> Vec<Stub> {
    slots.map(|slot| slot.stub()).collect()
}

fn compare(entries: &Entries, list: &VecDeque<Slot>, protected: Protected, draw: &mut Seeded) {
    let all: Vec<Stub> = list.iter().map(Slot::stub).collect();
    let of = |slot: Option<Cow<'_, Slot>>| slot.map(|slot| slot.stub());
    assert_eq!(
        (entries.len(), stubs(entries.iter())),
        (all.len(), all.clone())
    );
    assert_eq!(of(entries.front()).as_ref(), all.first());
    assert_eq!(of(entries.back()).as_ref(), all.last());
    let last: Vec<Stub> = all.iter().rev().take(3).copied().collect();
    assert_eq!(stubs(entries.iter().rev().take(3)), last);
    let index = draw.below(all.len() as u64 + 2) as usize;
    assert_eq!(of(entries.get(index)).as_ref(), all.get(index));
    let seq = all.get(index).map_or(u64::MAX, |it| it.seq - draw.below(2));
    assert_eq!(
        of(entries.by_seq(seq)).as_ref(),
        all.iter().find(|it| it.seq == seq)
    );
    let through = all.partition_point(|it| it.seq <= seq);
    assert_eq!(entries.count_through(seq), through);
    let from = all.partition_point(|it| it.seq < seq);
    assert_eq!(stubs(entries.starting_at(seq)), all[from..]);

    let may_expire = |it: &&Slot| {
        it.seq() > protected.through_seq
            && (it.qos() != QoS::ExactlyOnce || it.seq() > protected.begun_seq)
    };
    let mut expiring: Vec<_> = (list.iter().filter(may_expire))
        .filter_map(|it| Some((it.expires_at_ms()?, it.seq())))
        .collect();
    expiring.sort_unstable();
    assert_eq!(entries.expiring().collect::<Vec<_>>(), expiring);
    assert_eq!(entries.first_expiring().as_ref(), expiring.first());
    let with_expiry = all.iter().filter(|it| it.expires_at_ms.is_some());
    assert_eq!(entries.expiry_count(), with_expiry.count());
    let unwritten = list.iter().find(|it| !it.is_written());
    assert_eq!(
        entries.first_unwritten(),
        unwritten.map_or(u64::MAX, Slot::seq)
    );
}

#[test]
fn the_index_behaves_like_a_list_however_it_is_packed() {
    for seed in 0..12 {
        let draw = &mut Seeded::new(seed);
        let (mut entries, mut list) = (Entries::default(), VecDeque::<Slot>::new());
        let mut protected = Protected::default();
        let mut seq = draw.pick(&[0, 1 << 59]);
        for _ in 0..60 {
            let start = draw.below(list.len() as u64 + 1) as usize;
            let near = list.get(start).map_or(seq, Slot::seq);
            match draw.below(10) {
                0..=2 => {
                    for _ in 0..draw.below(200) {
                        seq += draw.pick(&[1, 1, 1, 2, 100_000]);
                        let unwritten = Stub {
                            stored_as: StoredAs::UNWRITTEN,
                            ..drawn(draw, seq).stub()
                        };
                        entries.push(unwritten.into());
                        list.push_back(unwritten.into());
                    }
                }
                3 | 4 => {
                    let first = entries.first_unwritten();
                    let unwritten = list.iter_mut().filter(|it| !it.is_written());
                    for (slot, listed) in entries.unpacked_mut(first).zip(unwritten) {
                        let written = Stub {
                            stored_as: drawn(draw, 1).stored().stored_as,
                            ..slot.stub()
                        };
                        (*slot, *listed) = (written.into(), written.into());
                    }
                    entries.pack(draw.pick(&[first, near]));
                }
                5..=7 => {
                    let mut at = draw.pick(&[0, start]);
                    for _ in 0..draw.below(200) {
                        at += usize::from(draw.below(8) == 0);
                        let Some(slot) = list.remove(at) else { break };
                        let removed = entries.remove(slot.seq()).map(|it| it.stub());
                        assert_eq!(removed, Some(slot.stub()));
                        assert!(entries.remove(slot.seq()).is_none());
                    }
                }
                8 => {
                    for slot in list.iter_mut().skip(start).take(5) {
                        let former = entries.forget_message(slot.seq()).map(|it| it.stub());
                        assert_eq!(former, Some(slot.forget_message().stub()));
                    }
                }
                _ => {
                    protected.through_seq = draw.pick(&[0, 0, near, u64::MAX]);
                    protected.begun_seq = draw.pick(&[protected.begun_seq, near]);
                    entries.protect(protected);
                }
            }
            compare(&entries, &list, protected, draw);
        }
    }
}

/// The bytes that each entry keeps allocated.
fn bytes_per_entry(expiry: fn(u64) -> Option<u64>, is_kept: fn(u64) -> bool) -> f64 {
    let mut entries = Entries::default();
    let allocated = allocation_counter::measure(|| {
        for seq in 1..=20_000 {
            entries.push(stub(seq, 90 + (seq % 7) as u32, expiry(seq)).into());
        }
        entries.pack(0);
        for seq in (1..=20_000).filter(|seq| !is_kept(*seq)) {
            entries.remove(seq);
        }
    });
    (allocated.bytes_current + 8 * allocated.count_current) as f64 / entries.len() as f64
}

#[test]
fn an_entry_takes_about_four_bytes() {
    let plain = bytes_per_entry(|_| None, |_| true);
    let expiring = bytes_per_entry(|seq| Some(1_800_000_000_000 + seq * 40), |_| true);
    let sparse = bytes_per_entry(|_| None, |seq| seq % 10 == 0);
    assert!(plain <= 4.0, "{plain}");
    assert!(expiring <= 6.0, "{expiring}");
    assert!(sparse <= 8.0, "{sparse}");
}

#[test]
fn a_removal_copies_only_its_own_block() {
    let mut entries = Entries::default();
    (1..=20_000).for_each(|seq| entries.push(stub(seq, 90, Some(seq)).into()));
    entries.pack(0);
    for seq in [1, 10_000, 20_000] {
        let allocated = allocation_counter::measure(|| assert!(entries.remove(seq).is_some()));
        assert!(
            allocated.bytes_total < 8 * BLOCK_LEN as u64,
            "{allocated:?}"
        );
    }
}
