//! The names of the shell's commands, their `help` texts, and "did you mean" suggestions for
//! unknown names.

/// The names of the commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verb {
    /// See [`Command::Connect`](crate::language::command::Command::Connect).
    Connect,
    /// See [`Command::Ping`](crate::language::command::Command::Ping).
    Ping,
    /// See [`Command::Nodes`](crate::language::command::Command::Nodes).
    Nodes,
    /// See [`Command::RewardPlayer`](crate::language::command::Command::RewardPlayer).
    RewardPlayer,
    /// See [`Command::Points`](crate::language::command::Command::Points).
    Points,
    /// See [`Command::Players`](crate::language::command::Command::Players).
    Players,
    /// See [`Command::LocalPlayers`](crate::language::command::Command::LocalPlayers).
    LocalPlayers,
    /// See [`Command::Whereis`](crate::language::command::Command::Whereis).
    Whereis,
    /// See [`Command::View`](crate::language::command::Command::View).
    View,
    /// See [`Command::Counters`](crate::language::command::Command::Counters).
    Counters,
    /// See [`Command::Alarms`](crate::language::command::Command::Alarms).
    Alarms,
    /// See [`Command::Drill`](crate::language::command::Command::Drill).
    Drill,
    /// See [`Command::Kill`](crate::language::command::Command::Kill).
    Kill,
    /// See [`Command::DeletePlayer`](crate::language::command::Command::DeletePlayer).
    DeletePlayer,
    /// See [`Command::Export`](crate::language::command::Command::Export).
    Export,
    /// See [`Command::Import`](crate::language::command::Command::Import).
    Import,
    /// See [`Command::Forget`](crate::language::command::Command::Forget).
    Forget,
    /// See [`Command::AcceptLoss`](crate::language::command::Command::AcceptLoss).
    AcceptLoss,
    /// See [`Command::WaitSafe`](crate::language::command::Command::WaitSafe).
    WaitSafe,
    /// See [`Command::Rebalance`](crate::language::command::Command::Rebalance).
    Rebalance,
    /// See [`Command::StopAll`](crate::language::command::Command::StopAll).
    StopAll,
    /// See [`Command::Leave`](crate::language::command::Command::Leave).
    Leave,
    /// See [`Command::Help`](crate::language::command::Command::Help).
    Help,
    /// See [`Command::Quit`](crate::language::command::Command::Quit).
    Quit,
}

/// The text of `help` about a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct HelpEntry {
    /// Its name.
    pub(crate) name: &'static str,
    /// Its arguments.
    pub(crate) arguments: &'static str,
    /// The same as a call in Erlang's syntax.
    pub(crate) erlang: &'static str,
    /// A call that could be typed.
    pub(crate) example: &'static str,
    /// A short description.
    pub(crate) about: &'static str,
    /// Further explanations.
    pub(crate) details: &'static str,
}

impl HelpEntry {
    /// The name and its arguments.
    pub(crate) fn usage(&self) -> String {
        format!("{} {}", self.name, self.arguments)
            .trim_end()
            .to_owned()
    }
}

impl Verb {
    /// All commands, in the order of `help`.
    pub(crate) const ALL: [Self; 24] = [
        Self::Connect,
        Self::Ping,
        Self::Nodes,
        Self::RewardPlayer,
        Self::Points,
        Self::Players,
        Self::LocalPlayers,
        Self::Whereis,
        Self::View,
        Self::Counters,
        Self::Alarms,
        Self::Drill,
        Self::Kill,
        Self::DeletePlayer,
        Self::Export,
        Self::Import,
        Self::Forget,
        Self::AcceptLoss,
        Self::WaitSafe,
        Self::Rebalance,
        Self::StopAll,
        Self::Leave,
        Self::Help,
        Self::Quit,
    ];

    /// The text of `help` about this command.
    pub(crate) const fn entry(self) -> HelpEntry {
        match self {
            Self::Connect => HelpEntry {
                name: "connect",
                arguments: "NAME[@HOST[:PORT]]",
                erlang: "net_kernel:connect_node('app_node2@host').",
                example: "connect app_node2",
                about: "joins this node and another",
                details: "Joins this node and another into one cluster. One connect to any member suffices.",
            },
            Self::Ping => HelpEntry {
                name: "ping",
                arguments: "NAME[@HOST[:PORT]]",
                erlang: "net_adm:ping('app_node2@host').",
                example: "ping app_node2",
                about: "connects, and answers pong or pang",
                details: "Connects as 'connect' does, and answers pong, or pang if that failed. 'connect' tells why.",
            },
            Self::Nodes => HelpEntry {
                name: "nodes",
                arguments: "",
                erlang: "nodes().",
                example: "nodes",
                about: "lists the other nodes that are connected",
                details: "Lists the other members of the cluster. A suspended node leaves out those that it waits for.",
            },
            Self::RewardPlayer => HelpEntry {
                name: "reward_player",
                arguments: "PLAYER AMOUNT [--id N]",
                erlang: "interface:reward_player(<<\"player1\">>, 5).",
                example: "reward_player player1 5",
                about: "adds points and shows the new total",
                details: "Adds AMOUNT to the player's points. An AMOUNT that is not an integer crashes the player's actor. A retry with the same --id, on any node, counts only once: use a long random number, so that it is unique.",
            },
            Self::Points => HelpEntry {
                name: "points",
                arguments: "PLAYER",
                erlang: "interface:points(<<\"player1\">>).",
                example: "points player1",
                about: "shows a player's points",
                details: "Shows the points of a player, wherever it is. Unlike 'reward_player', this creates no player.",
            },
            Self::Players => HelpEntry {
                name: "players",
                arguments: "[BEGINNING] [--after NAME]",
                erlang: "interface:players().",
                example: "players pl",
                about: "lists the players of the whole cluster",
                details: "Lists the names of all players in the cluster, or of those that begin with BEGINNING. An interactive shell shows the first 100 and the command for the next page; a script gets all.",
            },
            Self::LocalPlayers => HelpEntry {
                name: "local_players",
                arguments: "",
                erlang: "interface:local_players().",
                example: "local_players",
                about: "lists the players of this node",
                details: "Lists the players that are active on this node, with their points. 'players' also lists passivated players and those on other nodes.",
            },
            Self::Whereis => HelpEntry {
                name: "whereis",
                arguments: "PLAYER",
                erlang: "whereis(<<\"player1\">>).",
                example: "whereis player1",
                about: "shows the nodes of a player and its keeper",
                details: "Shows the node of the player, the node of its keeper, and the version of its state.",
            },
            Self::View => HelpEntry {
                name: "view",
                arguments: "",
                erlang: "view().",
                example: "view",
                about: "shows the cluster and this node's state",
                details: "Shows the id, the epoch and the members of the cluster, and what this node is doing.",
            },
            Self::Counters => HelpEntry {
                name: "counters",
                arguments: "",
                erlang: "counters().",
                example: "counters",
                about: "shows players, memory, queues and refusals",
                details: "Shows how many players this node has, including backups and passivated ones (--players-max limits them), how many bytes of requests are queued on it, the bytes of memory that it uses, may use (--memory-max) and would need after a failover, how many writes it has refused at a limit, how many of its players are busy and how many it has moved away, what its network counted since it started, and how far its disk lags and how much it holds. In a healthy cluster, of the network counters only accepted, unfinished, refused_duplicate, links_up and links_down grow.",
            },
            Self::Alarms => HelpEntry {
                name: "alarms",
                arguments: "",
                erlang: "alarms().",
                example: "alarms",
                about: "lists what needs an operator",
                details: "Lists the alarms of this node, each with its start time and what to do. An alarm ends by itself when its cause does.",
            },
            Self::Drill => HelpEntry {
                name: "drill",
                arguments: "[NODE]",
                erlang: "drill().",
                example: "drill",
                about: "kills a node under load, and reports",
                details: "Kills another node while a few players of its own are rewarded, and reports how long they waited, whether a \
                          reward was lost or counted twice, and when all copies were back. It refuses if the cluster could not bear the \
                          loss. At the end the node runs again, or the report has the line that starts it.",
            },
            Self::Kill => HelpEntry {
                name: "kill",
                arguments: "PLAYER",
                erlang: "kill(<<\"player1\">>).",
                example: "kill player1",
                about: "crashes a player of this node",
                details: "Kills the actor of a player that runs on this node. Its supervisor restarts it from the backup: the next reward shows that nothing is lost.",
            },
            Self::DeletePlayer => HelpEntry {
                name: "delete_player",
                arguments: "PLAYER [--id N]",
                erlang: "interface:delete_player(<<\"player1\">>).",
                example: "delete_player player1",
                about: "deletes a player and its points for good",
                details: "Deletes a player with its points and its backups, wherever it is. The next reward creates a new one at 0. A retry with the same --id does not delete a player that was created later.",
            },
            Self::Export => HelpEntry {
                name: "export",
                arguments: "FILE",
                erlang: "export(\"players.jsonl\").",
                example: "export players.jsonl",
                about: "writes all players into a new file",
                details: "Writes each actor of the cluster, such as a player, as one line of JSON, while the cluster keeps serving. The file must not exist yet, and is on the machine of this shell; '-' is standard output. A name with spaces stands in double quotes.",
            },
            Self::Import => HelpEntry {
                name: "import",
                arguments: "FILE [--replace]",
                erlang: "import(\"players.jsonl\").",
                example: "import players.jsonl",
                about: "reads what 'export' has written",
                details: "Creates the actors of a file that 'export' has written, in this cluster or another one. An existing actor stays as it is; with --replace it gets the state and the timers of the file. A truncated or incomplete export is an error; --allow-incomplete imports what it has.",
            },
            Self::Forget => HelpEntry {
                name: "forget",
                arguments: "NAME...",
                erlang: "forget('app_node3@host').",
                example: "forget app_node3",
                about: "vouches that nodes are gone for good",
                details: "Vouches that nodes are gone for good, so that no node waits for them or for their stores. Data that only they had is lost.",
            },
            Self::AcceptLoss => HelpEntry {
                name: "accept_loss",
                arguments: "",
                erlang: "accept_loss().",
                example: "accept_loss",
                about: "continues although data may be lost",
                details: "Resumes service if the nodes refuse requests because data may be lost (--on-possible-loss refuse), or wait for the disks of missing nodes: players stored only there start afresh. If the nodes are already serving, it clears their notice POSSIBLE LOSS.",
            },
            Self::WaitSafe => HelpEntry {
                name: "wait_safe",
                arguments: "",
                erlang: "wait_safe().",
                example: "wait_safe",
                about: "waits until the next node may stop",
                details: "Ends when this node serves, and all copies are in place and on disk. In a rolling restart, run it on the \
                          node that was started last. After a minute it fails, and says what is missing.",
            },
            Self::Rebalance => HelpEntry {
                name: "rebalance",
                arguments: "",
                erlang: "rebalance().",
                example: "rebalance",
                about: "spreads the busy players now, and waits",
                details: "Makes all members move busy players now, to their callers or to nodes with less load, and reports how many \
                          have moved. It also works with --rebalance-after never. After five minutes it fails, and says what to do.",
            },
            Self::StopAll => HelpEntry {
                name: "stop_all",
                arguments: "",
                erlang: "stop_all().",
                example: "stop_all",
                about: "stops the whole cluster, losing nothing",
                details: "A full shutdown: all members write everything to their disks, and exit. When all are restarted, they restore it. \
                          If a member has no disk, or one that accepts no writes, no node stops.",
            },
            Self::Leave => HelpEntry {
                name: "leave",
                arguments: "",
                erlang: "leave().",
                example: "leave",
                about: "hands everything over, leaves and ends",
                details: "Hands everything over to the other nodes, leaves the cluster for good, and ends the node. In an attached shell as well. After any other end ('quit', a signal) the others expect the node back.",
            },
            Self::Help => HelpEntry {
                name: "help",
                arguments: "[COMMAND]",
                erlang: "help().",
                example: "help reward_player",
                about: "lists the commands, or explains one",
                details: "Lists all commands, or explains one.",
            },
            Self::Quit => HelpEntry {
                name: "quit",
                arguments: "",
                erlang: "q().",
                example: "quit",
                about: "ends this shell",
                details: "Ends this shell; so do exit, Ctrl-D and the end of the input. A node that was started with the shell leaves. A node that the shell is attached to (--remsh) keeps running.",
            },
        }
    }

    /// Whether the command is read-only: it changes no player, nor the cluster, nor the shell.
    pub(crate) const fn is_read_only(self) -> bool {
        match self {
            Self::Nodes
            | Self::Points
            | Self::Players
            | Self::LocalPlayers
            | Self::Whereis
            | Self::View
            | Self::Counters
            | Self::Alarms
            | Self::Help => true,
            Self::Connect
            | Self::Ping
            | Self::RewardPlayer
            | Self::Drill
            | Self::Kill
            | Self::DeletePlayer
            | Self::Export
            | Self::Import
            | Self::Forget
            | Self::AcceptLoss
            | Self::WaitSafe
            | Self::Rebalance
            | Self::StopAll
            | Self::Leave
            | Self::Quit => false,
        }
    }

    /// The command of that name, in either syntax.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let own = match name {
            "net_kernel:connect_node" | "connect_node" => "connect",
            "net_adm:ping" => "ping",
            "erlang:nodes" => "nodes",
            "exit" | "q" | "c:q" | "halt" | "erlang:halt" | "init:stop" => "quit",
            other => other.strip_prefix("interface:").unwrap_or(other),
        };
        Self::ALL.into_iter().find(|verb| verb.entry().name == own)
    }
}

/// Synonyms that users type for read-only commands.
const SYNONYMS: [(Verb, &[&str]); 6] = [
    (
        Verb::Players,
        &[
            "list",
            "ls",
            "keys",
            "all_players",
            "list_players",
            "player",
        ],
    ),
    (
        Verb::Points,
        &[
            "get",
            "get_player",
            "read",
            "show",
            "show_player",
            "score",
            "balance",
            "total",
        ],
    ),
    (
        Verb::View,
        &[
            "self", "node", "status", "state", "cluster", "members", "info", "health",
        ],
    ),
    (Verb::Counters, &["stats", "metrics", "count"]),
    (Verb::Whereis, &["find", "where", "locate"]),
    (Verb::Help, &["man", "commands", "usage"]),
];

/// The command that was probably meant by `name`. It is always read-only, because users accept a
/// suggestion without much thought.
pub(crate) fn guess(name: &str) -> Option<&'static str> {
    let name = name.to_lowercase();
    let (module, own) = name.rsplit_once(':').unwrap_or(("interface", &name));
    // Functions of other Erlang modules are not misspelt commands.
    if !matches!(module, "interface" | "net_kernel" | "net_adm" | "erlang") {
        return None;
    }
    let known = SYNONYMS.iter().find(|(_, words)| words.contains(&own));
    let verb = known.map_or_else(|| nearest(own), |(verb, _)| Some(*verb));
    verb.filter(|verb| verb.is_read_only())
        .map(|verb| verb.entry().name)
}

/// The command with the smallest edit distance to `own`, if any is close.
fn nearest(own: &str) -> Option<Verb> {
    /// No command is that long; the distance takes quadratic time.
    const LENGTH_MAX: usize = 40;
    if own.chars().count() > LENGTH_MAX || !own.starts_with(char::is_alphabetic) {
        return None;
    }
    let names = Verb::ALL.map(|verb| (verb, verb.entry().name));
    let names = names.into_iter().chain([(Verb::Quit, "exit")]);
    names
        .map(|(verb, known)| {
            let whole = strsim::damerau_levenshtein(own, known);
            // A prefix of a name counts as one more edit.
            let begun: String = known.chars().take(own.chars().count()).collect();
            let beginning = 1 + strsim::damerau_levenshtein(own, &begun);
            let is_beginning = own.len() >= 4 || own.len() >= 2 && known.starts_with(own);
            let distance = if is_beginning {
                whole.min(beginning)
            } else {
                whole
            };
            (distance, known.len(), verb)
        })
        .filter(|(distance, len, _)| *distance <= 1.max(len / 3))
        .min_by_key(|(distance, ..)| *distance)
        .map(|(.., verb)| verb)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guess_never_changes_anything() {
        for verb in Verb::ALL.into_iter().filter(|verb| !verb.is_read_only()) {
            let name = verb.entry().name;
            // Every prefix, and every omission of one letter.
            for at in 0..name.len() {
                for typed in [
                    name[..at].to_owned(),
                    format!("{}{}", &name[..at], &name[at + 1..]),
                ] {
                    let guess = guess(&typed).and_then(Verb::named);
                    assert!(guess.is_none_or(Verb::is_read_only), "{typed}: {guess:?}");
                }
            }
        }
        for typed in ["clear", "exi", "stop", "reward", "delete", "kill_player"] {
            assert_eq!(guess(typed), None, "{typed}");
        }
    }

    #[test]
    fn a_word_near_a_read_only_command_is_understood() {
        for (typed, meant) in [
            ("player", "players"),
            ("playrs", "players"),
            ("all_players", "players"),
            ("local_player", "local_players"),
            ("pionts", "points"),
            ("self", "view"),
            ("NODS", "nodes"),
            ("hlep", "help"),
            ("interface:where", "whereis"),
        ] {
            assert_eq!(guess(typed), Some(meant), "{typed}");
        }
    }
}
