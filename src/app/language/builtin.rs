//! The commands that the shell of every application has, with their `help` texts.
//! `shell/execute.rs` executes them.

use super::verb::Argument::{Command, Key, Member, Neighbour, Type};
use super::verb::Verb;

/// The option that gives a request id, for deduplication.
pub(crate) const ID: &str = "--id";
/// The option that continues a listing (pagination).
pub const AFTER: &str = "--after";
/// The option that lets an import overwrite actors.
pub(crate) const REPLACE: &str = "--replace";
/// The option that lets an import accept an incomplete export.
pub(crate) const ALLOW_INCOMPLETE: &str = "--allow-incomplete";

/// The built-in commands that release 0.2.17 did not have. An application may have had a command of
/// such a name first, so its own one replaces ours. Each new command belongs here.
pub(crate) const REPLACEABLE: [&str; 7] = [
    "actors",
    "discard",
    "erase",
    "migrate",
    "resume_imported",
    "unreadable",
    "versions",
];

/// In the order of `help`.
pub(crate) const BUILT_IN: &[Verb] = &[
    Verb {
        name: "call",
        arguments: "TYPE KEY JSON [--id N]",
        example: r#"call account ann {"deposit": {"amount": 5}}"#,
        about: "calls an actor, and shows its reply",
        details: "Makes any call of an actor, and creates the actor if it does not exist. The call is JSON, as in the HTTP API; one without arguments is just its name. A retry with the same --id, on any node, counts only once.",
        completes: &[Type, Key],
        ..Verb::EMPTY
    },
    Verb {
        name: "read",
        arguments: "TYPE KEY",
        example: "read account ann",
        about: "shows an actor's state as JSON",
        details: "Shows the state of an actor, wherever it is. This creates no actor.",
        is_read_only: true,
        synonyms: &["get", "show"],
        completes: &[Type, Key],
        ..Verb::EMPTY
    },
    Verb {
        name: "keys",
        arguments: "TYPE [PREFIX] [--after KEY]",
        example: "keys account a",
        about: "lists the actors of the whole cluster",
        details: "Lists the keys of all actors of that type, or those that begin with PREFIX. An interactive shell shows the first 100 and the command for the next page; a script gets all.",
        is_read_only: true,
        synonyms: &["list", "ls"],
        completes: &[Type, Key],
        ..Verb::EMPTY
    },
    Verb {
        name: "actors",
        arguments: "TYPE",
        example: "actors account",
        about: "lists the actors of this node",
        details: "Lists the actors of that type that are active on this node, with their keepers and versions.",
        is_read_only: true,
        completes: &[Type],
        ..Verb::EMPTY
    },
    Verb {
        name: "servers",
        arguments: "TYPE",
        about: "is the deprecated name of 'actors'",
        is_read_only: true,
        completes: &[Type],
        ..Verb::EMPTY
    },
    Verb {
        name: "whereis",
        arguments: "TYPE KEY",
        example: "whereis account ann",
        about: "shows the nodes of an actor and its keeper",
        details: "Shows the node of the actor, the node of its keeper, and the version of its state.",
        is_read_only: true,
        synonyms: &["find", "where", "locate"],
        completes: &[Type, Key],
        ..Verb::EMPTY
    },
    Verb {
        name: "timers",
        arguments: "TYPE KEY",
        example: "timers account ann",
        about: "lists the timers of an actor",
        details: "Lists the timers of an actor, the next one first.",
        is_read_only: true,
        completes: &[Type, Key],
        ..Verb::EMPTY
    },
    Verb {
        name: "sends",
        example: "sends",
        about: "lists the sends that wait on this node",
        details: "Lists the sends that wait in the outboxes of this node's active actors, the oldest first. Each line has a sender, a receiver, the number of sends, the time of the oldest, and why they wait. Run it on each node to see all.",
        is_read_only: true,
        synonyms: &["outbox", "outboxes"],
        ..Verb::EMPTY
    },
    Verb {
        name: "jobs",
        example: "jobs",
        about: "lists the jobs of this node",
        details: "Lists the jobs of this node's active actors, the oldest first. Each line has the actor, the job's name and type, when it was started, its attempt, and whether it runs or why it waits. Run it on each node to see all.",
        is_read_only: true,
        synonyms: &["tasks"],
        ..Verb::EMPTY
    },
    Verb {
        name: "slow_handlers",
        example: "slow_handlers",
        about: "lists the slow handlers on this node",
        details: "Lists the handlers on this node that have run for a second or more, the oldest first. Each line has an actor, the name of its call, and since when it is busy. Run it on each node to see all.",
        is_read_only: true,
        synonyms: &["busy", "slow"],
        ..Verb::EMPTY
    },
    Verb {
        name: "unreadable",
        example: "unreadable",
        about: "lists what this release cannot read",
        details: "Lists the stored items that this node has failed to read, the oldest first: a state, a timer, a send, a job, events, or an actor whose type no node hosts. Each line has the actor, the kind, the name, since when, and the error. Each item is kept, and continues under a release that can read it; 'discard' discards it. Run it on each node to see all.",
        is_read_only: true,
        synonyms: &["stuck"],
        ..Verb::EMPTY
    },
    Verb {
        name: "discard",
        arguments: "TYPE KEY KIND [NAME]",
        example: "discard order ann job receipt",
        about: "discards an unreadable send, job or timer",
        details: "Discards an item of 'unreadable' for good. Run it on the node that lists the item. A timer is cancelled. The receiver refuses the waiting sends of that name, so their senders get the 'or_else' calls. A job is removed. If its input can be read, it is stopped instead, even if it is healthy, and its actor gets the 'failed' call. For a state or a type, the actor is deleted. A damaged state is first read once more on every node that has it, and stays unless all those reads find damage. Events stay stored, and are no longer reported.",
        completes: &[Type, Key],
        ..Verb::EMPTY
    },
    Verb {
        name: "versions",
        example: "versions",
        about: "counts the states of each type and version",
        details: "Counts the states of the whole cluster by actor type and schema version (VERSION). It reads all states, as an export does.",
        is_read_only: true,
        ..Verb::EMPTY
    },
    Verb {
        name: "migrate",
        arguments: "TYPE",
        example: "migrate account",
        about: "stores all states in the current version",
        details: "Rewrites each state of that type that has an earlier schema version, while the cluster keeps serving. All members must run the same release. Earlier releases cannot read the result.",
        completes: &[Type],
        ..Verb::EMPTY
    },
    Verb {
        name: "delete",
        arguments: "TYPE KEY",
        example: "delete account ann",
        about: "deletes an actor and its state for good",
        details: "Deletes an actor with its state, its timers and its backups, wherever it is, even if no node hosts its type.",
        completes: &[Type, Key],
        ..Verb::EMPTY
    },
    Verb {
        name: "connect",
        arguments: "NAME[@HOST[:PORT]]",
        erlang: "net_kernel:connect_node('app_node2@host').",
        example: "connect app_node2",
        about: "joins this node and another",
        details: "Joins this node and another into one cluster. One connect to any member suffices.",
        completes: &[Neighbour],
        ..Verb::EMPTY
    },
    Verb {
        name: "ping",
        arguments: "NAME[@HOST[:PORT]]",
        erlang: "net_adm:ping('app_node2@host').",
        example: "ping app_node2",
        about: "connects, and answers pong or pang",
        details: "Connects as 'connect' does, and answers pong, or pang if that failed. 'connect' tells why.",
        completes: &[Neighbour],
        ..Verb::EMPTY
    },
    Verb {
        name: "nodes",
        erlang: "nodes().",
        example: "nodes",
        about: "lists the other nodes that are connected",
        details: "Lists the other members of the cluster. A suspended node leaves out those that it waits for.",
        is_read_only: true,
        ..Verb::EMPTY
    },
    Verb {
        name: "view",
        erlang: "view().",
        example: "view",
        about: "shows the cluster and this node's state",
        details: "Shows the id, the epoch and the members of the cluster, and what this node is doing.",
        is_read_only: true,
        synonyms: &[
            "self", "node", "status", "state", "cluster", "members", "info", "health",
        ],
        ..Verb::EMPTY
    },
    Verb {
        name: "counters",
        erlang: "counters().",
        example: "counters",
        about: "shows actors, memory, queues and refusals",
        details: "Shows how many actors this node has, including backups and passivated ones (--actors-max limits them), how many bytes of requests are queued on it, the bytes of memory that it uses, may use (--memory-max) and would need after a failover, how many writes it has refused at a limit, how many of its actors are busy and how many it has moved away, what its network counted since it started, and how far its disk lags and how much it holds. In a healthy cluster, of the network counters only accepted, unfinished, refused_duplicate, links_up and links_down grow.",
        is_read_only: true,
        synonyms: &["stats", "metrics", "count"],
        ..Verb::EMPTY
    },
    Verb {
        name: "alarms",
        erlang: "alarms().",
        example: "alarms",
        about: "lists what needs an operator",
        details: "Lists the alarms of this node, each with its start time and what to do. An alarm ends by itself when its cause does.",
        is_read_only: true,
        ..Verb::EMPTY
    },
    Verb {
        name: "export",
        arguments: "FILE",
        erlang: "export(\"all.jsonl\").",
        example: "export all.jsonl",
        about: "writes all actors into a new file",
        details: "Writes each actor of the cluster as one line of JSON, while the cluster keeps serving. The file must not exist yet, and is on the machine of this shell; '-' is standard output. A name with spaces stands in double quotes.",
        ..Verb::EMPTY
    },
    Verb {
        name: "import",
        arguments: "FILE [--replace]",
        erlang: "import(\"all.jsonl\").",
        example: "import all.jsonl",
        about: "reads what 'export' has written",
        details: "Creates the actors of a file that 'export' has written, in this cluster or another one. An existing actor stays as it is; with --replace it gets the state and the timers of the file. A truncated or incomplete export is an error; --allow-incomplete imports what it has.",
        unlisted: "[--allow-incomplete]",
        ..Verb::EMPTY
    },
    Verb {
        name: "resume_imported",
        erlang: "resume_imported().",
        example: "resume_imported",
        about: "starts the work of a failed import",
        details: "Starts the timers, sends and jobs that failed imports have left paused, in the whole cluster. It needs no file. An actor that was not imported starts afresh when they reach it, so repeat the import if you can.",
        ..Verb::EMPTY
    },
    Verb {
        name: "erase",
        arguments: "[--wait] [--status]",
        erlang: "erase().",
        example: "erase --wait",
        about: "removes deleted data from all disks",
        details: "Rewrites, on all nodes, every file that has deleted or overwritten data. It changes no actor's state, and calls go on. It runs in the background for a quarter of an hour or more; --status shows what it waits for, or its result, and --wait waits for that. It lists crash files and the stores that were set aside; --delete-old deletes them for good.",
        unlisted: "[--delete-old]",
        ..Verb::EMPTY
    },
    Verb {
        name: "forget",
        arguments: "NAME...",
        erlang: "forget('app_node3@host').",
        example: "forget app_node3",
        about: "vouches that nodes are gone for good",
        details: "Vouches that nodes are gone for good, so that no node waits for them or for their stores. Data that only they had is lost.",
        completes: &[Member],
        ..Verb::EMPTY
    },
    Verb {
        name: "accept_loss",
        erlang: "accept_loss().",
        example: "accept_loss",
        about: "continues although data may be lost",
        details: "Resumes service if the nodes refuse requests because data may be lost (--on-possible-loss refuse), or wait for the disks of missing nodes: actors stored only there start afresh. If the nodes are already serving, it clears their notice POSSIBLE LOSS.",
        ..Verb::EMPTY
    },
    Verb {
        name: "wait_safe",
        erlang: "wait_safe().",
        example: "wait_safe",
        about: "waits until the next node may stop",
        details: "Ends when this node serves, and all copies are in place and on disk. In a rolling restart, run it on the \
                  node that was started last. After a minute it fails, and says what is missing.",
        ..Verb::EMPTY
    },
    Verb {
        name: "rebalance",
        erlang: "rebalance().",
        example: "rebalance",
        about: "spreads the busy actors now, and waits",
        details: "Makes all members move busy actors now, to their callers or to nodes with less load, and reports how many \
                  have moved. It also works with --rebalance-after never. After five minutes it fails, and says what to do.",
        ..Verb::EMPTY
    },
    Verb {
        name: "stop_all",
        erlang: "stop_all().",
        example: "stop_all",
        about: "stops the whole cluster, losing nothing",
        details: "A full shutdown: all members write everything to their disks, and exit. When all are restarted, they restore it. \
                  If a member has no disk, or one that accepts no writes, no node stops. \
                  A member that is frozen or cut off may miss the order, so check that each process has ended.",
        ..Verb::EMPTY
    },
    Verb {
        name: "leave",
        erlang: "leave().",
        example: "leave",
        about: "hands everything over, leaves and ends",
        details: "Hands everything over to the other nodes, leaves the cluster for good, and ends the node. In an attached shell as well. After any other end ('quit', a signal) the others expect the node back.",
        ..Verb::EMPTY
    },
    Verb {
        name: "help",
        arguments: "[COMMAND]",
        erlang: "help().",
        example: "help call",
        about: "lists the commands, or explains one",
        details: "Lists all commands, or explains one.",
        is_read_only: true,
        synonyms: &["man", "commands", "usage"],
        completes: &[Command],
        ..Verb::EMPTY
    },
    Verb {
        name: "quit",
        erlang: "q().",
        example: "quit",
        about: "ends this shell",
        details: "Ends this shell; so do exit, Ctrl-D and the end of the input. A node that was started with the shell leaves. A node that the shell is attached to (--remsh) keeps running.",
        ..Verb::EMPTY
    },
];
