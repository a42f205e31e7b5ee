//! The node that gets a shell's requests: the node of this process, or a running node reached
//! through its admin socket.

use std::sync::Arc;

use crate::admin::{Answer, Attached, Question};
use crate::{Node, NodeName};
use futures_util::future::BoxFuture;

use crate::app::language::render;

/// The function with which a node answers a shell.
pub(crate) type Responder = Arc<dyn Fn(Node, Question) -> BoxFuture<'static, Answer> + Send + Sync>;

/// The node that executes a shell's commands.
#[derive(Clone)]
pub(crate) enum ShellTarget {
    /// The node of this process. It stops with its shell.
    Local(Node, Responder),
    /// Another node, on this machine or another, to which the shell is attached.
    Remote(Attached),
}

impl ShellTarget {
    /// The node's name, for the prompt.
    pub(crate) fn name(&self) -> &NodeName {
        match self {
            Self::Local(node, _) => node.name(),
            Self::Remote(node) => node.name(),
        }
    }

    /// Sends a request to the node, and returns its reply.
    pub(crate) async fn ask(&self, question: Question) -> Answer {
        match self {
            Self::Local(node, answer) => answer(node.clone(), question).await,
            Self::Remote(node) => match node.ask(&question).await {
                Ok(answer) => answer,
                Err(failure) => Err(render::error(&failure)),
            },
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
