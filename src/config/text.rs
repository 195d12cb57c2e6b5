//! Decodes text files as editors save them: with a byte order mark, in UTF-16, or, for XML, in the
//! encoding that the file declares.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use quick_xml::Reader;
use quick_xml::events::Event;

use crate::diagnostic::{Level, Report, quote};

/// A file contains bytes that are not valid in its encoding.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not {encoding} text; save the file as UTF-8")]
pub struct NotText {
    /// The line of the first invalid byte, starting at 1.
    pub line: u32,
    encoding: &'static str,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and removes the mark.
///
/// # Errors
/// The bytes are not valid in that encoding.
pub fn decode(raw: &[u8]) -> Result<Cow<'_, str>, NotText> {
    decode_as(UTF_8, raw)
}

/// Like [`decode`], but replaces invalid bytes. For formats whose values are ASCII and whose
/// comments may be in any encoding.
pub fn decode_lossy(raw: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(raw).0
}

/// Removes the byte order mark of a file that may also be binary, such as a key. UTF-16 is
/// recognized only by its mark and only for ASCII content, which random bytes never are.
pub(crate) fn without_mark(raw: Vec<u8>) -> Vec<u8> {
    let text = Encoding::for_bom(&raw).and_then(|(encoding, _)| {
        decode(&raw)
            .ok()
            .filter(|text| encoding == UTF_8 || text.is_ascii())
    });
    text.map(|text| text.into_owned().into_bytes())
        .unwrap_or(raw)
}

/// Decodes an XML file. Returns `None` after reporting an error.
///
/// quick-xml's `DecodingReader` would be worse in two cases. It recognizes UTF-16 without a mark
/// only by a declaration, which most files lack. And it trusts the declaration, although editors
/// convert a file to UTF-8 and leave that unchanged, so it would silently change passwords.
pub(crate) fn decode_xml<'a>(raw: &'a [u8], report: &Report) -> Option<Cow<'a, str>> {
    let label = declared(raw);
    let declared = label
        .as_deref()
        .and_then(|label| Encoding::for_label_no_replacement(label.as_bytes()));
    let encoding = match (raw, label) {
        ([1..=127, 0, ..], _) => UTF_16LE,
        ([0, 1..=127, ..], _) => UTF_16BE,
        (_, None) => UTF_8,
        (_, Some(label)) if str::from_utf8(raw).is_ok() => {
            if declared != Some(UTF_8) && !raw.is_ascii() {
                let message = format!(
                    "encoding {} is declared, but the file is read as UTF-8",
                    quote(&label)
                );
                report.add(Level::Warning, 1, "", message);
            }
            UTF_8
        }
        (_, Some(label)) => {
            let Some(encoding) = declared else {
                let message = format!(
                    "the declared encoding {} is not supported; save the file as UTF-8",
                    quote(&label)
                );
                report.error(1, "", message);
                return None;
            };
            // A file whose declaration is readable as ASCII is not UTF-16.
            encoding.output_encoding()
        }
    };
    decode_as(encoding, raw)
        .inspect_err(|error| report.error(error.line, "", error.to_string()))
        .ok()
}

/// A byte order mark overrides `encoding`.
fn decode_as<'a>(encoding: &'static Encoding, raw: &'a [u8]) -> Result<Cow<'a, str>, NotText> {
    let (text, encoding, is_malformed) = encoding.decode(raw);
    if !is_malformed {
        return Ok(text);
    }
    let valid = text
        .split(char::REPLACEMENT_CHARACTER)
        .next()
        .unwrap_or_default();
    Err(NotText {
        line: u32::try_from(valid.split('\n').count()).unwrap_or(u32::MAX),
        encoding: encoding.name(),
    })
}

/// Returns the `encoding` of the XML declaration, unless a byte order mark overrides it.
fn declared(raw: &[u8]) -> Option<String> {
    match Reader::from_reader(raw.trim_ascii_start()).read_event() {
        Ok(Event::Decl(declaration)) if Encoding::for_bom(raw).is_none() => {
            Some(declaration.encoding()?.ok()?.into_owned())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    fn xml(raw: &[u8]) -> (Option<String>, Vec<String>) {
        let report = Report::new("c.xml");
        let text = decode_xml(raw, &report).map(Cow::into_owned);
        let (errors, warnings) = report.into_parts();
        (
            text,
            errors
                .iter()
                .chain(&warnings)
                .map(ToString::to_string)
                .collect(),
        )
    }

    #[test]
    fn byte_order_marks_are_removed_and_utf_16_is_decoded() {
        let forms = |text: &str| {
            [
                text.as_bytes().to_vec(),
                utf16(text, u16::to_le_bytes),
                utf16(text, u16::to_be_bytes),
            ]
        };
        for raw in forms("\u{feff}Süd\n") {
            assert_eq!(decode(&raw).unwrap(), "Süd\n");
        }
        // XML needs neither a mark nor a declaration, and a wrong declaration does no harm.
        for text in [
            "<a>Süd</a>",
            "\n<a>Süd</a>",
            "<?xml version='1.0' encoding='UTF-16'?><a>Süd</a>",
        ] {
            for raw in [forms(text), forms(&format!("\u{feff}{text}"))].concat() {
                assert_eq!(xml(&raw).0.as_deref(), Some(text));
            }
        }
    }

    #[test]
    fn a_key_file_loses_its_mark_only_if_it_is_text() {
        assert_eq!(without_mark("\u{feff}key".into()), b"key");
        assert_eq!(without_mark(utf16("\u{feff}key", u16::to_le_bytes)), b"key");
        assert_eq!(
            without_mark(b"\xFF\xFE\x12\x34".to_vec()),
            b"\xFF\xFE\x12\x34"
        );
    }

    #[test]
    fn an_invalid_byte_is_reported_with_its_line() {
        let raw = ["line\n".repeat(3000).as_bytes(), b"\xFC"].concat();
        assert_eq!(decode(&raw).unwrap_err().line, 3001);
        assert_eq!(decode_lossy(b"# S\xFCd"), "# S\u{fffd}d");
    }

    #[test]
    fn xml_may_be_in_the_encoding_that_it_declares() {
        let (text, found) = xml(b"<?xml version='1.0' encoding='ISO-8859-1'?><a>S\xFCd</a>");
        assert!(text.unwrap().ends_with("<a>Süd</a>") && found.is_empty());
        let (text, _) = xml(b"<?xml version=\"1.0\" encoding=\"Shift_JIS\"?><a>\x93\xFA</a>");
        assert!(text.unwrap().ends_with("<a>日</a>"));
        assert_eq!(
            xml(b"<a>\nS\xFCd</a>").1,
            ["c.xml:2: not UTF-8 text; save the file as UTF-8"]
        );
        assert!(
            xml(b"<?xml version='1.0' encoding='EBCDIC'?><a>\xFC</a>").1[0]
                .contains("\"EBCDIC\" is not supported")
        );
    }
}
