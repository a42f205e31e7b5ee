//! Converts JSON text to UTF-8 without a byte order mark. Windows tools add that mark, and
//! PowerShell 5 writes UTF-16.

/// Stands for what cannot be decoded. No UTF-8 has this byte, so the parser reports the place.
const INVALID: u8 = 0xff;

/// How many bytes show the encoding.
const PREFIX: usize = 3;

/// A streaming decoder that detects the encoding from the first bytes.
#[derive(Debug, Default)]
pub struct TextDecoder {
    encoding: Option<TextEncoding>,
    /// The input that is not decoded yet.
    pending: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
enum TextEncoding {
    Utf8,
    /// With the function that reads a code unit.
    Utf16(fn([u8; 2]) -> u16),
}

impl TextDecoder {
    /// Decodes a whole text.
    pub fn whole(bytes: Vec<u8>) -> Vec<u8> {
        let (encoding, pending) = (None, bytes);
        Self { encoding, pending }.decode(&[])
    }

    /// Decodes the next bytes. No bytes mean the end of the input.
    pub fn decode(&mut self, bytes: &[u8]) -> Vec<u8> {
        let is_end = bytes.is_empty();
        self.pending.extend_from_slice(bytes);
        if self.encoding.is_none() && (is_end || self.pending.len() >= PREFIX) {
            let (encoding, mark) = detect(&self.pending);
            self.encoding = Some(encoding);
            self.pending.drain(..mark);
        }
        match self.encoding {
            None => Vec::new(),
            Some(TextEncoding::Utf8) => std::mem::take(&mut self.pending),
            Some(TextEncoding::Utf16(unit)) => self.utf16(unit, is_end),
        }
    }

    fn utf16(&mut self, unit: fn([u8; 2]) -> u16, is_end: bool) -> Vec<u8> {
        let mut units = Vec::from_iter(self.pending.as_chunks().0.iter().copied().map(unit));
        // A high surrogate waits for its other half.
        units.pop_if(|last| !is_end && (0xd800..0xdc00).contains(last));
        self.pending.drain(..2 * units.len());
        let mut text = Vec::with_capacity(units.len());
        for decoded in char::decode_utf16(units) {
            match decoded {
                Ok(it) => text.extend(it.encode_utf8(&mut [0; 4]).as_bytes()),
                Err(_) => text.push(INVALID),
            }
        }
        text
    }
}

/// The encoding, and the length of its byte order mark. JSON begins with ASCII, so UTF-16 without a
/// mark has a zero there.
fn detect(start: &[u8]) -> (TextEncoding, usize) {
    match start {
        [0xef, 0xbb, 0xbf, ..] => (TextEncoding::Utf8, 3),
        [0xff, 0xfe, ..] => (TextEncoding::Utf16(u16::from_le_bytes), 2),
        [0xfe, 0xff, ..] => (TextEncoding::Utf16(u16::from_be_bytes), 2),
        [1..0x80, 0, ..] => (TextEncoding::Utf16(u16::from_le_bytes), 0),
        [0, 1..0x80, ..] => (TextEncoding::Utf16(u16::from_be_bytes), 0),
        _ => (TextEncoding::Utf8, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_encoding_gives_the_same_text_however_it_arrives() {
        const TEXT: &str = "{\"ü\":\"😀\"}";
        for text in [TEXT.to_owned(), format!("\u{feff}{TEXT}")] {
            let wide = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
            let utf8 = text.clone().into_bytes();
            for bytes in [utf8, wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
                for len in 1..=bytes.len() {
                    let mut decoder = TextDecoder::default();
                    let pieces = bytes.chunks(len).chain([&[][..]]);
                    let decoded = Vec::from_iter(pieces.flat_map(|it| decoder.decode(it)));
                    assert_eq!(decoded, TEXT.as_bytes());
                }
            }
        }
        assert_eq!(TextDecoder::whole(b"5".to_vec()), b"5");
        assert_eq!(TextDecoder::whole(b"5\0\0\xd8".to_vec()), [b'5', INVALID]);
    }
}
