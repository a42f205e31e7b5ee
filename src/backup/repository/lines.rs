//! Compressed files of lines, and the digest of an export line.
//!
//! The digest is computed from the stored bytes, so it does not depend on how a later release
//! would serialize the actor. It omits the version, since a read can change that.

use std::io::{BufRead, BufReader, BufWriter, Read, Write};

use crate::node::admin::requests::backup::{Key, key_of};
use crate::saved::Saved;
use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::downloads::{Downloads, PointError};
use super::manifest::PointFile;
use crate::backup::format::line;
use crate::backup::format::trailer::Delimiters;

/// No actor has a longer line. The reader splits one there, which makes it invalid.
const LINE_BYTES_MAX: u64 = 256 << 20;

/// Follows the type and the key, in which each quote is escaped.
const VERSION_FIELD: &[u8] = br#","version":{"#;

/// The beginning of an export line, and also the state of a page.
#[derive(Serialize, Deserialize)]
pub(super) struct TypeAndKey {
    #[serde(rename = "type")]
    pub(super) actor_type: String,
    pub(super) key: String,
}

/// A compressed file that is built in memory.
pub(super) struct GzipLines {
    /// Each write to the encoder has a fixed cost, and most lines are short.
    encoder: BufWriter<GzEncoder<Vec<u8>>>,
    pub(super) text_bytes: usize,
}

impl TypeAndKey {
    pub(super) fn to_key(&self) -> Option<Key> {
        key_of(&self.actor_type, &self.key).ok()
    }
}

impl GzipLines {
    pub(super) fn new() -> Self {
        Self {
            encoder: BufWriter::new(GzEncoder::new(Vec::new(), Compression::fast())),
            text_bytes: 0,
        }
    }

    /// Appends a line, which has its newline.
    pub(super) fn push(&mut self, line: &[u8]) {
        self.text_bytes += line.len();
        self.encoder.write_all(line).expect("it writes to memory");
    }

    pub(super) fn finish(self) -> Vec<u8> {
        let encoder = self.encoder.into_inner().expect("it writes to memory");
        encoder.finish().expect("it writes to memory")
    }
}

/// Checks a file, and then passes on each line with its newline.
pub(super) fn read_lines(
    downloads: &mut Downloads<'_>,
    file: &PointFile,
    mut each: impl FnMut(&[u8]) -> Result<(), PointError>,
) -> Result<(), PointError> {
    let bytes = downloads.take(file)?;
    let mut text = BufReader::new(GzDecoder::new(&bytes[..]));
    let mut line = Vec::new();
    loop {
        line.clear();
        match (&mut text)
            .take(LINE_BYTES_MAX)
            .read_until(b'\n', &mut line)
        {
            Ok(0) => return Ok(()),
            Ok(_) => each(&line)?,
            Err(error) => return Err(PointError::invalid(file, error)),
        }
    }
}

/// The export line of an actor, and its digest.
pub(super) fn line_of(actor: Saved) -> Result<(Vec<u8>, u64), String> {
    let text = line::write(actor, Delimiters::default())?.into_bytes();
    let digest = digest_of(&text).expect("an export line has a version");
    Ok((text, digest))
}

/// The key of an export line, without parsing its state.
pub(super) fn key_in(line: &[u8]) -> Option<Key> {
    let object = [around_version(line)?.0, b"}"].concat();
    serde_json::from_slice::<TypeAndKey>(&object).ok()?.to_key()
}

/// The first 8 bytes of the SHA-256 of a line with its newline, without the text `,"version":{…}`.
pub(super) fn digest_of(line: &[u8]) -> Option<u64> {
    let (before, after) = around_version(line)?;
    let mut hash = Context::new(&SHA256);
    hash.update(before);
    hash.update(after);
    Some(u64::from_be_bytes(*hash.finish().as_ref().first_chunk()?))
}

fn around_version(line: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut windows = line.windows(VERSION_FIELD.len());
    let (before, rest) = line.split_at(windows.position(|bytes| bytes == VERSION_FIELD)?);
    let end = rest.iter().position(|byte| *byte == b'}')?;
    Some((before, &rest[end + 1..]))
}
