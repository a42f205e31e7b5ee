//! `export`: writes all actors of the cluster into a file. The file gets its name only when it is
//! complete and fsynced, so an interrupted export cannot be mistaken for a backup. While nodes are
//! missing, the file is still written, and its end mark names them.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use statekeeper::door::Answer;
use statekeeper::transfer::{Order, Reply};
use tempfile::NamedTempFile;

use super::files::{STANDARD, aside, path};
use super::marks::End;
use super::orders::{Orders, unexpected};
use super::output::Output;
use crate::place::Place;
use crate::syntax::quoted;
use crate::{render, usage};

/// A temporary file beside the target. It is removed on drop.
struct Begun {
    file: NamedTempFile,
    wanted: PathBuf,
}

/// Runs the command.
pub(crate) async fn export(place: &Place, file: &str) -> Answer {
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

async fn write_file(place: &Place, wanted: PathBuf) -> Result<End, String> {
    // This task creates and owns the temporary file, so that a signal removes it at once, even in
    // the middle of a write.
    let begun = Begun::new(wanted)?;
    let file = begun
        .file
        .as_file()
        .try_clone()
        .map_err(|error| error.to_string())?;
    let end = write_all(place, file).await?;
    aside(|| begun.finish())
        .await
        .map_err(|error| error.to_string())?;
    Ok(end)
}

/// Writes all actors, and returns the end mark.
async fn write_all<W: Write + Send + 'static>(place: &Place, to: W) -> Result<End, String> {
    let (mut orders, mut output) = (Orders::new(place), Output::new(to));
    let (mut from, mut all_missing) = (None, BTreeSet::new());
    loop {
        let order = Order::Export {
            from,
            allows_incomplete: true,
        };
        let (servers, next) = match orders.give(&order).await? {
            Reply::Exported {
                servers,
                next,
                missing,
            } => {
                all_missing.extend(missing);
                (servers, next)
            }
            Reply::Later(reason) => {
                orders.pause(reason).await?;
                continue;
            }
            Reply::Imported(_) => return Err(unexpected()),
        };
        orders.went_on();
        output = aside(move || {
            servers.into_iter().try_for_each(|it| output.push(it))?;
            output.flush().map(|()| output)
        })
        .await?;
        from = next;
        if from.is_none() {
            return aside(move || output.finish(all_missing)).await;
        }
    }
}

impl Begun {
    fn new(wanted: PathBuf) -> Result<Self, String> {
        if wanted.symlink_metadata().is_ok() {
            return Err(
                "it exists already; name another file, or '-' for standard output".to_owned(),
            );
        }
        // Only its owner can read a temporary file.
        let file = tempfile::Builder::new()
            .prefix("export.")
            .suffix(".part")
            .tempfile_in(parent_dir(&wanted));
        let file = file.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => "its directory does not exist".to_owned(),
            kind => format!("no file can be created in its directory: {kind}"),
        })?;
        Ok(Self { file, wanted })
    }

    fn finish(self) -> io::Result<()> {
        self.file.as_file().sync_all()?;
        self.file.persist_noclobber(&self.wanted)?;
        // Some file systems cannot fsync a directory. The file is complete there, too.
        let _ = File::open(parent_dir(&self.wanted)).and_then(|parent_dir| parent_dir.sync_all());
        Ok(())
    }
}

fn parent_dir(file: &Path) -> &Path {
    let parent_dir = file.parent().filter(|it| !it.as_os_str().is_empty());
    parent_dir.unwrap_or(Path::new("."))
}
