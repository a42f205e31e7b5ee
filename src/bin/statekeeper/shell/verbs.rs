//! The shell commands about players, with their `help` texts.

use statekeeper::GenServer;

use crate::drill::victim;
use crate::players::Player;
use statekeeper::app::internal::{Argument, COUNTERS, Verb};

const PLAYER: Argument = Argument::KeyOf(Player::NAME);

/// In the order of `help`. `whereis` and `counters` replace built-in commands.
pub(crate) const VERBS: &[Verb] = &[
    Verb {
        name: "reward_player",
        arguments: "PLAYER AMOUNT [--id N]",
        erlang: "interface:reward_player(<<\"player1\">>, 5).",
        example: "reward_player player1 5",
        about: "adds points and shows the new total",
        details: "Adds AMOUNT to the player's points. An AMOUNT that is not an integer crashes the player's actor. A retry with the same --id, on any node, counts only once: use a long random number, so that it is unique.",
        completes: &[PLAYER],
        ..Verb::EMPTY
    },
    Verb {
        name: "points",
        arguments: "PLAYER",
        erlang: "interface:points(<<\"player1\">>).",
        example: "points player1",
        about: "shows a player's points",
        details: "Shows the points of a player, wherever it is. Unlike 'reward_player', this creates no player.",
        is_read_only: true,
        synonyms: &[
            "get",
            "get_player",
            "show",
            "show_player",
            "score",
            "balance",
            "total",
        ],
        completes: &[PLAYER],
        ..Verb::EMPTY
    },
    Verb {
        name: "players",
        arguments: "[BEGINNING] [--after NAME]",
        erlang: "interface:players().",
        example: "players pl",
        about: "lists the players of the whole cluster",
        details: "Lists the names of all players in the cluster, or of those that begin with BEGINNING. An interactive shell shows the first 100 and the command for the next page; a script gets all.",
        is_read_only: true,
        synonyms: &["list", "ls", "all_players", "list_players", "player"],
        completes: &[PLAYER],
        ..Verb::EMPTY
    },
    Verb {
        name: "local_players",
        erlang: "interface:local_players().",
        example: "local_players",
        about: "lists the players of this node",
        details: "Lists the players that are active on this node, with their points. 'players' also lists passivated players and those on other nodes.",
        is_read_only: true,
        ..Verb::EMPTY
    },
    Verb {
        name: "whereis",
        arguments: "PLAYER",
        erlang: "whereis(<<\"player1\">>).",
        example: "whereis player1",
        about: "shows the nodes of a player and its keeper",
        details: "Shows the node of the player, the node of its keeper, and the version of its state.",
        is_read_only: true,
        synonyms: &["find", "where", "locate"],
        completes: &[PLAYER],
        ..Verb::EMPTY
    },
    Verb {
        name: "kill",
        arguments: "PLAYER",
        erlang: "kill(<<\"player1\">>).",
        example: "kill player1",
        about: "crashes a player of this node",
        details: "Kills the actor of a player that runs on this node. Its supervisor restarts it from the backup: the next reward shows that nothing is lost.",
        completes: &[PLAYER],
        ..Verb::EMPTY
    },
    Verb {
        name: "delete_player",
        arguments: "PLAYER [--id N]",
        erlang: "interface:delete_player(<<\"player1\">>).",
        example: "delete_player player1",
        about: "deletes a player and its points for good",
        details: "Deletes a player with its points and its backups, wherever it is. The next reward creates a new one at 0. A retry with the same --id does not delete a player that was created later.",
        completes: &[PLAYER],
        ..Verb::EMPTY
    },
    Verb {
        name: "counters",
        about: "shows players, memory, queues and refusals",
        ..COUNTERS
    },
    Verb {
        name: "drill",
        arguments: "[NODE]",
        erlang: "drill().",
        example: "drill",
        about: "kills a node under load, and reports",
        details: "Kills another node while a few players of its own are rewarded, and reports how long they waited, whether a \
                  reward was lost or counted twice, and when all copies were back. It refuses if the cluster could not bear the \
                  loss. At the end the node runs again, or the report has the line that starts it.",
        completes: &[Argument::Member],
        ..Verb::EMPTY
    },
    Verb {
        name: victim::COMMAND,
        arguments: "[EPOCH]",
        ..Verb::EMPTY
    },
];
