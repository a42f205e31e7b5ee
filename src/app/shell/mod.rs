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
//! | `screen.rs` | prints the log above the line that is being edited |
//! | `execute.rs` | executes one line |

pub(crate) mod editor;
mod execute;
mod input;
mod screen;

use std::fs::{self, File};
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;

use anyhow::Result;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use self::editor::Editor;
pub(crate) use self::execute::answer;
use self::execute::{ExitCommand, LineOutcome, LineSource, outcome, stopped};
use self::input::{Input, lines};
use crate::app::log::Log;
use crate::host::job;
use crate::host::signals::{Received, Signals};
use crate::node::admin::Answer;
use crate::node::admin::commands::Command;
use crate::node::admin::error::AdminError;
use crate::node::admin::target::ShellTarget;
use crate::node::admin::text::output::{print, print_error, unless_closed};

/// The text for a user who has stopped waiting for an answer.
const INTERRUPTED: &str = "no longer waited for: the outcome is unknown; 'actor show' tells more";
/// The concurrency limit of `--concurrent`.
const IN_FLIGHT_MAX: usize = 64;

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

    /// An answer could not be written.
    const FAILED: Self = Self {
        failed: true,
        ..Self::SILENT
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
    editor.close(log);
    Ok(ended)
}

/// Executes the one line of a process. `command` is its meaning, if that is known already. Returns
/// whether it has succeeded.
pub(crate) async fn run_one(target: &ShellTarget, line: &str, command: Option<Command>) -> bool {
    let outcome = match command {
        Some(_) => execute::run(target, line, command, LineSource::AsArgument).await,
        None => outcome(target, line, LineSource::AsArgument).await,
    };
    let is_lost = print_answer(&outcome.answer).is_err_and(is_failure);
    outcome.answer.is_ok() && !outcome.shows_outage && !is_lost
}

/// Writes a result for a script: output to standard output, errors to standard error.
pub(crate) fn print_answer(answer: &Answer) -> io::Result<()> {
    match answer {
        Ok(lines) => return print(lines),
        Err(line) => print_error(line),
    }
    Ok(())
}

/// Whether a write error is a failure of the shell, and if so reports it.
fn is_failure(error: io::Error) -> bool {
    let reported = unless_closed(error).map_err(|why| print_error(&AdminError::new(why).line()));
    reported.is_err()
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
        let LineOutcome { answer, last, .. } = match input {
            Input::Line(line) => tokio::select! {
                outcome = outcome(target, &line, LineSource::InScript) => outcome,
                _ = signals.any() => return ended,
            },
            Input::Bad(why) => LineOutcome::from(Err(why.into())),
            Input::Cancelled { .. } => continue,
            Input::End => return ended,
        };
        // The number goes at the end, since scripts recognize errors by their prefix.
        let answer = answer.map_err(|error| format!("{error} (line {number})"));
        ended.failed |= answer.is_err();
        // The script goes on without its reader, since its later lines may change something.
        if print_answer(&answer).is_err_and(is_failure) {
            return ShellExit::FAILED;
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
            Some((number, LineOutcome { answer, last, .. })) = in_flight.next() => {
                if let Some(last) = last {
                    ending = Some(ShellExit::SILENT.after(last));
                } else if print(&numbered(number, &answer)).is_err_and(is_failure) {
                    return ShellExit::FAILED;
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
                let answer = Err(AdminError::new(why).line());
                if print(&numbered(number, &answer)).is_err_and(is_failure) {
                    return ShellExit::FAILED;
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
                if print(&[AdminError::new(why).line()]).is_err() {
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
    print(&[String::new(), AdminError::new(INTERRUPTED).line()])
}

/// Formats the result of input line `number`, for results that arrive out of order. There is always
/// a last line, and it has a different separator.
fn numbered(number: u64, answer: &Answer) -> Vec<String> {
    let lines = match answer {
        Ok(lines) if lines.is_empty() => vec![""],
        Ok(lines) => lines.iter().map(String::as_str).collect(),
        Err(text) => text.split('\n').collect(),
    };
    let mark = |at| if at + 1 == lines.len() { ':' } else { '-' };
    let marked = lines.iter().enumerate();
    marked
        .map(|(at, line)| format!("{number}{} {line}", mark(at)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_numbered_answer_shows_its_end() {
        let lines = ["a", "b"].map(String::from).to_vec();
        assert_eq!(numbered(7, &Ok(lines)), ["7- a", "7: b"]);
        assert_eq!(numbered(7, &Err("error: c".into())), ["7: error: c"]);
        assert_eq!(numbered(7, &Ok(Vec::new())), ["7: "]);
    }
}
