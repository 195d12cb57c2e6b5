//! Rewrites a capture into the forms that other systems write.

pub(crate) struct Frame<'a> {
    seconds: u32,
    micros: u32,
    pub data: &'a [u8],
}

/// Ethernet, Ethernet with two VLAN tags, BSD loopback, OpenBSD loopback, and raw IP.
const LINK_TYPES: [u16; 5] = [1, 1, 0, 108, 101];
/// The `if_tsoffset` of the pcapng interfaces.
const OFFSET_S: u64 = 1_000_000_000;

/// Reads a little-endian pcap file with microsecond times.
pub(crate) fn frames(file: &[u8]) -> Vec<Frame<'_>> {
    let mut frames = Vec::new();
    let mut rest = &file[24..];
    while !rest.is_empty() {
        let [seconds, micros, len] =
            [0, 4, 8].map(|at| u32::from_le_bytes(rest[at..at + 4].try_into().unwrap()));
        let data;
        (data, rest) = rest[16..].split_at(len as usize);
        frames.push(Frame {
            seconds,
            micros,
            data,
        });
    }
    frames
}

/// The same Ethernet frames in big-endian files with nanosecond times.
pub(crate) fn variants(file: &[u8]) -> [(&'static str, Vec<u8>); 2] {
    let frames = frames(file);
    [
        (
            "loopback.pcap",
            pcap(&frames, LINK_TYPES[2], |_, data| relinked(2, data)),
        ),
        ("mixed-links.pcapng", pcapng(&frames)),
    ]
}

fn relinked(interface: usize, ethernet: &[u8]) -> Vec<u8> {
    let (header, ip) = ethernet.split_at(14);
    let is_ipv4 = ip[0] >> 4 == 4;
    match interface {
        0 => ethernet.to_vec(),
        1 => [
            &header[..12],
            b"\x88\xA8\0\x07\x81\0\0\x05",
            &ethernet[12..],
        ]
        .concat(),
        // The address family of IPv6 is 30 on macOS and 24 on OpenBSD.
        2 => [&[if is_ipv4 { 2 } else { 30 }, 0, 0, 0], ip].concat(),
        3 => [&[0, 0, 0, if is_ipv4 { 2 } else { 24 }], ip].concat(),
        _ => ip.to_vec(),
    }
}

/// `rewrite` gets the index and the data of each frame.
pub(crate) fn pcap(
    frames: &[Frame<'_>],
    link_type: u16,
    rewrite: impl Fn(usize, &[u8]) -> Vec<u8>,
) -> Vec<u8> {
    let mut file = words(&[0xA1B2_3C4D, 0x0002_0004, 0, 0, 262_144, link_type.into()]);
    for (index, frame) in frames.iter().enumerate() {
        let data = rewrite(index, frame.data);
        let len = u32::try_from(data.len()).unwrap();
        file.extend([words(&[frame.seconds, frame.micros * 1000, len, len]), data].concat());
    }
    file
}

/// The frames take turns on one interface of each link type.
fn pcapng(frames: &[Frame<'_>]) -> Vec<u8> {
    let mut file = block(
        0x0A0D_0D0A,
        words(&[0x1A2B_3C4D, 0x0001_0000, u32::MAX, u32::MAX]),
    );
    for link_type in LINK_TYPES {
        let resolution = words(&[
            u32::from(link_type) << 16,
            0,
            0x0009_0001,
            9 << 24,
            0x000E_0008,
        ]);
        file.extend(block(
            1,
            [&resolution[..], &OFFSET_S.to_be_bytes(), &[0; 4]].concat(),
        ));
    }
    for (frame, interface) in frames.iter().zip((0..5u8).cycle()) {
        let data = relinked(interface.into(), frame.data);
        let len = u32::try_from(data.len()).unwrap();
        let nanos =
            (u64::from(frame.seconds) - OFFSET_S) * 1_000_000_000 + u64::from(frame.micros) * 1000;
        file.extend(block(
            6,
            [
                words(&[interface.into()]),
                nanos.to_be_bytes().into(),
                words(&[len, len]),
                data,
            ]
            .concat(),
        ));
    }
    file
}

fn block(kind: u32, mut body: Vec<u8>) -> Vec<u8> {
    body.resize(body.len().next_multiple_of(4), 0);
    let len = u32::try_from(body.len() + 12).unwrap();
    [words(&[kind, len]), body, words(&[len])].concat()
}

fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes()).collect()
}
