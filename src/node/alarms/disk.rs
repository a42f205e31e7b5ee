//! The causes of the alarms about the disk: its writes, its damage and its loads.

use std::time::{Duration, Instant};

use rustix::io::Errno;

use crate::info::ViewInfo;
use crate::protocol::types::Millis;
use crate::runtime::disk_writer::DiskTrouble;
use crate::runtime::disk_writer::read_stats::SLOW_LOAD;
use crate::runtime::disk_writer::sync_times::SLOW_SYNC;
use crate::runtime::shared::Shared;
use crate::storage::Error;
use crate::util::advice::for_io_error;

/// The alarm threshold for disk lag. A working disk is at most a second behind.
const BEHIND_MAX: Millis = Millis(5_000);

/// How long the alarm about a damaged log lasts.
const DAMAGE_ALARM: Duration = Duration::from_secs(3_600);

pub(super) fn refuses_writes(shared: &Shared, view: &ViewInfo) -> Option<String> {
    let DiskTrouble { cause, remedy } = shared.disk.writer()?.trouble()?;
    Some(format!(
        "the disk of this node accepts no writes: {cause}; {}; {remedy}",
        consequence(shared, view)
    ))
}

pub(super) fn lags(shared: &Shared, view: &ViewInfo) -> Option<String> {
    let is_hung = view.has_stepped_out && shared.disk.writer()?.trouble().is_none();
    let is_behind = shared
        .disk
        .members(|disk| disk.behind > Some(BEHIND_MAX))
        .contains(&shared.name);
    (is_behind || is_hung).then(|| {
        format!("the disk of this node has been more than 5 s behind; {}; see whether it is full, slow or hangs", consequence(shared, view))
    })
}

pub(super) fn damage(shared: &Shared) -> Option<String> {
    let (at, damage) = shared.disk.writer()?.last_damage()?;
    (at.elapsed() < DAMAGE_ALARM).then(|| {
        format!("{damage}; this node writes its records again, from its memory or from the other nodes; replace this disk")
    })
}

/// What follows while the disk of this node takes no checkpoints.
fn consequence(shared: &Shared, view: &ViewInfo) -> &'static str {
    if view.has_stepped_out {
        "this node has stepped out, and returns once the disk works"
    } else if shared.members.conditions().is_durable {
        "writes to its actors wait or are refused, unless the others can take over"
    } else {
        "a power loss would cost all changes since then"
    }
}

pub(super) fn slow_syncs(shared: &Shared) -> Option<String> {
    let latency = shared.disk.writer()?.sync_latency();
    (latency >= SLOW_SYNC).then(|| {
        format!(
            "the disk of this node is slow: an fsync takes {:.1} s, and each write waits for that; see what else uses the disk, give its volume more operations and bytes a second, or replace it",
            latency.as_secs_f64()
        )
    })
}

pub(super) fn slow_loads(shared: &Shared) -> Option<String> {
    let is_slow = shared.disk.writer()?.read_stats().is_slow(Instant::now());
    is_slow.then(|| {
        format!(
            "the disk of this node takes more than {} ms to load offloaded actors, so their calls wait and may time out; nothing is lost; see whether it hangs, give its volume more operations and bytes a second, or add a node",
            SLOW_LOAD.as_millis()
        )
    })
}

pub(super) fn failing_loads(shared: &Shared) -> Option<String> {
    let stats = shared.disk.writer()?.read_stats();
    let error @ Error::Io { source, .. } = stats.transient_error(Instant::now())? else {
        return None;
    };
    let remedy = match Errno::from_io_error(source) {
        Some(Errno::MFILE | Errno::NFILE) => {
            "find what holds the file descriptors, or raise their limit (ulimit -n, LimitNOFILE, fs.file-max)"
        }
        Some(Errno::NOMEM) => "give its machine or container more memory",
        _ => for_io_error(source),
    };
    Some(format!(
        "this node fails to load offloaded actors: {error}; that is no sign of damage, so it tries again, and calls wait unless another node can read their actor; a repair waits too, and with it all joins; {remedy}"
    ))
}
