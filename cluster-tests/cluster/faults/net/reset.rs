//! The TCP reset with which a firewall rejects a packet.

const TCP: u8 = 6;
const FIN: u8 = 0x01;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;
/// The length of an IPv4 or TCP header without options.
const HEADER: u8 = 20;

/// The IPv4 packet that a closed port would answer with (RFC 9293, section 3.10.7.1). Resets and
/// other protocols get no answer.
pub(crate) fn answer(packet: &[u8]) -> Option<Vec<u8>> {
    let (ip, tcp) = packet.split_at_checked(usize::from(packet.first()? & 0x0F) * 4)?;
    if ip.len().min(tcp.len()) < usize::from(HEADER) || ip[9] != TCP || tcp[13] & RST != 0 {
        return None;
    }
    let number = |at: usize| u32::from_be_bytes([tcp[at], tcp[at + 1], tcp[at + 2], tcp[at + 3]]);
    let (sequence, acknowledgement, flags) = if tcp[13] & ACK != 0 {
        (number(8), 0, RST)
    } else {
        let data = u32::try_from(tcp.len().checked_sub(usize::from(tcp[12] >> 4) * 4)?).ok()?;
        (
            0,
            number(4).wrapping_add(data + (tcp[13] & (SYN | FIN)).count_ones()),
            RST | ACK,
        )
    };
    let addresses = [&ip[16..20], &ip[12..16]].concat();
    let ports = [&tcp[2..4], &tcp[..2]].concat();
    let rest = [(HEADER / 4) << 4, flags, 0, 0, 0, 0, 0, 0];
    let mut segment = [
        &ports[..],
        &sequence.to_be_bytes(),
        &acknowledgement.to_be_bytes(),
        &rest,
    ]
    .concat();
    let sum = checksum(&[&addresses[..], &[0, TCP, 0, HEADER], &segment].concat());
    segment[16..18].copy_from_slice(&sum);
    let mut header = [
        &[0x45, 0, 0, 2 * HEADER, 0, 0, 0x40, 0, 64, TCP, 0, 0][..],
        &addresses[..],
    ]
    .concat();
    let sum = checksum(&header);
    header[10..12].copy_from_slice(&sum);
    Some([header, segment].concat())
}

/// The Internet checksum of an even number of bytes.
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let add = |sum: u16, pair: &[u8; 2]| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*pair));
        sum + u16::from(carry)
    };
    (!bytes.as_chunks::<2>().0.iter().fold(0, add)).to_be_bytes()
}
