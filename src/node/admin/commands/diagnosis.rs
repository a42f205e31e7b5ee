//! The lists that show what is wrong, and change nothing.

use clap::Subcommand;
use serde::{Deserialize, Serialize};

use super::actor::check_type;
use super::reply::{CommandReport, CommandResult, Format};
use crate::node::Node;

#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub(crate) enum AlarmCommand {
    /// Lists what needs an operator
    ///
    /// Lists the alarms of all nodes, each with its age and what to do. An alarm ends by itself
    /// when its cause does.
    List(Format),
}

impl AlarmCommand {
    pub(super) async fn run(self, node: &Node) -> CommandResult {
        let Self::List(format) = self;
        format.reply(CommandReport::Alarms(node.inspect().alarms().await))
    }
}

#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub(crate) enum MethodCommand {
    /// Shows each method's calls, errors and times
    ///
    /// The counts are those of about the last minute, in the whole cluster. REFUSED counts the
    /// calls that the method answered with its own Err, FAILED its other errors and its panics, and
    /// OVERLOAD the calls that were rejected for overload. HANDLER and MAILBOX are mean times.
    /// --json also has totals and histograms.
    List {
        /// Only the methods of this actor type
        #[arg(value_name = "TYPE")]
        actor_type: Option<String>,
        #[command(flatten)]
        format: Format,
    },
}

impl MethodCommand {
    pub(super) async fn run(self, node: &Node) -> CommandResult {
        let Self::List { actor_type, format } = self;
        let mut methods = node.inspect().methods().await;
        if let Some(name) = actor_type {
            methods.items.retain(|method| method.actor_type == name);
            if methods.items.is_empty() {
                check_type(node, &name)?;
            }
        }
        format.reply(CommandReport::Methods(methods))
    }
}

#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub(crate) enum HandlerCommand {
    /// Lists the handlers that are slow
    ///
    /// Lists the handlers that have run for a second or more on any node, the oldest first.
    List(Format),
}

impl HandlerCommand {
    pub(super) async fn run(self, node: &Node) -> CommandResult {
        let Self::List(format) = self;
        format.reply(CommandReport::Handlers(
            node.inspect().slow_handlers().await,
        ))
    }
}

#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub(crate) enum SendCommand {
    /// Lists the sends that wait, and why
    ///
    /// Lists the sends in the outboxes of all nodes, failing ones first.
    List(Format),
}

impl SendCommand {
    pub(super) async fn run(self, node: &Node) -> CommandResult {
        let Self::List(format) = self;
        format.reply(CommandReport::Sends(node.inspect().sends().await))
    }
}
