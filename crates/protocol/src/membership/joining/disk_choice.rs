//! Keeps a starting node from joining nodes whose choice of a disk differs from its own. One member
//! without a disk ends the durability of the whole view, and that must not happen unnoticed.
//!
//! Rule: **Disk choice** (bootstrap).
//!
//! The joiner decides, before it asks to be admitted. So the rule also holds beside older members,
//! and the node has changed neither the view nor its store. A node that has chosen write-behind
//! expects no durability, and is exempt. So is a process that has been a member, since an eviction
//! must not stop it. The rule owns no state.

use crate::membership::interface::DiskMismatch;
use crate::membership::messages::Hello;
use crate::types::{Member, NodeId, NodeName};

/// Compares `me` with the cluster of the leader that it would follow, or else with that leader.
pub(crate) fn mismatch(me: &Member, leader: &NodeId, hello: &Hello) -> Option<DiskMismatch> {
    let has_disk = me.store.is_some();
    let differs =
        |member: &&Member| member.store.is_some() != has_disk && member.id.name != me.id.name;
    let names: Vec<NodeName> = match &hello.view {
        Some(view) => view
            .members
            .iter()
            .filter(differs)
            .map(|member| member.id.name.clone())
            .collect(),
        None if hello.store.is_some() != has_disk => vec![leader.name.clone()],
        None => Vec::new(),
    };
    if names.is_empty() || me.is_write_behind {
        None
    } else if has_disk {
        Some(DiskMismatch::OthersLackDisks(names))
    } else {
        Some(DiskMismatch::OthersHaveDisks(names))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tests::stores::Cluster;
    use crate::membership::tests::*;

    /// Connects node 2 to the cluster of the first two. Returns why it has not joined.
    fn join(cluster: &mut Cluster) -> Option<DiskMismatch> {
        cluster.net.connect(2, 0, 99);
        cluster.run(3_000);
        let mismatch = cluster.net.sims[2].mismatch.clone();
        let members = 2 + usize::from(mismatch.is_none());
        assert_eq!(cluster.net.seen_by(0).len(), members);
        mismatch
    }

    #[test]
    fn a_joiner_without_a_disk_stays_out_unless_it_has_chosen_write_behind() {
        let refused = DiskMismatch::OthersHaveDisks(vec![name(0), name(1)]);
        for (is_write_behind, expected) in [(false, Some(refused)), (true, None)] {
            let mut cluster = Cluster::planted(2, Planted::NONE);
            cluster.net.sims[2] = Net::boot(Member {
                is_write_behind,
                ..member(2, 1)
            });
            assert_eq!(join(&mut cluster), expected);
        }
    }

    #[test]
    fn a_joiner_with_a_disk_stays_out_of_a_cluster_without_disks() {
        let mut cluster = Cluster::planted(1, Planted::NONE);
        cluster.net = Net::new(5);
        cluster.join(1);
        cluster.give_store(2);
        let refused = DiskMismatch::OthersLackDisks(vec![name(0), name(1)]);
        assert_eq!(join(&mut cluster), Some(refused));
    }
}
