//! The basic types of the protocol: node identities, the cluster config, epochs, time, actor keys
//! and their hashing, and request ids.

use std::cell::Cell;
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;
use smol_str::SmolStr;

use super::codec::{self, UnknownFields};
use super::defect::{Defect, Planted};
use super::site::Site;

/// The longest name or address of a node, in bytes, that is accepted from a peer. Real ones are shorter.
const TEXT_BYTES_MAX: usize = 512;

/// The most bytes of all actor type names of one node. Every view carries these names.
const HOSTS_BYTES_MAX: usize = 4_096;

/// The name of a node, `NAME@HOST`. It stays the same across restarts.
#[derive(Clone, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(
    clippy::derived_hash_with_manual_eq,
    reason = "it compares what is hashed, but for what is the same memory"
)]
#[serde(try_from = "Arc<str>")]
pub struct NodeName(Arc<str>);

impl PartialEq for NodeName {
    /// Compares the pointers first, since the two names are usually clones of each other.
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

impl NodeName {
    /// Wraps a name without validation. Names from outside must be validated first (see
    /// [`crate::config`]).
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        Self(name.into())
    }

    /// The nodes that a user may mean: the one with this full name, or else all with the name
    /// `short`.
    pub(crate) fn meant<'a>(
        &self,
        short: &str,
        known: impl IntoIterator<Item = &'a Self, IntoIter: Clone>,
    ) -> Vec<&'a Self> {
        let known = known.into_iter();
        match known.clone().find(|known| known.is_called(self.as_str())) {
            Some(whole) => vec![whole],
            None => known.filter(|known| known.short() == short).collect(),
        }
    }

    /// The full name, `NAME@HOST`.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether `whole` is this node's full name. Host names are case-insensitive.
    pub(crate) fn is_called(&self, whole: &str) -> bool {
        match (self.0.split_once('@'), whole.split_once('@')) {
            (Some((ours, host)), Some((name, other))) => {
                ours == name && host.eq_ignore_ascii_case(other)
            }
            _ => *self.0 == *whole,
        }
    }

    /// The short name: the text before the `@`, by which an operator refers to the node.
    pub fn short(&self) -> &str {
        self.0.split('@').next().unwrap_or(&self.0)
    }
}

impl TryFrom<Arc<str>> for NodeName {
    type Error = &'static str;

    /// Accepts a name from a peer if it is not too long, and all its characters are safe to log.
    fn try_from(name: Arc<str>) -> Result<Self, &'static str> {
        if name.len() > TEXT_BYTES_MAX {
            return Err("no node's name is that long");
        }
        if !name.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("no node's name has such characters");
        }
        Ok(Self(name))
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One incarnation of a node: its name, and a number that strictly increases with each restart or
/// eviction.
///
/// An evicted incarnation is never admitted again. The process drops its state and takes a new
/// incarnation.
#[derive(Clone, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(
    clippy::derived_hash_with_manual_eq,
    reason = "it compares what is hashed, in another order"
)]
pub struct NodeId {
    /// The name, which is the same in every incarnation.
    pub name: NodeName,
    /// The incarnation number.
    pub incarnation: u64,
}

impl PartialEq for NodeId {
    /// Compares the incarnation first: two nodes have the same one only by chance.
    fn eq(&self, other: &Self) -> bool {
        self.incarnation == other.incarnation && self.name == other.name
    }
}

impl NodeId {
    /// The number of a new incarnation: the clock's time, but always greater than the previous
    /// incarnation.
    #[doc(hidden)]
    pub fn next_incarnation(clock: u64, before: Option<u64>, planted: Planted) -> u64 {
        match before {
            Some(before) if planted.has(Defect::Amnesia) => before,
            Some(before) => clock.max(before.saturating_add(1)),
            None => clock,
        }
    }

    /// The identity of one incarnation of `name`.
    pub fn new(name: impl Into<Arc<str>>, incarnation: u64) -> Self {
        Self {
            name: NodeName::new(name),
            incarnation,
        }
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.name, self.incarnation)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// What the survivors do when more nodes vanish at once than the backups cover.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub enum OnPossibleLoss {
    /// Report the loss, and continue with the remaining data. With disks, actors that may exist
    /// only on the missing disks stay unavailable until those return.
    #[default]
    Continue,
    /// Report the loss, and serve no requests until an operator has accepted it.
    Refuse,
}

/// The cluster config: the settings that all members must share. A lease is only as good as the
/// promises of the others, and a keeper that assumes fewer backups drops copies that an owner
/// relies on. So the view carries the config in force.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ClusterConfig {
    /// How long a pong counts for the pinger, from when its ping was sent.
    pub lease: Millis,
    /// How long the ponger promises not to vote the pinger out. Longer than `lease`, to allow for
    /// clock drift.
    pub promise: Millis,
    /// How many backups each actor has.
    pub backups: u64,
    /// What nodes do after a possible loss.
    pub on_possible_loss: OnPossibleLoss,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            lease: Millis(1_000),
            promise: Millis(1_250),
            backups: 1,
            on_possible_loss: OnPossibleLoss::default(),
        }
    }
}

/// A member as the others see it: its identity, the address that it listens on (`HOST:PORT`), and
/// its capabilities.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Member {
    /// Its identity.
    pub id: NodeId,
    /// Where it listens; a newer incarnation that answers there proves this one dead.
    #[serde(deserialize_with = "short")]
    pub addr: Arc<str>,
    /// The actor types that it hosts.
    pub hosts: Hosts,
    /// The cluster config that it was started with. The cluster adopts it when all members have it:
    /// see `membership/cluster_config.rs`.
    pub cluster_config: ClusterConfig,
    /// Where it runs. Release 0.2.0 does not report this.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub site: Option<Site>,
    /// The store to which it persists its records, if it has one.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub store: Option<StoreId>,
    /// The actor types that it hosts, and that no member may write to disk.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub off_disk: Vec<ActorKind>,
    /// Whether it has a store, and supports [outages](super::outage). Releases up to 0.2.7 do not.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub knows_outages: bool,
    /// Whether it reports its [load](super::load), and supports moves and the rules for full
    /// members. Releases up to 0.2.8 do not.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub reports_load: bool,
    /// Fields that later releases add.
    #[serde(default, deserialize_with = "codec::short")]
    pub later: UnknownFields,
}

impl Member {
    /// A node at `addr` with the default cluster config. Its actor types are unknown, so it counts
    /// as a host of all.
    pub fn new(id: NodeId, addr: impl Into<Arc<str>>) -> Self {
        Self {
            id,
            addr: addr.into(),
            hosts: Hosts::ALL,
            cluster_config: ClusterConfig::default(),
            site: None,
            store: None,
            off_disk: Vec::new(),
            knows_outages: false,
            reports_load: false,
            later: UnknownFields::default(),
        }
    }
}

/// The names of the actor types that a node hosts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(try_from = "Option<Arc<[SmolStr]>>")]
pub struct Hosts(Option<Arc<[SmolStr]>>);

impl Hosts {
    /// All actor types, whatever their names.
    pub const ALL: Self = Self(None);

    /// The actor types with these names.
    ///
    /// # Errors
    /// The names are too long in total.
    pub fn of(names: &[&str]) -> Result<Self, &'static str> {
        let names = names.iter().map(SmolStr::new).collect();
        Self::try_from(Some(names))
    }

    /// Whether the actor type `kind` is among them.
    pub fn has(&self, kind: ActorKind) -> bool {
        let has = |names: &Arc<[SmolStr]>| names.iter().any(|name| ActorKind::of(name) == kind);
        self.0.as_ref().is_none_or(has)
    }

    /// The names. Empty for [`ALL`](Self::ALL).
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0
            .iter()
            .flat_map(|names| names.iter())
            .map(SmolStr::as_str)
    }
}

impl TryFrom<Option<Arc<[SmolStr]>>> for Hosts {
    type Error = &'static str;

    fn try_from(names: Option<Arc<[SmolStr]>>) -> Result<Self, &'static str> {
        let of_each = names
            .iter()
            .flat_map(|names| names.iter())
            .map(SmolStr::len);
        if of_each.sum::<usize>() > HOSTS_BYTES_MAX {
            return Err("the names of its actor types are longer than 4,096 bytes together");
        }
        Ok(Self(names))
    }
}

/// Deserializes an address from a peer, and refuses one that is too long.
fn short<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Arc<str>, D::Error> {
    let text = Arc::<str>::deserialize(from)?;
    if text.len() > TEXT_BYTES_MAX {
        return Err(serde::de::Error::custom("no address is that long"));
    }
    Ok(text)
}

/// Identifies a cluster, that is, one sequence of views. The node that bootstraps the cluster picks
/// the id at random, and nodes that continue after a loss keep it.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct ClusterId(pub u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Identifies a node's store. It is picked at random, and stays the same if the node is renamed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct StoreId(pub u64);

/// The sequence number of a view within its cluster. Only one view is decided for each epoch.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Epoch(pub u64);

/// The fewest epochs that the first view after a loss skips. The dead nodes cannot have decided a
/// million views that no live node has learnt of.
const LOSS_STEP: u64 = 1 << 20;

impl Epoch {
    /// The epoch after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The epoch of the first view after a loss. `self` is the latest epoch that any live node
    /// knows of. Two nodes that continue with different values of `random` almost certainly get
    /// different epochs.
    #[must_use]
    pub fn after_loss(self, random: u64) -> Self {
        Self(self.0 + LOSS_STEP + random % LOSS_STEP)
    }

    /// The epoch of a view that the incarnation `by` restores from disk in a cold start.
    ///
    /// Later epochs may have been used than the stores record: the stores may be old copies, or
    /// power failed again before all disks had recorded the last start. So the epoch is also at
    /// least the wall clock time, taken from the incarnation, in tenths of a millisecond. That
    /// clock overtakes the jump of [`after_loss`](Self::after_loss) within four minutes, and stays
    /// below the epoch limit for four hundred years.
    #[must_use]
    pub fn after_stop(self, random: u64, by: &NodeId) -> Self {
        self.after_loss(random).max(Self(by.incarnation / 100))
    }

    /// Whether a loss lies between the view of the epoch `before` and the view of this epoch.
    pub fn is_after_loss(self, before: Self) -> bool {
        self.0 >= before.0.saturating_add(LOSS_STEP)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Identifies one view of one cluster. The greater mark is the later one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Mark {
    /// The epoch of the view. This must be the first field, since marks are ordered by it first.
    pub epoch: Epoch,
    /// The view's cluster.
    pub cluster: ClusterId,
}

/// A reading of a node's own monotonic clock, or a span of it, in milliseconds.
///
/// The protocol has no clock: its caller passes the time in.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Millis(pub u64);

impl std::ops::Add for Millis {
    type Output = Self;
    fn add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
}

impl std::ops::Sub for Millis {
    type Output = Self;
    /// The span from `other` to `self`, zero if `other` is later.
    fn sub(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
}

/// The actor type of a key: a stable hash of the type's name.
// Encoded as 4 bytes, since a hash takes 5 as a varint.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(from = "[u8; 4]", into = "[u8; 4]")]
pub struct ActorKind(pub u32);

impl From<[u8; 4]> for ActorKind {
    fn from(bytes: [u8; 4]) -> Self {
        Self(u32::from_le_bytes(bytes))
    }
}

impl From<ActorKind> for [u8; 4] {
    fn from(kind: ActorKind) -> Self {
        kind.0.to_le_bytes()
    }
}

impl ActorKind {
    /// The kind of the actor type called `name`, the same on every node.
    pub fn of(name: &str) -> Self {
        // The low half of the hash is enough: there are few actor types.
        Self(xxhash_rust::xxh3::xxh3_64(name.as_bytes()) as u32)
    }
}

/// The longest name of an actor, in bytes.
pub const KEY_BYTES_MAX: usize = 255;

/// Identifies one actor in the cluster: its actor type and its own name.
///
/// A key caches its hash, since each request looks it up several times. It stores short names
/// inline, since keys are cloned often.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "(ActorKind, SmolStr)", into = "(ActorKind, SmolStr)")]
pub struct Key {
    hash: u64,
    name: Unhashed,
}

/// A [`Key`] without its hash, for tables that store the hash elsewhere. They hold millions of
/// passivated keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Unhashed {
    name: SmolStr,
    kind: ActorKind,
}

impl Unhashed {
    /// Adds the hash, which must be the hash of this key.
    pub(crate) fn with(&self, hash: u64) -> Key {
        let name = self.clone();
        Key { hash, name }
    }

    /// The actor type.
    pub(crate) fn kind(&self) -> ActorKind {
        self.kind
    }

    /// The actor's own name.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Whether this is the same key as `key`. Does not compare the hashes.
    pub(crate) fn is(&self, key: KeyRef<'_>) -> bool {
        self.kind == key.kind && self.name.as_bytes() == key.name
    }
}

/// Whether a name has only printable ASCII, as most names do. Checking all bytes vectorizes, which
/// is faster than stopping at the first other byte.
fn is_plain(name: &[u8]) -> bool {
    let is_plain = |byte: u8| matches!(byte, b' '..=b'~');
    name.iter()
        .fold(true, |plain, byte| plain & is_plain(*byte))
}

impl Key {
    /// The key of the actor `name` of the actor type `kind`.
    pub fn new(kind: ActorKind, name: impl Into<SmolStr>) -> Self {
        let name = name.into();
        let hash = KeyRef::new(kind, &name).hash;
        let name = Unhashed { name, kind };
        Self { hash, name }
    }

    /// Validates an actor's name: 1 to [`KEY_BYTES_MAX`] bytes, without control characters.
    ///
    /// # Errors
    /// What is wrong with the name, and how to fix it.
    pub fn check(name: &str) -> Result<(), &'static str> {
        if name.is_empty() {
            return Err("it is empty; give one of 1 to 255 bytes");
        }
        if name.len() > KEY_BYTES_MAX {
            return Err("it is longer than 255 bytes; give a shorter one");
        }
        if !is_plain(name.as_bytes()) && name.chars().any(char::is_control) {
            return Err("it has control characters; leave them out");
        }
        Ok(())
    }

    /// The same key, borrowed.
    pub fn borrowed(&self) -> KeyRef<'_> {
        KeyRef {
            hash: self.hash,
            kind: self.name.kind,
            name: self.name.name.as_bytes(),
        }
    }

    /// The bits that a key's hash uses. A table can store flags in the other two. Those are in the
    /// middle, since tables use the highest and the lowest bits.
    pub const HASH_BITS: u64 = !(0b11 << 48);

    /// A hash of the whole key, the same on every node. It uses [62 bits](Self::HASH_BITS).
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The actor type.
    pub fn kind(&self) -> ActorKind {
        self.name.kind
    }

    /// The actor's own name.
    pub fn name(&self) -> &str {
        &self.name.name
    }

    /// The key without its hash.
    pub(crate) fn into_unhashed(self) -> Unhashed {
        self.name
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    /// Compares the names first, then the actor types.
    fn cmp(&self, other: &Self) -> Ordering {
        self.name.cmp(&other.name)
    }
}

/// A [`Key`] that borrows its name, for lookups without an allocation.
#[derive(Clone, Copy, Debug)]
pub struct KeyRef<'a> {
    hash: u64,
    kind: ActorKind,
    /// The bytes of a valid string. Only [`KeyRef::name`] converts them back.
    name: &'a [u8],
}

impl<'a> KeyRef<'a> {
    /// The key of the actor `name` of the actor type `kind`. The name is not
    /// [validated](Key::check).
    pub fn new(kind: ActorKind, name: &'a str) -> Self {
        Self::of(kind, name.as_bytes())
    }

    /// Like [`KeyRef::new`], for bytes from a peer. `None` if they are not a valid actor name.
    pub(crate) fn read(kind: ActorKind, name: &'a [u8]) -> Option<Self> {
        let is_name = |name: &[u8]| str::from_utf8(name).is_ok_and(|name| Key::check(name).is_ok());
        let is_short = (1..=KEY_BYTES_MAX).contains(&name.len());
        (is_short && is_plain(name) || is_name(name)).then(|| Self::of(kind, name))
    }

    fn of(kind: ActorKind, name: &'a [u8]) -> Self {
        // SipHash resists hash flooding: unlike for faster hashes, there is no known way to find
        // many names with the same hash.
        let hash = SipHasher13::new_with_keys(kind.0.into(), 0).hash(name);
        Self {
            hash: hash & Key::HASH_BITS,
            kind,
            name,
        }
    }

    /// The same hash as [`Key::hash`].
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Whether this is the same key as `key`.
    pub fn is(&self, key: &Key) -> bool {
        self.hash == key.hash && key.name.is(*self)
    }

    /// The actor type.
    pub fn kind(&self) -> ActorKind {
        self.kind
    }

    /// The actor's own name.
    pub fn name(&self) -> &'a str {
        str::from_utf8(self.name).expect("a name is a string")
    }

    /// The owned key.
    pub fn to_key(&self) -> Key {
        let (name, kind) = (self.name().into(), self.kind);
        Unhashed { name, kind }.with(self.hash)
    }
}

/// The secret that [`spread`] mixes in; 0 changes nothing.
static SECRET: AtomicU64 = AtomicU64::new(0);

/// Sets the secret of [`spread`]. Only the first call counts, and it must precede the creation of
/// any key table. Without a secret, clients could choose many names whose hashes share a prefix,
/// and so collide in a table (hash flooding).
pub(crate) fn set_table_secret(secret: u64) {
    let _ = SECRET.compare_exchange(0, secret | 1, Relaxed, Relaxed);
}

/// The hash by which this process's tables place a key, derived from the key's own hash.
pub(crate) fn spread(hash: u64) -> u64 {
    mix(
        hash,
        if IS_FIXED.get() {
            0
        } else {
            SECRET.load(Relaxed)
        },
    )
}

thread_local! {
    static IS_FIXED: Cell<bool> = const { Cell::new(false) };
}

/// While this guard exists, [`spread`] uses no secret on this thread. That keeps a simulation
/// deterministic, whichever nodes start on other threads.
pub(crate) struct FixedTables {
    before: bool,
}

impl FixedTables {
    pub(crate) fn begin() -> Self {
        let before = IS_FIXED.replace(true);
        Self { before }
    }
}

impl Drop for FixedTables {
    fn drop(&mut self) {
        IS_FIXED.set(self.before);
    }
}

fn mix(hash: u64, secret: u64) -> u64 {
    let product = u128::from(hash ^ secret) * u128::from(secret | 1);
    product as u64 ^ (product >> 64) as u64
}

impl std::hash::Hash for Key {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

/// The hasher for maps by [`Key`]: a key already has a good hash.
#[derive(Clone, Default, Debug)]
pub struct KeyHasher(u64);

impl std::hash::Hasher for KeyHasher {
    fn finish(&self) -> u64 {
        spread(self.0)
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes
            .iter()
            .for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = self.0.rotate_left(8) ^ hash;
    }
}

impl TryFrom<(ActorKind, SmolStr)> for Key {
    type Error = &'static str;

    /// Validates a key from a peer by the same rules as one from a client.
    fn try_from((kind, name): (ActorKind, SmolStr)) -> Result<Self, &'static str> {
        Self::check(&name)?;
        Ok(Self::new(kind, name))
    }
}

impl From<Key> for (ActorKind, SmolStr) {
    fn from(key: Key) -> Self {
        (key.name.kind, key.name.name)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}/{}", self.kind().0, self.name())
    }
}

/// Identifies one client request, so that retries can be deduplicated.
///
/// A retry has the same id as the first attempt. Two requests never share an id.
// Packed, since requests are numerous and moved often: with 16-byte alignment, each would be a
// quarter larger. Encoded as 16 bytes, since a varint is written byte by byte.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(from = "[u8; 16]", into = "[u8; 16]")]
#[repr(Rust, packed(8))]
pub struct RequestId(pub u128);

impl From<[u8; 16]> for RequestId {
    fn from(bytes: [u8; 16]) -> Self {
        Self(u128::from_le_bytes(bytes))
    }
}

impl From<RequestId> for [u8; 16] {
    fn from(id: RequestId) -> Self {
        id.0.to_le_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_one_to_255_bytes_and_no_control_characters() {
        let longest = "x".repeat(KEY_BYTES_MAX);
        for name in ["a", " ~", "player 7@h", "\u{e9}\u{1f600}", &longest] {
            assert_eq!(Key::check(name), Ok(()), "{name:?}");
            let read = KeyRef::read(ActorKind(7), name.as_bytes());
            assert_eq!(
                read.map(|key| key.to_key()),
                Some(Key::new(ActorKind(7), name))
            );
        }
        let too_long = format!("{longest}x");
        for name in ["", &too_long, "a\n", "\0", "\u{7f}b", "\u{e9}\t", "b\u{85}"] {
            assert!(Key::check(name).is_err(), "{name:?}");
            assert!(KeyRef::read(ActorKind(7), name.as_bytes()).is_none());
        }
        assert!(KeyRef::read(ActorKind(7), b"a\xff").is_none());
    }

    #[test]
    fn hashes_that_begin_or_end_alike_are_spread_by_a_secret() {
        assert_eq!(mix(0x1234_5678_9abc_def0, 0), 0x1234_5678_9abc_def0);
        let secret = 0x9e37_79b9_7f4a_7c15;
        for shift in [0, 40] {
            let alike = (0..10_000_u64).map(|n| mix(n << shift, secret));
            let places: std::collections::BTreeSet<u64> = alike.map(|hash| hash % 16_384).collect();
            assert!(places.len() > 6_000, "{}", places.len());
        }
    }

    #[test]
    fn a_key_is_the_same_wherever_its_hash_comes_from() {
        let key = Key::new(
            ActorKind(7),
            "a name that is longer than what is in the key itself",
        );
        let (hash, name) = (key.hash(), key.clone().into_unhashed());
        assert_eq!(hash & !Key::HASH_BITS, 0);
        assert_eq!(name.with(hash), key);
        assert_eq!(key.borrowed().to_key(), key);
        let other = Key::new(ActorKind(8), key.name());
        assert!(key.borrowed().is(&key) && name.is(key.borrowed()));
        assert!(!other.borrowed().is(&key) && !name.is(other.borrowed()));
        assert_ne!(other.hash(), hash);
        let written = postcard::to_stdvec(&key).expect("it has an encoding");
        assert_eq!(postcard::from_bytes(&written), Ok(key));
    }
}
