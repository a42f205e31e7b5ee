//! Reads the memory limit (cgroup or machine) and the resident size of this process. Both are
//! available only on Linux.

use std::fmt;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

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

/// Reads the memory use of this process. The files stay open, so that this works even when file
/// descriptors run out.
#[derive(Debug)]
pub(crate) struct RssReader {
    statm: File,
    status: File,
}

impl RssReader {
    pub(crate) fn open() -> Option<Self> {
        Some(Self {
            statm: File::open("/proc/self/statm").ok()?,
            status: File::open("/proc/self/status").ok()?,
        })
    }

    /// The anonymous memory in bytes, resident or swapped. File-backed pages do not count, since
    /// the kernel can drop them.
    pub(crate) fn bytes(&self) -> Option<u64> {
        let mut buffer = [0; 4_096];
        let len = self.status.read_at(&mut buffer, 0).ok()?;
        let swapped = bytes_of("VmSwap:", &String::from_utf8_lossy(&buffer[..len]));
        let len = self.statm.read_at(&mut buffer, 0).ok()?;
        let pages = str::from_utf8(&buffer[..len]).ok()?.split(' ').skip(1);
        let mut pages = pages.map(str::parse::<u64>);
        let (resident, of_files) = (pages.next()?.ok()?, pages.next()?.ok()?);
        let anonymous = resident.saturating_sub(of_files) * rustix::param::page_size() as u64;
        Some(anonymous + swapped.unwrap_or(0))
    }
}

/// The default budget: the limit of the container, or the memory of the machine if that is less.
/// None if it is unknown, also for the moment.
pub(crate) fn budget() -> Option<u64> {
    let machine = read_machine().ok()?;
    let limit = read_limit().ok()?;
    limit.map(|it| it as u64).into_iter().chain(machine).min()
}

/// The directory of the cgroup of this process, if its limit is below the memory of the machine.
pub(crate) fn limited_group() -> io::Result<Option<PathBuf>> {
    let machine = read_machine()?.unwrap_or(u64::MAX);
    if read_limit()?.is_none_or(|limit| limit as u64 >= machine) {
        return Ok(None);
    }
    let groups = groups_of(&read(Path::new(GROUPS))?, Path::new(ROOT));
    let mut dirs = groups.into_iter().map(|(dir, _)| dir);
    Ok(dirs.find(|dir| dir.join("memory.stat").exists()))
}

fn read_machine() -> io::Result<Option<u64>> {
    Ok(bytes_of("MemTotal:", &read(Path::new("/proc/meminfo"))?))
}

/// The text of a file, which is empty if the system does not offer it. An error means that a later
/// read may succeed.
pub(crate) fn read(file: &Path) -> io::Result<String> {
    fs::read_to_string(file).or_else(|error| match Errno::from_io_error(&error) {
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM) => Err(error),
        _ => Ok(String::new()),
    })
}

/// The size in the line of a file of `/proc` that has this label.
pub(crate) fn bytes_of(label: &str, text: &str) -> Option<u64> {
    let size = text.lines().find_map(|it| it.strip_prefix(label))?;
    Some(size.trim().strip_suffix(" kB")?.parse::<u64>().ok()? * 1024)
}

/// The current limit of the container, in bytes.
pub(super) fn limit() -> Option<usize> {
    read_limit().ok()?
}

fn read_limit() -> io::Result<Option<usize>> {
    limit_of(&read(Path::new(GROUPS))?, Path::new(ROOT))
}

/// The lowest limit of these cgroups and their ancestors. A container may see only its own cgroup,
/// as the root. Only cgroup v1 then shows the limit of the hidden ancestors.
fn limit_of(groups: &str, root: &Path) -> io::Result<Option<usize>> {
    let mut limits = Vec::new();
    for (group, files) in groups_of(groups, root) {
        for file in files.map(|file| group.join(file)) {
            let text = read(&file)?;
            let mut lines = text.lines();
            let inherited = lines.find_map(|it| it.strip_prefix("hierarchical_memory_limit "));
            // A cgroup without a limit contains "max", or a number larger than any memory.
            limits.extend(inherited.unwrap_or(&text).trim().parse::<usize>().ok());
        }
    }
    Ok(limits.into_iter().min())
}

/// The directories of these cgroups and their ancestors, the innermost first, each with the names
/// of the files that have its limits.
fn groups_of(groups: &str, root: &Path) -> Vec<(PathBuf, [&'static str; 2])> {
    let mut dirs = Vec::new();
    for line in groups.lines() {
        let Some((controllers, group)) = line.split_once(':').and_then(|it| it.1.split_once(':'))
        else {
            continue;
        };
        let (top, files) = if controllers.is_empty() {
            // Above `memory.high` the kernel throttles a process so much that its node counts as
            // lost.
            (root.to_owned(), ["memory.max", "memory.high"])
        } else if controllers.split(',').any(|it| it == "memory") {
            (
                root.join("memory"),
                ["memory.limit_in_bytes", "memory.stat"],
            )
        } else {
            continue;
        };
        let own = top.join(group.trim_start_matches('/'));
        let groups = own.ancestors().take_while(|group| group.starts_with(&top));
        dirs.extend(groups.map(|group| (group.to_owned(), files)));
    }
    dirs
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
        limit_of(groups, root.path()).unwrap()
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
    fn cgroup_v1_shows_the_limit_of_a_hidden_parent() {
        let stat = "rss 7\nhierarchical_memory_limit 500\nhierarchical_memsw_limit 900\n";
        let files = [
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/memory.stat", stat),
        ];
        assert_eq!(limit("4:memory:/ecs/task/app\n", &files), Some(500));
    }

    #[test]
    fn swapped_pages_count_as_used() {
        let file = |text: &str| {
            let file = tempfile::tempfile().unwrap();
            file.write_all_at(text.as_bytes(), 0).unwrap();
            file
        };
        let (statm, status) = (
            file("90 7 5 1 0 9 0\n"),
            file("Name:\ta\nVmSwap:\t  3 kB\n"),
        );
        let expected = 2 * rustix::param::page_size() as u64 + 3_072;
        assert_eq!(RssReader { statm, status }.bytes(), Some(expected));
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
            bytes_of("MemTotal:", "MemFree: 1 kB\nMemTotal:   2048 kB\n"),
            Some(2 << 20)
        );
        assert_eq!(bytes_of("MemTotal:", "MemTotal: many\n"), None);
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
