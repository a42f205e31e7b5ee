//! The fingerprints of states, and a cache for the steps of nodes.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::ops::Deref;
use std::rc::Rc;

/// How many values a [`Memo`] holds. When it is full, it drops them all.
const MEMO_MAX: usize = 200_000;

pub(crate) type Fingerprints = HashSet<u64, BuildHasherDefault<FoldHasher>>;

/// A hash that stands for its value. It is the same in each run.
pub(crate) fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = FoldHasher::default();
    value.hash(&mut hasher);
    hasher.finish()
}

/// A value that many states share. It is hashed once, and compared by its fingerprint.
#[derive(Clone, Debug)]
pub(crate) struct Shared<T>(u64, Rc<T>);

impl<T: Hash> Shared<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(fingerprint(&value), Rc::new(value))
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.1
    }
}

impl<T> PartialEq for Shared<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<T> Eq for Shared<T> {}

impl<T> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.0);
    }
}

/// Memoizes a pure function. A cluster has far more states than each of its nodes, so a node takes
/// the same step in many of them.
pub(crate) struct Memo<T>(RefCell<HashMap<u64, T, BuildHasherDefault<FoldHasher>>>);

impl<T: Clone> Memo<T> {
    pub(crate) fn new() -> Self {
        Self(RefCell::default())
    }

    /// The result of `compute`, which must depend on nothing but what `key` is the fingerprint of.
    pub(crate) fn get(&self, key: u64, compute: impl FnOnce() -> T) -> T {
        if let Some(known) = self.0.borrow().get(&key) {
            return known.clone();
        }
        let value = compute();
        let mut values = self.0.borrow_mut();
        if values.len() == MEMO_MAX {
            values.clear();
        }
        values.insert(key, value.clone());
        value
    }
}

impl<T: Clone + Hash> Memo<Shared<T>> {
    /// Shares the memory of an equal value, if one is known.
    pub(crate) fn intern(&self, value: T) -> Shared<T> {
        let key = fingerprint(&value);
        self.get(key, || Shared(key, Rc::new(value)))
    }
}

/// One folded multiplication for each integer, as in wyhash. A state has hundreds of small fields,
/// for which a streaming hash is slow.
#[derive(Default)]
pub(crate) struct FoldHasher(u64);

impl Hasher for FoldHasher {
    #[inline]
    fn write_u64(&mut self, value: u64) {
        let product = u128::from(self.0 ^ value ^ 0x2d35_8dcc_aa6c_78a5) * 0x8bb8_4b93_962e_acc9;
        self.0 = product as u64 ^ (product >> 64) as u64;
    }

    #[inline]
    fn write_u8(&mut self, value: u8) {
        self.write_u64(value.into());
    }

    #[inline]
    fn write_u16(&mut self, value: u16) {
        self.write_u64(value.into());
    }

    #[inline]
    fn write_u32(&mut self, value: u32) {
        self.write_u64(value.into());
    }

    #[inline]
    fn write_usize(&mut self, value: usize) {
        self.write_u64(value as u64);
    }

    fn write(&mut self, bytes: &[u8]) {
        self.write_u64(xxhash_rust::xxh3::xxh3_64(bytes));
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}
