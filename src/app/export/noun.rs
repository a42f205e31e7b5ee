//! The word for actors in the reports of an export or an import.

use std::io::IsTerminal;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ActorNoun {
    Actor,
    /// The word of release 0.2.18, which scripts match.
    Server,
}

impl ActorNoun {
    /// The word for a command of release 0.2.18 that reports to `output`.
    pub(crate) fn for_output(output: &impl IsTerminal) -> Self {
        match output.is_terminal() {
            true => Self::Actor,
            false => Self::Server,
        }
    }

    pub(crate) fn counted(self, count: u64) -> String {
        let word = match self {
            Self::Actor => "actor",
            Self::Server => "server",
        };
        format!("{count} {word}{}", if count == 1 { "" } else { "s" })
    }
}
