//! The paths that a reward can take, each of which the bench measures.

use std::fmt;
use std::str::FromStr;

/// The measured cases, in the order of the report.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Path {
    /// A local ractor actor, without a backup.
    Floor,
    /// Players of this node, one backup each on another node.
    Local,
    /// Like `Local`, but the players share a few ractor actors.
    Guests,
    /// Two backups each.
    LocalTwo,
    /// One ractor_cluster call per reward.
    Naive,
    /// One gen_server:call per reward.
    Erlang,
    /// One batch in flight per peer.
    ErlangBatched,
    /// Increments in a pipeline, and a `WAIT` for the replica.
    Redis,
    /// Players of all nodes, called through this one: two thirds of the calls are forwarded.
    Spread,
    /// Like `Spread`, but each node has one thread.
    SpreadThread,
    /// Like `Spread`, but the clients are spread over the nodes too.
    Everywhere,
    /// Like `Everywhere`, with states of 550 bytes, and one write to three reads.
    Mixed,
    /// Reads of players of this node.
    Reads,
    /// Like `Reads`, but the players share a few ractor actors.
    GuestReads,
}

/// Each path with its name and its title, in the order of the enum.
#[rustfmt::skip]
const PATHS: [(Path, &str, &str); 14] = [
    (Path::Floor, "floor", "floor: a local actor, no backup"),
    (Path::Local, "local", "statekeeper, one keeper"),
    (Path::Guests, "guests", "statekeeper, one keeper, shared actors"),
    (Path::LocalTwo, "two", "statekeeper, two keepers"),
    (Path::Naive, "naive", "one ractor_cluster call per reward"),
    (Path::Erlang, "erlang", "Erlang, one call per reward"),
    (Path::ErlangBatched, "batched", "Erlang, batched by hand"),
    (Path::Redis, "redis", "Redis with a replica, pipelined"),
    (Path::Spread, "spread", "statekeeper, any of three nodes asked"),
    (Path::SpreadThread, "spread-thread", "statekeeper, any of three, one thread"),
    (Path::Everywhere, "everywhere", "statekeeper, clients on all nodes"),
    (Path::Mixed, "mixed", "statekeeper, 550 bytes, 3 of 4 read"),
    (Path::Reads, "reads", "statekeeper, reads under the lease"),
    (Path::GuestReads, "guest-reads", "statekeeper, reads, shared actors"),
];

impl Path {
    pub(crate) fn all() -> [Self; 14] {
        PATHS.map(|(path, ..)| path)
    }

    /// The name of the path in `--paths`, and in the command `measure`.
    pub(crate) fn name(self) -> &'static str {
        PATHS[self as usize].1
    }

    /// Whether each node has clients.
    pub(crate) fn has_clients_everywhere(self) -> bool {
        matches!(self, Self::Everywhere | Self::Mixed)
    }

    /// Whether the path is anything other than a reward on the player's own node.
    pub(crate) fn is_other(self) -> bool {
        self >= Self::Spread
    }
}

impl FromStr for Path {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::all().into_iter().find(|path| path.name() == name);
        let known = Self::all().map(Self::name).join(", ");
        found.ok_or(format!("no such path; there are {known}"))
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(PATHS[*self as usize].2)
    }
}
