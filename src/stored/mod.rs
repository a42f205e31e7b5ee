//! Reads the values that another release of the application may have stored.
//!
//! **A stored value is lost or converted only where the program says so**: by a version with its
//! migration, by a serde attribute, or by naming a field in `DROPPED`.
//!
//! serde says nothing of what it skips or rounds. So each read serializes its result again, and
//! compares that with the stored bytes. Usually they are equal. Otherwise the value's
//! [`ValueOrigin`](crate::encoding::origin::ValueOrigin) decides:
//!
//! | origin | unknown field | rename, rounding, lost duplicates | another type |
//! | --- | --- | --- | --- |
//! | own | kept | unreadable | unreadable |
//! | unmarkable | kept | accepted, except rounding | unreadable |
//! | outside | kept | accepted | converted |
//! | unmarked | dropped by the next write | accepted | converted if that is reversible |
//!
//! An unmarked value may still have the fields that a program removed long ago, so it must open as
//! it always has. A scalar is never marked, and is unreadable too if it would be rounded to other
//! digits. A *rename* is an unknown field beside a missing one.
//!
//! | file | job |
//! | --- | --- |
//! | `decoder.rs` | deserializes or migrates a value, and applies this table |
//! | `compare.rs` | finds what a type has ignored, added or changed |
//! | `merge.rs` | carries unknown fields through a write |
//! | `departures.rs` | finds the structs that a call has moved away from theirs |
//! | `shapes.rs` | the shape of a type, for `testing::assert_compatible` |

pub(crate) mod compare;
pub(crate) mod decoder;
pub(crate) mod departures;
pub(crate) mod merge;
pub(crate) mod shapes;

#[cfg(test)]
mod tests;
