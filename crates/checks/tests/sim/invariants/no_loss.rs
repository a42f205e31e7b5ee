//! I2 of `docs/internals/ARCHITECTURE.md`: no acknowledged operation is lost while no more than
//! `backups` nodes are lost between two completed syncs.

use super::{End, OpId, Verdict};

/// The operations whose acknowledged outcome is lost. A failure is stored like a write: once it is
/// lost, another attempt may apply its operation.
pub fn missing(ops: &[(OpId, End)], log: &[OpId]) -> Vec<OpId> {
    let is_lost = |(id, end): &&(OpId, End)| match end {
        End::Acked(_) | End::Executed => !log.contains(id),
        End::Failed => log.contains(id),
        End::Open | End::Refused | End::Unknown => false,
    };
    ops.iter().filter(is_lost).map(|(id, _)| *id).collect()
}

/// Every acknowledged write is at the position that its answer gave, and no failed one is applied.
pub fn of_log(key: usize, ops: &[(OpId, End)], log: &[OpId]) -> Verdict {
    for (id, end) in ops {
        if let End::Acked(count) = end
            && log.get(*count as usize - 1) != Some(id)
        {
            return Err(format!(
                "I2: operation {id} of key {key} is not number {count}: {log:?}"
            ));
        }
        if *end == End::Failed && log.contains(id) {
            return Err(format!(
                "I2: operation {id} of key {key} failed, and was applied: {log:?}"
            ));
        }
    }
    Ok(())
}
