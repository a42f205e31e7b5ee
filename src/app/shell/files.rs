//! The commands `export` and `import`. The shell runs them itself, because it has the file.
//!
//! An export gets its name only when it is complete and fsynced, so an interrupted one cannot be
//! mistaken for a backup. A regular file is checked for completeness before anything is imported. A
//! pipe can only be checked at its end.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use statekeeper::admin::Answer;
use tempfile::NamedTempFile;
use tokio::io::AsyncSeekExt;
use tokio::task::spawn_blocking;

use crate::app::export::import::{find_gap, read_all};
use crate::app::export::noun::ActorNoun;
use crate::app::export::online::write_all;
use crate::app::export::trailer::Trailer;
use crate::app::language::builtin::{ALLOW_INCOMPLETE, REPLACE};
use crate::app::language::command::ShellCommand;
use crate::app::language::render;
use crate::app::language::syntax::quoted;
use crate::app::options::usage;
use crate::app::shell::output::warn;
use crate::app::target::ShellTarget;

/// The name that stands for standard output, or standard input.
const STANDARD: &str = "-";
/// Standard input, as a file.
const INPUT: &str = "/dev/stdin";

/// A temporary file beside the target. It is removed on drop.
struct PendingFile {
    file: NamedTempFile,
    target: PathBuf,
}

/// Runs the command `export`.
pub(super) async fn export(place: &ShellTarget, command: &ShellCommand) -> Answer {
    let file = &*command.words[0].text;
    let noun = noun_of(command);
    let (end, to) = if file == STANDARD {
        let end = write_all(place, noun, &mut tokio::io::stdout()).await;
        let end = end.map_err(|reason| format!("the export is not whole: {reason}"));
        (end, "standard output".to_owned())
    } else {
        let end = write_file(place, noun, path(file)).await;
        let end = end.map_err(|reason| format!("{file} was not written: {reason}"));
        (end, quoted(file))
    };
    let end = end.map_err(|reason| render::error(&reason))?;
    let done = format!("exported {} to {to}", noun.counted(end.count));
    let for_nodes = format!(
        "start them and export to a new file, or export their stores with '{} --export-stores DIR...'",
        usage::program()
    );
    if let Some(gap) = end.gap(&for_nodes) {
        return Err(render::error(&format!(
            "{done}, but the export is incomplete: {gap}"
        )));
    }
    Ok(Vec::from_iter((file != STANDARD).then_some(done)))
}

async fn write_file(
    place: &ShellTarget,
    noun: ActorNoun,
    target: PathBuf,
) -> Result<Trailer, String> {
    // This task creates and owns the temporary file, so that a signal removes it at once, even in
    // the middle of a write.
    let pending = PendingFile::new(target)?;
    let file = pending
        .file
        .as_file()
        .try_clone()
        .map_err(|error| error.to_string())?;
    let end = write_all(place, noun, &mut tokio::fs::File::from_std(file)).await?;
    let finished = spawn_blocking(|| pending.finish()).await;
    finished
        .unwrap_or_else(|ended| Err(ended.into()))
        .map_err(|error| error.to_string())?;
    Ok(end)
}

/// Runs the command `import`. `is_input_free`: the shell reads no commands from standard input.
pub(super) async fn import(
    place: &ShellTarget,
    command: &ShellCommand,
    is_input_free: bool,
) -> Answer {
    let file = &*command.words[0].text;
    let noun = noun_of(command);
    let replaces = command.option(REPLACE).is_some();
    let allows_incomplete = command.option(ALLOW_INCOMPLETE).is_some();
    let path = match file {
        STANDARD | INPUT if is_input_free => None,
        STANDARD | INPUT => {
            return Err(render::error(
                &"nothing was imported: standard input has the commands of this shell; use --eval 'import -'",
            ));
        }
        name => Some(path(name)),
    };
    let (mut input, gap) = open(path, !allows_incomplete).await.map_err(|error| {
        render::error(&format!(
            "nothing was imported, {file} cannot be read: {error}"
        ))
    })?;
    let name = if file == STANDARD {
        "standard input"
    } else {
        file
    };
    if let Some(gap) = gap {
        return Err(render::error(&format!(
            "nothing was imported, {name} is incomplete: {gap}; use a complete export, or add {ALLOW_INCOMPLETE} to import what it has"
        )));
    }
    let tally = read_all(place, noun, &mut input, replaces, allows_incomplete).await;
    let tally = tally.map_err(|reason| render::error(&reason))?;
    let (done, check) = (tally.done(noun, replaces), &tally.check);
    if let Some(lines) = tally.unreadable.describe() {
        warn(&format!(
            "imported, but unreadable in this release: {lines}; these parts wait for a release that can read them; see 'help unreadable'"
        ));
    }
    let mut errors = Vec::from_iter(tally.refusals());
    match check.gap() {
        Some(gap) if allows_incomplete => warn(&format!("{name} is incomplete: {gap}")),
        Some(gap) => errors.push(format!(
            "{name} is incomplete: {gap}; import a complete export to get the rest, or add {ALLOW_INCOMPLETE} to accept such input"
        )),
        None if check.is_empty() => warn(&format!(
            "{name} is empty; unless the cluster had no actors, its export has failed, so export it again"
        )),
        None => {}
    }
    errors.extend(tally.paused());
    match errors.is_empty() {
        true => Ok(vec![done]),
        false => Err(render::error(&format!("{done}; {}", errors.join("; ")))),
    }
}

/// Opens an export, or standard input. If it is a regular file and `checks` is set, also returns
/// why it is incomplete.
async fn open(
    path: Option<PathBuf>,
    checks: bool,
) -> io::Result<(tokio::fs::File, Option<String>)> {
    let mut file = match path {
        Some(path) => tokio::fs::File::open(path).await?,
        // Opening `/dev/stdin` fails for a socket, and for a pipe or a file of another user.
        None => File::from(io::stdin().as_fd().try_clone_to_owned()?).into(),
    };
    let kind = file.metadata().await?;
    if kind.is_dir() {
        return Err(nix::errno::Errno::EISDIR.into());
    }
    let mut gap = None;
    if checks && kind.is_file() {
        let start = file.stream_position().await?;
        gap = find_gap(&mut file).await;
        file.seek(io::SeekFrom::Start(start)).await?;
    }
    Ok((file, gap))
}

impl PendingFile {
    fn new(target: PathBuf) -> Result<Self, String> {
        if target.symlink_metadata().is_ok() {
            return Err(
                "it exists already; name another file, or '-' for standard output".to_owned(),
            );
        }
        // Only its owner can read a temporary file.
        let file = tempfile::Builder::new()
            .prefix("export.")
            .suffix(".part")
            .tempfile_in(parent_dir(&target));
        let file = file.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => "its directory does not exist".to_owned(),
            kind => format!("no file can be created in its directory: {kind}"),
        })?;
        Ok(Self { file, target })
    }

    fn finish(self) -> io::Result<()> {
        self.file.as_file().sync_all()?;
        self.file.persist_noclobber(&self.target)?;
        // Some file systems cannot fsync a directory. The file is complete there, too.
        let _ = File::open(parent_dir(&self.target)).and_then(|parent_dir| parent_dir.sync_all());
        Ok(())
    }
}

fn noun_of(command: &ShellCommand) -> ActorNoun {
    match command.name {
        "export" | "import" => ActorNoun::for_output(&io::stdout()),
        _ => ActorNoun::Actor,
    }
}

fn parent_dir(file: &Path) -> &Path {
    let parent_dir = file.parent().filter(|it| !it.as_os_str().is_empty());
    parent_dir.unwrap_or(Path::new("."))
}

/// Expands a leading `~`. No system shell has seen the name, so nothing has done that yet.
fn path(name: &str) -> PathBuf {
    let path = PathBuf::from(name);
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(relative), Some(home)) => home.join(relative),
        _ => path,
    }
}
