//! A repository behind the program rclone. Files pass through a private temporary directory, so
//! that one run transfers many in parallel, with rclone's own checks and retries.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, io, thread};

use tempfile::TempDir;

use super::backend::{Backend, FileContent, FileProblem, FileSizes};
use super::directory::LocalDirectory;

/// These apply unless the user has set the variable. Rclone's own defaults wait for hours.
const DEFAULTS: [(&str, &str); 5] = [
    ("RCLONE_CONTIMEOUT", "10s"),
    ("RCLONE_TIMEOUT", "30s"),
    ("RCLONE_RETRIES", "2"),
    ("RCLONE_LOW_LEVEL_RETRIES", "3"),
    ("RCLONE_TRANSFERS", "16"),
];

/// A run is killed after this time, even if it still transfers bytes.
const RUN_TIMEOUT: Duration = Duration::from_secs(3_600);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const TEMPORARY_PREFIX: &str = "statekeeper-rclone-";
const EXIT_DIRECTORY_NOT_FOUND: i32 = 3;

/// How a `crypt` remote reports a damaged file. No exit code tells that from a failed connection.
const DECRYPTION_ERRORS: [&str; 4] = [
    "failed to authenticate decrypted block",
    "not an encrypted file",
    "too short to be encrypted",
    "truncated block header",
];

/// `REMOTE:PATH`. The remote may be a connection string with credentials.
pub(super) struct RcloneRemote(pub(super) String);

/// The result of one run.
struct RcloneRun {
    code: Option<i32>,
    output: String,
    log: String,
}

impl Backend for RcloneRemote {
    fn list(&self) -> Result<Option<FileSizes>, String> {
        let command = "lsf --recursive --fast-list --files-only --format=sp";
        let run = self.run(command, &[&self.0], &[])?;
        if run.output.is_empty() && matches!(run.code, Some(0 | EXIT_DIRECTORY_NOT_FOUND)) {
            self.check_password(&run)?;
            // A wrong password also changes the encrypted name of the repository itself.
            if let Some(colon) = self.0.rfind(':') {
                self.check_password(&self.run("lsf", &[&self.0[..=colon]], &[])?)?;
            }
            return Ok((run.code == Some(0)).then(FileSizes::new));
        }
        self.check("list", &run)?;
        let files = run.output.lines().filter_map(|line| {
            let (size, path) = line.split_once(';')?;
            Some((path.to_owned(), size.parse().ok()?))
        });
        Ok(Some(files.collect()))
    }

    fn read(&self, paths: &[String]) -> Result<Vec<FileContent>, String> {
        let local = temporary_directory()?;
        let places = [&*self.0, &local.path().to_string_lossy()];
        let run = self.run("copy --no-traverse --files-from-raw=-", &places, paths)?;
        let mut contents = LocalDirectory(local.path().into()).read(paths)?;
        let is_damage = |line: &&str| DECRYPTION_ERRORS.iter().any(|text| line.contains(text));
        let damage = Vec::from_iter(run.log.lines().filter(is_damage));
        for (path, content) in paths.iter().zip(&mut contents) {
            if content.is_err() && damage.iter().any(|line| line.contains(path)) {
                *content = Err(FileProblem::Undecryptable);
            } else if content.is_err() {
                self.check("read", &run)?;
            }
        }
        Ok(contents)
    }

    fn write(&self, files: &[(String, Vec<u8>)]) -> Result<(), String> {
        let local = temporary_directory()?;
        LocalDirectory(local.path().into()).write(files)?;
        let places = [&*local.path().to_string_lossy(), &self.0];
        self.check("write to", &self.run("copy --no-traverse", &places, &[])?)
    }

    fn delete(&self, paths: &[String]) -> Result<(), String> {
        let run = self.run("delete --no-traverse --files-from-raw=-", &[&self.0], paths)?;
        self.check("delete in", &run)
    }

    fn remove_empty_directories(&self, cluster: &str) {
        let separator = if self.0.ends_with([':', '/']) {
            ""
        } else {
            "/"
        };
        let directory = format!("{}{separator}{cluster}", self.0);
        _ = self.run("rmdirs --leave-root --fast-list", &[&directory], &[]);
    }
}

impl RcloneRemote {
    /// The remote without the parameters of a connection string.
    pub(super) fn shown(&self) -> String {
        match self.0.split_once(',') {
            Some((name, parameters)) if parameters.contains('=') => format!("{name},…"),
            _ => self.0.clone(),
        }
    }

    /// Runs rclone with `paths` as its input.
    fn run(&self, words: &str, places: &[&str], paths: &[String]) -> Result<RcloneRun, String> {
        let defaults = DEFAULTS.into_iter();
        let mut command = Command::new("rclone");
        command
            .args(words.split(' '))
            .args(["--ask-password=false", "--progress=false", "--"])
            .args(places)
            .envs(defaults.filter(|(name, _)| env::var_os(name).is_none()))
            .env_remove("RCLONE_LOG_FILE")
            // Rclone would otherwise log to the journal of a systemd service.
            .env_remove("JOURNAL_STREAM");
        let streams = temporary_directory()?;
        run_with_timeout(command, &paths.join("\n"), &streams).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                "rclone is not on the PATH; install it, or use a directory as the repository"
                    .to_owned()
            }
            _ => format!("cannot run rclone for {}: {error}; try again", self.shown()),
        })
    }

    fn check(&self, verb: &str, run: &RcloneRun) -> Result<(), String> {
        if run.code == Some(0) {
            return Ok(());
        }
        let shown = self.shown();
        let last_line = run.log.lines().last().unwrap_or("it gave no reason");
        let untimed = last_line.trim_start_matches(|c: char| !c.is_alphabetic());
        let mut reason = untimed.replace(&self.0, &shown);
        let parameters = self.0.split_once('=').unwrap_or_default().1;
        let words = parameters.split([',', '=', ':', '\'', '"', '\\']);
        for word in words.filter(|word| word.len() > 3) {
            reason = reason.replace(word, "…");
        }
        Err(format!(
            "rclone cannot {verb} {shown} ({reason}); check the remote's configuration, \
             and that its server runs"
        ))
    }

    /// Fails if a listing is empty only because rclone has skipped what it cannot decrypt.
    fn check_password(&self, listing: &RcloneRun) -> Result<(), String> {
        if listing.output.is_empty() && listing.log.contains("undecryptable") {
            return Err(format!(
                "the names in {} cannot be decrypted; check the remote's password, \
                 or give a new remote an empty directory",
                self.shown()
            ));
        }
        Ok(())
    }
}

/// The standard streams are files, since a full pipe would block the child.
fn run_with_timeout(mut command: Command, input: &str, streams: &TempDir) -> io::Result<RcloneRun> {
    let path = |name| streams.path().join(name);
    fs::write(path("input"), input)?;
    let mut child = command
        .stdin(File::open(path("input"))?)
        .stdout(File::create(path("output"))?)
        .stderr(File::create(path("log"))?)
        .spawn()?;
    let began = Instant::now();
    while child.try_wait()?.is_none() {
        if began.elapsed() > RUN_TIMEOUT {
            child.kill()?;
            child.wait()?;
            return Err(io::ErrorKind::TimedOut.into());
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(RcloneRun {
        code: child.wait()?.code(),
        output: String::from_utf8_lossy(&fs::read(path("output"))?).into_owned(),
        log: String::from_utf8_lossy(&fs::read(path("log"))?).into_owned(),
    })
}

/// Also removes the directories that killed commands have left behind.
fn temporary_directory() -> Result<TempDir, String> {
    for entry in fs::read_dir(env::temp_dir())
        .into_iter()
        .flatten()
        .flatten()
    {
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        let name = entry.file_name();
        if name.to_string_lossy().starts_with(TEMPORARY_PREFIX) && age() > Some(2 * RUN_TIMEOUT) {
            _ = fs::remove_dir_all(entry.path());
        }
    }
    tempfile::Builder::new()
        .prefix(TEMPORARY_PREFIX)
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .map_err(|error| format!("rclone needs a temporary directory: {error}; set TMPDIR"))
}
