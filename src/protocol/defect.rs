//! Deliberate defects: each breaks one rule of the protocol on purpose, so that the checks prove that they can fail.
//!
//! A defect is planted when a machine is created, and checked by one small expression at the rule that it breaks. Only
//! builds with debug assertions can plant one: in any other build a [`Planted`] is empty and takes no space.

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
            /// All defects: first those of the data, then those of the views, of the disks, and those of the leases.
            pub const ALL: &[Self] = &[$(Self::$name),*];
        }
    };
}

defects! {
    /// The home has authority without waiting for the barrier.
    NoBarrier,
    /// The home waits for the barrier only before it says 'nobody owns it'. If it holds a record, it grants the key at
    /// once.
    KnownRecordsAtOnce,
    /// Keepers accept writes of earlier epochs, and owners count acknowledgements of earlier epochs.
    NoEpochCheckOnPut,
    /// A node accepts a grant of an earlier epoch.
    LateGrant,
    /// An acknowledgement counts for the oldest frame that waits for one, not for the frame that it names.
    AnyFrame,
    /// A home that asks all members what they have of a key decides after the first answer.
    PartialInquiry,
    /// A new view passes on the records whose owner left the view, not those whose grant was never confirmed.
    OnlyDeadOwnersPushed,
    /// A record that does not belong here any more is dropped at the install, not when the barrier is complete.
    DropAtInstall,
    /// A node is done when its copies were sent, not when they were acknowledged.
    DoneWithoutAcks,
    /// A record without an owner gets no second copy.
    NoOrphanCopy,
    /// An owner sends its state if its keepers differ from those of the view before, whatever was acknowledged.
    PushByDiff,
    /// A node that leaves counts on its keepers to have the last version of each server, without their acknowledgements.
    KeepersPresumed,
    /// Authority is carried over if the home did not change, also when the barrier before never completed.
    CarryWithoutComplete,
    /// The owner answers before its keepers acknowledged.
    ReplyBeforeAck,
    /// A server answers a read by itself, even if the state that it reads is not backed up.
    ReadAhead,
    /// The server does not get the ids of requests, so it recognises no retry.
    NoDedup,
    /// A retry is answered at once, even if the changes of the first try are not backed up yet.
    DedupReplyAtOnce,
    /// An evicted identity may be admitted again.
    Readmit,
    /// The home grants a key to a second member while its grant to the first one is not confirmed.
    RegrantUnconfirmed,
    /// The owner counts the grant as the acknowledgement of the home's copy.
    GrantIsAck,
    /// A node that puts a server to rest drops its own copy before the others are acknowledged.
    RestWithoutAcks,
    /// The record of a server at rest has the version that its owner put last, not the next one.
    RestSameVersion,
    /// A node accepts a grant for a claim that it sent before it put the server to rest.
    GrantBeforeRest,
    /// The record of a deleted server is dropped when the first barrier is complete, while other nodes may have older
    /// copies.
    BlankDroppedEarly,
    /// A record of a server at rest counts as in place although there are new members.
    RestedKept,
    /// The record of a deleted server is dropped at the next chance, while clients may still try again what they asked.
    BlankForgotten,
    /// A node that forwards a request says that it has received the replies to all earlier ones, even if it has not.
    UnheardForgotten,
    /// The home makes a node the owner that does not host the server type.
    AnybodyHosts,
    /// A server carries out a late copy of a request whose reply was received and forgotten.
    LateRequest,
    /// A server forgets the ids of clients after a few later calls, however little time has passed.
    IdForgottenEarly,
    /// Nobody minds which nodes share a machine.
    MachinesIgnored,
    /// A call that was with a node when it died goes to the next node before all copies are in place again.
    SuspectAtOnce,
    /// A call goes to one more node however many nodes have died with it.
    SuspectForever,
    /// The casts of a handler leave before the keepers have the state that it left behind.
    CastBeforeBackup,
    /// The backup that has the changes of a timer's call still has the timer.
    TimerKept,
    /// A repeated timer ends when the handler of a round fails.
    FailureEndsRounds,
    /// A home lists its servers before its barrier is complete.
    ListBeforeBarrier,
    /// A server goes to rest although a node waits for its next change.
    WatchedRests,
    /// A request follows a hint to a node that is no active member any more.
    HintUnchecked,
    /// A request goes to the new owner while earlier ones are in flight to the former owner.
    RouteIgnored,
    /// The requests that were deferred for a move count as older than the passivation, so an old grant is valid again.
    MoveKeepsClaims,
    /// A move does not wait until the keepers have the state and all replies have left.
    MoveWithoutDrain,
    /// A move does not tell the nodes that wait for the next change of the actor.
    MoveForgetsWatchers,
    /// A read does not wait for a keeper that refuses copies, although no member was lost.
    ReadWithoutLoss,
    /// The barrier does not wait for a version that a client has read while a keeper refused it.
    BarrierSkipsRead,
    /// The reply to a write does not wait for a keeper that refuses copies.
    WriteWithoutKeeper,
    /// A full member drops a surplus record before its new holders have acknowledged it.
    SurplusDroppedEarly,

    /// The living members decide if all the others are known dead, however many these are.
    UnboundedDead,
    /// A restarted process keeps the identity of the life before, and remembers nothing.
    Amnesia,
    /// A proposer does not wait for promises.
    NoPhase1,
    /// A proposer proposes the accepted view of the lowest ballot again, not that of the highest.
    LowestAccepted,
    /// Half of the members decide, even if the others are not known dead.
    Half,
    /// A lost connection counts as a death.
    WrongDead,
    /// A member counts as dead when a later life of its name is linked, even if the member still answers at its address.
    ClaimBelieved,
    /// A node that is not a member may propose, and count the votes.
    Outsider,

    /// A node that is admitted to a degraded cluster does not hear which members were lost.
    NewcomerUnwarned,
    /// Nodes do not tell each other the names that they know.
    NamesUntold,
    /// A leader founds a cluster, or goes on, when most of those that it knows follow it.
    MostFollow,
    /// A leader founds a cluster with fewer nodes than those that are to begin it.
    FewBegin,
    /// A leader does not wait until the others have answered its invitation: their greeting is enough.
    GreetingIsEnough,
    /// A leader also counts followers that are in another life than the one that greeted it.
    AnyLifeFollows,
    /// A node that gives up its leader looks for another one in the same life.
    OldLifeLooks,
    /// A cluster that replaces a lost one does not continue its epochs.
    AnotherCluster,
    /// A node that hears that it was voted out drops its data at once.
    NotAskedBack,
    /// A node does not write down whom it follows and which view it is in.
    FileLater,
    /// A node that goes on after a loss answers clients, although it is set to wait until an operator accepts the loss.
    LossUntold,
    /// A node does not ask the nodes of its own machine that were in its cluster.
    NeighboursUnasked,
    /// A node that looks for its cluster follows a member of another one, although some of its own are left.
    ForeignFollowed,
    /// A node that handed over in another view than the last one counts as one that left without a loss.
    PartedBefore,
    /// A newcomer is admitted although a member cannot reach it.
    UnmetAdmitted,
    /// The last node that has the data leaves although others are expected back.
    LastLeavesAtOnce,
    /// The last members leave at the same moment, each with the others as its keepers.
    AllLeaveAtOnce,

    /// A cluster goes on from the first folders that are there.
    FirstFoldersGoOn,
    /// Nobody waits for a member of the latest view if the others have copies of all its servers.
    LatestUnawaited,
    /// A loss of folders is counted from the latest view, not from the last one that was on all disks.
    LossFromLatest,
    /// The records of a folder count although it was not purged at the horizon.
    StaleFolderCounts,
    /// An old copy of a folder counts as the folder itself.
    OldCopyUnseen,
    /// A folder whose disk has refused its last cut vouches that its view is the latest one.
    FullDiskWitness,
    /// A node that joins a living cluster keeps the old records in its folder.
    JoinerKeeps,
    /// A disk removes a record as soon as its node has dropped it.
    RemovedAtOnce,
    /// A view counts as being on all disks when it is on one.
    BaseWithoutRound,
    /// The record of a deleted server is dropped while a disk may have an older copy.
    BlankBeforeDisks,
    /// A sure answer waits only for the disk of the client's node.
    SureOnOne,
    /// A cluster that has gone on from its folders answers before the disks know of that.
    AnswersFirst,
    /// Survivors that are no majority go on without the folders of the others.
    SurvivorsGoOn,
    /// All keys are served during an outage.
    OutageIgnored,
    /// Any copy of a key counts as its latest version during an outage.
    AnyCopyProves,
    /// An outage knows only the ranking of the last complete barrier, and not those of the views since.
    FirstRankingOnly,
    /// Tombstones are dropped during an outage.
    HorizonMovesInOutage,
    /// An outage is given up after a minute.
    TimeGivesUp,
    /// A node that joins deletes its store before the new one is durable.
    JoinerEmpties,
    /// A cold start after a loss leaves out the stores that could revive deleted actors.
    OutdatedLeftOut,
    /// In a stop of all, a node begins its next wave without waiting for the others.
    WavesAlone,
    /// Votes do not wait until the promises to the evicted ran out.
    NoWait,
    /// The members of a view get no fresh promise when it is installed.
    NoGrace,
    /// A node that voted goes on ponging, and counts itself.
    NoWedge,
    /// A node that voted pongs nobody, but counts itself.
    WedgeButSelf,
    /// Votes wait for half of the promise.
    ShortWait,
    /// A pong counts from when it arrives.
    PongFromArrival,
    /// A node keeps to the settings that it was started with, not to those of its view.
    OwnTerms,
    /// A promise ends with its view, even if the next view has a shorter one.
    PromiseForgotten,
    /// A pong that waited leaves whether or not this node may still give the promise.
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

/// The defect planted in a machine, if any. Only tests plant one.
#[doc(hidden)]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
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
    /// Whether the machine has that defect.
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
    /// Never.
    pub const fn has(self, _: Defect) -> bool {
        false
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_defect_is_found_by_its_name() {
        assert_eq!(Defect::ALL.len(), 102);
        for defect in Defect::ALL {
            assert_eq!(format!("{defect:?}").parse(), Ok(*defect));
        }
        let unknown = "None".parse::<Defect>().map_err(|e| e.to_string());
        assert!(unknown.is_err_and(|e| e.starts_with("no defect is called 'None'; there are [NoBarrier, ")));
    }

    #[test]
    #[cfg(not(debug_assertions))]
    fn a_release_build_has_no_room_for_a_defect() {
        assert_eq!(size_of::<Planted>(), 0);
    }
}
