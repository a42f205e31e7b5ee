//! Peer discovery: finds the addresses of other nodes, in this node's configured list and in its
//! machine's registry.

use std::collections::HashMap;
use std::net::SocketAddr;

use crate::config::PORTS;
use crate::host::names::PeerSpec;
use crate::host::registry::{ProcessState, Registry, RegistryEntry};
use crate::log::info;
use crate::net::connect::resolve::{DialTarget, host_and_port, resolve};
use crate::protocol::membership::Neighbour;
use crate::protocol::types::{Member, NodeId, NodeName};

/// Resolves node names to addresses.
#[derive(Debug)]
pub(crate) struct AddressBook {
    me: NodeName,
    registry: Registry,
    /// Listed nodes of this machine.
    local: Vec<PeerSpec>,
    /// The listed addresses of nodes on other machines.
    listed: HashMap<NodeName, DialTarget>,
    /// The same addresses, by the names that the nodes report for themselves. At [`LEARNT_MAX`] the
    /// map is cleared, and fills again.
    learnt: HashMap<NodeName, DialTarget>,
}

/// The bound of the cache of learnt names. The replicas of a service may keep getting new names.
const LEARNT_MAX: usize = 1_024;

impl AddressBook {
    /// Reads the peer list of the node `me`. The list may contain the node's own name, so that all
    /// nodes can share one list. `listen` is its configured address.
    pub(crate) fn new(
        me: NodeName,
        listen: Option<SocketAddr>,
        registry: Registry,
        list: Vec<PeerSpec>,
    ) -> Self {
        let others = list.into_iter().filter_map(|mut spec| {
            // A node of our name at another loopback address stands in for another machine. It has
            // its own registry, so it is expected at the default port if we listen there.
            let is_namesake = spec.name == me.short()
                && spec.node_name() != me
                && spec.is_other_loopback(listen.map(|it| it.ip()));
            if is_namesake && spec.port.is_none() {
                spec.port = listen.map(|it| it.port()).filter(|it| it == PORTS.start());
            }
            (is_namesake && spec.port.is_some() || !spec.is(&me)).then_some(spec)
        });
        let (local, remote): (Vec<_>, Vec<_>) = others.partition(PeerSpec::is_registered);
        for reason in local
            .iter()
            .filter_map(|spec| resolve(spec, &registry).err())
        {
            info!(node = %me, "{reason}");
        }
        let place = |spec: PeerSpec| Some((spec.node_name(), resolve(&spec, &registry).ok()?));
        let listed = remote.into_iter().filter_map(place).collect();
        Self {
            me,
            registry,
            local,
            listed,
            learnt: HashMap::new(),
        }
    }

    /// The listed nodes of other machines. Their incarnations are not known yet, and are 0 here.
    pub(crate) fn listed(&self) -> impl Iterator<Item = Member> {
        self.listed.iter().map(|(name, place)| {
            Member::new(
                NodeId {
                    name: name.clone(),
                    incarnation: 0,
                },
                place.addr.as_str(),
            )
        })
    }

    /// The address of `name`: from the list, else from this machine's registry, else `known`, the
    /// last known one.
    pub(crate) fn find(&self, name: &NodeName, known: &str) -> DialTarget {
        let elsewhere = || DialTarget {
            expect: name.to_string(),
            addr: match self.registry.lookup(name) {
                Some(addr) => addr.to_string(),
                None => known.to_owned(),
            },
        };
        let listed = self.learnt.get(name).or_else(|| self.listed.get(name));
        let mut place = listed.cloned().unwrap_or_else(elsewhere);
        // Containers that share a volume all write "any address, this port" into the registry. From
        // here, that address leads to this node itself.
        let own = self.registry.lookup(&self.me);
        if let Some(own) = own.filter(|it| it.ip().is_unspecified() && it.to_string() == place.addr)
        {
            let host = name.as_str().split_once('@').map_or("", |(_, host)| host);
            place.addr = match known.is_empty() || known == place.addr {
                true => host_and_port(host, own.port()),
                false => known.to_owned(),
            };
        }
        place
    }

    /// Whether that node is listed with an address.
    pub(crate) fn is_listed(&self, name: &NodeName) -> bool {
        self.listed.contains_key(name) || self.learnt.contains_key(name)
    }

    /// Records that the node listed as `called` calls itself `name`. From now on this full name is
    /// expected at that address: other nodes know the node by it, and can relay to it.
    pub(crate) fn learn(&mut self, called: &NodeName, name: &NodeName) {
        if let Some(DialTarget { addr, .. }) = self.listed.get(called).cloned() {
            if self.learnt.len() >= LEARNT_MAX {
                self.learnt.clear();
            }
            let expect = name.to_string();
            self.learnt
                .insert(name.clone(), DialTarget { expect, addr });
        }
    }

    /// The other nodes in this machine's registry. A node counts as ended only if the lock on its
    /// file proves it. After a reboot, or on another machine, the lock proves nothing. Then we wait
    /// for the nodes that were last in our cluster, until they answer or an operator forgets them.
    /// We do not wait for nodes that had left the cluster before.
    pub(crate) fn neighbours(&self) -> Vec<Neighbour> {
        let entries = self.registry.entries().into_iter();
        let others = entries.filter(|entry| entry.name != self.me);
        others
            .map(
                |RegistryEntry {
                     name,
                     record,
                     process,
                 }| Neighbour {
                    listed: self.local.iter().any(|spec| spec.is(&name)),
                    runs: process != ProcessState::Ended,
                    // Unless the node is known to be running, its cluster is no reason to contact
                    // it.
                    cluster: record
                        .filter(|_| process != ProcessState::Unknown)
                        .and_then(|record| Some(record.latest?.cluster)),
                    member: Member::new(
                        NodeId {
                            name,
                            incarnation: record.map_or(0, |r| r.incarnation),
                        },
                        record.map_or_else(String::new, |r| r.addr.to_string()),
                    ),
                },
            )
            .collect()
    }
}
