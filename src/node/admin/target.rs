//! The node that gets the requests of a shell or a tool: the node of this process, or a running
//! node behind its admin socket.

use std::sync::Arc;

use super::attached::Attached;
use super::commands::reply::CommandResult;
use super::dispatcher::Dispatcher;
use super::error::AdminError;
use super::requests::{AdminReply, AdminRequest, AdminResponse, Invocation, UNEXPECTED};
use crate::node::Node;
use crate::protocol::types::NodeName;

/// The node that executes a shell's commands.
#[derive(Clone)]
pub(crate) enum ShellTarget {
    /// The node of this process. It stops with its shell.
    Local(Node, Arc<Dispatcher>),
    /// Another node, on this machine or another, to which the shell is attached.
    Remote(Attached),
}

impl ShellTarget {
    pub(crate) fn name(&self) -> &NodeName {
        match self {
            Self::Local(node, _) => node.name(),
            Self::Remote(node) => node.name(),
        }
    }

    pub(crate) async fn ask(&self, request: AdminRequest) -> AdminResponse {
        match self {
            Self::Local(node, dispatcher) => dispatcher.respond(node, request).await,
            Self::Remote(node) => node.request(&request).await.map_err(AdminError::new)?,
        }
    }

    pub(crate) async fn run(&self, invocation: Invocation) -> CommandResult {
        match self.ask(AdminRequest::Command(invocation)).await? {
            AdminReply::Command(reply) => Ok(reply),
            _ => Err(UNEXPECTED.into()),
        }
    }

    /// Waits until the node of this process has stopped, which an attached shell can cause. For
    /// another node this never completes, since that node may come back.
    pub(crate) async fn stopped(&self) {
        match self {
            Self::Local(node, _) => drop(node.departed().await),
            Self::Remote(_) => std::future::pending().await,
        }
    }
}
