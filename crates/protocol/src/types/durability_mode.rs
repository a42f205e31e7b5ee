//! What an output of an actor waits for, besides the memory of its keepers.

/// The durability that a request or an actor type has chosen. A later variant is stronger.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum DurabilityMode {
    /// It waits for no disk.
    WriteBehind,
    /// It waits for the disks in a [durable view](crate::view::View::is_durable).
    #[default]
    Default,
    /// It waits for the disks in any view, and never goes without one of them.
    Durable,
}

impl DurabilityMode {
    /// The mode after an opt-out. An explicit `Durable` wins over that.
    #[must_use]
    pub const fn or_write_behind(self) -> Self {
        match self {
            Self::WriteBehind | Self::Default => Self::WriteBehind,
            Self::Durable => Self::Durable,
        }
    }
}
