//! Fault injection: crashes, pauses, network partitions and membership changes, in an order that
//! the seed decides. No more nodes fail at once than the plan's backups cover, unless the run tests
//! exactly that.

use std::thread;
use std::time::Duration;

use statekeeper_harness::rng::Rng;

use super::fleet::Fleet;

/// Longer than the failure detector's timeout (`--suspicion`): a node that is silent so long is
/// evicted.
const LONG_MS: (u64, u64) = (2_500, 5_000);
/// Shorter than that timeout: no node needs to be evicted.
const SHORT_MS: (u64, u64) = (100, 1_700);

/// Ends just before the other nodes agree to evict one.
const SPREAD_MS: (u64, u64) = (1_300, 2_100);

/// One kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A process is killed, and restarted after its eviction.
    Kill,
    /// A process is killed and restarted at once.
    Restart,
    /// A process is frozen for less than the failure detector's timeout.
    FreezeShort,
    /// A process is frozen until some time after its eviction.
    FreezeLong,
    /// A machine is unplugged briefly.
    UnplugShort,
    /// A machine is unplugged until some time after its eviction.
    UnplugLong,
    /// A partial partition: two machines cannot reach each other, but all others reach both.
    Between,
    /// An asymmetric partition: packets between two machines are lost in one direction.
    OneWay,
    /// Two machines cannot reach each other, and then one of them receives nothing at all. It is
    /// evicted while it holds a lease, and cannot be notified.
    Spreading,
    /// A machine's outgoing packets are lost. It still receives.
    Mute,
    /// A machine's incoming packets are lost. It still sends.
    Deaf,
    /// A partition into a majority and a minority: 2/1, 3/1, 3/2.
    Split,
    /// A partition without a majority: 1/1/1, 2/2, 2/2/1.
    Shatter,
    /// A node leaves gracefully and rejoins.
    Leave,
    /// A rolling restart: each node in turn leaves and rejoins.
    Rolling,
    /// A new node joins. If no spare node is left, one leaves instead.
    Join,
    /// A node is killed while a new one joins.
    KillAtJoin,
    /// Actors are killed on their nodes.
    KillActors,
    /// Two processes are killed at the same moment.
    KillTwo,
    /// A process is frozen and another one killed.
    FreezeAndKill,
}

impl Fault {
    /// The faults that take out at most one node at a time.
    pub(crate) const SINGLE: [Self; 16] = [
        Self::Kill,
        Self::Restart,
        Self::FreezeShort,
        Self::FreezeLong,
        Self::UnplugShort,
        Self::UnplugLong,
        Self::Between,
        Self::OneWay,
        Self::Mute,
        Self::Deaf,
        Self::Shatter,
        Self::Leave,
        Self::Rolling,
        Self::Join,
        Self::KillAtJoin,
        Self::KillActors,
    ];
    /// The faults that can take out two nodes.
    pub(crate) const DOUBLE: [Self; 4] = [
        Self::KillTwo,
        Self::FreezeAndKill,
        Self::Split,
        Self::Spreading,
    ];

    /// How many nodes may lose their data.
    pub(crate) fn costs(self, nodes: usize) -> usize {
        match self {
            // With three nodes, the remaining two cannot evict one of themselves.
            Self::Spreading => nodes.min(4) - 2,
            Self::KillTwo | Self::FreezeAndKill => 2,
            Self::Split => (nodes - 1) / 2,
            Self::FreezeShort
            | Self::UnplugShort
            | Self::Leave
            | Self::Rolling
            | Self::KillActors => 0,
            Self::Kill
            | Self::Restart
            | Self::FreezeLong
            | Self::UnplugLong
            | Self::Between
            | Self::OneWay
            | Self::Mute
            | Self::Deaf
            | Self::Shatter
            | Self::Join
            | Self::KillAtJoin => 1,
        }
    }

    /// Injects the fault and undoes it. Afterwards all nodes run, and the network is intact.
    pub(crate) fn apply(self, fleet: &Fleet, rng: &mut Rng) -> Result<(), String> {
        let mut names = fleet.cluster.names();
        shuffle(&mut names, rng);
        let (one, remaining) = names.split_first().ok_or("no node runs")?;
        let two = remaining.first().ok_or("one node runs")?;
        let remaining = sorted(remaining);
        let others = sorted(&names[2..]);
        let half = (names.len() - 1) / 2;
        fleet.record_event(format!("fault {self:?}: {one}, {two}"));
        match self {
            Self::Kill => {
                fleet.kill(one);
                fleet.wait_members(&remaining)?;
                pause(rng, (0, 1_000));
                fleet.start(one);
            }
            Self::Restart => {
                fleet.kill(one);
                fleet.start(one);
            }
            Self::FreezeShort => {
                fleet.freeze(one);
                pause(rng, SHORT_MS);
            }
            Self::FreezeLong => {
                fleet.freeze(one);
                fleet.wait_members(&remaining)?;
                pause(rng, (0, 3_000));
            }
            Self::UnplugShort => {
                fleet.unplug(one);
                pause(rng, SHORT_MS);
            }
            Self::UnplugLong => {
                fleet.unplug(one);
                fleet.wait_members(&remaining)?;
                pause(rng, (0, 3_000));
            }
            Self::Between => {
                fleet.split(&[vec![one.clone()], vec![two.clone()]]);
                pause(rng, LONG_MS);
            }
            Self::OneWay => {
                fleet.silence(one, two);
                pause(rng, LONG_MS);
            }
            Self::Spreading => {
                fleet.split(&[vec![one.clone()], vec![two.clone()]]);
                pause(rng, SPREAD_MS);
                remaining.iter().for_each(|other| fleet.silence(other, one));
                pause(rng, LONG_MS);
            }
            Self::Mute => {
                remaining.iter().for_each(|other| fleet.silence(one, other));
                pause(rng, LONG_MS);
            }
            Self::Deaf => {
                remaining.iter().for_each(|other| fleet.silence(other, one));
                pause(rng, LONG_MS);
            }
            Self::Split => {
                let (few, many) = names.split_at(half);
                fleet.record_event(format!("{few:?} / {many:?}"));
                fleet.split(&[few.to_vec(), many.to_vec()]);
                fleet.wait_members(&sorted(many))?;
                pause(rng, (0, 2_000));
            }
            Self::Shatter => {
                let groups: Vec<Vec<String>> =
                    names.chunks(names.len() / 2).map(<[_]>::to_vec).collect();
                fleet.record_event(format!("{groups:?}"));
                fleet.split(&groups);
                pause(rng, LONG_MS);
            }
            Self::Leave => {
                fleet.leave(one)?;
                pause(rng, (0, 500));
                fleet.start(one);
                fleet.connect(one)?;
            }
            Self::Rolling => {
                for name in sorted(&names) {
                    fleet.leave(&name)?;
                    fleet.start(&name);
                    fleet.connect(&name)?;
                    fleet.wait_serving()?;
                }
            }
            Self::Join => match rng.pick(&fleet.idle()) {
                Some(new) => {
                    fleet.start(&new);
                    fleet.connect(&new)?;
                }
                None => fleet.leave(one)?,
            },
            Self::KillAtJoin => {
                if let Some(new) = rng.pick(&fleet.idle()) {
                    fleet.start(&new);
                    fleet.connect(&new)?;
                }
                fleet.kill(one);
                pause(rng, (0, 3_000));
                fleet.start(one);
            }
            Self::KillActors => names.iter().for_each(|name| fleet.kill_actors(name)),
            Self::KillTwo => {
                fleet.kill(one);
                fleet.kill(two);
                fleet.wait_members(&others)?;
                fleet.start(one);
                fleet.start(two);
            }
            Self::FreezeAndKill => {
                fleet.freeze(one);
                pause(rng, (0, 2_500));
                fleet.kill(two);
                fleet.wait_members(&others)?;
                fleet.start(two);
            }
        }
        fleet.heal();
        fleet.record_event("all is repaired");
        fleet.wait_serving()
    }
}

fn pause(rng: &mut Rng, (from, to): (u64, u64)) {
    thread::sleep(Duration::from_millis(rng.between(from, to)));
}

fn shuffle(names: &mut [String], rng: &mut Rng) {
    for at in (1..names.len()).rev() {
        names.swap(at, rng.between(0, at as u64 + 1) as usize);
    }
}

fn sorted(names: &[String]) -> Vec<String> {
    let mut names = names.to_vec();
    names.sort();
    names
}
