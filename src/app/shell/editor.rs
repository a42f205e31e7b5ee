//! The terminal's line editor: history, completion, and log output that does not garble the line.
//!
//! Reading a line blocks, so the editor has its own thread: a prompt goes in, an [`Input`] comes
//! out.

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc as std_mpsc;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use rustyline::completion::{Completer, Pair};
use rustyline::error::{ReadlineError, Signal};
use rustyline::highlight::{CmdKind, Highlighter};
use rustyline::hint::Hinter;
use rustyline::history::DefaultHistory;
use rustyline::validate::Validator;
use rustyline::{
    Cmd, ColorMode, CompletionType, ConditionalEventHandler, Config, Context, Event, EventContext,
    EventHandler, Helper, KeyEvent, RepeatCount,
};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::app::log::Log;
use crate::app::shell::input::Input;
use crate::app::shell::screen::Screen;
use crate::host::job;
use crate::node::admin::language::complete::last_word;
use crate::node::admin::requests::{AdminReply, AdminRequest};
use crate::node::admin::target::ShellTarget;

/// How many lines the history keeps.
const HISTORY_MAX: usize = 1_000;
/// The timeout for tab completion. A node on another continent takes half a second.
const TAB_MAX: Duration = Duration::from_secs(1);
/// Ends the terminal's bracketed paste mode, which the editor turns on while it reads.
const END_OF_PASTE_MODE: &str = "\x1b[?2004l";

type LineEditor = rustyline::Editor<EditorHooks, DefaultHistory>;

/// The shell's handle to the editor thread.
#[derive(Debug)]
pub(crate) struct Editor {
    prompts: std_mpsc::Sender<String>,
    inputs: mpsc::Receiver<Input>,
    /// Whether a prompt was sent and its input has not been received yet.
    asked: bool,
    /// The settings of the terminal outside the editor.
    settings: Termios,
}

impl Editor {
    /// Takes over the terminal, and prints the log through the editor.
    ///
    /// # Errors
    /// If there is no usable terminal.
    pub(crate) fn start(target: &ShellTarget, log: &Log) -> Result<Self> {
        let settings = tcgetattr(io::stdin()).context("the terminal cannot be used")?;
        let config = Config::builder()
            .max_history_size(HISTORY_MAX)
            .context("history")?
            .history_ignore_dups(true)
            .context("history")?
            .completion_type(CompletionType::List)
            // Without colours the editor calls no highlighter, and the screen needs ours.
            .color_mode(ColorMode::Forced)
            .build();
        let mut lines = LineEditor::with_config(config).context("the terminal cannot be used")?;
        let screen = Screen::default();
        lines.set_helper(Some(EditorHooks {
            target: target.clone(),
            runtime: Handle::current(),
            screen: screen.clone(),
        }));
        let empty = Arc::new(AtomicBool::new(true));
        lines.bind_sequence(
            KeyEvent::ctrl('C'),
            EventHandler::Conditional(Box::new(RecordIfEmpty(Arc::clone(&empty)))),
        );
        let paused = Paused::default();
        lines.bind_sequence(
            KeyEvent::ctrl('Z'),
            EventHandler::Conditional(Box::new(Pause(Arc::clone(&paused)))),
        );
        let history = std::env::home_dir().map(|home| home.join(".statekeeper_history"));
        if let Some(history) = &history {
            // At the very first start there is no history. If the file cannot be read, only the old
            // lines are missing.
            let _ = lines.load_history(history);
        }
        if io::stderr().is_terminal() {
            let screen = screen.clone();
            log.print_through(move |text| screen.print(text));
        }
        let (prompts, prompts_out) = std_mpsc::channel::<String>();
        let (inputs_in, inputs) = mpsc::channel(1);
        thread::Builder::new()
            .name("editor".to_owned())
            .spawn(move || {
                for prompt in prompts_out {
                    let input = read(
                        &mut lines,
                        (&screen, &prompt),
                        history.as_ref(),
                        &empty,
                        &paused,
                    );
                    if inputs_in.blocking_send(input).is_err() {
                        return;
                    }
                }
            })
            .context("cannot start the editor's thread")?;
        Ok(Self {
            prompts,
            inputs,
            asked: false,
            settings,
        })
    }

    /// Prompts for a line, unless one is already being edited.
    pub(crate) fn ask(&mut self, prompt: String) {
        // If the thread has ended, `answer` finds its channel closed.
        self.asked = self.asked || self.prompts.send(prompt).is_ok();
    }

    /// Waits for the prompted line. Cancel safe.
    pub(crate) async fn answer(&mut self) -> Input {
        let input = self.inputs.recv().await;
        self.asked = false;
        input.unwrap_or(Input::End)
    }

    /// Restores the terminal, if the editor's thread still reads from it. That ends with the
    /// process.
    pub(crate) fn close(self, log: &Log) {
        log.print_directly();
        if self.asked && !job::is_in_background() {
            // These fail if the terminal is gone.
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.settings);
            let _ = writeln!(io::stdout(), "{END_OF_PASTE_MODE}");
        }
    }
}

/// Reads one line, and adds it to the history.
fn read(
    lines: &mut LineEditor,
    (screen, prompt): (&Screen, &str),
    history: Option<&PathBuf>,
    empty: &AtomicBool,
    paused: &Paused,
) -> Input {
    let mut typed = (String::new(), String::new());
    loop {
        job::wait_for_foreground();
        screen.reset(prompt);
        let read = lines.readline_with_initial(prompt, (&typed.0, &typed.1));
        screen.reset("");
        return match read {
            Ok(text) => {
                // Pasted text enters the history line by line.
                let mut added = false;
                for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
                    added |= lines.add_history_entry(line).unwrap_or(false);
                }
                if let Some(history) = history.filter(|_| added) {
                    // Append at once, because the shells of other nodes also write to this file. If
                    // the disk is full, only the history is affected.
                    let _ = lines.append_history(history);
                }
                Input::Line(text)
            }
            Err(ReadlineError::Interrupted) => {
                let line = paused.lock().unwrap_or_else(PoisonError::into_inner).take();
                if let Some(line) = line {
                    typed = line;
                    job::stop();
                    continue;
                }
                Input::Cancelled {
                    empty: empty.load(Ordering::Relaxed),
                }
            }
            Err(ReadlineError::Signal(Signal::Resize)) => continue,
            Err(ReadlineError::Signal(_)) => Input::Cancelled { empty: false },
            Err(ReadlineError::Eof) => Input::End,
            Err(ReadlineError::Io(error)) if error.kind() == io::ErrorKind::InvalidData => {
                Input::Bad("the line is not UTF-8; it was skipped".to_owned())
            }
            // The terminal is gone, or the error is of a variant added later.
            Err(_) => Input::End,
        };
    }
}

/// Records at Ctrl-C whether the line was empty. The editor then handles the key as usual.
struct RecordIfEmpty(Arc<AtomicBool>);

impl ConditionalEventHandler for RecordIfEmpty {
    fn handle(
        &self,
        _: &Event,
        _: RepeatCount,
        _: bool,
        context: &EventContext<'_>,
    ) -> Option<Cmd> {
        self.0.store(context.line().is_empty(), Ordering::Relaxed);
        None
    }
}

/// The line that was being edited at Ctrl-Z: the text left and right of the cursor.
type Paused = Arc<Mutex<Option<(String, String)>>>;

/// At Ctrl-Z, makes the editor release the terminal before the process is suspended. The editor's
/// default handling retakes the terminal as soon as the process resumes, which after `bg` would
/// suspend the node again.
struct Pause(Paused);

impl ConditionalEventHandler for Pause {
    fn handle(
        &self,
        _: &Event,
        _: RepeatCount,
        _: bool,
        context: &EventContext<'_>,
    ) -> Option<Cmd> {
        let (left, right) = context.line().split_at(context.pos());
        let line = Some((left.to_owned(), right.to_owned()));
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = line;
        Some(Cmd::Interrupt)
    }
}

/// Asks the node for the completions of a line, and reports each change of the line to the screen.
struct EditorHooks {
    target: ShellTarget,
    runtime: Handle,
    screen: Screen,
}

impl Completer for EditorHooks {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let line = &line[..position];
        let request = AdminRequest::Complete(line.to_owned());
        let response = async { timeout(TAB_MAX, self.target.ask(request)).await };
        // Without an answer there are no completions. The command itself will show the error.
        let Ok(Ok(AdminReply::Complete(mut found))) = self.runtime.block_on(response) else {
            return Ok((position, Vec::new()));
        };
        if let [only] = found.as_mut_slice() {
            only.push(' ');
        }
        let pair = |text: String| Pair {
            display: text.trim_end().to_owned(),
            replacement: text,
        };
        Ok((last_word(line), found.into_iter().map(pair).collect()))
    }
}

impl Hinter for EditorHooks {
    type Hint = String;
}

impl Highlighter for EditorHooks {
    /// The editor calls this before each change of the line or of its cursor is drawn.
    fn highlight_char(&self, line: &str, cursor: usize, _: CmdKind) -> bool {
        self.screen.show(line, cursor);
        false
    }
}

impl Validator for EditorHooks {}

impl Helper for EditorHooks {}
