//! The protocol, pure and deterministic: inputs in, effects out. It has no clock, no randomness and no I/O.
//!
//! There are two machines. [`members::Members`], one per node, agrees on views and holds the lease. [`engine::Engine`],
//! [`PARTS`] per node, keeps the owners and records of one part of the key space. The same code is model-checked,
//! simulated and run.
//!
//! # The rules
//!
//! **Placement.** Rank is rendezvous hashing over node *names* among the active members (members that are not
//! leaving). The *home* of a key is rank 0; its *keepers* are the first `backups` active members that are not the
//! owner; a record without an owner lives on the first `backups + 1`. The home is the owner or its first keeper, so
//! that its record doubles as the directory entry: to find or to claim a server, a node asks its home, in one round
//! trip. Members that share a machine or a zone are not next to each other in a ranking, if that can be, and an owner that shares one with a
//! keeper has one keeper more. The argument is in `placement.rs`; what such copies stand is in `site.rs`.
//!
//! **Owner.** The owner passes a request to the server, replicates the new state to every keeper under a version number, and
//! sends the reply when every keeper has that version *and* this node has a lease. The server handles further requests
//! meanwhile; their replies wait for their own versions.
//!
//! **Directory.** Only the home answers claims, and only if it has authority over the key: it has been the home in every
//! view since the last one whose barrier it completed, including that one, or every member has reported what it has of the
//! key. A grant does not acknowledge a copy; the new owner confirms the grant with a put. A node that has put the server to
//! rest claims it again like any other. Only a node that hosts the server type gets a grant. To any other node, the home names
//! the first host in the key's ranking; the requests go there, and this host claims the key.
//!
//! **A new view.** An owner puts its state to the keepers that lack it. A node passes on each record without a live,
//! confirmed owner to the members where such records live. When all copies that a node sent are acknowledged, it says
//! *done* to all members. When *done* has arrived from every member, the barrier is complete: the node has authority over
//! all keys whose home it is, and drops surplus records, not earlier.
//!
//! **Views.** One instance of single-decree Paxos per epoch, whose acceptors are the members of the view before. A quorum
//! is a majority, or exactly half when all the others are *known dead*. A member is known dead if a newer incarnation
//! answers at the same address, the operator vouches for its end (`forget`), it said farewell, or its guardian witnessed
//! the end of its process (see [`crate::guardian`]). So the survivor of two nodes goes on with the other one after its
//! restart, and a node that is alone answers nobody.
//!
//! **Founding, and going on after the loss of a majority.** A node that is in no cluster joins a member of one. If it finds
//! none, or if too few members are left to decide, a node *leads*: it founds a cluster, or goes on with its own, when all
//! nodes that it knows by name follow it. The reasons are in `members/everybody.rs` and `members/entry.rs`:
//!
//! - Nodes tell each other the names that they know, and dial all of them.
//! - A leader asks twice. First every other node says that it is in no cluster; then every node follows, still in the same
//!   life.
//! - In one life, a node asks only one other node to admit it. The life ends when that node is lost.
//! - The first view after a loss has a later epoch than any that the dead can have decided, so that nodes with an older
//!   view give way. A member that hears that it was voted out asks for a confirmation before it gives up its data.
//! - Before a node tells others whom it follows or which view it is in, it writes this down.
//! - A node waits for no process of its own machine that does not run, and asks all that run and were in its cluster.
//! - A node belongs to the cluster that it was in last, until it leaves for good or nobody else of that cluster is left. Nodes of
//!   two clusters may meet, and learn nothing from each other: `members/foreign.rs`.
//! - A newcomer is admitted when all members that live can reach it: `members/admission.rs`.
//! - Nodes that come and go under new names begin a cluster by number, and ask no name that they are not linked with.
//! - A member of a cluster that serves forgets names that nobody has met, and after a while those of former members that are gone. Each of them
//!   is then like a newcomer, which dials the others itself.
//!
//! **Settings.** The view says which lease, promise, number of backups and policy after a loss are in force. When all members were
//! started with others, a view of its own brings these: `members/terms.rs`.
//!
//! **Lease.** A pong counts for its pinger for L from when the ping was *sent*; the ponger promises not to vote the pinger
//! out for G > L. A pong waits for the next heartbeat of the ponger, unless its pinger needs it. A node answers clients
//! while pongs from a strict majority of the members count. It counts itself, unless it has voted on the next view. A vote
//! waits until the promises to all members that it evicts have run out, unless they are known dead. A new view may have
//! another L and G; no promise is shortened by that.
//!
//! **Deadly requests.** A request that was with a node when that node died goes to one more node, when all copies are in place
//! again. If that node dies as well, no handler gets the request any more: `engine/suspects.rs`.
//!
//! **Messages** may get lost, arrive twice and overtake each other; only their sender is proven. (A connection keeps
//! messages in order, and loses them only when it ends. No rule relies on that.)
//!
//! # Rules that came later
//!
//! These rules were found by running, simulating and checking this code. The reasons are in the code.
//!
//! - A proposer names the members that it evicts already in its *Prepare*. Acceptors stop ponging these members at once,
//!   and promise only when their own promises to them have run out: the cluster keeps answering clients while an eviction
//!   waits.
//! - A node that had no majority evicts no living member for one suspicion time: its own links were broken, not theirs.
//! - A node that was evicted while alive waits longer before each attempt to come back, so that a link that stays broken
//!   does not change views for ever.
//! - A *done* says whether its sender has received the *done* of the receiver. If not, the receiver sends its own again.
//! - If a key is claimed from a home without authority, the home asks all members what they have of this key, and grants
//!   the newest state when all have answered. This is a barrier for one key, so that nobody waits for the copies of all
//!   keys. The argument is in `engine/inquiry.rs`.
//! - A node may forward a request without a claim, to the node that its driver believes to be the owner (a *hint*). After a
//!   new view, requests that were forwarded under the old one go to the same node again, also as hints. A hint may be wrong
//!   in any way: a node that receives a request for a key that it does not own asks the home and follows no hint. It passes
//!   nothing on, but names the owner to the sender. So requests do not go in circles, and the node of the client always knows
//!   who has its request.
//! - A part installs a view key by key, and a key that is used before its turn is looked at first: `engine/sweep.rs`.
//! - The sender of a Hold has the copy, so a receiver that has the same copy need not send it back.
//! - A leaver whose barrier is complete says farewell. The others then know that it is dead, and do not wait for its lease.
//! - A lease is valid for one view: a part answers only when it has installed the view of the lease. Parts hear of views
//!   and evictions later than the membership does, and by then another node may own their servers.
//! - A sole active member can make no copies: its barrier completes, and it answers nobody.
//! - A request that changed nothing, and whose client gave no id, is remembered at the server only, and not written: as long as
//!   this node owns the server, a copy of the request comes here, and no node takes an answer to a copy that it has sent again
//!   under a new view. The server's memory is added to its record when it goes to rest or ends.
//! - A server can want a call later. The home of its key sees to that: `engine/timers.rs`.
//! - All members together list the keys of a range, each for the keys whose home it is: `engine/census.rs`.
//! - A part without backups has no keepers, and serves alone: for tests of servers.
//! - An idle server goes to rest when its keepers have its state and the barrier is complete. Its owner turns it into a
//!   record without an owner, one version later, and sends Holds to the first `backups + 1` members until all of them have
//!   acknowledged; only then does it drop a surplus record. With this rule, 'at most one owner in an epoch' (I1, I1') means
//!   'at most one at a time': versions, not epochs alone, tell which of two owners in one epoch is the later one.
//! - A client on the owner's node calls the server directly, without the part. The result counts from when the part has
//!   recorded it; if the part has given up the server by then, the call never happened. The server itself replies to a read
//!   if all keepers have the version that it read, and the node has a lease in their view.
//! - A deleted server is one without a state. It is backed up like any other, and goes to rest at once. Its record is
//!   dropped when no older copy can be left: `engine/blanks.rs`.
//! - One acknowledgement covers all Puts and Holds of a frame, and counts in one epoch only: `engine/exchange.rs`.
//! - A node that forwards a request gives it an id, and says how many of its latest ids may still be retried. The server
//!   forgets the replies to all older requests of this node, and does not carry out late copies of them: `ring.rs`.
//! - A failure is a reply like any other: the server remembers it, the keepers have it, and it is sent under the lease. So a
//!   late copy of a request that was reported as failed is never carried out, wherever the server is by then.
//! - A member that has nothing of a key does not own it, whatever a record of an earlier epoch says: `engine/inquiry.rs`.
//! - A claim carries the number of servers that its sender has put to rest, and the grant repeats this number: a grant from
//!   before a rest is void. The argument is in `engine/rest.rs`.

pub mod agreement;
pub mod blob;
#[doc(hidden)]
pub mod defect;
pub mod delta;
pub mod engine;
pub mod growing;
pub mod lease;
pub mod members;
pub mod part;
pub mod placement;
pub mod ring;
pub mod site;
pub mod snapshot;
pub mod types;
pub mod view;

/// The number of independent parts of the key space. Each part has its own owners, records, barrier and stream of messages,
/// so that a node works on several parts at once. The number belongs to the wire protocol: it is the same on every node.
pub const PARTS: usize = 4;
