//! Reports the progress of a long export, import or `backup` command on standard error. The
//! process of a node uses its log instead, unless a person watches.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use crate::saved::Saved;

use crate::node::admin::target::ShellTarget;

/// The time before the first report, and between two reports.
const INTERVAL: Duration = Duration::from_secs(5);

/// Counts the actors of one command, or of one of its steps.
pub(crate) struct Progress {
    /// The verb of a report, such as "exported".
    verb: &'static str,
    is_logged: bool,
    actors: u64,
    bytes: usize,
    began: Instant,
    reports: u32,
}

impl Progress {
    /// `target` is the node that is asked, if there is one.
    pub(crate) fn new(verb: &'static str, target: Option<&ShellTarget>) -> Self {
        Self {
            verb,
            is_logged: matches!(target, Some(ShellTarget::Local(..)))
                && !io::stderr().is_terminal(),
            actors: 0,
            bytes: 0,
            began: Instant::now(),
            reports: 0,
        }
    }

    /// The progress of a step of a `backup` command.
    pub(crate) fn of(verb: &'static str) -> Self {
        Self::new(verb, None)
    }

    /// Counts an actor, and reports if that is due.
    pub(crate) fn add(&mut self, actor: &Saved) {
        self.add_bytes(actor.content.approx_bytes());
    }

    /// Like [`add`](Self::add), for an actor of this size.
    pub(crate) fn add_bytes(&mut self, bytes: usize) {
        match self.line_after(bytes, self.began.elapsed()) {
            Some(line) if self.is_logged => {
                crate::log::info!(target: "statekeeper::journal", "{line}")
            }
            Some(line) => _ = writeln!(io::stderr(), "{line}"),
            None => {}
        }
    }

    fn line_after(&mut self, bytes: usize, elapsed: Duration) -> Option<String> {
        (self.actors, self.bytes) = (self.actors + 1, self.bytes + bytes);
        let due = elapsed.div_duration_f32(INTERVAL) as u32;
        (std::mem::replace(&mut self.reports, due) < due).then(|| {
            let (actors, mib) = (counted_actors(self.actors), self.bytes >> 20);
            format!(
                "{} {actors} with {mib} MiB so far, in {} s",
                self.verb,
                elapsed.as_secs()
            )
        })
    }
}

/// A number of actors, for a message.
pub(crate) fn counted_actors(count: u64) -> String {
    format!("{count} actor{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_comes_every_five_seconds() {
        let mut progress = Progress::new("exported", None);
        let lines =
            [1, 4, 5, 9, 21, 22].map(|s| progress.line_after(1 << 20, Duration::from_secs(s)));
        assert_eq!(
            Vec::from_iter(lines.into_iter().flatten()),
            [
                "exported 3 actors with 3 MiB so far, in 5 s",
                "exported 5 actors with 5 MiB so far, in 21 s"
            ]
        );
    }
}
