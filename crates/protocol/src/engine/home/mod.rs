//! The home of a key: its share of the directory, and the queries that it answers.

mod capture;
pub(super) mod directory;
pub(super) mod key_recovery;
pub(super) mod key_scan;
pub(super) mod locate;
