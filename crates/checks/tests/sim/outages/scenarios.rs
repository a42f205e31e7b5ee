//! Regression tests for bugs in the outage rules, each as an explicit scenario.

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::durability::{Manifest, RecoveryPlan, StoreInfo, StoreSummary};
use statekeeper_protocol::membership::{OnPossibleLoss, Status};
use statekeeper_protocol::outage::{Absent, Outage};
use statekeeper_protocol::types::{ClusterId, Epoch, Member, Millis, NodeId, StoreId};
use statekeeper_protocol::view::View;

use super::KEYS;
use crate::sim::cluster::Cluster;
use crate::sim::disk_clients::Run;
use crate::sim::disks::Disk;
use crate::sim::network::{Conditions, Place};

/// Both nodes are paused in the middle of a checkpoint, for longer than a disk may take. They must
/// still write their last changes.
#[test]
fn two_paused_nodes_lose_nothing() -> Result<(), String> {
    let mut run = five_nodes()?;
    for place in [3, 4] {
        let is_writing = |cluster: &Cluster| {
            cluster
                .at(place)
                .is_some_and(|it| it.writer.is_checkpointing())
        };
        let cluster = &mut run.cluster;
        while !is_writing(cluster) {
            cluster.run_until(cluster.now + 1);
        }
        let there = cluster
            .processes
            .values_mut()
            .filter(|it| it.place == place);
        there.for_each(|it| it.paused_until = cluster.now + 13_000);
    }
    run.pass(14_000)?;
    run.heal()
}

/// A member dies while another one leaves. The proposer still reaches the leaver, but evicts it
/// since two others do not.
#[test]
fn a_leaver_that_is_evicted_before_it_has_handed_over_is_missed() -> Result<(), String> {
    // At some moments the leaver has nothing for those two, and completes its hand-over.
    for after_ms in (15_000..25_000).step_by(500) {
        if let Some(view) = view_after_failed_hand_over(after_ms)? {
            let leaver = NodeId::new("n4@h", 1);
            let is_missed = view.outages().iter().any(|outage| outage.misses(&leaver));
            assert!(is_missed, "{view:?}");
            return Ok(());
        }
    }
    Err("the leaver has always handed over".to_owned())
}

/// Plays that scenario after this time. None if the proposer completes a barrier with the leaver.
fn view_after_failed_hand_over(after_ms: u64) -> Result<Option<View>, String> {
    let mut run = five_nodes()?;
    run.pass(after_ms)?;
    let cluster = &mut run.cluster;
    let number = |cluster: &Cluster, place: Place| cluster.at(place).map_or(0, |it| it.number);
    cluster.leave(number(cluster, 4));
    while cluster
        .latest()
        .is_some_and(|it| it.members.view().leaving.is_empty())
    {
        cluster.run_until(cluster.now + 1);
    }
    cluster.kill(number(cluster, 3), false);
    for (a, b) in [(4, 1), (1, 4), (4, 2), (2, 4)] {
        cluster.network.partition(a, b);
    }
    for _ in 0..300 {
        run.pass(20)?;
        let proposer = &run.cluster.at(0).ok_or("the proposer has ended")?.members;
        if !proposer.view().leaving.is_empty() && proposer.status(Millis(0)) == Status::Serving {
            return Ok(None);
        }
    }
    let latest = run.cluster.latest().ok_or("no node runs")?;
    Ok(Some(latest.members.view().clone()))
}

/// After a power loss, only one store has data. Its node brings the others into a waiting view, and
/// dies. They must not serve empty actors.
#[test]
fn empty_stores_wait_for_the_last_one_with_data() -> Result<(), String> {
    let mut run = four_empty_stores(None)?;
    run.idle(60_000, |_| false)?;
    assert!(all_are(&run.cluster, 4, Status::Refusing));
    run.cluster.boot(0);
    assert!(run.idle(20_000, |it| all_are(it, 5, Status::Joining))?);
    // From now on, the simulated operator abandons the lost stores.
    run.cluster.is_harmed = true;
    run.heal()
}

#[test]
fn empty_stores_report_a_loss_when_the_operators_limit_expires() -> Result<(), String> {
    let mut run = four_empty_stores(Some(Millis(30_000)))?;
    assert!(run.idle(60_000, |it| all_are(it, 4, Status::Serving))?);
    let mut processes = run.cluster.processes.values();
    assert!(processes.all(|it| it.members.possible_loss().len() == 1));
    Ok(())
}

/// Four nodes with empty stores, in a waiting view that has lost the only node with data.
fn four_empty_stores(abandon_after: Option<Millis>) -> Result<Run, String> {
    let mut run = five_nodes()?;
    let cluster = &mut run.cluster;
    for number in Vec::from_iter(cluster.processes.keys().copied()) {
        cluster.kill(number, true);
    }
    let empty = (1..5).map(|place| (place, Disk::new(StoreId(place as u64))));
    cluster.disks.extend(empty);
    cluster.plan.abandon_after = abandon_after;
    (0..5).for_each(|place| _ = cluster.boot(place));
    // The nodes have the limit now. The simulated operator must not act on it too.
    cluster.plan.abandon_after = None;
    assert!(run.idle(20_000, |it| all_are(it, 5, Status::Joining))?);
    let last = run.cluster.at(0).map_or(0, |it| it.number);
    run.cluster.kill(last, false);
    assert!(run.idle(10_000, |it| all_are(it, 4, Status::Refusing))?);
    Ok(run)
}

/// Whether all processes have that status, in a view of that size.
fn all_are(cluster: &Cluster, members: usize, status: Status) -> bool {
    let mut all = cluster.processes.values().map(|it| &it.members);
    all.all(|it| it.view().members.len() == members && it.status(Millis(0)) == status)
}

/// The member was admitted, and died before it learned of that. So it still has the outdated store
/// of its former incarnation.
#[test]
fn a_member_that_died_at_its_admission_counts_as_back() {
    let outdated = Manifest {
        purged: Epoch(2),
        ..manifest(3, 3)
    };
    assert!(returns(0, outdated.clone()).back.is_some());
    assert!(returns(7, outdated).back.is_none(), "this is an old copy");
}

/// The member vanished before its disk had all copies. It returned, its disk got a base during the
/// outage, and the power failed.
#[test]
fn a_base_from_the_outage_makes_no_witness() {
    assert!(returns(7, manifest(5, 5)).has_all);
    assert!(!returns(7, manifest(5, 4)).has_all);
    assert!(!returns(7, manifest(8, 8)).has_all);
}

/// Five quiescent nodes with one backup, whose clients have written for a while.
fn five_nodes() -> Result<Run, String> {
    let mut cluster = Cluster::new(1, Planted::NONE, false);
    cluster.upgrade = None;
    let plan = &mut cluster.plan;
    (plan.nodes, plan.backups, plan.shares_machines) = (5, 1, false);
    (plan.conditions, plan.on_possible_loss) = (Conditions::RELIABLE, OnPossibleLoss::Continue);
    let mut run = Run::new(cluster, KEYS);
    run.form()?;
    run.pass(3_000)?;
    Ok(run)
}

/// The manifest of a store in that epoch and with that base.
fn manifest(epoch: u64, base: u64) -> Manifest {
    Manifest {
        cluster: ClusterId(1),
        epoch: Epoch(epoch),
        base: Epoch(base),
        purged: Epoch(base),
        changes: 7,
        ..Manifest::default()
    }
}

/// What a cold start concludes about one of two missing members, whose store has this manifest. The
/// others know of this many `changes`.
fn returns(changes: u64, its_manifest: Manifest) -> Absent {
    let absent = |name, store| Absent {
        incarnation: NodeId::new(name, 1),
        store: Some(StoreId(store)),
        changes,
        until: Epoch(5),
        is_forgotten: false,
        back: None,
        has_all: false,
    };
    let outage = Outage {
        since: Epoch(6),
        base: Epoch(5),
        rankings: Vec::new(),
        absent: vec![absent("b@h", 1), absent("c@h", 2)],
    };
    let latest = Manifest {
        gc_epoch: Epoch(4),
        outages: vec![outage],
        ..manifest(9, 8)
    };
    let store = |id, manifest| {
        let found = StoreSummary {
            manifest,
            ..StoreSummary::default()
        };
        StoreInfo::new(StoreId(id), found)
    };
    let (a, b) = (NodeId::new("a@h", 2), NodeId::new("b@h", 2));
    let (of_a, of_b) = (store(0, latest), store(1, its_manifest));
    let plan = RecoveryPlan::of(ClusterId(1), vec![(&a, &of_a), (&b, &of_b)], Planted::NONE);
    let member = Member {
        knows_outages: true,
        ..Member::new(a.clone(), "h:1")
    };
    let view = plan.restore(&View::alone(ClusterId(1), member).waiting(), Epoch(100));
    view.outages()[0].absent[0].clone()
}
