use std::assert_matches;

use super::*;

#[test]
fn a_fixed_header_is_awaited_until_it_is_complete() {
    for part in [
        &[][..],
        &[0x30],
        &[0x30, 0x80],
        &[0x30, 0xFF, 0xFF],
        &[0x30, 0x80, 0x80, 0x80],
    ] {
        assert_eq!(frame(part, MAX_PACKET_SIZE), Ok(None), "{part:x?}");
    }
}

#[test]
fn remaining_lengths_are_read_at_their_boundaries() {
    let table: [(&[u8], usize); 9] = [
        (&[0x00], 0),
        (&[0x7F], 127),
        (&[0x80, 0x01], 128),
        (&[0xFF, 0x7F], 16_383),
        (&[0x80, 0x80, 0x01], 16_384),
        (&[0xFF, 0xFF, 0x7F], 2_097_151),
        (&[0x80, 0x80, 0x80, 0x01], 2_097_152),
        (&[0xFF, 0xFF, 0xFF, 0x7F], 268_435_455),
        (&[0x05, 0xAA, 0xBB], 5),
    ];
    for (length, remaining_len) in table {
        let buffer = [&[0x30], length].concat();
        let read = frame(&buffer, MAX_PACKET_SIZE).unwrap().unwrap();
        assert_eq!(read.remaining_len, remaining_len);
        assert_eq!(read.first_byte, 0x30);
        let header_len = if remaining_len == 5 { 2 } else { buffer.len() };
        assert_eq!(read.header_len, header_len);
    }
}

#[test]
fn only_mqtt_3_accepts_a_remaining_length_in_more_bytes_than_needed() {
    let connects: [(ProtocolVersion, &[u8]); 3] = [
        (ProtocolVersion::V3_1, b"\0\x06MQIsdp\x03\x02\0\0\0\x01c"),
        (ProtocolVersion::V3_1_1, b"\0\x04MQTT\x04\x02\0\0\0\x01c"),
        (ProtocolVersion::V5, b"\0\x04MQTT\x05\x02\0\0\0\0\x01c"),
    ];
    for (version, connect) in connects {
        for (first_byte, body, known) in [
            (0x10, connect, None),
            (0x30, b"\0\x01t\0", Some(version)),
            (0xC0, b"", Some(version)),
        ] {
            let packet = v3_test::read(&v3_test::packet(first_byte, body), known).unwrap();
            let expected = if version.is_v5() {
                Err(DecodeError::RemainingLength)
            } else {
                Ok(packet)
            };
            for padding in [&[0][..], &[0x80, 0], &[0x80, 0x80, 0]] {
                let bytes = Bytes::from(
                    [
                        &[first_byte, 0x80 | u8::try_from(body.len()).unwrap()],
                        padding,
                        body,
                    ]
                    .concat(),
                );
                assert_eq!(
                    frame(&bytes, MAX_PACKET_SIZE),
                    Err(DecodeError::RemainingLength)
                );
                let padded = frame_of_any_version(&bytes, MAX_PACKET_SIZE)
                    .unwrap()
                    .unwrap();
                assert_eq!(decode(padded, bytes.clone(), known), expected, "{bytes:x?}");
            }
        }
    }
}

#[test]
fn a_remaining_length_in_five_bytes_is_refused() {
    let table: [&[u8]; 3] = [
        &[0x30, 0xFF, 0xFF, 0xFF, 0xFF],
        &[0x30, 0x80, 0x80, 0x80, 0x80, 0x01],
        &[0x30, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80],
    ];
    for buffer in table {
        assert_eq!(
            frame(buffer, MAX_PACKET_SIZE),
            Err(DecodeError::RemainingLength),
            "{buffer:x?}"
        );
    }
}

#[test]
fn size_is_refused_by_the_header_alone_and_counts_the_header() {
    assert!(frame(&[0x30, 98], 100).unwrap().is_some());
    assert_eq!(
        frame(&[0x30, 99], 100),
        Err(DecodeError::PacketTooLarge {
            size: 101,
            max: 100
        })
    );
    // The two-byte length makes the difference here.
    assert!(frame(&[0x30, 0x80, 0x01], 131).unwrap().is_some());
    assert_eq!(
        frame(&[0x30, 0x80, 0x01], 130),
        Err(DecodeError::PacketTooLarge {
            size: 131,
            max: 130
        })
    );
    let largest = [0x30, 0xFF, 0xFF, 0xFF, 0x7F];
    assert_eq!(
        frame(&largest, MAX_PACKET_SIZE)
            .unwrap()
            .unwrap()
            .total_len(),
        268_435_460
    );
    assert!(frame(&largest, MAX_PACKET_SIZE - 1).is_err());
}

#[test]
fn a_packet_that_is_not_as_long_as_its_frame_is_refused() {
    let ping = Frame {
        first_byte: 0xC0,
        header_len: 2,
        remaining_len: 0,
    };
    for bytes in [&[][..], &[0xC0], &[0xC0, 0, 0]] {
        let result = decode(
            ping,
            Bytes::copy_from_slice(bytes),
            Some(ProtocolVersion::V5),
        );
        assert_matches!(result, Err(DecodeError::Malformed(_)));
    }
    let absurd = Frame {
        first_byte: 0xC0,
        header_len: 2,
        remaining_len: usize::MAX,
    };
    assert!(
        decode(
            absurd,
            Bytes::from_static(&[0xC0, 0]),
            Some(ProtocolVersion::V5)
        )
        .is_err()
    );
}

#[test]
fn a_bare_acknowledgement_decodes_the_same_in_every_version() {
    let mut bare = 0;
    for first_byte in 0..=u8::MAX {
        for [high, low] in [0, 1, 0x1234, u16::MAX].map(u16::to_be_bytes) {
            let bytes = [first_byte, 2, high, low];
            let Some(packet) = decode_bare_ack(&bytes) else {
                continue;
            };
            bare += 1;
            let frame = frame(&bytes, MAX_PACKET_SIZE).unwrap().unwrap();
            for version in [
                ProtocolVersion::V3_1,
                ProtocolVersion::V3_1_1,
                ProtocolVersion::V5,
            ] {
                assert_eq!(
                    decode(frame, Bytes::copy_from_slice(&bytes), Some(version)).as_ref(),
                    Ok(&packet)
                );
            }
        }
    }
    assert_eq!(bare, 4 * 3, "four kinds, and no identifier 0");
}
