//! The queries between nodes, and one node's replies. Both are serialized by name, and travel as
//! commands that an application's command function never sees.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::admin::{Answer, Question};
use crate::encoding;
use crate::export::{SavedState, kind_of};
use crate::inspect::{LISTED_MAX, Listing, TopOrder};
use crate::node::top::top_actors;
use crate::node::{Node, jobs, sends, slow_handlers};
use crate::protocol::types::{Key, NodeName, is_page};
use crate::runtime::remote_command;

use super::{actor, status};

/// The command of [`NodeQuery::Vitals`].
pub(crate) const VITALS: &str = "statekeeper:vitals";

/// The beginning of any other query's command.
const PREFIX: &str = "statekeeper:inspect ";

/// A query to one node.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum NodeQuery {
    Vitals,
    Identity,
    Methods,
    Top(TopOrder, usize),
    Jobs,
    Sends,
    SlowHandlers,
    Unreadable,
    Types,
    /// Its copy of the actor with this type and key.
    Actor(String, String),
    /// Let the tasks of that actor's jobs ask it for their next attempt.
    WakeJobs(String, String),
    /// Why it cannot read each of these imported states.
    CheckStates(Vec<SavedState>),
    /// What it cannot read of the records with these hashes.
    ReadSample(Vec<u64>),
}

impl NodeQuery {
    /// The query in a command. None for any other command.
    pub(crate) fn of(question: &Question) -> Option<Result<Self, String>> {
        match question {
            Question::Run { line, .. } if line == VITALS => Some(Ok(Self::Vitals)),
            Question::Run { line, .. } => line.strip_prefix(PREFIX).map(decode),
            Question::Complete { .. } => None,
        }
    }

    pub(super) fn line(&self) -> String {
        match self {
            Self::Vitals => VITALS.to_owned(),
            query => format!("{PREFIX}{}", encode(query)),
        }
    }

    /// Asks a node, which may be `from` itself. The error is the reason why there is no reply.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        from: &Node,
        to: &NodeName,
    ) -> Result<T, String> {
        let answer = match to == from.name() {
            true => self.answer(from).await,
            false => remote_command::run(&from.shared, to, self.line()).await?,
        };
        answer.and_then(|lines| decode(&lines.concat()))
    }

    pub(crate) async fn answer(&self, node: &Node) -> Answer {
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
        Ok(vec![reply])
    }
}

pub(super) fn key_of(actor_type: &str, key: &str) -> Result<Key, String> {
    Key::check(key).map_err(|reason| format!("the key is invalid: {reason}"))?;
    Ok(Key::new(kind_of(actor_type), key))
}

fn listed<T: Serialize>(items: Vec<T>) -> String {
    encode(&Listing::of(items).truncated(LISTED_MAX))
}

fn encode(message: &impl Serialize) -> String {
    let mut bytes = Vec::new();
    encoding::append(message, &mut bytes).expect("our own messages are serializable");
    BASE64_STANDARD.encode(bytes)
}

fn decode<T: DeserializeOwned>(word: &str) -> Result<T, String> {
    let bytes = BASE64_STANDARD.decode(word).unwrap_or_default();
    encoding::read(&bytes).map_err(|_| "it runs another release".to_owned())
}
