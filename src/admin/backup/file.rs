//! The backup file. Numbers are big-endian.
//!
//! | Part | Content |
//! | --- | --- |
//! | header | `MAGIC`, the format version (u16), the time of creation (u64, ms since the epoch) |
//! | frames | Each has its `Part` (u8), its length (u32) and an encoded `Item` |
//! | trailer | The counts (7 × u64), the SHA-256 of everything before it, `END` |
//!
//! Since release 0.7.0, the last frame has the backup's `Origin`. It is a shared payload to which no
//! item refers, so earlier releases ignore it. Their own files never end with such an item.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use troupemq_core::replica::backup::{Counts, Item, Part, Shared};
use troupemq_storage::RequiredRelease;

use super::error::BackupError;

const MAGIC: &[u8; 16] = b"TroupeMQ backup\n";
pub(super) const END: &[u8; 8] = b"\nend\0\0\0\n";
const VERSION: u16 = 1;
pub(super) const HEADER_BYTES: u64 = 26;
const FRAME_HEAD_BYTES: u64 = 5;
const COUNTS_BYTES: u64 = 56;
const DIGEST_BYTES: u64 = 32;
pub(super) const TRAILER_BYTES: u64 = COUNTS_BYTES + DIGEST_BYTES + END.len() as u64;
/// The largest MQTT packet, with room for the item's other fields.
const FRAME_BYTES_MAX: u32 = 257 * 1024 * 1024;
const ORIGIN_BYTES_MAX: u32 = 4096;
const BUFFER_BYTES: usize = 256 * 1024;

/// What the header and the trailer say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Summary {
    pub created_at_ms: u64,
    pub bytes: u64,
    pub counts: Counts,
}

/// The cluster that made a backup. The JSON of this type is a data format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Origin {
    pub cluster_id: Option<String>,
    pub requires: Option<RequiredRelease>,
}

/// What is known of a file with a correct checksum, before any item is decoded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Outline {
    /// Empty for the backup of an earlier release.
    pub origin: Origin,
    pub largest_item_bytes: u32,
}

/// Writes a backup file.
pub(super) struct Writer {
    file: BufWriter<File>,
    digest: Context,
    summary: Summary,
}

impl Writer {
    pub(super) fn new(file: File, created_at_ms: u64) -> io::Result<Self> {
        let summary = Summary {
            created_at_ms,
            bytes: 0,
            counts: Counts::default(),
        };
        let mut writer = Self {
            file: BufWriter::with_capacity(BUFFER_BYTES, file),
            digest: Context::new(&SHA256),
            summary,
        };
        writer.put(
            &[
                &MAGIC[..],
                &VERSION.to_be_bytes(),
                &created_at_ms.to_be_bytes(),
            ]
            .concat(),
        )?;
        Ok(writer)
    }

    pub(super) fn write(&mut self, item: &Item) -> io::Result<()> {
        let bytes = item.encode();
        let length = u32::try_from(bytes.len())
            .ok()
            .filter(|length| *length <= FRAME_BYTES_MAX);
        let length =
            length.ok_or_else(|| io::Error::other("an item is too large for the backup format"))?;
        self.summary.counts.count(item);
        self.put(&[item.part() as u8])?;
        self.put(&length.to_be_bytes())?;
        self.put(&bytes)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.summary.bytes
    }

    /// Writes the origin and the trailer, and flushes the file to disk.
    pub(super) fn finish(mut self, origin: &Origin) -> io::Result<Summary> {
        let json = serde_json::to_vec(origin)?;
        self.write(&Item::Shared(Shared::Payload(json.into())))?;
        let Counts {
            sessions,
            subscriptions,
            queued_messages,
            retained_messages,
            wills,
            channels,
            channel_messages,
        } = self.summary.counts;
        for count in [
            sessions,
            subscriptions,
            queued_messages,
            retained_messages,
            wills,
            channels,
            channel_messages,
        ] {
            self.put(&count.to_be_bytes())?;
        }
        let digest = self.digest.clone().finish();
        self.put(digest.as_ref())?;
        self.put(END)?;
        self.file.flush()?;
        self.file.get_ref().sync_all()?;
        Ok(self.summary)
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.digest.update(bytes);
        self.summary.bytes += bytes.len() as u64;
        self.file.write_all(bytes)
    }
}

/// Checks the first `HEADER_BYTES` of a file, and returns the time of creation.
pub(super) fn read_header(start: &[u8]) -> Result<u64, BackupError> {
    let mut rest = start
        .strip_prefix(MAGIC)
        .ok_or_else(|| BackupError::NotABackup(describe(start)))?;
    let version = u16::from_be_bytes(take(&mut rest).ok_or(BackupError::Incomplete)?);
    if version != VERSION {
        return Err(BackupError::OtherVersion {
            found: version,
            known: VERSION,
        });
    }
    Ok(u64::from_be_bytes(
        take(&mut rest).ok_or(BackupError::Incomplete)?,
    ))
}

fn describe(start: &[u8]) -> &'static str {
    match start {
        [] => "it is empty",
        [0x1f, 0x8b, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] => "it is compressed; unpack it first",
        [b'P', b'K', ..] => {
            "it is a ZIP archive; unpack it first (backups of HiveMQ cannot be restored)"
        }
        [b'-', b'-', ..] => {
            "it looks like a multipart form; send the file itself as the request body"
        }
        [b'{', ..] => "it looks like JSON, such as the error response of a failed download",
        _ if start.starts_with(b"TroupeMQ backup") => {
            "its line endings were changed; transfer it as a binary file"
        }
        _ => "it does not start with the backup header",
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

/// An open backup file whose header and trailer are valid.
#[derive(Debug, Clone)]
pub(super) struct Archive {
    file: Arc<File>,
    pub summary: Summary,
    digest: [u8; 32],
}

/// The position and part of an encoded item.
#[derive(Debug, Clone, Copy)]
pub(super) struct Frame {
    offset: u64,
    pub length: u32,
    part: u8,
}

impl Frame {
    fn damaged(self, what: &'static str) -> BackupError {
        BackupError::Damaged {
            offset: self.offset,
            what,
        }
    }
}

impl Archive {
    pub(super) fn open(file: File) -> Result<Self, BackupError> {
        let bytes = file.metadata()?.len();
        let file = Arc::new(file);
        let mut header = Vec::new();
        Section {
            file: &file,
            position: 0,
        }
        .take(HEADER_BYTES)
        .read_to_end(&mut header)?;
        let created_at_ms = read_header(&header)?;
        let position = bytes
            .checked_sub(TRAILER_BYTES)
            .filter(|position| *position >= HEADER_BYTES)
            .ok_or(BackupError::Incomplete)?;
        let mut trailer = Vec::new();
        Section {
            file: &file,
            position,
        }
        .take(TRAILER_BYTES)
        .read_to_end(&mut trailer)?;
        let mut rest = trailer.strip_suffix(END).ok_or(BackupError::Incomplete)?;
        let mut count = || take(&mut rest).map_or(0, u64::from_be_bytes);
        let counts = Counts {
            sessions: count(),
            subscriptions: count(),
            queued_messages: count(),
            retained_messages: count(),
            wills: count(),
            channels: count(),
            channel_messages: count(),
        };
        let digest = take(&mut rest).ok_or(BackupError::Incomplete)?;
        Ok(Self {
            file,
            summary: Summary {
                created_at_ms,
                bytes,
                counts,
            },
            digest,
        })
    }

    /// The number of bytes that the checksum covers.
    fn covered(&self) -> u64 {
        self.summary.bytes - DIGEST_BYTES - END.len() as u64
    }

    /// `progress` gets the fraction that is done, and may stop the check.
    pub(super) fn verify_checksum(
        &self,
        mut progress: impl FnMut(f64) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        let covered = self.covered();
        let mut content = Section {
            file: &self.file,
            position: 0,
        }
        .take(covered);
        let mut digest = Context::new(&SHA256);
        let mut buffer = vec![0; BUFFER_BYTES];
        while let read @ 1.. = content.read(&mut buffer)? {
            digest.update(&buffer[..read]);
            progress(self.fraction(covered - content.limit()))?;
        }
        if digest.finish().as_ref() != self.digest {
            return Err(BackupError::Checksum);
        }
        Ok(())
    }

    /// Checks the checksum and then every item, whatever memory that takes.
    pub(super) fn verify(
        &self,
        mut progress: impl FnMut(f64) -> Result<(), BackupError>,
    ) -> Result<Vec<Frame>, BackupError> {
        self.outline(&mut progress)?;
        self.verify_items(progress)
    }

    /// The first half of `verify`, which takes little memory. Refuses the backup of a newer cluster
    /// version.
    pub(super) fn outline(
        &self,
        mut progress: impl FnMut(f64) -> Result<(), BackupError>,
    ) -> Result<Outline, BackupError> {
        self.verify_checksum(|done| progress(done / 2.0))?;
        let mut outline = Outline::default();
        let mut items = self.items(None);
        let mut last = None;
        while let Some(frame) = items.next_frame()? {
            outline.largest_item_bytes = outline.largest_item_bytes.max(frame.length);
            last = Some(frame);
        }
        let is_origin = |it: &Frame| it.part == Part::Shared as u8 && it.length <= ORIGIN_BYTES_MAX;
        if let Some(frame) = last.filter(is_origin)
            && let Item::Shared(Shared::Payload(json)) = self.item_at(frame)?
        {
            outline.origin = serde_json::from_slice(&json).unwrap_or_default();
        }
        match &outline.origin.requires {
            Some(required) if required.is_newer() => Err(BackupError::Newer(required.clone())),
            _ => Ok(outline),
        }
    }

    /// The second half of `verify`. Returns the frames of the shared content, by number.
    pub(super) fn verify_items(
        &self,
        mut progress: impl FnMut(f64) -> Result<(), BackupError>,
    ) -> Result<Vec<Frame>, BackupError> {
        let mut shared = Vec::new();
        let mut counts = Counts::default();
        let mut items = self.items(None);
        while let Some((frame, item)) = items.next_item()? {
            if item
                .reference()
                .is_some_and(|number| number >= shared.len() as u64)
            {
                return Err(frame.damaged("its payload is missing"));
            }
            if item.part() == Part::Shared {
                shared.push(frame);
            }
            counts.count(&item);
            progress(0.5 + self.fraction(frame.offset) / 2.0)?;
        }
        if counts != self.summary.counts {
            return Err(BackupError::Damaged {
                offset: self.covered() - COUNTS_BYTES,
                what: "the counts do not match the content",
            });
        }
        Ok(shared)
    }

    /// Reads the items of one part, or all, in file order.
    pub(super) fn items(&self, part: Option<Part>) -> Items<'_> {
        let reader = BufReader::with_capacity(
            BUFFER_BYTES,
            Section {
                file: &self.file,
                position: HEADER_BYTES,
            },
        );
        Items {
            reader,
            part,
            offset: HEADER_BYTES,
            end: self.summary.bytes - TRAILER_BYTES,
            unread_bytes: 0,
            buffer: Vec::new(),
        }
    }

    pub(super) fn item_at(&self, frame: Frame) -> Result<Item, BackupError> {
        let mut bytes = vec![0; frame.length as usize];
        self.file.read_exact_at(&mut bytes, frame.offset)?;
        Item::decode(&bytes).map_err(|what| frame.damaged(what))
    }

    fn fraction(&self, offset: u64) -> f64 {
        offset as f64 / self.summary.bytes as f64
    }
}

/// A sequential reader of items.
pub(super) struct Items<'a> {
    reader: BufReader<Section<'a>>,
    part: Option<Part>,
    offset: u64,
    end: u64,
    /// The length of the last frame, unless it was read.
    unread_bytes: u32,
    buffer: Vec<u8>,
}

impl Items<'_> {
    pub(super) fn next_item(&mut self) -> Result<Option<(Frame, Item)>, BackupError> {
        let Some(frame) = self.next_frame()? else {
            return Ok(None);
        };
        Ok(Some((frame, self.read(frame)?)))
    }

    /// Finds the next item without reading it.
    pub(super) fn next_frame(&mut self) -> Result<Option<Frame>, BackupError> {
        while self.offset < self.end {
            self.reader.seek_relative(i64::from(self.unread_bytes))?;
            let mut head = [0; 5];
            self.reader.read_exact(&mut head)?;
            let [part, length @ ..] = head;
            let frame = Frame {
                offset: self.offset + FRAME_HEAD_BYTES,
                length: u32::from_be_bytes(length),
                part,
            };
            self.offset = frame.offset + u64::from(frame.length);
            self.unread_bytes = frame.length;
            if frame.length > FRAME_BYTES_MAX || self.offset > self.end {
                return Err(frame.damaged("it is too long"));
            }
            if self.part.is_none_or(|wanted| wanted as u8 == part) {
                return Ok(Some(frame));
            }
        }
        Ok(None)
    }

    /// Reads the item that `next_frame` has just found.
    pub(super) fn read(&mut self, frame: Frame) -> Result<Item, BackupError> {
        self.buffer.resize(frame.length as usize, 0);
        self.reader.read_exact(&mut self.buffer)?;
        self.unread_bytes = 0;
        let item = Item::decode(&self.buffer).map_err(|what| frame.damaged(what))?;
        if self.buffer.len() > BUFFER_BYTES {
            self.buffer = Vec::new();
        }
        if item.part() as u8 == frame.part {
            Ok(item)
        } else {
            Err(frame.damaged("it is in the wrong part"))
        }
    }
}

/// Reads a shared file from a position of its own.
struct Section<'a> {
    file: &'a File,
    position: u64,
}

impl Read for Section<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.position)?;
        self.position += read as u64;
        Ok(read)
    }
}

impl io::Seek for Section<'_> {
    fn seek(&mut self, to: io::SeekFrom) -> io::Result<u64> {
        let position = match to {
            io::SeekFrom::Start(position) => Some(position),
            io::SeekFrom::Current(by) => self.position.checked_add_signed(by),
            io::SeekFrom::End(by) => self.file.metadata()?.len().checked_add_signed(by),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

#[cfg(test)]
#[path = "file_test.rs"]
mod tests;
