//! The situations that a search can be required to reach.

use super::node::Version;
use super::world::{Fault, Node, Step, World};

pub(super) const RECOVERS: &str = "all nodes serve after the last fault";
pub(super) const RESTORES: &str = "clients find x after a cold start";
pub(super) const RESTORES_CHANGE: &str = "the change survives a cold start";
pub(super) const ROLLS_BACK: &str = "a cold start takes the change back";
pub(super) const LACKS_STORE: &str = "clients find x although a store was harmed";
pub(super) const REPORTS_LOSS: &str = "a possible loss is reported";
pub(super) const SURVIVOR_RESTORES: &str = "a survivor recovers with the stores of others";
pub(super) const EVICTED_WRITES: &str = "an evicted node writes its store";
pub(super) const DROPS_TOMBSTONE: &str = "the tombstone is dropped";
pub(super) const REMOVES_RECORD: &str = "a store removes x";
pub(super) const FULL_DISK_LAGS: &str = "a failed disk lacks what its node has";
pub(super) const OLD_COPY_IS_BACK: &str = "an old copy replaces a store with the change";
pub(super) const READS_PREVIOUS: &str = "a cold start finds a previous store";
pub(super) const WRITES_OTHERS: &str = "a store that is behind writes other actors";
pub(super) const DURABLE_BY_ROUND: &str = "a sync round makes a reply durable";
pub(super) const DURABLE_BY_COPIES: &str = "its copies make a reply durable";

/// Whether this step is in that situation.
pub(super) fn occurs(situation: &str, before: &World, step: Step, after: &World) -> bool {
    let pairs = || before.nodes.iter().zip(&after.nodes);
    let restores = matches!(step, Step::Restore(_));
    let writes = matches!(step, Step::Write(_) | Step::WriteAll);
    let is_restored = before.promise.is_restored && !after.promise.is_restored;
    let is_changed = after.promise.last == Some(Version::New);
    match situation {
        RECOVERS => after.faults == 0 && after.is_whole(),
        RESTORES => is_restored && after.promise.last.is_some(),
        RESTORES_CHANGE => is_restored && is_changed,
        ROLLS_BACK => {
            before.promise.last == Some(Version::New) && after.promise.last == Some(Version::Old)
        }
        LACKS_STORE => is_restored && after.harmed != 0 && after.promise.last.is_some(),
        REPORTS_LOSS => after.promise.is_reported,
        SURVIVOR_RESTORES => restores && before.cluster.is_some(),
        EVICTED_WRITES => {
            matches!(step, Step::Write(place) if before.nodes[place].stale_view.is_some())
        }
        DROPS_TOMBSTONE => {
            is_changed && after.is_whole() && after.newest(after.running()).is_none()
        }
        REMOVES_RECORD => {
            writes && pairs().any(|(old, new)| old.disk.x.is_some() && new.disk.x.is_none())
        }
        FULL_DISK_LAGS => after.nodes.iter().any(|node| {
            node.process
                .as_ref()
                .is_some_and(|process| process.is_full && process.x > node.disk.x)
        }),
        OLD_COPY_IS_BACK => {
            step == Step::Fault(Fault::PutCopyBack)
                && before.nodes[0].disk.x > after.nodes[0].disk.x
        }
        READS_PREVIOUS => restores && before.nodes.iter().any(|node| node.disk.previous.is_some()),
        WRITES_OTHERS => matches!(step, Step::WriteOthers(_)),
        DURABLE_BY_ROUND => {
            writes && pairs().any(|(old, new)| awaits_round(old) && !awaits_round(new))
        }
        DURABLE_BY_COPIES => writes && before.promise.awaits_copies && !after.promise.awaits_copies,
        _ => unreachable!("no such situation: {situation}"),
    }
}

fn awaits_round(node: &Node) -> bool {
    node.process
        .as_ref()
        .is_some_and(|process| process.durable_wait.is_some())
}
