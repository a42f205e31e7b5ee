//! Measures what a node's cgroup is charged beside the node's process: child processes, tmpfs and
//! socket buffers. The kernel cannot drop that memory, and may kill the whole cgroup at its limit.
//!
//! Unrelated processes may share the cgroup, and their memory must not make the node full. So only
//! descendants count. Tmpfs and sockets have no figure for each process, and count only while the
//! cgroup is not shared. Its anonymous memory shows that, also across PID namespaces.

use std::collections::BTreeMap;
use std::path::Path;
use std::{io, iter, process};

use crate::config::memory::{bytes_of, limited_group, read};

/// The most processes that are examined. Further ones count as unrelated.
const PROCESSES_MAX: usize = 256;

/// A cgroup is shared if unrelated processes take more. An init, a probe and a shell take less.
const UNRELATED_BYTES_MAX: u64 = 64 << 20;

/// The bytes beside this process, or 0 if no cgroup limits it.
///
/// # Errors
/// A later read may succeed.
pub(super) fn charges() -> io::Result<u64> {
    limited_group()?.map_or(Ok(0), |group| {
        charges_in(&group, Path::new("/proc"), process::id().into())
    })
}

fn charges_in(group: &Path, proc: &Path, me: u64) -> io::Result<u64> {
    let pids = read(&group.join("cgroup.procs"))?;
    let pids = pids.lines().filter_map(|pid| pid.parse().ok());
    let mut parents = BTreeMap::new();
    let mut sizes = BTreeMap::new();
    for pid in pids.take(PROCESSES_MAX).chain([me]) {
        let status = read(&proc.join(format!("{pid}/status")))?;
        parents.extend(number_of("PPid:", &status).map(|parent| (pid, parent)));
        sizes.insert(pid, bytes_of("RssAnon:", &status).unwrap_or(0));
    }
    let own = sizes.remove(&me).unwrap_or(0);
    sizes.retain(|pid, _| {
        let ancestors = iter::successors(Some(pid), |pid| parents.get(pid));
        ancestors.take(PROCESSES_MAX).any(|pid| *pid == me)
    });

    let stat = read(&group.join("memory.stat"))?;
    let field = |label| number_of(label, &stat);
    let anonymous = field("anon ").or_else(|| field("rss ")).unwrap_or(0);
    let of_others = anonymous.saturating_sub(own);
    // A forked child shows the pages that it shares with its parent. The cgroup counts them once.
    let of_descendants = sizes.values().sum::<u64>().min(of_others);
    if of_others - of_descendants > UNRELATED_BYTES_MAX {
        return Ok(of_descendants);
    }
    Ok(of_descendants + field("shmem ").unwrap_or(0) + field("sock ").unwrap_or(0))
}

/// The number in the line that has this label.
fn number_of(label: &str, text: &str) -> Option<u64> {
    let number = text.lines().find_map(|line| line.strip_prefix(label))?;
    number.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// The charges of process 7, which takes 100 MiB. Each other process has its pid, its parent
    /// and its size. All sizes are in MiB.
    fn charged(stat: &[(&str, u64)], others: &[(u64, u64, u64)]) -> u64 {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        // This process has ended.
        let mut pids = "99\n".to_owned();
        for (pid, parent, mib) in others.iter().chain(&[(7, 1, 100)]) {
            let status = format!("PPid:\t{parent}\nRssAnon:\t {} kB\n", mib << 10);
            fs::create_dir(dir.join(pid.to_string())).unwrap();
            fs::write(dir.join(format!("{pid}/status")), status).unwrap();
            pids += &format!("{pid}\n");
        }
        let lines = stat
            .iter()
            .map(|(name, mib)| format!("{name} {}\n", mib << 20));
        fs::write(dir.join("memory.stat"), String::from_iter(lines)).unwrap();
        fs::write(dir.join("cgroup.procs"), pids).unwrap();
        charges_in(dir, dir, 7).unwrap() >> 20
    }

    #[test]
    fn descendants_tmpfs_and_sockets_count_and_the_page_cache_does_not() {
        let others = [(1, 0, 1), (8, 7, 20), (3, 8, 200)];
        let v2 = [("anon", 321), ("file", 900), ("sock", 4), ("shmem", 30)];
        assert_eq!(charged(&v2, &others), 254);
        let v1 = [("cache", 900), ("rss", 321), ("shmem", 30)];
        assert_eq!(charged(&v1, &others), 250);
    }

    #[test]
    fn in_a_shared_cgroup_only_descendants_count() {
        let stat = [("anon", 620), ("shmem", 30)];
        assert_eq!(charged(&stat, &[(8, 7, 20), (9, 1, 500)]), 20);
        assert_eq!(charged(&stat, &[]), 0, "a PID namespace hides the others");
    }

    #[test]
    fn pages_that_a_forked_child_shares_count_once() {
        assert_eq!(charged(&[("anon", 102)], &[(8, 7, 100)]), 2);
    }
}
