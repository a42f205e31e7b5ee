//! **Hints** of `statekeeper::protocol`: a wrong hint costs only a detour. A calm cluster answers each call before its client gives up,
//! whatever the node believes of the owner.

use statekeeper::protocol::types::NodeId;

use super::{OpId, Verdict};

/// For how long a disturbance may still delay calls: a part waits two seconds for a frame that was lost.
const AFTERMATH_MS: u64 = 2_000;

/// Whether the cluster owes an answer to a call of that time.
pub fn is_owed(asked_at: u64, calm_since: Option<u64>) -> bool {
    calm_since.is_some_and(|since| asked_at >= since + AFTERMATH_MS)
}

/// A client gives up, although servers are quick.
pub fn gives_up(
    op: OpId,
    hint: Option<&NodeId>,
    asked_at: u64,
    calm_since: Option<u64>,
) -> Verdict {
    if is_owed(asked_at, calm_since) {
        let hint = hint.map_or("nobody".to_owned(), NodeId::to_string);
        return Err(format!(
            "hints: a calm cluster does not answer operation {op} of {asked_at}, whose hint names {hint}"
        ));
    }
    Ok(())
}
