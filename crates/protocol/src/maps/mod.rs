//! Hash tables with a deterministic order of iteration.

mod index;
mod key_map;

pub(crate) use index::Index;
pub(crate) use key_map::KeyMap;
