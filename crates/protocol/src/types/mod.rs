//! The basic types of the protocol: actor keys, node identities, members, request ids and time.

mod durability_mode;
mod key;
mod member;
mod node;
mod page_types;
mod request_id;
mod schema;
mod time;

pub use durability_mode::{DurabilityMode, TypeModes};
pub(crate) use key::Unhashed;
pub use key::{ActorKind, KEY_BYTES_MAX, Key, KeyHasher, KeyRef};
pub use key::{FixedTables, set_table_secret, spread};
pub use member::{
    ClusterConfig, Hosts, Member, OLDEST_LEVEL, OLDEST_RELEASE, OnPossibleLoss, PROTOCOL_LEVEL,
};
pub use node::{ClusterId, NodeId, NodeName, StoreId};
pub use page_types::{PAGE_TYPES, is_page};
pub use request_id::RequestId;
pub use schema::{Schema, Schemas};
pub use time::{DurableSince, Epoch, Millis, ViewId};
