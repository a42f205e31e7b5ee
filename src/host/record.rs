//! The format of a node's file in the [registry](super::registry).
//!
//! ```text
//! PID ADDRESS INCARNATION CLUSTER EPOCH end BOOT end   others read it too; '-' for no cluster
//! NAME@HOST INCARNATION ADDRESS                        the contacts for rejoining, one per line
//! lost: REVISION, GROUP, ...                           the lost members, if there ever was one
//! stopped: NAME@HOST SINCE HAS_STEPPED_OUT, ...        the stopped members, if there is one
//! end
//! runs                                                 or 'left', after a clean shutdown
//! ```
//! A GROUP is `IS_HOST HAS_DISK FULL_SIZE NAME@HOST SINCE ...`.
//!
//! Release 0.1.0 writes no boot, and ignores what follows the first 'end'.
//!
//! A disk, an editor or a copy can leave anything in such a file. Only complete, valid lines count,
//! and none counts unless the first line is valid.

use std::net::SocketAddr;

use super::boot::Boot;
use super::names;
use crate::protocol::load::{LostGroup, LostMembers, MemberRole, StoppedNode};
use crate::protocol::membership::MembershipRecord;
use crate::protocol::types::{ClusterId, Epoch, Member, NodeId, NodeName, ViewId};

/// The extension of a node's file.
pub(super) const SUFFIX: &str = ".node";
/// The last line of a file, which shows whether the node shut down cleanly. Release 0.1.0 writes no
/// such line.
pub(super) const RUNS: &str = "runs\n";
pub(super) const LEFT: &str = "left\n";

/// The content of a file's first line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RegistryRecord {
    /// The id of the process that wrote it.
    pub(crate) pid: u32,
    /// Where that node listens, or listened.
    pub(crate) addr: SocketAddr,
    /// Its last incarnation.
    pub(crate) incarnation: u64,
    /// The last view that it was in, or had heard of.
    pub(crate) latest: Option<ViewId>,
}

/// Serializes the file of a node that runs in this process.
pub(super) fn encode(
    addr: SocketAddr,
    incarnation: u64,
    memory: &MembershipRecord,
    lost: &LostMembers,
) -> String {
    let (cluster, epoch) = match memory.latest {
        Some(ViewId { epoch, cluster }) => (cluster.to_string(), epoch.0),
        None => ("-".to_owned(), 0),
    };
    let pid = std::process::id();
    let boot = Boot::current().map_or("-", Boot::as_str);
    let mut text = format!("{pid} {addr} {incarnation} {cluster} {epoch} end {boot} end\n");
    for Member { id, addr, .. } in &memory.known {
        text.push_str(&format!("{} {} {addr}\n", id.name, id.incarnation));
    }
    if memory.latest.is_some() && lost.revision > 0 {
        text.push_str(&format!("lost: {}", lost.revision));
        for (MemberRole { is_host, has_disk }, group) in &lost.groups {
            text.push_str(&format!(", {is_host} {has_disk} {}", group.full_size));
            for (name, since_ms) in &group.nodes {
                text.push_str(&format!(" {name} {since_ms}"));
            }
        }
        text.push('\n');
        let entry = |node: &StoppedNode| {
            format!("{} {} {}", node.name, node.since_ms, node.has_stepped_out)
        };
        let stopped: Vec<String> = lost.stopped.iter().map(entry).collect();
        if !stopped.is_empty() {
            text.push_str(&format!("stopped: {}\n", stopped.join(", ")));
        }
    }
    text.push_str("end\n");
    text.push_str(RUNS);
    text
}

/// Parses the first line. None if the file is empty, torn or damaged.
pub(super) fn first_line(text: &str) -> Option<RegistryRecord> {
    let mut words = text.lines().next()?.split_whitespace();
    let (pid, addr, incarnation) = (words.next()?, words.next()?, words.next()?);
    let (cluster, epoch) = (words.next()?, words.next()?);
    let latest = u64::from_str_radix(cluster, 16).ok().map(|cluster| ViewId {
        epoch: Epoch(epoch.parse().unwrap_or_default()),
        cluster: ClusterId(cluster),
    });
    let record = RegistryRecord {
        pid: pid.parse().ok()?,
        addr: addr.parse().ok()?,
        incarnation: incarnation.parse().ok()?,
        latest,
    };
    (words.next()? == "end").then_some(record)
}

/// Parses the boot in which the record was written.
pub(super) fn boot_of(text: &str) -> Option<Boot> {
    let mut words = text.lines().next()?.split_whitespace();
    let boot = words.by_ref().skip_while(|word| *word != "end").nth(1)?;
    // Without the second 'end', the line is torn.
    (words.next()? == "end").then(|| Boot::parse(boot))?
}

/// Parses what the node knew about its cluster. The result is empty without a valid first line.
pub(super) fn memory(text: &str) -> MembershipRecord {
    let Some(record) = first_line(text) else {
        return MembershipRecord::default();
    };
    MembershipRecord {
        latest: record.latest,
        known: body(text).filter_map(member).collect(),
    }
}

/// Parses the lost members. None if their line is absent or damaged.
pub(super) fn lost(text: &str) -> Option<LostMembers> {
    let line = body(text).find_map(|line| line.strip_prefix("lost: "))?;
    let mut parts = line.split(", ");
    let stopped = body(text).filter_map(|line| line.strip_prefix("stopped: "));
    let stopped = stopped.flat_map(|line| line.split(", "));
    Some(LostMembers {
        revision: parts.next()?.parse().ok()?,
        groups: parts.map(lost_group).collect::<Option<_>>()?,
        stopped: stopped.filter_map(stopped_node).collect(),
    })
}

fn stopped_node(text: &str) -> Option<StoppedNode> {
    let mut words = text.split(' ');
    let name = words.next().filter(|name| names::valid(name))?;
    Some(StoppedNode {
        name: NodeName::new(name),
        since_ms: words.next()?.parse().ok()?,
        has_stepped_out: words.next()?.parse().ok()?,
    })
}

fn lost_group(text: &str) -> Option<(MemberRole, LostGroup)> {
    let mut words = text.split(' ');
    let role = MemberRole {
        is_host: words.next()?.parse().ok()?,
        has_disk: words.next()?.parse().ok()?,
    };
    let mut group = LostGroup {
        full_size: words.next()?.parse().ok()?,
        nodes: Vec::new(),
    };
    while let Some(name) = words.next() {
        let name = names::valid(name).then(|| NodeName::new(name))?;
        group.nodes.push((name, words.next()?.parse().ok()?));
    }
    Some((role, group))
}

/// The complete lines between the first one and 'end'.
fn body(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.split_inclusive('\n').skip(1);
    let whole = lines.map_while(|line| line.strip_suffix('\n'));
    whole.take_while(|line| *line != "end")
}

/// Parses a contact for rejoining the cluster. Its address may be empty.
fn member(line: &str) -> Option<Member> {
    let mut words = line.split(' ');
    let (name, incarnation, addr) = (words.next()?, words.next()?, words.next()?);
    let id = NodeId::new(name, incarnation.parse().ok()?);
    let is_one = names::valid(name) && (addr.is_empty() || names::valid_address(addr));
    is_one.then(|| Member::new(id, addr))
}

#[cfg(test)]
mod tests {
    use super::*;
    use names::loopback;

    #[test]
    fn of_a_damaged_file_only_whole_lines_count_that_a_node_can_have_written() {
        let member = |name: &str| Member::new(NodeId::new(name, 7), "h:1");
        let known = vec![member("a@h"), member("b@h"), member("c@h")];
        let whole = MembershipRecord {
            latest: None,
            known,
        };
        let text = encode(loopback(21_500), 7, &whole, &LostMembers::default());
        assert_eq!(memory(&text), whole);
        let names = |text: &str| -> Vec<String> {
            let known = memory(text).known.into_iter();
            known.map(|member| member.id.name.to_string()).collect()
        };
        assert_eq!(names("hello\n1 2 3\n"), [""; 0]);
        let headless = text.split_once('\n').unwrap().1;
        assert_eq!(names(headless), [""; 0]);
        assert_eq!(names(&text.replace("b@h 7", "\0\0\0 7")), ["a@h", "c@h"]);
        assert_eq!(names(&text.replace("b@h 7 h", "b@h 7 ")), ["a@h", "c@h"]);
        // A torn line may name another node, or another address.
        let torn = text.split_once("c@h 7 h:1").unwrap().0;
        assert_eq!(names(&format!("{torn}c@h 7 h:1")), ["a@h", "b@h"]);
    }
}
