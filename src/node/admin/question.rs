//! A line of a shell and its answer, as applications see them.

use serde::{Deserialize, Serialize};

/// A request from a shell to a node.
#[doc(alias = "admin request")]
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Question {
    /// Execute a command line.
    Run {
        /// The line, as it was typed.
        line: String,
        /// Whether the response is for a person rather than a program.
        person: bool,
    },
    /// List the completions of the last word of a line.
    Complete {
        /// The line, up to the cursor.
        line: String,
    },
}

/// The lines of a response, or one line with the error.
#[doc(alias = "admin response")]
pub type Answer = Result<Vec<String>, String>;
