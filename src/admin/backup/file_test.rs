use bytes::Bytes;
use troupemq_core::replica::backup::Held;
use troupemq_mqtt::{Message, QoS};

use super::*;

fn retained(shared: Option<u64>) -> Item {
    let message = Arc::new(Message {
        topic: "t".into(),
        payload: Bytes::new(),
        qos: QoS::AtLeastOnce,
        retain: true,
        payload_format_indicator: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: Vec::new(),
        message_expiry_interval: None,
        received_at_ms: 5,
        origin: troupemq_mqtt::Origin::Client("c".into()),
    });
    Item::Retained(Held { message, shared })
}

fn items() -> Vec<Item> {
    vec![
        Item::Shared(Shared::Payload("a\nb".into())),
        Item::Received {
            client: "c".into(),
            packet_id: 7,
        },
        retained(Some(0)),
    ]
}

fn encoded(items: &[Item]) -> Vec<u8> {
    encoded_by(items, &Origin::default())
}

fn encoded_by(items: &[Item], origin: &Origin) -> Vec<u8> {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut writer = Writer::new(file.reopen().unwrap(), 1_000).unwrap();
    items.iter().for_each(|item| writer.write(item).unwrap());
    let summary = writer.finish(origin).unwrap();
    let bytes = std::fs::read(file.path()).unwrap();
    assert_eq!(summary.bytes, bytes.len() as u64);
    bytes
}

fn verified(bytes: &[u8]) -> Result<(Archive, Vec<Frame>), BackupError> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    let archive = Archive::open(file)?;
    archive.verify(|_| Ok(())).map(|shared| (archive, shared))
}

#[test]
fn items_are_read_back_whole_by_part_and_by_number() {
    let (archive, shared) = verified(&encoded(&items())).unwrap();
    let read = |part| {
        let mut items = archive.items(part);
        std::iter::from_fn(|| items.next_item().unwrap().map(|(_, item)| item)).collect::<Vec<_>>()
    };
    assert_eq!(read(None)[..3], items());
    assert_eq!(read(Some(Part::OtherMessages)), [retained(Some(0))]);
    assert_eq!(archive.item_at(shared[0]).unwrap(), items()[0]);
    assert_eq!(
        (
            archive.summary.created_at_ms,
            archive.summary.counts.retained_messages
        ),
        (1_000, 1)
    );
}

#[test]
fn every_changed_byte_and_every_truncation_is_refused() {
    let bytes = encoded(&items());
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 0x10;
        assert!(verified(&changed).unwrap_err().is_bad_file(), "byte {at}");
        assert!(
            verified(&bytes[..at]).unwrap_err().is_bad_file(),
            "length {at}"
        );
    }
    assert!(
        verified(&[&bytes[..], b"\n"].concat())
            .unwrap_err()
            .is_bad_file()
    );
}

#[test]
fn the_error_names_the_cause() {
    let bytes = encoded(&items());
    let crlf: Vec<u8> = bytes
        .iter()
        .flat_map(|byte| {
            if *byte == b'\n' {
                vec![b'\r', b'\n']
            } else {
                vec![*byte]
            }
        })
        .collect();
    let newer = [&bytes[..17], &[2], &bytes[18..]].concat();
    for (file, expected) in [
        (Vec::new(), "it is empty"),
        (b"\x1f\x8b\x08".to_vec(), "compressed"),
        (b"PK\x03\x04".to_vec(), "ZIP"),
        (br#"{"errors":[]}"#.to_vec(), "JSON"),
        (crlf, "line endings"),
        (newer, "format version 2"),
        (bytes[..bytes.len() - 1].to_vec(), "its end is missing"),
        (encoded(&[retained(Some(0))]), "its payload is missing"),
    ] {
        let error = verified(&file).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_origin_keeps_its_format_and_a_newer_one_names_its_release() {
    let mut origin = Origin {
        cluster_id: Some("c1".into()),
        requires: RequiredRelease::of(12),
    };
    let bytes = encoded_by(&items(), &origin);
    let json = br#"{"cluster_id":"c1","requires":{"cluster_version":12,"release":"0.7.0"}}"#;
    assert!(bytes[..bytes.len() - usize::try_from(TRAILER_BYTES).unwrap()].ends_with(json));
    let (archive, _) = verified(&bytes).unwrap();
    assert_eq!(archive.outline(|_| Ok(())).unwrap().origin, origin);

    origin.requires = Some(RequiredRelease {
        cluster_version: 99,
        release: "9.1.0".into(),
    });
    // This release would call the item damaged.
    let error = verified(&encoded_by(&[retained(Some(7))], &origin)).unwrap_err();
    let text = error.to_string();
    assert!(
        error.is_bad_file() && text.contains("release 9.1.0") && !text.contains("damaged"),
        "{text}"
    );
}
