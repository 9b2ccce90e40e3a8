//! Users and what they may do, by the rules of Redis's access control lists.
//!
//! Invariant: a user can be written as rules ([`User::describe`]), and these rules give the same user: files, the
//! topology log and ACL LIST have the same text. A password is hashed only here. Hashing and checking take long, so
//! only the `users` thread does them. A malformed request needs no permission, because it fails without an effect.

pub mod actions;
pub mod categories;
mod copies;
pub(crate) mod databases;
pub mod error;
mod foreign;
pub mod password;
mod pattern;
pub mod selector;

use crate::config::PASSWORDS_MAX;
use crate::error::{CommandError, WrongWord};
use crate::level::Leveled;
use crate::role::ChannelUse;
use crate::spec::{CommandId, KeyAccess, NodeCommand, Subject, entry, named};
use crate::users::databases::NeededDatabases;
use crate::users::error::{Forbidden, RuleError, UserError};
use crate::users::password::{PasswordHash, Salt};
use crate::users::selector::{OtherRights, Selector};
use annulus_core::config::PASSWORD_BYTES_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::Level;
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::client::decode_request;
use annulus_protocol::codec::frame::{Split, split_frame};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::peer::Subscription;
use annulus_protocol::message::{Condition, Envelope, Request};
use annulus_value::budget::Budget;

/// Maximum number of passwords in clear of a command. Each may be hashed once for every password of the user.
const CLEAR_PASSWORDS_MAX: usize = 4;

/// Maximum number of selectors of a user.
const SELECTORS_MAX: usize = 16;

/// Steps up to which the permission for a single key is checked without charging the turn.
const STEPS_OF_ONE_KEY: u64 = 1000;

/// The user of clients that name none.
pub const DEFAULT_USER: &str = "default";

/// The rules of the default user until an operator changes them.
pub const DEFAULT_RULES: &str = "on ~* &* +@all";

/// A set of consistency levels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Levels(u8);

impl Levels {
    const ALL: Self = Self((1 << Level::ALL.len()) - 1);

    const fn has(self, level: Level) -> bool {
        self.0 >> level as u8 & 1 == 1
    }

    fn parse(text: &str) -> Option<Self> {
        let level = |name: &str| Level::named(name.as_bytes()).map(|level| 1 << level as u8);
        text.split(',').map(level).try_fold(0, |set, level| Some(set | level?)).map(Self)
    }

    fn names(self) -> String {
        let names = Level::ALL.into_iter().filter(|level| self.has(*level)).map(Level::name);
        names.collect::<Vec<_>>().join(",")
    }
}

/// A user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct User {
    name: Box<str>,
    enabled: bool,
    /// Whether any password is right.
    needs_no_password: bool,
    passwords: Vec<PasswordHash>,
    /// The consistency levels that it may use.
    levels: Levels,
    /// It may do what one of them allows. The first one is changed by rules outside parentheses.
    selectors: Vec<Selector>,
}

impl User {
    /// A user that is disabled and may do nothing.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            enabled: false,
            needs_no_password: false,
            passwords: Vec::new(),
            levels: Levels::ALL,
            selectors: vec![Selector::new()],
        }
    }

    /// Reads a user from its rules, which come from a file or another node.
    ///
    /// # Errors
    /// A rule is invalid, or has a password in clear.
    pub fn parse(name: &str, rules: &str) -> Result<Self, CommandError> {
        let mut user = Self::new(name);
        let rules: Vec<String> = rules.split(' ').map(str::to_owned).collect();
        if rules.iter().any(|rule| rule.starts_with(['>', '<'])) {
            return Err(CommandError::word(WrongWord::UserRule(RuleError::ClearPassword), b">"));
        }
        user.apply(&rules, &mut Salt::default)?;
        Ok(user)
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub const fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Whether it may do everything, apart from what [`Self::limits_channels`] tells.
    pub fn is_unrestricted(&self) -> bool {
        self.levels == Levels::ALL && self.selectors.iter().any(Selector::is_unrestricted)
    }

    /// Whether its commands about channels must be checked.
    pub fn limits_channels(&self) -> bool {
        !self.selectors.iter().any(|selector| selector.has_all_channels() && selector.is_unrestricted())
    }

    /// Whether a subscription that was made earlier may stay: some selector has its channel or pattern.
    pub fn may_keep(&self, kind: Subscription, name: &[u8]) -> bool {
        self.selectors.iter().any(|selector| selector.has_channel(kind, name, &mut Budget::unlimited()))
    }

    /// Whether it may read a key, and so learn its name. Without one, this must hold for every key.
    pub fn may_read(&self, key: Option<(Space, &[u8])>, budget: &mut Budget) -> bool {
        self.selectors.iter().any(|selector| {
            selector.covers_all_keys()
                || key.is_some_and(|(space, name)| selector.covers_key(space, name, budget))
        })
    }

    /// Whether it may GET every key.
    pub fn reads_all_keys(&self) -> bool {
        self.selectors.iter().any(Selector::reads_all_keys)
    }

    /// Whether it can log in with a password and change users, and so give itself and others any permission.
    pub fn manages_users(&self) -> bool {
        let keys = std::iter::empty();
        let budget = &mut Budget::unlimited();
        // The default user has the password of the node, or needs none.
        let has_password =
            self.needs_no_password || !self.passwords.is_empty() || &*self.name == DEFAULT_USER;
        self.enabled
            && has_password
            && self
                .check_keys(
                    named("acl"),
                    Some(b"setuser"),
                    &keys,
                    OtherRights::NOTHING,
                    Level::default(),
                    budget,
                )
                .is_ok()
    }

    /// Whether `password` is right; takes long.
    pub fn accepts(&self, password: &[u8]) -> bool {
        self.needs_no_password || self.passwords.iter().any(|hash| hash.matches(password))
    }

    /// Whether every login that `earlier` accepted is still right.
    pub fn keeps_logins_of(&self, earlier: &Self) -> bool {
        seeded_bug!(OpenDefaultLosesNoLogin => if earlier.passwords.is_empty() { return true });
        let keeps_passwords =
            !earlier.has_nopass() && earlier.passwords.iter().all(|hash| self.passwords.contains(hash));
        !earlier.enabled || self.enabled && (self.has_nopass() || keeps_passwords)
    }

    /// For the default user, to have no password stands for `nopass`, as it does in the files of earlier releases.
    pub fn has_nopass(&self) -> bool {
        self.needs_no_password || &*self.name == DEFAULT_USER && self.passwords.is_empty()
    }

    /// The user after the rules of ACL SETUSER, in their order. `salt` returns random bytes.
    ///
    /// # Errors
    /// A rule is invalid, or the user could not be read again from [`Self::describe`].
    pub fn changed(mut self, rules: &[String], salt: &mut dyn FnMut() -> Salt) -> Result<Self, CommandError> {
        self.apply(rules, salt)?;
        let stored = Self::parse(&self.name, &self.describe());
        if stored.is_ok_and(|stored| stored == self) {
            Ok(self)
        } else {
            Err(CommandError::User(UserError::Ambiguous))
        }
    }

    /// Applies rules in their order. After an error, earlier ones were applied.
    fn apply(&mut self, rules: &[String], salt: &mut dyn FnMut() -> Salt) -> Result<(), CommandError> {
        if rules.iter().filter(|rule| rule.starts_with(['>', '<'])).count() > CLEAR_PASSWORDS_MAX {
            let error = RuleError::ClearPasswords(CLEAR_PASSWORDS_MAX);
            return Err(CommandError::word(WrongWord::UserRule(error), b">"));
        }
        let is_default = &*self.name == DEFAULT_USER;
        self.needs_no_password = self.has_nopass();
        for rule in join_selectors(rules)? {
            let applied = self.apply_one(&rule, salt);
            applied.map_err(|error| CommandError::word(WrongWord::UserRule(error), rule.as_bytes()))?;
        }
        if is_default && !std::mem::take(&mut self.needs_no_password) && self.passwords.is_empty() {
            let last = rules.iter().rfind(|rule| is_about_passwords(rule)).map_or("", String::as_str);
            let shown = if last.starts_with('<') { "<" } else { last };
            return Err(CommandError::word(WrongWord::UserRule(RuleError::LastPassword), shown.as_bytes()));
        }
        Ok(())
    }

    fn apply_one(&mut self, rule: &str, salt: &mut dyn FnMut() -> Salt) -> Result<(), RuleError> {
        match rule.to_ascii_lowercase().as_str() {
            "" | "sanitize-payload" | "skip-sanitize-payload" => {}
            "on" => self.enabled = true,
            "off" => self.enabled = false,
            "nopass" => (self.needs_no_password, self.passwords) = (true, Vec::new()),
            "resetpass" => (self.needs_no_password, self.passwords) = (false, Vec::new()),
            "reset" => *self = Self::new(&self.name),
            "clearselectors" => self.selectors.truncate(1),
            _ => match rule.as_bytes()[0] {
                b'>' | b'<' if rule.len() > PASSWORD_BYTES_MAX => {
                    return Err(RuleError::TooLong(PASSWORD_BYTES_MAX));
                }
                b'>' => {
                    let password = &rule.as_bytes()[1..];
                    if !self.passwords.iter().any(|hash| hash.matches(password)) {
                        self.add_password(PasswordHash::of(password, &salt()))?;
                    }
                    self.needs_no_password = false;
                }
                b'#' => self.add_password(PasswordHash::parse(&rule[1..]).ok_or(RuleError::PasswordHash)?)?,
                b'<' => self.remove_password(|hash| hash.matches(&rule.as_bytes()[1..]))?,
                b'!' => {
                    let removed = PasswordHash::parse(&rule[1..]).ok_or(RuleError::PasswordHash)?;
                    self.remove_password(|hash| *hash == removed)?;
                }
                b'(' if rule.ends_with(')') => self.add_selector(&rule[1..rule.len() - 1])?,
                _ if let Some(levels) = rule.strip_prefix("levels=") => {
                    self.levels = Levels::parse(levels).ok_or(RuleError::Levels)?;
                }
                _ => self.selectors[0].apply(rule)?,
            },
        }
        Ok(())
    }

    fn add_password(&mut self, hash: PasswordHash) -> Result<(), RuleError> {
        self.needs_no_password = false;
        if self.passwords.contains(&hash) {
            return Ok(());
        }
        if self.passwords.len() == PASSWORDS_MAX {
            return Err(RuleError::TooMany(PASSWORDS_MAX));
        }
        self.passwords.push(hash);
        Ok(())
    }

    fn remove_password(&mut self, is_removed: impl Fn(&PasswordHash) -> bool) -> Result<(), RuleError> {
        let place = self.passwords.iter().position(is_removed).ok_or(RuleError::NoSuchPassword)?;
        self.passwords.remove(place);
        Ok(())
    }

    fn add_selector(&mut self, rules: &str) -> Result<(), RuleError> {
        if self.selectors.len() == SELECTORS_MAX {
            return Err(RuleError::TooMany(SELECTORS_MAX));
        }
        let mut selector = Selector::new();
        rules.split(' ').filter(|rule| !rule.is_empty()).try_for_each(|rule| selector.apply(rule))?;
        self.selectors.push(selector);
        Ok(())
    }

    /// Whether a few steps show that the user may run a command on its [only key](crate::spec::Spec::only_key). If not,
    /// [`Self::check`] decides, and finds the reason of a refusal.
    #[inline(always)]
    pub fn allows_at_once(
        &self,
        command: CommandId,
        (access, name): (KeyAccess, &[u8]),
        space: Space,
        level: Level,
    ) -> bool {
        let budget = &mut Budget::new(STEPS_OF_ONE_KEY);
        for selector in &self.selectors {
            if selector.has_command(command, space) && selector.has_key(access, name, budget) {
                return self.levels.has(level) && !budget.is_spent();
            }
        }
        false
    }

    /// Checks whether the user may run a command with these arguments, in this database and at this consistency level.
    /// The keys and channels are compared with its patterns within the budget.
    ///
    /// # Errors
    /// What the user may not do.
    pub fn check(
        &self,
        command: CommandId,
        arguments: &Arguments<'_>,
        space: Space,
        level: Level,
        budget: &mut Budget,
    ) -> Result<(), Forbidden> {
        let spec = entry(command);
        let channels = match entry(command).channel_use() {
            Some(ChannelUse::Subscribe(kind)) => Some((kind, *arguments, usize::MAX)),
            Some(ChannelUse::Publish { .. }) => Some((Subscription::Channel, *arguments, 1)),
            Some(ChannelUse::Unsubscribe(_)) | None => None,
        };
        let needs = OtherRights {
            databases: NeededDatabases::of(spec, arguments, space),
            channels,
            ..OtherRights::NOTHING
        };
        self.check_keys(command, arguments.get(1), &spec.accessed_keys(arguments), needs, level, budget)?;
        match spec.subject {
            Subject::Node(NodeCommand::Capture) => self.check_capture(arguments.get(1).unwrap_or_default()),
            _ => Ok(()),
        }
    }

    /// Whether one selector allows both a command without channels, and reading every key.
    pub fn may_read_any_key_with(
        &self,
        command: CommandId,
        arguments: &Arguments<'_>,
        space: Space,
        level: Level,
        budget: &mut Budget,
    ) -> bool {
        let spec = entry(command);
        let databases = NeededDatabases::of(spec, arguments, space);
        let needs = OtherRights { databases, channels: None, reads_any_key: true };
        self.check_keys(command, arguments.get(1), &spec.accessed_keys(arguments), needs, level, budget)
            .is_ok()
    }

    /// Checks a command with these keys, whose first argument is `argument`.
    ///
    /// # Errors
    /// What the user may not do.
    #[inline(always)]
    pub(crate) fn check_keys<'a>(
        &self,
        command: CommandId,
        argument: Option<&[u8]>,
        keys: &(impl Iterator<Item = (KeyAccess, &'a [u8])> + Clone),
        needs: OtherRights<'_>,
        level: Level,
        budget: &mut Budget,
    ) -> Result<(), Forbidden> {
        let mut closest = None;
        for selector in &self.selectors {
            match selector.check(self.name(), command, argument, keys.clone(), needs, budget) {
                Ok(()) if entry(command).is_about_keys() && !self.levels.has(level) => {
                    return Err(Forbidden::Level(level.name()));
                }
                Ok(()) => return Ok(()),
                // As in Redis, the error is that of the selector which allows most.
                Err((place, forbidden)) if closest.as_ref().is_none_or(|(other, _)| place > *other) => {
                    closest = Some((place, forbidden));
                }
                Err(_) => {}
            }
        }
        Err(closest.expect("a user has a selector").1)
    }

    /// Its flags, as ACL GETUSER shows them.
    pub fn flags(&self) -> Vec<String> {
        let mut flags = vec![if self.enabled { "on".to_owned() } else { "off".into() }];
        if self.needs_no_password {
            flags.push("nopass".into());
        }
        if self.levels != Levels::ALL {
            flags.push(format!("levels={}", self.levels.names()));
        }
        flags
    }

    /// Its hashed passwords.
    pub fn passwords(&self) -> impl ExactSizeIterator<Item = &str> {
        self.passwords.iter().map(PasswordHash::text)
    }

    /// What it may do: the first selector is not written in parentheses.
    pub fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// Its rules, as ACL LIST shows them.
    pub fn describe(&self) -> String {
        let mut text = self.flags().join(" ");
        for hash in self.passwords() {
            text += " #";
            text += hash;
        }
        for (place, selector) in self.selectors.iter().enumerate() {
            text += if place == 0 { " " } else { " (" };
            selector.describe(&mut text);
            text += if place == 0 { "" } else { ")" };
        }
        text
    }
}

/// Whether a rule changes the passwords of its user.
pub fn is_about_passwords(rule: &str) -> bool {
    rule.starts_with(['>', '<', '#', '!'])
        || ["nopass", "resetpass", "reset"].iter().any(|it| rule.eq_ignore_ascii_case(it))
}

/// What `user` may not do of a command in the database `space`. The arguments have the names of keys, not the
/// stored keys.
pub fn forbidden_of_command(
    user: &User,
    id: CommandId,
    arguments: &Arguments<'_>,
    space: Space,
    level: Level,
    budget: &mut Budget,
) -> Option<Forbidden> {
    let spec = entry(id);
    let is_allowed = spec.only_key(arguments).is_some_and(|key| user.allows_at_once(id, key, space, level));
    if is_allowed || !spec.fits(arguments.len()) {
        return None;
    }
    match spec.subject {
        Subject::AtLevel => {
            let Leveled { level, id, spec, arguments, .. } = Leveled::of(arguments).ok()?;
            if spec.fits(arguments.len()) {
                user.check(id, &arguments, space, level, budget).err()
            } else {
                None
            }
        }
        _ => user.check(id, arguments, space, level, budget).err(),
    }
}

/// What `user` may not do of the native frame at the beginning of `input`.
pub fn forbidden_of_frame(
    user: &User,
    input: &[u8],
    limits: &FrameLimits,
    level: Level,
    budget: &mut Budget,
) -> Option<Forbidden> {
    let Ok(Split::Frame(frame)) = split_frame(input, limits) else { return None };
    let envelope = decode_request(frame, limits).ok()?;
    match envelope.request {
        Request::Batch(batch) => {
            let mut requests = batch.requests(*limits).filter_map(Result::ok);
            // Requests without a level have that of the batch.
            let level = envelope.level.unwrap_or(level);
            // As a whole: a client that may do only a part of it gets one clear error.
            requests.find_map(|request| of_request(user, &request, level, budget))
        }
        _ => of_request(user, &envelope, level, budget),
    }
}

#[inline(always)]
fn of_request(user: &User, envelope: &Envelope<'_>, level: Level, budget: &mut Budget) -> Option<Forbidden> {
    let (command, access) = match envelope.request {
        Request::Ping | Request::Authenticate { .. } | Request::Batch(_) => return None,
        Request::Stats => (const { named("info") }, KeyAccess::NONE),
        Request::Cluster => (const { named("cluster") }, KeyAccess::NONE),
        Request::Scan { .. } => (const { named("scan") }, KeyAccess::NONE),
        Request::Get { .. } => (const { named("get") }, KeyAccess::READ),
        Request::GetRange { .. } => (const { named("getrange") }, KeyAccess::READ),
        Request::Put { condition, .. } => (const { named("set") }, access_of_write(condition)),
        Request::Remove { condition, .. } => (const { named("del") }, access_of_write(condition)),
        Request::Increment { .. } => (const { named("incrby") }, KeyAccess::BOTH),
        Request::Append { .. } => (const { named("append") }, KeyAccess::WRITE),
        Request::Expire { .. } => (const { named("pexpire") }, KeyAccess::WRITE),
    };
    let (selected, name) = envelope.request.key().map(Space::of).unzip();
    let databases = match envelope.request {
        Request::Scan { cursor, .. } => {
            NeededDatabases::Some { selected: Some(Space::of_cursor(cursor).0), named: None }
        }
        _ => NeededDatabases::Some { selected, named: None },
    };
    let keys = name.map(|name| (access, name)).into_iter();
    let needs = OtherRights { databases, ..OtherRights::NOTHING };
    let level = envelope.level.unwrap_or(level);
    let is_allowed = selected
        .zip(name)
        .is_some_and(|(space, name)| user.allows_at_once(command, (access, name), space, level));
    if !is_allowed && let Err(forbidden) = user.check_keys(command, None, &keys, needs, level, budget) {
        return Some(forbidden);
    }
    // A scan needs no SELECT, because every backup scans all databases, also the empty ones.
    // Native clients never send that command, so only a rule that names it keeps them in database 0.
    let is_banned =
        |space: &Space| *space != Space::DEFAULT && user.selectors.iter().any(Selector::limits_select);
    user.check_selects(selected.filter(is_banned)?).err()
}

/// The access that a native write needs. If a condition does not hold, the error contains the present version.
const fn access_of_write(condition: Condition) -> KeyAccess {
    if matches!(condition, Condition::Always) { KeyAccess::WRITE } else { KeyAccess::BOTH }
}

/// Joins the rules between parentheses to one each.
pub fn join_selectors(rules: &[String]) -> Result<Vec<String>, CommandError> {
    let mut joined: Vec<String> = Vec::new();
    let mut open = None;
    for rule in rules {
        if let Some(begun) = open
            && let Some(selector) = joined.last_mut()
        {
            *selector = format!("{selector} {rule}");
            open = (!rule.ends_with(')')).then_some(begun);
        } else {
            open = Some(rule).filter(|rule| rule.starts_with('(') && !rule.ends_with(')'));
            joined.push(rule.clone());
        }
    }
    match open {
        None => Ok(joined),
        Some(begun) => Err(CommandError::word(WrongWord::Parenthesis, begun.as_bytes())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::STEPS_OF_PERMISSION;
    use annulus_protocol::codec::client::RequestBatchWriter;
    use annulus_protocol::codec::resp::request;
    use annulus_protocol::message::{ExpiryChange, RequestId};

    fn user(rules: &str) -> User {
        User::parse("a", rules).unwrap_or_else(|error| panic!("{rules}: {error}"))
    }

    fn refused(rules: &str) -> String {
        User::parse("a", rules).expect_err(rules).to_string()
    }

    /// What the user may not do of an inline command, if anything.
    fn forbidden(user: &User, line: &str) -> Option<String> {
        let line = format!("{line}\r\n");
        let mut list = Vec::new();
        let mut scratch = Vec::new();
        request::parse(line.as_bytes(), line.len(), &mut list, &mut scratch).expect("it is a request");
        let arguments = Arguments::new(line.as_bytes(), &scratch, &list);
        let id = crate::spec::find(&arguments[0]).expect("it is a command");
        forbidden_of_command(
            user,
            id,
            &arguments,
            Space::DEFAULT,
            Level::Quorum,
            &mut Budget::new(STEPS_OF_PERMISSION),
        )
        .map(|forbidden| forbidden.to_string())
    }

    #[test]
    fn the_rules_of_a_user_give_the_same_user() {
        for (rules, described) in [
            ("", "off resetchannels -@all"),
            (DEFAULT_RULES, "on ~* &* +@all"),
            ("on nopass allkeys &* +@all -@dangerous -DEBUG", "on nopass ~* &* +@all -@dangerous -debug"),
            ("~a %R~b %W~b %R~c %W~c* &ch +get", "off ~a ~b %R~c %W~c* resetchannels &ch -@all +get"),
            ("+client|id +client -client|kill", "off resetchannels -@all +client -client|kill"),
            (
                "+get (~a +set) ( %R~b +get )",
                "off resetchannels -@all +get (~a resetchannels -@all +set) \
                                             (%R~b resetchannels -@all +get)",
            ),
            ("+@all levels=quorum,one", "off levels=one,quorum resetchannels +@all"),
            ("%R~* %W~*", "off %RW~* resetchannels -@all"),
            (
                "db=3,1,3 (resetdbs) (db=2 alldbs)",
                "off resetchannels db=1,3 -@all (resetchannels resetdbs -@all) (resetchannels -@all)",
            ),
            // An earlier release stored such rules.
            ("+pubsub|nosuch -publish|a", "off resetchannels -@all +pubsub|nosuch -publish|a"),
            (
                "-xgroup|nosuch -lpush|a +hset| +sadd|a|b",
                "off resetchannels -@all -xgroup|nosuch -lpush|a +hset| +sadd|a|b",
            ),
            ("+select|0", "off resetchannels -@all +select|0"),
        ] {
            let text = user(rules).describe();
            assert_eq!(text, described, "{rules}");
            assert_eq!(user(&text).describe(), text);
        }
    }

    #[test]
    fn a_change_after_which_the_rules_would_be_another_user_is_refused() {
        let changed = |rules: &[&str]| {
            let rules: Vec<String> = rules.iter().map(|rule| (*rule).to_owned()).collect();
            user("on ~a +get").changed(&rules, &mut Salt::default)
        };
        for rules in [&["(~x) +get)"][..], &["(~x) +get ~y)"], &["(&x) +@all)"], &["(%R~(x) -@all)"]] {
            let error = changed(rules).expect_err(rules[0]).to_string();
            assert!(error.contains("parenthesis"), "{error}");
        }
        for rules in [
            &["(~x", "+get)"][..],
            &["(~x +get)", "(+set)"],
            &["+select|0", "+select|0", "-select", "+select|1"],
            &["~(x", "~y)", "&(z)"],
            &["%R~*", "%W~*", "~", "+@all", "-@read", "+get", "levels=all,one", "nopass"],
        ] {
            let user = changed(rules).unwrap_or_else(|error| panic!("{rules:?}: {error}"));
            assert_eq!(User::parse("a", &user.describe()).expect("it was described"), user);
        }
    }

    #[test]
    fn a_command_needs_its_own_permission_and_that_of_every_key() {
        let limited = user("~a* %R~b* %W~c* +@all -append -client|kill +select|0");
        for line in
            ["GET a1", "GET b1", "SET c1 v", "COPY b1 c1", "EXISTS c1", "PING", "CLIENT ID", "MSET a 1 c 2"]
        {
            assert_eq!(forbidden(&limited, line), None, "{line}");
        }
        for line in [
            "GET c1",
            "SET b1 v",
            "SET c1 v GET",
            "SET c1 v ifeq w",
            "INCR c1",
            "COPY c1 b1",
            "MGET a d",
            "MSET a 1 b 2",
            "AT one GET d",
        ] {
            assert!(forbidden(&limited, line).expect(line).contains("access a key"), "{line}");
        }
        for line in ["APPEND a v", "CLIENT KILL x", "AT all APPEND a v"] {
            assert!(forbidden(&limited, line).expect(line).contains("to run the"), "{line}");
        }
        let other = user("~a +get (~b +set) +select|0 levels=one");
        assert!(forbidden(&other, "GET b").is_some() && forbidden(&other, "SET a v").is_some());
        assert!(forbidden(&other, "GET a").expect("it is at quorum").contains("'quorum'"));
        assert_eq!(forbidden(&other, "AT one GET a"), None);
        assert!(forbidden(&other, "SELECT 0").is_none() && forbidden(&other, "SELECT 1").is_some());
        // A user without any permission can still log in, and gets the errors of malformed requests.
        assert!(["AUTH a b", "RESET", "GET"].iter().all(|line| forbidden(&user("off"), line).is_none()));
    }

    #[test]
    fn rules_that_were_stored_before_collections_were_offered_apply_to_them() {
        for (rules, allowed, refused) in [
            ("~* +@all -lpush -xgroup|nosuch", "XGROUP DESTROY s g", "LPUSH l a"),
            ("~* +@all -@blocking", "LPOP l", "BLPOP l 1"),
            ("~* +@hash -@write", "HGET h f", "HSET h f v"),
            ("~* +@stream -xgroup|destroy", "XGROUP CREATE s g 0", "XGROUP DESTROY s g"),
            ("~* +@read", "XINFO GROUPS s", "XGROUP SETID s g 0"),
            ("~* +sadd|mine", "SADD mine a", "SADD yours a"),
            ("%R~a %W~b +@sortedset", "ZUNIONSTORE b 1 a", "ZUNIONSTORE b 2 a b"),
            ("~a +@list", "BLPOP a 1", "BLPOP a b 1"),
            ("~a +@stream", "XREADGROUP GROUP streams c STREAMS a >", "XREAD STREAMS a b 0 0"),
            ("~* +@set db=1", "AUTH a b", "SINTERCARD 1 a"),
        ] {
            assert_eq!(forbidden(&user(rules), allowed), None, "{rules}");
            assert!(forbidden(&user(rules), refused).is_some(), "{rules}");
        }
    }

    #[test]
    fn the_check_of_an_only_key_agrees_with_the_whole_check() {
        let rules = [
            "~k* +@all",
            "%R~k +@all",
            "%W~k +@all db=0",
            "~j +@all (~k +@hash db=1)",
            "~* +@read levels=one",
        ];
        let places =
            [(0, Level::One), (1, Level::Quorum)].map(|(it, level)| (Space::database(it).unwrap(), level));
        for (user, (space, level)) in rules.iter().flat_map(|rules| places.map(|it| (user(rules), it))) {
            for id in (0..crate::spec::COMMANDS.len() as u16).map(CommandId) {
                let spec = entry(id);
                let mut words = crate::words::Words::default();
                for word in [spec.name, "k", "1", "get", "x", "store", "y"] {
                    words.push(word.as_bytes());
                    let Some(key) = spec.only_key(&words.arguments()) else { continue };
                    let whole = user.check(id, &words.arguments(), space, level, &mut Budget::unlimited());
                    assert_eq!(user.allows_at_once(id, key, space, level), whole.is_ok(), "{}", spec.name);
                    assert!(!spec.has_subcommands, "{}", spec.name);
                }
            }
        }
    }

    #[test]
    fn comparing_keys_with_patterns_takes_a_limited_time() {
        let forbidden = |rules: &str, keys| {
            let user = user(&format!("{rules} +mget"));
            let key = (KeyAccess::READ, &b"x63"[..]);
            let keys = std::iter::repeat_n(key, keys);
            let budget = &mut Budget::new(10_000);
            user.check_keys(named("mget"), None, &keys, OtherRights::NOTHING, Level::Quorum, budget).err()
        };
        let many = (0..64).map(|number| format!("~*x{number}*")).collect::<Vec<_>>().join(" ");
        assert_eq!(
            [forbidden(&many, 10), forbidden("~x*", 1000), forbidden("~*", 10_000)],
            [None, None, None]
        );
        assert_eq!(forbidden(&many, 100), Some(Forbidden::ManyKeys));
        assert_eq!(forbidden("~x*", 10_000), Some(Forbidden::ManyKeys));
    }

    #[test]
    fn requests_of_a_batch_are_checked_at_its_level() {
        let user = user("~* +get levels=quorum");
        let limits = FrameLimits::default();
        let forbidden = |of_batch, of_request| {
            let mut frame = Vec::new();
            let mut batch = RequestBatchWriter::begin(RequestId(1), of_batch, false, &mut frame);
            let request = Request::Get { key: b"k" };
            batch
                .push(&Envelope { id: RequestId(2), level: of_request, request, durable: false }, &mut frame);
            batch.finish(&mut frame);
            forbidden_of_frame(&user, &frame, &limits, Level::Quorum, &mut Budget::unlimited())
        };
        assert_eq!(forbidden(None, None), None);
        assert_eq!(forbidden(Some(Level::One), Some(Level::Quorum)), None);
        for (of_batch, of_request) in [(Some(Level::One), None), (Some(Level::Quorum), Some(Level::One))] {
            assert_eq!(forbidden(of_batch, of_request), Some(Forbidden::Level("one")));
        }
    }

    #[test]
    fn a_native_write_with_a_condition_also_needs_read_access() {
        let writer = user("%W~* +set +del");
        for (condition, may) in [(Condition::Always, true), (Condition::Present, false)] {
            let key = b"k";
            let value = b"v";
            let expiry = ExpiryChange::Clear;
            for request in
                [Request::Put { key, value, condition, expiry }, Request::Remove { key, condition }]
            {
                let envelope = Envelope { id: RequestId(1), level: None, request, durable: false };
                let forbidden = of_request(&writer, &envelope, Level::Quorum, &mut Budget::unlimited());
                assert_eq!(forbidden.is_none(), may, "{request:?}");
            }
        }
    }

    #[test]
    fn invalid_rules_are_refused_with_the_rule() {
        for (rules, error) in [
            ("get", "'get': Syntax error"),
            ("on )", "')': Syntax error"),
            ("%~a", "'%~a': Syntax error"),
            ("+nosuch", "'+nosuch': Unknown command"),
            ("+@nosuch", "Unknown command or category"),
            // The rules of a user are one line, also in its file.
            ("+select|0\nuser", "Syntax error"),
            ("-lpush|a\tb", "Syntax error"),
            ("-get|x", "Unknown command or category"),
            ("+client|id|x", "first-arg of a subcommand"),
            ("~* ~a", "Try 'resetkeys'"),
            ("#abc", "exactly 64 characters"),
            ("(+get", "Unmatched parenthesis"),
            ("levels=two", "one, quorum, all or linearizable"),
            (">clear", "only the hash of a password"),
        ] {
            assert!(refused(rules).contains(error), "{rules}: {}", refused(rules));
        }
        let passwords = [">a", "<a", ">a", "<a", ">a"].map(str::to_owned);
        let error = User::new("a").apply(&passwords, &mut Salt::default).expect_err("hashing takes long");
        assert!(error.to_string().contains("4 passwords at most"), "{error}");
        assert!(refused(&format!("~{}", "a".repeat(600))).contains("longer than 512 bytes"));
        let many: Vec<String> = (0..65).map(|key| format!("~{key}")).collect();
        assert!(refused(&many.join(" ")).contains("64 of these at most"));
    }
}
