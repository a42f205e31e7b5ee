//! The operator's commands.

pub(super) mod connect;
pub(super) mod forget;
pub(super) mod leave;
pub(super) mod restore;
