//! Names the stores from which older states may return after a loss. Such a store may have been
//! unused for months, as when a new container takes that of a node that has left.

use crate::log::one_line;
use crate::protocol::durability::StoreLastWrite;
use crate::protocol::types::NodeId;
use crate::util::clock::Utc;

/// How many stores a warning names. Further ones are only counted.
const NAMED_MAX: usize = 4;

/// The warning about these stores, which are sorted by age. None if there are none.
pub(crate) fn warning(stores: &[(StoreLastWrite, NodeId)]) -> Option<String> {
    let named = stores.iter().take(NAMED_MAX).map(|(write, node)| {
        let store = one_line(&write.store);
        let time = Utc(write.time_ms);
        format!("{store:.255} of {} (last written at {time})", node.name)
    });
    let mut list = Vec::from_iter(named).join(", ");
    if stores.len() > NAMED_MAX {
        list += &format!(" and {} newer stores", stores.len() - NAMED_MAX);
    }
    (!stores.is_empty()).then(|| format!("actors may go back to their states in {list}"))
}
