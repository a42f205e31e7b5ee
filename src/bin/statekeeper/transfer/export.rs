//! `export`: writes all servers of the cluster into a file. The file gets its name when it is whole and on disk, so no export that broke
//! off can be taken for a backup.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use statekeeper::door::Answer;
use statekeeper::transfer::{Order, Reply, Saved};
use tempfile::NamedTempFile;

use super::files::{STANDARD, aside, path};
use super::line;
use super::orders::{Orders, unexpected};
use crate::place::Place;
use crate::render;
use crate::syntax::quoted;

/// A file beside the wanted one. It is removed when this is dropped.
struct Begun {
    file: NamedTempFile,
    wanted: PathBuf,
}

/// Carries the command out.
pub(crate) async fn export(place: &Place, file: &str) -> Answer {
    if file == STANDARD {
        let written = write_all(place, io::stdout()).await;
        return written
            .map(|_| Vec::new())
            .map_err(|reason| render::error(&format!("the export is not whole: {reason}")));
    }
    match write_file(place, path(file)).await {
        Ok(count) => Ok(vec![format!(
            "exported {} to {}",
            render::servers(count),
            quoted(file)
        )]),
        Err(reason) => Err(render::error(&format!("{file} was not written: {reason}"))),
    }
}

async fn write_file(place: &Place, wanted: PathBuf) -> Result<u64, String> {
    // This task makes and keeps it, so that a signal removes the file at once, also in the middle of a write.
    let begun = Begun::new(wanted)?;
    let file = begun
        .file
        .as_file()
        .try_clone()
        .map_err(|error| error.to_string())?;
    let count = write_all(place, file).await?;
    aside(|| begun.finish())
        .await
        .map_err(|error| error.to_string())?;
    Ok(count)
}

/// Returns how many servers there were.
async fn write_all<W: Write + Send + 'static>(place: &Place, mut to: W) -> Result<u64, String> {
    let (mut orders, mut from, mut count) = (Orders::new(place), None, 0);
    loop {
        let (servers, next) = match orders.give(&Order::Export { from }).await? {
            Reply::Exported { servers, next } => (servers, next),
            Reply::Later(reason) => {
                orders.pause(reason).await?;
                continue;
            }
            Reply::Imported(_) => return Err(unexpected()),
        };
        orders.went_on();
        count += servers.len() as u64;
        to = aside(move || write(servers, &mut to).map(|()| to)).await?;
        from = next;
        if from.is_none() {
            return Ok(count);
        }
    }
}

fn write(servers: Vec<Saved>, to: &mut impl Write) -> Result<(), String> {
    let mut lines = Vec::new();
    for server in servers {
        line::write(server, &mut lines)?;
    }
    to.write_all(&lines)
        .and_then(|()| to.flush())
        .map_err(|error| error.to_string())
}

impl Begun {
    fn new(wanted: PathBuf) -> Result<Self, String> {
        if wanted.symlink_metadata().is_ok() {
            return Err(
                "it exists already; name another file, or '-' for standard output".to_owned(),
            );
        }
        // Only its owner can read it.
        let file = tempfile::Builder::new()
            .prefix("export.")
            .suffix(".part")
            .tempfile_in(folder(&wanted));
        let file = file.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => "its folder does not exist".to_owned(),
            kind => format!("its folder takes no file: {kind}"),
        })?;
        Ok(Self { file, wanted })
    }

    fn finish(self) -> io::Result<()> {
        self.file.as_file().sync_all()?;
        self.file.persist_noclobber(&self.wanted)?;
        // Some file systems cannot sync a folder. The file is whole there, too.
        let _ = File::open(folder(&self.wanted)).and_then(|folder| folder.sync_all());
        Ok(())
    }
}

fn folder(file: &Path) -> &Path {
    let folder = file.parent().filter(|it| !it.as_os_str().is_empty());
    folder.unwrap_or(Path::new("."))
}
