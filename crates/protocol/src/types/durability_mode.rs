//! What an output of an actor waits for, besides the memory of its keepers.

use std::sync::Arc;

use super::key::ActorKind;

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

/// The actor types of this node whose mode is not the default.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct TypeModes(Arc<[(ActorKind, DurabilityMode)]>);

impl TypeModes {
    pub(crate) fn get(&self, kind: ActorKind) -> DurabilityMode {
        let found = self.0.iter().find(|(listed, _)| *listed == kind);
        found.map_or(DurabilityMode::Default, |(_, mode)| *mode)
    }
}

impl FromIterator<(ActorKind, DurabilityMode)> for TypeModes {
    fn from_iter<T: IntoIterator<Item = (ActorKind, DurabilityMode)>>(types: T) -> Self {
        let types = types.into_iter();
        let chosen = types.filter(|(_, mode)| *mode != DurabilityMode::Default);
        Self(chosen.collect())
    }
}
