//! A linearizability checker: searches for one order of all calls that explains every reply and
//! respects real time. The handler itself is the sequential specification.
//!
//! The algorithm is that of Wing and Gong ("Testing and verifying concurrent objects", 1993) with
//! the memoization of Lowe ("Testing for linearizability", 2017): pick a call that began before any
//! other pending one was answered, check that its reply fits the state, continue, and backtrack
//! where nothing fits.

use std::collections::HashSet;

use crate::protocol::blob::Blob;

/// The limit on the calls in one history: a set of calls is a bit mask.
pub(super) const CALLS_MAX: usize = 64;

/// A call, as its client saw it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ObservedCall {
    pub(super) call: Blob,
    pub(super) begun: u64,
    /// The reply, and when it arrived. None if the outcome is unknown.
    pub(super) answer: Option<(u64, Blob)>,
}

/// Searches for a linearization. `apply` runs a call on a state, and returns the next state and the
/// reply.
///
/// # Errors
/// The history is not linearizable. Returns the calls that the best attempt explained.
pub(super) fn check(
    calls: &[ObservedCall],
    apply: &mut impl FnMut(&Blob, &ObservedCall) -> (Blob, Blob),
) -> Result<(), Vec<usize>> {
    assert!(
        calls.len() <= CALLS_MAX,
        "a set of calls has {CALLS_MAX} bits"
    );
    let bits = |wanted: &dyn Fn(&ObservedCall) -> bool| -> u64 {
        let wanted = calls.iter().enumerate().filter(|(_, call)| wanted(call));
        wanted.map(|(at, _)| 1 << at).sum()
    };
    let answered = bits(&|call| call.answer.is_some());
    let (mut open, mut tried) = (vec![(0, Blob::EMPTY)], HashSet::new());
    let mut best = 0_u64;
    while let Some((done, state)) = open.pop() {
        if done & answered == answered {
            return Ok(());
        }
        if !tried.insert((done, state.clone())) {
            continue;
        }
        if (done & answered).count_ones() > (best & answered).count_ones() {
            best = done;
        }
        let left = || (0..calls.len()).filter(|at| done & 1 << at == 0);
        let first = left().filter_map(|at| Some(calls[at].answer.as_ref()?.0));
        let first = first.min().unwrap_or(u64::MAX);
        for at in left().filter(|at| calls[*at].begun <= first) {
            let (next, answer) = apply(&state, &calls[at]);
            let fits = calls[at]
                .answer
                .as_ref()
                .is_none_or(|(_, it)| *it == answer);
            if fits {
                open.push((done | 1 << at, next));
            }
        }
    }
    Err((0..calls.len()).filter(|at| best & 1 << at != 0).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A counter to which each call adds a number. The reply is the sum.
    fn add(state: &Blob, call: &ObservedCall) -> (Blob, Blob) {
        let sum = state.first().unwrap_or(&0) + call.call[0];
        (Blob::from(&[sum]), Blob::from(&[sum]))
    }

    fn call(n: u8, begun: u64, answer: Option<(u64, u8)>) -> ObservedCall {
        ObservedCall {
            call: Blob::from(&[n]),
            begun,
            answer: answer.map(|(at, sum)| (at, Blob::from(&[sum]))),
        }
    }

    #[test]
    fn calls_side_by_side_take_effect_in_any_order_and_others_do_not() {
        let history = |second| [call(1, 0, Some((10, 3))), call(2, second, Some((20, 2)))];
        assert_eq!(check(&history(5), &mut add), Ok(()));
        assert_eq!(check(&history(11), &mut add), Err(vec![]));
    }

    #[test]
    fn what_is_unknown_may_have_happened_once_or_never() {
        let history = |sum| {
            [
                call(1, 0, None),
                call(2, 5, Some((10, 2))),
                call(4, 11, Some((12, sum))),
            ]
        };
        for (sum, fits) in [(6, true), (7, true), (8, false)] {
            assert_eq!(check(&history(sum), &mut add).is_ok(), fits);
        }
    }
}
