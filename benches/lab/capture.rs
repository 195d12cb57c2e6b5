//! Writes a synthetic Ethernet capture in which a fixed number of connections is open at any time.
//!
//! A connection has a TCP and an MQTT handshake, QoS 1 publishes with their PUBACKs, and a
//! heartbeat. Then it disconnects, and a new one takes its place.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

pub(crate) const OPEN_CONNECTIONS: u32 = 1000;
pub(crate) const PAYLOAD_BYTES: usize = 256;
/// The publishes of a connection. The first connections have fewer, so that they do not all end
/// together.
const PUBLISHES: u32 = 250;
const FRAMES_PER_SECOND: u32 = 10_000;

const FIN_ACK: u8 = 0x11;
const SYN: u8 = 0x02;
const SYN_ACK: u8 = 0x12;
const PSH_ACK: u8 = 0x18;
const UP: usize = 0;
const DOWN: usize = 1;

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Totals {
    pub bytes: u64,
    pub frames: u32,
    pub packets: u64,
    pub connections: u32,
}

struct Connection {
    number: u32,
    /// The next sequence number of each direction.
    seq: [u32; 2],
    publishes_left: u32,
}

struct Writer {
    file: BufWriter<File>,
    totals: Totals,
}

pub(crate) fn write(path: &Path, bytes_min: u64) -> io::Result<Totals> {
    let mut writer = Writer {
        file: BufWriter::with_capacity(1 << 20, File::create(path)?),
        totals: Totals::default(),
    };
    writer.file.write_all(
        &[0xA1B2_C3D4, 0x0004_0002, 0, 0, 262_144, 1]
            .map(u32::to_le_bytes)
            .concat(),
    )?;
    let mut open = (0..OPEN_CONNECTIONS)
        .map(|index| writer.open(1 + index % PUBLISHES))
        .collect::<io::Result<Vec<_>>>()?;
    // A Remaining Length of 284: the topic, the Packet Identifier and the payload.
    let publish = [
        &b"\x32\x9C\x02\0\x18plant/line-4/temperature\0\x01"[..],
        &[b'x'; PAYLOAD_BYTES],
    ]
    .concat();
    while writer.totals.bytes < bytes_min {
        for connection in &mut open {
            writer.exchange(connection, PSH_ACK, &publish, b"\x40\x02\0\x01")?;
            connection.publishes_left -= 1;
            if connection.publishes_left == 0 {
                writer.exchange(connection, PSH_ACK, b"\xC0\0", b"\xD0\0")?;
                writer.exchange(connection, FIN_ACK, b"\xE0\0", b"")?;
                *connection = writer.open(PUBLISHES)?;
            }
        }
    }
    writer.file.flush()?;
    Ok(writer.totals)
}

impl Writer {
    fn open(&mut self, publishes: u32) -> io::Result<Connection> {
        self.totals.connections += 1;
        let mut connection = Connection {
            number: self.totals.connections,
            seq: [0; 2],
            publishes_left: publishes,
        };
        self.segment(&mut connection, UP, SYN, b"")?;
        self.segment(&mut connection, DOWN, SYN_ACK, b"")?;
        let connect = [
            &b"\x10\x16\0\x04MQTT\x04\x02\0\x3C\0\x0A"[..],
            format!("{:010}", connection.number).as_bytes(),
        ]
        .concat();
        self.exchange(&mut connection, PSH_ACK, &connect, b"\x20\x02\0\0")?;
        Ok(connection)
    }

    fn exchange(
        &mut self,
        connection: &mut Connection,
        flags: u8,
        request: &[u8],
        response: &[u8],
    ) -> io::Result<()> {
        self.segment(connection, UP, flags, request)?;
        self.segment(connection, DOWN, flags, response)
    }

    /// `packet` is one MQTT packet, or empty. The checksums are 0, as with checksum offload.
    fn segment(
        &mut self,
        connection: &mut Connection,
        direction: usize,
        flags: u8,
        packet: &[u8],
    ) -> io::Result<()> {
        let ends: [(u32, u16); 2] = [
            (0x0A00_0000 + connection.number, 50_000),
            (0xC000_0201, 1883),
        ];
        let source = ends[direction];
        let destination = ends[1 - direction];
        let frames = self.totals.frames;
        let packet_len = u16::try_from(packet.len()).unwrap();
        let frame_len = 54 + u32::from(packet_len);
        let parts: [&[u8]; 15] = [
            &(1_800_000_000 + frames / FRAMES_PER_SECOND).to_le_bytes(),
            &(frames % FRAMES_PER_SECOND * (1_000_000 / FRAMES_PER_SECOND)).to_le_bytes(),
            &frame_len.to_le_bytes(),
            &frame_len.to_le_bytes(),
            b"\x02\0\0\0\0\x01\x02\0\0\0\0\x02\x08\0\x45\0",
            &(40 + packet_len).to_be_bytes(),
            b"\0\0\x40\0\x40\x06\0\0",
            &source.0.to_be_bytes(),
            &destination.0.to_be_bytes(),
            &source.1.to_be_bytes(),
            &destination.1.to_be_bytes(),
            &connection.seq[direction].to_be_bytes(),
            &connection.seq[1 - direction].to_be_bytes(),
            &[0x50, flags, 0xFF, 0xFF, 0, 0, 0, 0],
            packet,
        ];
        for part in parts {
            self.file.write_all(part)?;
        }
        connection.seq[direction] += u32::from(packet_len) + u32::from(flags != PSH_ACK);
        self.totals.bytes += 16 + u64::from(frame_len);
        self.totals.frames += 1;
        self.totals.packets += u64::from(!packet.is_empty());
        Ok(())
    }
}
