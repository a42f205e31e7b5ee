//! The command language of the shell: parsing, completion, help, and rendering of results.
//!
//! | file | job |
//! | --- | --- |
//! | `pasted.rs` | normalizes the quotes, dashes and invisible characters of pasted text |
//! | `syntax.rs` | the tokenizer: from a line to words |
//! | `command.rs` | the parser: from words to a command |
//! | `verb.rs` | the names of the commands, and their help texts |
//! | `complete.rs` | tab completion |
//! | `render.rs` | formats results and errors |

pub(crate) mod command;
pub(crate) mod complete;
pub(crate) mod pasted;
pub(crate) mod render;
pub(crate) mod syntax;
pub(crate) mod verb;
