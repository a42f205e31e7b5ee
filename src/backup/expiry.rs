//! `backup expire`, and the lines with which a command reports a retention and each expiry.

use super::repository::{
    NO_POINT, PointManifest, Repository, RepositoryWriter, RetentionChange, format_time,
};
use crate::node::admin::text::output::{print, print_error, print_result};
use crate::util::clock::now_ms;

/// Expires the points of all clusters, and stores the retention.
pub(super) fn run(
    repository: Repository,
    change: RetentionChange,
    is_dry_run: bool,
) -> Result<(), String> {
    let mut writer = RepositoryWriter::new(repository);
    writer.open(None)?;
    let catalog = writer.catalog();
    if catalog.points.is_empty() {
        return Err(NO_POINT.to_owned());
    }
    if is_dry_run {
        let policy = writer.change_retention(change);
        print_error(&format!("dry run, which changes nothing: {policy}"));
        let clusters = catalog.clusters().into_iter();
        let points = clusters.flat_map(|cluster| policy.expired(&catalog, cluster));
        let lines: Vec<String> = points
            .map(|point| format!("would expire {}", label(point)))
            .collect();
        return print_result(&lines);
    }
    let notice = change_retention(&mut writer, change);
    let mut count = 0;
    for cluster in catalog.clusters() {
        writer.expire(cluster, now_ms(), &mut |point| {
            count += 1;
            print_expiry(point);
        })?;
    }
    // The expiry comes first, since a full repository would refuse this write.
    writer
        .announce()
        .map_err(|reason| format!("the retention is not stored: {reason}"))?;
    notice.inspect(|notice| print_error(notice));
    print_error(&format!(
        "{count} of {} points have expired",
        catalog.points.len()
    ));
    Ok(())
}

/// Changes the retention of a writer. Returns the line to print once that is stored, unless the
/// repository has it already.
pub(super) fn change_retention(
    writer: &mut RepositoryWriter,
    change: RetentionChange,
) -> Option<String> {
    let policy = writer.change_retention(change);
    match writer.stored_retention() {
        Some(stored) if stored == policy => None,
        Some(stored) => Some(format!(
            "the retention is now {policy}, in place of {stored}"
        )),
        None => Some(format!("the retention is now {policy}")),
    }
}

pub(super) fn print_expiry(point: &PointManifest) {
    // A service goes on when the reader of its output is gone.
    let _ = print(&[format!("expired {}", label(point))]);
}

fn label(point: &PointManifest) -> String {
    format!("{} of {}", point.id, format_time(point.time_ms))
}
