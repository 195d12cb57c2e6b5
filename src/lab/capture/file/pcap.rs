//! The pcap format: a file header, and then one record per frame.

use pcap_parser::{PcapHeader, parse_pcap_frame, parse_pcap_frame_be, parse_pcap_frame_modified, parse_pcap_header};

use super::{BLOCK_BYTES_MAX, Frame, Visit, link_type, word};
use crate::event::Micros;
use crate::input::{Damage, Input};

pub(crate) fn is_pcap(start: &[u8]) -> bool {
    let magic = start.first_chunk().map(|magic| u32::from_le_bytes(*magic));
    matches!(magic, Some(0xA1B2_C3D4 | 0xA1B2_3C4D | 0xA1B2_CD34 | 0xD4C3_B2A1 | 0x4D3C_B2A1))
}

/// # Errors
/// The first damaged record. All frames before it have been visited.
pub(crate) fn read_pcap(input: &mut Input<'_>, visit: Visit<'_>) -> Result<(), Damage> {
    let mut header = read_pcap_header(input)?;
    while !input.at_end()? {
        let offset = input.offset();
        // `cat a.pcap b.pcap`. As a time, these magic numbers would be far from today.
        if is_pcap(input.peek(4)?)
            && input.peek(8)?.get(4..).is_some_and(|version| matches!(version, [2, 0, 4, 0] | [0, 2, 0, 4]))
        {
            header = read_pcap_header(input)?;
            continue;
        }
        let header_len = if header.is_modified_format() { 24 } else { 16 };
        let len = word(input.need(header_len, "record header")?, 8, header.is_bigendian()) as usize;
        if len > BLOCK_BYTES_MAX.min((header.snaplen as usize).max(262_144)) {
            return Err(Damage::corrupt(offset, &format!("the record claims an impossible length of {len} bytes")));
        }
        let record = input.need(header_len + len, "record")?;
        let parsed = match (header.is_modified_format(), header.is_bigendian()) {
            (true, _) => parse_pcap_frame_modified(record),
            (_, true) => parse_pcap_frame_be(record),
            _ => parse_pcap_frame(record),
        };
        let (_, record) = parsed.map_err(|_| Damage::corrupt(offset, "the record is invalid"))?;
        let micros = if header.is_nanosecond_precision() { record.ts_usec / 1000 } else { record.ts_usec };
        if micros > 1_000_000 || record.origlen == 0 {
            return Err(Damage::corrupt(offset, "the record header has an impossible time or length"));
        }
        let frame = Frame {
            offset,
            time_us: Micros::from(record.ts_sec) * 1_000_000 + Micros::from(micros),
            link_type: link_type(header.network.0),
            data: record.data,
            cut: record.origlen.saturating_sub(record.caplen) as usize,
        };
        if !visit(frame) {
            break;
        }
        input.consume(header_len + len);
    }
    Ok(())
}

fn read_pcap_header(input: &mut Input<'_>) -> Result<PcapHeader, Damage> {
    let offset = input.offset();
    let (_, header) =
        parse_pcap_header(input.need(24, "file header")?).map_err(|_| Damage::corrupt(offset, "the pcap header is invalid"))?;
    if header.version_major != 2 {
        return Err(Damage::new(
            offset + 4,
            format!("pcap version {} is not supported; convert the file with `editcap -F pcapng`", header.version_major),
        ));
    }
    input.consume(24);
    Ok(header)
}
