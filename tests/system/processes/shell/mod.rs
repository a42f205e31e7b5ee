//! The shell of the binary, local and remote.

mod attached;
mod files;
mod refusals;
mod remote;
mod scripts;
mod subcommands;
mod terminal;
mod transcript;
mod typed;
