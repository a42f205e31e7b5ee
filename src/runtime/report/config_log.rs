//! The log lines about the cluster config ([`ClusterConfig`]), the settings that all members share.
//! `protocol/src/membership/cluster_config.rs` changes it.

use crate::protocol::types::{ClusterConfig, Member, OnPossibleLoss};
use crate::protocol::view::View;
use crate::util::advice::Finding;

/// The log line for `now`, the view after `before`. None if neither the config in force nor the
/// members' configs have changed.
pub(crate) fn change_line(before: &View, now: &View) -> Option<String> {
    if before.cluster_config != now.cluster_config && before.cluster == now.cluster {
        let (new, old) = (
            list(now.cluster_config, before.cluster_config),
            list(before.cluster_config, now.cluster_config),
        );
        return Some(format!(
            "all members were started with {new}: the cluster uses this from now on, instead of {old}"
        ));
    }
    let finding = differences(now).filter(|_| differing(now) != differing(before))?;
    Some(finding.to_string())
}

/// Describes the members that were started with a different config than the cluster's. None if
/// there are none.
pub(super) fn differences(now: &View) -> Option<Finding> {
    let others = differing(now);
    if others.is_empty() {
        return None;
    }
    let each: Vec<String> = others
        .iter()
        .map(|member| {
            format!(
                "{} was started with {}",
                member.id.name,
                list(member.cluster_config, now.cluster_config)
            )
        })
        .collect();
    let step = "start all members with the same settings, and the cluster takes them over";
    Some(Finding::new(each.join(", "), step))
}

fn differing(view: &View) -> Vec<&Member> {
    let members = view.members.iter();
    members
        .filter(|it| it.cluster_config != view.cluster_config)
        .collect()
}

/// The config as command-line options.
pub(crate) fn options(cluster_config: ClusterConfig) -> [(&'static str, String); 4] {
    let policy = match cluster_config.on_possible_loss {
        OnPossibleLoss::Continue => "continue",
        OnPossibleLoss::Refuse => "refuse",
    };
    [
        ("--lease", cluster_config.lease.0.to_string()),
        ("--promise", cluster_config.promise.0.to_string()),
        ("--backups", cluster_config.backups.to_string()),
        ("--on-possible-loss", policy.to_owned()),
    ]
}

/// The options in which `cluster_config` differ from `others`.
fn list(cluster_config: ClusterConfig, others: ClusterConfig) -> String {
    let differing = options(cluster_config).into_iter().zip(options(others));
    let differing = differing.filter(|(mine, theirs)| mine != theirs);
    let texts: Vec<String> = differing
        .map(|((name, value), _)| format!("{name} {value}"))
        .collect();
    texts.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::{ClusterId, NodeId};

    #[test]
    fn the_log_reports_who_has_another_config_and_when_it_takes_effect() {
        let with = |name: &str, backups| {
            let mut member = Member::new(NodeId::new(name, 1), "h:1");
            member.cluster_config.backups = backups;
            member
        };
        let alone = View::alone(ClusterId(1), with("a", 1));
        let mixed = alone.next(&[], Some(&with("b", 2)), &[]);
        let logged = change_line(&alone, &mixed);
        assert_eq!(
            logged.as_deref(),
            Some(
                "b was started with --backups 2; start all members with the same settings, and the cluster takes them over"
            )
        );
        assert_eq!(change_line(&mixed, &mixed.next(&[], None, &[])), None);
        let agreed = View {
            cluster_config: with("b", 2).cluster_config,
            ..mixed.next(&[], Some(&with("a", 2)), &[])
        };
        assert_eq!(
            change_line(&mixed, &agreed).as_deref(),
            Some(
                "all members were started with --backups 2: the cluster uses this from now on, instead of --backups 1"
            )
        );
    }
}
