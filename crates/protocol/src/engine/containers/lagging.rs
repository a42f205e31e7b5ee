//! The retransmission queue of an owner. A key *lags* if a keeper lacks its latest version, or if
//! its replies only wait for the lease. Thousands of keys are added in every tick. Most are
//! acknowledged within a tick, and revisiting one is a cache miss. So there is one list for each
//! tick, with a count of its keys that still lag. A list without such keys is dropped unread.

use std::collections::VecDeque;

use crate::types::Key;

/// The lagging keys, and some keys that no longer lag.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Lagging {
    /// From the oldest to the latest.
    lists: VecDeque<TickList>,
    /// How many lists there have been. There is at most one for each tick, so this number does not
    /// overflow.
    count: u32,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct TickList {
    number: u32,
    /// The tick at which its keys were put.
    tick: u64,
    names: Vec<Key>,
    /// How many of its keys have lagged since then. Keys that are no longer owned stay in this
    /// count.
    open: usize,
}

/// Where an owned key is listed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Listed {
    /// The number of the list that has the key; 0 if none has.
    number: u32,
    /// Whether the key lags, and is counted in that list.
    pub(crate) lags: bool,
}

impl Lagging {
    /// Lists a key that lags, as of this tick.
    pub(crate) fn add(&mut self, tick: u64, key: &Key, listed: &mut Listed) {
        if self.lists.back().is_none_or(|list| list.tick != tick) {
            self.count += 1;
            self.lists.push_back(TickList {
                number: self.count,
                tick,
                names: Vec::new(),
                open: 0,
            });
        }
        let has_name = listed.number == self.count;
        if listed.lags {
            if has_name {
                return;
            }
            self.leave(listed);
        }
        *listed = Listed {
            number: self.count,
            lags: true,
        };
        if let Some(list) = self.lists.back_mut() {
            list.open += 1;
            if !has_name {
                list.names.push(key.clone());
            }
        }
    }

    /// Records that a key no longer lags.
    pub(crate) fn leave(&mut self, listed: &mut Listed) {
        debug_assert!(listed.lags, "only a lagging key leaves its list");
        listed.lags = false;
        let mut lists = self.lists.iter_mut().rev();
        // The list is absent while the shard revisits its keys.
        if let Some(list) = lists.find(|list| list.number == listed.number) {
            list.open -= 1;
        }
    }

    /// Removes and returns the keys that have lagged since tick `by` or earlier, and some that no
    /// longer lag.
    pub(crate) fn take(&mut self, by: u64) -> Vec<Key> {
        let mut names = Vec::new();
        let due = self.lists.iter().take_while(|list| list.tick <= by).count();
        for list in self.lists.drain(..due) {
            debug_assert!(
                list.open <= list.names.len(),
                "a list has each key that it counts"
            );
            if list.open > 0 {
                names.extend(list.names);
            }
        }
        names
    }

    /// The keys that lag, and some that no longer do.
    pub(crate) fn names(&self) -> Vec<Key> {
        let open = self.lists.iter().filter(|list| list.open > 0);
        open.flat_map(|list| &list.names).cloned().collect()
    }

    /// Whether the list in `listed` has the key.
    pub(crate) fn has(&self, key: &Key, listed: Listed) -> bool {
        let mut lists = self.lists.iter();
        lists.any(|list| list.number == listed.number && list.open > 0 && list.names.contains(key))
    }
}
