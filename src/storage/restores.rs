//! Detects mistakes of a manual restore: a backup unpacked over a later store, a store under a
//! node's old name, or a cloned machine image. Nothing here changes a file.
//!
//! Some mistakes cannot be detected. If the stores that ran with an old copy are all lost, no node
//! can tell that it is old. A store also knows only the members that it has seen. So if one of two
//! nodes was replaced while the other was down, the old one alone would serve stale state.

use std::fs;
use std::path::{Path, PathBuf};

use super::dir::modified;
use super::error::Error;
use super::layout::{LABEL, Label, RECORDS, is_locked, old_stores, previous_stores};
use super::newest::{self, Newest};
use super::{files, read};
use crate::protocol::durability::MemberEntry;
use crate::protocol::types::NodeName;

/// A larger store is assumed to have records, without being read.
const SMALL_MAX: u64 = 1 << 20;

/// The `NAME.disk` in `data` that this node seems to have used under another name.
///
/// It must be the only one beside the node's own, have records while the node's own has none, and
/// have had its peers on other machines. Otherwise several nodes may just share the data directory.
pub(crate) fn store_of_old_name(data: &Path, node: &NodeName) -> Option<PathBuf> {
    let own = data.join(format!("{}.disk", node.short()));
    let mut others = disks(data);
    others.retain(|disk| *disk != own);
    let [other] = <[PathBuf; 1]>::try_from(others).ok()?;
    let label = Label::read(&other).ok()??;
    let has_our_name = NodeName::new(&*label.node).short() == node.short();
    if has_our_name || is_locked(&own) || is_locked(&other) || has_records(&own) {
        return None;
    }
    let found = read::all(&other.join(RECORDS), |_| {}).ok()?.1.found;
    let own_id = Label::read(&own).ok()?.map(|label| label.id);
    let is_peer = |entry: &&MemberEntry| entry.store != Some(label.id);
    let peers = Vec::from_iter(found.manifest.members().filter(is_peer));
    let is_this_node = |entry: &&MemberEntry| {
        entry.incarnation.name.short() == node.short() || own_id.is_some() && entry.store == own_id
    };
    let is_apart = !peers.is_empty() && !peers.iter().any(is_this_node);
    (is_apart && has_records(&other)).then_some(other)
}

/// The stores that an empty cluster would leave unused: the old ones in the `NAME.disk` at `own`,
/// and each `NAME.disk` beside it that has records and no running node.
pub(crate) fn unused_stores(own: &Path) -> Vec<PathBuf> {
    let mut unused = own.parent().map(disks).unwrap_or_default();
    unused.retain(|disk| disk != own && !is_locked(disk) && has_records(disk));
    unused.extend(old_stores(own));
    unused
}

/// Checks that no backup was unpacked over a later store in `disk`. Unpacking overwrites `newest`
/// and the label, and leaves the later log files.
pub(super) fn check_unmixed(disk: &Path, label: Option<&Label>) -> Result<(), Error> {
    let dir = disk.join(RECORDS);
    let Some(newest) = Newest::read(&dir)? else {
        return Ok(());
    };
    // The files of an earlier release have no log id, and may follow after a downgrade.
    let store_of = |file: &read::ListedFile| file.head.map(|head| head.store).filter(|id| *id != 0);
    let listed = read::list(&dir)?;
    let mut later = listed.iter().filter(|file| file.number > newest.number);
    let has_later =
        later.any(|it| store_of(it).is_some_and(|id| it.has_frames || id != newest.store));
    // The backup of an earlier release has no `newest`, so only its label gives it away. After a
    // downgrade such a release also writes the label, but only for a node of another name.
    let has_old_label = label.is_some_and(|label| {
        let is_older = || modified(&disk.join(LABEL)) < modified(&dir.join(newest::NAME));
        !label.has_newest && (label.node == newest.node || is_older())
    });
    match has_later || has_old_label && listed.last().and_then(store_of).is_some() {
        true => Err(Error::Mixed(disk.to_owned())),
        false => Ok(()),
    }
}

/// Whether the store in `disk` has no records, and its manifest names no other member. Then nobody
/// waits for its id.
pub(super) fn is_unknown_to_others(disk: &Path, label: &Label) -> bool {
    let is_alone = |(_, contents): (_, read::Contents)| {
        let mut entries = contents.found.manifest.entries.iter();
        // A disk that has refused a checkpoint may have missed the manifest that names the others.
        !contents.found.has_failed_checkpoint && entries.all(|entry| entry.store == Some(label.id))
    };
    !has_records(disk) && read::all(&disk.join(RECORDS), |_| {}).is_ok_and(is_alone)
}

/// Whether the store in `disk` or a previous one may have records. This reads only a small store.
fn has_records(disk: &Path) -> bool {
    let dir = disk.join(RECORDS);
    let len = |number| fs::metadata(files::path(&dir, number)).map_or(0, |it| it.len());
    let numbers = files::numbers(&dir).unwrap_or_default().into_iter();
    let is_empty = |(_, it): (_, read::Contents)| !it.found.has_records && !it.found.is_damaged;
    previous_stores(disk).is_ok_and(|previous| !previous.is_empty())
        || numbers.map(len).sum::<u64>() > SMALL_MAX
        || !read::all(&dir, |_| {}).is_ok_and(is_empty)
}

/// Each `NAME.disk` in `data`, in order.
fn disks(data: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(data).into_iter().flatten().flatten();
    let mut disks = Vec::from_iter(entries.map(|entry| entry.path()));
    disks.retain(|path| path.extension().is_some_and(|it| it == "disk") && path.is_dir());
    disks.sort();
    disks
}
