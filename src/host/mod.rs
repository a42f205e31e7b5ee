//! The machine of a node: host names, its boot id, the registry in the data directory, and file
//! permissions.

pub(crate) mod boot;
pub(crate) mod names;
pub(crate) mod permissions;
mod record;
pub(crate) mod registry;
#[doc(hidden)]
pub mod secret_file;
