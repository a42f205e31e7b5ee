//! The budget of one write in instructions, counted by valgrind. An owner's shard and a keeper's
//! run in one thread, and every message is serialized and deserialized. A count does not depend on
//! how busy the machine is.

use statekeeper_harness::skipped;

use std::convert::Infallible;
use std::env;
use std::process::Command;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::codec;
use statekeeper_protocol::engine::{CallAnswer, Capture, Msg, Ran, Selection};
use statekeeper_protocol::shard::{
    Effect, Input, Leased, OpenLinks, Settings, Shard, ShardFrame, requests,
};
use statekeeper_protocol::types::{ActorKind, ClusterId, Epoch, Key, Member, NodeId};
use statekeeper_protocol::view::View;

type Res<T> = Result<T, Box<dyn std::error::Error>>;

/// The measured instructions of one write, at owner and keeper together, in the profile `test`.
const MEASURED: f64 = 9_400.0;
/// The share by which a count may differ from [`MEASURED`]. A lower count fails too, so that the
/// budget follows each gain.
const TOLERANCE: f64 = 0.1;
/// The variable that tells the process under valgrind how many writes it makes.
const WRITES: &str = "BUDGET_WRITES";
/// The variable that tells that process to track changes, as for a backup.
const TRACKS: &str = "BUDGET_TRACKS";
/// The factor by which change tracking may raise the count.
const TRACKED_RATIO_MAX: f64 = 1.05;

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

#[test]
#[cfg_attr(
    not(debug_assertions),
    ignore = "the figure is that of the profile `test`"
)]
fn a_write_stays_within_its_budget_of_instructions() -> Res<()> {
    if let Ok(writes) = env::var(WRITES) {
        return run(writes.parse()?, env::var(TRACKS)?.parse()?);
    }
    if Command::new("valgrind").arg("--version").output().is_err() {
        skipped::skipped("instructions of the protocol", "there is no valgrind");
        return Ok(());
    }
    let each = instructions_per_write(false)?;
    let ratio = instructions_per_write(true)? / each;
    println!("{each:.0} instructions per write, and {ratio:.3} times as many with change tracking");
    assert!(
        ratio > 1.0 && ratio <= TRACKED_RATIO_MAX,
        "a tracked write takes {ratio:.3} times the instructions of another"
    );
    assert!(
        (each / MEASURED - 1.0).abs() <= TOLERANCE,
        "a write takes {each:.0} instructions, not {MEASURED}; if that is intended, change MEASURED"
    );
    Ok(())
}

fn instructions_per_write(tracks: bool) -> Res<f64> {
    let (short, long) = (2_000, 6_000);
    Ok((instructions(long, tracks)? - instructions(short, tracks)?) / f64::from(long - short))
}

/// Counts the instructions of a process that makes this many writes.
fn instructions(writes: u32, tracks: bool) -> Res<f64> {
    let run = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(env::current_exe()?)
        .env(WRITES, writes.to_string())
        .env(TRACKS, tracks.to_string())
        .output()?;
    let said = String::from_utf8_lossy(&run.stderr);
    match said.lines().find_map(|it| it.split_once("Collected : ")) {
        Some((_, count)) if run.status.success() => Ok(count.trim().parse()?),
        _ => Err(format!("no count: {said}{}", String::from_utf8_lossy(&run.stdout)).into()),
    }
}

/// Gives that many rewards, and fails if one of them is not acknowledged.
fn run(rewards: u64, tracks: bool) -> Res<()> {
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
    if tracks {
        pair.start_tracking(kind)?;
    }
    let keys: Vec<Key> = (0..usize::try_from(PLAYERS)?)
        .map(|number| Key::new(kind, format!("player{number:010}")))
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
    fn start_tracking(&mut self, kind: ActorKind) -> Res<()> {
        let input = Input::List {
            token: 0,
            kind,
            from: 0,
            selection: Box::new(Selection {
                backups: true,
                capture: Some(Capture::Changes(None)),
                ..Selection::default()
            }),
        };
        self.shards[0].handle(self.lease, input);
        self.carry_out(0)?;
        self.deliver()
    }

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
                Effect::Start { .. } | Effect::Listed { .. } => {}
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
