//! Limits unauthenticated connections, against connection floods and slowloris attacks. Anyone can
//! open such connections and stay silent.
//!
//! At the limit, the oldest connection from the address with the most connections is dropped, or
//! the oldest of all if no address has many. An honest handshake takes milliseconds, so silent
//! clients displace only each other.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use tokio::task::AbortHandle;

use crate::util::sync::lock;

/// The unauthenticated connections of one listener.
pub(crate) struct Unproven(Arc<Mutex<HandshakeList>>);

/// A connection's slot in [`Unproven`]. Its task drops the slot when the peer has proven the
/// cookie.
pub(crate) struct HandshakeSlot {
    number: u64,
    list: Arc<Mutex<HandshakeList>>,
}

struct HandshakeList {
    most: usize,
    next: u64,
    /// The connections, oldest first. The handle is `None` until the task is spawned.
    tasks: BTreeMap<u64, (IpAddr, Option<AbortHandle>)>,
}

impl Unproven {
    /// Creates an empty set with that capacity.
    pub(crate) fn new(most: usize) -> Self {
        let (next, tasks) = (0, BTreeMap::new());
        Self(Arc::new(Mutex::new(HandshakeList { most, next, tasks })))
    }

    /// Spawns the task of a connection from that address. Returns whether another task was aborted
    /// to free capacity for it.
    pub(crate) fn spawn<F>(&self, addr: IpAddr, task: impl FnOnce(HandshakeSlot) -> F) -> bool
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (number, crowded_out) = {
            let mut list = lock(&self.0);
            let crowded_out = list.evict_if_full();
            (list.add(addr), crowded_out)
        };
        let was_full = crowded_out.inspect(AbortHandle::abort).is_some();
        let list = Arc::clone(&self.0);
        // We must not hold the lock here: a runtime that shuts down drops the task at once, and
        // dropping its `HandshakeSlot` takes the lock.
        let task = tokio::spawn(task(HandshakeSlot { number, list }));
        lock(&self.0).attach(number, task.abort_handle());
        was_full
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        lock(&self.list).tasks.remove(&self.number);
    }
}

impl HandshakeList {
    fn add(&mut self, addr: IpAddr) -> u64 {
        self.next += 1;
        self.tasks.insert(self.next, (addr, None));
        self.next
    }

    fn attach(&mut self, number: u64, task: AbortHandle) {
        if let Some((_, handle)) = self.tasks.get_mut(&number) {
            *handle = Some(task);
        }
    }

    /// Removes one connection if there are too many, and returns its task.
    fn evict_if_full(&mut self) -> Option<AbortHandle> {
        if self.tasks.len() < self.most {
            return None;
        }
        let mut crowds = HashMap::<IpAddr, usize>::new();
        for (addr, _) in self.tasks.values() {
            *crowds.entry(*addr).or_default() += 1;
        }
        let crowd = crowds.into_iter().max_by_key(|(_, count)| *count);
        let crowd = crowd.filter(|(_, count)| *count >= self.most / 8);
        let may_go = |addr| crowd.is_none_or(|(crowd, _)| crowd == addr);
        let mut oldest_first = self.tasks.iter();
        let (&number, _) = oldest_first.find(|(_, (addr, _))| may_go(*addr))?;
        self.tasks.remove(&number)?.1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOST: usize = 512;

    #[tokio::test]
    async fn at_the_limit_the_oldest_of_the_busiest_address_goes_else_the_oldest_of_all() {
        let mut unproven = HandshakeList {
            most: MOST,
            next: 0,
            tasks: BTreeMap::new(),
        };
        let enter = |unproven: &mut HandshakeList, addr| {
            let gone = unproven.evict_if_full();
            let number = unproven.add(addr);
            let task = tokio::spawn(std::future::pending::<()>());
            unproven.attach(number, task.abort_handle());
            (number, gone.is_some())
        };
        let (flood, honest) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let (first, _) = enter(&mut unproven, honest);
        for number in 1..2_000 {
            let (_, gone) = enter(&mut unproven, flood);
            assert_eq!(gone, number >= MOST);
        }
        assert_eq!(unproven.tasks.len(), MOST);
        assert!(
            unproven.tasks.remove(&first).is_some(),
            "it was never in the way"
        );

        let mut unproven = HandshakeList {
            most: MOST,
            next: 0,
            tasks: BTreeMap::new(),
        };
        let each = |n: u32| IpAddr::from((0x7f00_0000 + n).to_be_bytes());
        for n in 0..MOST as u32 - 1 {
            enter(&mut unproven, each(n));
        }
        let two = [(); 2].map(|()| enter(&mut unproven, honest).0);
        enter(&mut unproven, each(2_000));
        assert!(
            two.iter()
                .all(|number| unproven.tasks.remove(number).is_some())
        );
    }
}
