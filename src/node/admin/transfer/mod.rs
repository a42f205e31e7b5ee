//! The node's side of export, import, backup and restore: the requests of `requests/transfer.rs`.
//! The module `backup` sends them.
//!
//! | file | job |
//! | --- | --- |
//! | `export.rs` | dispatches the requests, and exports pages |
//! | `import.rs` | imports and resumes actors |
//! | `backup.rs` | lists and fetches the actors of a restore point |
//! | `restore_mode.rs` | begins and ends restore mode |

mod backup;
mod export;
mod import;
mod restore_mode;
