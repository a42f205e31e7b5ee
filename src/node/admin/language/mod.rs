//! The language of the shell, on top of the clap definitions in `commands/`.
//!
//! | file | job |
//! | --- | --- |
//! | `definition.rs` | completes the definitions with their usage lines |
//! | `vocabulary.rs` | the commands of one application: finds and parses the command of a line |
//! | `arguments.rs` | converts between the words of a line and the arguments for clap |
//! | `complete.rs` | tab completion |

pub(crate) mod arguments;
pub(crate) mod complete;
pub(crate) mod definition;
#[cfg(test)]
mod tests;
pub(crate) mod vocabulary;
