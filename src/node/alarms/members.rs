//! The cause of the alarm about missing and stopped members.

use crate::info::ViewInfo;
use crate::runtime::report::missing::MemberShortfall;
use crate::runtime::shared::Shared;
use crate::vitals::StoppedMember;

/// How long a restart may take without an alarm.
const STOPPED_MAX_MS: u64 = 5 * 60 * 1_000;

/// The description and the advice, if a member has been stopped for too long at the time `now_ms`.
pub(super) fn stopped(members: &[StoppedMember], now_ms: u64) -> Option<String> {
    let is_overdue =
        |member: &&StoppedMember| now_ms.saturating_sub(member.since_ms) >= STOPPED_MAX_MS;
    members
        .first()
        .filter(is_overdue)
        .map(StoppedMember::advice)
}

/// The description and the advice, if a member is missing.
pub(crate) fn missing(shared: &Shared, view: &ViewInfo) -> Option<String> {
    let shortfall = shared.members.shortfall();
    let names = Vec::from_iter(shortfall.members.iter().map(|member| member.node.as_str()));
    let (is, it) = match names.len() {
        0 => return None,
        1 => ("is", "it"),
        _ => ("are", "them"),
    };
    // During an outage, `forget` abandons data.
    let otherwise = match view.serves_all() {
        true => format!(
            ", add {}, or type 'node forget {}' to go on with fewer nodes",
            replacements(&shortfall),
            names.join(" ")
        ),
        false => ", or follow the other alarms".to_owned(),
    };
    Some(format!(
        "{} {is} missing, so the cluster has {} of {} nodes; start {it} again{otherwise}",
        names.join(", "),
        view.members.len(),
        view.members.len() + names.len()
    ))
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
    use crate::protocol::types::NodeName;

    #[test]
    fn a_stopped_member_raises_an_alarm_after_five_minutes() {
        let members = [StoppedMember {
            node: NodeName::new("b@h"),
            since_ms: 1_000,
            has_stepped_out: false,
        }];
        assert_eq!(stopped(&members, 300_999), None);
        assert!(stopped(&members, 301_000).is_some_and(|text| text.contains("'node forget b@h'")));
    }
}
