//! The file `newest` in a store, which names its newest file of records. Those files alone cannot tell that the last one is missing,
//! or has lost its end after a close, or is left from another store.
//!
//! It is written after the head of a new file is durable, and before that file gets a frame. So whenever a crash comes, the file that
//! it names exists, and a later file has only a head. Earlier releases ignore it, and their files have no [store id](super::file::Head).
//! A store without it, or with a damaged one, is read without these checks.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

use super::dir::write_whole;
use super::error::Error;

pub(super) const NAME: &str = "newest";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Newest {
    /// The id that the heads of this store have.
    pub(super) store: u64,
    /// The number of the file.
    pub(super) number: u64,
    /// The file has at least so many durable bytes. After a close, these are all.
    pub(super) durable: u64,
    /// The node that wrote it.
    pub(super) node: String,
}

impl Newest {
    /// None if the store in `dir` has no such file, or it is damaged.
    pub(super) fn read(dir: &Path) -> Option<Self> {
        let (file, mut text) = (File::open(dir.join(NAME)).ok()?, String::new());
        file.take(4_096).read_to_string(&mut text).ok()?;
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
        write_whole(dir, NAME, &format!("{text}check {check:016x}\n"))
    }
}
