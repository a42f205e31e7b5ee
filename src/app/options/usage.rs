//! Usage texts and examples for `--help` and argument errors. They name the binary as the user
//! invoked it, so that their advice can be typed as is.

use clap::error::{ContextKind, ErrorKind};

/// The exit code for bad arguments, as in the Erlang original (EX_DATAERR of sysexits.h).
pub(crate) const BAD_ARGUMENTS: u8 = 65;

/// The variable in which `start.sh` passes the name by which it was invoked.
const PROGRAM: &str = "STATEKEEPER_PROGRAM";

/// The ways to invoke the binary.
pub(crate) const USAGES: [&str; 8] = [
    "NODE_NAME [OPTIONS]",
    "--cluster N [OPTIONS]",
    "--remsh NODE_NAME [--eval COMMAND]",
    "--export-stores DIR...",
    "status [NODE_NAME]",
    "replay FILE",
    "completions SHELL",
    "help [COMMAND]",
];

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
    ("{} --remsh app_node1 --eval view", "one command there"),
    (
        "{} --remsh app_node1 --eval 'export all.jsonl'",
        "a backup; 'import' restores it",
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
A node that is named like one of the commands above needs its host: help@HOST.
Exit codes: 0 done; 1 the node could not start or hand over, does not serve, or a command of a script failed; 65 bad arguments.";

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

/// What follows the options in `--help`. The application's `own` text comes first.
pub(crate) fn after_help(own: Option<String>) -> String {
    let own = own.map_or_else(String::new, |text| text + "\n\n");
    format!("{own}Examples:\n{}\n\n{AFTER_HELP}", examples())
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
