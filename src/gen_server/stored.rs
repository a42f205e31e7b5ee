//! Reads a stored state, event or row, and migrates it if it has an earlier schema version.

use std::fmt;

use serde::de::DeserializeOwned;

use crate::encoding;
use crate::util::panics::caught;

use super::reply::BoxError;

/// A state, an event, a row or a call as an earlier release has stored it: see
/// [`GenServer::migrate`](crate::GenServer::migrate).
#[derive(Clone, Copy)]
pub struct StoredValue<'a> {
    bytes: &'a [u8],
    converts: bool,
}

impl<'a> StoredValue<'a> {
    pub(super) fn of(bytes: &'a [u8]) -> Self {
        let converts = false;
        Self { bytes, converts }
    }

    /// Deserializes the value as the type that it had in that release.
    ///
    /// # Errors
    /// The value does not fit that type.
    pub fn read<T: DeserializeOwned>(self) -> Result<T, BoxError> {
        Ok(match self.converts {
            true => encoding::convert(self.bytes)?,
            false => encoding::read(self.bytes)?,
        })
    }
}

impl fmt::Debug for StoredValue<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredValue").finish_non_exhaustive()
    }
}

/// How this release reads the states, the events or the rows of one table of an actor type.
pub(crate) struct Decoder<T> {
    pub(crate) version: u32,
    pub(crate) migrate: fn(u32, StoredValue<'_>) -> Result<T, BoxError>,
    /// See [`GenServer::NULL_STATE`](crate::GenServer::NULL_STATE).
    pub(crate) of_null: fn(StoredValue<'_>) -> Option<T>,
}

impl<T: DeserializeOwned> Decoder<T> {
    /// Deserializes a value, unless its schema version is later than this one.
    pub(crate) fn read(self, bytes: &[u8]) -> Result<T, String> {
        self.decode(bytes, false)
    }

    /// Like [`read`](Self::read), with the conversions for imported values.
    pub(crate) fn convert(self, bytes: &[u8]) -> Result<T, String> {
        self.decode(bytes, true)
    }

    fn decode(self, stored: &[u8], converts: bool) -> Result<T, String> {
        match encoding::split_state(stored)? {
            (from, bytes) if from < self.version => {
                let migrated = caught(|| (self.migrate)(from, StoredValue { bytes, converts }));
                let migrated = migrated.unwrap_or_else(|| Err("it panics".into()));
                migrated.map_err(|why| format!("its migration from version {from} fails: {why}"))
            }
            (from, bytes @ [encoding::NULL]) if from == self.version => {
                (self.of_null)(StoredValue::of(bytes)).map_or_else(|| encoding::read(bytes), Ok)
            }
            (from, bytes) if from == self.version && converts => encoding::convert(bytes),
            _ => encoding::read_state(self.version, stored),
        }
    }
}

impl<T> Clone for Decoder<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Decoder<T> {}
