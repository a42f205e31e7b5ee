//! `export` and `import`. The shell carries them out itself, since it has the file: it asks its node for some servers at a time, or
//! gives it some. The file is read and written on other threads, so that a slow one delays no signal. `--export-stores` needs no node.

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
