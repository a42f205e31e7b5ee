//! The command language of the shell: parsing, completion, help, and rendering of results.
//!
//! | file | job |
//! | --- | --- |
//! | `pasted.rs` | normalizes the quotes, dashes and invisible characters of pasted text |
//! | `syntax.rs` | the tokenizer: from a line to words |
//! | `command.rs` | the parser: from words to a command |
//! | `verb.rs`, `builtin.rs` | the definition of a command, and the built-in commands |
//! | `vocabulary.rs` | all commands of an application, and suggestions for unknown names |
//! | `complete.rs` | tab completion |
//! | `render.rs` | formats results and errors |

pub(crate) mod builtin;
pub(crate) mod command;
pub(crate) mod complete;
pub(crate) mod pasted;
pub mod render;
pub(crate) mod syntax;
pub(crate) mod verb;
pub(crate) mod vocabulary;
