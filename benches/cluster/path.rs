//! The paths that a reward can take, each of which the bench measures.

use std::fmt;
use std::str::FromStr;

/// What is measured.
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

impl Path {
    pub(crate) const ALL: [Self; 14] = [
        Self::Floor,
        Self::Local,
        Self::Guests,
        Self::LocalTwo,
        Self::Naive,
        Self::Erlang,
        Self::ErlangBatched,
        Self::Redis,
        Self::Spread,
        Self::SpreadThread,
        Self::Everywhere,
        Self::Mixed,
        Self::Reads,
        Self::GuestReads,
    ];

    pub(crate) fn is_erlang(self) -> bool {
        matches!(self, Self::Erlang | Self::ErlangBatched)
    }

    /// Whether each node has clients.
    pub(crate) fn has_clients_everywhere(self) -> bool {
        matches!(self, Self::Everywhere | Self::Mixed)
    }

    /// The name of the path in `--paths`.
    fn name(self) -> &'static str {
        match self {
            Self::LocalTwo => "two",
            Self::SpreadThread => "spread-thread",
            Self::Everywhere => "everywhere",
            Self::Redis => "redis",
            Self::Naive => "naive",
            Self::Erlang => "erlang",
            Self::ErlangBatched => "batched",
            other => other.order(),
        }
    }

    /// Whether the path is anything other than a reward on the player's own node.
    pub(crate) fn is_other(self) -> bool {
        matches!(
            self,
            Self::Spread
                | Self::SpreadThread
                | Self::Everywhere
                | Self::Mixed
                | Self::Reads
                | Self::GuestReads
        )
    }

    /// The name of the path in the `measure` command of the process with the clients.
    pub(crate) fn order(self) -> &'static str {
        match self {
            Self::Floor => "floor",
            Self::Local | Self::LocalTwo => "local",
            Self::Guests => "guests",
            Self::Spread | Self::SpreadThread | Self::Everywhere => "spread",
            Self::Mixed => "mixed",
            Self::Reads => "reads",
            Self::GuestReads => "guest-reads",
            Self::Naive | Self::Erlang | Self::ErlangBatched | Self::Redis => "-",
        }
    }
}

impl FromStr for Path {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|path| path.name() == name);
        found.ok_or_else(|| {
            let known: Vec<&str> = Self::ALL.into_iter().map(Self::name).collect();
            format!("no such path: {name}; there are {}", known.join(", "))
        })
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Floor => "floor: a local actor, no backup",
            Self::Local => "statekeeper, one keeper",
            Self::Guests => "statekeeper, one keeper, shared actors",
            Self::LocalTwo => "statekeeper, two keepers",
            Self::Naive => "one ractor_cluster call per reward",
            Self::Erlang => "Erlang, one call per reward",
            Self::ErlangBatched => "Erlang, batched by hand",
            Self::Spread => "statekeeper, any of three nodes asked",
            Self::SpreadThread => "statekeeper, any of three, one thread",
            Self::Redis => "Redis with a replica, pipelined",
            Self::Everywhere => "statekeeper, clients on all nodes",
            Self::Mixed => "statekeeper, 550 bytes, 3 of 4 read",
            Self::Reads => "statekeeper, reads under the lease",
            Self::GuestReads => "statekeeper, reads, shared actors",
        })
    }
}
