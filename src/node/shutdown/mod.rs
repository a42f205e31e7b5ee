//! Node shutdown, graceful or after a failure. One task stops the node, whatever the reason, and
//! frees its name when nothing of the node is left.
//!
//! ```text
//!   Node::leave, or the last Node is dropped ──▶ hand over ──┐
//!   an internal ractor actor ends ───────────────────────────┤
//!         ┌──────────────────────────────────────────────────┘
//!         ▼
//!   farewell, network closes, last checkpoint ──▶ departed ──▶ actors end, name free ──▶ stopped
//! ```
//! Callers only wait for that task. So a caller that stops waiting changes nothing, and all callers
//! get the same result.
//!
//! Once a node has *departed*, the others no longer need it. An application that exits with its
//! node waits only for that, because stopping 200,000 actors would take longer than handing them
//! over. A node that has *stopped* has also ended its actors, and another node can start in this
//! process.
//!
//! `disk.rs` writes the final checkpoint. `ends.rs` has the log lines of startup and shutdown.
//! `node/stop_schedule.rs` divides the stop time.

mod disk;
mod ends;

use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, ActorRuntime, SupervisionEvent};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::platform::Platform;
use super::stop_schedule::{DEPART_MAX, END_MAX, StopSchedule};
use super::{alarms, backup_file, jobs, slow_handlers};
use crate::call::later_waits::{LEAVE_GRACE, LEAVE_PAUSE};
use crate::error::Failure;
use crate::error::Stopped;
use crate::host::registry::NameClaim;
use crate::log::blocked::Watchdog;
use crate::log::{error, warn};
use crate::node::admin::socket::listener::AdminSocket;
use crate::protocol::durability::ShutdownMode;
use crate::protocol::membership::{MembershipRecord, Status};
use crate::runtime::inbox::Wake;
use crate::runtime::inbox::messages::{ToMembers, ToShard};
use crate::runtime::shared::Shared;
use crate::util::discard;

/// The timeout for the open requests of a leaving node. They get at most half of the time that is
/// left for the handover.
const QUIESCE_MAX: Duration = Duration::from_millis(3_500);
/// If draining takes longer than this, the actors that other nodes call move away meanwhile.
const EVACUATE_AFTER: Duration = Duration::from_millis(50);
/// How long a node waits for its lease or for a failed disk, however long its stop time is.
const FAULT_TIMEOUT: Duration = Duration::from_secs(7);
/// The last checkpoint gets the time that the handover and the farewell have left, but at least
/// this much.
const CLOSE_MIN: Duration = Duration::from_millis(500);

/// Triggers and observes the shutdown of a node. The node's handles share it. When it is dropped,
/// the node leaves.
pub(super) struct ShutdownHandle {
    /// The parent of the ractor actors that drive the protocol.
    pub(super) root: ActorCell,
    pub(super) schedule: StopSchedule,
    leave: Arc<Notify>,
    for_good: Arc<AtomicBool>,
    departed: watch::Receiver<Option<Stopped>>,
    stopped: watch::Receiver<Option<Stopped>>,
}

impl Drop for ShutdownHandle {
    fn drop(&mut self) {
        self.leave();
    }
}

impl ShutdownHandle {
    /// Starts the root ractor actor and the shutdown task. A node that listens has a claim to its
    /// name. The ractor actors that drive the protocol must become children of the root.
    pub(super) fn begin(
        shared: Arc<Shared>,
        claim: Option<Arc<NameClaim>>,
        platform: &Platform,
        admin_socket: Arc<OnceLock<AdminSocket>>,
    ) -> Self {
        let watch = claim.as_ref().map(|claim| {
            ends::log_start(&shared, platform, claim);
            Watchdog::start(shared.name.to_string())
        });
        let schedule = platform.stop_schedule();
        let temp_dir = platform.temp_dir.clone();
        let root = Root {
            shared: Arc::clone(&shared),
        };
        let (root, started) = ActorRuntime::spawn_instant(None, root, ())
            .expect("a ractor actor without a name has an id of its own");
        let root_ended = async move {
            if let Ok(Ok(running)) = started.await {
                // It does not matter how the root ended.
                let _ = running.await;
            }
        };
        let (leave, for_good) = (Arc::new(Notify::new()), Arc::new(AtomicBool::new(false)));
        let (go, departed) = watch::channel(None);
        let (end, stopped) = watch::channel(None);
        let root = root.get_cell();
        let (top, asked, gone) = (root.clone(), Arc::clone(&leave), Arc::clone(&for_good));
        tokio::spawn(async move {
            let (why, for_good, time_left) = tokio::select! {
                ended = run(&shared, (&asked, schedule), &gone, root_ended) => ended,
                never = alarms::watch(&shared) => match never {},
                never = backup_file::keep(&shared) => match never {},
                never = jobs::watch_lease(&shared) => match never {},
            };
            shared.begin_leave();
            let silent = shared.members.info().waiting_for.clone();
            let began = Instant::now();
            // A stall beyond the handover's timeout does not shorten the farewell.
            let depart_max = time_left
                .saturating_sub(CLOSE_MIN)
                .clamp(DEPART_MAX / 2, DEPART_MAX);
            let departing = depart(Arc::clone(&shared), why.clone(), for_good, depart_max);
            let _ = timeout(depart_max, tokio::spawn(departing)).await;
            let mut close_max = time_left.saturating_sub(began.elapsed()).max(CLOSE_MIN);
            if shared.has_failed_disk() {
                close_max = close_max.min(FAULT_TIMEOUT);
            }
            let why = disk::close(&shared, why, for_good, close_max).await;
            drop(temp_dir);
            if for_good && let (Some(net), Some(claim)) = (shared.net(), &claim) {
                let (addr, incarnation) = (net.local_addr(), shared.me().incarnation);
                let empty = MembershipRecord::default();
                if let Err(error) = claim.record(addr, incarnation, &empty, &Default::default()) {
                    warn!(node = %shared.name, "{error}; started again, this node looks for its cluster");
                }
            }
            if let Some(claim) = &claim {
                ends::log_end(&shared, &why, &silent);
                // A node that has refused to join leaves the record of the previous end as it was.
                let has_refused = matches!(why, Stopped::DiskMismatch(_));
                if matches!(why, Stopped::Left(_)) || has_refused && !claim.ended_uncleanly() {
                    claim.leave();
                }
            }
            // Close the admin socket before the name is free: after that, the socket could belong
            // to a successor.
            if let Some(admin_socket) = admin_socket.get() {
                admin_socket.close();
            }
            go.send_replace(Some(why.clone()));
            drop(watch);
            let _ = timeout(END_MAX, tokio::spawn(end_actors(shared, top))).await;
            drop(claim);
            end.send_replace(Some(why));
        });
        Self {
            root,
            schedule,
            leave,
            for_good,
            departed,
            stopped,
        }
    }

    /// Tells the node to leave, if it has not begun to stop.
    pub(super) fn leave(&self) {
        self.leave.notify_one();
    }

    /// Tells the node to leave, and the others not to expect it back.
    pub(super) fn leave_for_good(&self) {
        self.for_good.store(true, Ordering::Release);
        self.leave();
    }

    /// Waits until no other node needs this process any more.
    pub(super) fn departed(&self) -> impl Future<Output = Stopped> + Send + use<> {
        reason(self.departed.clone())
    }

    /// Waits until the node has stopped.
    pub(super) fn stopped(&self) -> impl Future<Output = Stopped> + Send + use<> {
        reason(self.stopped.clone())
    }
}

/// Waits for the reason why the node ended.
async fn reason(mut ended: watch::Receiver<Option<Stopped>>) -> Stopped {
    let why = ended.wait_for(Option::is_some).await;
    let why = why.ok().and_then(|why| why.clone());
    why.unwrap_or_else(|| Stopped::Failed("its tokio runtime has ended".to_owned()))
}

/// Waits until the node has left, or has failed internally. Returns why it stops, whether it leaves
/// for good, and how much time is left for its departure.
async fn run(
    shared: &Shared,
    (asked, schedule): (&Notify, StopSchedule),
    for_good: &AtomicBool,
    root_ended: impl Future<Output = ()>,
) -> (Stopped, bool, Duration) {
    let left = async {
        let began = drain(shared, asked, schedule.drain).await;
        let for_good = for_good.load(Ordering::Acquire);
        jobs::finish(shared, began, schedule.jobs_end()).await;
        let time_left = || schedule.handover_end().saturating_sub(began.elapsed());
        let quiesce_max = QUIESCE_MAX.min(time_left() / 2);
        jobs::release(shared, shared.jobs().close()).await;
        let handed_over = tokio::select! {
            biased;
            () = disk::reached(shared, ShutdownMode::Together) => Ok(()),
            handed_over = hand_over(shared, for_good, quiesce_max) => handed_over,
            () = sleep(time_left()) => Err(Failure::NotHandedOver),
            () = jobs::lease_lost(shared, FAULT_TIMEOUT) => Err(Failure::NotHandedOver),
        };
        let time_left = schedule.departure().saturating_sub(began.elapsed());
        (Stopped::Left(handed_over), for_good, time_left)
    };
    let reason = tokio::select! {
        biased;
        reason = shared.lifecycle.failed() => reason,
        () = root_ended => Stopped::Failed("its root actor ended".to_owned()),
        left = left => return left,
    };
    error!(node = %shared.name, "{reason}");
    (reason, false, FAULT_TIMEOUT + DEPART_MAX)
}

/// Waits until the node is told to leave, and then for the `time` of the drain if it is serving. A
/// full shutdown has no drain. Returns when the node was told. Since then it begins no attempt of a
/// job.
async fn drain(shared: &Shared, asked: &Notify, time: Duration) -> Instant {
    let ordered = || disk::reached(shared, ShutdownMode::Ordered);
    tokio::select! {
        () = asked.notified() => {}
        () = ordered() => {}
    }
    let began = Instant::now();
    shared.lifecycle.begin_drain();
    shared.jobs().permits.close();
    if !time.is_zero() && !shared.lifecycle.refuses() {
        let _ = timeout(time, ordered()).await;
    }
    began
}

async fn hand_over(shared: &Shared, for_good: bool, quiesce_max: Duration) -> Result<(), Failure> {
    let has_members = shared.net().is_some() && shared.members.inbox.actor().is_some();
    if !has_members && shared.lifecycle.refuses() {
        return Ok(()); // the start has failed
    }
    shared.begin_leave();
    if has_members && !for_good && shared.disk.writer().is_some() {
        disk::announce(shared).await;
    }
    // Without a majority, the leave cannot be agreed and the waiting calls cannot be acknowledged.
    // If the others are only slow, as on a busy machine, they answer within the suspicion timeout.
    let mut info = shared.members.watch();
    let answered = async {
        let answered = info.wait_for(|info| info.status != Status::Suspended);
        answered.await.is_ok()
    };
    let suspicion = Duration::from_millis(shared.config.timings.suspicion.0);
    if !timeout(suspicion, answered).await.unwrap_or(false) {
        return Err(Failure::NotHandedOver);
    }
    let later_replies = async {
        while !shared.subscriptions.feeds.later_waits.is_empty() {
            tokio::time::sleep(LEAVE_PAUSE).await;
        }
    };
    quiesce(shared, quiesce_max).await;
    let _ = timeout(LEAVE_GRACE.min(quiesce_max / 2), later_replies).await;
    if !has_members {
        return Ok(()); // a solo node has nobody to hand over to
    }
    let leave = |reply_tx| ToMembers::Leave { for_good, reply_tx };
    let answer = shared.members.ask(leave);
    answer.await.unwrap_or(Err(Failure::NotHandedOver))
}

/// Waits until the open requests are answered, for `time` at most.
async fn quiesce(shared: &Shared, time: Duration) {
    let mut quiet = pin!(shared.ask_all_shards(ToShard::Quiesce));
    if timeout(EVACUATE_AFTER, &mut quiet).await.is_ok() {
        return;
    }
    shared.for_all_shards(|| ToShard::Evacuate);
    let time_left = time.saturating_sub(EVACUATE_AFTER);
    if timeout(time_left, quiet).await.is_err() {
        let slowest = slow_handlers::list(shared).items.into_iter().next();
        let cause = slowest.map(|it| format!("; {it}")).unwrap_or_default();
        warn!(node = %shared.name, "some requests were still open after {time:.1?}{cause}");
    }
}

/// Says farewell if the leave did not, and closes the network.
async fn depart(shared: Arc<Shared>, why: Stopped, for_good: bool, time: Duration) {
    if why != Stopped::Left(Ok(())) {
        let farewell = |reply_tx| ToMembers::Farewell { for_good, reply_tx };
        let _ = timeout(time / 2, shared.members.ask(farewell)).await;
    }
    if let Some(net) = shared.net() {
        net.stop().await;
    }
    if matches!(why, Stopped::Left(_)) {
        // Dismiss the guardian only after a leave. After a failure the others may not know that the
        // node is gone, so the guardian notifies them when the process has exited.
        shared.network.dismiss_guardian().await;
    }
}

/// Stops everything that runs for the node. Another node can start in this process afterwards.
async fn end_actors(shared: Arc<Shared>, root: ActorCell) {
    end_tree(&root, END_MAX / 2).await;
    shared.shards.iter().for_each(|shard| shard.close());
    discard::all_dropped().await;
}

/// Stops a ractor actor and all its descendants. Waits until they have ended, for `time` at most.
async fn end_tree(root: &ActorCell, time: Duration) {
    let mut actors = vec![root.clone()];
    let mut next = 0;
    while let Some(actor) = actors.get(next) {
        let children = actor.get_children();
        actors.extend(children);
        next += 1;
    }
    // The root stops its children when it stops.
    root.stop(None);
    let all = async {
        for actor in actors {
            let _ = actor.wait(None).await;
        }
    };
    let _ = timeout(time, all).await;
}

/// The root of a node's supervision tree. Its children drive the protocol, and run as long as the
/// node. If one of them ends earlier, because of a bug in this crate or because it was killed, the
/// node stops (fail-stop): a partly working node is worse than none.
struct Root {
    shared: Arc<Shared>,
}

impl Actor for Root {
    type Msg = Wake;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Wake>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<Wake>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        let (actor, reason) = match event {
            SupervisionEvent::ActorFailed(actor, reason) => (actor, reason.to_string()),
            SupervisionEvent::ActorTerminated(actor, _, reason) => {
                (actor, reason.unwrap_or_else(|| "it ended".to_owned()))
            }
            // The other events depend on ractor's features. None of them is an exit.
            _ => return Ok(()),
        };
        self.shared.lifecycle.fail(Stopped::Failed(format!(
            "actor {}: {reason}",
            actor.get_id()
        )));
        Ok(())
    }
}
