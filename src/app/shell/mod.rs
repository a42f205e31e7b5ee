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
//! | `views/` | the commands that show the whole cluster |
//! | `files.rs` | `export` and `import`, whose file is on the shell's side |

pub(crate) mod editor;
pub(crate) mod execute;
mod files;
mod input;
mod screen;
mod views;

use std::fs::{self, File};
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;

use anyhow::Result;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use statekeeper::admin::{Answer, Question};
use statekeeper::transfer::FOR_THE_SHELL;
use tokio::sync::RwLock;

use crate::app::language::builtin::{ALLOW_INCOMPLETE, REPLACE, REPLACEABLE, STOP_WARNING};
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
/// watch it, or to stop it with Ctrl-C. `start.sh` has the same rules.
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
    // An export must remove its partial file. Any other command just ends with the process.
    let is_export = action_of(&parse(line)) == "export";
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
    answer.is_err() || written.is_err_and(|error| is_failure(&error))
}

/// Prints lines, and flushes them. An error mostly means that the reader is gone, which ends the
/// shell.
pub(crate) fn print(lines: &[String]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    for line in lines {
        writeln!(out, "{line}")?;
    }
    out.flush()
}

/// Writes a result for a script: output to standard output, errors to standard error.
pub(crate) fn print_answer(answer: &Answer) -> io::Result<()> {
    match answer {
        Ok(lines) => print(lines),
        Err(line) => {
            print_error(line);
            Ok(())
        }
    }
}

/// Writes an error to standard error. If that fails, the exit code still signals the error.
pub(crate) fn print_error(why: &str) {
    let _ = writeln!(io::stderr(), "{why}");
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

/// Executes a line on the node. `quit` and `leave` also end the shell; the node of this process
/// leaves after that.
async fn outcome(target: &ShellTarget, line: &str, typed: LineSource) -> LineOutcome {
    let person = typed == LineSource::ByPerson;
    let command = parse(line);
    // Only the node knows whether `node leave` is a command of its application.
    let last = match &command {
        Ok(Some(command)) if command.name == "quit" => Some(ExitCommand::Quit),
        Ok(Some(command)) if command.name == "leave" => Some(ExitCommand::Leave),
        _ => None,
    };
    if last == Some(ExitCommand::Quit) || last.is_some() && matches!(target, ShellTarget::Local(..))
    {
        let answer = Ok(Vec::new());
        return LineOutcome { answer, last };
    }
    let unanswered = match action_of(&command) {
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
        && needs_alias(command, error)
    {
        // The application may have a command of its own under a replaceable name.
        if let Some(line) = Vocabulary::new(&[]).with_alias(line)
            && !REPLACEABLE.contains(&command.action)
        {
            return Box::pin(outcome(target, &line, typed)).await;
        }
        let answer = Err(lacks(target, command));
        return LineOutcome { answer, last };
    }
    // The node logs this warning, and its own shell shares standard error with that log.
    let is_attached = matches!(target, ShellTarget::Remote(_));
    if is_attached && action_of(&command) == "wait_safe" && answer.is_ok() {
        for warning in ask(STOP_WARNING).await.unwrap_or_default() {
            files::warn(&warning);
        }
    }
    if !answer.as_ref().is_err_and(|error| error == FOR_THE_SHELL) {
        return LineOutcome { answer, last };
    }
    let is_import = action_of(&command) == "import";
    let answer = match command {
        Ok(Some(command)) if is_import => {
            let has = |flag| command.option(flag).is_some();
            let (file, is_input_free) = (&command.words[0].text, typed == LineSource::AsArgument);
            files::import(
                target,
                file,
                has(REPLACE),
                has(ALLOW_INCOMPLETE),
                is_input_free,
            )
            .await
        }
        Ok(Some(command)) if command.action == "export" => {
            files::export(target, &command.words[0].text).await
        }
        Err(failure) => Err(render::error(&failure)),
        Ok(_) => answer,
    };
    LineOutcome { answer, last }
}

/// Whether the node has not executed a command of two words because of that name. The texts are
/// those of release 0.2.18, and of [`Node::reply`](statekeeper::Node::reply).
fn needs_alias(command: &ShellCommand, error: &str) -> bool {
    let Some((noun, _)) = command.name.split_once(' ') else {
        return false;
    };
    error == execute::USE_LEAVE
        || error.starts_with(&format!("error: unknown command '{noun}'"))
        || error.starts_with(&format!("error: no command is '{noun}'"))
}

/// The error for a command that a node lacks, with the nearest one that every node has.
fn lacks(target: &ShellTarget, command: &ShellCommand) -> String {
    let nearest = match command.action {
        "cluster status" => "view",
        "alarm list" => "alarms",
        "job list" => "jobs",
        "send list" => "sends",
        "handler list" => "slow_handlers",
        "node ok-to-stop" => "wait_safe",
        _ => "help",
    };
    let node = target.name();
    render::error(&format!(
        "{node} lacks the command '{}': it runs an earlier release, or has a main of its own; \
         try '{nearest}' in its shell (--remsh {node})",
        command.name
    ))
}

/// Parses a line as far as the shell itself acts on it. Only the node knows all its commands.
fn parse(line: &str) -> Result<Option<ShellCommand>, ParseError> {
    Vocabulary::new(&[]).parse(line)
}

fn action_of(command: &Result<Option<ShellCommand>, ParseError>) -> &'static str {
    command
        .iter()
        .flatten()
        .next()
        .map_or("", |command| command.action)
}
