//! The tools that ask one running node: `--remsh` and the two-word commands. Only
//! `backup create --every` ever continues on another node.

use std::process::ExitCode;

use anyhow::{Context, Result};

use crate::app::log::Log;
use crate::app::options::Options;
use crate::app::options::admin::AdminCommand;
use crate::app::shell;
use crate::app::subcommands::{exit_code, failed, refuse};
use crate::backup;
use crate::host::signals::Signals;
use crate::node::admin::commands::Command;
use crate::node::admin::finder::{NodeFinder, find_named};
use crate::node::admin::target::ShellTarget;

/// Runs a shell, or one command, against a running node. Returns whether it succeeded.
pub(crate) async fn attach(name: &str, options: &Options, log: &Log) -> Result<bool> {
    let target = ShellTarget::Remote(find_named(name, options.node.data.as_deref()).await?);
    if let Some(line) = &options.eval {
        return Ok(shell::run_one(&target, line, None).await);
    }
    let mut signals = Signals::new().context("cannot install signal handlers")?;
    let ended = shell::run(&target, log, &mut signals, options.concurrent).await?;
    Ok(!ended.failed)
}

/// Runs a two-word command.
pub(crate) async fn run(given: &AdminCommand, options: &Options) -> ExitCode {
    let finder = NodeFinder {
        name: given.node.as_deref(),
        data: options.node.data.as_deref(),
        reach: given.command.reach(),
    };
    if let Command::Backup(command) = &given.command {
        return match backup::command::run(command, &finder).await {
            Ok(result) => exit_code(result),
            Err(reason) => refuse(format!("nothing was done: {reason}")),
        };
    }
    let target = match finder.find().await {
        Ok(node) => ShellTarget::Remote(node),
        Err(why) => return failed(why),
    };
    let has_succeeded = shell::run_one(&target, &given.line, Some(given.command.clone())).await;
    ExitCode::from(u8::from(!has_succeeded))
}
