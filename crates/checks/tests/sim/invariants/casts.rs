//! **Casts** of `statekeeper::protocol`: no actor observes a change that can still be lost. A
//! handler's message to another actor is sent under a lease, when all keepers have that state.
//! After healing, everything that an actor has observed is still true.

use statekeeper_protocol::types::NodeId;

use super::super::calls::StateReport;
use super::{Copies, OpId, Verdict};

/// What actors have observed of each other.
#[derive(Debug, Default)]
pub struct Casts(Vec<StateReport>);

impl Casts {
    pub fn heard(&mut self, report: StateReport) {
        self.0.push(report);
    }

    /// Checks the log of a key after healing, if no more nodes were lost than the backups cover.
    pub fn of_log(&self, key: usize, log: &[OpId]) -> Verdict {
        let is_true = |report: &StateReport| {
            log.get(..report.count)
                .is_some_and(|then| then.last() == report.last.as_ref())
        };
        match self
            .0
            .iter()
            .find(|report| report.key == key && !is_true(report))
        {
            Some(report) => Err(format!(
                "casts: an actor has observed {report:?}, and that key is {log:?}"
            )),
            None => Ok(()),
        }
    }
}

/// A shard releases a cast, or lets a handler make its call. The keepers may still be those of the
/// previous view, which had fewer members.
pub fn leaves(
    node: &NodeId,
    report: StateReport,
    is_leased: bool,
    copies: Option<&Copies>,
) -> Verdict {
    let StateReport { key, ver, .. } = report;
    let wrong = |what: &str| {
        Err(format!(
            "casts: {node} tells of version {ver} of key {key}, {what}"
        ))
    };
    let Some(Copies { keepers, .. }) = copies else {
        return wrong("which it does not own");
    };
    if !is_leased {
        return wrong("and has no lease");
    }
    let lacks = |(_, has): &(NodeId, Option<u64>)| has.is_some_and(|has| has < ver);
    if ver > 0 && keepers.is_empty() || keepers.iter().any(lacks) {
        return wrong(&format!("and its keepers have {keepers:?}"));
    }
    Ok(())
}
