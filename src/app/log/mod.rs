//! Logging setup. The log goes to stderr, or above the prompt while a line is being edited.
//! `panics.rs` adds panics to it.

mod panics;

use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use json_subscriber::JsonLayer;
use serde_json::json;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Registry};

use crate::app::options::{Level, LogFormat};
use crate::untyped::json::escape_controls;

/// The bound on lines queued for the line editor. Further lines are dropped, so that logging never
/// blocks.
const WAITING_MAX: usize = 1_000;

/// The destination of log lines. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    /// The line editor's printer, while there is one.
    editor: Arc<Mutex<Option<SyncSender<String>>>>,
    /// Whether the binary's own lines have a timestamp and a level, like all others. An interactive
    /// user needs neither, and the output of a `--cluster` child is parsed by its parent.
    has_times: bool,
    /// Whether the binary's own lines are JSON.
    is_json: bool,
}

impl Log {
    /// Starts the log. An explicit `level` overrides RUST_LOG, and a non-empty RUST_LOG overrides
    /// the default of warnings and errors. If the node is not a child of `--cluster`
    /// (`is_standalone`) and has no interactive shell, the default also logs the nodes that join
    /// and leave. `own` is the name of the application's crate.
    ///
    /// If the application has installed a subscriber already, that one stays. Otherwise panics are
    /// logged too.
    pub(crate) fn start(
        own: &str,
        level: Option<Level>,
        format: LogFormat,
        has_shell: bool,
        is_standalone: bool,
    ) -> Self {
        let log = Self {
            has_times: is_standalone && !has_shell,
            is_json: is_standalone && format == LogFormat::Json,
            ..Self::default()
        };
        let filter = match level {
            None => {
                let shell = has_shell && io::stdin().is_terminal() && io::stdout().is_terminal();
                let wanted = std::env::var_os("RUST_LOG").filter(|it| !it.is_empty());
                let is_service = is_standalone && !shell;
                let own = (own, if is_service { Level::Info } else { Level::Warn });
                wanted
                    .and_then(|_| EnvFilter::try_from_default_env().ok())
                    .unwrap_or_else(|| filter(own, Level::Warn, !shell, is_service))
            }
            Some(level) => filter((own, level), level, true, true),
        };
        let colours =
            io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|v| v.is_empty());
        let installed = match format {
            LogFormat::Text => tracing_subscriber::fmt()
                .with_env_filter(filter)
                .with_ansi(colours)
                // Such errors would go to stderr, but writing to stderr is what has failed.
                .log_internal_errors(false)
                .with_writer(log.clone())
                .finish()
                .try_init(),
            LogFormat::Json => tracing_subscriber::registry()
                .with(json_layer(log.clone()))
                .with(filter)
                .try_init(),
        };
        // The application's subscriber may panic itself, which inside the hook would abort.
        if installed.is_ok() {
            panics::log_panics();
        }
        log
    }

    /// Writes one line, whatever the level.
    pub(crate) fn line(&self, line: &str) {
        self.write(if self.is_json {
            json_line(tracing::Level::INFO, line)
        } else if self.has_times {
            format!("{}  INFO statekeeper: {line}\n", now())
        } else {
            format!("{line}\n")
        });
    }

    /// Forwards a log line of another node.
    pub(crate) fn forward(&self, node: &str, line: &str) {
        match self.is_json && line.starts_with('{') {
            true => self.write(format!("{line}\n")),
            false => self.line(&format!("{node}: {line}")),
        }
    }

    /// Logs a fatal error if the log is JSON. Otherwise returns false.
    pub(crate) fn fatal_error(&self, error: &str) -> bool {
        if self.is_json {
            self.write(json_line(tracing::Level::ERROR, error));
        }
        self.is_json
    }

    /// Routes the log through the line editor, which prints above the line that is being edited.
    pub(crate) fn print_through(&self, print: impl Fn(String) -> io::Result<()> + Send + 'static) {
        let (sender, lines) = sync_channel::<String>(WAITING_MAX);
        // Printing blocks while the terminal is paused, so it runs on a detached thread.
        thread::spawn(move || {
            for line in lines {
                if print(line).is_err() {
                    return;
                }
            }
        });
        *self.editor.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
    }

    /// Routes the log to stderr again.
    pub(crate) fn print_directly(&self) {
        *self.editor.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    fn write(&self, text: String) {
        let text = escape_controls(text);
        let editor = self.editor.lock().unwrap_or_else(PoisonError::into_inner);
        match editor.as_ref() {
            // A full queue drops the line: see `WAITING_MAX`.
            Some(editor) => {
                let _ = editor.try_send(text);
            }
            // There is nowhere to report that stderr is gone.
            None => {
                let _ = io::stderr().write_all(text.as_bytes());
            }
        }
    }
}

/// Formats each event as one JSON object: `time`, `level`, `target`, the event's fields with its
/// `message`, and `spans` if it has any.
fn json_layer(log: Log) -> JsonLayer<Registry, Log> {
    /// An application's field must not hide one of ours.
    fn field_name<'a>(name: &'a str, _: &'a ()) -> &'a str {
        match name {
            "time" => "fields.time",
            "level" => "fields.level",
            "target" => "fields.target",
            "spans" => "fields.spans",
            other => other,
        }
    }
    let mut layer = JsonLayer::new(log);
    layer
        .with_timer("time", SystemTime)
        .with_level("level")
        .with_target("target")
        .with_span_list("spans")
        .with_flattened_event_with_renames(field_name, ());
    layer
}

/// One of the binary's own lines, as JSON. It is no event, since no filter may drop it.
fn json_line(level: tracing::Level, message: &str) -> String {
    let object = json!({
        "time": now(),
        "level": level.as_str(),
        "target": "statekeeper",
        "message": message,
    });
    format!("{object}\n")
}

/// The current time, as the subscriber formats it.
fn now() -> String {
    let mut time = String::new();
    let written = SystemTime.format_time(&mut Writer::new(&mut time));
    written.expect("a string takes everything");
    time
}

/// The filter for a level. It passes only errors of ractor, since ractor warns of every connection
/// that closes. `crashes` is false if a shell shows crashes to its user anyway: the log then only
/// names the crash file. `cluster_events` is true if no shell shows which nodes join and leave. A
/// log that shows an alarm being raised also shows it being cleared. The application's crate `own`
/// has a level of its own.
fn filter(
    (own, own_level): (&str, Level),
    level: Level,
    crashes: bool,
    cluster_events: bool,
) -> EnvFilter {
    EnvFilter::new(match level {
        Level::Off | Level::Error => level.as_str().to_owned(),
        Level::Warn | Level::Info | Level::Debug | Level::Trace => {
            let cluster_events = if cluster_events && level == Level::Warn {
                Level::Info.as_str()
            } else {
                level.as_str()
            };
            let (level, own_level) = (level.as_str(), own_level.as_str());
            let crashes = if crashes {
                level
            } else {
                "off,statekeeper::crash[{file}]=warn"
            };
            format!(
                "warn,ractor=error,ractor_cluster=error,{own}={own_level},statekeeper={level},statekeeper::crash={crashes},statekeeper::journal={cluster_events},statekeeper::alarm=info"
            )
        }
    })
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Self::write(self, String::from_utf8_lossy(bytes).into_owned());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Log {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn events_and_own_lines_have_the_same_json_fields() {
        let (sender, lines) = sync_channel(2);
        let log = Log {
            editor: Arc::new(Mutex::new(Some(sender))),
            is_json: true,
            ..Log::default()
        };
        log.line("two\nlines");
        let subscriber = tracing_subscriber::registry().with(json_layer(log));
        tracing::subscriber::with_default(subscriber, || {
            let _span = tracing::info_span!("request", id = 7).entered();
            tracing::warn!(target: "game", level = 3, won = true, "two\nlines\u{202e}");
        });
        let parse = |line: String| {
            assert_eq!(line.find('\n'), Some(line.len() - 1), "{line}");
            assert!(line.is_ascii(), "{line}");
            let mut object: Value = serde_json::from_str(&line).unwrap();
            let time = object.as_object_mut().unwrap().remove("time").unwrap();
            time.as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
            object
        };
        let own = json!({"level": "INFO", "target": "statekeeper", "message": "two\nlines"});
        let event = json!({
            "level": "WARN",
            "target": "game",
            "message": "two\nlines\u{202e}",
            "fields.level": 3,
            "won": true,
            "spans": [{"name": "request", "id": 7}],
        });
        let objects: Vec<Value> = lines.try_iter().map(parse).collect();
        assert_eq!(objects, [own, event]);
    }
}
