//! Shows the sends that wait on a node: the list for operators, and the causes of their alarms.
//! It changes nothing.

use std::time::Duration;

use crate::call::key_privacy::Audience;
use crate::error::names;
use crate::inspect::Listing;
use crate::inspect::work::WaitingSends;
use crate::protocol::conditions::ClusterConditions;
use crate::protocol::sends::{CourierReport, WaitingPair};
use crate::protocol::types::{Key, NodeName};
use crate::runtime::client::durable;
use crate::runtime::shared::Shared;
use crate::util::advice::Finding;
use crate::util::clock;

/// The alarm threshold for the age of a send.
const STUCK_AFTER: Duration = Duration::from_secs(30);

/// Lists the waiting sends, the oldest first.
pub(super) fn waiting(shared: &Shared) -> Listing<WaitingSends> {
    let report = report(shared, usize::MAX);
    Listing {
        omitted: report.pairs_omitted,
        ..Listing::of(report.pairs.iter().map(describer(shared)).collect())
    }
}

/// The courier's report, with its oldest pairs. A node that leaves has stopped its courier, and
/// hands its sends over.
pub(super) fn report(shared: &Shared, pairs_max: usize) -> CourierReport {
    let mut report = shared.sends.report(pairs_max);
    if shared.lifecycle.is_leaving() {
        (report.waiting, report.pairs) = (0, Vec::new());
        report.pairs_omitted = 0;
    }
    report
}

/// The age of the oldest send, or zero. The clock of an earlier owner may have been ahead.
pub(super) fn oldest_ms(report: &CourierReport, now_ms: u64) -> u64 {
    let oldest = report.pairs.first();
    oldest.map_or(0, |pair| now_ms.saturating_sub(pair.since_ms))
}

/// The description and the advice for the alarm, if a send has waited too long.
pub(super) fn stuck(shared: &Shared, audience: Audience) -> Option<Finding> {
    stuck_in(&report(shared, 1), clock::now_ms(), |pair| WaitingSends {
        sender: shared.key_for(audience, &pair.from).into_owned(),
        receiver: shared.key_for(audience, &pair.to).into_owned(),
        ..describer(shared)(pair)
    })
}

fn stuck_in(
    report: &CourierReport,
    now_ms: u64,
    describe: impl FnOnce(&WaitingPair) -> WaitingSends,
) -> Option<Finding> {
    let is_stuck = oldest_ms(report, now_ms) >= clock::ms_of(STUCK_AFTER);
    let oldest = describe(report.pairs.first().filter(|_| is_stuck)?);
    let step = match oldest.reason {
        Some(_) => "they continue once the cause in 'send list' ends",
        None => "look for a slow handler in these two actors",
    };
    let cause = format!("sends have waited for {STUCK_AFTER:?} or more, the oldest from {oldest}");
    Some(Finding::new(cause, step))
}

/// The finding, if too many pages wait.
pub(super) fn pages_overload(shared: &Shared) -> Option<Finding> {
    shared.memory().waiting_pages.is_overloaded().then(|| {
        let is_exporting = *shared.sends.watch_paused().borrow();
        let pause = pause(&shared.members.conditions(), &shared.disk.failed(), is_exporting);
        let step = match (pause, shared.disk.slowest()) {
            (Some(pause), _) => format!("they are {pause}"),
            (None, Some(node)) => format!("the slowest disk is that of {node}: give its volume more operations and bytes a second"),
            (None, None) => "reduce the load, or add a node".to_owned(),
        };
        let cause = "this node refuses calls that edit tables or emit events, since too many pages wait to be archived";
        Finding::new(cause, step)
    })
}

/// A function that adds the current type names and the current pause to a pair.
pub(super) fn describer(shared: &Shared) -> impl Fn(&WaitingPair) -> WaitingSends + use<> {
    let types = shared.type_names();
    // A failed disk pauses all sends only while they need sync rounds.
    let mut failed = shared.disk.failed();
    failed.retain(|_| !durable::since(shared).is_by_copies);
    let is_exporting = *shared.sends.watch_paused().borrow();
    let pause = pause(&shared.members.conditions(), &failed, is_exporting);
    move |pair| {
        let type_of = |key: &Key| types.get(&key.kind()).cloned();
        WaitingSends {
            sender_type: type_of(&pair.from).unwrap_or_default(),
            sender: pair.from.name().to_owned(),
            receiver_type: type_of(&pair.to),
            receiver: pair.to.name().to_owned(),
            count: pair.count,
            since: clock::from_ms(pair.since_ms),
            reason: pause.clone().or_else(|| pair.reason.clone()),
        }
    }
}

/// What pauses all sends of a node, and how to end it. The courier waits for these in this order.
fn pause(
    conditions: &ClusterConditions,
    failed: &[NodeName],
    is_exporting: bool,
) -> Option<String> {
    let failed = names(failed);
    if conditions.has_stores && !failed.is_empty() {
        Some(format!(
            "paused by a disk: that of {failed} accepts no writes; see 'alarm list'"
        ))
    } else {
        is_exporting.then(|| {
            "paused by an export or a backup, or by a member that has not said yet whether it exports"
                .to_owned()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::ActorKind;

    #[test]
    fn a_send_is_stuck_after_30_seconds_and_the_alarm_names_the_oldest() {
        let key = |name| Key::new(ActorKind::of("account"), name);
        let pair = |to, since_ms| WaitingPair {
            from: key("ann"),
            to: key(to),
            count: 2,
            since_ms,
            reason: None,
        };
        let report = CourierReport {
            pairs: vec![pair("bob\n", 1_000), pair("cy", 20_000)],
            ..CourierReport::default()
        };
        let alarm = |report, now_ms, reason: Option<&str>| {
            stuck_in(report, now_ms, |pair| WaitingSends {
                sender_type: "account".to_owned(),
                sender: pair.from.name().to_owned(),
                receiver_type: None,
                receiver: pair.to.name().to_owned(),
                count: pair.count,
                since: clock::from_ms(pair.since_ms),
                reason: reason.map(str::to_owned),
            })
            .map(|finding| finding.to_string())
        };
        let empty = CourierReport::default();
        assert_eq!(alarm(&empty, 31_000, None), None);
        assert_eq!(alarm(&report, 0, None), None, "a clock is behind");
        assert_eq!(alarm(&report, 30_999, None), None);
        let slow = alarm(&report, 31_000, None).unwrap();
        assert!(slow.contains(r"account 'ann' to actor 'bob\n': 2 since 1970-"));
        assert!(
            slow.contains("under way; look for a slow handler"),
            "{slow}"
        );
        let failed = alarm(&report, 31_000, Some("no room")).unwrap();
        assert!(failed.contains(": no room; they continue"), "{failed}");
    }

    #[test]
    fn a_pause_names_the_disk_or_the_export() {
        let mut conditions = ClusterConditions::default();
        let failed = [NodeName::new("b@host")];
        assert_eq!(
            pause(&conditions, &failed, false),
            None,
            "no send waits for disks"
        );
        conditions.has_stores = true;
        assert_eq!(pause(&conditions, &[], false), None);
        assert!(pause(&conditions, &[], true).unwrap().contains("an export"));
        assert!(
            pause(&conditions, &failed, true)
                .unwrap()
                .contains("a disk: that of b@host")
        );
    }
}
