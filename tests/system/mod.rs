//! The built binary as real processes: under faults, on platforms, and beside the previous release.

mod chaos;
mod deploy;
mod processes;
mod releases;
mod virtual_machines;
