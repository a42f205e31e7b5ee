//! Runs a command on another node, as a remote shell does. Each has a connection of its own, and
//! needs a link but no quorum.

use crate::admin::protocol::encode;
use crate::admin::{Answer, Question};
use crate::net::AskError;
use crate::protocol::types::NodeName;

use super::shared::Shared;

/// Waits for the node's answer for as long as the node keeps the connection alive.
///
/// # Errors
/// The reason why the node has not answered. It may still have run the command.
pub(crate) async fn run(shared: &Shared, node: &NodeName, line: String) -> Result<Answer, String> {
    let net = shared.net().ok_or("this node has no network")?;
    let person = false;
    let question = encode(&Question::Run { line, person });
    let mut answer = Vec::new();
    match Box::pin(net.ask(node, &question, &mut answer)).await {
        Ok(()) | Err(AskError::Lost(_)) => {
            postcard::from_bytes(&answer).map_err(|_| "the connection broke".to_owned())
        }
        Err(AskError::NotLinked(reason)) => Err(reason),
        Err(AskError::Unreachable { reason, .. }) => Err(reason.to_string()),
        Err(error) => Err(error.to_string()),
    }
}
