//! The local node registry: the names, addresses and clusters of the nodes that this user has run
//! on this machine. Each name has one small file in the data directory.
//!
//! A running node holds an exclusive lock on its file. The operating system releases the lock when
//! the process ends, for whatever reason. The file stays, so that a restarted node gets its address
//! back, and finds its cluster.
//!
//! [`record`] has the file format.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::geteuid;

use super::boot::Boot;
use super::names;
use super::permissions;
use super::record::{self, LEFT, RUNS, RegistryRecord, SUFFIX, boot_of, first_line};
use crate::error::StartError;
use crate::protocol::load::LostMembers;
use crate::protocol::membership::MembershipRecord;
use crate::protocol::types::NodeName;
use crate::util::advice::{for_io_error, move_aside};
use crate::util::file_lock::LockFile;

/// The environment variable that sets the data directory, for tests and for several clusters of one
/// user.
const ENV: &str = "STATEKEEPER_DATA";
/// How many bytes of a file we read at most. A valid file is shorter: it has up to about a thousand
/// lines of a few hundred bytes.
const FILE_MAX: u64 = 1024 * 1024;
/// How many bytes we read if we need only the first line, which is always shorter.
const RECORD_MAX: u64 = 1024;
/// How many attempts a claim makes to lock the file. A process that checks whether a node is
/// running holds the lock for a moment.
const CLAIM_TRIES: u32 = 20;
/// The interval between two attempts, so that a claim takes 200 ms at most.
const CLAIM_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// How many files of the directory we scan. Further ones are ignored.
const FILES_MAX: usize = 4096;

/// The registry in one data directory.
#[derive(Clone, Debug)]
pub(crate) struct Registry {
    dir: PathBuf,
}

/// The lock on a name, held until this is dropped or the process ends. It also has what the
/// previous process of that name left in the file.
#[derive(Debug)]
pub(crate) struct NameClaim {
    file: LockFile,
    path: PathBuf,
    before: Option<RegistryRecord>,
    memory: MembershipRecord,
    lost: LostMembers,
    ended_uncleanly: bool,
}

/// A name that was claimed on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RegistryEntry {
    pub(crate) name: NodeName,
    /// None until its first process has recorded its address.
    pub(crate) record: Option<RegistryRecord>,
    /// The state of its process, as the lock on its file shows it.
    pub(crate) process: ProcessState,
}

/// The state of the process that locked a file, as far as the lock shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProcessState {
    Runs,
    /// The lock is free, and was taken in the current boot.
    Ended,
    /// The lock is free here, but was taken on another machine, before a reboot, or by release
    /// 0.1.0.
    Unknown,
}

impl ProcessState {
    fn of(file: &File) -> Self {
        if file.try_lock_shared().is_err() {
            return Self::Runs;
        }
        // Read the boot while holding the lock: a process that took the lock just before has
        // written its own.
        let text = read(file, RECORD_MAX);
        let is_here = text.as_deref().is_some_and(|text| {
            let boot = boot_of(text);
            boot.is_some() && boot.as_ref() == Boot::current()
        });
        // An empty file belongs to a process that ended before it had an address.
        match text {
            Some(text) if is_here || text.is_empty() => Self::Ended,
            _ => Self::Unknown,
        }
    }
}

impl RegistryEntry {
    /// Whether its process is certainly running.
    pub(crate) fn runs(&self) -> bool {
        self.process == ProcessState::Runs
    }
}

impl Registry {
    /// Opens this user's registry, in `dir` if given, and creates the directory if it is missing.
    /// The directory must survive a reboot, because the nodes use it to find their cluster
    /// afterwards.
    ///
    /// # Errors
    /// [`StartError::Other`] if the directory is not writable by this user alone.
    pub(crate) fn open(dir: Option<&Path>) -> Result<Self, StartError> {
        let set = |name: &str| {
            std::env::var_os(name)
                .filter(|value| !value.is_empty())
                .map(PathBuf::from)
        };
        // "If an implementation encounters a relative path [...] it should consider the path
        // invalid and ignore it."
        let state_home = || set("XDG_STATE_HOME").filter(|path| path.is_absolute());
        let base = || state_home().or_else(|| Some(set("HOME")?.join(".local/state")));
        let dir = dir.map(Path::to_path_buf).or_else(|| set(ENV));
        let dir = dir.or_else(|| Some(base()?.join("statekeeper")));
        let homeless = || StartError::Other(format!("neither HOME nor {ENV} is set; set one"));
        Self::open_at(dir.ok_or_else(homeless)?)
    }

    /// Opens the registry in that directory.
    pub(crate) fn open_at(dir: PathBuf) -> Result<Self, StartError> {
        let failed = |reason: String| {
            StartError::Other(format!("data directory {}: {reason}", dir.display()))
        };
        match DirBuilder::new().recursive(true).mode(0o700).create(&dir) {
            Err(e) if e.kind() != io::ErrorKind::AlreadyExists => {
                return Err(failed(format!(
                    "cannot be made: {e}; mount its volume or make it for this user, or name another one with --data or {ENV}"
                )));
            }
            _ => {}
        }
        // Resolve symlinks, since systemd puts one in place of the directory. After this, it does
        // not matter if the symlink changes.
        let real = fs::canonicalize(&dir).and_then(|real| Ok((fs::metadata(&real)?, real)));
        let (meta, real) = real.map_err(|e| {
            let remedy = match dir.is_symlink() {
                true => "it is a link: mount or create its target, or correct the link",
                false => for_io_error(&e),
            };
            failed(format!("cannot be read: {e}; {remedy}"))
        })?;
        if !meta.is_dir() {
            return Err(failed(format!(
                "is not a directory; correct --data or {ENV}, or run '{}'",
                move_aside(&dir)
            )));
        }
        let this_user = geteuid().as_raw();
        if meta.uid() != this_user {
            return Err(failed(format!(
                "belongs to the user with the id {}; {}",
                meta.uid(),
                permissions::owner_advice(&dir, this_user)
            )));
        }
        if meta.mode() & 0o022 != 0 {
            permissions::secure_dir(&real, meta.mode()).map_err(failed)?;
        }
        Ok(Self { dir: real })
    }

    /// The data directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Locks a name for this process.
    ///
    /// # Errors
    /// [`StartError::NameInUse`] if a running process has the name. [`StartError::Other`] if its
    /// file cannot be opened or locked.
    pub(crate) fn claim(&self, name: &NodeName) -> Result<NameClaim, StartError> {
        if !names::valid(name.as_str()) {
            let name = name.clone();
            return Err(StartError::Name {
                name: name.to_string(),
                reason: "it is too long: take a shorter host, as NAME@HOST",
            });
        }
        let path = self.path(name);
        let failed = |e: io::Error| unusable(&path, &e);
        // Reading from a pipe would block.
        if fs::metadata(&path).is_ok_and(|meta| !meta.is_file()) {
            return Err(StartError::Other(format!(
                "the node's file {} is not a regular file; run '{}'",
                path.display(),
                move_aside(&path)
            )));
        }
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path)
            .map(LockFile)
            .map_err(failed)?;
        for attempt in 1..=CLAIM_TRIES {
            match file.try_lock() {
                Ok(()) => {
                    let text = read(&file, FILE_MAX).unwrap_or_default();
                    let before = first_line(&text);
                    return Ok(NameClaim {
                        file,
                        path,
                        before,
                        memory: record::memory(&text),
                        lost: record::lost(&text).unwrap_or_default(),
                        ended_uncleanly: before.is_some() && text.ends_with(RUNS),
                    });
                }
                Err(TryLockError::WouldBlock) if attempt < CLAIM_TRIES => {
                    std::thread::sleep(CLAIM_RETRY_INTERVAL)
                }
                Err(TryLockError::WouldBlock) => break,
                Err(TryLockError::Error(e)) => return Err(failed(e)),
            }
        }
        let pid = record_of(&file).map_or(0, |record| record.pid);
        Err(StartError::NameInUse {
            name: name.clone(),
            pid,
        })
    }

    /// Where the node of that name listens, or last listened.
    pub(crate) fn lookup(&self, name: &NodeName) -> Option<SocketAddr> {
        record_of(&open(&self.path(name))?).map(|record| record.addr)
    }

    /// The nodes that run now, sorted by name.
    pub(crate) fn running(&self) -> Vec<(NodeName, SocketAddr)> {
        let running = self.entries().into_iter().filter(RegistryEntry::runs);
        running
            .filter_map(|entry| Some((entry.name, entry.record?.addr)))
            .collect()
    }

    /// The ports of all other names, running or not. They are avoided, so that a restarted node
    /// finds its own port free.
    pub(crate) fn ports_of_others(&self, name: &NodeName) -> Vec<u16> {
        let others = self.entries().into_iter().filter(|e| e.name != *name);
        let mut ports: Vec<u16> = others
            .filter_map(|entry| Some(entry.record?.addr.port()))
            .collect();
        ports.sort_unstable();
        ports
    }

    /// All names that were ever claimed here, sorted.
    pub(crate) fn entries(&self) -> Vec<RegistryEntry> {
        let Ok(files) = fs::read_dir(&self.dir) else {
            return Vec::new();
        };
        let mut entries: Vec<RegistryEntry> = files
            .take(FILES_MAX)
            .flatten()
            .filter_map(|file| {
                let name = file.file_name();
                let name = name.to_str()?.strip_suffix(SUFFIX)?;
                let name = names::valid(name).then(|| NodeName::new(name))?;
                let file = LockFile(open(&file.path())?);
                let process = ProcessState::of(&file);
                let record = record_of(&file);
                Some(RegistryEntry {
                    name,
                    record,
                    process,
                })
            })
            .collect();
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        entries
    }

    /// The file of a valid name. Such a name has no slash, so the file is in our directory.
    fn path(&self, name: &NodeName) -> PathBuf {
        self.dir.join(format!("{name}{SUFFIX}"))
    }
}

impl NameClaim {
    /// The record that the previous process of that name left.
    pub(crate) fn before(&self) -> Option<RegistryRecord> {
        self.before
    }

    /// What the previous process of that name knew about its cluster.
    pub(crate) fn memory(&self) -> &MembershipRecord {
        &self.memory
    }

    /// The lost members that the previous process of that name knew.
    pub(crate) fn lost(&self) -> &LostMembers {
        &self.lost
    }

    /// Whether the previous process of that name was killed or crashed before its node had shut
    /// down.
    pub(crate) fn ended_uncleanly(&self) -> bool {
        self.ended_uncleanly
    }

    /// Records that our node has shut down cleanly.
    pub(crate) fn leave(&self) {
        let length = self.file.metadata().map(|meta| meta.len());
        let at = length.unwrap_or_default().checked_sub(RUNS.len() as u64);
        if let Some(at) = at {
            // If this fails, the next process wrongly reports that this one was killed.
            let _ = self.file.write_all_at(LEFT.as_bytes(), at);
        }
    }

    /// Writes our address, our incarnation, and what we know about our cluster. Other processes
    /// read the file now, and we read it after a restart. There is no fsync: the file must survive
    /// this process, not a crash of the machine.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn record(
        &self,
        addr: SocketAddr,
        incarnation: u64,
        memory: &MembershipRecord,
        lost: &LostMembers,
    ) -> Result<(), StartError> {
        let text = record::encode(addr, incarnation, memory, lost);
        // Write first, and then truncate. A concurrent reader ignores what follows 'end'.
        self.file
            .write_all_at(text.as_bytes(), 0)
            .and_then(|()| self.file.set_len(text.len() as u64))
            .map_err(|e| unusable(&self.path, &e))
    }
}

/// The error for a node's file that cannot be used. The file identifies the node's cluster, so the
/// advice keeps it.
fn unusable(path: &Path, error: &io::Error) -> StartError {
    let (path, remedy) = (path.display(), for_io_error(error));
    StartError::Other(format!("the node's file {path}: {error}; {remedy}"))
}

/// Opens a regular file for reading. Opening a pipe would block until it has a writer.
fn open(path: &Path) -> Option<File> {
    let is_file = fs::metadata(path).is_ok_and(|meta| meta.is_file());
    is_file.then(|| File::open(path).ok())?
}

fn record_of(file: &File) -> Option<RegistryRecord> {
    first_line(&read(file, RECORD_MAX)?)
}

fn read(mut file: &File, most: u64) -> Option<String> {
    let mut bytes = Vec::new();
    io::Seek::rewind(&mut file).ok()?;
    file.take(most).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    use crate::protocol::types::{ClusterId, Epoch, Member, NodeId, ViewId};
    use names::loopback;

    fn registry() -> (tempfile::TempDir, Registry) {
        let dir = tempfile::tempdir().unwrap();
        let registry = Registry::open_at(dir.path().join("run")).unwrap();
        (dir, registry)
    }

    #[test]
    fn a_living_name_is_not_given_twice() {
        let (_dir, registry) = registry();
        let bob = NodeName::new("bob@host");
        let claim = registry.claim(&bob).unwrap();
        claim
            .record(
                loopback(21_500),
                7,
                &MembershipRecord::default(),
                &LostMembers::default(),
            )
            .unwrap();
        let error = registry.claim(&bob).unwrap_err();
        assert!(
            matches!(error, StartError::NameInUse { pid, .. } if pid == std::process::id()),
            "{error}"
        );
        drop(claim);
        registry.claim(&bob).unwrap();
    }

    #[test]
    fn the_next_process_knows_whether_the_node_had_ended() {
        let (_dir, registry) = registry();
        let bob = NodeName::new("bob@host");
        let claim = || registry.claim(&bob).unwrap();
        let record = |claim: &NameClaim| {
            claim
                .record(
                    loopback(21_500),
                    7,
                    &MembershipRecord::default(),
                    &LostMembers::default(),
                )
                .unwrap()
        };
        let first = claim();
        assert!(!first.ended_uncleanly());
        record(&first);
        drop(first);
        let second = claim();
        assert!(second.ended_uncleanly());
        record(&second);
        second.leave();
        drop(second);
        let third = claim();
        assert!(!third.ended_uncleanly());
        assert!(third.before().is_some(), "the rest is still there");
    }

    #[test]
    fn the_address_and_the_incarnation_outlive_the_process() {
        let (_dir, registry) = registry();
        let bob = NodeName::new("bob@host");
        assert_eq!(registry.lookup(&bob), None);
        let claim = registry.claim(&bob).unwrap();
        assert_eq!(claim.before(), None);
        claim
            .record(
                "[2001:db8::1]:21999".parse().unwrap(),
                u64::MAX,
                &MembershipRecord::default(),
                &LostMembers::default(),
            )
            .unwrap();
        claim
            .record(
                loopback(21_500),
                7,
                &MembershipRecord::default(),
                &LostMembers::default(),
            )
            .unwrap();
        drop(claim);
        assert_eq!(registry.lookup(&bob), Some(loopback(21_500)));
        let before = registry.claim(&bob).unwrap().before().unwrap();
        assert_eq!((before.addr, before.incarnation), (loopback(21_500), 7));
    }

    #[test]
    fn a_restarted_node_knows_its_cluster_and_whom_to_ask() {
        let (_dir, registry) = registry();
        let bob = NodeName::new("bob@host");
        let member = |name: &str, addr: &str| Member::new(NodeId::new(name, 7), addr);
        let known = vec![member("bob@host", "h:1"), member("eve@10.0.0.7", "")];
        let latest = Some(ViewId {
            epoch: Epoch(9),
            cluster: ClusterId(0xbad),
        });
        let memory = MembershipRecord { latest, known };
        for memory in [memory, MembershipRecord::default()] {
            let claim = registry.claim(&bob).unwrap();
            claim
                .record(loopback(21_500), 7, &memory, &LostMembers::default())
                .unwrap();
            drop(claim);
            assert_eq!(*registry.claim(&bob).unwrap().memory(), memory);
        }
    }

    #[test]
    fn only_locked_names_are_running() {
        let (_dir, registry) = registry();
        let (bob, eve) = (NodeName::new("bob@host"), NodeName::new("eve@host"));
        let bobs = registry.claim(&bob).unwrap();
        bobs.record(
            loopback(21_500),
            1,
            &MembershipRecord::default(),
            &LostMembers::default(),
        )
        .unwrap();
        registry
            .claim(&eve)
            .unwrap()
            .record(
                loopback(21_501),
                1,
                &MembershipRecord::default(),
                &LostMembers::default(),
            )
            .unwrap();
        assert_eq!(registry.running(), [(bob.clone(), loopback(21_500))]);
        assert_eq!(registry.ports_of_others(&bob), [21_501]);
        assert_eq!(registry.ports_of_others(&eve), [21_500]);
        drop(bobs);
        assert_eq!(registry.running(), []);
    }

    /// A file that release 0.1.0 has written, in a cluster of two.
    const OLD: &str = "12565 127.0.0.1:29711 1797884614639726 0000000000004bad 9 end\n\
        bob@host 1797884614639726 host:29711\n\
        eve@host 1797884614639000 host:29712\nend\n";

    #[test]
    fn a_file_of_the_first_release_is_read_whole_and_proves_no_end() {
        let (_dir, registry) = registry();
        let bob = NodeName::new("bob@host");
        fs::write(registry.path(&bob), OLD).unwrap();
        assert_eq!(registry.entries()[0].process, ProcessState::Unknown);
        let claim = registry.claim(&bob).unwrap();
        let before = claim.before().unwrap();
        assert_eq!(
            (before.addr, before.incarnation),
            (loopback(29_711), 1_797_884_614_639_726)
        );
        assert_eq!(before.latest.unwrap().cluster, ClusterId(0x4bad));
        assert_eq!(claim.memory().known.len(), 2);
        assert_eq!(registry.entries()[0].process, ProcessState::Runs);
        // The first release reads the words up to the first 'end', and then whole lines.
        let memory = claim.memory().clone();
        claim
            .record(
                before.addr,
                before.incarnation,
                &memory,
                &LostMembers::default(),
            )
            .unwrap();
        let written = fs::read_to_string(registry.path(&bob)).unwrap();
        let mut lines = OLD.lines().zip(written.lines());
        let (old, new) = lines.next().unwrap();
        let after_pid = |line: &str| line.split_once(' ').unwrap().1.to_owned();
        assert!(after_pid(new).starts_with(&after_pid(old)), "{new}");
        assert!(lines.all(|(old, new)| old == new), "{written}");
    }

    #[test]
    fn a_free_lock_proves_an_end_only_in_the_boot_that_took_it() {
        let (_dir, registry) = registry();
        let bob = NodeName::new("bob@host");
        drop(registry.claim(&bob).unwrap());
        assert_eq!(registry.entries()[0].process, ProcessState::Ended);
        let claim = registry.claim(&bob).unwrap();
        claim
            .record(
                loopback(21_500),
                7,
                &MembershipRecord::default(),
                &LostMembers::default(),
            )
            .unwrap();
        drop(claim);
        assert_eq!(registry.entries()[0].process, ProcessState::Ended);
        let written = fs::read_to_string(registry.path(&bob)).unwrap();
        let (boot, machine) = Boot::current().unwrap().as_str().split_once('/').unwrap();
        let another = "0c6b9f3e-5f0e-4d52-8f4c-6a3c5b1b7f10";
        for other in [
            Boot::of(another, machine),
            Boot::of(boot, another),
            Boot::of(another, ""),
        ] {
            let (here, other) = (format!("{boot}/{machine}"), other.unwrap());
            fs::write(registry.path(&bob), written.replace(&here, other.as_str())).unwrap();
            let entry = &registry.entries()[0];
            assert_eq!(entry.process, ProcessState::Unknown, "{other:?}");
            assert_eq!(entry.record.unwrap().addr, loopback(21_500));
            // Whoever sees the lock knows that the process runs.
            let claim = registry.claim(&bob).unwrap();
            assert!(registry.entries()[0].runs());
            drop(claim);
        }
        // A torn write.
        fs::write(registry.path(&bob), written.split_once(" end\n").unwrap().0).unwrap();
        assert_eq!(registry.entries()[0].process, ProcessState::Unknown);
    }

    #[test]
    fn half_written_and_foreign_files_are_passed_over() {
        let (_dir, registry) = registry();
        for (file, text) in [
            ("a@h.node", "12 127.0.0.1:1 7 -"),
            ("b@h.node", ""),
            ("c@h.node", "x y z end\n"),
            ("x", "y"),
        ] {
            fs::write(registry.dir.join(file), text).unwrap();
        }
        fs::write(registry.dir.join("d@h.node"), [0xff; 2000]).unwrap();
        assert_eq!(registry.running(), []);
        assert!(registry.ports_of_others(&NodeName::new("e@h")).is_empty());
    }

    #[test]
    fn a_directory_that_nodes_have_used_is_closed_to_others_and_any_other_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let run = dir.path().join("run");
        let open = |mode| {
            fs::set_permissions(&run, Permissions::from_mode(mode)).unwrap();
            let opened = Registry::open_at(run.clone());
            (opened, fs::metadata(&run).unwrap().mode() & 0o7777)
        };
        let refuses = |mode| {
            let (opened, now) = open(mode);
            let error = opened.unwrap_err().to_string();
            assert_eq!(now, mode, "it is as it was");
            let (_, advised) = error.split_once("--data ").unwrap();
            assert!(Registry::open_at(advised.into()).is_ok(), "{error}");
            fs::remove_dir(advised).unwrap();
        };
        let closes = |mode| {
            let (opened, now) = open(mode);
            assert!(opened.is_ok());
            assert_eq!(now, 0o700);
        };
        fs::create_dir(&run).unwrap();
        refuses(0o1777);
        closes(0o2770);
        fs::create_dir(run.join("lost+found")).unwrap();
        closes(0o2770);
        fs::write(run.join("letter"), "").unwrap();
        refuses(0o770);
        // With a node's file in it, other files are accepted, such as a cookie or crash reports.
        fs::write(run.join("a@h.node"), "").unwrap();
        closes(0o2770);
    }

    #[test]
    fn a_link_leads_to_our_directory() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("link");
        std::os::unix::fs::symlink("run", &link).unwrap();
        let open = || Registry::open_at(link.clone());
        let error = open().unwrap_err().to_string();
        assert!(error.contains("mount or create its target"), "{error}");
        fs::create_dir(dir.path().join("run")).unwrap();
        assert!(open().unwrap().dir().ends_with("run"));
    }

    #[test]
    fn what_is_no_file_in_the_place_of_a_nodes_file_keeps_nobody_waiting() {
        let (_dir, registry) = registry();
        let bob = NodeName::new("bob@host");
        let pipe = registry.path(&bob);
        let made = std::process::Command::new("mkfifo").arg(&pipe).status();
        assert!(made.unwrap().success());
        assert_eq!(registry.entries(), []);
        assert_eq!(registry.lookup(&bob), None);
        let error = registry.claim(&bob).unwrap_err().to_string();
        assert!(error.contains("run 'mv "), "{error}");
        fs::remove_file(&pipe).unwrap();
        registry.claim(&bob).unwrap();
    }
}
