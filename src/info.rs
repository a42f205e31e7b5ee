//! The information that a node reports about its cluster and its actors.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::error::{as_strs, names};
use crate::log::{missing_links, one_line, unlinked};
use crate::protocol::membership::Status;
use crate::protocol::types::{ClusterId, Epoch, Member, NodeId, NodeName, PAGE_TYPES};
use crate::protocol::view::View;
use crate::util::advice::{Finding, RECOVER, RECOVER_OR_ACCEPT, short_list};
use crate::util::clock::{self, Utc};

/// The state of a node that has stepped out, in all reports.
pub(crate) const STEPPED_OUT: &str = "stepped out";

/// The cluster as one node sees it. Its `Display` output also explains why this node has no link to
/// others, as of the moment of formatting.
#[doc(alias = "membership")]
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ViewInfo {
    /// The cluster's id, which all its views share.
    pub cluster: ClusterId,
    /// The view's number in the cluster. It jumps far ahead at a cold start, and after a loss.
    pub epoch: Epoch,
    /// All members, sorted by name.
    pub members: Vec<NodeName>,
    /// The members that are leaving.
    pub leaving: Vec<NodeName>,
    /// The hosted actor types, each with the members that host it.
    pub hosts: BTreeMap<String, Vec<NodeName>>,
    /// What this node is doing.
    pub status: Status,
    /// The nodes that this node waits for while it is not serving, and the [missing
    /// nodes](Self::missing_nodes).
    pub waiting_for: Vec<NodeName>,
    /// Nodes in `waiting_for` that are running, but with a different cookie than this node.
    pub other_cookie: Vec<NodeName>,
    /// Possible losses: the epoch, and the nodes that vanished at once. The data that only these
    /// nodes had is lost, unless they are [missing nodes](Self::missing_nodes), whose disks are
    /// waited for.
    pub possible_loss: Vec<(Epoch, Vec<NodeName>)>,
    /// Whether this node has [stepped out](crate::guide::disks#a-full-or-hung-disk). Its status is
    /// then [`Status::Joining`].
    pub has_stepped_out: bool,
    /// Whether an acknowledged write survives the end of all nodes.
    pub durability: ClusterDurability,
}

/// Whether acknowledged writes are on the [disks](crate::guide::disks) by default.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "mode", content = "nodes", rename_all = "snake_case")]
#[non_exhaustive]
pub enum ClusterDurability {
    /// Each write is on the disks before its reply, unless its request or its type is write-behind.
    Durable,
    /// Writes are durable, except through these members, which have chosen write-behind.
    PartlyWriteBehind(Vec<NodeName>),
    /// All members have chosen write-behind.
    WriteBehind,
    /// These members have no disk.
    NoDisk(Vec<NodeName>),
    /// These members run a release that does not wait for the disks by default.
    OlderRelease(Vec<NodeName>),
}

impl ClusterDurability {
    fn of(view: &View) -> Self {
        let names = |is_it: fn(&Member) -> bool| -> Vec<NodeName> {
            let members = view.members.iter().filter(|member| is_it(member));
            members.map(|member| member.id.name.clone()).collect()
        };
        let write_behind = names(|member| member.is_write_behind);
        if !view.has_stores() {
            Self::NoDisk(names(|member| member.store.is_none()))
        } else if !view.has_level(3) {
            Self::OlderRelease(names(|member| member.level < 3))
        } else if !view.is_durable() {
            Self::WriteBehind
        } else if write_behind.is_empty() {
            Self::Durable
        } else {
            Self::PartlyWriteBehind(write_behind)
        }
    }
}

/// The end of a sentence that begins with "writes are".
impl fmt::Display for ClusterDurability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Durable => f.write_str("durable"),
            Self::PartlyWriteBehind(nodes) => {
                write!(f, "durable, except through {} (write-behind)", names(nodes))
            }
            Self::WriteBehind => f.write_str("not durable: all nodes have chosen write-behind"),
            Self::NoDisk(nodes) => write!(f, "not durable: there is no disk on {}", names(nodes)),
            Self::OlderRelease(nodes) => write!(
                f,
                "not durable by default before the upgrade of {}",
                names(nodes)
            ),
        }
    }
}

impl ViewInfo {
    /// The nodes whose disks may have the only copy of some actors, while this node serves the
    /// other actors. Calls to those actors fail with
    /// [`CallError::PossibleLoss`](crate::CallError::PossibleLoss), and lists are incomplete, until
    /// the nodes are back.
    pub fn missing_nodes(&self) -> Vec<NodeName> {
        let is_lost = |name: &&NodeName| self.possible_loss.iter().any(|(_, it)| it.contains(name));
        let awaited = self.waiting_for.iter().filter(|_| !self.awaits_cluster());
        awaited.filter(is_lost).cloned().collect()
    }

    /// Whether this node still waits for its cluster, or for a possible loss to be accepted.
    pub(crate) fn awaits_cluster(&self) -> bool {
        matches!(self.status, Status::Joining | Status::Refusing)
    }

    /// Whether this node serves, and no actor waits for a [missing node](Self::missing_nodes).
    pub(crate) fn serves_all(&self) -> bool {
        self.status.answers() && self.missing_nodes().is_empty()
    }

    /// What a joining or suspended node waits for, and what to do about it.
    pub(crate) fn describe_wait(&self) -> Finding {
        if self.status == Status::Joining && self.has_stepped_out {
            Finding::new(
                "it has stepped out, since its disk accepted no writes",
                "it returns by itself once the disk works",
            )
        } else if self.awaits_admission() {
            Finding::new(
                "waiting to be admitted, once the members have repaired their replicas",
                "stop no node, and run 'cluster status' on a member",
            )
        } else {
            unlinked::waits_for(&as_strs(&self.waiting_for))
        }
    }

    /// Whether this node lacks no other one, and has yet to be admitted.
    pub(crate) fn awaits_admission(&self) -> bool {
        self.status == Status::Joining && self.waiting_for.is_empty()
    }

    /// The effect of the loss of these nodes, outside an outage, and the next step.
    pub(crate) fn describe_loss(&self, nodes: &[NodeName]) -> Finding {
        let vanished = vanished(nodes);
        match self.status {
            Status::Joining => Finding::new(
                vanished,
                format!("start all nodes with their data directories; {RECOVER}"),
            ),
            _ => Finding::new(
                format!("{vanished}, and what only they held is lost"),
                RECOVER_OR_ACCEPT,
            ),
        }
    }

    /// The information in that view, for a node that is not serving yet.
    pub(crate) fn of(view: &View) -> Self {
        let name = |id: &NodeId| id.name.clone();
        let mut hosts = BTreeMap::<String, Vec<NodeName>>::new();
        for member in &view.members {
            for actor_type in member.hosts.names().filter(|it| !PAGE_TYPES.contains(it)) {
                let of_type = hosts.entry(actor_type.to_owned()).or_default();
                of_type.push(name(&member.id));
            }
        }
        Self {
            cluster: view.cluster,
            epoch: view.epoch,
            members: view.ids().map(name).collect(),
            leaving: view.leaving.iter().map(name).collect(),
            hosts,
            status: Status::Alone,
            waiting_for: Vec::new(),
            other_cookie: Vec::new(),
            possible_loss: Vec::new(),
            has_stepped_out: false,
            durability: ClusterDurability::of(view),
        }
    }
}

/// The progress of one member's disk: see [`Node::disks`](crate::Node::disks).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct DiskInfo {
    /// The member.
    pub node: NodeName,
    /// The disk's lag: it has all changes that are older than this. None if the member has no disk.
    #[doc(alias = "lag")]
    pub behind: Option<Duration>,
    /// Whether the disk has all copies that the last view change brought to its node.
    pub has_all_copies: bool,
    /// Whether the disk has accepted no writes for ten seconds. Writes that need it are refused
    /// until it has caught up.
    pub is_given_up: bool,
    /// How many bytes the records take. A node knows this only for its own disk.
    pub bytes: Option<u64>,
    /// Why the disk accepts no writes. A node knows this only for its own disk.
    pub trouble: Option<String>,
}

/// One line, as shells show it.
impl fmt::Display for DiskInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "disk of {}: ", self.node)?;
        let Some(behind) = self.behind else {
            return f.write_str("none");
        };
        write!(f, "at most {:.1} s behind", behind.as_secs_f64())?;
        if self.is_given_up {
            f.write_str(", given up")?;
        } else if !self.has_all_copies {
            f.write_str(", copies are on their way")?;
        }
        self.trouble
            .as_ref()
            .map_or(Ok(()), |trouble| write!(f, "; {trouble}"))
    }
}

/// Where an actor and its copies are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Whereis {
    /// The actor's node; none if the actor is passivated, and only its keepers hold it.
    pub node: Option<NodeName>,
    /// The nodes of its keepers.
    pub keepers: Vec<NodeName>,
    /// How often its state was written.
    pub version: u64,
}

/// An actor on this node.
#[doc(alias = "actor")]
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct LocalServer<S> {
    /// Its key.
    pub key: String,
    /// Its state, as the node last sent it to the keepers.
    pub state: S,
    /// The nodes of its keepers.
    pub keepers: Vec<NodeName>,
    /// How often its state was written.
    pub version: u64,
}

/// One `name: value` per line, as shells show it.
impl fmt::Display for ViewInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = [
            self.identity_lines(),
            self.member_lines(),
            self.state_lines(),
        ];
        f.write_str(&lines.concat().join("\n"))
    }
}

impl ViewInfo {
    pub(crate) fn identity_lines(&self) -> Vec<String> {
        vec![
            format!("cluster: {}", self.cluster),
            format!("epoch: {}", self.epoch.0),
        ]
    }

    /// The members, and the types that only some of them host.
    pub(crate) fn member_lines(&self) -> Vec<String> {
        let member = |name: &NodeName| {
            let leaving = self.leaving.contains(name).then_some(" (leaving)");
            format!("{name}{}", leaving.unwrap_or_default())
        };
        let members: Vec<String> = self.members.iter().map(member).collect();
        let mut lines = vec![format!("members: {}", members.join(" "))];
        let few = |hosts: &&Vec<NodeName>| hosts.len() < self.members.len();
        for (actor_type, hosts) in self.hosts.iter().filter(|(_, hosts)| few(hosts)) {
            lines.push(format!("{actor_type}: only on {}", list(hosts)));
        }
        lines
    }

    /// The state of this node, and its details.
    pub(crate) fn state_lines(&self) -> Vec<String> {
        let advice = match self.status {
            Status::Refusing => ", since data may be lost",
            _ => "",
        };
        let state = format!("state: {}{advice}", self.state_name());
        [vec![state], self.detail_lines()].concat()
    }

    pub(crate) fn state_name(&self) -> &'static str {
        if self.has_stepped_out {
            STEPPED_OUT
        } else {
            status_name(self.status)
        }
    }

    /// The lines of the status about the wait of this node, and about a possible loss.
    pub(crate) fn detail_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let missing = self.missing_nodes();
        if !missing.is_empty() {
            lines.push(format!("POSSIBLE LOSS: {}", outage(&missing)));
        }
        if !self.waiting_for.is_empty() {
            lines.push(format!("waiting for: {}", list(&self.waiting_for)));
        }
        // A cookie mismatch has a line of its own.
        let others = self.waiting_for.iter();
        let others = others.filter(|name| !self.other_cookie.contains(name));
        lines.extend(unlinked::lines(others.map(NodeName::as_str)));
        let known = self.members.iter().chain(&self.waiting_for);
        let known = BTreeSet::from_iter(known.map(NodeName::as_str));
        lines.extend(missing_links::lines(known));
        if !self.other_cookie.is_empty() {
            let nodes = list(&self.other_cookie);
            lines.push(format!(
                "another cookie: {nodes}; start all nodes with the same cookie file"
            ));
        }
        let is_over = |nodes: &[NodeName]| !nodes.iter().any(|it| missing.contains(it));
        for (epoch, nodes) in self.possible_loss.iter().filter(|(_, it)| is_over(it)) {
            let loss = self.describe_loss(nodes);
            lines.push(format!("POSSIBLE LOSS: since epoch {}: {loss}", epoch.0));
        }
        lines
    }

    /// The advice that ends the wait of this node, if it does not serve.
    pub(crate) fn advice(&self) -> Vec<String> {
        if self.status.answers() {
            return Vec::new();
        }
        unlinked::advice(&as_strs(&self.waiting_for))
    }
}

/// One line, as shells show it.
impl fmt::Display for Whereis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node.as_ref().map_or("(at rest)", NodeName::as_str);
        let (keepers, version) = (list(&self.keepers), self.version);
        write!(f, "node {node} keeper {keepers} version {version}")
    }
}

/// A timer of an actor: see [`Server::timers`](crate::Server::timers).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct TimerInfo {
    /// Its name. Empty for the timer of [`send_after`](crate::Context::send_after).
    pub name: String,
    /// When it is due next.
    pub due: SystemTime,
    /// The period of a repeating timer. None if it fires once.
    pub every: Option<Duration>,
}

/// One line, as shells show it.
impl fmt::Display for TimerInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.name.is_empty() {
            "(no name)"
        } else {
            &self.name
        };
        write!(f, "{} {}", Utc(clock::to_ms(self.due)), one_line(name))?;
        self.every
            .map_or(Ok(()), |every| write!(f, ", every {every:?}"))
    }
}

/// Describes the consequences of these nodes being missing, and what to do.
pub(crate) fn outage(missing: &[NodeName]) -> Finding {
    let names = short_list(&as_strs(missing));
    Finding::new(
        format!(
            "some actors are unavailable, since their latest state may be only on the disks of {names}"
        ),
        format!("start these nodes with their data directories; {RECOVER}"),
    )
}

/// The name of a status in all reports.
pub(crate) fn status_name(status: Status) -> &'static str {
    match status {
        Status::Alone => "alone",
        Status::Joining => "joining",
        Status::Serving => "serving",
        Status::Syncing => "syncing",
        Status::Refusing => "refusing",
        Status::Suspended => "suspended",
        Status::Leaving => "leaving",
    }
}

/// Says who vanished in a possible loss. Nodes with empty stores do not know that.
pub(crate) fn vanished(nodes: &[NodeName]) -> String {
    match nodes {
        [] => "unknown nodes vanished at once".to_owned(),
        _ => format!(
            "{} vanished at once or had unusable stores",
            short_list(&as_strs(nodes))
        ),
    }
}

fn list(nodes: &[NodeName]) -> String {
    if nodes.is_empty() {
        return "(none)".to_owned();
    }
    let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    names.join(",")
}
