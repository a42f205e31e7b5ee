//! Raises and clears the alarms of a node, and logs both.
//!
//! Each alarm has a cause that can be polled at any moment. Some causes are normal for a short
//! time, as when a node joins. Their alarms are debounced: they are raised only when the cause
//! persists. The text of each alarm is a [`Finding`]: one cause and one next step.
//!
//! | file | the causes that concern |
//! | --- | --- |
//! | `members.rs` | the quorum, lost nodes and replicas |
//! | `disk.rs` | this node's disk |
//! | `backups.rs` | backups, restores and imports |
//! | `limits.rs` | memory and the other limits |
//! | `overload.rs`, `lag.rs` | calls that wait, and background work that is behind |

mod backups;
mod disk;
pub(super) mod lag;
mod limits;
pub(super) mod members;
mod overload;

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::slow_handlers::{self, SlowHandlerLog};
use super::unreadable::{self, UnreadableLog};
use crate::call::key_privacy::Audience;
use crate::info::ViewInfo;
use crate::log::{info, warn};
use crate::protocol::membership::Status;
use crate::runtime::shared::Shared;
use crate::util::advice::Finding;
use crate::util::clock;
use crate::util::sync::lock;
use crate::vitals::{Alarm, AlarmKind};

/// The log target of these lines, for filters.
const TARGET: &str = "statekeeper::alarm";

/// The polling interval for causes while the view is unchanged.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The debounce delay: how long a cause that is briefly normal must persist before its alarm is
/// raised.
const DEBOUNCE: Duration = Duration::from_secs(3);

/// The grace period in which a new node may be alone, until its operator has connected it.
const ALONE_MAX: Duration = Duration::from_secs(60);

/// How long the alarm about a poison message lasts.
const POISON_ALARM: Duration = Duration::from_secs(3_600);

/// The current causes, each with the moment at which it was first seen.
#[derive(Default)]
struct Causes(Vec<(Alarm, Instant)>);

/// Keeps the alarms of a node up to date, until the future is dropped.
pub(super) async fn watch(shared: &Shared) -> Infallible {
    let (mut views, mut causes) = (shared.members.watch(), Causes::default());
    let (start, mut should_serve) = (Instant::now(), false);
    let mut slow_handler_log = SlowHandlerLog::default();
    let mut unreadable_log = UnreadableLog::default();
    loop {
        let view = views.borrow_and_update().clone();
        should_serve |= view.status == Status::Serving || start.elapsed() > ALONE_MAX;
        let seen = AlarmKind::ALL.iter().filter_map(|kind| {
            let finding = cause(*kind, shared, &view, should_serve, Audience::Operator)?;
            Some(Alarm::new(*kind, finding.to_string()))
        });
        let now = causes.take(seen.collect(), Instant::now());
        let before = std::mem::replace(&mut *lock(&shared.stats.alarms), now.clone());
        for alarm in only_in(&before, &now) {
            info!(target: TARGET, node = %shared.name, "alarm {} has ended", alarm.kind.name());
        }
        for Alarm { kind, .. } in only_in(&now, &before) {
            let finding = cause(*kind, shared, &view, should_serve, Audience::Log);
            let text = finding.as_ref().map(Finding::to_string);
            let text = text.as_deref().unwrap_or("its cause has just ended");
            warn!(target: TARGET, node = %shared.name, "alarm {}: {text}", kind.name());
        }
        slow_handler_log.poll(shared);
        unreadable_log.poll(
            shared,
            now.iter().any(|it| it.kind == AlarmKind::Unreadable),
        );
        // The channel cannot close, because `shared` holds the sender.
        let _ = timeout(POLL_INTERVAL, views.changed()).await;
    }
}

impl Causes {
    /// Records the causes that are `seen` now, and returns the active alarms.
    fn take(&mut self, seen: Vec<Alarm>, now: Instant) -> Vec<Alarm> {
        let since_first = |mut alarm: Alarm| {
            let first = self.0.iter().find(|(first, _)| first.kind == alarm.kind);
            alarm.since_ms = first.map_or(alarm.since_ms, |(first, _)| first.since_ms);
            (alarm, first.map_or(now, |(_, at)| *at))
        };
        self.0 = seen.into_iter().map(since_first).collect();
        let lasting = self.0.iter().filter(|(it, at)| now - *at >= delay(it.kind));
        lasting.map(|(alarm, _)| alarm.clone()).collect()
    }
}

fn delay(kind: AlarmKind) -> Duration {
    match kind {
        AlarmKind::NoMajority
        | AlarmKind::CopyMissing
        | AlarmKind::DiskBehind
        | AlarmKind::TooMuchWaits
        | AlarmKind::Overloaded
        | AlarmKind::LoadsSlow
        | AlarmKind::MemberMissing
        | AlarmKind::DiskSlow
        | AlarmKind::DiskNearLimit
        | AlarmKind::ImportPaused
        | AlarmKind::BackupFailing
        | AlarmKind::Unreadable
        // The next tick of a periodic timer may clear its dead letter.
        | AlarmKind::DeadLetters
        // After a cold start or an import, sends are old although they leave at once.
        | AlarmKind::WorkBehind
        | AlarmKind::SendsStuck => DEBOUNCE,
        AlarmKind::PossibleLoss
        | AlarmKind::DiskFull
        | AlarmKind::OptionsDiffer
        | AlarmKind::MemoryHigh
        | AlarmKind::MemoryFull
        | AlarmKind::NoFailoverRoom
        | AlarmKind::ActorsNearLimit
        | AlarmKind::StateNearLimit
        | AlarmKind::CertificateExpiry
        | AlarmKind::SlowHandler
        | AlarmKind::PoisonMessage
        | AlarmKind::LoadsFailing
        | AlarmKind::RestoreMode
        | AlarmKind::StoreDamaged
        | AlarmKind::Other => Duration::ZERO,
    }
}

/// The description and the advice for that alarm, if its cause is present now.
fn cause(
    kind: AlarmKind,
    shared: &Shared,
    view: &ViewInfo,
    should_serve: bool,
    audience: Audience,
) -> Option<Finding> {
    match kind {
        AlarmKind::NoMajority => members::no_quorum(view, should_serve),
        AlarmKind::PossibleLoss => members::possible_loss(shared, view),
        AlarmKind::CopyMissing => members::copy_missing(shared, view),
        AlarmKind::MemoryHigh => limits::memory_high(shared),
        AlarmKind::MemoryFull => limits::memory_full(shared),
        AlarmKind::NoFailoverRoom => limits::no_failover_headroom(shared)
            .or_else(|| limits::no_failover_space(shared))
            .or_else(|| limits::no_failover_log_space(shared, view.members.len())),
        AlarmKind::ActorsNearLimit => limits::actors_near_limit(shared),
        AlarmKind::DiskNearLimit => limits::disk_near_limit(shared),
        AlarmKind::StateNearLimit => {
            limits::state_near_limit(shared).or_else(|| limits::tables_near_limit(shared, audience))
        }
        AlarmKind::DiskFull => disk::refuses_writes(shared),
        AlarmKind::DiskBehind => disk::lags(shared, view),
        AlarmKind::TooMuchWaits => overload::too_much_waits(shared, audience),
        AlarmKind::OptionsDiffer => lock(&shared.stats.config_mismatch).clone(),
        AlarmKind::CertificateExpiry => {
            let certificate = shared.stats.http.get()?.certificate()?;
            certificate.warning(clock::now_ms() / 1_000)
        }
        AlarmKind::SendsStuck => super::sends::stuck(shared, audience),
        AlarmKind::SlowHandler => slow_handlers::overdue(shared, audience),
        AlarmKind::PoisonMessage => {
            let (at, finding) = lock(&shared.this_node.attempts.last_dropped).clone()?;
            (at.elapsed() < POISON_ALARM).then_some(finding)
        }
        AlarmKind::RestoreMode => shared.members.conditions().is_restoring().then(|| {
            Finding::new(
                "the cluster is in restore mode, and refuses all calls",
                "if 'backup restore' or 'backup recover' no longer runs, repeat it",
            )
        }),
        AlarmKind::ImportPaused if shared.members.conditions().is_restoring() => None,
        AlarmKind::ImportPaused => backups::import_paused(shared),
        AlarmKind::BackupFailing => backups::failing(shared),
        AlarmKind::Unreadable => unreadable::cause(shared, audience),
        AlarmKind::DeadLetters => dead_letters(shared),
        AlarmKind::WorkBehind => lag::work_behind(shared),
        AlarmKind::Overloaded => overload::overloaded(shared, audience),
        AlarmKind::LoadsSlow => disk::slow_loads(shared),
        AlarmKind::LoadsFailing => disk::failing_loads(shared),
        AlarmKind::MemberMissing => members::missing(shared, view)
            .or_else(|| members::stopped(&shared.members.shortfall().stopped, clock::now_ms())),
        AlarmKind::StoreDamaged => disk::damage(shared),
        AlarmKind::DiskSlow => disk::slow_syncs(shared),
        AlarmKind::Other => None,
    }
}

/// The finding, if this node is the home of dead letters.
fn dead_letters(shared: &Shared) -> Option<Finding> {
    let count = shared.dead_letters();
    (count > 0).then(|| {
        Finding::new(
            format!("timers, sends or jobs have failed, and are kept as dead letters, {count} on this node"),
            "fix the error that 'dead-letter list' shows, and run 'dead-letter retry TYPE'",
        )
    })
}

/// The alarms of `these` whose kinds are not among `those`.
fn only_in<'a>(these: &'a [Alarm], those: &'a [Alarm]) -> impl Iterator<Item = &'a Alarm> {
    let is_new = |alarm: &&Alarm| those.iter().all(|it| it.kind != alarm.kind);
    these.iter().filter(is_new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_usual_cause_must_last_and_its_alarm_tells_when_it_began() {
        let seen = |since_ms| {
            let kinds = [AlarmKind::CopyMissing, AlarmKind::DiskFull];
            Vec::from(kinds.map(|kind| Alarm {
                kind,
                text: String::new(),
                since_ms,
            }))
        };
        let (mut causes, start) = (Causes::default(), Instant::now());
        assert_eq!(causes.take(seen(1), start), seen(1)[1..]);
        assert_eq!(causes.take(seen(2), start + DEBOUNCE), seen(1));
        assert_eq!(causes.take(Vec::new(), start + DEBOUNCE), []);
        assert_eq!(causes.take(seen(3), start + 2 * DEBOUNCE), seen(3)[1..]);
    }
}
