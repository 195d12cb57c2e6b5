//! Reads Java key stores (JKS).
//!
//! The file is a list of keys and certificates, followed by a SHA-1 checksum that covers the
//! store's password. Each key is encrypted with a SHA-1 key stream from its own password.

use aws_lc_rs::digest::{Context, Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};
use der::Decode;
use der::asn1::AnyRef;

pub(super) const MAGIC: &[u8] = &[0xFE, 0xED, 0xFE, 0xED];
/// JCEKS has the same layout, but encrypts keys differently.
pub(super) const JCEKS_MAGIC: &[u8] = &[0xCE, 0xCE, 0xCE, 0xCE];

const PRIVATE_KEY: u32 = 1;
const TRUSTED_CERTIFICATE: u32 = 2;
/// A constant that Java mixes into the checksum.
const CHECKSUM_SALT: &[u8] = b"Mighty Aphrodite";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Error {
    Damaged,
    Password,
}

#[derive(Default)]
pub(super) struct Entries<'a> {
    /// Each encrypted key with its certificate chain.
    pub(super) keys: Vec<(&'a [u8], Vec<&'a [u8]>)>,
    pub(super) trusted: Vec<&'a [u8]>,
}

/// As in Java, the checksum is not verified without a password.
pub(super) fn open<'a>(bytes: &'a [u8], password: &str) -> Result<Entries<'a>, Error> {
    let mut reader = Reader(bytes);
    let entries = reader.entries().ok_or(Error::Damaged)?;
    let content = bytes
        .get(..bytes.len() - reader.0.len())
        .ok_or(Error::Damaged)?;
    let checksum = reader.take(SHA1_OUTPUT_LEN).ok_or(Error::Damaged)?;
    if !password.is_empty()
        && sha1(&[&utf16(password), CHECKSUM_SALT, content]).as_ref() != checksum
    {
        return Err(Error::Password);
    }
    Ok(entries)
}

/// Returns the key as PKCS #8, or `None` if the password is incorrect.
pub(super) fn decrypt(encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    // EncryptedPrivateKeyInfo ::= SEQUENCE { algorithm, OCTET STRING (salt, key, checksum) }
    let fields = Vec::<AnyRef<'_>>::from_der(encrypted).ok()?;
    let (salt, rest) = fields.get(1)?.value().split_at_checked(SHA1_OUTPUT_LEN)?;
    let (body, checksum) = rest.split_at_checked(rest.len().checked_sub(SHA1_OUTPUT_LEN)?)?;
    let password = utf16(password);
    let mut key = Vec::with_capacity(body.len());
    let mut stream = sha1(&[&password, salt]);
    for block in body.chunks(SHA1_OUTPUT_LEN) {
        key.extend(
            block
                .iter()
                .zip(stream.as_ref())
                .map(|(byte, mask)| byte ^ mask),
        );
        stream = sha1(&[&password, stream.as_ref()]);
    }
    (sha1(&[&password, &key]).as_ref() == checksum).then_some(key)
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    parts.iter().for_each(|part| context.update(part));
    context.finish()
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn entries(&mut self) -> Option<Entries<'a>> {
        self.take(MAGIC.len())?;
        let version = self.number().filter(|version| matches!(version, 1 | 2))?;
        let mut entries = Entries::default();
        for _ in 0..self.number()? {
            let tag = self.number()?;
            // The alias and the creation time.
            self.text()?;
            self.take(size_of::<u64>())?;
            match tag {
                PRIVATE_KEY => {
                    let key = self.blob()?;
                    let chain = (0..self.number()?)
                        .map(|_| self.certificate(version))
                        .collect::<Option<_>>()?;
                    entries.keys.push((key, chain));
                }
                TRUSTED_CERTIFICATE => entries.trusted.push(self.certificate(version)?),
                _ => return None,
            }
        }
        Some(entries)
    }

    fn certificate(&mut self, version: u32) -> Option<&'a [u8]> {
        if version == 2 {
            // The type, always `X.509`.
            self.text()?;
        }
        self.blob()
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let len = u16::from_be_bytes(self.take(2)?.try_into().ok()?);
        self.take(len.into())
    }

    fn blob(&mut self) -> Option<&'a [u8]> {
        let len = self.number()?.try_into().ok()?;
        self.take(len)
    }

    fn number(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(taken)
    }
}
