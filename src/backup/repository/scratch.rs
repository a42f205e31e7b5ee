//! The private directories through which rclone gets its files, and the runs of rclone that use
//! them. They hold states without encryption, so a command removes them before it exits.
//!
//! A run blocks a thread that no signal ends. So the process has one list of them, and each step
//! that creates a file or a child holds its lock.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{env, io, mem, thread};

use slab::Slab;
use tempfile::TempDir;

use crate::node::admin::text::output::print_error;
use crate::util::sync::lock;

/// A run is killed after this time, even if it still transfers bytes.
const RUN_TIMEOUT: Duration = Duration::from_secs(3_600);
/// After this time, a run says what the command waits for.
const NOTICE_AFTER: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const PREFIX: &str = "statekeeper-rclone-";

static IN_USE: Mutex<Slab<ScratchEntry>> = Mutex::new(Slab::new());

/// A temporary directory, which is removed on drop.
pub(super) struct Scratch {
    slot: usize,
    path: PathBuf,
}

/// The result of one run.
pub(super) struct RcloneRun {
    pub(super) code: Option<i32>,
    pub(super) output: String,
    pub(super) log: String,
}

struct ScratchEntry {
    _directory: TempDir,
    child: Option<Child>,
}

/// Kills each run, and removes each directory. Any later transfer blocks, so the process must exit.
pub(crate) fn end_transfers() {
    let mut in_use = lock(&IN_USE);
    in_use.clear();
    mem::forget(in_use);
}

impl Scratch {
    /// Also removes the directories that killed commands have left behind.
    pub(super) fn new() -> Result<Self, String> {
        for entry in fs::read_dir(env::temp_dir())
            .into_iter()
            .flatten()
            .flatten()
        {
            let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
            let name = entry.file_name();
            if name.to_string_lossy().starts_with(PREFIX) && age() > Some(2 * RUN_TIMEOUT) {
                _ = fs::remove_dir_all(entry.path());
            }
        }
        let mut in_use = lock(&IN_USE);
        let directory = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .map_err(|error| format!("rclone needs a temporary directory: {error}; set TMPDIR"))?;
        let path = directory.path().to_owned();
        let slot = in_use.insert(ScratchEntry {
            _directory: directory,
            child: None,
        });
        Ok(Self { slot, path })
    }

    /// The directory for the files that a run transfers.
    pub(super) fn files(&self) -> PathBuf {
        self.path.join("files")
    }

    /// Lets `write` create files in [`files`](Self::files).
    pub(super) fn fill<T>(&self, write: impl FnOnce(&Path) -> T) -> T {
        let _in_use = lock(&IN_USE);
        write(&self.files())
    }

    /// Runs a command. Its standard streams are files, since a full pipe would block it. `purpose`
    /// names it in the notice.
    pub(super) fn run(
        &self,
        mut command: Command,
        input: &str,
        purpose: &str,
    ) -> io::Result<RcloneRun> {
        let path = |name| self.path.join(name);
        {
            let mut in_use = lock(&IN_USE);
            fs::write(path("input"), input)?;
            command
                .stdin(File::open(path("input"))?)
                .stdout(File::create(path("output"))?)
                .stderr(File::create(path("log"))?);
            in_use[self.slot].child = Some(command.spawn()?);
        }
        let began = Instant::now();
        let mut has_noticed = false;
        let status = loop {
            let ended = lock(&IN_USE)[self.slot].child.as_mut().map(Child::try_wait);
            if let Some(status) = ended.transpose()?.flatten() {
                break status;
            } else if began.elapsed() > RUN_TIMEOUT {
                return Err(io::ErrorKind::TimedOut.into());
            } else if began.elapsed() > NOTICE_AFTER && !mem::replace(&mut has_noticed, true) {
                print_error(&format!("waiting: {purpose}"));
            }
            thread::sleep(POLL_INTERVAL);
        };
        Ok(RcloneRun {
            code: status.code(),
            output: String::from_utf8_lossy(&fs::read(path("output"))?).into_owned(),
            log: String::from_utf8_lossy(&fs::read(path("log"))?).into_owned(),
        })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let mut in_use = lock(&IN_USE);
        drop(in_use.remove(self.slot));
    }
}

/// The child ends before its directory is removed.
impl Drop for ScratchEntry {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            _ = child.kill();
            _ = child.wait();
        }
    }
}
