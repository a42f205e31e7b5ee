//! The commands `cluster export` and `cluster import`. The shell runs them itself, because it has
//! the file.
//!
//! A regular file is checked for completeness and for unreadable states before anything is
//! imported. A pipe can only be checked meanwhile.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::PathBuf;

use tokio::io::AsyncSeekExt;

use super::export::online::{cluster_doubt, write_all};
use super::export::pending::PendingFile;
use super::format::trailer::Trailer;
use super::import::{ImportOptions, check_states, find_gap, read_all};
use super::progress::counted_actors;
use crate::node::admin::commands::cluster::ImportArguments;
use crate::node::admin::target::ShellTarget;
use crate::node::admin::text::output::warn;
use crate::node::admin::words::quoted;
use crate::util::advice::program;
use crate::util::blocking::run_blocking;

/// The name that stands for standard output, or standard input.
const STANDARD: &str = "-";
/// Standard input, as a file.
const INPUT: &str = "/dev/stdin";

/// Runs `cluster export`, and returns the lines to print.
pub(crate) async fn export(target: &ShellTarget, file: &str) -> Result<Vec<String>, String> {
    let (end, to) = if file == STANDARD {
        let end = write_all(target, &mut tokio::io::stdout()).await;
        let end = end.map_err(|reason| format!("the export is not whole: {reason}"));
        (end, "standard output".to_owned())
    } else {
        let end = write_file(target, path(file)).await;
        let end = end.map_err(|reason| format!("{file} was not written: {reason}"));
        (end, quoted(file))
    };
    let end = end?;
    let done = format!("exported {} to {to}", counted_actors(end.count));
    let for_nodes = format!(
        "start them and export to a new file, or export their stores with '{} --export-stores DIR...'",
        program()
    );
    if let Some(gap) = end.gap(&for_nodes) {
        return Err(format!("{done}, but the export is incomplete: {gap}"));
    }
    if let Some(doubt) = cluster_doubt(target).await {
        return Err(format!("{done}, but {doubt}"));
    }
    if end.count == 0 {
        warn("the cluster has no actors, so the export is empty; keep your earlier exports");
    }
    Ok(Vec::from_iter((file != STANDARD).then_some(done)))
}

async fn write_file(target: &ShellTarget, destination: PathBuf) -> Result<Trailer, String> {
    // This task creates and owns the temporary file, so that a signal removes it at once, even in
    // the middle of a write.
    let pending = PendingFile::new(destination)?;
    let file = pending.writer()?;
    let end = write_all(target, &mut tokio::fs::File::from_std(file)).await?;
    let finished = run_blocking(|| pending.finish()).await;
    finished.map_err(|error| error.to_string())?;
    Ok(end)
}

/// Runs `cluster import`. `is_input_free`: the shell reads no commands from standard input.
pub(crate) async fn import(
    target: &ShellTarget,
    arguments: &ImportArguments,
    is_input_free: bool,
) -> Result<Vec<String>, String> {
    let file = arguments.file.as_str();
    let ImportArguments {
        replaces,
        allows_incomplete,
        allows_unreadable,
        ..
    } = *arguments;
    let path = match file {
        STANDARD | INPUT if is_input_free => None,
        STANDARD | INPUT => {
            return Err("nothing was imported: standard input has the commands of this shell; run 'cluster import -' on the command line".to_owned());
        }
        name => Some(path(name)),
    };
    let unread = |error: io::Error| format!("nothing was imported, {file} cannot be read: {error}");
    let (mut input, start) = open(path).await.map_err(unread)?;
    let name = if file == STANDARD {
        "standard input"
    } else {
        file
    };
    if let Some(start) = start.filter(|_| !allows_incomplete) {
        if let Some(gap) = find_gap(&mut input).await {
            return Err(format!(
                "nothing was imported, {name} is incomplete: {gap}; use a complete export, or add --allow-incomplete to import what it has"
            ));
        }
        input.seek(start).await.map_err(unread)?;
    }
    let options = ImportOptions {
        replaces,
        allows_incomplete,
        allows_unreadable,
        restore_epoch: None,
    };
    if let Some(start) = start.filter(|_| replaces && !allows_unreadable) {
        let checked = check_states(target, &mut input).await;
        checked.map_err(|reason| format!("nothing was imported: {reason}"))?;
        input.seek(start).await.map_err(unread)?;
    }
    let tally = read_all(target, &mut input, options).await?;
    let (done, check) = (tally.done(replaces), &tally.check);
    tally.warning().inspect(|warning| warn(warning));
    let mut errors = Vec::from_iter(tally.refusals());
    match check.gap() {
        Some(gap) if allows_incomplete => warn(&format!("{name} is incomplete: {gap}")),
        Some(gap) => errors.push(format!(
            "{name} is incomplete: {gap}; import a complete export to get the rest, or add --allow-incomplete to accept such input"
        )),
        None if check.is_empty() => warn(&format!(
            "{name} is empty; unless the cluster had no actors, its export has failed, so export it again"
        )),
        None => {}
    }
    errors.extend(tally.paused());
    match errors.is_empty() {
        true => Ok(vec![done]),
        false => Err(format!("{done}; {}", errors.join("; "))),
    }
}

/// Opens an export, or standard input. For a regular file, also returns where the export begins.
async fn open(path: Option<PathBuf>) -> io::Result<(tokio::fs::File, Option<io::SeekFrom>)> {
    let mut file = match path {
        Some(path) => tokio::fs::File::open(path).await?,
        // Opening `/dev/stdin` fails for a socket, and for a pipe or a file of another user.
        None => File::from(io::stdin().as_fd().try_clone_to_owned()?).into(),
    };
    let kind = file.metadata().await?;
    if kind.is_dir() {
        return Err(nix::errno::Errno::EISDIR.into());
    }
    let start = match kind.is_file() {
        true => Some(io::SeekFrom::Start(file.stream_position().await?)),
        false => None,
    };
    Ok((file, start))
}

/// Expands a leading `~`. No system shell has seen the name, so nothing has done that yet.
fn path(name: &str) -> PathBuf {
    let path = PathBuf::from(name);
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(relative), Some(home)) => home.join(relative),
        _ => path,
    }
}
