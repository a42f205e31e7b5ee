//! Planted defects (mutation testing): each breaks one protocol rule on purpose, to prove that the
//! tests and model checks can fail.
//!
//! A defect is planted when a state machine is created, and takes effect through one small
//! condition in the rule that it breaks. Only builds with debug assertions can plant one. In other
//! builds [`Planted`] is zero-sized.

use std::fmt;
use std::str::FromStr;

macro_rules! defects {
    ($($(#[$meta:meta])* $name:ident,)*) => {
        /// A rule that is broken on purpose.
        #[doc(hidden)]
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum Defect {
            $($(#[$meta])* $name,)*
        }

        impl Defect {
            /// All defects, grouped by subject: data, views, durability, leases.
            pub const ALL: &[Self] = &[$(Self::$name),*];
        }
    };
}

defects! {
    /// The home has authority without waiting for the barrier.
    NoBarrier,
    /// The home waits for the barrier only before it answers that a key has no owner. If it holds a
    /// record, it grants the key at once.
    KnownRecordsAtOnce,
    /// Keepers accept writes of earlier epochs, and owners count acknowledgements of earlier
    /// epochs.
    NoEpochCheckOnPut,
    /// A node accepts a grant of an earlier epoch.
    LateGrant,
    /// An acknowledgement counts for the oldest unacknowledged frame, not for the frame that it
    /// names.
    AnyFrame,
    /// A node acknowledges the offer of a copy that it lacks.
    OfferAckedEarly,
    /// A stub replaces a record that has changed since it was written to the value file.
    LateOffload,
    /// Repair sends a stub in place of its snapshot.
    StubSent,
    /// A member reports nothing to a key recovery if its record is a stub.
    StubUnreported,
    /// A record that cannot be read is dropped.
    DamagedIsAbsent,
    /// A transient error of a read marks its stub as damaged.
    TransientIsDamage,
    /// A node acknowledges the offer of a version whose bytes it cannot read.
    DamagedCopyAcked,
    /// A damaged stub replaces an older record that has its value.
    SameValueDropped,
    /// A discard relies on the failures that loads have kept.
    DiscardWithoutReread,
    /// A read that began before a discard counts as its reread.
    StaleReadCounts,
    /// The denial of an earlier `Fetch` counts for a discard.
    StaleDenialCounts,
    /// The previous store answers the offer of a later version than it has.
    CachedAnyVersion,
    /// A value file is deleted by a compaction that began while a stub named it.
    ValueFileDeletedEarly,
    /// An erasure drops the ids of a request together with its reply.
    IdErasedWithReply,
    /// An erasure evicts replies only in the running actor.
    ErasureWithoutVersion,
    /// A refresh replaces a later version too.
    LateRefresh,
    /// An owner's driver sends a refresh before the keepers have its version.
    RefreshBeforeBackup,
    /// A rewrite compacts before the removals of dropped records are written.
    RewriteBeforeRelease,
    /// A rewrite also waits for the records that are dropped after it began.
    RewriteAwaitsLaterDrops,
    /// An owner's disk does not get a deferred record in a new view either.
    DeferredAcrossViews,
    /// A record is patched although the log may have only its stub.
    PatchWithoutBase,
    /// A compaction writes a record whole, and its pending deltas follow that entry.
    PatchRepeatedAfterWalk,
    /// A record that was patched during a compaction is dropped without a whole entry.
    PatchOutlivesBase,
    /// A log that may lack entries gets patches before its compaction has written all records.
    PatchAfterLostWrite,
    /// A replay keeps the older state of a record whose patches do not fit.
    BrokenChainIgnored,
    /// Key recovery decides after the first member's answer, without waiting for all.
    PartialKeyRecovery,
    /// A view change passes on only the records whose owner left the view, not those whose grant
    /// was never confirmed.
    OnlyDeadOwnersPushed,
    /// A surplus record is dropped when the view is installed, not when the barrier is complete.
    DropAtInstall,
    /// A node sends *done* once its copies are sent, not once they are acknowledged.
    DoneWithoutAcks,
    /// A record without an owner gets no second copy.
    NoOrphanCopy,
    /// An owner sends its state only if its keepers differ from those of the previous view,
    /// regardless of acknowledgements.
    PushByDiff,
    /// A leaver assumes, without acknowledgements, that the keepers have the latest version of each
    /// actor.
    KeepersPresumed,
    /// Authority carries over if the home is unchanged, even if the previous barrier never
    /// completed.
    CarryWithoutComplete,
    /// The owner replies before its keepers have acknowledged.
    ReplyBeforeAck,
    /// A keeper passes a reply on, even if it lacks the version.
    DelegatedUnkept,
    /// An actor answers a read directly, even if the state that it read is not backed up.
    ReadAhead,
    /// The owner answers a committed read without waiting for the keepers and the lease.
    CommittedReadAtOnce,
    /// The actor does not get request ids, so it deduplicates no retry.
    NoDedup,
    /// A retry is answered at once, even if the changes of the first attempt are not backed up yet.
    DedupReplyAtOnce,
    /// An evicted incarnation may be admitted again.
    Readmit,
    /// The home grants a key to a second member while its grant to the first one is not confirmed.
    RegrantUnconfirmed,
    /// The owner counts the grant as the acknowledgement of the home's copy.
    GrantIsAck,
    /// A node that passivates an actor drops its own copy before the other copies are acknowledged.
    PassivateWithoutAcks,
    /// The record of a passivated actor keeps the version of the owner's last put, instead of the
    /// next version.
    PassivateSameVersion,
    /// A node accepts a grant for a claim that it sent before it passivated the actor.
    GrantBeforePassivation,
    /// A tombstone is dropped when the first barrier is complete, while other nodes may have older
    /// copies.
    TombstoneDroppedEarly,
    /// The record of a passivated actor counts as correctly placed although members have joined.
    PassivatedKept,
    /// A tombstone is dropped at the first opportunity, while clients may still retry their
    /// requests.
    TombstoneForgotten,
    /// A forwarding node claims to have received the replies to all its earlier requests, even if
    /// it has not.
    UnheardForgotten,
    /// A node caches no reply, so a retransmission depends on the dedup window.
    ReplyNotCached,
    /// An owner forgets a delegated reply when the keeper acknowledges the copy.
    DelegatedReplyNotCached,
    /// Under a new view, a request goes to the actor's present owner, not to the node that had it.
    RetransmittedElsewhere,
    /// A node leaves although its replies are not acknowledged.
    LeaverDropsReplies,
    /// A request that was never executed counts as forgotten once a later one of its node is
    /// evicted.
    OvertakenForgotten,
    /// The home grants a key to a node that does not host the actor type.
    AnybodyHosts,
    /// Any host of an actor's type counts as a reader of its state, whatever the schema version.
    VersionIgnored,
    /// An actor executes a late duplicate of a request whose reply was received and evicted from
    /// the dedup window.
    LateRequest,
    /// An actor forgets client ids after a few later calls, however little time has passed.
    IdForgottenEarly,
    /// The whole time of an outage counts against the window of a chosen id.
    GapCountsInFull,
    /// An actor forgets an applied id as soon as its window has passed.
    AppliedIdForgotten,
    /// An actor executes a generated id that it may have dropped.
    DroppedIdRunsAgain,
    /// Placement ignores which nodes share a machine.
    MachinesIgnored,
    /// A possible poison message goes to the next node before all copies are back in place.
    PoisonRetriedAtOnce,
    /// A message whose attempt has crashed a node gets another at the resident barrier.
    PoisonRetriedBeforeRepair,
    /// A shard sends `ResidentDone` while records in memory lack copies.
    ResidentDoneWithoutAcks,
    /// A shard sends `ResidentDone` before its log has the versions of its stubs.
    ResidentDoneUnwritten,
    /// A shard sends `ResidentDone` before the repair that follows a recovery has ended.
    ResidentDoneAfterRecovery,
    /// A poison message is never quarantined, however many nodes have died with it.
    PoisonRetriedForever,
    /// A send that gets a new number loses the evidence against it.
    RenumberingDropsEvidence,
    /// Suspicion counts as evidence: a message on probation is quarantined without an attempt.
    BlamedWithoutAttempt,
    /// One attempt whose node was lost quarantines a message.
    QuarantinedAtFirstLoss,
    /// An attempt counts as evidence although its node has stopped gracefully.
    LeaveIsEvidence,
    /// An attempt counts as evidence although its node has run on after its eviction.
    EvictionIsEvidence,
    /// An attempt whose end a cold start may have rolled back counts like any other.
    RollbackIsEvidence,
    /// A handler's casts are sent before the keepers have the state that it wrote.
    CastBeforeBackup,
    /// A send is delivered before its entry in the outbox is stable.
    DeliveredBeforeStable,
    /// A send leaves the outbox before the receiver's high-water mark is stable.
    SettledBeforeStable,
    /// A receiver forgets a high-water mark before the removal of the send is stable.
    ForgottenBeforeStable,
    /// A receiver handles a send although it has not accepted the previous one.
    SendOvertakes,
    /// A receiver handles a send without a high-water mark even if its number is below the floor.
    NoFloor,
    /// A batch continues after a send that wants its result, so the next mark replaces that.
    ResultReplaced,
    /// An actor accepts the calls of a job's earlier attempt.
    StaleAttemptAccepted,
    /// An actor accepts the calls of a job that was replaced by another with its name.
    ReplacedJobAccepted,
    /// The version with the last call of a job still contains the job.
    JobKeptAfterEnd,
    /// An attempt that was lost with its node is not counted.
    JobLossUncounted,
    /// A poison job is dropped without a call to its actor.
    LostJobDropped,
    /// A job that has succeeded runs again if its last call fails.
    ResultNotKept,
    /// A start replaces the job of that name, although that has begun.
    BegunJobReplaced,
    /// A job whose last call cannot be delivered leaves no dead letter.
    UndeliveredJobDropped,
    /// A send that has failed without an `or_else` call leaves no dead letter.
    FailedSendDropped,
    /// A timer that has failed leaves no dead letter.
    FailedTimerDropped,
    /// The retries of a timer count from its due time, so an overdue timer gets one attempt.
    RetriesFromDueTime,
    /// Back pressure uses up the retries of a timer.
    BackPressureFails,
    /// An event that follows a rollback gets the position of the event that was taken back.
    PositionReused,
    /// A reader accepts events without checking that they follow its position.
    PositionUnchecked,
    /// A reader takes a position of a deleted actor for one that retention has dropped.
    TagUnchecked,
    /// A reader does not find the pages that wait in the outbox.
    OutboxUnread,
    /// The deletion of a page may overtake the send that stores it.
    DeletionOvertakes,
    /// The pages that are split off a segment get another id.
    SplitRenamesPages,
    /// A loaded table keeps the edits of a call that was not committed.
    FailedEditsKept,
    /// A loaded table is used although the backup has another journal, as after an import.
    SupersededTableKept,
    /// The floor of a journal passes its oldest live entry.
    FloorTooHigh,
    /// The load of a table skips a missing page.
    GapSkipped,
    /// The backup with the changes of a fired timer still contains the timer.
    TimerKept,
    /// An imported actor fires a timer before its import has succeeded.
    PausedTimerFires,
    /// An actor whose work is held delivers its sends to other actors.
    HeldSendDelivered,
    /// A later reply is replaced by the next one that a handler gives.
    ReplyGivenTwice,
    /// Only the dedup window has the id of a call whose reply is pending.
    PendingIdEvicted,
    /// A given reply leaves with the next version, although no caller's node has it.
    GivenReplyDropped,
    /// A shard admits a call in restore mode.
    CallInRestoreMode,
    /// A pending request is retransmitted after restore mode has begun.
    RequestOutlivesRestore,
    /// The release of an actor for restore mode gives its record a new generation.
    RestoreRaisesGeneration,
    /// A courier keeps its deliveries across a restore.
    CourierOutlivesRestore,
    /// A recovery abandons stores one view before restore mode begins.
    ServedBeforeRestoreMode,
    /// A command takes restore mode over without fencing the previous one.
    RestoreNotFenced,
    /// A repeating timer ends when its handler fails once.
    FailureEndsRepeats,
    /// A periodic timer loses its due tick when it is set again with the same period and phase.
    DueTickDropped,
    /// The ticks of a periodic timer count from the commit, not from the time of the call.
    CallTimeIsPast,
    /// A periodic timer that is set again forgets which ticks were handled.
    TickRepeated,
    /// A home answers a key scan before its barrier is complete.
    ListBeforeBarrier,
    /// Change tracking misses the write of an owner.
    OwnedWriteUntracked,
    /// Change tracking misses a write that a keeper stores.
    KeptWriteUntracked,
    /// Change tracking misses a new or replaced slot.
    InsertionUntracked,
    /// Change tracking misses a removed slot.
    RemovalUntracked,
    /// A cursor of change tracking stays valid in the next view.
    CursorAcrossViews,
    /// A cursor stays valid although later changes are forgotten.
    CursorOutlivesChanges,
    /// An actor is passivated although a node watches for its next change.
    WatchedPassivates,
    /// A request follows a hint to a node that is no longer an active member.
    HintUnchecked,
    /// A request goes to the new owner while earlier ones are in flight to the former owner.
    RouteIgnored,
    /// The requests that were deferred for a move count as older than the passivation, so an old
    /// grant is valid again.
    MoveKeepsClaims,
    /// A move does not wait until the keepers have the state and all replies are sent.
    MoveWithoutDrain,
    /// A move does not notify the nodes that watch the actor.
    MoveForgetsWatchers,
    /// A read does not wait for a keeper that refuses copies, although no member was lost.
    ReadWithoutLoss,
    /// The barrier does not wait for a version that a client has read while a keeper refused it.
    BarrierSkipsRead,
    /// The reply to a write does not wait for a keeper that refuses copies.
    WriteWithoutKeeper,
    /// A write that frees at least what it adds is refused like any other growth.
    NoReserve,
    /// A home admits each activation at once, whatever memory it takes.
    ActivationsUncounted,
    /// A full keeper refuses the copy that its owner needs in order to passivate.
    AdmittedCopyRefused,
    /// The stub of an actor with sends or jobs gets no wake-up.
    StubNotWoken,
    /// A node whose disk is behind asks for all copies that repair offers.
    RepairUncounted,
    /// A mailbox admits calls that cannot be answered in time.
    LateCallAdmitted,
    /// A mailbox refuses a call without looking up its id.
    RefusedWithoutLookup,
    /// A shard forgets a final refusal, and executes a retransmission of the request.
    RefusalForgotten,
    /// A shard matches outcomes in the order of arrival, although a request has overtaken others.
    OvertakingIgnored,
    /// A home grants a watched key to a peer, and does not notify the watchers.
    GrantForgetsWatchers,
    /// A full member drops a surplus record before its new holders have acknowledged it.
    SurplusDroppedEarly,

    /// The live members decide if all the others are known dead, however many those are.
    UnboundedDead,
    /// A restarted process reuses its previous incarnation, and remembers nothing.
    Amnesia,
    /// A proposer does not wait for promises.
    NoPhase1,
    /// A proposer adopts the accepted view with the lowest ballot, not the highest.
    LowestAccepted,
    /// Half of the members decide, even if the others are not known dead.
    Half,
    /// A lost connection counts as a death.
    WrongDead,
    /// A member counts as dead once a later incarnation of its name is linked, even if the member
    /// still answers at its address.
    ClaimBelieved,
    /// A node that is not a member may propose, and count the votes.
    Outsider,

    /// A node that joins a degraded cluster is not informed which members were lost.
    NewcomerUnwarned,
    /// Nodes do not gossip the names that they know.
    NamesNotGossiped,
    /// A leader bootstraps a cluster, or continues its own, when only a majority of the known nodes
    /// follow it.
    MostFollow,
    /// A leader bootstraps a cluster with fewer nodes than configured.
    FewBegin,
    /// A leader does not wait for the answers to its invitation: the first hellos are enough.
    HelloIsEnough,
    /// A leader also counts followers whose incarnation differs from the one that it invited.
    AnyIncarnationFollows,
    /// A node that abandons its leader looks for another one in the same incarnation.
    OldIncarnationLooks,
    /// A node joins in the incarnation that its peers have forgotten.
    ForgottenJoins,
    /// A cluster that replaces a lost one does not continue its epochs.
    AnotherCluster,
    /// A node that learns of its eviction drops its data without asking for confirmation.
    NotAskedBack,
    /// A node does not persist its membership record: whom it follows and which view it is in.
    FileLater,
    /// A node serves after a possible loss, although it is configured to wait until an operator
    /// accepts the loss.
    LossUnreported,
    /// A node does not ask the nodes of its own machine that were in its cluster.
    NeighboursUnasked,
    /// A node that looks for its cluster follows a member of another cluster, although members of
    /// its own remain.
    ForeignFollowed,
    /// A node that handed over in a view other than the last one counts as having left without a
    /// loss.
    LeftInOtherView,
    /// A newcomer is admitted although a member cannot reach it.
    UnmetAdmitted,
    /// A cluster that may have actors admits several newcomers in one view.
    GroupJoinsLater,
    /// The last node with the data leaves although other nodes are expected back.
    LastLeavesAtOnce,
    /// The last members leave at the same moment, each relying on the others as its keepers.
    AllLeaveAtOnce,

    /// A cold start restores from the first stores that are present.
    FirstStoresRestore,
    /// A cold start does not wait for a member of the latest view if the others have copies of all
    /// its actors.
    LatestUnawaited,
    /// Lost stores are counted from the latest view, not from the last view that was on all disks.
    LossFromLatest,
    /// A cold start forgets that the changes of the latest view have fewer copies.
    SmallViewForgotten,
    /// The store of a former member hides that all stores of a later view are lost.
    FormerMemberSuffices,
    /// A store's records are restored although it was not purged at the latest GC epoch.
    StaleStoreCounts,
    /// An old copy of a store counts as the store itself.
    OldCopyUnseen,
    /// A store whose disk refused its last checkpoint still vouches that its view is the latest.
    FullDiskWitness,
    /// A node that joins a running cluster keeps the old records in its store.
    JoinerKeeps,
    /// A disk removes a record as soon as its node has dropped it.
    RemovedAtOnce,
    /// A view counts as being on all disks when it is on one.
    BaseWithoutSyncRound,
    /// A tombstone is dropped while a disk may have an older copy.
    TombstoneBeforeDisks,
    /// A durable reply waits only for the disk of the client's node.
    DurableOnOne,
    /// An owner holds a durable reply only for its own disk.
    DurableOnOwner,
    /// A keeper reports that its disk has a version whose copy it has not got.
    SyncedUnkept,
    /// A checkpoint answers the waiters that have come while it was in progress.
    SyncedByEarlierCheckpoint,
    /// A commit counts the records that were dropped after its checkpoint as dropped before it.
    CommitCountsDrops,
    /// A keeper's report about its disk acknowledges the owner's latest version.
    SyncedAcksLatest,
    /// An owner delegates a durable reply like any other, before a disk has its version.
    DelegatedEarly,
    /// An owner releases the replies that wait for disks when it installs a view.
    DurableAcrossViews,
    /// The disks of an actor count although other disks have not recorded the view.
    DurableBeforeRecorded,
    /// A read in the default mode waits for no disk.
    ReadBeforeDisks,
    /// A cast, a timer and a handler's call in the default mode wait for no disk.
    CastBeforeDisks,
    /// A value counts as on disk as soon as a checkpoint has copied it.
    CopiedIsSynced,
    /// A node with a failed disk steps out although too few working members remain.
    StepsOutAnyway,
    /// A node that has stepped out joins again before its disk works.
    ReturnsUnprobed,
    /// A cold start skips a random number of epochs, whatever the time.
    StartEpochAtRandom,
    /// A cold start skips no more epochs when a store is missing.
    MissingStoreNotSkipped,
    /// After a cold start, a cluster serves before the disks have recorded the new view.
    AnswersFirst,
    /// Survivors without a majority continue without the stores of the others.
    SurvivorsGoOn,
    /// All keys are served during an outage.
    OutageIgnored,
    /// Any copy of a key counts as its latest version during an outage.
    AnyCopyProves,
    /// An outage records only the ranking at the last complete barrier, not the rankings of later
    /// views.
    FirstRankingOnly,
    /// Tombstones are dropped during an outage.
    GcDuringOutage,
    /// The stores of an outage are abandoned after a minute.
    AbandonedByTimeout,
    /// A node that joins deletes its store before the new one is durable.
    JoinerEmpties,
    /// A cold start after a loss leaves out the stores that could revive deleted actors.
    OutdatedLeftOut,
    /// The timeout of a checkpoint that hangs ends with the incarnation that requested it.
    HungDiskForgotten,
    /// In a full shutdown, a node begins its next drain phase without waiting for the others.
    DrainsAlone,
    /// Votes do not wait until the lease promises to the evicted members have expired.
    NoWait,
    /// The members of a view get no fresh lease promise when it is installed.
    NoGrace,
    /// A node that has voted keeps ponging, and counts itself for its lease.
    NoWedge,
    /// A node that has voted sends no pongs, but counts itself for its lease.
    WedgeButSelf,
    /// Votes wait for only half of the lease promise.
    ShortWait,
    /// A pong counts from its arrival, not from when its ping was sent.
    PongFromArrival,
    /// A node uses the config that it was started with, not the cluster config of its view.
    OwnConfig,
    /// A promise ends with its view, even if the next view has a shorter one.
    PromiseForgotten,
    /// A delayed pong is sent even if this node may no longer give the promise.
    OwedWithoutPromise,
}

impl FromStr for Defect {
    type Err = UnknownDefect;

    fn from_str(name: &str) -> Result<Self, UnknownDefect> {
        let named = |defect: &&Self| format!("{defect:?}") == name;
        let found = Self::ALL.iter().find(named).copied();
        found.ok_or_else(|| UnknownDefect(name.to_owned()))
    }
}

/// There is no defect of that name.
#[doc(hidden)]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnknownDefect(String);

impl fmt::Display for UnknownDefect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "no defect is called '{}'; there are {:?}",
            self.0,
            Defect::ALL
        )
    }
}

impl std::error::Error for UnknownDefect {}

/// The defect planted in a state machine, if any. Only tests plant one.
#[doc(hidden)]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Planted {
    #[cfg(debug_assertions)]
    defect: Option<Defect>,
}

impl Planted {
    /// No defect.
    pub const NONE: Self = Self {
        #[cfg(debug_assertions)]
        defect: None,
    };
}

#[cfg(debug_assertions)]
impl Planted {
    /// Whether `defect` is planted.
    pub fn has(self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }

    /// The defect, if there is one.
    pub fn get(self) -> Option<Defect> {
        self.defect
    }
}

#[cfg(not(debug_assertions))]
impl Planted {
    /// Always false: this build has no defects.
    pub const fn has(self, _: Defect) -> bool {
        false
    }

    /// Always None.
    pub const fn get(self) -> Option<Defect> {
        None
    }
}

#[cfg(not(debug_assertions))]
const _: () = assert!(size_of::<Planted>() == 0);

/// The library may have debug assertions while this crate has none.
#[cfg(not(debug_assertions))]
impl From<Defect> for Planted {
    fn from(defect: Defect) -> Self {
        panic!("{defect:?} can be planted only in a build with debug assertions")
    }
}

#[cfg(debug_assertions)]
impl From<Defect> for Planted {
    fn from(defect: Defect) -> Self {
        Self {
            defect: Some(defect),
        }
    }
}

/// Checks that a rule holds, and that the defect breaks it.
#[cfg(test)]
pub(crate) fn breaks(defect: Defect, holds: impl Fn(Planted) -> bool) {
    assert!(
        holds(Planted::NONE),
        "the rule against {defect:?} does not hold"
    );
    #[cfg(debug_assertions)]
    assert!(!holds(defect.into()), "{defect:?} breaks nothing");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_defect_is_found_by_its_name() {
        for defect in Defect::ALL {
            assert_eq!(format!("{defect:?}").parse(), Ok(*defect));
        }
        let unknown = "None".parse::<Defect>().map_err(|e| e.to_string());
        assert!(unknown.is_err_and(|e| e.starts_with("no defect is called 'None'; there are [NoBarrier, ")));
    }
}
