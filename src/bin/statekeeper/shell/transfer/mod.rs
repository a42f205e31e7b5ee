//! The commands `export` and `import`, for backup and restore. The shell runs them itself, because
//! it has the file: it fetches actors from its node, or sends them, a page at a time. File I/O runs
//! on other threads, so that a slow file delays no signal. `--export-stores` needs no node.

mod export;
mod files;
mod import;
mod line;
mod marks;
mod orders;
mod output;
mod stores;

pub(crate) use export::export;
pub(crate) use import::import;
pub(crate) use stores::export_stores;
