//! The point manifest, and the names of a point's files. Every later release must read what this
//! one writes. A manifest has no paths: they follow from its own place.

use std::fmt;

use jiff::Timestamp;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::backend::FileProblem;
use super::backend::PARTIAL;

pub(super) const FORMAT: u64 = 1;
pub(super) const MANIFEST: &str = "manifest.json";
const INDEX: &str = "index.jsonl.gz";

pub(super) const MINUTE_MS: u64 = 60_000;
pub(super) const HOUR_MS: u64 = 60 * MINUTE_MS;
pub(super) const DAY_MS: u64 = 24 * HOUR_MS;

/// Describes a restore point. The file `manifest.json` is `{"sha256":"…","point":{…}}`, with this
/// as `point`, and the checksum of its exact text.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PointManifest {
    /// Always 1 so far. A release refuses a later format than its own.
    pub(super) format: u64,
    /// The name of the cluster's directory. The id is new whenever a cluster begins empty.
    #[serde(with = "hex")]
    pub(crate) cluster: u64,
    /// The name of the point's directory: the time when it was begun, and a random number.
    pub(crate) id: String,
    /// Orders the points of a cluster, since clocks can go back.
    pub(crate) sequence: u64,
    /// The time of its pause since 1970, by the clock of the machine that ran `backup create`.
    pub(crate) time_ms: u64,
    /// `full`, `day`, `hour` or `minute`: see `parent.rs`.
    pub(crate) level: PointLevel,
    /// The id of its parent. Null for a full point.
    pub(crate) parent: Option<String>,
    /// Any of `incomplete`, `possible_loss` and `empty`.
    pub(crate) marks: Vec<PointMark>,
    /// The epoch of the cluster.
    pub(crate) epoch: u64,
    /// The last epoch in which the cluster continued after a possible loss.
    pub(crate) lost_at: u64,
    /// The length of its pause.
    pub(crate) pause_ms: u64,
    /// All actors and pages of the point, also those whose lines are in its ancestors.
    pub(crate) actors: u64,
    /// The sum of their digests modulo 2⁶⁴, in hexadecimal.
    #[serde(with = "hex")]
    pub(super) digest_sum: u64,
    /// How many entries of its own index have a `file`.
    pub(crate) changed: u64,
    /// How many of them are removals.
    pub(crate) removed: u64,
    /// The `bytes` and the `sha256` of the index file.
    pub(super) index: FileChecksum,
    /// The same for each data file, in order.
    pub(super) data: Vec<FileChecksum>,
    /// Whether its index has the `pages` of all actors. Release 0.2.19 writes none of these flags.
    #[serde(default)]
    pub(crate) lists_pages: bool,
    /// Whether its cluster has taken the place of the repository's earlier ones, by a restore or by
    /// `--begin-anew`.
    #[serde(default)]
    pub(super) is_successor: bool,
    /// Whether its cluster held the work that it had restored from another one.
    #[serde(default)]
    pub(crate) has_held_work: bool,
}

/// The parent of an incremental point is the latest point of at least its level.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PointLevel {
    Minute,
    Hour,
    Day,
    #[default]
    Full,
}

/// A reason not to restore a point by default.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PointMark {
    /// Unavailable actors have their earlier lines, or none. Or an actor lacks one of its pages.
    Incomplete,
    PossibleLoss,
    Empty,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct FileChecksum {
    pub(super) bytes: u64,
    sha256: String,
}

/// A file that a manifest lists.
pub(super) struct PointFile {
    pub(super) path: String,
    pub(super) checksum: FileChecksum,
}

/// The same in all formats, so that damage never looks like a later format.
#[derive(Serialize, Deserialize)]
struct ManifestEnvelope {
    sha256: String,
    point: Box<RawValue>,
}

impl PointManifest {
    /// The size of its own index and data files.
    pub(crate) fn bytes(&self) -> u64 {
        let sizes = self.data.iter().map(|file| file.bytes);
        sizes.fold(self.index.bytes, u64::saturating_add)
    }

    pub(crate) fn mark_names(&self) -> String {
        Vec::from_iter(self.marks.iter().map(PointMark::to_string)).join(", ")
    }

    pub(super) fn path(&self, name: &str) -> String {
        path_of(self.cluster, &self.id, name)
    }

    pub(super) fn index_file(&self) -> PointFile {
        PointFile {
            path: self.path(INDEX),
            checksum: self.index.clone(),
        }
    }

    pub(super) fn data_file(&self, number: usize) -> PointFile {
        PointFile {
            path: self.path(&format!("actors-{number}.jsonl.gz")),
            checksum: self.data[number].clone(),
        }
    }

    /// The index, and then the data files.
    pub(super) fn files(&self) -> impl Iterator<Item = PointFile> {
        let data = (0..self.data.len()).map(|number| self.data_file(number));
        [self.index_file()].into_iter().chain(data)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let point = serde_json::value::to_raw_value(self).expect("a manifest is JSON");
        let sha256 = FileChecksum::of(point.get().as_bytes()).sha256;
        serde_json::to_vec(&ManifestEnvelope { sha256, point }).expect("a manifest is JSON")
    }

    /// An error is the end of a sentence about the file.
    pub(super) fn decode(path: &str, bytes: &[u8]) -> Result<Self, FileProblem> {
        let invalid = |_| FileProblem::NotAManifest;
        let envelope: ManifestEnvelope = serde_json::from_slice(bytes).map_err(invalid)?;
        let text = envelope.point.get();
        if FileChecksum::of(text.as_bytes()).sha256 != envelope.sha256 {
            return Err(FileProblem::WrongChecksum);
        }
        let fields: serde_json::Value = serde_json::from_str(text).map_err(invalid)?;
        if fields["format"].as_u64() > Some(FORMAT) {
            return Err(FileProblem::LaterFormat);
        }
        let manifest: Self = serde_json::from_value(fields).map_err(invalid)?;
        if manifest.path(MANIFEST) != path {
            return Err(FileProblem::OfAnotherPoint);
        }
        Ok(manifest)
    }
}

impl FileChecksum {
    pub(super) fn of(bytes: &[u8]) -> Self {
        let hash = digest(&SHA256, bytes);
        let digits = hash.as_ref().iter().map(|byte| format!("{byte:02x}"));
        Self {
            bytes: bytes.len() as u64,
            sha256: digits.collect(),
        }
    }
}

impl fmt::Display for PointLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for PointMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// RFC 3339 in UTC. Without the milliseconds, `--at` would find the point before.
pub(crate) fn format_time(time_ms: u64) -> String {
    let time = Timestamp::from_millisecond(time_ms as i64).unwrap_or(Timestamp::MAX);
    format!("{time:.3}")
}

pub(super) fn new_id(now_ms: u64) -> String {
    let time = format_time(now_ms).replace(['-', ':'], "");
    format!("{time}-{:08x}", rand::random::<u32>())
}

/// When a point was begun. None if this is not the id of a point.
pub(crate) fn time_of_id(id: &str) -> Option<u64> {
    let (time, random) = id.split_once('-')?;
    u32::from_str_radix(random, 16).ok()?;
    u64::try_from(time.parse::<Timestamp>().ok()?.as_millisecond()).ok()
}

pub(super) fn path_of(cluster: u64, id: &str, name: &str) -> String {
    format!("{cluster:016x}/{id}/{name}")
}

/// The cluster, the point and the name of a file. None if no backup has written it.
pub(super) fn parse_path(path: &str) -> Option<(u64, &str, &str)> {
    let (cluster, rest) = path.split_once('/')?;
    let (id, name) = rest.split_once('/')?;
    let is_data = name.starts_with("actors-") && name.ends_with(".jsonl.gz");
    let is_known = is_data || [MANIFEST, INDEX].contains(&name) || name.ends_with(PARTIAL);
    time_of_id(id)?;
    (is_known && !name.contains('/')).then_some((parse_hex(cluster)?, id, name))
}

pub(crate) fn parse_hex(text: &str) -> Option<u64> {
    let number = u64::from_str_radix(text, 16).ok();
    number.filter(|_| text.len() == 16)
}

/// A number as 16 hexadecimal digits, since many tools round large numbers in JSON.
pub(super) mod hex {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(number: &u64, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&format!("{number:016x}"))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        u64::from_str_radix(&String::deserialize(from)?, 16).map_err(Error::custom)
    }
}
