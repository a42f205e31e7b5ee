//! Runs a `backup` command. `node/admin/commands/backup.rs` has the definitions. All checks of the
//! arguments come before the first access to a node or the repository.

use jiff::Timestamp;

use super::client::BackupClient;
use super::create::{self, CreateOptions};
use super::offline;
use super::repository::{PointChoice, Repository, RetentionPolicy};
use super::restore::{self, RestoreOptions, RestoreScope};
use crate::node::admin::commands::backup::{
    BackupCommand, CreateArguments, PointName, RecoverArguments, RestoreArguments,
};
use crate::node::admin::finder::NodeFinder;

/// Runs a command. The outer error describes a bad argument, and the inner one a failure.
pub(crate) async fn run(
    command: &BackupCommand,
    finder: &NodeFinder<'_>,
) -> Result<Result<(), String>, String> {
    let client = BackupClient::connect(finder);
    let (point, options) = match command {
        BackupCommand::Create(arguments) => {
            let repository = Repository::new(&arguments.repository.location)?;
            return Ok(create::run(finder, repository, create_options(arguments)).await);
        }
        BackupCommand::List { repository, format } => {
            return Ok(offline::list(
                &Repository::new(&repository.location)?,
                *format,
            ));
        }
        BackupCommand::Verify { point, checks_all } => {
            let (repository, choice) = locate(point)?;
            if *checks_all {
                return Ok(offline::verify_all(&repository));
            }
            return Ok(offline::verify(&repository, &choice));
        }
        BackupCommand::Export { point, file } => {
            let (repository, choice) = locate(point)?;
            return Ok(offline::export(&repository, &choice, file).await);
        }
        BackupCommand::Abort => return Ok(async { restore::abort(&client.await?).await }.await),
        BackupCommand::Restore(arguments) => (&arguments.point, restore_options(arguments)?),
        BackupCommand::Recover(arguments) => (&arguments.point, recovery_options(arguments)?),
    };
    let (repository, choice) = locate(point)?;
    Ok(async { restore::run(&client.await?, repository, choice, options).await }.await)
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
    match text.parse::<Timestamp>() {
        Ok(time) if time > now => Err(format!(
            "--at {text} is in the future, since it is {now:.0} now; check the offset, or omit \
             --at for the newest point"
        )),
        Ok(time) => Ok(PointChoice::At(time.as_millisecond().max(0) as u64)),
        Err(_) => Err(format!(
            "--at needs a date, a time and an offset (Z for UTC, or such as +01:00), as in {now:.0}"
        )),
    }
}

fn create_options(arguments: &CreateArguments) -> CreateOptions {
    let defaults = RetentionPolicy::default();
    let given = arguments
        .keep_minutes
        .or(arguments.keep_hours)
        .or(arguments.keep_days);
    CreateOptions {
        every: arguments.every,
        is_full: arguments.is_full,
        retention: given.map(|_| RetentionPolicy {
            minutes: arguments.keep_minutes.unwrap_or(defaults.minutes),
            hours: arguments.keep_hours.unwrap_or(defaults.hours),
            days: arguments.keep_days.unwrap_or(defaults.days),
        }),
    }
}

fn restore_options(arguments: &RestoreArguments) -> Result<RestoreOptions, &'static str> {
    let RestoreArguments {
        actor_type,
        key,
        prefix,
        ..
    } = arguments.clone();
    let scope = match (actor_type, key, prefix) {
        (None, None, None) => RestoreScope::Whole,
        (Some(actor_type), Some(key), _) => RestoreScope::Actor { actor_type, key },
        (None, Some(_), _) => return Err("--key needs --type"),
        (Some(_), None, None) => {
            return Err("--type needs --key or --prefix; --prefix '' is all its keys");
        }
        (None, None, Some(prefix)) if prefix.is_empty() => {
            return Err("an empty --prefix needs --type; omit both for the whole cluster");
        }
        (actor_type, None, Some(prefix)) => RestoreScope::Prefix { actor_type, prefix },
    };
    Ok(RestoreOptions {
        scope,
        replaces: arguments.replaces,
        is_dry_run: arguments.is_dry_run,
        allows_unreadable: arguments.allows_unreadable,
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
        is_dry_run: false,
        allows_unreadable: arguments.allows_unreadable,
    })
}
