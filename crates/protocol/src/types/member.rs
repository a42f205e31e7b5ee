//! What a view records about a member: its address, its cluster config, and the actor types that
//! it hosts.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::super::codec::{self, UnknownFields};
use super::super::site::Site;
use super::key::ActorKind;
use super::node::{NodeId, StoreId, TEXT_BYTES_MAX};
use super::schema::Schemas;
use super::time::Millis;

/// The protocol level of this release. The rules and formats of a level start when all members
/// have it: see [`View::has_level`](crate::view::View::has_level).
pub const PROTOCOL_LEVEL: u8 = 3;

/// The protocol level of [`OLDEST_RELEASE`]. Every member has its rules, so they have no gate.
pub const OLDEST_LEVEL: u8 = 2;

/// The oldest release whose nodes may be in one cluster with this one.
pub const OLDEST_RELEASE: &str = "0.2.19";

/// The most bytes of all actor type names of one node. Every view carries these names.
const HOSTS_BYTES_MAX: usize = 4_096;

/// What the survivors do when more nodes vanish at once than the backups cover.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub enum OnPossibleLoss {
    /// Report the loss, and continue with the remaining data. With disks, actors that may exist
    /// only on the missing disks stay unavailable until those return.
    #[default]
    Continue,
    /// Report the loss, and serve no requests until an operator has accepted it.
    Refuse,
}

/// The cluster config: the settings that all members must share. A lease is only as good as the
/// promises of the others, and a keeper that assumes fewer backups drops copies that an owner
/// relies on. So the view carries the config in force.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ClusterConfig {
    /// How long a pong counts for the pinger, from when its ping was sent.
    pub lease: Millis,
    /// How long the ponger promises not to vote the pinger out. Longer than `lease`, to allow for
    /// clock drift.
    pub promise: Millis,
    /// How many backups each actor has.
    pub backups: u64,
    /// What nodes do after a possible loss.
    pub on_possible_loss: OnPossibleLoss,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            lease: Millis(1_000),
            promise: Millis(1_250),
            backups: 1,
            on_possible_loss: OnPossibleLoss::default(),
        }
    }
}

/// A member as the others see it: its identity, the address that it listens on (`HOST:PORT`), and
/// its capabilities.
///
/// Five *release flags* are true in every supported release. They stay on the wire, because release
/// 0.2.19 refuses a member that lacks one. This release reads none of them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Member {
    /// Its identity.
    pub id: NodeId,
    /// Where it listens; a newer incarnation that answers there proves this one dead.
    #[serde(deserialize_with = "short")]
    pub addr: Arc<str>,
    /// The actor types that it hosts.
    pub hosts: Hosts,
    /// The cluster config that it was started with. The cluster adopts it when all members have it:
    /// see `membership/cluster_config.rs`.
    pub cluster_config: ClusterConfig,
    /// Where it runs. A solo node has no site.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub site: Option<Site>,
    /// The store to which it persists its records, if it has one.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub store: Option<StoreId>,
    /// The actor types that it hosts, and that no member may write to disk.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub off_disk: Vec<ActorKind>,
    /// Whether it takes part in [outages](crate::outage): it has a store, and is not solo.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub knows_outages: bool,
    /// The release flag of 0.2.9. It is always set.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub reports_load: bool,
    /// The release flag of 0.2.14. It is always set.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub knows_sends: bool,
    /// The release flag of 0.2.15. It is always set.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub knows_jobs: bool,
    /// The last incarnation of its previous process, if that has stopped gracefully.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub stopped_gracefully: Option<u64>,
    /// The release flag of 0.2.17. It is always set.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub knows_delegation: bool,
    /// The release flag of 0.2.17. It is always set.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub joins_in_groups: bool,
    /// The [`PROTOCOL_LEVEL`] of its release.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub level: u8,
    /// The incarnations of this process from this one up to the current one were evicted without a
    /// hang. Those evictions are no evidence against a possible poison message.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub responsive_since: Option<u64>,
    /// The schemas of the actor types that it hosts.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub schemas: Schemas,
    /// The default timeout of its calls. 0 if it is unknown.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub call_timeout_ms: u32,
    /// Whether it has chosen write-behind for the requests of its clients.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub is_write_behind: bool,
    /// Fields that later releases add.
    #[serde(default, deserialize_with = "codec::short")]
    pub later: UnknownFields,
}

impl Member {
    /// A node of this release at `addr`, with the default cluster config. Its actor types are
    /// unknown, so it counts as a host of all.
    pub fn new(id: NodeId, addr: impl Into<Arc<str>>) -> Self {
        Self {
            id,
            addr: addr.into(),
            hosts: Hosts::ALL,
            cluster_config: ClusterConfig::default(),
            site: None,
            store: None,
            off_disk: Vec::new(),
            knows_outages: false,
            reports_load: true,
            knows_sends: true,
            knows_jobs: true,
            stopped_gracefully: None,
            knows_delegation: true,
            joins_in_groups: true,
            level: PROTOCOL_LEVEL,
            responsive_since: None,
            schemas: Schemas::default(),
            call_timeout_ms: 0,
            is_write_behind: false,
            later: UnknownFields::default(),
        }
    }

    /// Whether it runs [`OLDEST_RELEASE`] or a later release. This holds only for a member in a
    /// view or in a request to join. Neither a membership record nor a manifest stores the level,
    /// so the known nodes of a hello may lack it.
    pub fn is_supported(&self) -> bool {
        self.level >= OLDEST_LEVEL
    }

    /// Whether it hosts this actor type, and can read a state of this schema version.
    pub fn reads(&self, kind: ActorKind, version: u32) -> bool {
        let latest = self.schemas.get(kind).map_or(0, |it| it.version);
        self.hosts.has(kind) && version <= latest
    }
}

/// The names of the actor types that a node hosts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(try_from = "Option<Arc<[SmolStr]>>")]
pub struct Hosts(Option<Arc<[SmolStr]>>);

impl Hosts {
    /// All actor types, whatever their names.
    pub const ALL: Self = Self(None);

    /// The actor types with these names.
    ///
    /// # Errors
    /// The names are too long in total.
    pub fn of(names: &[&str]) -> Result<Self, &'static str> {
        let names = names.iter().map(SmolStr::new).collect();
        Self::try_from(Some(names))
    }

    /// Whether the actor type `kind` is among them.
    pub fn has(&self, kind: ActorKind) -> bool {
        let has = |names: &Arc<[SmolStr]>| names.iter().any(|name| ActorKind::of(name) == kind);
        self.0.as_ref().is_none_or(has)
    }

    /// The names. Empty for [`ALL`](Self::ALL).
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0
            .iter()
            .flat_map(|names| names.iter())
            .map(SmolStr::as_str)
    }
}

impl TryFrom<Option<Arc<[SmolStr]>>> for Hosts {
    type Error = &'static str;

    fn try_from(names: Option<Arc<[SmolStr]>>) -> Result<Self, &'static str> {
        let of_each = names
            .iter()
            .flat_map(|names| names.iter())
            .map(SmolStr::len);
        if of_each.sum::<usize>() > HOSTS_BYTES_MAX {
            return Err("the names of its actor types are longer than 4,096 bytes together");
        }
        Ok(Self(names))
    }
}

/// Deserializes an address from a peer, and refuses one that is too long.
fn short<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Arc<str>, D::Error> {
    let text = Arc::<str>::deserialize(from)?;
    if text.len() > TEXT_BYTES_MAX {
        return Err(serde::de::Error::custom("no address is that long"));
    }
    Ok(text)
}
