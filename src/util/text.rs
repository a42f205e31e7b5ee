//! Decodes text from outside. It is UTF-8, unless a byte order mark says UTF-16: Windows tools add
//! that mark, and PowerShell 5 writes UTF-16. Invalid text is never replaced by valid text.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// Why bytes are not text. The message follows a subject, such as "the body".
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum InvalidText {
    #[error("is not UTF-8 after {valid_bytes} bytes")]
    Utf8 { valid_bytes: usize },
    #[error("has the byte order mark of UTF-16, but is not valid UTF-16")]
    Utf16,
}

/// Decodes a whole text, and removes its byte order mark.
pub(crate) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, InvalidText> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if !is_malformed {
        Ok(text)
    } else if encoding == UTF_8 {
        let valid_bytes = Encoding::utf8_valid_up_to(bytes);
        Err(InvalidText::Utf8 { valid_bytes })
    } else {
        Err(InvalidText::Utf16)
    }
}

/// Like [`decode`], for a text that arrives in pieces. It holds back only the bytes that may begin
/// a mark or a character, so a short line is passed on at once.
#[cfg(feature = "app")]
pub(crate) struct TextDecoder(encoding_rs::Decoder);

#[cfg(feature = "app")]
impl TextDecoder {
    /// Stands for what cannot be decoded. No UTF-8 has this byte, so the reader can refuse the line
    /// that has it, and go on with the next.
    const INVALID: u8 = 0xff;

    pub(crate) fn new() -> Self {
        Self(UTF_8.new_decoder())
    }

    /// Converts the next bytes to UTF-8. No bytes mean the end of the text.
    pub(crate) fn decode(&mut self, mut bytes: &[u8]) -> Vec<u8> {
        use encoding_rs::DecoderResult;

        let is_end = bytes.is_empty();
        let mut text = Vec::with_capacity(bytes.len());
        let mut buffer = [0; 4096];
        loop {
            let (result, read, written) =
                self.0
                    .decode_to_utf8_without_replacement(bytes, &mut buffer, is_end);
            bytes = &bytes[read..];
            text.extend_from_slice(&buffer[..written]);
            match result {
                DecoderResult::InputEmpty => break,
                DecoderResult::OutputFull => {}
                DecoderResult::Malformed(..) => text.push(Self::INVALID),
            }
        }
        // A decoder panics if it is used after the end.
        if is_end {
            *self = Self::new();
        }
        text
    }
}

#[cfg(all(test, feature = "app"))]
mod tests {
    use super::*;

    /// Decodes a stream. The result must not depend on how the bytes arrive.
    fn streamed(bytes: &[u8]) -> Vec<u8> {
        let in_pieces = |len| -> Vec<u8> {
            let mut decoder = TextDecoder::new();
            let pieces = bytes.chunks(len).chain([&[][..], &[]]);
            pieces.flat_map(|piece| decoder.decode(piece)).collect()
        };
        let whole = in_pieces(bytes.len());
        (1..5).for_each(|len| assert_eq!(in_pieces(len), whole));
        whole
    }

    #[test]
    fn each_encoding_with_a_mark_gives_the_same_text() {
        let text = "{\"ü\":\"😀\u{fffd}\"}".repeat(500);
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.clone().into_bytes(),
            marked.clone().into_bytes(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(&*text));
            assert_eq!(streamed(&bytes), text.as_bytes());
        }
    }

    #[test]
    fn utf_16_is_not_guessed() {
        assert_eq!(decode(b"{\0}\0").as_deref(), Ok("{\0}\0"));
        assert_eq!(streamed(b"{\0}\0"), b"{\0}\0");
    }

    #[test]
    fn invalid_text_stays_invalid() {
        let utf8 = |valid_bytes| InvalidText::Utf8 { valid_bytes };
        for (bytes, error, text) in [
            (&b"a\xfc\nb"[..], utf8(1), &b"a\xff\nb"[..]),
            (b"\xef\xbb", utf8(0), b"\xff"),
            (b"\xff\xfe\0\xd8\n\0b\0", InvalidText::Utf16, b"\xff\nb"),
            (b"\xff\xfea\0b", InvalidText::Utf16, b"a\xff"),
        ] {
            assert_eq!(decode(bytes), Err(error));
            assert_eq!(streamed(bytes), text);
        }
    }
}
