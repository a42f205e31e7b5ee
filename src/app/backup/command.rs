//! Checks the arguments of a `backup` command, and runs it. All checks come before the first
//! access to a node or the repository.

use std::process::ExitCode;
use std::time::Duration;

use jiff::Timestamp;

use super::client::BackupClient;
use super::create::{self, CreateOptions};
use super::offline;
use super::repository::{PointChoice, Repository, RetentionPolicy};
use super::restore::{self, RestoreOptions, RestoreScope};
use crate::app::finder::NodeFinder;
use crate::app::language::builtin::{ALLOW_UNREADABLE, REPLACE};
use crate::app::language::command::ShellCommand;
use crate::app::shell::views::ViewFormat;
use crate::app::subcommands::{failed, refuse};

/// The pairs of options that exclude each other.
const CONFLICTS: [[&str; 2]; 5] = [
    ["--at", "--point"],
    ["--at", "--all"],
    ["--point", "--all"],
    ["--key", "--prefix"],
    ["--whole", "--merge"],
];

/// Runs a `backup` command of the command line.
pub(in crate::app) async fn run(command: &ShellCommand, finder: &NodeFinder<'_>) -> ExitCode {
    match check_and_run(command, finder).await {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(reason)) => failed(&reason),
        Err(reason) => refuse(&format!("nothing was done: {reason}")),
    }
}

/// The outer error describes a bad argument.
async fn check_and_run(
    command: &ShellCommand,
    finder: &NodeFinder<'_>,
) -> Result<Result<(), String>, String> {
    let has = |option: &str| command.option(option).is_some();
    if let Some([one, other]) = CONFLICTS.iter().find(|[one, other]| has(one) && has(other)) {
        return Err(format!("give either {one} or {other}, not both"));
    }
    let arguments = command.arguments();
    let repository = || Repository::new(arguments[0]);
    let choice = point_choice(command)?;
    let client = BackupClient::connect(finder);
    Ok(match finder.verb.action() {
        "create" => create::run(finder, repository()?, create_options(command)?).await,
        "list" => offline::list(&repository()?, ViewFormat::of(command)),
        "verify" if has("--all") => offline::verify_all(&repository()?),
        "verify" => offline::verify(&repository()?, &choice),
        "export" => offline::export(&repository()?, &choice, arguments[1]).await,
        "abort" => async { restore::abort(&client.await?).await }.await,
        action => {
            let repository = repository()?;
            let options = RestoreOptions {
                scope: match action {
                    "recover" => recovery_scope(command)?,
                    _ => restore_scope(command)?,
                },
                replaces: action == "recover" || has(REPLACE),
                is_dry_run: has("--dry-run"),
                allows_unreadable: has(ALLOW_UNREADABLE),
            };
            async { restore::run(&client.await?, repository, choice, options).await }.await
        }
    })
}

fn point_choice(command: &ShellCommand) -> Result<PointChoice, String> {
    let Some(text) = command.option("--at") else {
        let id = command.option("--point").map(str::to_owned);
        return Ok(id.map_or(PointChoice::Latest, PointChoice::Id));
    };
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

fn create_options(command: &ShellCommand) -> Result<CreateOptions, String> {
    let every = command.option("--every");
    let every =
        every.map(|text| crate::util::duration::parse_duration(text, Duration::from_secs(1)));
    let every = every.transpose()?;
    if every == Some(Duration::ZERO) {
        return Err("--every needs an interval, such as 1m; omit it for one point".to_owned());
    }
    // The parser has checked that each value is a number, so only one that is too large fails.
    let count = |option| Some(command.option(option)?.parse().unwrap_or(u32::MAX));
    let minutes = count("--keep-minutes");
    let hours = count("--keep-hours");
    let days = count("--keep-days");
    if days == Some(0) {
        return Err("--keep-days must be at least 1; 0 does not mean for ever".to_owned());
    }
    let defaults = RetentionPolicy::default();
    Ok(CreateOptions {
        every,
        is_full: command.option("--full").is_some(),
        retention: minutes.or(hours).or(days).map(|_| RetentionPolicy {
            minutes: minutes.unwrap_or(defaults.minutes),
            hours: hours.unwrap_or(defaults.hours),
            days: days.unwrap_or(defaults.days),
        }),
    })
}

fn restore_scope(command: &ShellCommand) -> Result<RestoreScope, &'static str> {
    let value = |option| command.option(option).map(str::to_owned);
    match (value("--type"), value("--key"), value("--prefix")) {
        (None, None, None) => Ok(RestoreScope::Whole),
        (Some(actor_type), Some(key), _) => Ok(RestoreScope::Actor { actor_type, key }),
        (None, Some(_), _) => Err("--key needs --type"),
        (Some(_), None, None) => Err("--type needs --key or --prefix; --prefix '' is all its keys"),
        (None, None, Some(prefix)) if prefix.is_empty() => {
            Err("an empty --prefix needs --type; omit both for the whole cluster")
        }
        (actor_type, None, Some(prefix)) => Ok(RestoreScope::Prefix { actor_type, prefix }),
    }
}

fn recovery_scope(command: &ShellCommand) -> Result<RestoreScope, &'static str> {
    match (command.option("--whole"), command.option("--merge")) {
        (Some(_), _) => Ok(RestoreScope::RecoverWhole),
        (_, Some(_)) => Ok(RestoreScope::RecoverMerge),
        (None, None) => Err(
            "add --whole to return all actors to the point, with sends exactly once, or --merge \
             to keep newer surviving states, which can lose or repeat sends",
        ),
    }
}
