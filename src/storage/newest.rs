//! The file `newest`, which points to the newest log file of a store. The log files alone cannot
//! show that the last one is missing, was truncated after a clean close, or is left over from
//! another store.
//!
//! It is written after the header of a new log file is durable, and before that file gets a frame.
//! So after any crash, the file that it names exists, and a later file has only a header. Earlier
//! releases ignore it, and their files have no [log id](super::file::FileHeader). A store whose
//! `newest` is missing or damaged is read without these checks.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

use super::dir::write_atomically;
use super::error::{Error, at};
use super::values::proves_damage;

pub(super) const NAME: &str = "newest";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Newest {
    /// The log id in the file headers of this store.
    pub(super) store: u64,
    /// The number of the newest log file.
    pub(super) number: u64,
    /// That file has at least this many durable bytes. After a clean close, this is its length.
    pub(super) durable: u64,
    /// The node that wrote this file.
    pub(super) node: String,
}

impl Newest {
    /// None if the store in `dir` has no such file, or it is damaged.
    ///
    /// # Errors
    /// The read has had a transient error.
    pub(super) fn read(dir: &Path) -> Result<Option<Self>, Error> {
        let path = dir.join(NAME);
        match File::open(&path).and_then(|file| io::read_to_string(file.take(4_096))) {
            Ok(text) => Ok(Self::parse(&text)),
            Err(error) if proves_damage(&error) => Ok(None),
            Err(error) => Err(at("read", &path)(error)),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
        let (checked, check) = text.rsplit_once("check ")?;
        let newest = Self {
            store: u64::from_str_radix(value("store ")?, 16).ok()?,
            number: value("file ")?.parse().ok()?,
            durable: value("bytes ")?.parse().ok()?,
            node: value("node ")?.to_owned(),
        };
        (u64::from_str_radix(check.trim_end(), 16) == Ok(xxh3_64(checked.as_bytes())))
            .then_some(newest)
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), Error> {
        let text = format!(
            "store {:016x}\nfile {}\nbytes {}\nnode {}\n",
            self.store, self.number, self.durable, self.node
        );
        let check = xxh3_64(text.as_bytes());
        write_atomically(dir, NAME, &format!("{text}check {check:016x}\n"))
    }
}
