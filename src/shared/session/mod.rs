//! The session of a client: protocol, names, consistency level and authentication.
//!
//! Invariant: a session ends with its connection, and only one worker uses it at a time.

pub mod binding;
pub mod capture;
pub mod channels;
pub mod client_filter;
pub mod last_write;
pub mod letters;
pub(crate) mod login;
pub mod monitor;
pub mod moved;
pub mod proxied;
pub mod readiness;
pub mod tracking;
pub mod transaction;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::session::binding::Binding;
use crate::session::capture::SessionCapture;
use crate::session::channels::SessionChannels;
use crate::session::last_write::LastWrite;
use crate::session::login::SessionLogin;
use crate::session::monitor::Monitoring;
use crate::session::readiness::Readiness;
use crate::session::tracking::Tracking;
use crate::session::transaction::{Stage, Transaction};
use annulus_command::spec::CommandId;
use annulus_command::users::actions::Action;
use annulus_core::space::Space;
use annulus_core::types::{Level, RequestContext, Timestamp};
use annulus_program::rights::Origin;
use annulus_protocol::codec::proxied_session::Switches;
use annulus_protocol::codec::resp::RespVersion;
use annulus_protocol::message::trace::WaitReason;
use annulus_reactor::scheduler::TaskId;
use annulus_reactor::service::SessionState;

/// The protocol, determined by the first byte.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// Nothing was received yet.
    Unknown,
    /// RESP; the session has the version.
    Resp,
    /// The native protocol.
    Native,
}

/// What happens to replies, according to CLIENT REPLY.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Replies {
    /// They are sent.
    All,
    /// The reply to the next command is dropped.
    SkipNext,
    /// The reply to the present command is dropped.
    SkipThis,
    /// All replies are dropped.
    None,
}

/// What only describes a client, as in CLIENT LIST.
#[derive(Default, Debug)]
pub struct ClientDetails {
    pub name: Box<[u8]>,
    pub library_name: Box<[u8]>,
    pub library_version: Box<[u8]>,
    pub connected_at: Timestamp,
    /// How long it had been connected to another node when this process started.
    earlier_ns: u64,
    /// The address that it has connected to, unless that is the one which this node listens on.
    pub local: Option<Box<str>>,
    /// The file descriptor of its connection.
    pub descriptor: i32,
    /// The last command.
    pub command: Option<CommandId>,
    /// The last command that has subcommands, and the one that it named.
    pub subcommand: Option<(CommandId, Action)>,
    pub switches: Switches,
}

impl ClientDetails {
    /// The time since the client has connected.
    pub fn age(&self, now: Timestamp) -> Duration {
        Duration::from_nanos(now.nanos_since(self.connected_at).saturating_add(self.earlier_ns))
    }

    /// Takes over the age that another node has counted.
    pub fn set_age(&mut self, age: Duration, now: Timestamp) {
        let age_ns = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
        self.connected_at = Timestamp(now.0.saturating_sub(age_ns));
        self.earlier_ns = age_ns.saturating_sub(now.0);
    }
}

/// One client's session.
#[derive(Debug)]
pub struct Session {
    /// Unique in the node.
    pub id: u64,
    pub protocol: Protocol,
    pub resp: RespVersion,
    /// The context of requests that do not change it.
    pub context: RequestContext,
    /// Whether the client has chosen its level. Otherwise that of a ring follows the cluster's setting.
    has_own_level: bool,
    /// The selected database.
    database: Space,
    /// How often the number of its requests in a turn is halved, because some were parsed for the wrong database.
    pub parse_backoff: u8,
    /// Whether its next command batch has failed as a task, so that those requests run one by one.
    pub skips_command_batch: bool,
    pub details: ClientDetails,
    pub login: SessionLogin,
    pub channels: SessionChannels,
    /// Its choices for client-side caching, if it tracks.
    tracking: Option<Box<Tracking>>,
    pub monitoring: Monitoring,
    pub capture: SessionCapture,
    /// The encoded records that it has not taken yet, if it reads the node's trace.
    pub trace: Option<Arc<Mutex<Vec<u8>>>>,
    /// The replicas that have the last write.
    pub last_write: LastWrite,
    /// What happens to replies.
    replies: Replies,
    /// Whether the node belongs to a cluster.
    replicated: bool,
    binding: Binding,
    /// Its watches and its transaction, once it has had any.
    pub transaction: Option<Box<Transaction>>,
    stage: Stage,
    /// A MULTI was refused, and neither EXEC nor DISCARD has followed.
    refuses_transaction: bool,
    /// Whether the node has a CLIENT PAUSE.
    is_under_pause: bool,
    /// Whether the node counts writes for a move.
    are_writes_counted: bool,
    /// These two are computed from the fields above.
    is_observed: bool,
    plain: bool,
    /// The connection is closed after earlier requests are answered.
    pub closing: bool,
    pub readiness: Readiness,
    /// A request that runs on this worker is durable, and the disk was not asked to sync all its changes yet.
    pub awaits_sync: bool,
    /// In a mirror, the request that it is paused for has the level `all`.
    pub awaits_all: bool,
}

impl Session {
    pub fn new(id: u64, connected_at: Timestamp, trusted: bool, replicated: bool) -> Self {
        Self {
            id,
            protocol: Protocol::Unknown,
            resp: RespVersion::Two,
            context: RequestContext::default(),
            has_own_level: false,
            database: Space::DEFAULT,
            parse_backoff: 0,
            skips_command_batch: false,
            details: ClientDetails { connected_at, descriptor: -1, ..ClientDetails::default() },
            login: SessionLogin::new(trusted),
            channels: SessionChannels::default(),
            tracking: None,
            monitoring: Monitoring::default(),
            capture: SessionCapture::default(),
            trace: None,
            last_write: LastWrite::None,
            replies: Replies::All,
            replicated,
            binding: Binding::Needless,
            transaction: None,
            stage: Stage::None,
            refuses_transaction: false,
            is_under_pause: false,
            are_writes_counted: false,
            is_observed: false,
            plain: trusted && !replicated,
            closing: false,
            readiness: Readiness::Ready,
            awaits_sync: false,
            awaits_all: false,
        }
    }

    /// Whether only the rules of its user decide about its requests, and nothing observes them or their replies.
    #[inline]
    pub const fn is_plain(&self) -> bool {
        self.plain
    }

    /// Whether nothing runs for it, and nothing is sent to it, before its next request.
    pub fn is_idle(&self) -> bool {
        !self.listens() && !self.readiness.waits()
    }

    /// Whether it gets messages, invalidations or the lines of a monitor.
    pub const fn listens(&self) -> bool {
        self.is_subscriber() || self.monitoring.is_monitor || self.tracking.is_some()
    }

    /// The selected database.
    #[inline]
    pub const fn database(&self) -> Space {
        self.database
    }

    /// The database in which the next command will run. A queued SELECT chooses it for the rest of its transaction.
    pub fn next_database(&self) -> Space {
        self.transaction.as_ref().and_then(|transaction| transaction.selected).unwrap_or(self.database)
    }

    /// Where the present command stands.
    pub fn origin(&self) -> Origin {
        if self.stage == Stage::None { Origin::Client } else { Origin::Transaction }
    }

    pub fn set_level(&mut self, level: Level) {
        self.context.level = level;
        self.has_own_level = true;
        self.update_plain();
    }

    /// Adopts the default level of a ring, unless the client has chosen one.
    #[inline]
    pub const fn follow_default(&mut self, level: Level) {
        if !self.has_own_level {
            self.context.level = level;
        }
    }

    pub fn select(&mut self, database: Space) {
        self.database = database;
    }

    /// What happens to replies.
    pub const fn replies(&self) -> Replies {
        self.replies
    }

    /// Sets what happens to replies.
    pub fn set_replies(&mut self, replies: Replies) {
        self.replies = replies;
        self.update_plain();
    }

    /// Begins a command. CLIENT REPLY SKIP takes effect here.
    pub fn begin_command(&mut self) {
        if self.replies == Replies::SkipNext {
            self.replies = Replies::SkipThis;
        }
    }

    /// Ends a command; returns whether its reply is sent.
    #[inline]
    pub fn end_command(&mut self) -> bool {
        let is_sent = self.replies == Replies::All;
        if self.replies == Replies::SkipThis {
            self.set_replies(Replies::All);
        }
        is_sent
    }

    /// How far its transaction is.
    #[inline]
    pub const fn stage(&self) -> Stage {
        self.stage
    }

    pub fn set_stage(&mut self, stage: Stage) {
        self.stage = stage;
        self.update_plain();
    }

    /// Forgets the transaction and the watches.
    pub fn end_transaction(&mut self) {
        self.transaction.iter_mut().for_each(|transaction| transaction.clear());
        self.set_stage(Stage::None);
    }

    /// Records that a command was refused. If commands are being queued, none of them will run.
    pub fn doom_transaction(&mut self) {
        if let Some(transaction) = self.transaction.as_mut().filter(|_| self.stage == Stage::Queuing) {
            transaction.is_broken = true;
        }
    }

    /// Whether a MULTI was refused, so that following commands are refused too.
    pub const fn refuses_transaction(&self) -> bool {
        self.refuses_transaction
    }

    /// Records the beginning or end of a refused transaction.
    pub fn refuse_transaction(&mut self, refuses: bool) {
        self.refuses_transaction = refuses;
        self.update_plain();
    }

    /// Its choices for client-side caching, if it tracks.
    #[inline]
    pub fn tracking(&self) -> Option<&Tracking> {
        self.tracking.as_deref()
    }

    pub fn tracking_mut(&mut self) -> Option<&mut Tracking> {
        self.tracking.as_deref_mut()
    }

    pub fn set_tracking(&mut self, tracking: Option<Box<Tracking>>) {
        self.tracking = tracking;
        self.update_plain();
    }

    pub const fn is_under_pause(&self) -> bool {
        self.is_under_pause
    }

    pub fn set_under_pause(&mut self, is_under_pause: bool) {
        self.is_under_pause = is_under_pause;
        self.update_plain();
    }

    pub const fn are_writes_counted(&self) -> bool {
        self.are_writes_counted
    }

    pub fn set_writes_counted(&mut self, are_writes_counted: bool) {
        self.are_writes_counted = are_writes_counted;
        self.update_observed();
    }

    pub(crate) fn update_observed(&mut self) {
        self.is_observed = self.is_monitored() || self.are_writes_counted;
        self.update_plain();
    }

    /// Whether the node shows its requests to monitors, or counts its writes.
    #[inline]
    pub const fn is_observed(&self) -> bool {
        self.is_observed
    }

    pub(crate) fn update_plain(&mut self) {
        let is_observed = self.tracking.is_some() || self.is_observed;
        let may_wait = self.is_under_pause || self.is_gated() || self.replicated;
        let is_in_transaction = self.stage != Stage::None || self.refuses_transaction;
        let has_mode = is_in_transaction || self.replies != Replies::All || self.is_subscriber();
        self.plain = self.is_authenticated() && !is_observed && !may_wait && !has_mode;
    }

    /// Resets the session to its initial state, except for the id.
    pub fn reset(&mut self) {
        self.login.reset();
        self.refuses_transaction = false;
        self.transaction = None;
        self.stage = Stage::None;
        self.tracking = None;
        self.trace = None;
        self.database = Space::DEFAULT;
        self.capture = SessionCapture::default();
        // The reply to RESET itself may have to be skipped.
        self.set_replies(if self.replies == Replies::SkipThis { self.replies } else { Replies::All });
        self.resp = RespVersion::Two;
        self.set_level(Level::default());
        self.has_own_level = false;
        self.details.name = Box::default();
        self.details.switches = Switches {
            follows_redirections: self.details.switches.follows_redirections,
            ..Switches::default()
        };
        self.monitoring.is_monitor = false;
    }
}

impl SessionState for Session {
    #[inline]
    fn id(&self) -> u64 {
        self.id
    }

    #[inline]
    fn is_closing(&self) -> bool {
        self.closing
    }

    #[inline]
    fn begin_closing(&mut self) {
        self.closing = true;
    }

    #[inline]
    fn waits(&self) -> bool {
        self.readiness.waits()
    }

    #[inline]
    fn task(&self) -> Option<TaskId> {
        self.readiness.task()
    }

    #[inline]
    fn wait_for(&mut self, task: TaskId, reason: WaitReason) {
        self.readiness = Readiness::InTask(task, reason);
    }

    #[inline]
    fn resume(&mut self) {
        self.readiness = Readiness::Ready;
    }

    /// A guesser that does not wait for the answer keeps neither a connection nor a place in the queue of logins.
    #[inline]
    fn ends_at_hang_up(&self) -> bool {
        self.readiness.awaits_login()
    }

    #[inline]
    fn allocated_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, |transaction| transaction.allocated_bytes())
    }
}
