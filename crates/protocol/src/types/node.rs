//! Identities: the names and incarnations of nodes, and the ids of clusters and stores.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::super::defect::{Defect, Planted};

/// The longest name or address of a node, in bytes, that is accepted from a peer. Real ones are
/// shorter.
pub(super) const TEXT_BYTES_MAX: usize = 512;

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
    /// Wraps a name without validation. Names from outside must be validated first.
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        Self(name.into())
    }

    /// The nodes that a user may mean: the one with this full name, or else all with the name
    /// `short`.
    #[doc(hidden)]
    pub fn meant<'a>(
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
    #[doc(hidden)]
    pub fn is_called(&self, whole: &str) -> bool {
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
    #[inline]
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
