//! The disk's share of a graceful shutdown: announces the stop, and writes the final checkpoint.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::error::Failure;
use crate::error::Stopped;
use crate::log::warn;
use crate::protocol::durability::{Input, ShutdownMode};
use crate::runtime::disk_writer::{FinalAction, WriterCommand};
use crate::runtime::inbox::messages::{ToDisks, ToMembers};
use crate::runtime::report::cluster_log::TARGET;
use crate::runtime::shared::Shared;

/// The timeout for calls in progress, after which the node announces its stop.
const CLIENTS_MAX: Duration = Duration::from_millis(500);

/// Waits until the durability rules have reached `ending`, or a later stage of the shutdown.
pub(super) async fn reached(shared: &Shared, ending: ShutdownMode) {
    let mut endings = shared.lifecycle.shutdown_mode();
    // This cannot fail, because `shared` owns the sender.
    let _ = endings.wait_for(|it| *it >= Some(ending)).await;
}

/// Whether this is a full shutdown, in which all members stop together.
pub(super) fn is_full_shutdown(shared: &Shared) -> bool {
    *shared.lifecycle.shutdown_mode().borrow() == Some(ShutdownMode::Together)
}

/// Announces to the members that this node is stopping. Returns only if this is no full shutdown,
/// so that this node has to hand over.
pub(super) async fn announce(shared: &Shared) {
    let answered = async {
        while shared.shards.iter().any(|shard| shard.load.clients() > 0) {
            sleep(Duration::from_millis(2)).await;
        }
    };
    let _ = timeout(CLIENTS_MAX, answered).await;
    let stopping = ToDisks::Input(Input::Stopping);
    shared.members.push(ToMembers::Disk(stopping));
    let mut endings = shared.lifecycle.shutdown_mode();
    let _ = endings
        .wait_for(|it| *it == Some(ShutdownMode::HandsOver))
        .await;
}

/// Writes the final checkpoint of a node that is no longer reachable, and sets the records aside if
/// it has left for good. Returns why the node has stopped: a leave has failed if neither this disk
/// nor another node has everything.
pub(super) async fn close(
    shared: &Shared,
    why: Stopped,
    for_good: bool,
    time: Duration,
) -> Stopped {
    let Some(writer) = shared.disk.writer() else {
        return why;
    };
    // Nothing else ends the lease of a solo node, and it must answer no call after its final
    // checkpoint.
    shared.lease.end();
    let has_successors = shared.members.info().members.len() > 1
        && shared.disk.epoch().is_some()
        && !is_full_shutdown(shared);
    let has_stepped_out = shared.members.info().has_stepped_out;
    let is_handed_over = (has_successors || has_stepped_out) && why == Stopped::Left(Ok(()));
    let last = match why {
        Stopped::Left(_) if for_good => FinalAction::SetAside,
        Stopped::Left(_) => FinalAction::Close,
        _ => FinalAction::Nothing,
    };
    let (reply_tx, ended) = oneshot::channel();
    writer.send(WriterCommand::End(last, reply_tx));
    let ended = timeout(time, ended).await;
    if ended.is_err() {
        warn!(target: TARGET, node = %shared.name, "the disk of this node is too slow, and may lack the last changes; keep the data directories of all nodes, since the others may have these changes");
    }
    match why {
        Stopped::Left(Ok(())) if !is_handed_over && ended != Ok(Ok(true)) => {
            Stopped::Left(Err(Failure::NotHandedOver))
        }
        why => why,
    }
}
