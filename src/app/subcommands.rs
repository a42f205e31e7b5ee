//! The tools that need no node: `help`, `completions`, `replay`, `--print-openapi` and
//! `--export-stores`.

use std::io::{self, Write};
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use crate::crash_file::CrashFile;
use anyhow::Result;
use clap_complete::Shell;
use futures_util::FutureExt;

use crate::app::builder::App;
use crate::app::export::stores;
use crate::app::language::render;
use crate::app::language::vocabulary::Vocabulary;
use crate::app::options::admin::with_completions;
use crate::app::options::parser::CommandLine;
use crate::app::options::usage;
use crate::app::shell::{self, print_error};

/// Explains the options.
pub(crate) fn help(line: &CommandLine) -> ExitCode {
    // This fails if the reader closes the pipe early, as `head` does.
    let _ = line.definition.clone().print_long_help();
    ExitCode::SUCCESS
}

/// Runs `help TOPIC`, which also knows the commands of the application.
pub(crate) fn help_on(topic: &str, app: Result<App>) -> ExitCode {
    if let Ok(app) = app {
        return explain(topic, &app.interpreter.vocabulary());
    }
    let code = explain(topic, Vocabulary::built_in());
    if code != ExitCode::SUCCESS {
        print_error(
            "the application could not be set up; 'help' in its shell also lists its own commands",
        );
    }
    code
}

/// Explains a command, or lists those of a noun. Refuses any other topic.
pub(super) fn explain(topic: &str, vocabulary: &Vocabulary) -> ExitCode {
    let words = Vec::from_iter(topic.split(' '));
    let has_noun = !vocabulary.of_noun(words[0]).is_empty();
    let Some(mut help) = render::help_about(vocabulary, topic) else {
        if has_noun {
            return refuse(&vocabulary.unknown(&words));
        }
        let commands = Vec::from_iter(vocabulary.documented().map(|verb| verb.name)).join(", ");
        return refuse(&format!(
            "no command of the shell has that name; there are: {commands}"
        ));
    };
    help.extend(has_noun.then(|| format!("\n{}", usage::ADMIN_OPTIONS)));
    // This fails if the reader closes the pipe early.
    let _ = shell::print(&help);
    ExitCode::SUCCESS
}

/// Prints the completion script for a shell of the system.
pub(crate) fn completions(shell: Shell, line: &CommandLine) -> ExitCode {
    let mut script = Vec::new();
    let mut definition = with_completions(line.definition.clone());
    clap_complete::generate(shell, &mut definition, usage::short_program(), &mut script);
    // This fails if the reader closes the pipe early.
    let _ = io::stdout().write_all(&script);
    ExitCode::SUCCESS
}

/// Prints the OpenAPI document of the typed API.
pub(crate) fn openapi(app: App) -> ExitCode {
    let Some(document) = app.openapi else {
        return failed(
            &"this program has no OpenAPI document; enable the feature `openapi`, and pass a `TypedApi` to `App::routes_with_api`",
        );
    };
    match writeln!(io::stdout(), "{document}") {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failed(&format!("cannot write the document: {error}")),
    }
}

/// Reproduces a crash with the actor type that the file names.
pub(crate) async fn replay(file: &Path, app: App) -> ExitCode {
    let name = match CrashFile::read(file) {
        Ok(crash) => crash.actor_type,
        Err(why) => return failed(&why),
    };
    let types = Vec::from_iter(app.registered.iter().map(|(it, _)| it));
    let Some(actors) = types.iter().find(|it| it.name() == name) else {
        let known = Vec::from_iter(types.iter().map(|it| it.name())).join("' or '");
        return failed(&format!(
            "this is a crash of '{name}', not of '{known}'; replay it with the binary that hosts that type"
        ));
    };
    match AssertUnwindSafe(actors.replay(file)).catch_unwind().await {
        Ok(Ok(())) => {
            let _ = shell::print(&[format!("no crash: the {name} has answered")]);
            ExitCode::SUCCESS
        }
        Ok(Err(error)) => failed(&error),
        // The panic message has already shown the cause and its location.
        Err(_) => ExitCode::FAILURE,
    }
}

/// Exports the stores of stopped nodes.
pub(crate) fn export_stores(paths: &[PathBuf]) -> ExitCode {
    stores::export_stores(paths).map_or_else(|why| failed(&why), |()| ExitCode::SUCCESS)
}

pub(super) fn refuse(why: &impl ToString) -> ExitCode {
    print_error(&render::error(why));
    ExitCode::from(usage::BAD_ARGUMENTS)
}

pub(super) fn failed(why: &impl ToString) -> ExitCode {
    print_error(&render::error(why));
    ExitCode::FAILURE
}
