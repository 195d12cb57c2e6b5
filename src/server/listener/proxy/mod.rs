//! The PROXY protocol, by which a proxy passes on the client's address and TLS details. It is used
//! only on listeners that enable it.

mod header;

use std::io;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt};

pub use header::{Header, ProxyTls};
use header::{Step, parse};

/// The start of a connection.
#[derive(Debug)]
pub enum Preamble {
    Header(Header),
    /// There is no header. The bytes already read belong to the next protocol.
    Absent(Bytes),
}

/// Reads a header, and never past its end. Memory is bounded by the longest allowed header. The
/// caller must apply a timeout.
///
/// # Errors
/// A socket error, `UnexpectedEof` if the peer closed early, or `InvalidData` for an invalid
/// header.
pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Preamble> {
    let mut bytes = Vec::new();
    loop {
        match parse(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))? {
            Step::Header(header) => return Ok(Preamble::Header(header)),
            Step::Absent => return Ok(Preamble::Absent(bytes.into())),
            Step::More(more) => {
                let before = bytes.len();
                bytes.resize(before + more, 0);
                let count = stream
                    .read(bytes.get_mut(before..).unwrap_or_default())
                    .await?;
                if count == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                bytes.truncate(before + count);
            }
        }
    }
}
