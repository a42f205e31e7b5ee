//! Asks one node a query, and answers such a query.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding;
use crate::inspect::{LISTED_MAX, Listing};
use crate::node::admin::peer;
use crate::node::admin::requests::peers::NodeQuery;
use crate::node::admin::requests::{AdminReply, AdminRequest, UNEXPECTED};
use crate::node::top::top_actors;
use crate::node::{Node, jobs, sends, slow_handlers};
use crate::protocol::blob::Blob;
use crate::protocol::types::{Key, NodeName, is_page};
use crate::saved::kind_of;

use super::{actor, status};

impl NodeQuery {
    /// Asks a node, which may be `from` itself. The error is the reason why there is no answer.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        from: &Node,
        to: &NodeName,
    ) -> Result<T, String> {
        let answer = if to == from.name() {
            self.answer(from).await?
        } else {
            match peer::ask(&from.shared, to, &AdminRequest::Query(self.clone())).await? {
                Ok(AdminReply::Query(answer)) => answer,
                Ok(_) => return Err(UNEXPECTED.to_owned()),
                Err(error) => return Err(error.to_string()),
            }
        };
        encoding::read(&answer).map_err(|_| "it runs another release".to_owned())
    }

    pub(crate) async fn answer(&self, node: &Node) -> Result<Blob, String> {
        let shared = &*node.shared;
        let reply = match self {
            Self::Vitals => encode(&node.vitals()),
            Self::Identity => encode(&status::identity(node)),
            Self::Methods => listed(node.method_stats()),
            Self::Top(order, limit) => listed(top_actors(shared, *order, *limit)),
            Self::Jobs => encode(&jobs::most_urgent(shared)),
            Self::Sends => encode(&sends::waiting(shared)),
            Self::SlowHandlers => encode(&slow_handlers::list(shared)),
            Self::Unreadable => listed(node.unreadable()),
            Self::Types => {
                let own = shared.types.iter().filter(|(kind, _)| !is_page(**kind));
                listed(own.map(|(_, hosted)| hosted.info()).collect())
            }
            Self::Actor(actor_type, key) => {
                encode(&actor::local_copy(shared, key_of(actor_type, key)?).await)
            }
            Self::CheckStates(states) => encode(&node.check_hosted_states(states).await),
            Self::ReadSample(hashes) => match node.read_sample(hashes).await {
                Ok(unreadable) => encode(&unreadable),
                Err(error) => return Err(error.to_string()),
            },
            Self::WakeJobs(actor_type, key) => {
                shared.jobs().wake(&key_of(actor_type, key)?);
                encode(&())
            }
        };
        Ok(reply.into())
    }
}

pub(super) fn key_of(actor_type: &str, key: &str) -> Result<Key, String> {
    Key::check(key).map_err(|reason| format!("the key is invalid: {reason}"))?;
    Ok(Key::new(kind_of(actor_type), key))
}

fn listed<T: Serialize>(items: Vec<T>) -> Vec<u8> {
    encode(&Listing::of(items).truncated(LISTED_MAX))
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    encoding::append(message, &mut bytes).expect("our own messages are serializable");
    bytes
}
