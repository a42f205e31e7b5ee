//! Reads the kernel's counts of the whole machine, which include the load generator.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{major, minor};
use statekeeper_harness::bench::Res;

/// The place of the completed flushes in the `stat` of a block device.
const FLUSHES_FIELD: usize = 15;

/// The flushes of the device of `dir`, the sent TCP segments, and the context switches.
pub(crate) fn read(dir: &Path) -> Res<[u64; 3]> {
    Ok([flushes(dir)?, segments()?, context_switches()?])
}

fn flushes(dir: &Path) -> Res<u64> {
    let device = fs::metadata(dir)?.dev();
    let mut folder = fs::canonicalize(format!(
        "/sys/dev/block/{}:{}",
        major(device),
        minor(device)
    ))
    .map_err(|_| "TMPDIR is on no block device; set it to a folder on ext4 or XFS")?;
    // Only the whole disk counts flushes.
    if folder.join("partition").exists() {
        folder.pop();
    }
    let stat = fs::read_to_string(folder.join("stat"))?;
    let count = stat.split_whitespace().nth(FLUSHES_FIELD);
    Ok(count.ok_or("the kernel counts no flushes")?.parse()?)
}

fn segments() -> Res<u64> {
    let text = fs::read_to_string("/proc/net/snmp")?;
    let mut lines = text.lines().filter(|line| line.starts_with("Tcp:"));
    let (names, values) = lines.next().zip(lines.next()).ok_or("no TCP counts")?;
    let mut counts = names.split(' ').zip(values.split(' '));
    let sent = counts.find(|(name, _)| *name == "OutSegs");
    Ok(sent.ok_or("no count of segments")?.1.parse()?)
}

fn context_switches() -> Res<u64> {
    let text = fs::read_to_string("/proc/stat")?;
    let count = text.lines().find_map(|line| line.strip_prefix("ctxt "));
    Ok(count.ok_or("no count of context switches")?.parse()?)
}
