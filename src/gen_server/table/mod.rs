//! The API for tables. `protocol/src/tables/` has their rules.
//!
//! | file | job |
//! | --- | --- |
//! | `definition.rs` | what an actor type declares: tables and indexes |
//! | `table_type.rs` | the type-erased list of those tables |
//! | `handle.rs` | how a handler reads and edits a table |
//! | `index.rs` | how it reads by an index |
//! | `rows.rs` | the iterator over a range |
//! | `session.rs` | the tables of one handler: their limits, and their next version |
//! | `load.rs` | fetches and replays a journal |
//! | `maps.rs` | the keys and indexes of a loaded table |
//! | `reader.rs` | reads the keys and rows of another release |
//! | `entry.rs` | the format of a journal's entry |

pub(crate) mod definition;
mod entry;
pub(crate) mod handle;
pub(crate) mod index;
mod load;
mod maps;
mod reader;
pub(crate) mod rows;
pub(crate) mod session;
pub(crate) mod table_type;
