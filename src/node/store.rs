//! Opens the store of a starting node, and turns each failure into an error with advice.

use std::path::Path;

use crate::error::StartError;
use crate::log::warn;
use crate::protocol::durability::StoreInfo;
use crate::protocol::types::NodeName;
use crate::runtime::disk_writer::log_damage;
use crate::runtime::events::cluster_log::TARGET;
use crate::storage::{Contents, Error, Limit, RESCUE, Store, StoreDir, listed, store_of_old_name};

/// The builder's disk options.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskOptions {
    pub(super) is_on: bool,
    pub(super) limit: Limit,
    /// For tests: whether the end of the node discards everything that was not fsynced.
    pub(super) simulates_power_losses: bool,
}

/// What the node does with the records that it finds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OpenMode {
    /// The node brings the records to its cluster, which has other copies.
    Member,
    /// The node sets the records aside, and starts empty.
    Fresh,
    /// The node has the only copy.
    Solo,
}

impl Default for DiskOptions {
    fn default() -> Self {
        Self {
            is_on: false,
            limit: Limit::DEFAULT,
            simulates_power_losses: false,
        }
    }
}

impl DiskOptions {
    /// Opens the store of `node` in the data directory, if the node has a disk. This blocks until
    /// all files are verified.
    pub(super) fn open(
        self,
        data: &Path,
        node: &NodeName,
        mode: OpenMode,
    ) -> Result<Option<(Store, StoreInfo)>, StartError> {
        if !self.is_on {
            return Ok(None);
        }
        if self.limit.0 < Limit::MIN.0 {
            return Err(StartError::Other(format!(
                "the records on disk need at least {} bytes; give more (NodeBuilder::disk_max, --disk-max)",
                Limit::MIN.0
            )));
        }
        if mode == OpenMode::Member
            && let Some(old) = store_of_old_name(data, node)
        {
            return Err(renamed(&old, &data.join(format!("{}.disk", node.short()))));
        }
        let place = match mode {
            OpenMode::Solo => StoreDir::take_first(data, node),
            OpenMode::Member | OpenMode::Fresh => StoreDir::take(data, node),
        };
        let mut store = Store::new(place.map_err(refused)?, self.limit);
        if self.simulates_power_losses {
            store.simulate_power_losses();
        }
        let mut contents = store.open().map_err(refused)?;
        if mode == OpenMode::Solo
            && contents.found.is_damaged
            && let Some(damage) = contents.damage.first()
        {
            let dir = store.store_dir().dir().display();
            return Err(StartError::Other(format!(
                "{damage}; nothing was changed; put a copy of {dir} in its place, or save all that is intact: run 'statekeeper --export-stores {dir} > FILE', move {dir} away, start this node, and type 'import FILE'"
            )));
        }
        contents.damage.iter().for_each(|it| log_damage(node, it));
        if mode == OpenMode::Fresh {
            set_aside(&mut store, node)?;
            contents = Contents::default();
        }
        if mode == OpenMode::Solo && contents.found.manifest.members().count() > 1 {
            return Err(StartError::Other(format!(
                "{} belongs to a cluster, and has only some of its actors; start this node without 'solo', or give it another name",
                store.store_dir().dir().display()
            )));
        }
        let store_info = StoreInfo::new(store.store_dir().id(), contents.found);
        Ok(Some((store, store_info)))
    }
}

fn set_aside(store: &mut Store, node: &NodeName) -> Result<(), StartError> {
    let aside = store.set_aside().map_err(refused)?;
    if !aside.is_empty() {
        let aside = listed(&aside);
        warn!(target: TARGET, %node, "this node begins anew: the records are set aside in {aside}, and this node starts with an empty store; to get them back, stop it and run {RESCUE}");
    }
    Ok(())
}

/// The error for a node that would start empty in `own`, although it seems to have used the store
/// `old` under another name.
fn renamed(old: &Path, own: &Path) -> StartError {
    let mv = |from: &Path, to: &Path| format!("mv {} {}", for_shell(from), for_shell(to));
    // If the target exists, `mv` would move the old directory into it.
    let command = match own.exists() {
        true => format!(
            "{} && {}",
            mv(own, &own.with_extension("unused")),
            mv(old, own)
        ),
        false => mv(old, own),
    };
    StartError::Other(format!(
        "this node has no records, but {} beside it has some, and no node uses them; nothing was changed; if the node was renamed, keep its data with '{command}'; to begin empty, move that directory out of the data directory",
        old.display()
    ))
}

/// Escapes a path as one shell word.
fn for_shell(path: &Path) -> String {
    let mut word = String::new();
    for char in path.to_string_lossy().chars() {
        if !char.is_alphanumeric() && !"/._-".contains(char) {
            word.push('\\');
        }
        word.push(char);
    }
    word
}

fn refused(error: Error) -> StartError {
    let advice = match &error {
        Error::Mixed(dir) => &format!(
            "nothing was changed; to restore a backup, empty the directory, then unpack; to go on with the files as they are, remove {}",
            dir.join("records/newest").display()
        ),
        Error::Locked(_) => "stop that node, or give this one another name",
        Error::NewerFormat { .. } => {
            "nothing was changed; start the later release, or name another data directory"
        }
        Error::Io { .. } | Error::Replaced(_) | Error::AtLimit(_) | Error::LowSpace(_) => {
            "let this user read and write there, or name another data directory (--data)"
        }
    };
    StartError::Other(format!("{error}; {advice}"))
}
