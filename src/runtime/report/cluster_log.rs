//! The cluster log for operators: one line per membership or availability event, as this node sees
//! it. These lines alone, in order, explain an outage. The functions are pure.

use std::collections::BTreeMap;

use crate::error::names;
use crate::info::{self, ViewInfo};
use crate::protocol::membership::Status;
use crate::protocol::types::NodeId;
use crate::protocol::view::View;

/// The log target of these lines, for filters.
pub(crate) const TARGET: &str = "statekeeper::journal";

/// A line of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum LogLine {
    /// No action is needed.
    Info(String),
    /// A node was lost, some state may be lost, or this node stopped answering.
    Warning(String),
}

/// How a member seems to have departed. Of two reports the greater one wins, since it is more
/// exact.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Departure {
    /// Its connection ended.
    Unlinked,
    /// Its guardian saw its process end.
    Died,
    /// It was marked as leaving while its disk had failed.
    SteppedOut,
    /// The member said farewell without having handed over. It may have failed internally.
    Stopped,
    /// The member said farewell after it had handed over.
    Left,
}

impl Departure {
    pub(crate) fn has_handed_over(self) -> bool {
        matches!(self, Self::SteppedOut | Self::Left)
    }
}

/// The cluster as this node saw it at one moment.
#[derive(Clone, Debug)]
pub(crate) struct ClusterState {
    /// The view, which has the incarnation of each member.
    pub(crate) view: View,
    /// What the node publishes about the cluster.
    pub(crate) info: ViewInfo,
}

/// The lines for the changes between two moments, in this order: members that left, members that
/// joined, possible losses, and whether this node answers.
pub(crate) fn lines(
    before: &ClusterState,
    now: &ClusterState,
    ends: &BTreeMap<NodeId, Departure>,
) -> Vec<LogLine> {
    let mut lines = Vec::new();
    if before.view.cluster == now.view.cluster {
        let gone = before.view.ids().filter(|id| !now.view.contains(id));
        lines.extend(gone.map(|id| departure_line(id, &before.view, ends)));
        let joined = now.view.ids().filter(|id| !before.view.contains(id));
        lines.extend(joined.map(|id| LogLine::Info(format!("{} joined", id.name))));
    } else if now.view.members.len() > 1 {
        let members = names(&now.info.members);
        lines.push(LogLine::Info(format!(
            "this node is in a cluster now: {members}"
        )));
    }
    if before.view.is_durable() && !now.view.is_durable() && now.view.members.len() > 1 {
        lines.push(LogLine::Warning(format!(
            "writes are {}",
            now.info.durability
        )));
    }
    lines.extend(losses(before, now));
    lines.extend(change(&before.info, &now.info));
    lines
}

/// The lines for possible losses that are new, and for outages that begin or end.
fn losses(before: &ClusterState, now: &ClusterState) -> Vec<LogLine> {
    let is_outage =
        |seen: &ClusterState, epoch| seen.view.outages().iter().any(|it| it.since == epoch);
    let mut lines = Vec::new();
    for loss @ (epoch, nodes) in &now.info.possible_loss {
        let (is_new, list) = (!before.info.possible_loss.contains(loss), names(nodes));
        let text = match (is_outage(before, *epoch), is_outage(now, *epoch)) {
            (false, true) => info::outage(nodes).to_string(),
            (true, false) => format!(
                "the disks of {list} are given up; the actors that only they had begin anew"
            ),
            (false, false) if is_new => format!(
                "{}, and with them each actor that had its owner and all its backups there",
                info::vanished(nodes)
            ),
            (false, false) | (true, true) => continue,
        };
        lines.push(LogLine::Warning(format!("possible loss: {text}")));
    }
    let is_same_cluster = before.view.cluster == now.view.cluster;
    if is_same_cluster && !before.view.outages().is_empty() && now.view.outages().is_empty() {
        lines.push(LogLine::Info(
            "no actor waits for a missing node any more".to_owned(),
        ));
    }
    lines
}

/// Whether a member that has gone since the view `before` was lost, as opposed to having left.
pub(super) fn was_lost(id: &NodeId, before: &View, ends: &BTreeMap<NodeId, Departure>) -> bool {
    ends.get(id) != Some(&Departure::SteppedOut)
        && matches!(departure_line(id, before, ends), LogLine::Warning(_))
}

/// The line for a member's departure.
fn departure_line(id: &NodeId, before: &View, ends: &BTreeMap<NodeId, Departure>) -> LogLine {
    let name = &id.name;
    match ends.get(id) {
        Some(Departure::Left | Departure::Stopped) => LogLine::Info(format!("{name} left")),
        Some(Departure::SteppedOut) => LogLine::Warning(format!(
            "{name} has stepped out, since its disk accepts no writes"
        )),
        None if before.leaving.contains(id) => LogLine::Info(format!("{name} left")),
        Some(Departure::Died) => LogLine::Warning(format!("{name} was lost: its process ended")),
        Some(Departure::Unlinked) => LogLine::Warning(format!(
            "{name} was lost: its connection ended, and did not come back"
        )),
        None => LogLine::Warning(format!(
            "{name} was lost: it was not heard any more (its process ended or hangs, or the network failed)"
        )),
    }
}

/// The line for when this node starts or stops answering requests, with the reason.
fn change(before: &ViewInfo, now: &ViewInfo) -> Option<LogLine> {
    let answers = |info: &ViewInfo| info.status.answers();
    if answers(now) {
        let begins = !answers(before);
        return begins.then(|| LogLine::Info("this node answers requests".to_owned()));
    }
    if now.has_stepped_out {
        let text = "this node steps out, since its disk accepts no writes: it hands its actors over, stops answering, and returns once the disk works";
        return (!before.has_stepped_out).then(|| LogLine::Warning(text.to_owned()));
    }
    if answers(before) && now.status == Status::Joining && now.members.len() > 1 {
        let text = "this node answers nobody: the cluster waits for the stores of the lost nodes, and reads them";
        return Some(LogLine::Warning(text.to_owned()));
    }
    if now.status == before.status {
        return None;
    }
    let why = match now.status {
        Status::Suspended if now.waiting_for.is_empty() => "it waits for its lease, or for the disks after a cold start".to_owned(),
        Status::Suspended => format!(
            "it has no majority, and waits for {}",
            names(&now.waiting_for)
        ),
        Status::Refusing => "something may be lost; 'cluster accept-loss' goes on without it; nodes with disks bring it back when they start, and 'backup recover' restores it from a backup".to_owned(),
        Status::Alone if answers(before) => {
            "it is alone, and replicas need two".to_owned()
        }
        Status::Leaving => return Some(LogLine::Info("this node leaves".to_owned())),
        // A node logs the reason elsewhere before it rejoins.
        Status::Alone | Status::Joining | Status::Serving | Status::Syncing => return None,
    };
    Some(LogLine::Warning(format!("this node answers nobody: {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::{ClusterId, Epoch, Member, NodeName};

    /// `a1` is the first incarnation of the node `a`.
    fn id(label: &str) -> NodeId {
        let (name, incarnation) = label.split_at(1);
        NodeId {
            name: NodeName::new(name),
            incarnation: incarnation.parse().unwrap(),
        }
    }

    fn ids(labels: &str) -> Vec<NodeId> {
        labels.split_whitespace().map(id).collect()
    }

    fn seen(labels: &str, status: Status) -> ClusterState {
        let member = |id| Member::new(id, "h:1");
        let members: Vec<Member> = ids(labels).into_iter().map(member).collect();
        let names = members.iter().map(|member| member.id.name.clone());
        ClusterState {
            info: ViewInfo {
                cluster: ClusterId(1),
                epoch: Epoch(1),
                members: names.collect(),
                leaving: Vec::new(),
                hosts: Default::default(),
                status,
                waiting_for: Vec::new(),
                other_cookie: Vec::new(),
                possible_loss: Vec::new(),
                has_stepped_out: false,
                durability: crate::ClusterDurability::Durable,
            },
            view: View {
                recovery: None,
                cluster: ClusterId(1),
                epoch: Epoch(1),
                members,
                leaving: Vec::new(),
                cluster_config: Default::default(),
                later: Default::default(),
            },
        }
    }

    #[track_caller]
    fn check(
        before: &ClusterState,
        now: &ClusterState,
        ends: &[(&str, Departure)],
        expected: &[&str],
    ) {
        let ends = ends.iter().map(|(label, end)| (id(label), *end)).collect();
        let logged = lines(before, now, &ends)
            .into_iter()
            .map(|line| match line {
                LogLine::Info(text) => text,
                LogLine::Warning(text) => format!("! {text}"),
            });
        let logged: Vec<String> = logged.collect();
        assert_eq!(logged.len(), expected.len(), "{logged:?}");
        for (logged, expected) in logged.iter().zip(expected) {
            assert!(logged.starts_with(expected), "{logged}, not {expected}");
        }
    }

    #[test]
    fn nothing_is_logged_without_a_change() {
        let all = seen("a1 b1 c1", Status::Serving);
        check(&all, &all, &[], &[]);
        check(&all, &seen("a1 b1 c1", Status::Syncing), &[], &[]);
    }

    #[test]
    fn each_way_in_and_out_has_its_line() {
        let (two, three) = (
            seen("a1 b1", Status::Serving),
            seen("a1 b1 c1", Status::Serving),
        );
        check(&two, &three, &[], &["c joined"]);
        check(&three, &two, &[("c1", Departure::Left)], &["c left"]);
        let died = [("c1", Departure::Died)];
        check(&three, &two, &died, &["! c was lost: its process ended"]);
        let unlinked = [("c1", Departure::Unlinked)];
        let why = "! c was lost: its connection ended";
        check(&three, &two, &unlinked, &[why]);
        check(&three, &two, &[], &["! c was lost: it was not heard"]);
        let mut leaving = three.clone();
        leaving.view.leaving = ids("c1");
        check(&leaving, &two, &[], &["c left"]);
        // A view can replace one incarnation of a node by the next.
        let again = seen("a1 b1 c2", Status::Serving);
        check(&three, &again, &died, &["! c was lost", "c joined"]);
    }

    #[test]
    fn a_node_logs_when_and_why_it_stops_answering_and_when_it_resumes() {
        let serving = seen("a1 b1 c1", Status::Serving);
        let mut suspended = seen("a1 b1 c1", Status::Suspended);
        suspended.info.waiting_for = ids("b1 c1").into_iter().map(|id| id.name).collect();
        let waits = "! this node answers nobody: it has no majority, and waits for b, c";
        check(&serving, &suspended, &[], &[waits]);
        check(&suspended, &suspended, &[], &[]);
        check(&suspended, &serving, &[], &["this node answers requests"]);
        let alone = seen("a1", Status::Alone);
        let left = [("b1", Departure::Left), ("c1", Departure::Left)];
        let is_alone = "! this node answers nobody: it is alone";
        check(&serving, &alone, &left, &["b left", "c left", is_alone]);
    }

    #[test]
    fn a_node_that_starts_over_does_not_call_the_others_lost() {
        let mut joining = seen("a2", Status::Joining);
        joining.view.cluster = ClusterId(2);
        let serving = seen("a1 b1 c1", Status::Serving);
        check(&serving, &joining, &[], &[]);
        let back = seen("a2 b1 c1", Status::Serving);
        let expected = [
            "this node is in a cluster now: a, b, c",
            "this node answers requests",
        ];
        check(&joining, &back, &[], &expected);
    }

    #[test]
    fn a_possible_loss_is_logged_once() {
        let before = seen("a1 b1 c1 d1", Status::Serving);
        let mut now = seen("a1 b1", Status::Serving);
        let lost = ids("c1 d1").into_iter().map(|id| id.name).collect();
        now.info.possible_loss = vec![(Epoch(2), lost)];
        let loss = "! possible loss: c, d vanished at once";
        check(&before, &now, &[], &["! c was lost", "! d was lost", loss]);
        check(&now, &now, &[], &[]);
        let mut later = seen("a1 b1", Status::Serving);
        later.info.possible_loss = vec![(Epoch(3), Vec::new())];
        let loss = "! possible loss: unknown nodes vanished at once";
        check(&now, &later, &[], &[loss]);
    }
}
