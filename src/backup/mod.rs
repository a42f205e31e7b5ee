//! Export, import, backup and restore. They run where the files are, in a shell or in a process
//! beside a node. So the nodes hold no credentials, no index and no files of a repository.
//! `node/admin/transfer/` is the node's side.
//!
//! ```text
//!   file ◀── export ── node ── create ──▶ repository ──▶ list, verify, export
//!     └───── import ──▶  ▲                    │
//!                        └─ restore, recover ─┘
//! ```
//!
//! | file | job |
//! | --- | --- |
//! | `command.rs` | runs a `backup` command |
//! | `files.rs` | runs `cluster export` and `cluster import` |
//! | `node_functions.rs` | the same two, as functions of `Node` |
//! | `format/` | one actor as one line of JSON |
//! | `export/`, `import/` | the two directions, on any writer or reader |
//! | `create/` | `backup create` |
//! | `restore/` | `backup restore`, `backup recover` and `backup abort` |
//! | `offline.rs` | `backup list`, `backup verify` and `backup export`, which need no node |
//! | `expiry.rs` | `backup expire` |
//! | `rows/` | `backup export --rows` and `actor rows` |
//! | `selection.rs`, `time.rs` | the actors and the time that a command names |
//! | `repository/` | reads, writes and expires restore points |
//! | `client.rs` | sends the requests to a node, with retries |
//! | `fetch.rs` | fetches chosen actors |
//! | `progress.rs` | reports the progress of a long command |

mod client;
pub(crate) mod command;
mod create;
mod expiry;
pub(crate) mod export;
mod fetch;
pub(crate) mod files;
mod format;
mod import;
pub(crate) mod node_functions;
mod offline;
mod progress;
mod repository;
mod restore;
pub(crate) mod rows;
mod selection;
mod time;
