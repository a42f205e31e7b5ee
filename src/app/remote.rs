//! The tools that ask one running node: `--remsh` and the two-word commands. Only
//! `backup create --every` ever continues on another node.

use std::process::ExitCode;

use anyhow::{Context, Result};

use crate::app::backup;
use crate::app::finder::{NodeFinder, find_named};
use crate::app::language::builtin::BACKUP;
use crate::app::language::verb::CommandScope;
use crate::app::language::vocabulary::Vocabulary;
use crate::app::log::Log;
use crate::app::options::Options;
use crate::app::options::admin::AdminCommand;
use crate::app::process::signals::Signals;
use crate::app::shell;
use crate::app::subcommands::{explain, failed, refuse};
use crate::app::target::ShellTarget;

/// Runs a shell, or one command, against a running node. Returns whether it succeeded.
pub(crate) async fn attach(name: &str, options: &Options, log: &Log) -> Result<bool> {
    let place = ShellTarget::Remote(find_named(name, options).await?);
    if let Some(line) = &options.eval {
        return Ok(!shell::run_one(&place, line).await);
    }
    let mut signals = Signals::new().context("cannot install signal handlers")?;
    let ended = shell::run(&place, log, &mut signals, options.concurrent).await?;
    Ok(!ended.failed)
}

/// Runs a two-word command.
pub(crate) async fn run(command: &AdminCommand, options: &Options) -> ExitCode {
    let vocabulary = Vocabulary::built_in();
    let verb = match vocabulary.named(&command.name) {
        Some(verb) if !command.asks_for_help() => verb,
        _ => return explain(&command.name, vocabulary),
    };
    let line = verb.line(&command.arguments);
    let parsed = match vocabulary.parse(&line) {
        Ok(parsed) => parsed.expect("the line begins with a command"),
        Err(why) => return refuse(&why),
    };
    let scope = match verb.scope {
        CommandScope::NamedOrAskedNode if !parsed.words.is_empty() => CommandScope::Cluster,
        scope => scope,
    };
    let finder = NodeFinder {
        name: command.node.as_deref(),
        verb,
        scope,
        options,
    };
    if verb.noun() == Some(BACKUP) {
        return backup::command::run(&parsed, &finder).await;
    }
    match finder.find().await {
        Ok(node) => u8::from(shell::run_one(&ShellTarget::Remote(node), &line).await).into(),
        Err(why) => failed(&why),
    }
}
