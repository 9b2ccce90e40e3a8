//! The list of the seeded bugs, which the simulator switches on one at a time and must find.
//!
//! Invariant: each has the name of a `seeded_bug!` statement in `src`. Tests check that in both directions.

use annulus_core::seeded_bug::{id_of, with_id};

/// Calls `run` with `bug` switched on for this thread, and switches the bug off when `run` returns or panics.
pub fn with_bug<R>(bug: SeededBug, run: impl FnOnce() -> R) -> R {
    with_id((bug != SeededBug::None).then(|| id_of(&format!("{bug:?}"))), run)
}

/// The seeded bugs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SeededBug {
    /// Nothing.
    None,
    /// A read returns the newest cell without writing it back.
    WriteBackSkipped,
    /// A replica that holds a higher plain write counts as an acknowledgement in the first round too.
    OvertakenInTheFirstRound,
    /// A replica that accepted or promised a ballot above a write counts as an acknowledgement.
    BallotCountsAsOvertaken,
    /// A replica counts as an acknowledgement of a write although it has promised a higher ballot.
    BoundCountsAsOvertaken,
    /// A plain write that is proposed as a change gets a ballot below one of its own copies.
    BallotBelowTheCopies,
    /// A replica that holds the version below a promise is counted as one that will never accept it.
    HeldCountsAsRefused,
    /// A replica acknowledges an acceptance of what it holds, whatever it has promised since.
    HeldIsAccepted,
    /// A replica acknowledges a write of what it holds, whatever it has promised since.
    HeldIsWritten,
    /// A replica acknowledges a repair of what it holds, whatever it has promised since.
    HeldIsRepaired,
    /// A write that ran out of time is reported as surely not applied.
    UnknownReportedAsRefused,
    /// A write forgets, when the epoch changes, that copies of it are under way.
    PendingForgotten,
    /// A write at level `all` that has met a ballot is acknowledged when a majority has accepted it.
    MajorityCountsAsAll,
    /// Answers of a round that was given up are counted in the one after it.
    OldRoundsCounted,
    /// A read answers from the first replica that has told its version.
    ReadsOne,
    /// A read of a collection is evaluated on the local replica although the other one holds another cell.
    OtherCellCompared,
    /// A read of a collection is evaluated on a local cell that has changed since it was compared.
    ChangedCellEvaluated,
    /// A read shares the operation of an earlier one whose requests have left already.
    SentReadShared,
    /// A pipelined plain write is dropped when a change of its key joins it.
    CombinedWriteDropped,
    /// Pipelined scripts that have shared a program run again one by one, although it has taken effect.
    SharedProgramRepeated,
    /// A scan of a program lists keys that the program has removed.
    RemovedKeysListed,
    /// A pipelined script runs at the time at which it was read, however long it has waited.
    ScriptKeepsEarlyTime,
    /// A replica that refused because of its epoch counts as one that applied the write.
    OldEpochAccepted,
    /// A replica carries out requests of any epoch.
    EpochIgnored,
    /// A write of which a replica got two copies counts as refused when one of them is refused.
    CopiesForgotten,
    /// A starting node uses its machine's clock instead of the cluster's time.
    StartsByItsMachine,
    /// A starting node never follows one that is ahead, if it has heard that node beside others that are not.
    OutvotedTimeIgnored,
    /// A node that has started without hearing a serving node stays behind the time that this node uses.
    MissedTimeIgnored,
    /// Nodes stay behind one that has started with the time to which all machines were set forward.
    NodeAheadLeftAlone,
    /// A node never repeats a report that the leader has denied because its own time was behind.
    DeniedReportDropped,
    /// Versions are issued beyond the persisted clock bound.
    ClockBoundIgnored,
    /// A node that stops lowers its clock bound to its own time, although it has taken later versions.
    BoundLoweredToOwnClock,
    /// A replica applies requests that had timed out while its process was suspended.
    DeadlineIgnored,
    /// A version that a client has received, but that was not stored, is issued again for the next write.
    SeenVersionReused,
    /// A change whose round failed is evaluated again, whatever the replicas hold.
    LostRoundsForgotten,
    /// A key is reported as absent because the local replica lacks it, although the others only promised a ballot
    /// earlier.
    RecalledWordSuffices,
    /// A proposer takes the cell of its local replica for the one that the forwarding node has reported.
    ReportedCellIgnored,
    /// A change is refused for the room of the proposer or of the forwarding node, and the third replica is not asked.
    FullPairRefuses,
    /// A change is refused because a full replica has answered before a slow one that has room.
    FullReplicaOutrunsOthers,
    /// A proposer with a full disk uses earlier promises, and so takes the other replicas for full too.
    FullDiskStandsForAll,
    /// A proposer repairs a replica with a cell whose ballot no majority has promised.
    UnbackedCellRepaired,
    /// A replica that has not promised accepts a cell although it holds one above the base.
    AcceptedOverNewerCell,
    /// The local replica accepts a cell although it alone has promised the ballot.
    AcceptedAlone,
    /// All changes of one round are evaluated on the value before the round.
    ChangesOfOneBase,
    /// A late replica that refuses an acceptance never gets the cell.
    LateRefusalForgotten,
    /// A replica applies a patch to another version than its base.
    OtherBasePatched,
    /// A replica that accepts a patch without having promised its ballot ignores a higher promise.
    PatchPassesPromise,
    /// A proposer keeps no patches for replicas that have missed them.
    PatchesNotKept,
    /// A promise keeps a replica from catching up with a cell that a majority holds.
    PromiseBindsCatchUp,
    /// A replica is brought up to a cell that no majority holds, whatever it has promised.
    UnchosenCellCopied,
    /// A write that a promise has overtaken at one replica is stored in a new version by the next read.
    OvertakenWriteStoredAnew,
    /// A proposer sends cells with the first phase although plain writes race with its changes.
    RacesUnnoticed,
    /// A paired read returns the local cell although the other replica has reported another one.
    PairedCellsDiffer,
    /// A paired read returns a cell that is locked, or has expired without a mark.
    PairedCellNeedsNoRound,
    /// A paired read counts an answer of an earlier epoch.
    PairedAcrossEpochs,
    /// A change that keeps its cell is answered from promises that were given before it arrived.
    LateReadCombined,
    /// A write that replicas may have applied before a flush is sent again after it.
    WritesOutliveFlush,
    /// A replica serves the epoch of a flush before it has emptied its store.
    ServedBeforeFlushed,
    /// A node that has missed several flushes empties only the spaces of the last one.
    MissedFlushForgotten,
    /// A node that has missed a flush also empties the spaces of earlier ones.
    DoneFlushRepeated,
    /// A flush is acknowledged as soon as the log has it.
    FlushAnsweredEarly,
    /// A leader logs a flush although it may have lost its followers.
    FlushNotConfirmed,
    /// A source leaves out every span of which the receiver holds any cells.
    HeldNotCompared,
    /// An attempt counts as refused for good as soon as one replica refuses it for good.
    RefusalOfOneSuffices,
    /// A replica that refuses a later copy of an acceptance counts as one that refused the first.
    LaterCopyCountsAsFirst,
    /// The forwarding node replies to its client before the other replicas of the majority have accepted.
    RepliedBeforeTheOthers,
    /// A replica removes a ballot from the table of promises when it is accepted.
    AcceptedPromiseForgotten,
    /// A promise that is evicted from the full table no longer binds its bucket.
    EvictedPromiseForgotten,
    /// A proposer remembers only the last of its own attempts.
    LastRoundRemembered,
    /// A failed condition is reported although a replica may have accepted the change in an earlier round.
    AttemptLeftBehind,
    /// A failed condition is reported although a majority may not hold the value that it was compared with.
    ConfirmationSkipped,
    /// A failed condition is reported although a majority holds the compared value only as a streamed cell.
    StreamedCountsAsConfirmed,
    /// A write-back that finds a newer cell counts as done.
    NewerCountsAsRepaired,
    /// A write-back that a promise prevents counts as done.
    PromisedCountsAsRepaired,
    /// A change is sent to another node when the link to the first one breaks.
    ChangesRepeated,
    /// Nodes choose proposers as if all live nodes answered and reached each other.
    PartitionIgnored,
    /// A node that leaves the cluster proposes changes until the others close their links to it.
    LeavingNodeProposes,
    /// Operations learn that the link to a node that has left is closed before they learn that it owns nothing.
    LinkClosedBeforeEpoch,
    /// A recovering node counts toward quorums.
    RecoveringCounted,
    /// A revoked node counts toward quorums, although the others drop dead cells without it.
    RevokedCounted,
    /// A recovering node is complete when one other node has delivered everything.
    RecoveredFromOne,
    /// A node does not raise its recovery fence after a recovery.
    FenceNotRaised,
    /// The workers of a node issue versions as one writer.
    WorkersShareAWriter,
    /// A node delivers pages while one of its workers still accepts writes of an earlier epoch.
    HandedOverTooEarly,
    /// A message for which a mailbox has no room is dropped.
    FullMailboxForgets,
    /// The time that a message spends in a mailbox is not subtracted from its deadline.
    ForwardedTooLate,
    /// During a rebalance, a quorum of the present owners is enough.
    OldOwnersSuffice,
    /// During a rebalance, a quorum of the future owners is enough.
    NewOwnersSuffice,
    /// A pending node is complete when one of the present owners has delivered everything.
    ReceivedFromOne,
    /// A pending node reports completion without waiting for any of the present owners.
    BarrierSkipped,
    /// A read reports a value as expired without writing expiry marks.
    MarkSkipped,
    /// A change treats a value as absent that has expired by the proposer's clock alone.
    ExpiryByTwoClocks,
    /// A change treats a value as absent that an earlier change of its round stores, and that has expired already.
    ExpiredWithinRound,
    /// A replica writes an expiry mark by its own clock.
    ExpiredMarkedByOneClock,
    /// A replica drops expired cells by its own clock.
    ExpiredForgotten,
    /// Replicas compare their cells before all of them refuse old versions.
    ComparedBeforeFenced,
    /// A replica takes clients' versions although it has promised an anti-entropy round to refuse them.
    RoundFenceIgnored,
    /// A comparison leaves a key out if any replica has a cell above the floor.
    NewerHidesOlder,
    /// A round continues in the next epoch.
    RoundOutlivesEpoch,
    /// An anti-entropy round goes on without the answer of one replica.
    ComparedWithoutOne,
    /// A proposer repeats a removal whose tombstone may have been collected.
    CollectedAttemptRepeated,
    /// A collection floor rises although replicas differ.
    FloorWithoutComparison,
    /// A node that receives keys keeps old cells of theirs, such as those of a cancelled rebalance.
    LeftoversKept,
    /// A node that receives keys answers with old cells of theirs until it has dropped them.
    LeftoversShown,
    /// A page of a scan is complete when one node has answered.
    ScanOfOneNode,
    /// A page of a scan extends to the highest token at which a list ends, not the lowest.
    ScanToTheLast,
    /// A node drops streamed cells that are below its own promises.
    PromisesBindStreams,
    /// Streamed cells count toward quorums.
    StreamedCounted,
    /// A rebalance does not wait for recovering nodes.
    RecoveringIgnored,
    /// Cells that a cancelled rebalance has streamed count toward quorums.
    CalledOffVouched,
    /// A rebalance ends while a node that leaves still votes, if the last two reports arrive together.
    ReportsEndMoveTogether,
    /// A node that runs late does not extend its election timeout.
    LateAndImpatient,
    /// A restarted voter has forgotten its vote.
    VoteForgotten,
    /// The leader chooses voters without regard to their zones.
    VotersIgnoreZones,
    /// A replica answers before the change that the answer depends on is on disk.
    AnsweredBeforeSaved,
    /// A replica answers a comparison before what it has compared survives a loss of power.
    ComparedBeforeSynced,
    /// A node serves with an old copy of its values.
    OldCopyTrusted,
    /// A replica answers a read with a cell that is not on disk yet.
    UnsavedCellReturned,
    /// A node that may lack its last writes counts toward quorums.
    LostTailTrusted,
    /// A node counts toward quorums with what it could read of damaged files.
    DamagedTrusted,
    /// Damage to the last acknowledged group of the log is taken for a torn write.
    DamagedTailDropped,
    /// A node whose clock bound was lowered keeps the versions that are above it.
    VersionsLeftAhead,
    /// A node that may lack its last writes drops all of them.
    SavedValuesDropped,
    /// The topology log forgets that a node was revoked once it recovers.
    RevocationForgotten,
    /// A round does not blame the replica that refuses its repairs.
    FullReplicaNotBlamed,
    /// A round copies a cell that only a minority holds, past the promises of its receiver.
    MinorityCopied,
    /// The topology log forgets the earlier processes of a node that recovers.
    CompactedWhileRecovering,
    /// A node that has restarted with an empty topology log is sent a state from before its admission.
    OlderStateForEmptyLog,
    /// After a loss of power, a node does not take what other recovering replicas have saved.
    SavedElsewhereIgnored,
    /// A replica answers a durable request before it has synced.
    DurableBeforeSynced,
    /// A proposer does not pass on that a change is durable.
    AcceptedBeforeSynced,
    /// A node reports that it has received its keys before they survive a loss of power.
    ReportedBeforeSynced,
    /// A node drops expired cells when it loads its values.
    ExpiredDroppedAtLoad,
    /// A replica that loads its values frees those that have expired by the clock of its machine alone.
    HollowedByMachineClock,
    /// A worker lists keys in an old epoch although others of its node serve a later one.
    OldEpochListed,
    /// A voter answers before its state is on disk.
    AnsweredBeforePersisted,
    /// A node that learns that it was declared dead does not renew its identity.
    RenewalSkipped,
    /// A node that was suspended declares others dead because it heard nothing meanwhile.
    SleepNotDoubted,
    /// Gossip about nodes that the topology does not have is accepted.
    StrangersBelieved,
    /// A suspected node is never declared dead.
    VerdictSkipped,
    /// SUBSCRIBE is answered before other nodes know of it.
    SubscribedBeforeKnown,
    /// A node is not told the subscriptions again after its link broke.
    SubscriptionsNotReportedAgain,
    /// Clients keep their caches although a link on which changes were reported is lost.
    LostLinkKeepsCaches,
    /// A node is not asked again to report changes after its link broke.
    PrefixesNotReportedAgain,
    /// An invalidation is sent before the reply to a read that began earlier.
    InvalidationOvertakesReply,
    /// Dead nodes are not probed.
    DeadNotSought,
    /// A lock of unknown outcome is sent again by the same attempt.
    LockSentAgain,
    /// A read gets the value under a lock instead of waiting.
    ReadsPassLocks,
    /// An attempt does not check that it still has its locks before it commits.
    LocksNotValidated,
    /// An attempt does not check that the keys which it has only read are unchanged.
    ReadsNotValidated,
    /// A commit is evaluated under a ballot above its deadline.
    CommittedAfterTheDeadline,
    /// An attempt whose commit has an unknown outcome is unlocked and repeated.
    UnknownCommitUnlocked,
    /// A transaction's value is applied to a key that no longer has its lock.
    AppliedWithoutLock,
    /// A transaction evaluates on the long value of the local replica, whatever version that has.
    OtherVersionBorrowed,
    /// The patches of a group are replayed in the order of their records, not in that of their versions.
    PatchesReplayedAsWritten,
    /// Whoever resolves a lock reads the record, and does not keep it from being stored later.
    RecordOnlyRead,
    /// A record is removed although one of its keys may still have the lock.
    RecordRemovedEarly,
    /// The values of a durable transaction are applied without waiting for the disk.
    AppliedBeforeSynced,
    /// Locks, records and their releases are refused when memory is full.
    TransactionsWithoutReserve,
    /// A script begins before the earlier writes of its connection have ended.
    ProgramsOvertakeWrites,
    /// A proposer judges a script by older rules of its user than the node of the client knew.
    ScriptJudgedByOldRules,
    /// A node does not store that a change of users is committed.
    UsersForgottenByRestart,
    /// A starting node refuses clients for good by users that may have changed.
    RefusedByOldUsers,
    /// A login with a password that was removed while the node was down stays valid.
    OldLoginOutlivesStart,
    /// A login of the default user stays valid although that user got its first password while the node was down.
    OpenDefaultLosesNoLogin,
    /// What a client has begun without a login goes on when the node learns that it needs one.
    BegunWithoutLoginGoesOn,
    /// What a client has begun on a starting node goes on when the node learns of other rules for its user.
    BegunByOldRulesGoesOn,
    /// A change of the cluster is made although only the old users of a starting node have allowed it.
    OldUsersChangeCluster,
    /// A starting node answers that there is no user to delete, although it may have missed that user.
    MissedUserNotDeleted,
    /// A cluster with users admits a new node that has proved no secret.
    StrangerAdmitted,
    /// Passwords that a starting node did not know yet go on barring their address.
    NewPasswordsBarAddress,
    /// The link to a vanished process stays in use although its node has returned.
    LinkToVanishedProcessKept,
    /// The link to a live process is given up as soon as a second process of its node connects.
    SecondProcessTakesLink,
    /// A key that was absent twice counts as unchanged.
    AbsencesAreAlike,
    /// The result of a large change is used although the key has changed while a helper evaluated it.
    LargeResultOfAnotherCell,
    /// A blocking pop is answered with nil at its timeout, although a try is under way.
    TimeoutOvertakesTry,
    /// A try of a blocking pop is repeated although its outcome is unknown.
    UnknownTryRepeated,
    /// A blocked client is not renewed at the replicas of its keys.
    WaitersNotRenewed,
    /// A standalone node handles the keys of MSET, MGET, DEL or EXISTS one after another.
    KeysHandledOneByOne,
    /// A standalone node lists its keys shard by shard.
    KeysListedShardByShard,
    /// The messages of a program are queued after its shards were unlocked.
    MessagesQueuedAfterUnlock,
    /// The messages of a program are queued behind those of a later time.
    MessageOfEarlierMomentQueued,
    /// A message is sent before the changes that its publisher has made are saved.
    MessageSentBeforeSaved,
    /// A read judges an expiry time by the time at which its worker's turn began.
    ExpiryByTimeOfTurn,
    /// A program goes on with a further key that another worker may have used at a later time.
    FurtherKeyOfLaterTime,
    /// A program goes on without a further key whose shard is taken, and its result is stored.
    LockedShardIgnored,
    /// The reply to a request that a helper has run does not wait for the group of its changes.
    HelperForgetsGroup,
    /// The result of a large program is stored although a key that it has read has changed.
    ReadSetChangeIgnored,
    /// A large program takes effect before an EXEC that has found its watched key unchanged.
    CheckOfWatchIsNoRead,
    /// A key is not locked for the blocked client that a push has woken.
    WokenWaiterOvertaken,
    /// A write that is no program does not check the key locks.
    WritePassesKeyLock,
    /// A read without a lock does not check them.
    ReadPassesKeyLock,
    /// A command about all keys does not wait for woken clients.
    ScanSeesOwedKey,
    /// A command about all keys lets pushes wake further clients while it waits.
    ScanNeverGetsItsTurn,
    /// A request that waits for a key may be passed any number of times.
    ProxiedRequestWaitsOn,
    /// A woken client tries its keys in the order of its command, and not in that of their wake-ups.
    WaiterTakesLaterPush,
    /// The task of a connection that the node closes is not cancelled.
    ClosedClientKeepsTask,
    /// A helper commits the job of a task that was cancelled.
    CancelledJobCommits,
    /// A kill is answered while a helper still commits a request of its victim.
    KillOvertakesCommit,
    /// The next process of a mirror's primary goes on with the term of the last one.
    TermResumed,
    /// The reports of a minority choose a primary.
    MinorityReports,
    /// Positions are compared by their numbers alone.
    NumberBeforeTerm,
    /// A primary that has not opened its term spares its successor the wait for a lease.
    UnopenedTermReleases,
    /// A member whose store is being replaced is chosen as the primary.
    WitnessChosen,
    /// The report of a member that may have lost groups counts.
    RecoveringReports,
    /// The members change again before a term with the last change has opened.
    MembersChangeAtOnce,
    /// A new primary begins before a time that the lease of the last one has covered.
    TimeOfLeaseForgotten,
    /// A follower goes on taking the groups of a term that it knows to be sealed.
    OldTermFollowed,
    /// A follower's groups are taken for the primary's if their numbers are the same.
    TermOfPositionIgnored,
    /// A member with files counts for a group before it has saved it.
    HeldBeforeSaved,
    /// A primary commits groups of earlier terms that a majority holds.
    EarlierGroupsCommit,
    /// A primary commits what only it holds.
    CommittedByPrimaryAlone,
    /// A primary answers reads without a lease.
    ReadWithoutLease,
    /// A lease counts from the answer to a heartbeat.
    LeaseFromAnswer,
    /// A member answers the heartbeats of a term after it has reported in the next one.
    AnswersAfterReport,
    /// Only the heartbeats in the streams renew a lease.
    LeaseOnlyFromStreams,
    /// A read without a lease waits for a group, although a later heartbeat was answered.
    ReadAwaitsGroup,
    /// The answers to a heartbeat release a read that has run after its sending.
    EarlierHeartbeatProves,
    /// They release a reply that depends on a change which is not committed.
    HeartbeatCommits,
    /// A member that says that it is busy counts as silent.
    BusyIsSilent,
    /// It counts as alive for ever.
    BusyWithoutEnd,
    /// Every heartbeat excuses a stream that stands still.
    HeartbeatHidesStream,
    /// A member blames others for the time in which it has not listened.
    OwnDelayIsSilence,
    /// A follower says nothing until a long message is complete.
    AdvanceUntold,
    /// A follower that gets a copy is no part of the majority that keeps a primary's clients waiting.
    CopyIsSilence,
    /// A follower stays with a primary that asks to be replaced.
    ResignationIgnored,
    /// A member that has failed as the primary reports at once.
    FailedPrimaryReportsFirst,
    /// So does one whose streams stood still, if it was doubted before it resigned.
    UnheardPrimaryReportsFirst,
    /// A primary with a stuck worker does not ask to be replaced.
    StuckPrimaryStays,
    /// The time in which a whole process was suspended counts against its workers.
    SuspensionIsStuck,
    /// A member that was chosen although a worker is stuck waits for that worker before it follows the next primary.
    StuckMemberNeverFollows,
    /// A disk that saves nothing counts as healthy.
    HangingDiskIgnored,
    /// A disk whose write holds a worker gets as much time as any other.
    HeldWorkerIgnored,
    /// A worker keeps the member while it writes a group to the log.
    MemberHeldDuringWrite,
    /// The event loops go on writing to a disk that is slow.
    LoopsWriteToSlowDisk,
    /// The sync after the beginning of a segment leaves out the segment before it.
    PreviousSegmentNotSynced,
    /// A follower whose own disk hangs doubts the primary that has resigned because of that.
    UnfitFollowerDoubts,
    /// A new primary does not wait for the lease of the last one.
    LeaseNotWaitedOut,
    /// A member that is not whole counts for groups.
    WitnessCounts,
    /// A member whose store is being replaced reports the position of that store.
    WitnessForgetsPosition,
    /// A member that has restarted without its groups takes itself for whole.
    RestartedCounts,
    /// A forgetful member is whole before it has caught up.
    InSyncBeforeCaughtUp,
    /// A former primary keeps the cells of its uncommitted groups.
    OwnGroupsKept,
    /// A follower's log does not mark the groups of a rewind.
    RewindUnmarked,
    /// A copy removes the files that are kept for an undo.
    CopyErasesHistory,
    /// The snapshot of a copy counts as the state of the time of its newest cell.
    CopyUndated,
    /// A follower's log lacks the boundaries of groups.
    GroupsUnmarked,
    /// A copy fails for a patch that has lacked its base in an unfinished rewind.
    MissingBaseOutlivesStore,
    /// A follower that still gets old groups from the log can be an heir.
    DistantFollowerIsFit,
    /// A run of groups in the log reaches across a rewind.
    BrokenRunUsed,
    /// A member starts with an empty backlog.
    BacklogNotLoaded,
    /// A snapshot removes the log that a follower may need.
    ReplacedLogNotKept,
    /// One long group counts against the bound of the backlog.
    LongGroupCounted,
    /// A member undoes groups that a loss has cost the others, and keeps no files of them.
    LostGroupsRewound,
    /// A follower drops the changes of a page's keys that pass between its pieces.
    PassingChangesDropped,
    /// A flush that has passed a page removes the keys of other pages a second time.
    PassingFlushRepeated,
    /// A copy is complete without the group that was open after its last page.
    CopyEndsWithLastPage,
    /// A follower applies records of keys whose page of a copy has not come.
    MissingKeysApplied,
    /// The expiry of short values is not sent to the followers.
    ExpiryNotMirrored,
    /// A member of a mirror removes expired keys when it loads its values.
    MemberFreesExpiredAtLoad,
    /// A primary makes groups however much is not committed.
    UncommittedUnbounded,
    /// A primary hands over before its clients have their replies.
    SealedBeforeDrained,
    /// A process takes part in a mirror before its own join is in its topology log.
    ActsBeforeJoined,
    /// A follower holds the group of a durable request without syncing it.
    DurableGroupNotSynced,
    /// A follower sends a client's first requests again if the primary has not answered them.
    ProxiedRequestRepeated,
    /// A follower proxies a client without asking whether the primary still serves.
    ProxiedWithoutAdmission,
    /// A mux stream sends whatever its other end has read.
    MuxStreamWithoutWindow,
    /// A follower closes the clients of a former primary whose mux link has paused for a moment.
    LateReplyGivenUp,
    /// A primary serves the blocked clients of a mux link that has no lease.
    WaiterServedWithoutLease,
    /// A follower gives up its clients for silence while their mux link may have a lease.
    MuxLinkLeaseNotWaitedOut,
    /// A command at the level `all` that has waited is answered when a majority has its change.
    LateCommandForgetsAll,
    /// A member that a large change keeps behind is missing for the level `all`.
    SlowMemberIsMissing,
    /// A client whose reply waits for its commit counts as idle, and as one that does not read.
    PendingReplyTimesOut,
    /// CLIENT KILL closes only connections that have reached the primary.
    KillStaysOnPrimary,
    /// A new mux link does not carry the kills that its other end has missed.
    MissedKillForgotten,
    /// A session that is on its way to the primary during a kill goes on.
    ProxiedSessionEscapesKill,
    /// A primary ignores the memory limits of its followers.
    LimitsOfFollowersIgnored,
    /// A primary counts the followers that are in step only when it sends a heartbeat.
    FollowersCountedAtBeats,
    /// A primary with too much that is not committed does not make the group that completes a follower's copy.
    CopyWaitsForCommit,
    /// The files to which a member returns, after a restart while it saved a copy, do not say that they are whole.
    PreviousFilesUnmarked,
    /// The files that a member has left for a copy stay valid although it counts for groups without saving them.
    LeftFilesForgotten,
    /// A switch-over to a member that cannot take over waits for it forever.
    SwitchOverNeverEnds,
    /// A departure or a switch-over is refused in the moment between two terms.
    RefusedBetweenTerms,
    /// A switch-over is requested for a term that a change of the members is about to end.
    SwitchOverRacesMembers,
    /// A switch-over that has come too late for its term counts as accepted.
    LapsedSwitchOverIsDone,
    /// A request that has waited for a primary deposes the next one, or removes a node that has returned.
    ArrivalForgotten,
    /// A primary without a lease delivers messages.
    MessageWithoutLease,
    /// A primary takes values although a majority needs followers whose disks are full.
    DisksOfFollowersIgnored,
    /// Replicas are asked again, and acceptances given up, after fixed times.
    AnswerTimesIgnored,
    /// A proposer stores a plain write although it has built on a copy of that write.
    BuiltOnWriteStoredAgain,
    /// It forgets that after the timeout, although the time of the write may have been extended.
    ExtendedWriteForgotten,
    /// A proposer takes a round for each plain write.
    EachWriteHasItsRound,
    /// A proposer moves later requests ahead of a waiting one again and again.
    OvertakenWithoutBound,
    /// A flush ends the writes of all databases.
    FlushEndsAllWrites,
    /// A link on which an answer is late counts as silent, without a heartbeat that would tell.
    SilenceNotProbed,
    /// A worker that has stood still takes that time for the silence of other nodes.
    OwnPauseCountsAsSilence,
    /// A client's change ends as unknown before its deadline, because its proposer is silent.
    LateProposerAbandoned,
    /// A forwarded change ends as unknown at its deadline, although its proposer can still answer.
    ForwardedOutcomeAbandoned,
    /// A proposer gives up at its deadline a change that a replica has accepted, although the others can still answer.
    AcceptedOutcomeAbandoned,
    /// A node that proposes in the place of another builds on an attempt which that one has not finished.
    RivalAttemptHidden,
    /// A node whose disk hangs answers heartbeats, and so stays the proposer of its keys.
    HeartbeatPassesDisk,
    /// A reader writes a fresh cell back to a replica whose promise awaits an acceptance.
    ReaderPassesPromise,
    /// A forwarding node's replica promises a new ballot while its last promise awaits an acceptance.
    OfferPassesPromise,
    /// A node of a ring stops without answering the proposals of other nodes.
    StopsWithoutHandOver,
    /// The proposals that are on their way to a node that says goodbye end as unknown.
    GoodbyeIgnored,
    /// A read of a collection fails when its proposer vanishes.
    ShippedReadNotRepeated,
    /// A program keeps the time at which it has arrived, whatever changes it sees.
    TimeGoesBack,
    /// An attempt that has locks waits for those of any other.
    AttemptsWaitForAll,
    /// A home returns a program whose commit is in doubt, as if it had done nothing.
    DoubtfulVisitRepeated,
    /// Programs stay at the workers of their clients, however often they meet.
    HomesIgnored,
    /// A transaction replies when its locks are gone.
    RepliedAfterTheLocks,
    /// The record of an attempt has any proposer.
    RecordsAnywhere,
    /// An attempt locks the keys whose names a script has made from a doubtful guess.
    GuessedNamesLocked,
    /// An attempt never locks a key that it only reads.
    ReadKeysNeverLocked,
    /// After a conflict, an attempt locks all keys that it reads.
    ReadKeysLocked,
    /// An attempt fetches large values instead of going to them.
    ValuesTravelToPrograms,
    /// One replica suffices to confirm the version of a transaction's key.
    CheckedAtOneReplica,
    /// DBSIZE does not wait for the locks of transactions that were acknowledged.
    CountPassesLocks,
    /// Transactions and the requests that wait for their locks have the same time, however slowly replicas answer.
    WaitsHaveFixedTime,
    /// A home does not tell the sender of a program to wait longer.
    VisitsNotExtended,
    /// A plain request after a change of its key asks the replicas as any other does.
    ChangedKeysForgotten,
    /// The requests of a linearizable connection overlap if they have different keys.
    LinearizablePipelinesOverlap,
    /// MSET, MGET and DEL work key by key at every level.
    LinearizableKeyByKey,
    /// Commands of strings and messages never join a series.
    PlainCommandsStayApart,
    /// The replies to MULTI and to queued commands do not wait for those of a series.
    QueuedRepliesOvertake,
    /// A blocking pop tries each of many keys after the one before.
    QueuesTriedOneByOne,
    /// A blocking pop can time out before it has tried a key that a look has found.
    LookedAtCountsAsEmpty,
    /// A forwarding node makes the last acceptance only if its link ends at the worker of the proposer.
    OtherWorkersAcceptLast,
    /// Each source sends a long value that never rests.
    BusyValuesFromAllSources,
    /// A source leaves out a long and busy value, whatever the requester holds.
    BusyValueLeftOut,
    /// A proposer sends the whole cell to a future owner, which gets it in a page too.
    FutureOwnersGetWholeCells,
    /// The first replica sends a busy value to a new one, although another replica gives up the key.
    ProposerSendsBusyValue,
    /// A long page that has waited for the disk is sent as a short message.
    UnsavedPageSentInOnePiece,
    /// A proposer sends a cell again while the last transfer is still on its way.
    SlowTransferRepeated,
    /// A long value is sent to one replica, or fetched from it, as soon as another one is late.
    LateReplicaCostsTransfer,
    /// Requests that wait behind the transfer of a long value get no more time.
    TransferTakesTimeOfRequests,
    /// The answer to a repeated request for a promise is taken for the answer to a later request for the value.
    RepeatedPromiseEndsFetch,
    /// A long value that a proposer has fetched is fetched again if the round is lost.
    FetchedValueLostWithItsRound,
    /// A replica that has refused a patch for its epoch or its ballot does not get it later.
    PatchesEndWithTheEpoch,
    /// An idle proposer does not send it if the epoch has given the replica another place.
    OwedPatchAwaitsNextChange,
    /// A round on a long value does not wait for the replicas that may have accepted the attempt before it.
    AttemptOnLongValueOverlooked,
    /// A patch whose acceptances have arrived in the next epoch is not sent to the replicas that have refused it.
    FormerPatchNotOwed,
    /// A proposer that gives up a key forgets which replicas are behind.
    LagsEndWithTheEpoch,
    /// A home that stops goes on taking programs, and says goodbye before it has answered them.
    GoodbyeBeforeVisitors,
    /// A former proposer goes on with the requests that wait there.
    FormerProposerCompetes,
    /// A node that has taken over a key begins its first round at once.
    NewProposerHurries,
    /// The pause of a new proposer counts against the time of its requests.
    HandoverTakesTimeOfRequests,
    /// A node that has passed a request on does not tell its sender that the deadline was extended.
    ExtensionNotPassedBack,
    /// A former proposer goes on with the plain writes of which replicas have copies.
    FormerProposerKeepsWrites,
    /// A former proposer tries a request that it keeps again at once, although the key is still locked.
    KeptRequestUnparked,
    /// A node's leave ends as soon as its keys have moved.
    LeaveEndsAtOnce,
    /// The time for which the leader holds back the end of a leave counts as a stall, for which the leave is cancelled.
    LeaveTakenForStall,
    /// A proposer gives up on its attempt as soon as one replica reports a higher cell.
    OneReplicaHidesAttempt,
    /// A proposer ignores the acceptances that arrive after it has learned of a new epoch.
    AcceptancesEndWithTheEpoch,
    /// One such acceptance counts as a majority.
    FormerMinorityCounts,
    /// A node writes its metadata once for each message of a turn.
    EachEntryHasItsWrite,
    /// Proposed writes are made again although a plain write has come after them.
    OvertakenWritesRepeated,
    /// They are told the version of their lost round, which can be below a change that was made without them.
    OvertakenWriteKeepsItsBallot,
    /// They end as unknown if that write may have come before them.
    ReplacedWritesUnknown,
    /// They are made again although another node proposes for their key by now.
    FormerProposerRepeatsWrites,
    /// It counts as made also if another proposer's change has come after it, which may not have seen it.
    ChangeOvertakesWrites,
    /// It counts as made only if its round began with new promises, whatever replicas have answered since.
    LaterAnswersPrepareNothing,
    /// It counts as made if one replica had nothing above it, although the plain write may have ended before it began.
    OneAnswerPrepares,
    /// Refusals prove nothing after a replica has got a second copy of an acceptance, although it refuses both.
    RepeatedRoundProvesNothing,
    /// A replica that has put off an acceptance, or does not serve, counts as one that may have accepted it.
    UnservedMayAccept,
    /// A read or a round waits for a value whose only holder has gone since it reported the version.
    GoneHolderAwaited,
    /// A proposer uses its promised ballot unchecked, although another node may have proposed in its place.
    BallotOutlastsDeputy,
    /// That a replica had nothing above a proposed write is forgotten in the next epoch.
    ShownEndsWithTheEpoch,
    /// During a rebalance, a change of a key that stays holds off no plain write after its acceptance.
    EndOfRebalanceUnexpected,
    /// It suffices that a majority of the present replicas had nothing above a write of the epoch before.
    PresentReplicasShowAlone,
    /// It suffices that a majority of the replicas of that epoch had nothing above it.
    FormerReplicasShowAlone,
    /// A proposer that has lost its rounds may rest until the time of its changes is over.
    RestsWithoutBound,
    /// A ballot that was promised for an absent key is used when a version under it may count as collected.
    OldPromiseForAbsence,
    /// A node that has said goodbye is reported as missed, so others propose in place of the node that reports it.
    StoppingNodeMissed,
    /// A home that stops has only as much time for its programs as for its own clients.
    StopCutsVisitorsShort,
    /// A node says goodbye only at a moment at which no answer of its replica waits for the disk.
    GoodbyeAwaitsQuiet,
    /// It says goodbye while a long outcome is being sent.
    GoodbyeOvertakesOutcome,
    /// A link is closed at the goodbye of its node, although a round waits for that node's answer.
    GoodbyeCutsOffAnswers,
    /// The same happens to a round that relies on an earlier promise of that node.
    GoodbyeCutsOffPromises,
    /// A link that was accepted before the goodbye completes its handshake after it, and gets none.
    HandshakeAfterGoodbye,
    /// A series ends after the time at which a single script counts as slow.
    BatchTimedAsOneScript,
    /// The commands of a series that has taken too long run one by one.
    SlowBatchRunsOneByOne,
    /// So do the programs of such an attempt.
    SlowAttemptRunsOneByOne,
    /// A script that needs a helper shares no attempt.
    LargeScriptSharesNoAttempt,
    /// The next attempt of a program does not rank above the one to which it has lost.
    RivalsNotOutranked,
    /// A note that keys are contended is dropped before the answer of a slow home can renew it.
    LateRenewalLost,
    /// A proposer that finds a lock decides without the replicas that may hold its earlier attempt.
    LockHidesAttempt,
    /// A round that a majority has accepted starts over in the next epoch if the forwarding node has not yet replied.
    ChosenRoundStartsOver,
    /// Pipelined changes of a collection run as one program although a client is blocked on their key.
    BatchPassesBlockedClients,
    /// A node that is no longer a home goes on with the programs that have come to it.
    FormerHomeCompetes,
    /// A waiter that was served keeps its place at a key if a renewal has crossed its last try.
    ServedWaiterStays,
    /// A wake-up is lost if it arrives between a waiter's last try and its reply.
    ServedWaiterTakesWakeUp,
    /// A plain write bypasses its proposer while keyspace notifications are on.
    PlainWriteUnannounced,
    /// The worker of a transaction's client publishes its events, and not the proposers of its keys.
    TransactionAnnouncesAtClient,
    /// The round that replaces an expired cell announces nothing.
    ExpiryUnannounced,
    /// An event of a former proposer is delivered after those of its successor.
    LateEventDelivered,
    /// An event is published before its change is committed.
    EventSentBeforeSaved,
    /// The thread `mirror` leaves the answers of followers to workers that have ceased to send groups.
    AnswersLeftToIdleWorkers,
    /// A worker whose commit is late leaves the other followers without their groups.
    LateCommitUnnoticed,
    /// A read that has waited on a follower is answered from a store that was emptied meanwhile.
    ReadOutlastsStore,
    /// A waiter that leaves while the shard of its key is taken wakes nobody.
    LockedShardEndsWakeUps,
    /// A change of a user that the node knows only in an older revision is refused.
    OutdatedUserChangeRefused,
    /// A change of outdated users is refused if the leader's denial comes so late that the request was repeated.
    RepeatedUserChangeRefused,
    /// The requests of a series run one by one as soon as it has found a shard taken.
    LockedShardEndsBatch,
    /// A request tries a taken shard in the same number of turns, however long they are.
    TriesOutlastLongTurns,
    /// KEYS locks one shard at a time, although keys come and go meanwhile.
    ChangedKeysUnnoticed,
    /// A woken client tries only after the commit of the push was asked for.
    PopFollowsCommit,
    /// A woken client tries although its socket was not looked at since the push was read.
    HangUpUnnoticed,
    /// A worker has its group committed at once, whatever follows from its writes.
    GroupClosedAtOnce,
    /// No commit is asked for a reply that a task gives at the end of a turn.
    LateReplyAwaitsNextTurn,
    /// MGET and EXISTS do not check that the keys which they have read without locks were so at one moment.
    KeysReadOnce,
    /// Nor does a program that only reads.
    ProgramReadsOnce,
    /// A key that is absent at both looks counts as absent in between.
    AbsenceUncounted,
    /// A connection moves to another worker while all workers are asked about theirs.
    ConnectionMovesDuringSurvey,
    /// A connection moves before its held replies have left.
    ConnectionMovesWithPendingReplies,
    /// A subscriber moves without its subscriptions.
    ListenerMoves,
    /// A connection that has moved keeps the rules that its user had before.
    MovedConnectionKeepsRules,
    /// What the parts of a follower have recorded enters its log behind the last boundary of a batch.
    PartsLoggedAtOnce,
    /// A part of a group does not say which of its changes came after a removal.
    PartLacksRemovalNumbers,
    /// The next primary serves before the sessions of the last one are back.
    ServesBeforeGathered,
    /// A session that comes back after its primary has begun to serve is continued.
    LateSessionResumes,
    /// A subscriber is handed back before its messages have left the inbox.
    SubscriberLeavesEarly,
    /// A session is handed back before the follower has marked the end of its input.
    ReturnBeforeMark,
    /// A session that moves forgets its watches, and its EXEC runs.
    MovedWatchHolds,
    /// A tracking client that moves keeps its cache.
    MovedCacheStays,
    /// A blocked client that moves becomes the youngest waiter.
    MovedWaiterLosesRank,
    /// A blocked client that moves gets its whole timeout again.
    MovedWaiterWaitsAnew,
    /// The next primary empties its cache of scripts, and continues the sessions all the same.
    ScriptsLeftBehind,
    /// A session is continued although the scripts of its last primary have not arrived.
    SessionOutlivesScripts,
    /// A follower is not told that the primary's cache of scripts was emptied.
    ScriptFlushUntold,
    /// A member that becomes the primary without a hand-over keeps the scripts that it has.
    StaleScriptsKept,
    /// A full cache refuses a write because the shards from which it would evict are taken.
    LockedShardRefusesWrite,
    /// Background work skips a taken shard for ever.
    SkippedShardStarves,
    /// A primary stops its clients before its heir has the scripts.
    ScriptsSentInPause,
    /// A former primary still has its CLIENT PAUSE when it is the primary again.
    PauseOutlivesTerm,
    /// A new primary learns only with its next heartbeat that a majority has files.
    DurabilityKnownAtBeats,
    /// A new primary takes a member for missing that has not connected yet.
    LateMemberIsMissing,
    /// A primary takes a member for missing that has learned of its seal before it.
    MemberAheadOfSealIsMissing,
    /// A hand-over ends a long script only together with the commands that wait for its keys.
    LargeCommandsEndLast,
    /// A hand-over waits for any command that has begun.
    CommandDelaysHandOver,
    /// A hand-over waits until a monitor has read its lines.
    MonitorDelaysHandOver,
    /// A hand-over waits until a client that is being closed has read its replies.
    ClosingClientDelaysHandOver,
    /// The next primary waits for a session of many bytes as for any other.
    BulkySessionAwaited,
    /// Writes run although much waits for a commit, and are refused beyond a bound.
    BurstRefused,
    /// An engine stores a computed value although its key was removed while the closure ran.
    RemovalOutdatesNothing,
    /// An update of an engine checks only that its key still exists, or is still absent.
    UpdateIgnoresVersion,
}
