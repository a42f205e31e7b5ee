//! The causes of the alarms about fsyncs, and about the loads of offloaded actors.

use std::time::Instant;

use rustix::io::Errno;

use crate::runtime::disk_writer::read_stats::SLOW_LOAD;
use crate::runtime::disk_writer::sync_times::SLOW_SYNC;
use crate::runtime::shared::Shared;
use crate::storage::Error;
use crate::util::advice::for_io_error;

pub(super) fn slow_syncs(shared: &Shared) -> Option<String> {
    let latency = shared.disk.writer()?.sync_latency();
    (latency >= SLOW_SYNC).then(|| {
        format!(
            "the disk of this node is slow: an fsync takes {:.1} s, so durable calls, sends and jobs wait, and a power loss would cost more than the last second; see what else uses the disk, give its volume more operations and bytes a second, or replace it",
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
