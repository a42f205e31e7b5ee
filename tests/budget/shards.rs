//! An owner's shard and a keeper's in one thread, with every message serialized and deserialized,
//! for counting instructions.

use std::convert::Infallible;

use statekeeper::protocol::blob::Blob;
use statekeeper::protocol::codec;
use statekeeper::protocol::engine::{CallAnswer, Msg, Ran};
use statekeeper::protocol::shard::{
    Effect, Input, Leased, OpenLinks, Settings, Shard, ShardFrame, requests,
};
use statekeeper::protocol::types::{ActorKind, ClusterId, Epoch, Key, Member, NodeId};
use statekeeper::protocol::view::View;

use crate::support::Res;
use crate::support::player::name;

const PLAYERS: u64 = 1_000;
/// This many requests are submitted before their messages are delivered.
const IN_FLIGHT: u64 = 64;

/// The owner's shard and the keeper's.
struct Pair {
    ids: [NodeId; 2],
    shards: [Shard; 2],
    lease: Leased,
    points: u64,
    answered: u64,
}

/// Gives that many rewards, and fails if one of them is not acknowledged.
pub(crate) fn run(rewards: u64) -> Res<()> {
    let ids = ["a@h", "b@h"].map(|name| NodeId::new(name, 1));
    let view = View {
        recovery: None,
        cluster: ClusterId(1),
        epoch: Epoch(1),
        members: ids
            .iter()
            .map(|id| Member::new(id.clone(), "h:1"))
            .collect(),
        leaving: Vec::new(),
        cluster_config: Default::default(),
        later: Default::default(),
    };
    let shard = |id: &NodeId| Shard::new(id.clone(), view.clone(), Settings::default());
    let mut pair = Pair {
        shards: ids.each_ref().map(shard),
        ids,
        lease: Leased::of(&view, true),
        points: 0,
        answered: 0,
    };
    let kind = ActorKind::of("player");
    let keys: Vec<Key> = (0..usize::try_from(PLAYERS)?)
        .map(|number| Key::new(kind, name("player", number)))
        .collect();
    for token in 0..rewards {
        let input = Input::Call {
            token,
            key: keys[usize::try_from(token % PLAYERS)?].clone(),
            request: requests::plain(Blob::from(&[0, 2])),
            is_inside: false,
        };
        pair.shards[0].handle(pair.lease, input);
        pair.carry_out(0)?;
        if token % IN_FLIGHT == IN_FLIGHT - 1 {
            pair.deliver()?;
        }
    }
    pair.deliver()?;
    if pair.answered == rewards {
        return Ok(());
    }
    Err(format!("{} of {rewards} rewards were acknowledged", pair.answered).into())
}

impl Pair {
    fn deliver(&mut self) -> Res<()> {
        while self.send(0, 1)? | self.send(1, 0)? {}
        Ok(())
    }

    /// Sends one frame. Returns false if there is none.
    fn send(&mut self, from: usize, to: usize) -> Res<bool> {
        let mut messages: Vec<Msg> = Vec::new();
        let Some((_, head)) = self.shards[from].next_frame(&mut OpenLinks, &mut messages) else {
            return Ok(false);
        };
        let mut bytes = Vec::new();
        for msg in &mut messages {
            bytes.clear();
            codec::write(msg, &mut bytes)?;
            *msg = codec::read(&bytes)?;
        }
        let frame = ShardFrame {
            from: &self.ids[from],
            cluster: ClusterId(1),
            head,
            messages: messages.iter().map(|msg| Ok(msg.into())),
        };
        self.shards[to].receive_frame::<Infallible>(self.lease, frame)?;
        self.carry_out(to)?;
        Ok(true)
    }

    fn carry_out(&mut self, at: usize) -> Res<()> {
        while let Some(effect) = self.shards[at].next_effect() {
            match effect {
                Effect::Start { .. } => {}
                Effect::Run { key, gen_, .. } => {
                    self.points += 1;
                    // A state that begins with 0 would be that of a deleted player.
                    let state = self.points << 8 | 1;
                    let ran = Ran::Done {
                        reply: Blob::from(&[1]),
                        data: Some(Blob::from(&state.to_le_bytes())),
                    };
                    self.shards[at].handle(
                        self.lease,
                        Input::Ran {
                            key,
                            gen_,
                            ran,
                            direct: None,
                        },
                    );
                }
                Effect::Answer {
                    answer: CallAnswer::Reply(_),
                    ..
                } => self.answered += 1,
                other => return Err(format!("unexpected: {other:?}").into()),
            }
        }
        Ok(())
    }
}
