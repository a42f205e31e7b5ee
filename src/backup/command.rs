//! Runs a `backup` command. `node/admin/commands/backup.rs` has the definitions. All checks of the
//! arguments come before the first access to a node or the repository.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::client::BackupClient;
use super::create::{self, FirstPoint};
use super::offline::{self, ExportOptions};
use super::repository::{
    PointChoice, Repository, RetentionChange, end_transfers, parse_hex, time_of_id,
};
use super::restore::{self, NewerActors, RestoreOptions, RestoreScope};
use super::selection::ActorSelection;
use super::{expiry, time};
use crate::host::signals::Signals;
use crate::node::admin::commands::backup::{
    BackupCommand, KeepArguments, PointName, RecoverArguments, RestoreArguments,
};
use crate::node::admin::finder::NodeFinder;
use crate::node::admin::requests::backup::BackupRequest;
use crate::node::admin::text::output::print_result;
use crate::util::blocking::run_blocking;

/// Runs a command. The outer error describes a bad argument, and the inner one a failure.
pub(crate) async fn run(
    command: &BackupCommand,
    finder: &NodeFinder<'_>,
) -> Result<Result<(), String>, String> {
    let client = BackupClient::connect(finder);
    let (point, options) = match command.clone() {
        BackupCommand::Create(arguments) => {
            let repository = Repository::new(&arguments.repository.location)?;
            let first = FirstPoint {
                is_full: arguments.is_full,
                begins_anew: arguments.begins_anew,
                retention: retention_change(&arguments.keep),
            };
            return Ok(create::run(finder, repository, arguments.every, first).await);
        }
        BackupCommand::List { repository, format } => {
            let repository = Repository::new(&repository.location)?;
            return Ok(blocking(move || offline::list(&repository, format)).await);
        }
        BackupCommand::Verify { point, checks_all } => {
            let (repository, choice) = locate(&point)?;
            if checks_all {
                return Ok(blocking(move || offline::verify_all(&repository)).await);
            }
            return Ok(blocking(move || offline::verify(&repository, &choice)).await);
        }
        BackupCommand::Export {
            point,
            file,
            writes_rows,
            selection,
        } => {
            let (repository, choice) = locate(&point)?;
            let selection = ActorSelection::parse(&selection)?;
            let options = ExportOptions {
                file,
                selection,
                writes_rows,
            };
            return Ok(until_signal(offline::export(repository, choice, options)).await);
        }
        BackupCommand::Expire {
            repository,
            keep,
            is_dry_run,
        } => {
            let (repository, change) = (
                Repository::new(&repository.location)?,
                retention_change(&keep),
            );
            return Ok(blocking(move || expiry::run(repository, change, is_dry_run)).await);
        }
        BackupCommand::Forget { repository } => {
            return Ok(async { forget(&client.await?, repository).await }.await);
        }
        BackupCommand::Abort => return Ok(async { restore::abort(&client.await?).await }.await),
        BackupCommand::Restore(arguments) => {
            (arguments.point.clone(), restore_options(&arguments)?)
        }
        BackupCommand::Recover(arguments) => {
            (arguments.point.clone(), recovery_options(&arguments)?)
        }
    };
    let (repository, choice) = locate(&point)?;
    Ok(async { restore::run(&client.await?, repository, choice, options).await }.await)
}

async fn blocking(
    work: impl FnOnce() -> Result<(), String> + Send + 'static,
) -> Result<(), String> {
    until_signal(async { run_blocking(work).await }).await
}

/// At a signal, this drops the work, and exits without leaving a process or a file of rclone.
async fn until_signal(work: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    let mut signals = Signals::new().map_err(|error| format!("cannot handle signals: {error}"))?;
    let signal = tokio::select! {
        result = work => return result,
        signal = signals.any() => signal,
    };
    end_transfers();
    std::process::exit(signal.code())
}

async fn forget(client: &BackupClient, name: String) -> Result<(), String> {
    // The cluster knows a directory by its absolute path.
    let repository = Repository::new(&name)
        .ok()
        .filter(|_| parse_hex(&name).is_none());
    let name = repository.map_or(name, |repository| repository.to_string());
    client.request(BackupRequest::Forget(name)).await?;
    print_result(&["forgotten, until a command writes to it again; its files stay".to_owned()])
}

fn locate(name: &PointName) -> Result<(Repository, PointChoice), String> {
    let choice = match (&name.at, &name.point) {
        (Some(time), _) => point_at(time)?,
        (None, Some(id)) => PointChoice::Id(id.clone()),
        (None, None) => PointChoice::Latest,
    };
    Ok((Repository::new(&name.repository.location)?, choice))
}

fn point_at(text: &str) -> Result<PointChoice, String> {
    let now = Timestamp::now();
    if time_of_id(text).is_some() {
        return Ok(PointChoice::Id(text.to_owned()));
    }
    let time = time::parse(text, &TimeZone::system()).ok_or_else(|| {
        format!(
            "--at needs a date, a time and an offset (Z for UTC, or such as +01:00), as in \
             {now:.0}; of the names of zones, only UTC and that of this machine count"
        )
    })?;
    if time > now {
        return Err(format!(
            "--at {text} is in the future, since it is {now:.0} now; check the offset, or omit \
             --at for the newest point"
        ));
    }
    let time_ms = time.as_millisecond().max(0) as u64;
    let is_of_id = !text.contains(['-', ':']);
    Ok(if is_of_id {
        PointChoice::Begun(time_ms)
    } else {
        PointChoice::At(time_ms)
    })
}

fn retention_change(keep: &KeepArguments) -> RetentionChange {
    RetentionChange {
        minutes: keep.keep_minutes,
        hours: keep.keep_hours,
        days: keep.keep_days,
    }
}

fn restore_options(arguments: &RestoreArguments) -> Result<RestoreOptions, String> {
    let selection = ActorSelection::parse(&arguments.selection)?;
    let scope = selection.map_or(RestoreScope::Whole, RestoreScope::Partial);
    let newer = match (arguments.removes_newer, arguments.keeps_newer) {
        (false, false) => None,
        _ if !scope.is_range() => {
            return Err("--remove-newer and --keep-newer need --tenant or --prefix".to_owned());
        }
        (true, _) => Some(NewerActors::Remove),
        (false, true) => Some(NewerActors::Keep),
    };
    Ok(RestoreOptions {
        scope,
        replaces: arguments.replaces,
        newer,
        from_cluster: arguments.safety.from_cluster,
        is_dry_run: arguments.is_dry_run,
        allows_unreadable: arguments.safety.allows_unreadable,
    })
}

fn recovery_options(arguments: &RecoverArguments) -> Result<RestoreOptions, &'static str> {
    let scope = if arguments.is_whole {
        RestoreScope::RecoverWhole
    } else if arguments.merges {
        RestoreScope::RecoverMerge
    } else {
        return Err(
            "add --whole to return all actors to the point, with sends exactly once, or --merge \
             to keep newer surviving states, which can lose or repeat sends",
        );
    };
    Ok(RestoreOptions {
        scope,
        replaces: true,
        newer: None,
        from_cluster: arguments.safety.from_cluster,
        is_dry_run: false,
        allows_unreadable: arguments.safety.allows_unreadable,
    })
}
