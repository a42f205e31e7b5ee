//! Logs the panics of the application's tasks, routes and threads. The runtime catches those of
//! handlers and jobs before they reach this hook, and reports them itself.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::{self, PanicHookInfo};
use std::ptr;

use tracing::Level;

use crate::log::one_line;

/// The log target of these lines, for filters.
const TARGET: &str = "statekeeper::panic";

/// Makes each panic one ERROR line. If the log's filter drops that line, the previous hook prints
/// the panic. A hook that the application has installed runs in either case.
pub(super) fn log_panics() {
    let previous = panic::take_hook();
    // The first call has put the default hook back.
    let is_default = ptr::eq(&*previous, &*panic::take_hook());
    panic::set_hook(Box::new(move |info| {
        let is_logged = tracing::event_enabled!(target: TARGET, Level::ERROR);
        if is_logged {
            log(info);
        }
        if !is_logged || !is_default {
            previous(info);
        }
    }));
}

fn log(info: &PanicHookInfo<'_>) {
    let backtrace = Some(Backtrace::capture());
    let backtrace = backtrace.filter(|it| it.status() == BacktraceStatus::Captured);
    let backtrace = backtrace.map(|it| it.to_string());
    let text = one_line(&info.to_string().replacen(":\n", ": ", 1));
    // Without a parent, the line needs no lock of a span, which the panicking code may hold.
    tracing::error!(target: TARGET, parent: None, backtrace, "a task {text}");
}
