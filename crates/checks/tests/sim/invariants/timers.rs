//! **Timer firing** of `statekeeper::protocol`: a timer's call changes the state once, and not
//! before its time. After healing, every timer of a surviving state has fired.

use super::super::calls::Counted;
use super::{OpId, Verdict};

/// A key is read after healing, when no backup has a timer any more.
pub fn of_last_read(Counted { key, timer, .. }: &Counted) -> Verdict {
    match timer {
        Some(op) => Err(format!(
            "timers: the timer of operation {op} of key {key} is gone, and has not fired"
        )),
        None => Ok(()),
    }
}

/// A timer's call has appended itself to this log.
pub fn fires(due_ms: u64, now_ms: u64, log: &[OpId]) -> Verdict {
    let (op, before) = log.split_last().expect("the call is in the log");
    if before.contains(op) {
        return Err(format!("timers: {op} has fired twice: {log:?}"));
    }
    if now_ms < due_ms {
        return Err(format!("timers: {op} fires {} ms early", due_ms - now_ms));
    }
    Ok(())
}
