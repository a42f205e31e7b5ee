//! The commands that the shell of every application has, with their `help` texts.
//! `shell/execute.rs` executes them.

use super::verb::Argument::{Command, Key, Member, Neighbour, Type};
use super::verb::CommandGroup::{Actors, Data, Diagnosis, Nodes, Shell, Superseded, Upgrades};
use super::verb::CommandScope::{AskedNode, NamedOrAskedNode};
use super::verb::Verb;

/// The option that gives a request id, for deduplication.
pub(crate) const ID: &str = "--id";
/// The option that continues a listing (pagination).
pub const AFTER: &str = "--after";
/// The option that lets an import overwrite actors.
pub(crate) const REPLACE: &str = "--replace";
/// The option that lets an import accept an incomplete export.
pub(crate) const ALLOW_INCOMPLETE: &str = "--allow-incomplete";
/// The option that lets an unreadable state replace a readable one.
pub(crate) const ALLOW_UNREADABLE: &str = "--allow-unreadable";
/// The option that prints a view as one JSON document.
pub(crate) const AS_JSON: &str = "--json";

/// The noun of the commands that only the command line has. `app/backup/` executes them.
pub(crate) const BACKUP: &str = "backup";

/// The command with which a shell fetches the warning of `wait_safe`, for standard error.
pub(crate) const STOP_WARNING: &str = "stop_warning";

/// The built-in commands that release 0.2.17 did not have. An application may have had a command of
/// such a name first, so its own one replaces ours. Each new name of one word belongs here.
pub(crate) const REPLACEABLE: [&str; 9] = [
    "actors",
    "discard",
    "erase",
    "migrate",
    "resume_imported",
    STOP_WARNING,
    "top",
    "unreadable",
    "versions",
];

/// The defaults of a command that only reads.
const READ_ONLY: Verb = Verb {
    group: Diagnosis,
    is_read_only: true,
    ..Verb::EMPTY
};

/// The command `counters`, of which the demo has a variant.
pub const COUNTERS: Verb = Verb {
    name: "counters",
    group: Shell,
    erlang: "counters().",
    about: "shows actors, memory, queues and refusals",
    details: "Shows how many actors this node has, including backups and passivated ones (--actors-max limits them), how many bytes of requests are queued on it, the bytes of memory that it uses, may use (--memory-max) and would need after a failover, how many writes it has refused at a limit, how many of its actors are busy and how many it has moved away, what its network counted since it started, and how far its disk lags and how much it holds. In a healthy cluster, of the network counters only accepted, unfinished, refused_duplicate, links_up and links_down grow.",
    synonyms: &["stats", "metrics", "count"],
    ..READ_ONLY
};

/// In the order of `help`.
pub(crate) const BUILT_IN: &[Verb] = &[
    Verb {
        name: "cluster status",
        supersedes: &["view", "nodes"],
        arguments: "[--json]",
        about: "shows the nodes and all problems; begin here",
        details: "Says how many nodes serve, shows each node, and lists each problem with what to \
                  do next. It also works without a quorum. On the command line, it exits with 1 \
                  if no node serves.",
        synonyms: &["status", "state", "members", "info", "health"],
        ..READ_ONLY
    },
    Verb {
        name: "alarm list",
        supersedes: &["alarms"],
        arguments: "[--json]",
        about: "lists what needs an operator",
        details: "Lists the alarms of all nodes, each with its age and what to do. An alarm ends \
                  by itself when its cause does.",
        ..READ_ONLY
    },
    Verb {
        name: "actor top",
        alias: "top",
        arguments: "[--by calls|time|queue|size] [--limit N] [--json]",
        example: "actor top --by queue --limit 5",
        about: "lists the busiest or the largest actors",
        details: "Lists the actors of the cluster with the most calls or handler time in about the \
                  last minute, the longest queue, or the largest size. METHOD has taken most of \
                  the time. The default is 10 actors by time, and the limit is at most 100.",
        ..READ_ONLY
    },
    Verb {
        name: "method list",
        arguments: "[TYPE] [--json]",
        example: "method list account",
        about: "shows the calls, failures and times of each method",
        details: "Lists the methods of all types, or of one, with the counts of about the last \
                  minute in the whole cluster. REFUSED counts the calls that the method answered \
                  with its own Err, FAILED its other errors and its panics, and OVERLOAD the calls \
                  that were rejected for overload. HANDLER and MAILBOX are mean times. \
                  --json also has totals and histograms.",
        completes: &[Type],
        ..READ_ONLY
    },
    Verb {
        name: "job list",
        supersedes: &["jobs"],
        arguments: "[--json]",
        about: "lists the jobs, and why they wait",
        details: "Lists the jobs of all nodes, failing ones first, with their attempts and errors. \
                  'job run' runs a waiting one now, and 'job fail' ends one.",
        synonyms: &["tasks"],
        ..READ_ONLY
    },
    Verb {
        name: "send list",
        supersedes: &["sends"],
        arguments: "[--json]",
        about: "lists the sends that wait, and why",
        details: "Lists the sends that wait in the outboxes of all nodes, the oldest first.",
        synonyms: &["outbox", "outboxes"],
        ..READ_ONLY
    },
    Verb {
        name: "dead-letter list",
        arguments: "[TYPE] [--json]",
        unlisted: "[--key KEY] [--method METHOD] [--id ID]",
        example: "dead-letter list account --method credit",
        about: "lists the timers, sends and jobs that have failed",
        details: "Lists the work that has failed with nobody to tell, the oldest first. ACTOR and \
                  METHOD say where it has failed, so for a send they name the receiver. A job is \
                  listed under its type, if its result method has failed. TYPE, --key, --method \
                  and --id narrow the list. 'cluster export' has the arguments.",
        synonyms: &["dlq"],
        completes: &[Type],
        ..READ_ONLY
    },
    Verb {
        name: "handler list",
        supersedes: &["slow_handlers"],
        arguments: "[--json]",
        about: "lists the handlers that have run for a second or more",
        details: "Lists the slow handlers that are running on any node, the oldest first.",
        synonyms: &["busy", "slow"],
        ..READ_ONLY
    },
    Verb {
        name: "type list",
        group: Actors,
        arguments: "[--json]",
        about: "lists the actor types",
        details: "Lists the actor types of the cluster, with their nodes and methods.",
        synonyms: &["types"],
        ..READ_ONLY
    },
    Verb {
        name: "actor list",
        alias: "keys",
        group: Actors,
        arguments: "TYPE [PREFIX] [--after KEY] [--hash HASH] [--json]",
        example: "actor list account a",
        about: "lists the actors of the whole cluster",
        details: "Lists the keys of all actors of that type, or those that begin with PREFIX. An interactive shell shows the first 100 and the command for the next page; a script gets all. --hash finds the existing actor whose key has this hash in the log.",
        synonyms: &["list", "ls"],
        completes: &[Type, Key],
        ..READ_ONLY
    },
    Verb {
        name: "actor show",
        group: Actors,
        arguments: "TYPE KEY [--json]",
        example: "actor show account ann",
        about: "shows all about an actor, even a busy one",
        details: "Shows the nodes, size, committed state, queue, timers, jobs, sends, dead \
                  letters and latest events of an actor. It does not wait in the actor's mailbox, \
                  and creates no actor. Long values are cut short, except with --json.",
        completes: &[Type, Key],
        ..READ_ONLY
    },
    Verb {
        name: "actor read",
        alias: "read",
        group: Actors,
        arguments: "TYPE KEY",
        example: "actor read account ann",
        about: "shows an actor's state as JSON",
        details: "Shows the state of an actor, wherever it is. This creates no actor.",
        synonyms: &["get", "show"],
        completes: &[Type, Key],
        ..READ_ONLY
    },
    Verb {
        name: "actor call",
        alias: "call",
        group: Actors,
        arguments: "TYPE KEY JSON [--as USER] [--id N]",
        example: r#"actor call account ann {"deposit": {"amount": 5}}"#,
        about: "calls an actor, and shows its reply",
        details: "Makes any call of an actor. A write creates the actor if it does not exist. The call is JSON, as in the HTTP API; one without arguments is just its name. On the command line, put the JSON in single quotes. With --as, the handler sees USER as its caller. A retry with the same --id, on any node, counts only once.",
        completes: &[Type, Key],
        ..Verb::EMPTY
    },
    Verb {
        name: "actor delete",
        alias: "delete",
        group: Actors,
        arguments: "TYPE KEY",
        example: "actor delete account ann",
        about: "deletes an actor and its state for good",
        details: "Deletes an actor with its state, its timers and its backups, wherever it is, even if no node hosts its type.",
        completes: &[Type, Key],
        ..Verb::EMPTY
    },
    Verb {
        name: "job run",
        group: Actors,
        arguments: "TYPE KEY NAME",
        example: "job run order ann receipt",
        about: "runs a waiting job now",
        details: "Ends the backoff of a job, so that its next attempt begins now. 'job list' \
                  shows the names.",
        completes: &[Type, Key],
        ..Verb::EMPTY
    },
    Verb {
        name: "job fail",
        group: Actors,
        arguments: "TYPE KEY NAME",
        example: "job fail order ann receipt",
        about: "cancels a job for good, even if it hangs",
        details: "Stops a job, wherever it runs or waits. The job is not retried, and its actor \
                  gets the 'failed' call. A job that this release cannot read is only removed.",
        synonyms: &["cancel"],
        completes: &[Type, Key],
        ..Verb::EMPTY
    },
    Verb {
        name: "dead-letter retry",
        group: Actors,
        arguments: "[TYPE] [--method METHOD] [--id ID]",
        unlisted: "[--key KEY]",
        example: "dead-letter retry account --method credit",
        about: "runs failed work again",
        details: "Retries the dead letter with that --id, or all of a TYPE, which --method and \
                  --key narrow. A timer fires with its old time. A job does not run again, but \
                  delivers its outcome. A send arrives out of order, after the later sends to its \
                  receiver. Work that fails again returns to 'dead-letter list'.",
        completes: &[Type],
        ..Verb::EMPTY
    },
    Verb {
        name: "dead-letter discard",
        group: Actors,
        arguments: "[TYPE] [--method METHOD] [--id ID]",
        unlisted: "[--key KEY]",
        example: "dead-letter discard --id 5f0c2a91d37be648",
        about: "discards failed work for good",
        details: "Discards the dead letter with that --id, or all of a TYPE, which --method and \
                  --key narrow. No actor is told. A job that waits for a discarded one begins.",
        completes: &[Type],
        ..Verb::EMPTY
    },
    Verb {
        name: "node connect",
        alias: "connect",
        group: Nodes,
        arguments: "NAME[@HOST[:PORT]]",
        erlang: "net_kernel:connect_node('node2@host').",
        example: "node connect node2",
        about: "joins this node and another",
        details: "Joins this node and another into one cluster. One connect to any member suffices.",
        completes: &[Neighbour],
        scope: AskedNode,
        ..Verb::EMPTY
    },
    Verb {
        name: "node ok-to-stop",
        supersedes: &["wait_safe"],
        group: Nodes,
        arguments: "[NODE] [--wait DURATION] [--allow-unreadable]",
        example: "node ok-to-stop node2 --wait 2m",
        about: "checks whether a node may stop now",
        details: "Prints 'ok' if both the data and the service are safe without that node, by \
                  default the one that is asked. Otherwise it fails with the reason. With --wait, \
                  it waits that long for the reason to end. It also fails if a node that has started \
                  later cannot read a stored value that this one can; --allow-unreadable accepts \
                  that, for a rollback. Stop only one node after each check.",
        scope: NamedOrAskedNode,
        completes: &[Member],
        ..READ_ONLY
    },
    Verb {
        name: "wait_safe",
        group: Nodes,
        erlang: "wait_safe().",
        about: "waits until all replicas are on disk",
        details: "Ends when this node serves, and all replicas are in place and on disk. After a \
                  minute it fails, and says what is missing. Before you stop a node, use \
                  'node ok-to-stop', which also checks that the service continues.",
        ..Verb::EMPTY
    },
    Verb {
        name: "node leave",
        alias: "leave",
        group: Nodes,
        arguments: "[--force]",
        erlang: "leave().",
        about: "decommissions this node for good",
        details: "Hands everything over to the other nodes, leaves the cluster for good, sets the \
                  store aside, and ends the node, also from an attached shell. Without --force, it \
                  refuses to leave fewer than two nodes, which could not serve. For a restart, \
                  send SIGTERM instead: the others then expect the node back.",
        scope: AskedNode,
        ..Verb::EMPTY
    },
    Verb {
        name: "node forget",
        alias: "forget",
        group: Nodes,
        arguments: "NAME...",
        erlang: "forget('node3@host').",
        example: "node forget node3",
        about: "vouches that nodes are gone for good",
        details: "Vouches that nodes are gone for good, so that no node waits for them or for their stores. Data that only they had is lost. If that may be so and you have a backup, use 'backup recover' instead, which keeps clients away until the actors are restored.",
        completes: &[Member],
        ..Verb::EMPTY
    },
    Verb {
        name: "cluster rebalance",
        alias: "rebalance",
        group: Nodes,
        erlang: "rebalance().",
        about: "spreads the busy actors now, and waits",
        details: "Makes all members move busy actors now, to their callers or to nodes with less load, and reports how many \
                  have moved. It also works with --rebalance-after never. After five minutes it fails, and says what to do.",
        ..Verb::EMPTY
    },
    Verb {
        name: "cluster stop",
        alias: "stop_all",
        group: Nodes,
        erlang: "stop_all().",
        about: "stops the whole cluster, losing nothing",
        details: "A full shutdown: all members write everything to their disks, and exit. When all are restarted, they restore it. \
                  If a member has no disk, or one that accepts no writes, no node stops. \
                  A member that is frozen or cut off may miss the order, so check that each process has ended.",
        ..Verb::EMPTY
    },
    Verb {
        name: "backup create",
        group: Data,
        arguments: "REPO [--every DURATION] [--full]",
        unlisted: "[--keep-minutes N] [--keep-hours N] [--keep-days N]",
        example: "backup create /mnt/backup --every 1m",
        about: "writes a restore point, or one each minute",
        details: "Writes a restore point of the running cluster into REPO, which is a directory \
                  or rclone:REMOTE:PATH. Only changes are stored, unless you add --full. With \
                  --every, it continues until it is stopped. With --every or a --keep option, old \
                  points expire: the defaults are --keep-minutes 2880, --keep-hours 168 and \
                  --keep-days 30.",
        ..Verb::EMPTY
    },
    Verb {
        name: "backup list",
        group: Data,
        arguments: "REPO [--json]",
        example: "backup list rclone:s3:bucket/bank",
        about: "lists the restore points",
        details: "Lists the restore points of all clusters in REPO, the oldest first. It needs no \
                  node.",
        ..READ_ONLY
    },
    Verb {
        name: "backup verify",
        group: Data,
        arguments: "REPO [--at TIME] [--point ID] [--all]",
        example: "backup verify /mnt/backup --all",
        about: "checks the files of a restore point",
        details: "Reads a restore point, or all, and fails if a file is missing or damaged. It \
                  needs no node. 'help backup restore' says how to choose a point.",
        ..READ_ONLY
    },
    Verb {
        name: "backup export",
        group: Data,
        arguments: "REPO FILE [--at TIME] [--point ID]",
        example: "backup export /mnt/backup all.jsonl",
        about: "writes a restore point as an export",
        details: "Writes the actors of a restore point into a new file, as 'cluster export' does; \
                  '-' is standard output. It needs no node. 'help backup restore' says how to \
                  choose a point.",
        ..Verb::EMPTY
    },
    Verb {
        name: "backup restore",
        group: Data,
        arguments: "REPO [--at TIME] [--point ID] [--replace] [--dry-run]",
        unlisted: "[--type TYPE] [--key KEY] [--prefix PREFIX] [--allow-unreadable]",
        example: "backup restore /mnt/backup --type account --key ann --replace",
        about: "restores the cluster, or some actors",
        details: "Restores the newest restore point without a mark, or the newest such point at \
                  or before a TIME such as 2027-01-01T14:05:00Z, or the point with an ID of \
                  'backup list'. --type TYPE --key KEY restores one actor, and --prefix PREFIX \
                  the keys that begin so, of one --type or of all. Otherwise all actors are \
                  restored, and calls fail meanwhile. --replace overwrites existing actors, and a \
                  whole restore then deletes those that the point lacks. --dry-run changes \
                  nothing. --allow-unreadable also restores states that this release cannot read.",
        synonyms: &["restore"],
        ..Verb::EMPTY
    },
    Verb {
        name: "backup recover",
        group: Data,
        arguments: "REPO [--whole] [--merge] [--at TIME] [--point ID]",
        unlisted: "[--allow-unreadable]",
        example: "backup recover /mnt/backup --whole",
        about: "recovers after the loss of too many stores",
        details: "Stops waiting for lost stores, and restores a point while calls fail. --whole \
                  returns all actors to the point, and keeps sends exactly once. --merge keeps \
                  the newer of each surviving actor and its backup, so a send can be lost or \
                  repeated. 'help backup restore' explains --at, --point and --allow-unreadable.",
        ..Verb::EMPTY
    },
    Verb {
        name: "backup abort",
        group: Data,
        about: "ends restore mode without finishing",
        details: "Lets the cluster serve again after an interrupted restore or recovery. Some \
                  actors may be restored and others not, and after a recovery lost ones start \
                  from init or an older replica. So repeat that command if you can.",
        ..Verb::EMPTY
    },
    Verb {
        name: "cluster export",
        alias: "export",
        group: Data,
        arguments: "FILE",
        erlang: "export(\"all.jsonl\").",
        example: "cluster export all.jsonl",
        about: "writes all actors into a new file",
        details: "Writes each actor of the cluster as one line of JSON, while the cluster keeps serving. The file must not exist yet, and is on the machine of this shell; '-' is standard output. A name with spaces stands in double quotes.",
        ..Verb::EMPTY
    },
    Verb {
        name: "cluster import",
        alias: "import",
        group: Data,
        arguments: "FILE [--replace]",
        erlang: "import(\"all.jsonl\").",
        example: "cluster import all.jsonl",
        about: "restores the actors of an export",
        details: "Creates the actors of a file that 'cluster export' has written, in this cluster or another one. An existing actor stays as it is; with --replace it gets the state and the timers of the file. A truncated or incomplete export is an error; --allow-incomplete imports what it has. An unreadable state replaces a readable one only with --allow-unreadable, but states of a later schema version, or of a type without a host, are not checked.",
        unlisted: "[--allow-incomplete] [--allow-unreadable]",
        ..Verb::EMPTY
    },
    Verb {
        name: "cluster resume-import",
        alias: "resume_imported",
        group: Data,
        erlang: "resume_imported().",
        about: "starts the work of a failed import",
        details: "Starts the timers, sends and jobs that failed imports have left paused, in the whole cluster. It needs no file. An actor that was not imported starts afresh when they reach it, so repeat the import if you can.",
        ..Verb::EMPTY
    },
    Verb {
        name: "cluster accept-loss",
        alias: "accept_loss",
        group: Data,
        erlang: "accept_loss().",
        about: "continues although data may be lost",
        details: "Resumes service if the nodes refuse requests because data may be lost (--on-possible-loss refuse), or wait for the disks of missing nodes: actors stored only there start afresh. If the nodes are already serving, it clears their notice POSSIBLE LOSS. If you have a backup, use 'backup recover' instead, which keeps clients away until the actors are restored.",
        ..Verb::EMPTY
    },
    Verb {
        name: "cluster erase",
        alias: "erase",
        group: Data,
        arguments: "[--wait] [--status]",
        erlang: "erase().",
        example: "cluster erase --wait",
        about: "removes deleted data from all disks",
        details: "Rewrites, on all nodes, every file that has deleted or overwritten data. It changes no actor's state, and calls go on. It runs in the background for a quarter of an hour or more; --status shows what it waits for, or its result, and --wait waits for that. It lists crash files and the stores that were set aside; --delete-old deletes them for good.",
        unlisted: "[--delete-old]",
        ..Verb::EMPTY
    },
    Verb {
        name: "type versions",
        alias: "versions",
        group: Upgrades,
        arguments: "[--json]",
        about: "counts the states of each version",
        details: "Counts the states of the whole cluster by actor type and schema version (VERSION). It reads all states, as an export does.",
        ..READ_ONLY
    },
    Verb {
        name: "type migrate",
        alias: "migrate",
        group: Upgrades,
        arguments: "TYPE",
        example: "type migrate account",
        about: "stores states in the current version",
        details: "Rewrites each state of that type that has an earlier schema version, while the cluster keeps serving. It also rewrites the journals of its tables, with migrated rows and without removed or overwritten ones. All members must run the same release. Earlier releases cannot read the result.",
        completes: &[Type],
        ..Verb::EMPTY
    },
    Verb {
        name: "unreadable list",
        supersedes: &["unreadable"],
        group: Upgrades,
        arguments: "[--json]",
        about: "lists what a release cannot read",
        details: "Lists the stored items that any node has failed to read. Each is kept, and \
                  continues under a release that can read it; 'unreadable discard' discards it.",
        synonyms: &["stuck"],
        ..READ_ONLY
    },
    Verb {
        name: "unreadable discard",
        alias: "discard",
        group: Upgrades,
        arguments: "TYPE KEY KIND [NAME]",
        example: "unreadable discard order ann job receipt",
        about: "discards such an item for good",
        details: "Discards an item of 'unreadable list' for good. Run it on the node that lists the item. A timer is cancelled. The receiver refuses the waiting sends of that name, so their senders get the 'or_else' calls, or dead letters. A job is removed. If its input can be read, it is stopped instead, even if it is healthy, and its actor gets the 'failed' call. A table loses all its rows, unless it can be read. For a state or a type, the actor is deleted. A damaged state is first read once more on every node that has it, and stays unless all those reads find damage. Events stay stored, and are no longer reported.",
        completes: &[Type, Key],
        scope: AskedNode,
        ..Verb::EMPTY
    },
    Verb {
        name: "view",
        group: Shell,
        erlang: "view().",
        about: "shows the cluster and this node's state",
        details: "Shows the id, the epoch and the members of the cluster, and what this node is doing.",
        synonyms: &["self"],
        ..READ_ONLY
    },
    COUNTERS,
    Verb {
        name: "help",
        group: Shell,
        arguments: "[COMMAND] [ACTION]",
        erlang: "help().",
        example: "help actor call",
        about: "explains a command and its options",
        details: "Lists all commands, or those that begin with a word, or explains one.",
        synonyms: &["man", "commands", "usage"],
        completes: &[Command],
        ..READ_ONLY
    },
    Verb {
        name: "quit",
        group: Shell,
        erlang: "q().",
        about: "ends this shell",
        synonyms: &["stop"],
        details: "Ends this shell; so do exit, Ctrl-D and the end of the input. A node that was started with the shell leaves. A node that the shell is attached to (--remsh) keeps running.",
        ..Verb::EMPTY
    },
    Verb {
        name: "actors",
        group: Superseded,
        arguments: "TYPE",
        example: "actors account",
        about: "lists the actors of this node",
        details: "Lists the actors of that type that are active on this node, with their keepers and versions.",
        completes: &[Type],
        ..READ_ONLY
    },
    Verb {
        name: "servers",
        group: Superseded,
        arguments: "TYPE",
        about: "is the deprecated name of 'actors'",
        completes: &[Type],
        ..READ_ONLY
    },
    Verb {
        name: "whereis",
        group: Superseded,
        arguments: "TYPE KEY",
        example: "whereis account ann",
        about: "shows the nodes of an actor and its keeper",
        details: "Shows the node of the actor, the node of its keeper, and the version of its state.",
        synonyms: &["find", "where", "locate"],
        completes: &[Type, Key],
        ..READ_ONLY
    },
    Verb {
        name: "timers",
        group: Superseded,
        arguments: "TYPE KEY",
        example: "timers account ann",
        about: "lists the timers of an actor",
        details: "Lists the timers of an actor, the next one first.",
        completes: &[Type, Key],
        ..READ_ONLY
    },
    Verb {
        name: "sends",
        group: Superseded,
        about: "lists the sends that wait on this node",
        details: "Like 'send list', for this node only.",
        ..READ_ONLY
    },
    Verb {
        name: "jobs",
        group: Superseded,
        about: "lists the jobs of this node",
        details: "Like 'job list', for this node only.",
        ..READ_ONLY
    },
    Verb {
        name: "slow_handlers",
        group: Superseded,
        about: "lists the slow handlers on this node",
        details: "Like 'handler list', for this node only.",
        ..READ_ONLY
    },
    Verb {
        name: "unreadable",
        group: Superseded,
        about: "lists what this release cannot read",
        details: "Like 'unreadable list', for this node only.",
        ..READ_ONLY
    },
    Verb {
        name: "ping",
        group: Superseded,
        arguments: "NAME[@HOST[:PORT]]",
        erlang: "net_adm:ping('node2@host').",
        example: "ping node2",
        about: "connects, and answers pong or pang",
        details: "Connects as 'connect' does, and answers pong, or pang if that failed. 'connect' tells why.",
        completes: &[Neighbour],
        ..Verb::EMPTY
    },
    Verb {
        name: "nodes",
        group: Superseded,
        erlang: "nodes().",
        about: "lists the other nodes that are connected",
        details: "Lists the other members of the cluster. A suspended node leaves out those that it waits for.",
        ..READ_ONLY
    },
    Verb {
        name: "alarms",
        group: Superseded,
        erlang: "alarms().",
        about: "lists what needs an operator",
        details: "Like 'alarm list', for this node only.",
        ..READ_ONLY
    },
    Verb {
        name: STOP_WARNING,
        ..Verb::EMPTY
    },
];
