//! The cause of the alarm about missing members.

use crate::info::ViewInfo;
use crate::runtime::report::missing::MemberShortfall;
use crate::runtime::shared::Shared;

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
