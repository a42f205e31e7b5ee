//! Sends a request to another node, as a remote shell does. Each has a connection of its own, and
//! needs a link but no quorum.

use super::exchange::exchange;
use super::requests::{AdminRequest, AdminResponse};
use crate::net::AskError;
use crate::protocol::types::NodeName;
use crate::runtime::shared::Shared;

/// Waits for the node's response for as long as the node keeps the connection alive.
///
/// # Errors
/// The reason why the node has not answered. It may still have carried the request out.
pub(super) async fn ask(
    shared: &Shared,
    node: &NodeName,
    request: &AdminRequest,
) -> Result<AdminResponse, String> {
    let net = shared.net().ok_or("this node has no network")?;
    let send = |request: Vec<u8>| async move {
        let mut response = Vec::new();
        match Box::pin(net.ask(node, &request, &mut response)).await {
            Ok(()) | Err(AskError::Lost(_)) => Ok(response),
            Err(AskError::NotLinked(reason)) => Err(reason),
            Err(AskError::Unreachable { reason, .. }) => Err(reason.to_string()),
            Err(error) => Err(error.to_string()),
        }
    };
    let response = exchange(request, send).await?;
    response.ok_or_else(|| "the connection broke".to_owned())
}
