//! Fault injection: simulates network partitions for tests that run several nodes in one process.
//!
//! A partition behaves like a network that drops every packet: nothing arrives, and a dial gets no
//! answer. When the partition heals, connections resume where they were, as with TCP.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use tokio::sync::watch;

/// The pairs of nodes that cannot reach each other. A node is identified by its listening address.
#[derive(Debug, Default)]
pub(crate) struct Partitions(watch::Sender<BTreeSet<[SocketAddr; 2]>>);

impl Partitions {
    /// Partitions two nodes from each other, or heals that partition.
    pub(crate) fn set(&self, one: SocketAddr, other: SocketAddr, is_partitioned: bool) {
        self.0.send_modify(|partitions| {
            match is_partitioned {
                true => partitions.insert(pair(one, other)),
                false => partitions.remove(&pair(one, other)),
            };
        });
    }

    /// Heals all partitions.
    pub(crate) fn heal(&self) {
        self.0.send_modify(BTreeSet::clear);
    }

    /// Waits while the two nodes are partitioned.
    pub(super) async fn healed(&self, one: SocketAddr, other: SocketAddr) {
        // This fails only if the sender is dropped, and we own it.
        let mut partitions = self.0.subscribe();
        let _ = partitions
            .wait_for(|partitions| !is_partitioned(partitions, one, &[other]))
            .await;
    }

    /// Waits until `one` is partitioned from any of `others`.
    pub(super) async fn partitioned(&self, one: SocketAddr, others: &[SocketAddr]) {
        // This fails only if the sender is dropped, and we own it.
        let mut partitions = self.0.subscribe();
        let _ = partitions
            .wait_for(|partitions| is_partitioned(partitions, one, others))
            .await;
    }
}

/// Whether `one` is partitioned from any of `others`.
fn is_partitioned(
    partitions: &BTreeSet<[SocketAddr; 2]>,
    one: SocketAddr,
    others: &[SocketAddr],
) -> bool {
    others
        .iter()
        .any(|other| partitions.contains(&pair(one, *other)))
}

fn pair(one: SocketAddr, other: SocketAddr) -> [SocketAddr; 2] {
    [one.min(other), one.max(other)]
}
