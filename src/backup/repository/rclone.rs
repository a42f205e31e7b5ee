//! A repository behind the program rclone. Files pass through a private temporary directory, so
//! that one run transfers many in parallel, with rclone's own checks and retries.

use std::process::Command;
use std::sync::OnceLock;
use std::{env, io};

use super::backend::{Backend, FileContent, FileProblem, FileSizes};
use super::directory::LocalDirectory;
use super::scratch::{RcloneRun, Scratch};

/// These apply unless the user has set the variable. Rclone's own defaults wait for hours, and need
/// the right to create a bucket.
const DEFAULTS: [(&str, &str); 6] = [
    ("RCLONE_CONTIMEOUT", "10s"),
    ("RCLONE_TIMEOUT", "30s"),
    ("RCLONE_RETRIES", "2"),
    ("RCLONE_LOW_LEVEL_RETRIES", "3"),
    ("RCLONE_TRANSFERS", "16"),
    ("RCLONE_S3_NO_CHECK_BUCKET", "true"),
];

/// The oldest release that is tested. Debian's 1.60 takes a wrong password for an empty remote, and
/// a damaged file for a failed connection.
const OLDEST_RELEASE: (u32, u32) = (1, 69);

const EXIT_DIRECTORY_NOT_FOUND: i32 = 3;

/// Up to so many directories are removed one by one. For more, one listing of all is faster.
const SINGLE_REMOVALS_MAX: usize = 200;

/// How a `crypt` remote reports a damaged file. No exit code tells that from a failed connection.
const DECRYPTION_ERRORS: [&str; 4] = [
    "failed to authenticate decrypted block",
    "not an encrypted file",
    "too short to be encrypted",
    "truncated block header",
];

/// `REMOTE:PATH`. The remote may be a connection string with credentials.
pub(super) struct RcloneRemote(pub(super) String);

impl Backend for RcloneRemote {
    fn list(&self) -> Result<Option<FileSizes>, String> {
        let command = "lsf --recursive --fast-list --files-only --format=sp";
        let run = self.run(&Scratch::new()?, command, &[&self.0], &[])?;
        if run.output.is_empty() && matches!(run.code, Some(0 | EXIT_DIRECTORY_NOT_FOUND)) {
            self.check_password(&run)?;
            // A wrong password also changes the encrypted name of the repository itself.
            if let Some(colon) = self.0.rfind(':') {
                let root = &self.0[..=colon];
                self.check_password(&self.run(&Scratch::new()?, "lsf", &[root], &[])?)?;
            }
            return Ok((run.code == Some(0)).then(FileSizes::new));
        }
        self.check("list", &run)?;
        Ok(Some(sizes_in(&run, "")))
    }

    fn list_point(&self, directory: &str) -> Result<FileSizes, String> {
        let place = self.below(directory);
        let run = self.run(
            &Scratch::new()?,
            "lsf --files-only --format=sp",
            &[&place],
            &[],
        )?;
        self.check_unless_absent("list", &run)?;
        Ok(sizes_in(&run, &format!("{directory}/")))
    }

    fn is_remote(&self) -> bool {
        true
    }

    fn read(&self, paths: &[String]) -> Result<Vec<FileContent>, String> {
        let scratch = Scratch::new()?;
        let local = scratch.files();
        let places = [&*self.0, &local.to_string_lossy()];
        let run = self.run(
            &scratch,
            "copy --no-traverse --files-from-raw=-",
            &places,
            paths,
        )?;
        let mut contents = LocalDirectory(local).read(paths)?;
        let is_damage = |line: &&str| DECRYPTION_ERRORS.iter().any(|text| line.contains(text));
        let damage = Vec::from_iter(run.log.lines().filter(is_damage));
        for (path, content) in paths.iter().zip(&mut contents) {
            if content.is_err() && damage.iter().any(|line| line.contains(path)) {
                *content = Err(FileProblem::Undecryptable);
            } else if content.is_err() {
                self.check_unless_absent("read", &run)?;
            }
        }
        Ok(contents)
    }

    fn write(&self, files: &[(String, Vec<u8>)]) -> Result<(), String> {
        let scratch = Scratch::new()?;
        scratch.fill(|local| LocalDirectory(local.into()).write(files))?;
        let local = scratch.files();
        let places = [&*local.to_string_lossy(), &self.0];
        let run = self.run(&scratch, "copy --no-traverse --no-check-dest", &places, &[])?;
        self.check("write to", &run)
    }

    fn delete(&self, paths: &[String]) -> Result<(), String> {
        let command = "delete --no-traverse --files-from-raw=-";
        self.check(
            "delete in",
            &self.run(&Scratch::new()?, command, &[&self.0], paths)?,
        )
    }

    fn remove_empty_directories(&self, cluster: &str, points: &[&str]) {
        let Ok(scratch) = Scratch::new() else {
            return;
        };
        let remove =
            |command, path: &str| _ = self.run(&scratch, command, &[&self.below(path)], &[]);
        if points.len() > SINGLE_REMOVALS_MAX {
            return remove("rmdirs --leave-root --fast-list", cluster);
        }
        for point in points {
            remove("rmdir", &format!("{cluster}/{point}"));
        }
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

    /// The place of a directory in the repository.
    fn below(&self, path: &str) -> String {
        let separator = if self.0.ends_with([':', '/']) {
            ""
        } else {
            "/"
        };
        format!("{}{separator}{path}/", self.0)
    }

    /// Runs rclone with `paths` as its input, if its release is new enough.
    fn run(
        &self,
        scratch: &Scratch,
        words: &str,
        places: &[&str],
        paths: &[String],
    ) -> Result<RcloneRun, String> {
        static IS_CHECKED: OnceLock<()> = OnceLock::new();
        if IS_CHECKED.get().is_none() {
            check_release(&self.run_any_release(scratch, "version", &[], &[])?.output)?;
            IS_CHECKED.get_or_init(|| ());
        }
        self.run_any_release(scratch, words, places, paths)
    }

    fn run_any_release(
        &self,
        scratch: &Scratch,
        words: &str,
        places: &[&str],
        paths: &[String],
    ) -> Result<RcloneRun, String> {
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
        let verb = words.split(' ').next().unwrap_or_default();
        let purpose = format!("'rclone {verb}' still runs for {}", self.shown());
        scratch
            .run(command, &paths.join("\n"), &purpose)
            .map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => {
                    "rclone is not on the PATH; install it, or use a directory as the repository"
                        .to_owned()
                }
                _ => format!("cannot run rclone for {}: {error}; try again", self.shown()),
            })
    }

    fn check_unless_absent(&self, verb: &str, run: &RcloneRun) -> Result<(), String> {
        match run.code {
            Some(EXIT_DIRECTORY_NOT_FOUND) => Ok(()),
            _ => self.check(verb, run),
        }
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
             that its server runs, and that its bucket exists and has space"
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

/// The files of a listing, each with this text before its name.
fn sizes_in(listing: &RcloneRun, prefix: &str) -> FileSizes {
    let files = listing.output.lines().filter_map(|line| {
        let (size, path) = line.split_once(';')?;
        Some((format!("{prefix}{path}"), size.parse().ok()?))
    });
    files.collect()
}

/// Checks the output of `rclone version`, which begins like `rclone v1.60.1-DEV`.
fn check_release(output: &str) -> Result<(), String> {
    let release = || {
        let mut numbers = output.strip_prefix("rclone v")?.split(['.', '-', '\n']);
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    };
    match release() {
        Some(release @ (major, minor)) if release < OLDEST_RELEASE => Err(format!(
            "rclone {major}.{minor} is too old: such releases, like Debian's, can hide a wrong \
             password and damaged files; install {}.{} or later from rclone.org",
            OLDEST_RELEASE.0, OLDEST_RELEASE.1
        )),
        _ => Ok(()),
    }
}
