//! The shell of the binary, local and remote.

mod attached;
mod command_line;
mod files;
mod refusals;
mod remote;
mod scripts;
mod subcommands;
mod terminal;
mod transcript;
mod typed;
mod views;
