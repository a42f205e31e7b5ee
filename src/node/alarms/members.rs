//! The causes of the alarms about members: the quorum, losses, replicas, and absent nodes.

use std::sync::atomic::Ordering::Relaxed;

use super::limits;
use crate::error::as_strs;
use crate::info::{self, ViewInfo};
use crate::protocol::membership::Status;
use crate::protocol::types::NodeName;
use crate::runtime::report::missing::MemberShortfall;
use crate::runtime::shared::Shared;
use crate::util::advice::{Finding, RECOVER, RECOVER_OR_ACCEPT, short_list};
use crate::util::sync::lock;
use crate::vitals::StoppedMember;

/// How long a restart may take without an alarm.
const STOPPED_MAX_MS: u64 = 5 * 60 * 1_000;

/// A node that only waits for its turn to join has a quorum to join, so a restart pages nobody.
pub(super) fn no_quorum(view: &ViewInfo, should_serve: bool) -> Option<Finding> {
    match view.status {
        _ if view.has_stepped_out || view.awaits_admission() => None,
        Status::Suspended | Status::Joining => {
            let Finding { cause, step } = view.describe_wait();
            Some(Finding::new(
                format!("this node answers nobody: {cause}"),
                step,
            ))
        }
        Status::Alone => should_serve.then(|| {
            Finding::new(
                "this node is alone, and replicas need two",
                "start another one, or 'node connect' it to one",
            )
        }),
        Status::Serving | Status::Syncing | Status::Refusing | Status::Leaving => None,
    }
}

pub(super) fn possible_loss(shared: &Shared, view: &ViewInfo) -> Option<Finding> {
    let missing = view.missing_nodes();
    if !missing.is_empty() {
        return Some(info::outage(&missing));
    }
    if view.status == Status::Refusing {
        let step = match shared.disk.writer() {
            Some(_) => format!("start the lost nodes with their data directories; {RECOVER}"),
            None => RECOVER_OR_ACCEPT.to_owned(),
        };
        let cause = "this node answers nobody, since something may be lost";
        return Some(Finding::new(cause, step));
    }
    let (latest, _) = view.possible_loss.last()?;
    let losses = view.possible_loss.iter();
    let vanished: Vec<NodeName> = losses.flat_map(|(_, nodes)| nodes.clone()).collect();
    let mut finding = view.describe_loss(&vanished);
    if let Some((used_in, warning)) = &*lock(&shared.stats.old_stores)
        && used_in == latest
    {
        finding.cause = format!("{}, so {warning}", info::vanished(&vanished));
    }
    Some(finding)
}

pub(super) fn copy_missing(shared: &Shared, view: &ViewInfo) -> Option<Finding> {
    let members = view.members.len() as u64;
    let backups = shared.stats.backups.load(Relaxed);
    let too_few = (members <= backups).then(|| {
        Finding::new(
            format!("{members} nodes have no room for an actor and {backups} backups"),
            "start another one",
        )
    });
    match view.status {
        Status::Serving => too_few,
        Status::Syncing => limits::no_headroom_for_copies(shared)
            .or(too_few)
            .or_else(|| {
                Some(Finding::new(
                    "copies are still being made, and one more lost node may cost actors",
                    "stop no node until 'node ok-to-stop' allows it",
                ))
            }),
        _ => (view.awaits_admission() && !view.has_stepped_out).then(|| view.describe_wait()),
    }
}

/// The finding, if a member has been stopped for too long at the time `now_ms`.
pub(super) fn stopped(members: &[StoppedMember], now_ms: u64) -> Option<Finding> {
    let is_overdue =
        |member: &&StoppedMember| now_ms.saturating_sub(member.since_ms) >= STOPPED_MAX_MS;
    members
        .first()
        .filter(is_overdue)
        .map(StoppedMember::finding)
}

/// The finding, if a member is missing.
pub(crate) fn missing(shared: &Shared, view: &ViewInfo) -> Option<Finding> {
    let shortfall = shared.members.shortfall();
    let names = as_strs(shortfall.members.iter().map(|member| &member.node));
    let (is, it) = match names.len() {
        0 => return None,
        1 => ("is", "it"),
        _ => ("are", "them"),
    };
    let members = view.members.len();
    let cause = format!(
        "{} {is} missing, so the cluster has {members} of {} nodes",
        short_list(&names),
        members + names.len()
    );
    // During an outage, another alarm has the way out.
    let mut step = format!("start {it} again");
    if view.serves_all() {
        let (others, names) = (replacements(&shortfall), names.join(" "));
        step += &format!("; if you cannot, add {others}, or run 'node forget {names}'");
    }
    Some(Finding::new(cause, step))
}

/// The nodes whose joins would end the alarm, such as "1 host with a disk".
fn replacements(shortfall: &MemberShortfall) -> String {
    let nodes = shortfall.vacancies.iter().map(|(role, count)| {
        let noun = if role.is_host { "host" } else { "frontend" };
        let plural = if *count == 1 { "" } else { "s" };
        let with = if role.has_disk { "with" } else { "without" };
        format!("{count} {noun}{plural} {with} a disk")
    });
    let nodes = Vec::from_iter(nodes).join(" and ");
    let vacancies: usize = shortfall.vacancies.values().sum();
    match vacancies.saturating_sub(shortfall.members.len()) {
        0 => nodes,
        left => format!("{nodes} (also for {left} that left since)"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_member_raises_an_alarm_after_five_minutes() {
        let members = [StoppedMember {
            node: NodeName::new("b@h"),
            since_ms: 1_000,
            has_stepped_out: false,
        }];
        assert_eq!(stopped(&members, 300_999), None);
        assert!(
            stopped(&members, 301_000)
                .is_some_and(|found| found.step.starts_with("start it again"))
        );
    }
}
