//! Usage texts and examples for `--help` and argument errors. They name the binary as the user
//! invoked it, so that their advice can be typed as is.

use clap::Command;
use clap::error::{ContextKind, ErrorKind};

use super::admin::nouns;
use crate::node::admin::language::definition::{actions, listing};

/// The exit code for bad arguments, as in the Erlang original (EX_DATAERR of sysexits.h).
pub(crate) const BAD_ARGUMENTS: u8 = 65;

/// The variable in which `start.sh` passes the name by which it was invoked.
const PROGRAM: &str = "STATEKEEPER_PROGRAM";

/// The ways to invoke the binary.
const USAGES: [&str; 4] = [
    "NODE_NAME [OPTIONS]",
    "--cluster N [OPTIONS]",
    "--remsh NODE_NAME [--eval COMMAND]",
    "COMMAND [ARGUMENTS]",
];

/// The usages of the commands that clap parses.
pub(super) const TASK_USAGES: [&str; 4] = [
    "status [NODE_NAME] [--json]",
    "replay FILE",
    "completions SHELL",
    "help [COMMAND]",
];

// The headings under which `--help` groups options by task.
pub(super) const DISKS: &str = "Disks";
pub(super) const FAILURES: &str = "Failures and timeouts";
pub(super) const LOAD: &str = "Memory and load";
pub(super) const HTTP_LIMITS: &str = "HTTP limits";
pub(super) const TOOLS: &str = "Tools that start no node";
pub(super) const LOCAL_CLUSTER: &str = "A local cluster for development";
pub(super) const PROCESS: &str = "Process and log";

/// The only options of ours that `-h` shows.
const COMMON_OPTIONS: &str = "\
Common options of a node ('--help' explains all):
  --connect NAME[@HOST]  Form a cluster with these nodes
  --listen ADDR:PORT     Listen for other nodes at this address
  --http ADDR:PORT       Serve the HTTP API, the metrics and the dashboard
  --data DIR             The data directory";

/// The options that each two-word command has on the command line.
const ADMIN_OPTIONS: &str = "\
The node to ask:
  --node NODE_NAME  any member [default: a node that runs on this machine]
  --data DIR        the data directory of the nodes on this machine";

/// The width of the texts of `-h`.
const COLUMNS: usize = 80;

/// The option that `start.sh` itself takes.
const BUILD: &str = "--build";

/// Examples, with `{}` for the binary.
const EXAMPLES: [(&str, &str); 11] = [
    ("{} --cluster 3", "three nodes on this machine, and a shell"),
    ("{} app_node1", "one node; then, in another terminal:"),
    (
        "{} app_node2 --connect app_node1",
        "a second one, joined to the first",
    ),
    (
        "{} app_node1 --listen 10.0.0.1:21500",
        "reachable from other machines",
    ),
    (
        "{} app_node2 --listen 10.0.0.2:21500 --connect app_node1@host1:21500",
        "",
    ),
    (
        "{} --remsh app_node1",
        "a shell in a running node, also in a service",
    ),
    ("{} cluster status", "the members, and what is wrong"),
    (
        "{} backup create DIR --every 1m",
        "a restore point each minute",
    ),
    (
        "{} --remsh app_node2@host2",
        "a shell in a node of another machine, through the one that runs here",
    ),
    (
        "{} status",
        "whether the node here serves, also by the exit code",
    ),
    (
        "{} replay FILE",
        "reproduces an actor's crash; the log names the file",
    ),
];

const AFTER_HELP: &str = "\
The shell's commands: type 'help' in it. Without --log, RUST_LOG filters the log, for example RUST_LOG=statekeeper=debug.
A DURATION has a unit, as in 500ms, 3s, 2m or 1h. A bare number is milliseconds, unless noted.
A single word names a node, unless it is a command or nearly one. NAME@HOST always names a node.
Exit codes: 0 done; 1 the node could not start or hand over, does not serve, or a command failed; 65 bad arguments.";

/// The binary's name as the user invoked it.
pub fn program() -> String {
    let own = || std::env::args().next().filter(|name| !name.is_empty());
    let program = script().or_else(own);
    program.unwrap_or_else(|| "statekeeper".to_owned())
}

/// The last path component of [`program`].
pub(crate) fn short_program() -> String {
    let program = program();
    let name = program.rsplit('/').next();
    name.unwrap_or_default().to_owned()
}

/// The name of `start.sh`, if that started the binary.
fn script() -> Option<String> {
    let script = std::env::var(PROGRAM).ok();
    script.filter(|name| !name.is_empty())
}

/// The usage text, as in the Erlang original.
pub(crate) fn usage() -> String {
    let name = short_program();
    let build = script().map(|_| BUILD);
    let usages = USAGES.into_iter().chain(build);
    let usages: Vec<String> = usages.map(|usage| format!("{name} {usage}")).collect();
    usages.join("\n       ")
}

/// Sets the texts that follow the options in `-h` and in `--help`. The application's come first.
pub(super) fn with_after_help(command: Command) -> Command {
    let short = command.get_after_help();
    let long = command.get_after_long_help().or(short);
    let [short, long] =
        [short, long].map(|own| own.map_or_else(String::new, |own| format!("{own}\n\n")));
    let commands = listing(nouns(&command)).join("\n");
    let title = "Commands for a running cluster (begin with 'cluster status'; each has --help):";
    let summary = summary(&command);
    let examples = examples();
    command
        .after_help(format!("{short}{COMMON_OPTIONS}\n\n{title}\n{summary}"))
        .after_long_help(format!(
            "{long}{title}\n\n{commands}\n\n{ADMIN_OPTIONS}\n\nExamples:\n{examples}\n\n{AFTER_HELP}"
        ))
}

/// The names of the commands in few lines, as in `job list|run`.
fn summary(definition: &Command) -> String {
    let mut lines: Vec<String> = Vec::new();
    for noun in nouns(definition) {
        let entry = format!("{} {}", noun.get_name(), actions(noun));
        match lines.last_mut() {
            Some(line) if line.len() + entry.len() + 2 <= COLUMNS => *line += &format!(", {entry}"),
            _ => lines.push(format!("  {entry}")),
        }
    }
    lines.join("\n")
}

/// The examples, with their descriptions in an aligned column.
fn examples() -> String {
    let program = program();
    let build = script().map(|script| {
        let about = "rebuilds the binary, and starts nothing; running nodes keep running";
        (format!("{script} {BUILD}"), about)
    });
    let examples = EXAMPLES.map(|(example, about)| (example.replace("{}", &program), about));
    let examples: Vec<_> = examples.into_iter().chain(build).collect();
    let explained = examples.iter().filter(|(_, about)| !about.is_empty());
    let width = explained.map(|(example, _)| example.len()).max();
    let width = width.unwrap_or(0);
    let line = |(example, about): &(String, &str)| {
        let line = format!("  {example:<width$}  {about}");
        line.trim_end().to_owned()
    };
    let lines: Vec<String> = examples.iter().map(line).collect();
    lines.join("\n")
}

/// The text for bad arguments: clap's own, and always the usage.
pub(crate) fn error_text(mut error: clap::Error) -> String {
    if error.kind() == ErrorKind::UnknownArgument {
        // Drop clap's tip on passing a value that starts like an option: no name does. Suggestions
        // of similar options stay.
        error.remove(ContextKind::Suggested);
    }
    let text = error.to_string();
    if text.contains("Usage: ") {
        text
    } else {
        format!("{}\n\nUsage: {}\n", text.trim_end(), usage())
    }
}
