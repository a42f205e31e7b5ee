//! `export`: writes all actors of the cluster into a file. The file gets its name only when it is
//! complete and fsynced, so an interrupted export cannot be mistaken for a backup. While nodes are
//! missing, the file is still written, and its end mark names them.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use statekeeper::door::Answer;
use statekeeper::transfer::{TransferReply, TransferRequest};
use tempfile::NamedTempFile;

use super::files::{STANDARD, path, run_blocking};
use super::marks::EndMark;
use super::orders::{TransferClient, unexpected};
use super::output::Output;
use crate::args::usage;
use crate::language::render;
use crate::language::syntax::quoted;
use crate::shell::target::ShellTarget;

/// A temporary file beside the target. It is removed on drop.
struct PendingFile {
    file: NamedTempFile,
    target: PathBuf,
}

/// Runs the command.
pub(crate) async fn export(place: &ShellTarget, file: &str) -> Answer {
    let (end, to) = if file == STANDARD {
        let end = write_all(place, io::stdout()).await;
        let end = end.map_err(|reason| format!("the export is not whole: {reason}"));
        (end, "standard output".to_owned())
    } else {
        let end = write_file(place, path(file)).await;
        let end = end.map_err(|reason| format!("{file} was not written: {reason}"));
        (end, quoted(file))
    };
    let end = end.map_err(|reason| render::error(&reason))?;
    let done = format!("exported {} to {to}", render::servers(end.count));
    if !end.missing.is_empty() {
        return Err(render::error(&format!(
            "{done}, but the export is incomplete: these nodes are missing: {}; start them and export to a new file, or export their stores with '{} --export-stores DIR...'",
            end.names(),
            usage::program()
        )));
    }
    Ok(Vec::from_iter((file != STANDARD).then_some(done)))
}

async fn write_file(place: &ShellTarget, target: PathBuf) -> Result<EndMark, String> {
    // This task creates and owns the temporary file, so that a signal removes it at once, even in
    // the middle of a write.
    let pending = PendingFile::new(target)?;
    let file = pending
        .file
        .as_file()
        .try_clone()
        .map_err(|error| error.to_string())?;
    let end = write_all(place, file).await?;
    run_blocking(|| pending.finish())
        .await
        .map_err(|error| error.to_string())?;
    Ok(end)
}

/// Writes all actors, and returns the end mark.
async fn write_all<W: Write + Send + 'static>(
    place: &ShellTarget,
    to: W,
) -> Result<EndMark, String> {
    let (mut client, mut output) = (TransferClient::new(place), Output::new(to));
    let (mut from, mut all_missing) = (None, BTreeSet::new());
    loop {
        let request = TransferRequest::Export {
            from,
            allows_incomplete: true,
        };
        let (servers, next) = match client.send(&request).await? {
            TransferReply::Exported {
                servers,
                next,
                missing,
            } => {
                all_missing.extend(missing);
                (servers, next)
            }
            TransferReply::Later(reason) => {
                client.pause(reason).await?;
                continue;
            }
            TransferReply::Imported(_) => return Err(unexpected()),
        };
        client.record_progress();
        output = run_blocking(move || {
            servers.into_iter().try_for_each(|it| output.push(it))?;
            output.flush().map(|()| output)
        })
        .await?;
        from = next;
        if from.is_none() {
            return run_blocking(move || output.finish(all_missing)).await;
        }
    }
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

fn parent_dir(file: &Path) -> &Path {
    let parent_dir = file.parent().filter(|it| !it.as_os_str().is_empty());
    parent_dir.unwrap_or(Path::new("."))
}
