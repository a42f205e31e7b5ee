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
use crate::util::advice::{Finding, for_io_error};

/// The alarm threshold for disk lag. A working disk is at most a second behind.
const BEHIND_MAX: Millis = Millis(5_000);

/// How long the alarm about a damaged log lasts.
const DAMAGE_ALARM: Duration = Duration::from_secs(3_600);

const FASTER_DISK: &str = "give its volume more operations and bytes a second";

pub(super) fn refuses_writes(shared: &Shared) -> Option<Finding> {
    let DiskTrouble { cause, remedy } = shared.disk.writer()?.trouble()?;
    let cause = format!("the disk of this node accepts no writes: {cause}");
    Some(Finding::new(cause, remedy))
}

pub(super) fn lags(shared: &Shared, view: &ViewInfo) -> Option<Finding> {
    let is_hung = view.has_stepped_out && shared.disk.writer()?.trouble().is_none();
    let is_behind = shared
        .disk
        .members(|disk| disk.behind > Some(BEHIND_MAX))
        .contains(&shared.name);
    (is_behind || is_hung).then(|| {
        Finding::new(
            "the disk of this node has been more than 5 s behind",
            "see whether it is full, slow or hangs",
        )
    })
}

pub(super) fn damage(shared: &Shared) -> Option<Finding> {
    let (at, damage) = shared.disk.writer()?.last_damage()?;
    (at.elapsed() < DAMAGE_ALARM).then(|| {
        Finding::new(
            format!("this node writes damaged records again: {damage}"),
            "stop it after 'node ok-to-stop', and replace its disk",
        )
    })
}

pub(super) fn slow_syncs(shared: &Shared) -> Option<Finding> {
    let latency = shared.disk.writer()?.sync_latency();
    (latency >= SLOW_SYNC).then(|| {
        let seconds = latency.as_secs_f64();
        Finding::new(
            format!("the disk of this node is slow: an fsync takes {seconds:.1} s, and each write waits for that"),
            FASTER_DISK,
        )
    })
}

pub(super) fn slow_loads(shared: &Shared) -> Option<Finding> {
    let is_slow = shared.disk.writer()?.read_stats().is_slow(Instant::now());
    is_slow.then(|| {
        let ms = SLOW_LOAD.as_millis();
        Finding::new(
            format!("the disk of this node takes more than {ms} ms to load offloaded actors, so their calls wait"),
            FASTER_DISK,
        )
    })
}

pub(super) fn failing_loads(shared: &Shared) -> Option<Finding> {
    let stats = shared.disk.writer()?.read_stats();
    let error @ Error::Io { source, .. } = stats.transient_error(Instant::now())? else {
        return None;
    };
    let remedy = match Errno::from_io_error(source) {
        Some(Errno::MFILE | Errno::NFILE) => {
            "raise the limit of file descriptors (ulimit -n, LimitNOFILE, fs.file-max)"
        }
        Some(Errno::NOMEM) => "give its machine or container more memory",
        _ => for_io_error(source),
    };
    let cause = format!("this node fails to load offloaded actors, and tries again: {error}");
    Some(Finding::new(cause, remedy))
}
