//! The actor type of the benchmark, and its states.

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo, Server};
use statekeeper_harness::bench::player::name;
use xxhash_rust::xxh3::xxh3_64;

pub(super) struct Document;

#[derive(Serialize, Deserialize)]
pub(super) enum Call {
    Put(Bytes, ReplyTo<()>),
    Count(ReplyTo<()>),
    Digest(ReplyTo<u64>),
}

impl GenServer for Document {
    const NAME: &'static str = "document";
    type State = (Bytes, u64);
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Self::State, BoxError> {
        Ok(Default::default())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: Call,
        (content, count): &mut Self::State,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Put(bytes, to) => {
                *content = bytes;
                to.reply(&())
            }
            Call::Count(to) => {
                *count += 1;
                to.reply(&())
            }
            Call::Digest(to) => Ok(to.reply(&xxh3_64(content))?.unchanged()),
        }
    }
}

pub(super) fn actor(node: &Node, key: usize) -> Server<Document> {
    node.actor::<Document>(&name("document", key))
}

/// Incompressible bytes.
pub(super) fn content(state_bytes: usize, key: usize, round: u64) -> Bytes {
    let mut bytes = vec![0; state_bytes];
    SmallRng::seed_from_u64(round << 40 | key as u64).fill_bytes(&mut bytes);
    bytes.into()
}
