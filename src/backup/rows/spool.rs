//! Keeps records in a temporary file, since a point has an actor and its pages in any order. The
//! file has no name, so nothing of it outlives the process.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use crate::protocol::codec;
use crate::protocol::types::Key;
use crate::saved::{Saved, serialize};

pub(super) struct RecordSpool {
    file: File,
    places: HashMap<Key, Range<u64>>,
    end: u64,
}

impl RecordSpool {
    pub(super) fn new() -> Result<Self, String> {
        Ok(Self {
            file: tempfile::tempfile().map_err(failure)?,
            places: HashMap::new(),
            end: 0,
        })
    }

    pub(super) fn put(&mut self, key: Key, record: &Saved) -> Result<(), String> {
        let (bytes, start) = (serialize(record), self.end);
        self.file.write_all_at(&bytes, start).map_err(failure)?;
        self.end += bytes.len() as u64;
        self.places.insert(key, start..self.end);
        Ok(())
    }

    pub(super) fn get(&self, key: &Key) -> Result<Option<Saved>, String> {
        let Some(place) = self.places.get(key) else {
            return Ok(None);
        };
        let mut bytes = vec![0; (place.end - place.start) as usize];
        self.file
            .read_exact_at(&mut bytes, place.start)
            .map_err(failure)?;
        codec::read(&bytes)
            .map(Some)
            .map_err(|error| error.to_string())
    }
}

fn failure(error: io::Error) -> String {
    format!(
        "the temporary file for the pages has failed: {error}; set TMPDIR to a disk with space for them"
    )
}
