//! Opens the store of a starting node, and turns each failure into an error with advice.

use std::path::Path;

use crate::config;
use crate::error::StartError;
use crate::log::warn;
use crate::protocol::durability::{StoreInfo, StoreLastWrite};
use crate::protocol::types::NodeName;
use crate::runtime::disk_writer::log_damage;
use crate::runtime::report::cluster_log::TARGET;
use crate::storage::{
    Contents, Damage, Error, Limit, Store, StoreDir, listed, rescue_from_earlier_cluster,
    store_of_old_name,
};
use crate::util::advice::{FREE_DISK_SPACE, for_io_error, move_aside, program, shell_word};

/// The builder's disk options.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskOptions {
    /// Whether the node has a disk. None until the program has said so.
    pub(super) choice: Option<bool>,
    /// None: the default for the memory budget.
    pub(super) limit: Option<Limit>,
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

impl DiskOptions {
    pub(super) fn is_on(self) -> bool {
        self.choice == Some(true)
    }

    /// Opens the store of `node` in the data directory, if the node has a disk. This blocks until
    /// its log is verified. `budget` is the memory budget, if one was set.
    pub(super) fn open(
        self,
        data: &Path,
        node: &NodeName,
        mode: OpenMode,
        budget: Option<u64>,
    ) -> Result<Option<(Store, StoreInfo)>, StartError> {
        if !self.is_on() {
            return Ok(None);
        }
        let default = || Limit::default_for(budget.or_else(config::memory::budget));
        let limit = self.limit.unwrap_or_else(default);
        if limit.0 < Limit::MIN.0 {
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
        let mut store = Store::new(place.map_err(refused)?, limit);
        if self.simulates_power_losses {
            store.simulate_power_losses();
        }
        let mut contents = store.open().map_err(refused)?;
        if mode == OpenMode::Solo
            && contents.found.is_damaged
            && let Some(damage) = contents.damage.first()
        {
            return Err(damaged_solo(damage, store.store_dir().dir()));
        }
        contents.damage.iter().for_each(|it| log_damage(node, it));
        if mode == OpenMode::Fresh {
            set_aside(&mut store, node)?;
            contents = Contents::default();
        }
        if mode == OpenMode::Solo && contents.found.manifest.members().count() > 1 {
            return Err(StartError::Other(format!(
                "{} belongs to a cluster, and has only some of its actors; start this node without 'solo', or give it another name to begin empty",
                store.store_dir().dir().display()
            )));
        }
        let dir = store.store_dir().dir();
        let mut store_info = StoreInfo::new(store.store_dir().id(), contents.found);
        store_info.last_write = contents.written_ms.map(|time_ms| {
            let store = dir.file_name().unwrap_or_default().to_string_lossy().into();
            Box::new(StoreLastWrite { time_ms, store })
        });
        Ok(Some((store, store_info)))
    }
}

fn set_aside(store: &mut Store, node: &NodeName) -> Result<(), StartError> {
    let aside = store.set_aside().map_err(refused)?;
    if !aside.is_empty() {
        let aside = listed(&aside);
        warn!(target: TARGET, %node, "this node begins anew: the records are set aside in {aside}, and this node starts with an empty store; to get them back, {}", rescue_from_earlier_cluster());
    }
    Ok(())
}

/// The error for a solo node whose store in `dir` is damaged. Such a node has no shell.
fn damaged_solo(damage: &Damage, dir: &Path) -> StartError {
    StartError::Other(format!(
        "{damage}; nothing was changed; to save all that is intact, run '{} --export-stores {} > FILE' and '{}', start this node, and pass FILE to Node::import, which imports it and then reports it as incomplete; or put a backup in its place after that mv",
        program(),
        shell_word(dir),
        move_aside(dir)
    ))
}

/// The error for a node that would start empty in `own`, although it seems to have used the store
/// `old` under another name.
fn renamed(old: &Path, own: &Path) -> StartError {
    let mut command = format!("mv {} {}", shell_word(old), shell_word(own));
    // If the target exists, `mv` would move the old directory into it.
    if own.exists() {
        command = format!("{} && {command}", move_aside(own));
    }
    StartError::Other(format!(
        "this node has no records, but {} beside it has some, and no node uses them; nothing was changed; if the node was renamed, keep its data with '{command}'; to begin empty, run '{}'",
        old.display(),
        move_aside(old)
    ))
}

fn refused(error: Error) -> StartError {
    let advice = match &error {
        Error::Mixed(dir) => &format!(
            "nothing was changed; to restore the backup, run '{}', and unpack it again; to go on with the files as they are, run '{}'",
            move_aside(dir),
            move_aside(&dir.join("records/newest"))
        ),
        Error::Locked(_) => "stop that node first; under another name, this one would begin empty",
        Error::NewerFormat { .. } => "nothing was changed; start the later release",
        Error::Io { source, .. } => for_io_error(source),
        Error::LowSpace(_) => FREE_DISK_SPACE,
        Error::Replaced(_) | Error::AtLimit(_) | Error::Interrupted | Error::Unstable => {
            "start this node again"
        }
    };
    StartError::Other(format!("{error}; {advice}"))
}
