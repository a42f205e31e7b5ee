//! Actor keys, and how they are hashed. A per-process secret protects hash tables against keys
//! that clients choose to collide.

use std::cell::Cell;
use std::cmp::Ordering;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;
use smol_str::SmolStr;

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
    pub fn read(kind: ActorKind, name: &'a [u8]) -> Option<Self> {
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
pub fn set_table_secret(secret: u64) {
    let _ = SECRET.compare_exchange(0, secret | 1, Relaxed, Relaxed);
}

/// The hash by which this process's tables place a key, derived from the key's own hash.
pub fn spread(hash: u64) -> u64 {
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
#[derive(Debug)]
pub struct FixedTables {
    before: bool,
}

impl FixedTables {
    /// Creates the guard.
    pub fn begin() -> Self {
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
        let written = postcard::to_vec(&key).expect("it has an encoding");
        assert_eq!(postcard::from_bytes(&written), Ok(key));
    }
}
