//! The shell (REPL): reads commands, executes them on the node, and prints the results.
//!
//! ```text
//!   terminal ── Editor (a thread) ──┐
//!                                   ├─► run ── the node ──► standard output
//!   anything else ── lines (thread)─┘                       (errors of scripts: standard error)
//! ```
//!
//! | file | job |
//! | --- | --- |
//! | `editor.rs` | line editing in a terminal |
//! | `input.rs` | reads a script from standard input |
//! | `execute.rs` | executes a command, on the node's side |
//! | `compat.rs` | falls back to the alias of a command |
//! | `output.rs` | prints results, errors and warnings |
//! | `views/` | the commands that show the whole cluster |
//! | `files.rs` | `export` and `import`, whose file is on the shell's side |

mod compat;
pub(crate) mod editor;
pub(crate) mod execute;
mod files;
mod input;
mod output;
mod screen;
pub(crate) mod views;

use std::fs::{self, File};
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;

use crate::admin::{Answer, Question};
use crate::export::FOR_THE_SHELL;
use anyhow::Result;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::RwLock;

pub(crate) use self::output::{print, print_answer, print_error, warn};
use crate::app::language::builtin::STOP_WARNING;
use crate::app::language::command::{ParseError, ShellCommand};
use crate::app::language::pasted::is_blank;
use crate::app::language::render;
use crate::app::language::vocabulary::Vocabulary;
use crate::app::log::Log;
use crate::app::process::job;
use crate::app::process::signals::{Received, Signals};
use crate::app::shell::editor::Editor;
use crate::app::shell::input::{Input, lines};
use crate::app::target::ShellTarget;

/// The text for a user who has stopped waiting for an answer.
const INTERRUPTED: &str = "no longer waited for: the outcome is unknown; 'actor show' tells more";
/// The concurrency limit of `--concurrent`.
const IN_FLIGHT_MAX: usize = 64;

/// Each `stop_all` holds this until it has its answer. A process has one shell.
static STOP_ALL: RwLock<()> = RwLock::const_new(());

/// How the shell ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ShellExit {
    /// Whether a command asked for the exit, and expects a result.
    pub(crate) asked: bool,
    /// Whether the command was `leave`: this node will not be restarted.
    pub(crate) for_good: bool,
    /// Whether a line of a script failed, or an answer could not be written.
    pub(crate) failed: bool,
}

impl ShellExit {
    /// The input has ended, a signal arrived, the node has stopped, or the output is closed.
    pub(crate) const SILENT: Self = Self {
        asked: false,
        for_good: false,
        failed: false,
    };

    /// This result, for a shell that the command `last` ended.
    const fn after(self, last: ExitCommand) -> Self {
        Self {
            asked: true,
            for_good: matches!(last, ExitCommand::Leave),
            failed: self.failed,
        }
    }
}

/// The result of a line.
struct LineOutcome {
    answer: Answer,
    /// Set if the shell ends with this line.
    last: Option<ExitCommand>,
}

/// Where a line comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LineSource {
    ByPerson,
    InScript,
    AsArgument,
}

/// A command that ends the shell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ExitCommand {
    Quit,
    Leave,
}

/// Whether the process has no interactive input: standard input is /dev/null, which Rust also opens
/// in place of a closed one, or the node was started in the background of a terminal. Such a node
/// does not take the terminal when it is brought to the foreground either: the user then wants to
/// watch it, or to stop it with Ctrl-C.
pub(crate) fn is_unattended() -> bool {
    if io::stdin().is_terminal() {
        return job::is_in_background();
    }
    let input = io::stdin().as_fd().try_clone_to_owned().map(File::from);
    let input = input.and_then(|input| input.metadata());
    let null = fs::metadata("/dev/null");
    matches!((input, null), (Ok(input), Ok(null)) if input.rdev() != 0 && input.rdev() == null.rdev())
}

/// Runs the shell until a command, a signal or the end of the input ends it, or the node stops by
/// itself. Without a terminal, the input is a script, and `concurrent` runs its lines concurrently.
///
/// # Errors
/// If the terminal cannot be used.
pub(crate) async fn run(
    target: &ShellTarget,
    log: &Log,
    signals: &mut Signals,
    concurrent: bool,
) -> Result<ShellExit> {
    if !(io::stdin().is_terminal() && io::stdout().is_terminal()) {
        let script = async {
            if concurrent {
                run_concurrently(target, signals).await
            } else {
                run_lines(target, signals).await
            }
        };
        return Ok(tokio::select! {
            ended = script => ended,
            () = stopped(target) => ShellExit::SILENT,
        });
    }
    let mut editor = Editor::start(target, log)?;
    if let ShellTarget::Remote(node) = target {
        let name = node.name();
        let about =
            format!("attached to {name}: 'quit' or Ctrl-D detaches, and the node keeps running");
        let _ = print(&[about]);
    }
    let ended = tokio::select! {
        ended = run_editor(target, &mut editor, signals) => ended,
        () = stopped(target) => ShellExit::SILENT,
    };
    if editor.close(log).await {
        // This includes the signal that ended the editor.
        signals.forget_interrupts()?;
    }
    Ok(ended)
}

/// Waits until the node has stopped, and no `stop_all` lacks its answer. Both wait for the same
/// event, and either may learn of it first.
async fn stopped(target: &ShellTarget) {
    target.stopped().await;
    drop(STOP_ALL.write().await);
}

/// Executes one line, as in a script. Returns whether it failed.
pub(crate) async fn run_one(target: &ShellTarget, line: &str) -> bool {
    let name = dispatch_name(&parse(line));
    // An export must remove its partial file. Any other command just ends with the process.
    let is_export = name == "export";
    let signal = async {
        match is_export.then(Signals::new) {
            Some(Ok(mut signals)) => signals.any().await,
            _ => std::future::pending().await,
        }
    };
    let answer = tokio::select! {
        biased;
        signal = signal => std::process::exit(signal.code()),
        outcome = outcome(target, line, LineSource::AsArgument) => outcome.answer,
    };
    let written = print_answer(&answer);
    let is_outage = name == "cluster status" && answer.as_deref().is_ok_and(views::shows_outage);
    answer.is_err() || is_outage || written.is_err_and(|error| is_failure(&error))
}

/// Whether a write error is a failure of the shell, and if so reports it. A pipe closed by the
/// reader, as by `head`, is not a failure.
fn is_failure(error: &io::Error) -> bool {
    let missed = error.kind() != io::ErrorKind::BrokenPipe;
    if missed {
        let why = format!("an answer could not be written: {error}");
        let _ = print_answer(&Err(render::error(&why)));
    }
    missed
}

/// Executes the lines of a script sequentially. An error names the line that failed.
async fn run_lines(target: &ShellTarget, signals: &mut Signals) -> ShellExit {
    let mut inputs = lines();
    let mut ended = ShellExit::SILENT;
    let mut number = 0;
    loop {
        let input = tokio::select! {
            input = inputs.recv() => input.unwrap_or(Input::End),
            _ = signals.any() => return ended,
        };
        number += 1;
        let LineOutcome { answer, last } = match input {
            Input::Line(line) => tokio::select! {
                outcome = outcome(target, &line, LineSource::InScript) => outcome,
                _ = signals.any() => return ended,
            },
            Input::Bad(why) => LineOutcome {
                answer: Err(render::error(&why)),
                last: None,
            },
            Input::Cancelled { .. } => continue,
            Input::End => return ended,
        };
        // The number goes at the end, since scripts recognize errors by their prefix.
        let answer = answer.map_err(|error| format!("{error} (line {number})"));
        ended.failed |= answer.is_err();
        if let Err(error) = print_answer(&answer) {
            ended.failed |= is_failure(&error);
            return ended;
        }
        if let Some(last) = last {
            return ended.after(last);
        }
    }
}

/// Like [`run_lines`], but pipelined: a line does not wait for earlier lines, and errors are
/// printed like results. At the end of the input, waits for the lines still in flight.
async fn run_concurrently(target: &ShellTarget, signals: &mut Signals) -> ShellExit {
    let mut inputs = lines();
    let mut in_flight = FuturesUnordered::new();
    let mut ending = None;
    let mut number = 0;
    loop {
        if let (Some(ending), true) = (ending, in_flight.is_empty()) {
            return ending;
        }
        let input = tokio::select! {
            Some((number, LineOutcome { answer, last })) = in_flight.next() => {
                if let Some(last) = last {
                    ending = Some(ShellExit::SILENT.after(last));
                } else if print(&render::numbered(number, &answer)).is_err() {
                    return ShellExit::SILENT;
                }
                continue;
            }
            input = inputs.recv(), if ending.is_none() && in_flight.len() < IN_FLIGHT_MAX => input,
            _ = signals.any() => return ShellExit::SILENT,
        };
        number += 1;
        match input.unwrap_or(Input::End) {
            Input::Line(line) => {
                in_flight.push(async move {
                    (number, outcome(target, &line, LineSource::InScript).await)
                });
            }
            Input::Bad(why) => {
                let answer = Err(render::error(&why));
                if print(&render::numbered(number, &answer)).is_err() {
                    return ShellExit::SILENT;
                }
            }
            Input::Cancelled { .. } => {}
            Input::End => ending = Some(ShellExit::SILENT),
        }
    }
}

async fn run_editor(target: &ShellTarget, editor: &mut Editor, signals: &mut Signals) -> ShellExit {
    let mut number = 1_u64;
    loop {
        editor.ask(format!("({}){number}> ", target.name()));
        let input = tokio::select! {
            input = editor.answer() => input,
            signal = signals.any() => match signal {
                // This arrives only if the editor could not take over the terminal.
                Received::Interrupt => Input::Cancelled { empty: true },
                Received::Terminate | Received::Hangup => return ShellExit::SILENT,
            },
        };
        let text = match input {
            Input::Line(text) => text,
            Input::Bad(why) => {
                if print(&[render::error(&why)]).is_err() {
                    return ShellExit::SILENT;
                }
                continue;
            }
            Input::Cancelled { empty } => {
                let way_out = match target {
                    ShellTarget::Local(..) => "(to leave: 'quit' or Ctrl-D)",
                    ShellTarget::Remote(_) => "(to detach: 'quit' or Ctrl-D)",
                };
                if empty && print(&[way_out.to_owned()]).is_err() {
                    return ShellExit::SILENT;
                }
                continue;
            }
            Input::End => return ShellExit::SILENT,
        };
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            number += 1;
            let outcome = tokio::select! {
                outcome = outcome(target, line, LineSource::ByPerson) => outcome,
                signal = signals.any() => match signal {
                    // The lines that were pasted after this one are dropped, too.
                    Received::Interrupt if report_interrupt().is_ok() && signals.forget_interrupts().is_ok() => break,
                    Received::Interrupt | Received::Terminate | Received::Hangup => return ShellExit::SILENT,
                },
            };
            // In an interactive shell, results and errors both go to standard output.
            let printed = print(&outcome.answer.unwrap_or_else(|error| vec![error]));
            if let Some(last) = outcome.last {
                return ShellExit::SILENT.after(last);
            }
            if printed.is_err() {
                return ShellExit::SILENT;
            }
        }
    }
}

/// Reports that the shell has stopped waiting for the result. Starts a new line first, since the
/// terminal has printed `^C`.
fn report_interrupt() -> io::Result<()> {
    print(&[String::new(), render::error(&INTERRUPTED)])
}

/// Executes a line. The node leaves an export or an import to the shell, which has the file.
async fn outcome(target: &ShellTarget, line: &str, typed: LineSource) -> LineOutcome {
    let LineOutcome { answer, last } = outcome_on_node(target, line, typed).await;
    if !answer.as_ref().is_err_and(|error| error == FOR_THE_SHELL) {
        return LineOutcome { answer, last };
    }
    let answer = match parse(line) {
        Ok(Some(command)) if command.dispatch_name == "import" => {
            files::import(target, &command, typed == LineSource::AsArgument).await
        }
        Ok(Some(command)) if command.dispatch_name == "export" => {
            files::export(target, &command).await
        }
        Err(failure) => Err(render::error(&failure)),
        Ok(_) => answer,
    };
    LineOutcome { answer, last }
}

/// Executes a line on the node. `quit` and `leave` also end the shell; the node of this process
/// leaves after that.
async fn outcome_on_node(target: &ShellTarget, line: &str, typed: LineSource) -> LineOutcome {
    let person = typed == LineSource::ByPerson;
    let command = parse(line);
    // Match `name`, since `node leave` may be the application's command. Ours comes back here as
    // `leave`.
    let last = match &command {
        Ok(Some(command)) if command.name == "quit" => Some(ExitCommand::Quit),
        Ok(Some(command)) if command.name == "leave" => Some(ExitCommand::Leave),
        _ => None,
    };
    if let (ShellTarget::Local(node, _), Ok(Some(command))) = (target, &command)
        && last == Some(ExitCommand::Leave)
        && let Err(refusal) = execute::check_leave(node, command)
    {
        let answer = Err(refusal);
        return LineOutcome { answer, last: None };
    }
    if last == Some(ExitCommand::Quit) || last.is_some() && matches!(target, ShellTarget::Local(..))
    {
        let answer = Ok(Vec::new());
        return LineOutcome { answer, last };
    }
    let unanswered = match dispatch_name(&command) {
        "stop_all" => Some(STOP_ALL.read().await),
        _ => None,
    };
    // The node may belong to another application, whose parser does not skip a byte-order mark.
    let line = line.trim_matches(is_blank);
    let ask = |line: &str| {
        let line = line.to_owned();
        target.ask(Question::Run { line, person })
    };
    let answer = ask(line).await;
    drop(unanswered);
    if let (Ok(Some(command)), Err(error)) = (&command, &answer)
        && let Some(verb) = Vocabulary::built_in().named(command.name)
        && compat::needs_alias(verb, error)
    {
        if let Some(line) = compat::with_alias(verb, line) {
            return Box::pin(outcome_on_node(target, &line, typed)).await;
        }
        let answer = Err(compat::lacks(target.name(), verb));
        return LineOutcome { answer, last };
    }
    // The node logs this warning, and its own shell shares standard error with that log.
    let is_attached = matches!(target, ShellTarget::Remote(_));
    if is_attached && dispatch_name(&command) == "wait_safe" && answer.is_ok() {
        for warning in ask(STOP_WARNING).await.unwrap_or_default() {
            warn(&warning);
        }
    }
    let last = last.filter(|_| answer.is_ok());
    LineOutcome { answer, last }
}

/// Parses a line as far as the shell itself acts on it. Only the node knows all its commands.
fn parse(line: &str) -> Result<Option<ShellCommand>, ParseError> {
    Vocabulary::built_in().parse(line)
}

fn dispatch_name(command: &Result<Option<ShellCommand>, ParseError>) -> &'static str {
    command
        .iter()
        .flatten()
        .next()
        .map_or("", |command| command.dispatch_name)
}
