//! Reads the memory limit (cgroup or machine) and the resident size of this process. Both are
//! available only on Linux.

use std::fmt;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::OnceLock;

/// Lists the cgroups of this process, one for each hierarchy. Only Linux has this file.
const GROUPS: &str = "/proc/self/cgroup";
/// The mount point of the cgroup hierarchies.
const ROOT: &str = "/sys/fs/cgroup";

/// The smallest budget with which a node starts.
pub(crate) const BUDGET_MIN: u64 = 64 << 20;

/// Formats a number of bytes in whole MiB, rounded up.
pub(crate) struct Mib(pub(crate) u64);

impl fmt::Display for Mib {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MiB", self.0.div_ceil(1 << 20))
    }
}

/// Reads the resident size (RSS) of this process. The file stays open, so that this works even when
/// file descriptors run out.
#[derive(Debug)]
pub(crate) struct RssReader(File);

impl RssReader {
    pub(crate) fn open() -> Option<Self> {
        File::open("/proc/self/statm").ok().map(Self)
    }

    /// The anonymous memory in bytes. File-backed pages do not count, since the kernel can drop
    /// them.
    pub(crate) fn bytes(&self) -> Option<u64> {
        let mut line = [0; 160];
        let len = self.0.read_at(&mut line, 0).ok()?;
        let mut pages = str::from_utf8(&line[..len])
            .ok()?
            .split(' ')
            .skip(1)
            .map(str::parse::<u64>);
        let (resident, of_files) = (pages.next()?.ok()?, pages.next()?.ok()?);
        Some(resident.saturating_sub(of_files) * rustix::param::page_size() as u64)
    }
}

/// The default budget: the limit of the container, or the memory of the machine if that is less.
pub(crate) fn budget() -> Option<u64> {
    let machine = fs::read_to_string("/proc/meminfo").ok();
    let machine = machine.and_then(|text| total_of(&text));
    limit().map(|it| it as u64).into_iter().chain(machine).min()
}

fn total_of(meminfo: &str) -> Option<u64> {
    let total = meminfo
        .lines()
        .find_map(|it| it.strip_prefix("MemTotal:"))?;
    Some(total.trim().strip_suffix(" kB")?.parse::<u64>().ok()? * 1024)
}

/// The limit of the container in bytes, cached at the first call.
pub(super) fn limit() -> Option<usize> {
    static LIMIT: OnceLock<Option<usize>> = OnceLock::new();
    *LIMIT.get_or_init(|| limit_of(&fs::read_to_string(GROUPS).ok()?, Path::new(ROOT)))
}

/// The lowest limit of these cgroups and their ancestors. A container may see only its own cgroup,
/// as the root.
fn limit_of(groups: &str, root: &Path) -> Option<usize> {
    let of_hierarchy = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (top, files): (_, &[&str]) = if controllers.is_empty() {
            // Above `memory.high` the kernel throttles a process so much that its node counts as
            // lost.
            (root.to_owned(), &["memory.max", "memory.high"])
        } else if controllers.split(',').any(|it| it == "memory") {
            (root.join("memory"), &["memory.limit_in_bytes"])
        } else {
            return None;
        };
        let own = top.join(group.trim_start_matches('/'));
        let groups = own.ancestors().take_while(|group| group.starts_with(&top));
        // A cgroup without a limit contains "max", or a number larger than any memory.
        let limit = |file| fs::read_to_string(file).ok()?.trim().parse().ok();
        let files = groups.flat_map(|group| files.iter().map(|file| group.join(file)));
        files.filter_map(limit).min()
    };
    groups.lines().filter_map(of_hierarchy).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit of a process in these cgroups, if the system has these files.
    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<usize> {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in files {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        limit_of(groups, root.path())
    }

    #[test]
    fn the_lowest_limit_around_a_process_counts() {
        let files = [
            ("memory.max", "max\n"),
            ("pod/memory.max", "500\n"),
            ("pod/app/memory.max", "max\n"),
            ("pod/other/memory.max", "7\n"),
        ];
        assert_eq!(limit("0::/pod/app\n", &files), Some(500));
        assert_eq!(limit("0::/\n", &files), None);
        let files = [
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/pod/memory.limit_in_bytes", "500\n"),
        ];
        let groups = "5:cpu,cpuacct:/\n4:hugetlb,memory:/pod\n0::/pod\n";
        assert_eq!(limit(groups, &files), Some(500));
    }

    #[test]
    fn a_container_that_sees_its_own_group_as_the_root_finds_its_limit() {
        let files = [("memory/memory.limit_in_bytes", "500\n")];
        assert_eq!(limit("4:memory:/docker/123\n", &files), Some(500));
        let files = [("memory.max", "500\n")];
        assert_eq!(limit("0::/../123\n", &files), Some(500));
    }

    #[test]
    fn the_limit_above_which_the_kernel_throttles_counts_too() {
        let files = [("memory.max", "500\n"), ("memory.high", "400\n")];
        assert_eq!(limit("0::/\n", &files), Some(400));
        let files = [("memory.max", "500\n"), ("memory.high", "max\n")];
        assert_eq!(limit("0::/\n", &files), Some(500));
    }

    #[test]
    fn the_memory_of_the_machine_is_read_in_bytes() {
        assert_eq!(
            total_of("MemFree: 1 kB\nMemTotal:   2048 kB\n"),
            Some(2 << 20)
        );
        assert_eq!(total_of("MemTotal: many\n"), None);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_resident_size_includes_memory_that_is_written() {
        let written = std::hint::black_box(vec![1_u8; 64 << 20]);
        let resident = RssReader::open().and_then(|it| it.bytes());
        assert!(resident >= Some(written.len() as u64), "{resident:?}");
    }

    #[test]
    fn without_groups_there_is_no_limit() {
        assert_eq!(limit("", &[]), None);
        assert_eq!(limit("0::/\n", &[]), None);
    }
}
