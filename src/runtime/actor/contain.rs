//! Fault isolation for user code that panics: [`contained`] turns a panic into a report.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::panic;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Once;

use futures_util::FutureExt;

use crate::call;
use crate::util::discard::discard;

thread_local! {
    static CONTAINED: Cell<Contained> = const { Cell::new(Contained::No) };
    /// The report of the last contained panic.
    static REPORT: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Whether this thread is inside [`contained`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contained {
    No,
    Yes,
    /// Yes, and there was a panic.
    Panicked,
}

/// Runs a future, and turns a panic into a report with the source location. `of` is the key hash of
/// the actor whose handler the future runs.
pub(crate) async fn contained<T>(
    of: Option<u64>,
    future: Pin<&mut impl Future<Output = T>>,
) -> Result<T, String> {
    install_hook();
    let mut future = AssertUnwindSafe(future).catch_unwind();
    poll_fn(move |cx| {
        CONTAINED.set(Contained::Yes);
        let before = call::set_running(of);
        let polled = future.poll_unpin(cx);
        call::set_running(before);
        let report = match CONTAINED.replace(Contained::No) {
            Contained::Panicked => REPORT.take(),
            Contained::Yes | Contained::No => None,
        };
        polled.map(|done| {
            done.map_err(|payload| {
                // There is no report if the application has replaced our hook.
                let report = report.unwrap_or_else(|| message(&*payload));
                discard(payload);
                report
            })
        })
    })
    .await
}

/// Whether user code is running on this thread. If so, no other user code may run nested in it.
pub(crate) fn is_inside() -> bool {
    CONTAINED.get() != Contained::No
}

/// Installs a panic hook that captures the panics of actors for their reports, and passes all
/// others to the previous hook.
fn install_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if is_inside() {
                CONTAINED.set(Contained::Panicked);
                let place = info.location();
                let place = place.map(|l| format!(" ({}:{})", l.file(), l.line()));
                let report = message(info.payload()) + &place.unwrap_or_default();
                // This fails during thread exit, when the thread-locals are gone.
                let _ = REPORT.try_with(|place| place.replace(Some(report)));
            } else {
                previous(info);
            }
        }));
    });
}

fn message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().map(|s| (*s).to_owned());
    text.or_else(|| payload.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "it panicked".to_owned())
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[tokio::test]
    async fn a_panic_becomes_a_report_with_its_place() {
        let report = contained(None, pin!(async { panic!("bad argument: {}", 7) })).await;
        let report: String = report
            .err()
            .unwrap_or_else(|| unreachable!("it panics"))
            .to_string();
        assert!(report.starts_with("bad argument: 7 (src"), "{report}");
        assert_eq!(contained(None, pin!(async { 5 })).await, Ok(5));
    }
}
