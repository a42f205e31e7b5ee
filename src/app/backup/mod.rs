//! The `backup` commands. They run in a process beside a node, so that the nodes hold no
//! credentials, no index and no files of a repository.
//!
//! ```text
//!   node ── create ──▶ repository ──▶ list, verify, export
//!     ▲                    │
//!     └─ restore, recover ─┘
//! ```
//!
//! | file | job |
//! | --- | --- |
//! | `command.rs` | checks the arguments of a command, and runs it |
//! | `create/` | `backup create` |
//! | `restore/` | `backup restore`, `backup recover` and `backup abort` |
//! | `offline.rs` | `backup list`, `backup verify` and `backup export`, which need no node |
//! | `repository/` | reads, writes and expires restore points |
//! | `client.rs` | sends the requests to a node |

mod client;
pub(super) mod command;
mod create;
mod offline;
mod repository;
mod restore;
