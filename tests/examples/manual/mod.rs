//! The samples of which the manual shows excerpts.

mod calls;
mod disks;
mod testing;
