//! Sends a request to a node of this release or of the previous one, over any transport.

use super::error::AdminError;
use super::previous_release;
use super::question::Answer;
use super::requests::{self, AdminRequest, AdminResponse};
use super::socket::protocol::encode;

/// `send` carries the bytes of one request to the node, and returns those of its response. The
/// result is None if they are cut short.
pub(super) async fn exchange<F, E>(
    request: &AdminRequest,
    send: impl Fn(Vec<u8>) -> F,
) -> Result<Option<AdminResponse>, E>
where
    F: Future<Output = Result<Vec<u8>, E>>,
{
    let bytes = send(requests::encode(request)).await?;
    let Ok(answer) = postcard::from_bytes::<Answer>(&bytes) else {
        return Ok(requests::decode(&bytes));
    };
    if !previous_release::is_refusal(&answer) {
        // A proxy reports that it has not reached the node.
        return Ok(answer.err().map(AdminError::Verbatim).map(Err));
    }
    let bytes = send(encode(&previous_release::question(request))).await?;
    let answer = postcard::from_bytes(&bytes).ok();
    Ok(answer.map(|answer| previous_release::response(request, answer)))
}
