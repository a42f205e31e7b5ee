//! This bench does not count allocations, since counting costs time. The bench `allocations`
//! replaces this module.

/// The number of allocations so far: unknown.
pub(crate) fn count() -> String {
    "-".to_owned()
}
