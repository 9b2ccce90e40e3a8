//! The users of a node, the queue of logins and changes that need slow hashing, and the last refusals.
//!
//! Invariant: the users change as a whole, and their version rises with each change. Workers compare the version with
//! that of their sessions before they run requests. Refusals that are kept, and log lines about users, are bounded.
//! Changes wait for no login, and a login only for one of each other address. Its place does not depend on its
//! user, or the time of a refusal would tell which users exist.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use crossbeam::utils::CachePadded;
use parking_lot::{Mutex, RwLock};

use crate::messages::Requester;
use crate::users::login_queue::LoginQueue;
use crate::users::password::{Account, NodePassword, PasswordKey, WrongPasswords};
use annulus_command::config::LOG_ENTRIES_MAX;
use annulus_command::users::error::Forbidden;
use annulus_command::users::{DEFAULT_RULES, DEFAULT_USER, User};
use annulus_command::{CommandError, Dialect};
use annulus_core::config::Password;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Timestamp, WallTime};
use annulus_machine::clock::Clock;
use annulus_machine::threads::{self, Thread};
use annulus_program::rights::{Caller, Origin, Refused};
use annulus_protocol::codec::resp::RespVersion;
use annulus_protocol::message::RequestId;
use annulus_protocol::message::member::LoggedRefusal;
use annulus_protocol::message::topology::{StoredUser, UserTable};
use annulus_reactor::net::limited_log::{LimitedLog, client_name};

/// Maximum number of changes of users that wait for the thread that hashes passwords.
const WAITING_MAX: usize = 1024;

/// Refusals within this time of an equal one are counted with it.
const LOG_GROUPED_FOR: Duration = Duration::from_secs(60);

/// All users at one moment.
pub struct Users {
    /// The rules that operators have set.
    pub table: UserTable,
    accounts: BTreeMap<String, Arc<Account>>,
    /// The users that have lost a password, or were disabled, since the node started.
    pub with_lost_logins: BTreeSet<String>,
}

impl Users {
    /// Compiles rules; accounts of the same users with the same rules as in `before` are kept.
    fn new(table: UserTable, before: Option<&Self>) -> Self {
        let account = |(name, StoredUser { rules, created_at, changed_at }): (&String, &StoredUser)| {
            let is_same = |before: &StoredUser| (&before.rules, before.created_at) == (rules, *created_at);
            let has_same = |before: &&Self| before.table.users.get(name).is_some_and(is_same);
            let same = before.filter(has_same);
            let kept = same.and_then(|before| before.accounts.get(name)).cloned();
            let account = kept.unwrap_or_else(|| {
                let user = User::parse(name, &rules.0).unwrap_or_else(|error| {
                    tracing::error!(
                        user = name,
                        "disabled a user whose rules this version cannot read: {error}"
                    );
                    User::new(name)
                });
                Arc::new(Account::new(user, *created_at))
            });
            account.changed_at.store(*changed_at, Ordering::Relaxed);
            (name.clone(), account)
        };
        let mut accounts: BTreeMap<_, _> = table.users.iter().map(account).collect();
        let default_user = || {
            let user = User::parse(DEFAULT_USER, DEFAULT_RULES).expect("its rules are valid");
            Arc::new(Account::new(user, 0))
        };
        accounts.entry(DEFAULT_USER.into()).or_insert_with(default_user);
        let has_lost = |name: &&String| {
            before.is_some_and(|before| {
                let loses = |earlier: &Arc<Account>| !accounts[*name].user.keeps_logins_of(&earlier.user);
                before.with_lost_logins.contains(*name) || before.accounts.get(*name).is_some_and(loses)
            })
        };
        let with_lost_logins = accounts.keys().filter(has_lost).cloned().collect();
        Self { table, accounts, with_lost_logins }
    }

    pub fn get(&self, name: &[u8]) -> Option<&Arc<Account>> {
        self.accounts.get(std::str::from_utf8(name).ok()?)
    }

    /// The account of a program's user, unless its rules are older than the program requires. A user that was deleted
    /// and created again is another one.
    pub fn of_caller(&self, caller: &Caller) -> Option<&Arc<Account>> {
        let account = self.accounts.get(&caller.name)?;
        seeded_bug!(ScriptJudgedByOldRules => return Some(account));
        let created_at = if caller.name == DEFAULT_USER { 0 } else { account.created_at };
        let changed_at = self.table.users.get(&caller.name).map_or(0, |stored| stored.changed_at);
        (created_at..=changed_at).contains(&caller.revision).then_some(account)
    }

    /// The default user.
    pub fn default_user(&self) -> &Arc<Account> {
        self.accounts.get(DEFAULT_USER).expect("it always exists")
    }

    pub fn default_has_password(&self) -> bool {
        self.default_user().user.passwords().len() > 0
    }

    /// All accounts, by name.
    pub fn accounts(&self) -> impl ExactSizeIterator<Item = &Arc<Account>> {
        self.accounts.values()
    }
}

/// What a login replies with when it succeeds.
#[derive(Debug)]
pub enum LoginReply {
    /// AUTH.
    Ok,
    /// HELLO, with the protocol version and the client's name.
    Hello { version: RespVersion, name: Option<Box<[u8]>> },
    /// Authenticate of the native protocol.
    Native(RequestId),
}

impl LoginReply {
    /// The protocol of the client that gets this reply.
    pub const fn dialect(&self) -> Dialect {
        match self {
            Self::Native(id) => Dialect::Native(*id),
            Self::Ok | Self::Hello { .. } => Dialect::Resp(RespVersion::Two),
        }
    }
}

/// A login whose password must be hashed.
pub struct Login {
    pub user: Vec<u8>,
    pub password: Vec<u8>,
    pub peer: Option<SocketAddr>,
    pub asked_at: Timestamp,
    pub reply: LoginReply,
    /// The reply if the password is wrong.
    pub error: CommandError,
    /// Dropped when the client's connection is closed: then the password need not be hashed.
    pub client: Weak<()>,
}

/// The password is left out.
impl std::fmt::Debug for Login {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Login").field("user", &self.user).field("peer", &self.peer).finish_non_exhaustive()
    }
}

/// A command that changes users.
pub enum UserCommand {
    /// ACL SETUSER.
    Set { name: String, rules: Vec<String> },
    /// ACL DELUSER.
    Delete { names: Vec<String> },
}

/// The rules are left out, because they may contain passwords.
impl std::fmt::Debug for UserCommand {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Set { name, .. } => out.debug_struct("Set").field("name", name).finish_non_exhaustive(),
            Self::Delete { names } => out.debug_struct("Delete").field("names", names).finish(),
        }
    }
}

/// Work for the thread that hashes passwords.
pub enum UserTask {
    Login(Box<Login>, Requester),
    /// A change, with the name and address of the client that requests it.
    Change(UserCommand, Requester, Actor),
    /// A change that the cluster has denied, because it was made from the outdated users of this revision.
    ChangeAgain(UserCommand, Requester, Actor, u64),
    Stop,
}

/// Tasks that wait for the thread that hashes passwords.
#[derive(Default)]
struct Tasks {
    is_stopped: bool,
    changes: VecDeque<UserTask>,
    logins: LoginQueue,
}

impl Tasks {
    /// Adds a change; returns `false` if too many wait.
    fn add_change(&mut self, change: UserTask) -> bool {
        let has_room = self.changes.len() < WAITING_MAX;
        if has_room {
            self.changes.push_back(change);
        }
        has_room
    }

    /// Removes the next task: a change, or a login of the next address.
    fn next(&mut self) -> Option<UserTask> {
        if self.is_stopped {
            return Some(UserTask::Stop);
        }
        if let Some(change) = self.changes.pop_front() {
            return Some(change);
        }
        self.logins.pop().map(|(login, requester)| UserTask::Login(login, requester))
    }
}

/// Who requests something.
#[derive(Clone, Debug)]
pub struct Actor {
    pub user: String,
    pub peer: Option<SocketAddr>,
}

/// What a user was refused, and how often.
#[derive(Clone, Copy)]
pub struct Refusal<'a> {
    pub user: &'a str,
    pub origin: Origin,
    pub reason: &'static str,
    pub object: &'a [u8],
    pub count: u64,
}

impl<'a> From<&'a Refused> for Refusal<'a> {
    fn from(Refused { user, origin, forbidden, count }: &'a Refused) -> Self {
        let (reason, object) = refused(forbidden);
        Self { user, origin: *origin, reason, object, count: *count }
    }
}

/// A refusal in ACL LOG.
#[derive(Clone, Debug)]
pub(crate) struct RefusalEntry {
    pub(crate) id: u64,
    pub(crate) count: u64,
    pub(crate) origin: Origin,
    pub(crate) reason: &'static str,
    pub(crate) object: Vec<u8>,
    pub(crate) user: String,
    pub(crate) client: String,
    /// When the last of its refusals happened.
    pub(crate) at: Timestamp,
    pub(crate) created: WallTime,
    pub(crate) updated: WallTime,
}

/// The last refusals, and the log lines about users.
#[derive(Default)]
struct Records {
    refusals: VecDeque<RefusalEntry>,
    next_id: u64,
    /// The number of refusals for each reason.
    counts: BTreeMap<&'static str, u64>,
    lines: AuditLog,
}

/// Log lines about users. What anyone can cause leaves out no line that matters more.
#[derive(Default)]
struct AuditLog {
    refusals: LimitedLog,
    logins: LimitedLog,
}

/// The users of a node.
pub struct UserRegistry {
    users: RwLock<Arc<Users>>,
    /// Every worker reads it in every turn, so it shares no cache line with what changes more often.
    version: CachePadded<AtomicU64>,
    are_up_to_date: AtomicBool,
    /// Whether they outlive the process.
    pub are_stored: bool,
    pub key: PasswordKey,
    /// The password of the default user.
    pub password: NodePassword,
    /// Addresses that have sent wrong passwords.
    pub wrong_passwords: WrongPasswords,
    tasks: Mutex<Tasks>,
    /// The number of answers to logins that are in the mailboxes of the workers.
    pub login_answers: AtomicUsize,
    /// The thread that hashes passwords.
    thread: OnceLock<Thread>,
    records: Mutex<Records>,
}

impl UserRegistry {
    pub fn new(table: UserTable, are_stored: bool, password: Option<Password>) -> Self {
        Self {
            users: RwLock::new(Arc::new(Users::new(table, None))),
            version: CachePadded::new(AtomicU64::new(0)),
            are_up_to_date: AtomicBool::new(true),
            are_stored,
            key: PasswordKey::new(),
            password: NodePassword::new(password),
            wrong_passwords: WrongPasswords::default(),
            tasks: Mutex::default(),
            login_answers: AtomicUsize::new(0),
            thread: OnceLock::new(),
            records: Mutex::default(),
        }
    }

    /// Whether the default user needs a password: that of the node, or one of its own.
    pub fn needs_password(&self) -> bool {
        self.password.is_set() || self.current().default_has_password()
    }

    /// Whether the node has a password, or `table` has any user other than a default user that is open to all.
    pub fn has_password_or_users(&self, table: &UserTable) -> bool {
        let is_open = |user: User| {
            user.is_enabled()
                && user.passwords().len() == 0
                && user.is_unrestricted()
                && !user.limits_channels()
        };
        let is_open_default = |(name, stored): (&String, &StoredUser)| {
            name == DEFAULT_USER && User::parse(name, &stored.rules.0).is_ok_and(is_open)
        };
        self.password.is_set() || !table.users.iter().all(is_open_default)
    }

    /// The present users.
    pub fn current(&self) -> Arc<Users> {
        Arc::clone(&self.users.read())
    }

    /// Rises with each change.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Has each worker review its sessions before it runs another request, as it does after a change of users.
    pub fn review_sessions(&self) {
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Whether the node knows all changes that were made before it started. Read it before the users.
    pub fn are_up_to_date(&self) -> bool {
        self.are_up_to_date.load(Ordering::Acquire)
    }

    /// Records that; returns whether it has changed.
    pub fn set_up_to_date(&self, are_up_to_date: bool) -> bool {
        let has_changed = self.are_up_to_date.swap(are_up_to_date, Ordering::AcqRel) != are_up_to_date;
        if has_changed {
            self.review_sessions();
        }
        has_changed
    }

    /// Replaces the users; returns whether anything changed.
    pub(crate) fn replace(&self, table: UserTable) -> bool {
        let before = self.current();
        if table == before.table {
            return false;
        }
        let users = Users::new(table, Some(&before));
        *self.users.write() = Arc::new(users);
        self.version.fetch_add(1, Ordering::Release);
        true
    }

    /// Queues a task; returns `false` for a change if too many wait.
    pub fn send(&self, task: UserTask) -> bool {
        let mut tasks = self.tasks.lock();
        let is_added = match task {
            UserTask::Login(login, requester) => {
                tasks.logins.push(login, requester);
                true
            }
            UserTask::Change(..) | UserTask::ChangeAgain(..) => tasks.add_change(task),
            UserTask::Stop => {
                tasks.is_stopped = true;
                true
            }
        };
        drop(tasks);
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
        is_added
    }

    /// Drops the logins of clients that have left, if there may be many; returns their number.
    pub fn drop_abandoned_logins(&self) -> usize {
        self.tasks.lock().logins.drop_abandoned()
    }

    /// Waits for the next task, but no longer than `timeout`.
    pub fn next_task(&self, timeout: Duration) -> Option<UserTask> {
        self.thread.get_or_init(threads::current);
        let next = || self.tasks.lock().next();
        next().or_else(|| {
            threads::park_timeout(timeout);
            next()
        })
    }

    /// Records a refusal for ACL LOG, and logs it. Equal ones in a short time are one entry. `client` describes the
    /// connection.
    #[cold]
    pub fn record_refusal(
        &self,
        now: Timestamp,
        updated: WallTime,
        Refusal { user, origin, reason, object, count }: Refusal<'_>,
        peer: Option<SocketAddr>,
        client: &str,
    ) {
        let object = &object[..object.len().min(annulus_command::config::QUOTED_BYTES_MAX)];
        let mut records = self.records.lock();
        let (category, what) = match reason {
            "auth" => ("login", "wrong password".into()),
            _ => (reason, String::from_utf8_lossy(object)),
        };
        records.lines.write(now, &Audit { category, user, peer, what: &what, outcome: "refused" });
        let is_same = |entry: &RefusalEntry| {
            (entry.reason, entry.origin, &*entry.object, &*entry.user) == (reason, origin, object, user)
                && now < entry.at.after(LOG_GROUPED_FOR)
        };
        let same = records.refusals.iter().position(is_same).and_then(|place| records.refusals.remove(place));
        *records.counts.entry(reason).or_default() += count;
        let (id, count, created) = match &same {
            Some(same) => (same.id, same.count + count, same.created),
            None => (records.next_id, count, updated),
        };
        records.next_id += u64::from(same.is_none());
        let object = object.into();
        let user = user.into();
        let client = client.trim_end().into();
        let entry =
            RefusalEntry { id, count, origin, reason, object, user, client, at: now, created, updated };
        records.refusals.push_front(entry);
        if records.refusals.len() > LOG_ENTRIES_MAX {
            forget_one(&mut records.refusals);
        }
    }

    /// Records refusals of a program whose connection is not at hand.
    pub fn record_without_client(&self, clock: Clock, refusals: &[Refused]) {
        for refused in refusals {
            let client = format!("id=0 fd=-1 user={}", refused.user);
            self.record_refusal(clock.now(), clock.wall(), refused.into(), None, &client);
        }
    }

    /// The numbers of refusals, with their names in INFO.
    pub fn refusal_counts(&self) -> [(&'static str, u64); 5] {
        let records = self.records.lock();
        [
            ("acl_access_denied_auth", "auth"),
            ("acl_access_denied_cmd", "command"),
            ("acl_access_denied_key", "key"),
            ("acl_access_denied_channel", "channel"),
            ("acl_access_denied_db", "database"),
        ]
        .map(|(name, reason)| (name, records.counts.get(reason).copied().unwrap_or(0)))
    }

    /// Resets those numbers.
    pub fn forget_counts(&self) {
        self.records.lock().counts.clear();
    }

    /// The last refusals, the newest first.
    pub(crate) fn refusals(&self) -> Vec<RefusalEntry> {
        self.records.lock().refusals.iter().cloned().collect()
    }

    /// So many of them as ACL LOG shows them at `now`.
    pub fn logged_refusals(&self, now: Timestamp, count: usize) -> Vec<LoggedRefusal> {
        let logged =
            |RefusalEntry { id, count, origin, reason, object, user, client, at, created, updated }| {
                let reason = String::from(reason);
                let context = origin.name().into();
                let age_ns = now.nanos_since(at);
                LoggedRefusal { id, count, reason, context, object, user, client, age_ns, created, updated }
            };
        self.refusals().into_iter().take(count).map(logged).collect()
    }

    /// Empties ACL LOG.
    pub fn forget_refusals(&self) {
        self.records.lock().refusals.clear();
    }

    /// Logs a login.
    pub fn record_login(&self, now: Timestamp, user: &str, peer: Option<SocketAddr>) {
        self.audit(now, &Audit { category: "login", user, peer, what: "", outcome: "granted" });
    }

    /// Logs a login or a refusal.
    pub fn audit(&self, now: Timestamp, line: &Audit<'_>) {
        self.records.lock().lines.write(now, line);
    }
}

/// Removes the oldest refusal of the reason that most have, so that guessed passwords displace nothing else.
fn forget_one(refusals: &mut VecDeque<RefusalEntry>) {
    let mut counts = BTreeMap::<&str, usize>::new();
    refusals.iter().for_each(|entry| *counts.entry(entry.reason).or_default() += 1);
    let most = counts.into_iter().max_by_key(|(_, count)| *count).map(|(reason, _)| reason);
    let oldest = refusals.iter().rposition(|entry| Some(entry.reason) == most);
    oldest.and_then(|place| refusals.remove(place));
}

/// The reason of a refusal and its object, as ACL LOG shows them.
pub fn refused(forbidden: &Forbidden) -> (&'static str, &[u8]) {
    match forbidden {
        Forbidden::Command(names) => ("command", names.command.as_bytes()),
        Forbidden::Key(key) => ("key", key),
        Forbidden::ManyKeys => ("key", b"too many keys"),
        Forbidden::Channel(channel) => ("channel", channel),
        Forbidden::ManyChannels => ("channel", b"too many channels"),
        Forbidden::Database(object) => ("database", object.as_bytes()),
        Forbidden::Level(level) => ("level", level.as_bytes()),
    }
}

/// A log line about a login or a refusal.
pub struct Audit<'a> {
    pub category: &'static str,
    pub user: &'a str,
    pub peer: Option<SocketAddr>,
    pub what: &'a str,
    pub outcome: &'a str,
}

impl AuditLog {
    /// Returns the number of suppressed lines of this kind before this one; `None` if this one is suppressed too.
    fn admit(&mut self, now: Timestamp, line: &Audit<'_>) -> Option<u64> {
        let of_its_kind = if line.outcome == "refused" { &mut self.refusals } else { &mut self.logins };
        of_its_kind.admit(now)
    }

    fn write(&mut self, now: Timestamp, line: &Audit<'_>) {
        let Some(left_out) = self.admit(now, line) else { return };
        let Audit { category, user, what, outcome, peer } = line;
        let client = tracing::field::display(client_name(*peer));
        let left_out = (left_out > 0).then_some(left_out);
        match *outcome {
            "refused" => tracing::warn!(
                target: "audit", category, user, client, what, outcome, left_out, "audit: {category} refused"
            ),
            _ => tracing::info!(
                target: "audit", category, user, client, what, outcome, left_out, "audit: {category} {outcome}"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::LOGINS_SWEPT_MIN;
    use annulus_protocol::message::topology::UserRules;
    use annulus_reactor::scheduler::TaskId;

    #[test]
    fn a_user_that_is_created_again_is_another_one() {
        let table = |created_at, changed_at| {
            let user = StoredUser { rules: UserRules("on nopass -@all".into()), created_at, changed_at };
            UserTable { users: [("a".into(), user)].into(), revision: changed_at, deleted_at: 0 }
        };
        let registry = UserRegistry::new(table(1, 1), true, None);
        let account = || Arc::clone(registry.current().get(b"a").expect("it exists"));
        let first = account();
        assert!(first.accepts(&registry.key, b"secret"));
        assert!(registry.replace(table(1, 2)));
        assert!(account().is_same_user(&first) && account().knows(&registry.key, b"secret"));
        let judges = |revision| {
            let caller = Caller::decode(&Caller { name: "a".into(), revision }.encode());
            registry.current().of_caller(&caller).is_some()
        };
        assert_eq!([1, 2, 3].map(judges), [true, true, false]);
        assert!(registry.replace(table(4, 4)));
        assert_eq!([2, 4].map(judges), [false, true]);
        assert!(!account().is_same_user(&first) && !account().knows(&registry.key, b"secret"));
    }

    #[test]
    fn only_a_change_that_locks_a_client_out_puts_earlier_logins_in_doubt() {
        let has_lost = |history: &str| {
            let history = history.replace('A', &"a".repeat(64)).replace('B', &"b".repeat(64));
            let users = history.split(", ").fold(None, |before: Option<Users>, rules| {
                let user = StoredUser {
                    rules: UserRules(format!("{rules} -@all").into()),
                    created_at: 1,
                    changed_at: 1,
                };
                let table = UserTable { users: [("a".into(), user)].into(), revision: 1, deleted_at: 0 };
                Some(Users::new(table, before.as_ref()))
            });
            users.expect("there are rules").with_lost_logins.contains("a")
        };
        for history in ["on #A, on #B", "on #A, off #A", "on nopass, on #A", "on #A #B, on #A, on #A ~*"] {
            assert!(has_lost(history), "{history}");
        }
        for history in ["on #A, on #A ~*", "on #A, on #A #B", "on #A, on nopass", "off #A, on #B"] {
            assert!(!has_lost(history), "{history}");
        }
    }

    #[test]
    fn a_login_waits_for_one_of_each_other_address_and_a_change_for_none() {
        let registry = UserRegistry::new(UserTable::default(), true, None);
        let requester =
            |session| Requester { worker: 0, task: TaskId(session), count: None, is_provisional: false };
        let login = |user: &str, address: &str, session| {
            let user = user.into();
            let peer = Some(address.parse().expect("an address"));
            let password = Vec::new();
            let asked_at = Timestamp(0);
            let reply = LoginReply::Ok;
            let client = Weak::new();
            let error = CommandError::WrongPassword;
            UserTask::Login(
                Box::new(Login { user, password, peer, asked_at, reply, error, client }),
                requester(session),
            )
        };
        let next = || match registry.next_task(Duration::ZERO) {
            Some(UserTask::Login(_, requester) | UserTask::Change(_, requester, _)) => Some(requester.task.0),
            Some(UserTask::Stop | UserTask::ChangeAgain(..)) | None => None,
        };
        // However many names and ports the guesses have.
        let guess = |number: usize| login(&number.to_string(), &format!("10.0.0.1:{}", number + 1), 1);
        assert!((0..10_000).all(|number| registry.send(guess(number))));
        assert!(registry.send(login("default", "10.0.0.1:1", 2)), "a user that exists is treated alike");
        assert!(registry.send(login("a", "10.0.0.2:1", 3)));
        let actor = Actor { user: DEFAULT_USER.into(), peer: None };
        let change = UserCommand::Delete { names: Vec::new() };
        assert!(registry.send(UserTask::Change(change, requester(4), actor)));
        assert_eq!([next(), next(), next(), next(), next()], [4, 1, 3, 1, 1].map(Some));
        while next().is_some() {}
        // Only one of these clients is still connected.
        let client = Arc::new(());
        let mut awaited = login("a", "10.0.0.1:1", 5);
        if let UserTask::Login(login, _) = &mut awaited {
            login.client = Arc::downgrade(&client);
        }
        assert!(registry.send(awaited) && registry.send(login("a", "10.0.0.2:1", 6)));
        assert!((1..LOGINS_SWEPT_MIN).all(|number| registry.send(guess(number))));
        assert_eq!(registry.drop_abandoned_logins(), LOGINS_SWEPT_MIN);
        assert!(registry.send(guess(0)));
        assert_eq!([next(), next(), next()], [Some(5), Some(1), None]);
    }

    #[test]
    fn guessed_passwords_displace_no_other_refusal() {
        let registry = UserRegistry::new(UserTable::default(), true, None);
        let refuse = |user: &str, (reason, object): (&'static str, &[u8])| {
            let refusal = Refusal { user, origin: Origin::Client, reason, object, count: 1 };
            registry.record_refusal(Timestamp(1), WallTime(1), refusal, None, "");
        };
        (0..3).for_each(|key: u8| refuse("a", ("key", &[key])));
        (0..1000).for_each(|name| refuse(&name.to_string(), ("auth", b"AUTH")));
        let refusals = registry.refusals();
        assert_eq!(refusals.len(), LOG_ENTRIES_MAX);
        assert_eq!(refusals.iter().filter(|entry| entry.reason == "key").count(), 3);
        assert_eq!(refusals[0].user, "999");
    }

    #[test]
    fn refusals_leave_out_no_logins() {
        let mut log = AuditLog::default();
        let now = Timestamp(1_000_000_000);
        let line = |category, outcome| Audit { category, user: "a", peer: None, what: "", outcome };
        for (category, outcome) in [("login", "refused"), ("key", "refused"), ("login", "granted")] {
            let line = line(category, outcome);
            // Wrong passwords and other refusals are of one kind.
            assert_eq!(log.admit(now, &line).is_some(), category != "key", "{category} {outcome}");
            assert!((0..100).filter_map(|_| log.admit(now, &line)).count() < 100, "they are limited");
        }
    }
}
