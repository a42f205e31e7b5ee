//! The built binary as real processes: under faults, on platforms, and beside the previous release.

mod chaos;
mod deploy;
mod processes;
mod releases;
mod virtual_machines;

/// CI runs this alone, before the other tests, so that no compiler runs beside them.
#[test]
#[ignore = "builds the previous release"]
fn all_programs_build() {
    for program in statekeeper_harness::programs::build_all() {
        assert!(program.is_file(), "{}", program.display());
    }
}
