//! The protocol of `statekeeper`: pure, deterministic state machines that take inputs and return
//! effects (sans-IO). It has no clock, no randomness and no I/O.
//!
//! **This crate promises no API.** Depend on `statekeeper`, which re-exports the items for users.
//!
//! A node drives two types. [`membership::Members`], one per node, agrees on views and holds the
//! lease. [`shard::Shard`], [`SHARDS`] per node, holds the actors and records of one shard of the
//! key space. The same two types are model-checked, simulated and shipped.
//!
//! Messages may be lost, duplicated and reordered; only their sender is authenticated. (A
//! connection delivers messages in order, and loses them only when it ends. No invariant relies on
//! that.)
//!
//! This page is the index of all rules, by subject. Each rule names its file, relative to
//! `src/`, and the top of that file argues why the rule is correct.
//! `docs/internals/ARCHITECTURE.md` has the invariants that the rules keep, and the glossary.
//!
//! # Placement
//!
//! - **Ranking** (`placement.rs`). For each key, rendezvous hashing over node *names* ranks the
//!   *active* members, which are those that are not leaving. The first is the *home* of the key.
//!   The *owner* runs the actor, and the first `backups` members other than the owner are its
//!   *keepers*. Their copies are *records*. An ownerless record is stored on the first
//!   `backups + 1` members. So the home is the owner or its first keeper, and its record doubles as
//!   the directory entry. Where possible, members that share a machine or a zone are not adjacent
//!   in a ranking (anti-affinity). An owner that shares one with a keeper gets one more keeper, if
//!   that spreads the copies further.
//! - **Sites** (`site.rs`). A machine and a zone are failure domains: their nodes may be lost
//!   together.
//! - **Lineage** (`engine/epoch/layout.rs`). A home has *authority* over a key if it was the home
//!   in the last view whose barrier it completed, and in every view since.
//! - **Rebalancing** (`balance.rs`). An actor that is nearly always called through one node moves
//!   to that node. Busy actors with mixed callers move to even the load, and waiting jobs move to
//!   shorter queues.
//! - **Move** (`engine/queues/moves.rs`). To migrate an actor, its owner defers new requests until
//!   it can passivate the actor. The home reserves the key for the target, which claims the key
//!   when the deferred requests arrive.
//!
//! # Memory
//!
//! - **Admission control** (`memory.rs`). An owner commits a write that grows a state only if each
//!   member that will store the state has reported headroom for it. A write that frees at least
//!   what it adds may also use a *reserve*.
//! - **Activation credit** (`engine/queues/activations.rs`). A home grants a passivated actor only
//!   if its owner and its keepers have reported headroom for the record. Other claims wait.
//! - **Full members** (`engine/epoch/headroom.rs`). A keeper refuses the copies that do not fit, so
//!   the barrier stays incomplete and the cluster is *degraded*. A read then needs only so many
//!   copies that their loss would be reported, and a newcomer is still admitted.
//!
//! # Owner
//!
//! - **Replication** (`engine/replication/owner.rs`). The owner passes a request to the actor, and
//!   sends the new state to every keeper in a *Put*, under a version number. It replies when every
//!   keeper has that version *and* the node has a lease. Meanwhile the actor handles further
//!   requests (pipelining). A client on the owner's node may call the actor directly; the outcome
//!   counts only once the shard has recorded it. The actor answers a read by itself if all keepers
//!   have the version that it read, and the node has a lease in their view. A sole active member
//!   answers no client, unless it is configured to have no backups.
//! - **Delegated reply** (`engine/replication/delegation.rs`). With one keeper, an owner with a
//!   lease sends the reply to a forwarded write after the copy. The keeper passes it on to the
//!   caller if it has that version.
//! - **Committed read** (`engine/replication/committed_read.rs`). The owner answers a request for
//!   the committed state from its snapshot, without the actor. The reply waits for the keepers and
//!   the lease.
//! - **Keeper** (`engine/replication/keeper.rs`). A keeper stores the newest state. States are
//!   ordered first by *generation*, the epoch of their owner's grant, and then by version. A keeper
//!   passes an ownerless copy on to the members where it belongs, in a *Hold*. The sender of a Hold
//!   already has that copy, so it is not sent back.
//! - **Restart** (`engine/replication/actor.rs`). When an actor exits, its successor starts from
//!   the latest state, and gets the requests that were not handled.
//! - **Pending requests** (`engine/queues/pending.rs`). A shard counts its pending requests, held
//!   replies and locate queries, and limits them by quotas.
//!
//! # Directory
//!
//! - **Claim** (`engine/calls/routing.rs`). A node that knows the owner of a key sends a request
//!   there. Otherwise the request waits, and the node claims the key from its home.
//! - **Grant** (`engine/home/directory.rs`). Only a home with authority answers a claim: it names
//!   the owner, or grants the key. A grant does not acknowledge a copy; the new owner confirms the
//!   grant with a Put. If any member hosts the actor type, only a host gets a grant. To any other
//!   claimant the home names the first host in the ranking, which then claims the key. A home
//!   without capacity refuses an actor that does not exist yet.
//! - **Readers** (`engine/epoch/readers.rs`). Members announce the schema versions of their actor
//!   types. An actor is granted to a member that can read its state, and moves to one when it
//!   joins. If no member hosts its type, any member owns it for its sends and for operators.
//! - **Key recovery** (`engine/home/key_recovery.rs`). A home without authority asks all members
//!   what they have of one key, and gains authority over that key when all have reported. So a
//!   failover does not wait for the copies of all keys. A member that reports nothing does not own
//!   the key, even if a record of an earlier epoch names it.
//! - **Hints** (`shard/hints.rs`). A node caches which member owned a key recently, and forwards
//!   requests there without a claim. A hint may be wrong in any way: a receiver that does not own
//!   the key follows no hint of its own, but asks the home.
//! - **Locate** (`engine/home/locate.rs`). A home with authority and a lease reports where an actor
//!   is. In a degraded cluster the home first runs a key recovery, and the owner answers too.
//! - **Key scan** (`engine/home/key_scan.rs`). The members list or count the keys of a range
//!   together, within one view. Each covers the keys whose home it is. For an export they also list
//!   the backups.
//! - **Change tracking** (`engine/slots/changes.rs`). While a backup asks, a home notes the hashes
//!   of its changed slots. A cursor lapses with its view, or when a later change is forgotten.
//!
//! # Views
//!
//! A *view* names the members of one *epoch*. The membership decides each view:
//!
//! - **Agreement** (`agreement.rs`). Each epoch has one instance of single-decree Paxos, whose
//!   acceptors are the members of the previous view. A quorum is a majority, or exactly half if all
//!   the others are known dead. So the survivor of two nodes continues with the other node once
//!   that has restarted.
//! - **Known dead** (`membership/dead.rs`). A member is *known dead* if a later incarnation answers
//!   at its address, it has sent a farewell, its guardian has witnessed the end of its process, an
//!   operator vouches for its end, or it has lost the lock on its membership record. Members pass
//!   this knowledge on.
//! - **Failure detection** (`membership/liveness/failure_detector.rs`). A node suspects the members
//!   that are silent or refuse connections. After a node has been without a quorum, it evicts only
//!   known dead members for one suspicion timeout: its own links were broken, not those of the
//!   others.
//! - **Next view** (`membership/views/desired_view.rs`). In order of priority, a node wants to
//!   evict members, drop leavers, change the cluster config, admit a joiner, restore from the
//!   stores, end a loss or an outage, mark itself as leaving, and advance only the epoch.
//! - **Proposer's turn** (`membership/views/turn.rs`). A proposer lets a rival finish. Then the
//!   proposers take turns by rank, which prevents livelock.
//! - **Guarded vote** (`membership/views/vote.rs`). A proposer names the members that it wants to
//!   evict as early as its *Prepare*. Acceptors stop ponging these members at once. They vote when
//!   their lease promises to these members have expired, and do not wait for a member that is known
//!   dead. So the cluster keeps serving while an eviction waits.
//! - **Gossip** (`membership/views/gossip.rs`). Decided views spread from node to node. A member
//!   that learns of its own eviction asks for confirmation before it drops its data.
//! - **Cluster config** (`membership/cluster_config.rs`). The view carries the settings in force:
//!   the lease, the promise, the number of backups and the policy after a loss. When all active
//!   members were started with the same new config, a view that changes nothing else adopts it.
//! - **Copies left** (`membership/recovery/copies.rs`). No data is lost if the backups cover all
//!   members that have vanished since the last complete barrier.
//! - **Possible loss** (`membership/recovery/loss.rs`). If data may be lost, the members report it.
//!   If the cluster config requires it, they refuse to serve until an operator accepts the loss. If
//!   all members have disks, the view carries the report, and opens an outage or waits for the
//!   stores.
//! - **Forget** (`membership/operator/forget.rs`). An operator's `forget` declares a node dead
//!   (manual downing), unless the node is still heard. A forgotten node that still runs joins only
//!   as its next incarnation. The driver first asks `membership/machine/needed_stores.rs`, and
//!   refuses the command if that would give up data.
//! - **Leave** (`membership/operator/leave.rs`). A leaver whose barrier is complete sends a
//!   farewell, so that the other members need not wait for its lease to expire.
//! - **Membership validation** (`membership/validate.rs`). The membership refuses messages that no
//!   correct node sends, and shares no view with a member whose release is too old.
//!
//! Each shard then moves its copies to where the new view places them:
//!
//! - **Install** (`shard/mod.rs`). A new view voids all messages of the previous view, and the
//!   shard retransmits what is still needed.
//! - **Reconcile** (`engine/slots/reconcile.rs`). An owner puts its state to the keepers that lack
//!   it. A node passes each record without a live, confirmed owner on to the members that hold
//!   ownerless records.
//! - **Sweep** (`engine/slots/sweep.rs`). A shard reconciles its keys incrementally. A key that is
//!   used before the sweep reaches it is reconciled first.
//! - **Repair** (`engine/slots/repair.rs`). A shard sends the missing copies in small batches
//!   (re-replication), and retransmits them until they are acknowledged.
//! - **Offers** (`engine/replication/offers.rs`). Repair offers the version of a record first. The
//!   receiver asks one holder for the bytes, and only if it lacks them. A passivation offers its
//!   keepers only the dedup window. A receiver whose disk is behind asks at the rate of its credit.
//! - **Barrier** (`engine/epoch/barrier.rs`). When all its copies are acknowledged, a node sends
//!   *Done* to all members. A Done reports whether its sender has the receiver's Done; if not, the
//!   receiver retransmits that. The barrier is complete when every member's Done has arrived. The
//!   node then has authority over all keys whose home it is. Only then does it drop surplus
//!   records, unless it is full.
//! - **Resident barrier** (`engine/epoch/resident.rs`). Repair copies the records in memory first.
//!   When only stubs lack copies, and the disks have them, a message on probation gets one attempt.
//! - **Parked messages** (`engine/queues/parked.rs`). A message of a later epoch is buffered until
//!   its view is installed.
//! - **Quiesce** (`engine/replication/leave.rs`). A leaver refuses its clients, starts no request
//!   of a peer, and then releases all its actors. While slow handlers delay that, it moves the
//!   actors that peers wait for.
//!
//! # Bootstrap
//!
//! A node that is in no cluster joins through a member of one. If it finds no member, or if too few
//! members are left for a quorum, a node *leads*: it bootstraps a cluster, or continues its own. At
//! each start and after each eviction, a node begins a new *incarnation*, without data.
//!
//! - **Discovery** (`membership/joining/discovery.rs`). Nodes exchange the node names that they
//!   know, and dial all of them. A member of a serving cluster forgets the names that nobody has
//!   met, and after a timeout those of former members. A forgotten node returns like a newcomer,
//!   which dials the others itself.
//! - **Hello** (`membership/joining/hello.rs`). Nodes without a common view exchange *hellos*. A
//!   node resends its whole hello when it changes, and at intervals.
//! - **Disk choice** (`membership/joining/disk_choice.rs`). A starting node joins only nodes that
//!   agree with it on having a disk, unless it has chosen write-behind.
//! - **Bootstrap** (`membership/joining/bootstrap.rs`). A leader asks all nodes that it knows
//!   twice. First each reports that it is in no cluster; then each follows the leader, still in the
//!   same incarnation. The first view after a loss has a later epoch than any that the dead members
//!   can have decided. Nodes that come and go under new names are configured with the number of
//!   nodes that bootstrap a cluster, and ask only the nodes that they are linked to.
//! - **Join** (`membership/joining/join.rs`). Each incarnation asks only one node to admit it, and
//!   ends if that node is lost. An evicted node rejoins when it is linked to all members, or else
//!   after a backoff that doubles with each consecutive eviction: a broken link must not keep
//!   changing the view.
//! - **Admission** (`membership/joining/admission.rs`). A newcomer is admitted when all live
//!   members can reach it. A view admits one newcomer. Only a new cluster, which has no actors,
//!   admits a group.
//! - **Membership record** (`membership/joining/record.rs`). A node persists whom it follows and
//!   which view it is in before it announces either. It waits for no stopped node on its own
//!   machine, and asks all running ones that were in its cluster.
//! - **Two clusters** (`membership/joining/foreign.rs`). A node belongs to the cluster that it was
//!   in last, until it leaves permanently or no other node of that cluster is left. Nodes of two
//!   clusters may meet, but accept no names, epochs or invitations from each other.
//! - **Connect** (`membership/operator/connect.rs`). An operator's `connect` succeeds once the peer
//!   is in the view, and otherwise reports why it is not.
//!
//! # Lease
//!
//! - **Lease** (`lease.rs`). A pong counts for the pinger for the lease time L, from when the ping
//!   was *sent*. The ponger promises not to vote the pinger out for a time G > L. A node has a
//!   lease while pongs from a strict majority of the members count. It counts itself, unless it has
//!   voted on the next view. A new view may change L and G, but shortens no promise.
//! - **Heartbeat** (`membership/liveness/heartbeat.rs`). A pong is piggybacked on the ponger's next
//!   heartbeat, unless the pinger needs it earlier.
//! - **Serving** (`membership/liveness/serving.rs`). A node answers clients while it has a lease,
//!   unless it is alone, or an operator has yet to accept a possible loss.
//! - **Lease of one view** (`shard/input.rs`). A shard answers only if the view that it has
//!   installed is the view of the lease.
//!
//! # Passivation
//!
//! - **Passivation** (`engine/replication/passivation.rs`). An idle actor is passivated when its
//!   keepers have its state and the barrier is complete; only a home that is short of memory may do
//!   so earlier. The owner turns the actor into an ownerless record with the next version, and
//!   drops its own record, if that is surplus, only when the first `backups + 1` members have it.
//!   So a key has at most one owner *at a time*, and versions order two owners of one epoch. A
//!   claim carries its sender's count of passivations as a fencing token, and the grant repeats it:
//!   a grant from before a passivation is void.
//! - **Deleted actors** (`shard/deleted.rs`). A deleted actor is an actor without a state. It is
//!   backed up like any other, and is passivated without an idle timeout.
//! - **Tombstones** (`engine/slots/tombstones.rs`). The record of a deleted actor, its *tombstone*,
//!   is dropped when no older copy can exist.
//!
//! # Retries
//!
//! - **Backpressure** (`engine/calls/backpressure.rs`). A retry replaces its first attempt if that
//!   is still pending. A shard refuses a request if too many are pending, in the shard or for the
//!   key. A mailbox refuses no call whose client id it knows.
//! - **Mailbox admission** (`engine/queues/mailboxes.rs`). A call is refused if the requests before
//!   it would outlast its timeout, at the pace of the actor's recent handlers.
//! - **Final refusals** (`engine/queues/refusals.rs`). No retransmission of a request is executed
//!   after its caller may have learned of its refusal.
//! - **Forwarding** (`engine/calls/forwards.rs`). Only the client's node forwards a request. It
//!   retransmits the request until it is answered, also under a new view. Any other node redirects
//!   to the owner. So there are no forwarding loops, and the client's node always knows which node
//!   has its request. The requests of one key are in flight to one node at a time, so a move keeps
//!   their order.
//! - **Ids of nodes** (`dedup/issuer.rs`). A node that forwards a request gives it an id, and
//!   states how many of its latest ids may still be retried.
//! - **Dedup window** (`dedup/mod.rs`). An actor stores, with its state, the replies to requests
//!   that may be retried. It evicts the replies to a node's older requests, and does not execute
//!   late duplicates of those requests.
//! - **Reply cache** (`engine/queues/reply_cache.rs`). A node keeps each reply to a forwarded
//!   request until the caller's node acknowledges it, and answers retransmissions from it. A leaver
//!   waits for these acknowledgements, and so do the actors of a shard whose cache is full.
//! - **Anti-replay window** (`dedup/anti_replay.rs`). An active actor knows exactly which of a
//!   node's latest ids it has evicted. So it executes a request that later ones have overtaken.
//! - **Ids of clients** (`dedup/old_ids.rs`). An id that a caller has chosen is remembered for some
//!   minutes of calls, even after its reply is evicted. A full actor refuses new ones.
//! - **Applied ids** (`dedup/applied_ids.rs`). The latest chosen ids that were applied stay for a
//!   day.
//! - **Generated ids** (`dedup/generated_ids.rs`). An id that a node has made for its own retries
//!   has a stamp. An actor that may have dropped such an id does not execute it.
//! - **Reused ids** (`dedup/fingerprint.rs`). A request is refused if its method or an argument
//!   differs from those of the first request with its id.
//! - **Later replies** (`later_replies.rs`). A handler may defer its reply, which a later one gives
//!   once. The actor keeps the call's id until then, and the reply until a caller's node has it.
//! - **Commit** (`shard/backup/mod.rs`). A change and its reply are committed atomically in one
//!   version. A failure is a reply like any other. A request that changed nothing, and whose client
//!   gave no id, makes no version.
//! - **Poison messages** (`attempts.rs`). A request, a send, a timer or a job that may have been on
//!   a lost node is *on probation*. Its actor backs up each *attempt* before the handler runs. Only
//!   an attempt whose node has crashed or hung is evidence, and after three such nodes the message
//!   is *quarantined*: no handler gets it again.
//! - **Probation of requests** (`engine/calls/poison.rs`). The client's node retries the requests
//!   of a lost node one at a time, once the resident or the whole barrier is complete.
//!
//! # Casts, timers, sends and jobs
//!
//! - **Casts** (`shard/casts.rs`). A handler's casts and calls to other actors are held back until
//!   all keepers have the state behind them, and the node has a lease (output commit). They are
//!   dropped if the node releases the actor first, or if too many are held back.
//! - **Timers** (`engine/calls/timers.rs`). An actor can schedule a call to itself. The due time is
//!   in its backup, and the home of its key fires the timer until a backup records that it has
//!   fired.
//! - **Schedule** (`shard/schedule.rs`). The timers of an actor fire one after the other, and none
//!   blocks the others. A repeating timer gets its next round even if its handler fails.
//! - **Ticks** (`shard/ticks.rs`). A periodic timer that is set again with the same period and
//!   phase keeps its due tick, and repeats no handled one.
//! - **Mailbox shares** (`shard/shares.rs`). Calls and stored work each get half of a busy actor's
//!   time, and each keep their order.
//! - **Timer firing** (`shard/fire_timers.rs`). A timer fires as a cast.
//! - **Sends** (`sends/mod.rs`). A send is stored with the change that made it. It is delivered,
//!   settled and forgotten in three steps, each of which waits until the one before is *stable*.
//! - **Outbox** (`sends/outbox.rs`). A receiver handles the sends of each sender in order, and
//!   keeps a *high-water mark*. A *floor* rejects late duplicates when the mark is forgotten.
//! - **Courier** (`sends/courier.rs`). The node of an actor takes the steps for it. Each pair of
//!   actors has its own batch and backoff. Settling and forgetting are lazy.
//! - **Wake-ups** (`engine/containers/wake_ups.rs`). The home of a key wakes the actor periodically
//!   while it has sends, high-water marks or jobs. Each wake-up needs activation credit.
//! - **Export pause** (`sends/pause.rs`). All couriers stand still while any member exports, so an
//!   export has the cause of each send that has taken effect in it.
//! - **Import pause** (`shard/import_pause.rs`). The timers, sends and jobs of an imported actor
//!   wait until all lines of the import are durable. After a restore into another cluster, they
//!   wait for an operator.
//! - **Jobs** (`jobs.rs`). A job is stored with the change that starts it. Each attempt is backed
//!   up before it runs, and only the latest may call the actor or end the job. A poison job
//!   fails. A result is stored before it is delivered, and a job of the same name waits for it.
//! - **Dead letters** (`dead_letters.rs`). A timer, a send or a job that fails with nobody to tell
//!   stays in its actor's backup, until an operator retries or discards it.
//! - **Watchers** (`shard/watchers.rs`). A node that has asked for the version of an actor is
//!   notified once of the next change. If the actor is passivated, its home keeps the watchers.
//!
//! # Events
//!
//! - **History** (`history/mod.rs`). An event is stored with the change that emits it, under a
//!   position that no other event ever has. A send archives each full page as a record of its own.
//! - **Retention** (`history/stored.rs`). An actor drops its oldest events in whole segments, and
//!   sends delete their pages. After a limit was lowered, it *splits* the oldest segment.
//! - **History reader** (`history/reader.rs`). A reader accepts only events that follow its own
//!   position. Otherwise it is told that they were dropped, or that the history has diverged.
//!
//! # Tables
//!
//! - **Journal** (`tables/mod.rs`). The edits of a table are a private history, which the owner
//!   replays into its memory. A random *revision* tells whether that copy is still the stored one.
//! - **Cleaning** (`tables/cleaning.rs`). While a journal is too large, each edit also appends the
//!   oldest live entries again. Sends delete the pages without a live entry.
//!
//! # Durability
//!
//! A node may persist its records to a *store* on disk.
//! [`durability::Durability`] has the rules of one store, and the membership drives it.
//!
//! - **Dirty records** (`engine/slots/dirty.rs`). A shard marks each record that changes as dirty,
//!   and copies its latest version into the next checkpoint.
//! - **Log patches** (`engine/slots/pending_patches.rs`). The log gets only the changes to a large
//!   record, if it has their base.
//! - **Checkpoints** (`durability/checkpoint.rs`). A node writes an incremental *checkpoint* about
//!   twice a second, and ends it with a *manifest* that records the node's place in the cluster. A
//!   newcomer replaces its store, and keeps the old one until the new one has all its copies. A
//!   disk that completes no checkpoint for ten seconds is marked failed, also across an eviction.
//! - **Group commit** (`durability/commits.rs`). Between two checkpoints, the shards whose outputs
//!   wait have their dirty records written and fsynced. That removes no record.
//! - **Sync rounds** (`durability/sync_rounds.rs`). A member asks for a *sync round* in its pings.
//!   Each other member answers when a checkpoint that began after the request is durable.
//! - **Garbage collection** (`durability/gc.rs`). A disk keeps a record that has moved away until
//!   the other disks have it. A tombstone is dropped only when no store that can be restored has an
//!   older copy.
//! - **Compaction** (`durability/compaction.rs`). Old files are deleted when all records have been
//!   written again, and everything that the disk had to keep may be removed.
//! - **Durable outputs** (`engine/replication/disk_need.rs`). A write needs its version on the
//!   disks, and any other output the value that it shows. Write-behind needs neither.
//! - **Durable by copies** (`engine/replication/durable.rs`). An owner holds an output until its
//!   disk and those of its keepers meet that need.
//! - **Durable calls** (`durability/since.rs`). That suffices, unless an older member may have
//!   released the reply early.
//! - **Durable replies** (`durability/durable_replies.rs`). Any other reply is durable when a sync
//!   round that began after the reply is answered.
//! - **Step out** (`membership/recovery/step_out.rs`). A member with a failed disk hands over, if
//!   the others can do without it, and returns once its disk works.
//! - **Full shutdown** (`durability/full_shutdown.rs`). If all members are told to stop, they hand
//!   nothing over, and write their final checkpoints.
//! - **Drain** (`durability/drain.rs`). Before a full shutdown, the members wait for their
//!   outstanding casts in several phases, so that chains of casts complete.
//! - **Recovery plan** (`durability/recovery_plan.rs`). The manifests of the stores determine which
//!   stores are restored, who is missing, and whether data may be lost.
//! - **Cold start** (`membership/recovery/cold_start.rs`). After a full shutdown or a power loss,
//!   and instead of a possible loss, a view *waits* for the stores. The next view restores from all
//!   of them at once.
//! - **Start epoch** (`durability/start_epoch.rs`). That view has a later epoch than each earlier
//!   start, even one that only a missing store has recorded.
//! - **Outages** (`membership/recovery/outages.rs`). If more disks are missing than the backups
//!   cover, a majority continues in an *outage*. It ends only when the stores return, or when an
//!   operator or a configured timeout abandons them.
//! - **Restore mode** (`restore_mode.rs`). While the view is in restore mode, only imports and key
//!   scans run. No request or delivery from before the mode takes effect afterwards.
//! - **Restore commands** (`membership/operator/restore.rs`). The view in which a recovery abandons
//!   stores is in restore mode. A command that takes the mode over fences the previous one.
//! - **Proof** (`engine/epoch/proof.rs`). During an outage, a key is served only if the members can
//!   prove that they have its latest version, or that it never existed.
//!
//! # Offloading
//!
//! - **Offloading** (`engine/slots/offload.rs`). Under memory pressure, a node moves the snapshots
//!   of ownerless records to value files, and keeps their *stubs*. No stub names a peer's file.
//! - **Loads** (`engine/slots/loads.rs`). A rule that needs the snapshot of a stub parks its
//!   message until the disk or a peer has delivered it. A damaged stub stays, with its version.
//! - **Rereads** (`engine/slots/rereads.rs`). An operator discards a lost key only if a read that
//!   began after the command has failed on every holder.
//! - **Store cache** (`engine/slots/store_cache.rs`). A node that joins takes the versions that its
//!   peers offer from its previous store.
//! - **Value files** (`durability/value_files.rs`). A file is deleted only at the end of a
//!   compaction that began after its last stub was gone.
//!
//! # Erasure
//!
//! An *erasure* removes deleted and overwritten data from all disks.
//!
//! - **Erased replies** (`dedup/erasure.rs`). An actor evicts the chosen replies, keeps their ids,
//!   and makes a version.
//! - **Refresh** (`engine/replication/refresh.rs`). A holder that is no keeper replaces its
//!   outdated record by a version that all keepers have.
//! - **Rewrite** (`durability/rewrite.rs`). A store is compacted once the earlier drops are
//!   released, and the value files with obsolete bytes are unused.
//!
//! # Frames
//!
//! A *frame* is a batch of messages from a shard to the same shard on another node.
//!
//! - **Window** (`shard/exchange.rs`). A shard has a bounded number of frames with requests or
//!   copies in flight. The link decides how many: one to a near peer, and more to a distant one.
//! - **Acknowledgements** (`shard/acks.rs`). One acknowledgement covers all copies of a frame, and
//!   counts in one epoch only.
//! - **Implicit acknowledgements** (`shard/implicit_acks.rs`). Under a light load, a frame to a
//!   near peer does not ask if each of its messages gets an answer anyway.
//! - **Repair pacing** (`shard/repair_pacing.rs`). A frame has about as many repair copies as
//!   messages that clients wait for.
//! - **Patches** (`engine/replication/patch.rs`). A keeper gets only the changes to a large state
//!   (delta replication).
//! - **Early frames** (`shard/early.rs`). A frame from another cluster is buffered until a view of
//!   that cluster is installed.
//! - **Shard validation** (`engine/epoch/validate.rs`). A shard accepts only messages that a
//!   correct member can have sent in the installed epoch.

#![forbid(unsafe_code)]

pub mod agreement;
pub mod attempts;
pub mod balance;
pub mod blob;
pub mod codec;
pub mod conditions;
pub mod cpu_cache;
pub mod dead_letters;
pub mod dedup;
#[doc(hidden)]
pub mod defect;
pub mod delta;
pub mod durability;
pub mod engine;
pub mod history;
pub mod jobs;
pub mod later_replies;
pub mod lease;
pub mod limit;
pub mod load;
pub mod log_patch;
mod maps;
pub mod membership;
pub mod memory;
pub mod outage;
pub mod placement;
pub mod restore_mode;
pub mod sends;
pub mod shard;
pub mod site;
pub mod snapshot;
pub mod stub;
pub mod tables;
pub mod timer;
pub mod types;
pub mod view;

/// The number of independent shards of the key space. Each shard has its own owners, records,
/// barrier and stream of messages, so that a node works on several shards at once. The number
/// belongs to the wire protocol: it is the same on every node.
pub const SHARDS: usize = 4;

/// The shard of the keys with this [hash](types::Key::hash).
#[inline]
pub fn shard_of_hash(hash: u64) -> u32 {
    // Use the high bits, since the low bits index the hash tables within a shard.
    (hash >> 32) as u32 % SHARDS as u32
}
