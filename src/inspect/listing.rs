//! A bounded list of the items of all nodes.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::protocol::types::NodeName;

/// The most items of a listing.
pub(crate) const LISTED_MAX: usize = 1_000;

/// The items of all nodes that have answered, the most urgent first.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Listing<T> {
    /// At most 1,000 items.
    pub items: Vec<T>,
    /// How many further items the nodes have reported.
    pub omitted: usize,
    /// The nodes whose items are absent.
    pub unanswered: Vec<UnansweredNode>,
}

/// A node that has not answered.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UnansweredNode {
    pub node: NodeName,
    /// A text for people.
    pub reason: String,
}

impl fmt::Display for UnansweredNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} did not answer: {}", self.node, self.reason)
    }
}

/// An item, and the node that has reported it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct OnNode<T> {
    pub node: NodeName,
    #[serde(flatten)]
    pub item: T,
}

impl<T> Listing<T> {
    /// A complete listing.
    pub fn of(items: Vec<T>) -> Self {
        Self {
            items,
            omitted: 0,
            unanswered: Vec::new(),
        }
    }

    /// Keeps the first items, and counts the others.
    #[must_use]
    pub fn truncated(mut self, max: usize) -> Self {
        let excess = self.items.len().saturating_sub(max);
        self.omitted = self.omitted.saturating_add(excess);
        self.items.truncate(max);
        self
    }

    pub(crate) fn map<U>(self, convert: impl FnOnce(Vec<T>) -> Vec<U>) -> Listing<U> {
        Listing {
            items: convert(self.items),
            omitted: self.omitted,
            unanswered: self.unanswered,
        }
    }
}

impl<T> Listing<OnNode<T>> {
    /// The items without their nodes.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &T> {
        self.items.iter().map(|row| &row.item)
    }

    pub(crate) fn sorted_by<K: Ord>(mut self, key: impl Fn(&T) -> K) -> Self {
        self.items.sort_by_key(|row| key(&row.item));
        self
    }
}

impl<T> OnNode<T> {
    pub(crate) fn each(node: &NodeName, items: Vec<T>) -> impl Iterator<Item = Self> {
        items.into_iter().map(move |item| Self {
            node: node.clone(),
            item,
        })
    }
}
