//! The tools that need no node: `help`, `completions`, `replay`, `--print-openapi`,
//! `--print-typescript` and `--export-stores`.

use std::io::{self, Write};
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use crate::crash_file::CrashFile;
use anyhow::Result;
use clap_complete::Shell;
use futures_util::FutureExt;

use crate::app::builder::App;
use crate::app::options::admin::with_nouns;
use crate::app::options::parser::CommandLine;
use crate::app::options::usage;
use crate::backup::export::stores;
use crate::node::admin::error::AdminError;
use crate::node::admin::language::vocabulary::Vocabulary;
use crate::node::admin::text::output::{print_error, print_result, unless_closed};

/// Explains the options.
pub(crate) fn help(line: &CommandLine) -> ExitCode {
    exit_code(
        line.definition
            .clone()
            .print_long_help()
            .or_else(unless_closed),
    )
}

/// Runs `help TOOL`, for a command that only the command line has.
pub(crate) fn help_on_tool(name: &str, line: &CommandLine) -> ExitCode {
    let mut definition = line.definition.clone();
    let tool = definition.find_subcommand_mut(name);
    let printed = tool.map_or(Ok(()), clap::Command::print_long_help);
    exit_code(printed.or_else(unless_closed))
}

/// Runs `help TOPIC`, which also knows the commands of the application.
pub(crate) fn help_on(topic: &str, app: Result<App>) -> ExitCode {
    let built_in = Vocabulary::default();
    let vocabulary = app
        .as_ref()
        .map_or(&built_in, |app| &app.dispatcher.vocabulary);
    match vocabulary.help(topic) {
        Ok(lines) => exit_code(print_result(&lines)),
        Err(why) if app.is_ok() => refuse(why),
        Err(why) => refuse(format!(
            "{why}; the application could not be set up, so only its shell knows its own commands"
        )),
    }
}

/// Prints the completion script for a shell of the system.
pub(crate) fn completions(shell: Shell, line: &CommandLine) -> ExitCode {
    let mut script = Vec::new();
    let mut definition = with_nouns(line.definition.clone());
    clap_complete::generate(shell, &mut definition, usage::short_program(), &mut script);
    exit_code(io::stdout().write_all(&script).or_else(unless_closed))
}

/// Prints the OpenAPI document or the TypeScript client of the typed API.
pub(crate) fn print_api(app: App) -> ExitCode {
    match app.printed_api {
        Some(document) => exit_code(print_result(&[document])),
        None => failed(
            "this program has no schemas to print; enable the feature `openapi`, and pass a `TypedApi` to `App::routes_with_api`",
        ),
    }
}

/// Reproduces a crash with the actor type that the file names.
pub(crate) async fn replay(file: &Path, app: App) -> ExitCode {
    let name = match CrashFile::read(file) {
        Ok(crash) => crash.actor_type,
        Err(why) => return failed(why),
    };
    let types = Vec::from_iter(app.registered.iter().map(|(it, _)| it));
    let Some(actors) = types.iter().find(|it| it.name() == name) else {
        let known = Vec::from_iter(types.iter().map(|it| it.name())).join("' or '");
        return failed(format!(
            "this is a crash of '{name}', not of '{known}'; replay it with the binary that hosts that type"
        ));
    };
    match AssertUnwindSafe(actors.replay(file)).catch_unwind().await {
        Ok(Ok(())) => exit_code(print_result(&[format!(
            "no crash: the {name} has answered"
        )])),
        Ok(Err(error)) => failed(error),
        // The panic message has already shown the cause and its location.
        Err(_) => ExitCode::FAILURE,
    }
}

/// Exports the stores of stopped nodes.
pub(crate) fn export_stores(paths: &[PathBuf]) -> ExitCode {
    exit_code(stores::export_stores(paths))
}

/// Reports the error of a tool, if it has one.
pub(super) fn exit_code(result: Result<(), String>) -> ExitCode {
    result.map_or_else(failed, |()| ExitCode::SUCCESS)
}

pub(super) fn refuse(why: impl ToString) -> ExitCode {
    print_error(&AdminError::new(why).line());
    ExitCode::from(usage::BAD_ARGUMENTS)
}

pub(super) fn failed(why: impl ToString) -> ExitCode {
    print_error(&AdminError::new(why).line());
    ExitCode::FAILURE
}
