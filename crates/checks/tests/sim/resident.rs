//! P1 of `docs/internals/ARCHITECTURE.md`: a crash at the resident barrier costs no state. A node
//! dies, and no disk delivers a stub. Whenever a member may make an attempt, it dies as if of
//! poison, and returns with its store. No acknowledged write may be lost, not even one of the last
//! second.

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::membership::OnPossibleLoss;
use statekeeper_protocol::types::Millis;

use super::cluster::Cluster;
use super::disk_clients::{Run, is_whole};
use super::network::{Conditions, Place};
use super::run::{Counts, Failure, catch_panic, judged};

const KEYS: usize = 24;
const POISON_MESSAGES: usize = 2;

/// One run.
pub fn run(seed: u64, planted: Planted, traced: bool) -> Result<Counts, Failure> {
    let mut cluster = Cluster::new(seed, planted, traced);
    let plan = &mut cluster.plan;
    // Three nodes wait for the stores, and five open an outage.
    plan.nodes = if seed.is_multiple_of(2) { 3 } else { 5 };
    plan.backups = 1;
    plan.offloads = 80;
    plan.passivations = 80;
    plan.conditions = Conditions::RELIABLE;
    plan.on_possible_loss = OnPossibleLoss::Continue;
    plan.store_timeout = Millis(5_000);
    let mut run = Run::new(cluster, KEYS);
    let end = catch_panic(|| simulate(&mut run));
    judged(run.cluster, end)
}

fn simulate(run: &mut Run) -> Result<(), String> {
    run.form()?;
    run.pass(3_000)?;
    run.pass_until(20_000, is_whole)?;
    run.cluster.checker.on_disk.excuses_nothing = true;
    // The disk of the first node lacks the last writes.
    let until = run.cluster.now + 2_000;
    for process in run
        .cluster
        .processes
        .values_mut()
        .filter(|process| process.place == 0)
    {
        process.writer.hangs_until = until;
    }
    run.pass(1_500)?;
    hang_reads(&mut run.cluster, true);
    crash(&mut run.cluster, 0);
    let returns_early = run.cluster.rng.percent(70);
    if returns_early {
        run.cluster.boot(0);
    }
    for _ in 0..POISON_MESSAGES {
        run.pass_until(8_000, |cluster| attempting(cluster).is_some())?;
        if let Some(place) = attempting(&run.cluster) {
            run.cluster.count("crashes at the resident barrier");
            crash(&mut run.cluster, place);
            run.pass(2_000)?;
            run.cluster.boot(place);
        }
    }
    hang_reads(&mut run.cluster, false);
    if returns_early {
        return run.heal();
    }
    // If the hung disk has kept the last view from becoming the base, no other store can stand in
    // for it. An operator must forget its node, and that excuses no loss either.
    if !run.idle(30_000, is_whole)? {
        run.cluster.forget_the_awaited();
        run.idle(30_000, is_whole)?;
        run.cluster.is_harmed = false;
    }
    run.read_all()
}

/// The place of a member that may make an attempt before the repair has ended. All members must
/// run, since two crashes at once can lose the last writes at any time.
fn attempting(cluster: &Cluster) -> Option<Place> {
    let view = cluster.latest()?.members.view();
    let runs = |id| cluster.processes.values().any(|process| process.id() == id);
    let found = cluster.processes.values().find(|process| {
        let conditions = &process.node.conditions;
        conditions.epoch == view.epoch && conditions.is_repairing_stubs()
    })?;
    view.ids().all(runs).then_some(found.place)
}

fn crash(cluster: &mut Cluster, place: Place) {
    let process = cluster.at(place).expect("it runs").number;
    cluster.kill(process, false);
}

fn hang_reads(cluster: &mut Cluster, hangs: bool) {
    for disk in cluster.disks.values_mut() {
        disk.values.hangs = hangs;
    }
}
