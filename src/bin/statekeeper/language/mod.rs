//! The command language of the shell: parsing, completion, help, and rendering of results.

pub(crate) mod command;
pub(crate) mod complete;
pub(crate) mod pasted;
pub(crate) mod render;
pub(crate) mod syntax;
pub(crate) mod verb;
