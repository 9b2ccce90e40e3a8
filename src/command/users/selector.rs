//! A selector: which commands may be run with which keys, channels and databases.
//!
//! Invariant: a selector can be written as rules, and these rules give the same selector.

use std::fmt::Write;

use crate::config::{RULE_BYTES_MAX, STEPS_PER_PATTERN};
use crate::spec::{CommandId, GET, KeyAccess, entry, find, named};
use crate::unsupported;
use crate::users::actions::{Action, Actions};
use crate::users::categories::{Categories, has_subcommands};
use crate::users::databases::{AllowedDatabases, NeededDatabases};
use crate::users::error::{Forbidden, RuleError};
use crate::users::foreign::{is_foreign, was_refused};
use crate::users::pattern::{KeyPattern, first_word};
use annulus_core::space::Space;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::peer::Subscription;
use annulus_value::budget::Budget;

/// Maximum number of patterns for keys, and for channels, of a selector.
const PATTERNS_MAX: usize = 64;

/// What a request needs besides its command and its keys.
#[derive(Clone, Copy)]
pub struct OtherRights<'a> {
    pub(super) databases: NeededDatabases,
    /// The kind of the channels that it names, its arguments, and how many of them follow the command as channels.
    pub(super) channels: Option<(Subscription, Arguments<'a>, usize)>,
    /// Whether it may read any key beside those that it names.
    pub(super) reads_any_key: bool,
}

impl OtherRights<'_> {
    pub(super) const NOTHING: Self =
        Self { databases: NeededDatabases::NONE, channels: None, reads_any_key: false };
}

/// Permissions of a user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Selector {
    /// Whether it also allows commands that this version does not have.
    starts_with_all: bool,
    allowed: Actions,
    /// The rules about commands after the first one, `+@all` or `-@all`, in their order.
    command_rules: Vec<Box<str>>,
    /// Commands that are allowed with this first argument only.
    first_arguments: Vec<(CommandId, Box<str>)>,
    all_keys: bool,
    keys: Vec<KeyPattern>,
    all_channels: bool,
    channels: Vec<KeyPattern>,
    databases: AllowedDatabases,
}

impl Selector {
    /// Allows nothing.
    pub(crate) const fn new() -> Self {
        Self {
            starts_with_all: false,
            allowed: Actions::NONE,
            command_rules: Vec::new(),
            first_arguments: Vec::new(),
            all_keys: false,
            keys: Vec::new(),
            all_channels: false,
            channels: Vec::new(),
            databases: AllowedDatabases::ALL,
        }
    }

    /// Whether everything is allowed, apart from channels.
    pub fn is_unrestricted(&self) -> bool {
        self.starts_with_all && self.all_keys && self.command_rules.is_empty() && self.databases.are_all()
    }

    /// Whether every channel is allowed.
    pub(crate) const fn has_all_channels(&self) -> bool {
        self.all_channels
    }

    /// Whether a channel or pattern is allowed. As in Valkey, a pattern must be one of the rules, letter by letter.
    pub(super) fn has_channel(&self, kind: Subscription, name: &[u8], budget: &mut Budget) -> bool {
        budget.charge(STEPS_PER_PATTERN * self.channels.len());
        let fits = |pattern: &KeyPattern| match kind {
            Subscription::Pattern => pattern.text.as_bytes() == name,
            _ => pattern.allows(KeyAccess::NONE, name, first_word(name), budget),
        };
        self.all_channels || self.channels.iter().any(fits)
    }

    /// Whether this access to the key with this name is allowed.
    #[inline(always)]
    pub(super) fn has_key(&self, access: KeyAccess, name: &[u8], budget: &mut Budget) -> bool {
        if self.all_keys {
            return true;
        }
        budget.charge(STEPS_PER_PATTERN * self.keys.len());
        let word = first_word(name);
        // A loop, because `any` is not always inlined.
        for pattern in &self.keys {
            if pattern.allows(access, name, word, budget) {
                return true;
            }
        }
        false
    }

    /// Whether a command without subcommands is allowed in this database, with any first argument.
    #[inline(always)]
    pub(super) fn has_command(&self, command: CommandId, space: Space) -> bool {
        self.allowed.has(Action::of(command)) && self.databases.has(space)
    }

    /// Whether GET is allowed for every key of every database.
    pub fn reads_all_keys(&self) -> bool {
        self.allowed.has(Action::of(GET)) && self.covers_all_keys()
    }

    /// Whether its commands may read a key.
    pub(super) fn covers_key(&self, space: Space, name: &[u8], budget: &mut Budget) -> bool {
        self.databases.has(space) && self.has_key(KeyAccess::READ, name, budget) && !budget.is_spent()
    }

    /// Whether its commands may read every key of every database.
    pub(super) fn covers_all_keys(&self) -> bool {
        self.databases.are_all() && self.has_all_keys_to_read()
    }

    /// Whether this `command` or `command|subcommand` is allowed, with any first argument.
    pub fn allows(&self, name: &str) -> bool {
        Action::named(name.as_bytes()).is_some_and(|action| self.allowed.has(action))
    }

    /// Whether this is one of its rules about commands, and no later rule has undone it.
    pub(super) fn has_rule(&self, rule: &str) -> bool {
        let is_in_force = |action| self.allowed.has(action) == rule.starts_with('+');
        self.command_rules.iter().any(|it| **it == *rule)
            && Action::named(&rule.as_bytes()[1..]).is_none_or(is_in_force)
    }

    /// Whether a rule forbids SELECT by its name, or allows it for some databases.
    pub(super) fn limits_select(&self) -> bool {
        self.command_rules.iter().any(|rule| **rule == *"-select" || rule.starts_with("+select|"))
    }

    /// Whether SELECT of this database is allowed, or a rule names the database.
    pub(super) fn selects(&self, space: Space) -> bool {
        let select = const { named("select") };
        let is_its_number =
            |(of, number): &(_, Box<str>)| *of == select && number.parse() == Ok(space.number());
        self.databases.has(space)
            && (self.allowed.has(Action::of(select))
                || self.databases.are_named()
                || self.first_arguments.iter().any(is_its_number))
    }

    fn has_all_keys_to_read(&self) -> bool {
        let is_all = |pattern: &KeyPattern| &*pattern.text == "*" && pattern.access.has(KeyAccess::READ);
        self.all_keys || self.keys.iter().any(is_all)
    }

    /// Applies a rule about commands, keys, channels or databases.
    ///
    /// # Errors
    /// [`RuleError`]; nothing was changed.
    pub fn apply(&mut self, rule: &str) -> Result<(), RuleError> {
        match rule.to_ascii_lowercase().as_str() {
            "allkeys" | "~*" => (self.all_keys, self.keys) = (true, Vec::new()),
            "resetkeys" => (self.all_keys, self.keys) = (false, Vec::new()),
            "allchannels" | "&*" => (self.all_channels, self.channels) = (true, Vec::new()),
            "resetchannels" => (self.all_channels, self.channels) = (false, Vec::new()),
            "allcommands" | "+@all" => self.start_anew(true),
            "nocommands" | "-@all" => self.start_anew(false),
            "alldbs" => self.databases = AllowedDatabases::ALL,
            "resetdbs" => self.databases = AllowedDatabases::NONE,
            lower if let Some(numbers) = lower.strip_prefix("db=") => {
                check_text(numbers)?;
                self.databases = AllowedDatabases::parse(numbers)?;
            }
            lower => match rule.as_bytes() {
                [b'~', ..] => self.add_keys(KeyAccess::BOTH, &rule[1..])?,
                [b'%', ..] => {
                    let (access, pattern) = rule[1..].split_once('~').unwrap_or((&rule[1..], ""));
                    self.add_keys(KeyAccess::parse(access).ok_or(RuleError::Syntax)?, pattern)?;
                }
                [b'&', ..] => self.add_channel(&rule[1..])?,
                [b'+', ..] => self.change_commands(&lower[1..], true)?,
                [b'-', ..] => self.change_commands(&lower[1..], false)?,
                _ => return Err(RuleError::Syntax),
            },
        }
        Ok(())
    }

    fn start_anew(&mut self, allowed: bool) {
        self.starts_with_all = allowed;
        self.allowed = if allowed { Actions::ALL } else { Actions::NONE };
        self.command_rules.clear();
        self.first_arguments.clear();
    }

    fn add_keys(&mut self, access: KeyAccess, text: &str) -> Result<(), RuleError> {
        if self.all_keys {
            return Err(RuleError::KeyAfterAll);
        }
        check_text(text)?;
        if let Some(present) = self.keys.iter_mut().find(|present| *present.text == *text) {
            present.access = present.access.and(access);
            return Ok(());
        }
        if self.keys.len() == PATTERNS_MAX {
            return Err(RuleError::TooMany(PATTERNS_MAX));
        }
        self.keys.push(KeyPattern::new(access, text));
        Ok(())
    }

    fn add_channel(&mut self, text: &str) -> Result<(), RuleError> {
        if self.all_channels {
            return Err(RuleError::ChannelAfterAll);
        }
        check_text(text)?;
        if self.channels.len() == PATTERNS_MAX {
            return Err(RuleError::TooMany(PATTERNS_MAX));
        }
        if !self.channels.iter().any(|present| *present.text == *text) {
            self.channels.push(KeyPattern::new(KeyAccess::NONE, text));
        }
        Ok(())
    }

    /// Allows or forbids `@category`, `command` or `command|subcommand`.
    fn change_commands(&mut self, name: &str, allowed: bool) -> Result<(), RuleError> {
        check_text(name)?;
        if is_foreign(name) && !is_known(name) {
            return Ok(());
        }
        if let Some(category) = name.strip_prefix('@') {
            let category = Categories::named(category.as_bytes()).ok_or(RuleError::UnknownCommand)?;
            self.allowed.change_category(category, allowed);
            let changed = |(command, _): &(CommandId, _)| Categories::of(entry(*command)).overlaps(category);
            self.first_arguments.retain(|argument| !changed(argument));
        } else if let Err(error) = self.change_command(name, allowed)
            && !name.split_once('|').is_some_and(|(command, _)| was_refused(command))
        {
            return Err(error);
        }
        self.record_rule(name, allowed);
        Ok(())
    }

    fn change_command(&mut self, name: &str, allowed: bool) -> Result<(), RuleError> {
        let (command, argument) = name.split_once('|').map_or((name, None), |(it, sub)| (it, Some(sub)));
        if let Some(action) = Action::named(name.as_bytes()) {
            self.allowed.change(action, allowed);
            self.first_arguments.retain(|(other, _)| Action::of(*other) != action);
            return Ok(());
        }
        match (find(command.as_bytes()), argument) {
            // Redis has the command and Annulus refuses it: scripts for Redis name it, so the rule is kept.
            (None, _) if unsupported::reason(command.as_bytes()).is_some() => Ok(()),
            (Some(_), Some("")) => Err(RuleError::Syntax),
            (Some(_), Some(argument)) if argument.contains('|') => Err(RuleError::ArgumentOfSubcommand),
            (Some(id), Some(argument)) if allowed && !has_subcommands(command) => {
                let allowed = (id, argument.into());
                if !self.first_arguments.contains(&allowed) {
                    self.first_arguments.push(allowed);
                }
                Ok(())
            }
            _ => Err(RuleError::UnknownCommand),
        }
    }

    /// Records a rule in place of earlier ones that it overrides.
    fn record_rule(&mut self, name: &str, allowed: bool) {
        let overridden = |earlier: &str| {
            earlier[1..].strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        };
        self.command_rules.retain(|earlier| !overridden(earlier));
        self.command_rules.push(format!("{}{name}", if allowed { '+' } else { '-' }).into());
    }

    /// Checks a command with its keys and channels, which are compared within the budget. The error has the number of
    /// the refused key or channel, or none if the command or a database is refused.
    #[inline(always)]
    pub fn check<'a>(
        &self,
        user: &str,
        command: CommandId,
        argument: Option<&[u8]>,
        keys: impl Iterator<Item = (KeyAccess, &'a [u8])>,
        needs: OtherRights<'_>,
        budget: &mut Budget,
    ) -> Result<(), (Option<usize>, Forbidden)> {
        let spec = entry(command);
        let subcommand = argument.and_then(|argument| Action::subcommand(command, argument));
        let action = subcommand.unwrap_or(Action::of(command));
        let is_allowed = |(of, allowed): &(CommandId, Box<str>)| {
            *of == command && argument.is_some_and(|given| given.eq_ignore_ascii_case(allowed.as_bytes()))
        };
        let allowed = self.allowed.has(action)
            || spec.is_allowed_unauthenticated()
            || self.first_arguments.iter().any(is_allowed);
        if !allowed {
            return Err((None, Forbidden::command(user, &action.described().0)));
        }
        self.databases.check(spec.name, needs.databases).map_err(|forbidden| (None, forbidden))?;
        if let Some((kind, arguments, count)) = needs.channels.filter(|_| !self.all_channels) {
            for (place, name) in arguments.iter_from(1, 1).take(count).enumerate() {
                let is_allowed = self.has_channel(kind, name, budget);
                if budget.is_spent() {
                    return Err((Some(usize::MAX), Forbidden::ManyChannels));
                }
                if !is_allowed {
                    return Err((Some(place), Forbidden::Channel(name.into())));
                }
            }
        }
        if self.all_keys {
            return Ok(());
        }
        if needs.reads_any_key && !self.has_all_keys_to_read() {
            return Err((Some(0), Forbidden::Key(b"*"[..].into())));
        }
        for (place, (access, key)) in keys.enumerate() {
            let is_allowed = self.has_key(access, key, budget);
            if budget.is_spent() {
                return Err((Some(usize::MAX), Forbidden::ManyKeys));
            }
            if !is_allowed {
                return Err((Some(place), Forbidden::Key(key.into())));
            }
        }
        Ok(())
    }

    /// The rules about commands.
    pub fn commands(&self) -> String {
        let first = if self.starts_with_all { "+@all" } else { "-@all" };
        self.command_rules.iter().fold(first.to_owned(), |rules, rule| rules + " " + rule)
    }

    /// The rules about keys.
    pub fn keys(&self) -> String {
        let rule = |KeyPattern { access, text, .. }: &KeyPattern| match &**text {
            // `~*` would be the rule for all keys, which later patterns cannot follow.
            "*" if *access == KeyAccess::BOTH => "%RW~*".to_owned(),
            text => format!("{}~{text}", access.prefix()),
        };
        if self.all_keys { "~*".into() } else { self.keys.iter().map(rule).collect::<Vec<_>>().join(" ") }
    }

    /// The rules about channels.
    pub fn channels(&self) -> String {
        let patterns = self.channels.iter().map(|pattern| format!("&{}", pattern.text));
        if self.all_channels { "&*".into() } else { patterns.collect::<Vec<_>>().join(" ") }
    }

    /// The rule about databases; `None` if all are allowed without one.
    pub fn databases(&self) -> Option<String> {
        self.databases.rule()
    }

    /// All rules, as ACL LIST shows them.
    pub fn describe(&self, out: &mut String) {
        let keys = self.keys();
        let channels = self.channels();
        let space = if keys.is_empty() { "" } else { " " };
        let reset = if self.all_channels { "" } else { "resetchannels " };
        let behind = if channels.is_empty() { "" } else { " " };
        let databases = self.databases().map_or(String::new(), |rule| rule + " ");
        // Writing to a string cannot fail.
        let _ = write!(out, "{keys}{space}{reset}{channels}{behind}{databases}{}", self.commands());
    }
}

/// Whether Annulus has a command or subcommand of this name, or knows why it lacks it.
fn is_known(name: &str) -> bool {
    let command = name.split_once('|').map_or(name, |(command, _)| command);
    Action::named(name.as_bytes()).is_some()
        || unsupported::reason(command.as_bytes()).is_some()
        || find(command.as_bytes()).is_some() && !has_subcommands(command)
}

/// Refuses patterns with spaces, which separate rules, and long ones.
fn check_text(text: &str) -> Result<(), RuleError> {
    match text {
        _ if text.contains(|c: char| c.is_ascii_whitespace() || c == '\0') => Err(RuleError::Syntax),
        _ if text.len() > RULE_BYTES_MAX => Err(RuleError::TooLong(RULE_BYTES_MAX)),
        _ => Ok(()),
    }
}
