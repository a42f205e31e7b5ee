//! Sends the requests of an erasure to other members. Each has a connection of its own, so a step
//! may take any time.

use std::time::Duration;

use tokio::time::sleep;

use crate::node::admin::peer;
use crate::node::admin::question::Answer;
use crate::node::admin::requests::peers::ErasureRequest;
use crate::node::admin::requests::{AdminReply, AdminRequest, UNEXPECTED};
use crate::protocol::types::NodeName;
use crate::runtime::shared::Shared;

/// How often a request is repeated whose connection has failed, and the pause before that. Each
/// request is idempotent.
const RETRIES_MAX: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Sends a request to another member, and waits for its answer.
pub(super) async fn send(shared: &Shared, member: &NodeName, request: ErasureRequest) -> Answer {
    let request = AdminRequest::Erasure(request);
    let mut retries = 0..RETRIES_MAX;
    loop {
        let reason = match peer::ask(shared, member, &request).await {
            Ok(Ok(AdminReply::Erasure(lines))) => return Ok(lines),
            Ok(Ok(_)) => return Err(UNEXPECTED.to_owned()),
            Ok(Err(error)) => return Err(error.to_string()),
            Err(reason) => reason,
        };
        if retries.next().is_none() {
            return Err(format!(
                "it does not answer ({reason}); wait until it is back"
            ));
        }
        sleep(RETRY_PAUSE).await;
    }
}
