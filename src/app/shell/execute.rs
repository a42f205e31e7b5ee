//! Executes one line of a shell. The node runs its command, unless that ends the shell, needs a
//! file of the shell, or has a very large result.

use tokio::sync::RwLock;

use crate::backup::{files, rows};
use crate::host::signals::Signals;
use crate::node::admin::Answer;
use crate::node::admin::commands::Command;
use crate::node::admin::commands::actor::ActorCommand;
use crate::node::admin::commands::cluster::ClusterCommand;
use crate::node::admin::commands::node::NodeCommand;
use crate::node::admin::commands::reply::{CommandReply, CommandResult};
use crate::node::admin::language::vocabulary::{ParsedLine, Vocabulary};
use crate::node::admin::requests::Invocation;
use crate::node::admin::target::ShellTarget;
use crate::node::admin::text::output::warn;

/// Each `cluster stop` holds this until it has its answer. A process has one shell.
static CLUSTER_STOP: RwLock<()> = RwLock::const_new(());

/// The result of a line.
pub(super) struct LineOutcome {
    pub(super) answer: Answer,
    /// Set if the shell ends with this line.
    pub(super) last: Option<ExitCommand>,
    pub(super) shows_outage: bool,
}

/// Where a line comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LineSource {
    ByPerson,
    InScript,
    AsArgument,
}

/// A command that ends the shell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ExitCommand {
    Quit,
    Leave,
}

impl From<CommandResult> for LineOutcome {
    fn from(result: CommandResult) -> Self {
        Self {
            last: matches!(result, Ok(CommandReply::Left)).then_some(ExitCommand::Leave),
            shows_outage: result.as_ref().is_ok_and(CommandReply::shows_outage),
            answer: answer(result),
        }
    }
}

impl From<ExitCommand> for LineOutcome {
    fn from(last: ExitCommand) -> Self {
        Self {
            answer: Ok(Vec::new()),
            last: Some(last),
            shows_outage: false,
        }
    }
}

pub(crate) fn answer(result: CommandResult) -> Answer {
    result.map_err(|error| error.line())?.answer()
}

/// Waits until the node has stopped, and no `cluster stop` lacks its answer. Both wait for the same
/// event, and either may learn of it first.
pub(super) async fn stopped(target: &ShellTarget) {
    target.stopped().await;
    drop(CLUSTER_STOP.write().await);
}

pub(super) async fn outcome(target: &ShellTarget, line: &str, source: LineSource) -> LineOutcome {
    let command = match Vocabulary::parse_built_in(line) {
        Some(ParsedLine::Quit) => return ExitCommand::Quit.into(),
        Some(ParsedLine::BuiltIn(command)) => Some(command),
        _ => None,
    };
    run(target, line.trim(), command, source).await
}

/// Like [`outcome`], for a line that is parsed.
pub(super) async fn run(
    target: &ShellTarget,
    line: &str,
    command: Option<Command>,
    source: LineSource,
) -> LineOutcome {
    // The node of this process leaves after its shell has ended.
    if let (
        ShellTarget::Local(node, dispatcher),
        Some(Command::Node(NodeCommand::Leave { is_forced })),
    ) = (target, &command)
        && !dispatcher.vocabulary.is_own(line)
    {
        return match node.check_leave() {
            Err(reason) if !is_forced => Err(reason.into()).into(),
            _ => ExitCommand::Leave.into(),
        };
    }
    let _unanswered = match command {
        Some(Command::Cluster(ClusterCommand::Stop)) => Some(CLUSTER_STOP.read().await),
        _ => None,
    };
    let invocation = Invocation {
        command: command.clone(),
        line: line.to_owned(),
        is_interactive: source == LineSource::ByPerson,
    };
    let result = target.run(invocation).await;
    let lines = match (&result, command) {
        (Ok(CommandReply::ForShell), Some(Command::Cluster(ClusterCommand::Export { file }))) => {
            export(target, &file, source).await
        }
        (Ok(CommandReply::ForShell), Some(Command::Cluster(ClusterCommand::Import(arguments)))) => {
            files::import(target, &arguments, source == LineSource::AsArgument).await
        }
        (Ok(CommandReply::ForShell), Some(Command::Actor(ActorCommand::Rows(arguments)))) => {
            rows::list(target, &arguments, source == LineSource::ByPerson).await
        }
        // The node logs this warning, and its own shell shares standard error with that log.
        (Ok(CommandReply::Safe(Some(warning))), _) if matches!(target, ShellTarget::Remote(_)) => {
            warn(warning);
            return result.into();
        }
        _ => return result.into(),
    };
    lines.map(CommandReply::Lines).map_err(Into::into).into()
}

/// A signal must remove the partial file. A shell drops this future then, but a process with one
/// command would just end.
async fn export(
    target: &ShellTarget,
    file: &str,
    source: LineSource,
) -> Result<Vec<String>, String> {
    let signal = async {
        match (source == LineSource::AsArgument).then(Signals::new) {
            Some(Ok(mut signals)) => signals.any().await,
            _ => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        signal = signal => std::process::exit(signal.code()),
        lines = files::export(target, file) => lines,
    }
}
