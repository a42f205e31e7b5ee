//! The protocol, pure and deterministic: inputs in, effects out. It has no clock, no randomness and
//! no I/O.
//!
//! A node drives two types. [`membership::Members`], one per node, agrees on views and holds the
//! lease. [`shard::Shard`], [`SHARDS`] per node, has the servers and records of one part of the key
//! space. The same two types are model-checked, simulated and run.
//!
//! Messages may get lost, arrive twice and overtake each other; only their sender is proven. (A
//! connection keeps messages in order, and loses them only when it ends. No rule relies on that.)
//!
//! All rules follow, by subject. Each names its file, which has the argument.
//!
//! # Placement
//!
//! - **Ranking** (`placement.rs`). Rendezvous hashing over node *names* ranks the *active* members,
//!   those that are not leaving. The *home* of a key is the first. Its *keepers* are the first
//!   `backups` that are not the owner. Their copies are *records*. A record without an owner lives
//!   on the first `backups + 1`. So the home is the owner or its first keeper, and its record
//!   doubles as the directory entry. Members that share a machine or a zone are not next to each
//!   other in a ranking, if that can be; an owner that shares one with a keeper has one keeper
//!   more.
//! - **Sites** (`site.rs`). The nodes of one machine, or of one zone, may be lost together.
//! - **Lineage** (`engine/layout.rs`). A home has *authority* over a key if it has been the home in
//!   every view since the last one whose barrier it completed, including that one.
//! - **Rebalancing** (`balance.rs`). An actor that is nearly always called through one node belongs
//!   there. Busy actors with mixed callers even the load.
//! - **Move** (`engine/moves.rs`). The owner defers the requests of an actor until it can passivate
//!   it. The home reserves the key for the target, which claims it when the requests arrive.
//!
//! # Memory
//!
//! - **Admission control** (`memory.rs`). An owner commits a write that grows a state only if each
//!   member that will store it has reported room.
//! - **Full members** (`engine/room.rs`). A keeper refuses the copies that do not fit, and the
//!   barrier waits. Meanwhile a read needs only so many copies that their loss would be reported,
//!   and a newcomer is admitted.
//!
//! # Owner
//!
//! - **Replication** (`engine/owner.rs`). The owner passes a request to the server, and puts the
//!   new state to every keeper under a version number. It replies when every keeper has that
//!   version *and* the node has a lease. Meanwhile the server handles further requests. A client on
//!   the owner's node may call the server directly; the outcome counts from when the part has
//!   recorded it. The server itself answers a read if all keepers have the version that it read,
//!   and the node has a lease in their view. A sole active member answers nobody, unless it is set
//!   to have no backups.
//! - **Keeper** (`engine/keeper.rs`). A keeper stores the newest state: that of the latest
//!   *generation*, the epoch of its owner's grant, and then of the highest version. It passes a
//!   copy without an owner, a *Hold*, on to where it belongs. The sender of a Hold has that copy,
//!   and does not get it back.
//! - **Restart** (`engine/server.rs`). The successor of a server starts from the latest state, and
//!   gets the requests that were not handled.
//! - **Books** (`engine/pending.rs`). A part counts and limits the requests, replies and questions
//!   that wait in it.
//!
//! # Directory
//!
//! - **Claim** (`engine/routing.rs`). A request goes to the owner if its node knows one. Otherwise
//!   it waits, and the node claims the key from the home.
//! - **Grant** (`engine/directory.rs`). Only a home with authority answers a claim: it names the
//!   owner, or grants the key. A grant acknowledges no copy; the new owner confirms it with a put.
//!   Only a node that hosts the server type gets a grant. To any other node, the home names the
//!   first host in the ranking, which then claims the key. A home without room refuses a server
//!   that does not exist yet.
//! - **Inquiry** (`engine/key_recovery.rs`). A home without authority asks all members what they
//!   have of one key, and has authority over it when all have answered. So nobody waits for the
//!   copies of all keys. A member that has nothing of a key does not own it, whatever a record of
//!   an earlier epoch says.
//! - **Hints** (`shard/hints.rs`). A node forwards a request without a claim to the member that
//!   owned the key a moment ago. A hint may be wrong in any way: the receiver follows no hint of
//!   its own, but asks the home.
//! - **Locate** (`engine/locate.rs`). A home with authority and a lease says where a server is. In
//!   a degraded cluster it inquires first, and the owner answers, too.
//! - **Census** (`engine/key_scan.rs`). All members together list or count the keys of a range,
//!   each those whose home it is, within one view. For an export they list the backups, too.
//!
//! # Views
//!
//! A *view* names the members of one *epoch*. The membership decides it:
//!
//! - **Agreement** (`agreement.rs`). Each epoch has one instance of single-decree Paxos, whose
//!   acceptors are the members of the view before. A quorum is a majority, or exactly half when all
//!   the others are known dead. So the survivor of two nodes goes on with the other one after its
//!   restart.
//! - **Known dead** (`membership/dead.rs`). A member is *known dead* if a newer incarnation answers
//!   at its address, an operator vouches for its end, it has said farewell, or its guardian has
//!   witnessed the end of its process.
//! - **Suspicion** (`membership/failure_detector.rs`). A node suspects the members that are silent
//!   or refuse connections. A node that had no majority evicts no living member for one suspicion
//!   time: its own links were broken, not theirs.
//! - **Next view** (`membership/desired_view.rs`). A node first wishes to evict, then to drop
//!   leavers, change the terms, admit, mark as leaving, and renew the view.
//! - **Proposer's turn** (`membership/turn.rs`). A proposer lets a rival finish. Then the proposers
//!   take turns by rank.
//! - **Guarded vote** (`membership/vote.rs`). A proposer names the members that it evicts already
//!   in its *Prepare*. Acceptors stop ponging these members at once, and vote when their promises
//!   to them have run out, unless they are known dead. So the cluster keeps answering while an
//!   eviction waits.
//! - **News of views** (`membership/gossip.rs`). Later views spread from node to node. A member
//!   that hears that it was voted out asks for a confirmation before it gives up its data.
//! - **Terms** (`membership/cluster_config.rs`). The view says which lease, promise, number of
//!   backups and policy after a loss are in force. When all members were started with others, a
//!   view of its own brings these.
//! - **Copies left** (`membership/copies.rs`). Nothing is lost if the backups cover all members
//!   that have vanished since the last barrier.
//! - **Possible loss** (`membership/loss.rs`). If something may be lost, the members say so. If the
//!   terms want it, they answer nobody until an operator accepts the loss. If all have disks, the
//!   view carries the report, and opens an outage or waits for the stores.
//! - **Forget** (`membership/forget.rs`). An operator's word makes a node dead, unless the node is
//!   still heard.
//! - **Leave** (`membership/leave.rs`). A leaver whose barrier is complete says farewell, so that
//!   the others do not wait for its lease.
//! - **Sound messages** (`membership/validate.rs`). The membership refuses what no correct node
//!   sends.
//!
//! Each part then moves its copies:
//!
//! - **Install** (`shard/mod.rs`). A new view voids all messages of the view before, and the part
//!   sends again what still matters.
//! - **Fit** (`engine/slots/reconcile.rs`). An owner puts its state to the keepers that lack it. A
//!   node passes each record without a live, confirmed owner on to the members where such records
//!   live.
//! - **Sweep** (`engine/slots/sweep.rs`). A part fits its keys one by one. A key that is used
//!   before its turn goes first.
//! - **Healing** (`engine/slots/repair.rs`). A part sends missing copies a few at a time, until
//!   they are acknowledged.
//! - **Barrier** (`engine/barrier.rs`). When all its copies are acknowledged, a node says *done* to
//!   all members, and whether it has their *done*; if not, they send it again. When *done* has
//!   arrived from every member, the barrier is complete: the node has authority over all keys whose
//!   home it is, and drops surplus records, not earlier.
//! - **Parked messages** (`engine/parked.rs`). A message of a later epoch waits for its view.
//! - **Quiesce** (`engine/leave.rs`). A leaver refuses its clients, starts no request of a peer,
//!   and then gives up all its servers.
//!
//! # Founding
//!
//! A node that is in no cluster joins a member of one. If it finds none, or if too few members are
//! left to decide, a node *leads*: it founds a cluster, or goes on with its own. A node begins a
//! new *life*, without data, at each start and after each eviction.
//!
//! - **Names** (`membership/discovery.rs`). Nodes tell each other the names that they know, and
//!   dial all of them. A member of a cluster that serves forgets names that nobody has met, and
//!   after a while those of former members. Each of these is then like a newcomer, which dials the
//!   others itself.
//! - **Greetings** (`membership/hello.rs`). Nodes without a common view send each other their whole
//!   greeting at each change.
//! - **Everybody follows** (`membership/bootstrap.rs`). A leader asks all nodes that it knows
//!   twice. First each says that it is in no cluster; then each follows, still in the same life.
//!   The first view after a loss has a later epoch than any that the dead can have decided. Nodes
//!   that come and go under new names are told how many of them begin a cluster, and ask only those
//!   that they are linked with.
//! - **One leader per life** (`membership/join.rs`). In one life, a node asks only one other node
//!   to admit it. The life ends when that node is lost. An evicted node returns when it is linked
//!   to all members, or else after a wait that doubles with each eviction in a row: a broken link
//!   must not change views for ever.
//! - **Admission** (`membership/admission.rs`). A newcomer is admitted when all members that live
//!   can reach it.
//! - **Files** (`membership/record.rs`). A node writes down whom it follows and which view it is in
//!   before it tells others. It does not wait for stopped nodes of its own machine, and asks all
//!   that run and were in its cluster.
//! - **Two clusters** (`membership/foreign.rs`). A node belongs to the cluster that it was in last,
//!   until it leaves for good or nobody else of that cluster is left. Nodes of two clusters may
//!   meet, and learn nothing from each other.
//! - **Connect** (`membership/connect.rs`). An operator's `connect` succeeds when the peer is in
//!   the view, or says why it is not.
//!
//! # Lease
//!
//! - **Lease** (`lease.rs`). A pong counts for its pinger for L from when the ping was *sent*; the
//!   ponger promises not to vote the pinger out for G > L. A node has a lease while pongs from a
//!   strict majority of the members count. It counts itself, unless it has voted on the next view.
//!   A new view may have another L and G; no promise is shortened by that.
//! - **Heartbeat** (`membership/heartbeat.rs`). A pong waits for the next heartbeat of the ponger,
//!   unless its pinger needs it.
//! - **Serving** (`membership/serving.rs`). A node answers clients while it has a lease, unless it
//!   is alone, or a possible loss waits for an operator.
//! - **Lease of one view** (`shard/input.rs`). A part answers only when it has installed the view
//!   of the lease.
//!
//! # Rest
//!
//! - **Rest** (`engine/passivation.rs`). An idle server goes to rest when its keepers have its
//!   state and the barrier is complete. Its owner turns it into a record without an owner, one
//!   version later, and drops a surplus record only when the first `backups + 1` members have it.
//!   So a key has at most one owner *at a time*, and versions order two owners of one epoch. A
//!   claim carries the number of servers that its sender has put to rest, and the grant repeats it:
//!   a grant from before a rest is void.
//! - **Stateless servers** (`shard/deleted.rs`). A deleted server is one without a state. It is
//!   backed up like any other, and goes to rest at once.
//! - **Blanks** (`engine/slots/tombstones.rs`). The record of a deleted server is dropped when no
//!   older copy can be left.
//!
//! # Retries
//!
//! - **Intake** (`engine/backpressure.rs`). A retry takes the place of its first try, if that is
//!   still here. A part refuses a request if too much waits.
//! - **Forwarding** (`engine/forwards.rs`). Only the node of the client forwards a request, and
//!   sends it again until it is answered, also under a new view. Any other node names the owner. So
//!   requests do not go in circles, and the node of the client always knows who has its request.
//!   The requests of one key are in flight to one node at a time, so a move keeps their order.
//! - **Ids of nodes** (`dedup/issuer.rs`). A node that forwards a request gives it an id, and says
//!   how many of its latest ids may still be retried.
//! - **Replies** (`dedup/mod.rs`). A server remembers the replies to requests that may be retried,
//!   with its state. It forgets those to older requests of a node, and does not carry out late
//!   copies of them.
//! - **Ids of clients** (`dedup/old_ids.rs`). The id of a client counts for some minutes, also when
//!   its reply is forgotten.
//! - **What a server writes** (`shard/backup.rs`). A change and its reply go into one version. A
//!   failure is a reply like any other. A request that changed nothing, and whose client gave no
//!   id, makes no version.
//! - **Suspects** (`engine/poison.rs`). A request that was with a node when that node died goes to
//!   one more node, when all copies are in place again. If that node dies as well, no handler gets
//!   the request any more.
//!
//! # Casts and timers
//!
//! - **Casts** (`shard/casts.rs`). What a handler says to other servers leaves when all keepers
//!   have the state behind it, and the node has a lease. It is dropped if the server moves first,
//!   or if too much waits.
//! - **Timers** (`engine/timers.rs`). A server can want a call later. The time is in its backup,
//!   and the home of its key sees to it until a backup records that the timer has rung.
//! - **Schedule** (`shard/schedule.rs`). A server's timers ring one after the other, and none holds
//!   up the others. A repeated one gets its next round also if its handler fails.
//! - **Ringing** (`shard/fire_timers.rs`). The call of a timer is a cast, or a suspect if a lost
//!   node may have died with it.
//! - **Watchers** (`shard/watchers.rs`). A node that has asked for the version of a server is told
//!   once of its next change. Meanwhile the server does not go to rest.
//!
//! # Disks
//!
//! A node may write what it holds into a *folder*, behind its memory. [`durability::Durability`]
//! has the rules of one folder; the membership drives it.
//!
//! - **Changes** (`engine/slots/dirty.rs`). A part marks what changes, and copies the latest
//!   version of it into the next cut.
//! - **Cuts** (`durability/checkpoint.rs`). A node writes a *cut* twice a second, and ends it with
//!   a *note* on its place in the cluster. A newcomer replaces its store, and keeps the old one
//!   until the new one has its copies. A disk that takes nothing for ten seconds is given up.
//! - **Rounds** (`durability/sync_rounds.rs`). A member asks in its pings, and each other one
//!   answers when a cut that began later is on disk.
//! - **Settling** (`durability/gc.rs`). A disk keeps a record that has moved away until the other
//!   disks have it. A blank is dropped only when no folder that counts has an older copy.
//! - **Rewrite** (`durability/compaction.rs`). Old files go when all records were written once
//!   more, and all that the disk had to keep may go.
//! - **Sure answers** (`durability/durable_replies.rs`). An answer is on disk when a round that
//!   began after it is answered.
//! - **Stop of all** (`durability/full_shutdown.rs`). Members that are all told to stop hand
//!   nothing over, and write their last cuts.
//! - **Waves** (`durability/drain.rs`). Before they stop, they wait for their open casts, again and
//!   again, so that chains of casts arrive.
//! - **Roll** (`durability/recovery_plan.rs`). The notes of the folders say whose records count,
//!   who is missing, and whether something may be lost.
//! - **Restore** (`membership/cold_start.rs`). After a stop of all, and in the place of a possible
//!   loss, a view *waits* for the folders. The next one goes on from all of them at once, in an
//!   epoch beyond any that a client can have seen.
//! - **Outages** (`membership/outages.rs`). If more disks are missing than the backups cover, a
//!   majority goes on in an *outage*. Only the return of the stores ends it, or an operator, or an
//!   operator's option.
//! - **Proof** (`engine/proof.rs`). During an outage, a key is served only if the members can prove
//!   that they have its latest version, or that it never existed.
//!
//! # Frames
//!
//! - **One frame in flight** (`shard/exchange.rs`). The next frame with requests or copies waits
//!   until the last one is acknowledged, or given up.
//! - **Acknowledgements** (`shard/acks.rs`). One acknowledgement covers all copies of a frame, and
//!   counts in one epoch only.
//! - **Pace** (`shard/repair_pacing.rs`). A frame has about as many copies that heal the cluster as
//!   messages that clients wait for.
//! - **Patches** (`engine/patch.rs`). Of a large state, a keeper gets only what has changed.
//! - **Early frames** (`shard/early.rs`). A frame of another cluster waits for a view of that
//!   cluster.
//! - **Message checks** (`engine/validate.rs`). A part takes only what a correct member can send in
//!   the installed epoch.

pub mod agreement;
pub mod balance;
pub mod blob;
pub mod codec;
pub mod dedup;
#[doc(hidden)]
pub mod defect;
pub mod delta;
pub mod durability;
pub mod engine;
pub mod lease;
pub mod load;
pub mod membership;
pub mod memory;
pub mod outage;
pub mod placement;
pub mod shard;
pub mod site;
pub mod snapshot;
pub mod types;
pub mod view;

/// The number of independent parts of the key space. Each part has its own owners, records, barrier
/// and stream of messages, so that a node works on several parts at once. The number belongs to the
/// wire protocol: it is the same on every node.
pub const SHARDS: usize = 4;
