//! The rewrites of a store that erasures wait for. `protocol/src/durability/rewrite.rs` has the
//! rule. There are several if erasures have begun on several members.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::watch;

use crate::protocol::durability::Rewrite;

/// The stage of a rewrite, as the writer thread reports it to the erasure.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RewriteProgress {
    /// So many value files are not deleted yet.
    ValueFiles(usize),
    Log,
    /// The current store is done, but a previous store is not deleted yet.
    PreviousStores,
    Done,
}

/// The rewrites in progress.
#[derive(Default)]
pub(super) struct Rewrites(Vec<(Rewrite, watch::Sender<RewriteProgress>)>);

impl Rewrites {
    /// Begins to rewrite the log and these value files.
    pub(super) fn begin(&mut self, files: BTreeSet<u32>, progress: watch::Sender<RewriteProgress>) {
        self.0.push((Rewrite::new(files), progress));
    }

    /// The next value files to clean: those that fit into `bytes_max`, and at least one. A copy
    /// takes space until a compaction has deleted its original, so they take turns.
    pub(super) fn next_files(&self, lens: &BTreeMap<u32, u64>, bytes_max: u64) -> BTreeSet<u32> {
        let all = BTreeSet::from_iter(self.0.iter().flat_map(|(rewrite, _)| rewrite.files()));
        let mut next = BTreeSet::new();
        let mut bytes = 0;
        for file in all {
            bytes += lens.get(file).unwrap_or(&0);
            if bytes > bytes_max && !next.is_empty() {
                break;
            }
            next.insert(*file);
        }
        next
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn want_compaction(&self) -> bool {
        self.0.iter().any(|(rewrite, _)| rewrite.wants_compaction())
    }

    pub(super) fn for_each(&mut self, change: impl Fn(&mut Rewrite)) {
        self.0.iter_mut().for_each(|(rewrite, _)| change(rewrite));
    }

    /// Reports the progress. Drops the rewrites that are done, or that nobody waits for.
    pub(super) fn report(&mut self, has_previous_stores: impl Fn() -> bool) {
        self.0.retain(|(rewrite, progress_tx)| {
            let progress = match rewrite.files().len() {
                0 if !rewrite.is_done() => RewriteProgress::Log,
                0 if has_previous_stores() => RewriteProgress::PreviousStores,
                0 => RewriteProgress::Done,
                count => RewriteProgress::ValueFiles(count),
            };
            progress_tx.send(progress).is_ok() && !matches!(progress, RewriteProgress::Done)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_as_many_files_are_copied_as_the_disk_has_space_for() {
        let mut rewrites = Rewrites::default();
        rewrites.begin([2, 3, 4].into(), watch::Sender::new(RewriteProgress::Log));
        let lens = BTreeMap::from_iter((1..=5).map(|file| (file, 100)));
        let next = |bytes_max| Vec::from_iter(rewrites.next_files(&lens, bytes_max));
        assert_eq!([0, 299, 900].map(next), [&[2][..], &[2, 3], &[2, 3, 4]]);
    }
}
