//! The error of a command, or of any other request to a node.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::CallError;
use crate::log::one_line;

/// The error of a failed request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AdminError {
    /// The message says what has happened, and what to do.
    Reason(String),
    /// A text that a shell prints as it is: that of a crash, or of an application.
    Verbatim(String),
}

impl AdminError {
    /// The error with this reason.
    pub fn new(reason: impl ToString) -> Self {
        Self::Reason(reason.to_string())
    }

    pub(crate) fn no_actor(actor_type: &str, key: &str) -> Self {
        Self::Reason(format!("there is no {actor_type} '{key}'"))
    }

    pub(crate) fn unknown_type(name: &str, known: impl Iterator<Item = impl ToString>) -> Self {
        let known: Vec<String> = known.map(|name| name.to_string()).collect();
        let known = known.join(", ");
        Self::Reason(format!("no actor type '{name}'; there are: {known}"))
    }

    /// The line that a shell prints. Scripts rely on its beginning: `error: ` or `** CRASH `.
    pub fn line(&self) -> String {
        match self {
            Self::Reason(reason) => format!("error: {}", one_line(reason)),
            Self::Verbatim(text) => text.clone(),
        }
    }
}

/// The reason, for use within another message.
impl fmt::Display for AdminError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reason(reason) => f.write_str(reason),
            Self::Verbatim(text) => f.write_str(text.trim_start_matches("error: ")),
        }
    }
}

impl From<String> for AdminError {
    fn from(reason: String) -> Self {
        Self::Reason(reason)
    }
}

impl From<&str> for AdminError {
    fn from(reason: &str) -> Self {
        Self::new(reason)
    }
}

impl From<CallError> for AdminError {
    fn from(error: CallError) -> Self {
        let CallError::Crashed(crash) = error else {
            return Self::new(error);
        };
        Self::Verbatim(one_line(&format!(
            "** CRASH {} '{}' on {}: {}, restarted from its keeper",
            crash.kind, crash.key, crash.node, crash.reason
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Crash;

    #[test]
    fn each_error_is_one_line_that_begins_with_its_kind() {
        let crash = CallError::Crashed(Crash {
            kind: "player".into(),
            key: "player1".into(),
            node: "a@h".into(),
            reason: "5 + a\n (players.rs:42)".into(),
            hashes_key: false,
        });
        assert_eq!(
            AdminError::from(crash).line(),
            "** CRASH player 'player1' on a@h: 5 + a\\n (players.rs:42), restarted from its keeper"
        );
        let line = AdminError::new("a\nb\x1b[2J\u{202e}").line();
        assert_eq!(line, "error: a\\nb\\u{1b}[2J\\u{202e}");
    }
}
