//! **Hints** of `statekeeper::protocol`: a wrong hint only costs extra hops. A quiescent cluster
//! answers each call before its client times out, whichever node the hint names.

use statekeeper_protocol::types::NodeId;

use super::{OpId, Verdict};

/// For how long a disturbance may still delay calls: a shard waits two seconds for a lost frame.
const AFTERMATH_MS: u64 = 2_000;

/// Whether the cluster must answer a call made at that time.
pub fn is_owed(asked_at: u64, quiescent_since: Option<u64>) -> bool {
    quiescent_since.is_some_and(|since| asked_at >= since + AFTERMATH_MS)
}

/// A client times out, although the actors are fast.
pub fn times_out(
    op: OpId,
    hint: Option<&NodeId>,
    asked_at: u64,
    quiescent_since: Option<u64>,
) -> Verdict {
    if is_owed(asked_at, quiescent_since) {
        let hint = hint.map_or("nobody".to_owned(), NodeId::to_string);
        return Err(format!(
            "hints: a quiescent cluster does not answer operation {op} of {asked_at}, whose hint names {hint}"
        ));
    }
    Ok(())
}
