//! Works out the users that a server has after its start, and the rules that give each the same rights on a node.
//!
//! Invariant: passwords are replaced by their digests before a rule is applied, and no error repeats a rule, because
//! a password with a space or without its `>` looks like one.

use std::collections::BTreeSet;

use super::conversion::{Conversion, Fate};
use super::lines::{Line, Source};
use crate::redis_rules::user_of;
use annulus_command::CommandError;
use annulus_command::error::WrongWord;
use annulus_command::spec::{entry, find};
use annulus_command::users::error::RuleError;
use annulus_command::users::password::PasswordHash;
use annulus_command::users::{DEFAULT_RULES, DEFAULT_USER, User, is_about_passwords, join_selectors};
use annulus_core::config::PASSWORD_BYTES_MAX;
use annulus_protocol::config::{USERS_BYTES_MAX, USERS_MAX};

/// A user of the server.
pub(super) struct Account<'a> {
    pub(super) name: &'a str,
    /// The line that defines it, or that limits a default user without one.
    pub(super) line: Option<&'a Line>,
    /// It has no name, because a node treats the passwords of `default` differently.
    pub(super) user: User,
}

impl Account<'_> {
    /// The words of ACL SETUSER from the name on, which replace all rules that the node has for this user. The rules
    /// `more` follow its own.
    pub(super) fn words(&self, more: &str) -> Vec<String> {
        let is_default = self.name == DEFAULT_USER;
        let reset = if is_default { "resetkeys alldbs clearselectors" } else { "reset" };
        let rules = format!("{reset} {} {more}", self.user.describe());
        // The password of the default user is in the node's file.
        let rules = rules.split_ascii_whitespace().filter(|rule| !(is_default && is_about_passwords(rule)));
        [self.name].into_iter().chain(rules).map(String::from).collect()
    }
}

/// The users of a server.
pub(super) struct Accounts<'a> {
    pub(super) default: Account<'a>,
    pub(super) others: Vec<Account<'a>>,
    /// Whether the server hides a command for logging in, which no rule can forbid.
    pub(super) hides_login: bool,
}

impl<'a> Accounts<'a> {
    pub(super) fn of(source: &'a Source, out: &mut Conversion) -> Result<Self, String> {
        let channels = source.choice("acl-pubsub-default", &["resetchannels", "allchannels"])?;
        if source.last("user").is_some() && source.last("acl-pubsub-default").is_none() {
            out.notes.push(
                "For Redis 6, whose users begin with all channels, add `acl-pubsub-default allchannels`.",
            );
        }
        let renamed = renamed_commands(source, out)?;
        let hidden: Vec<_> = renamed.iter().map(|(name, _)| *name).collect();
        let mut default = None;
        let mut others = Vec::new();
        let mut names = BTreeSet::new();
        let mut bytes = 0;
        for line in source.all("user") {
            let account = account_of(line, channels, &hidden, out)?;
            if !names.insert(account.name) {
                return Err(line.error("an earlier line defines the same user: keep one of them"));
            }
            bytes += account.words("").join(" ").len();
            if names.len() >= USERS_MAX || bytes > USERS_BYTES_MAX {
                return Err(line.error("there are more users or rules than a node can have: remove some"));
            }
            if account.name == DEFAULT_USER { default = Some(account) } else { others.push(account) }
        }
        let password = source.given("requirepass")?;
        if let Some(line) = password.filter(|_| default.is_some()) {
            out.remark(line, Fate::Needless("the rules of the user default replace it"));
        } else if let Some(line) = password {
            check_password(line, line.value()?, true, out);
        }
        let default = default.unwrap_or_else(|| {
            let login = password.map_or("nopass".into(), |line| hashed(&format!(">{}", line.values[0])));
            let rules: Vec<_> = DEFAULT_RULES.split(' ').map(String::from).chain([login]).collect();
            let user = user_of(&rules, &hidden).expect("the rules are valid");
            Account { name: DEFAULT_USER, line: renamed.first().map(|(_, line)| *line), user }
        });
        Ok(Self { default, others, hides_login: hidden.contains(&"auth") || hidden.contains(&"hello") })
    }
}

/// The commands of a node that the server has under another name, or not at all. The new name is a secret.
fn renamed_commands<'a>(
    source: &'a Source,
    out: &mut Conversion,
) -> Result<Vec<(&'static str, &'a Line)>, String> {
    let mut renamed = Vec::new();
    for line in source.all("rename-command") {
        let [name, _] = &line.values[..] else {
            return Err(line.error("expected a command and its new name"));
        };
        match find(name.as_bytes()).map(entry) {
            None => out.lose(line, "a node does not have this command"),
            Some(spec) if spec.is_allowed_unauthenticated() => {
                out.lose(line, "no rule can forbid this command");
            }
            Some(spec) => {
                out.lose(line, &format!("the users get -{} instead, which ACL SETUSER can undo", spec.name));
            }
        }
        renamed.extend(find(name.as_bytes()).map(|id| (entry(id).name, line)));
    }
    Ok(renamed)
}

/// The user of a line. Each of its selectors begins with the rule `channels`.
fn account_of<'a>(
    line: &'a Line,
    channels: &str,
    hidden: &[&str],
    out: &mut Conversion,
) -> Result<Account<'a>, String> {
    let is_name = |name: &str| {
        !name.starts_with('>') && !name.contains(|it: char| it.is_ascii_whitespace() || it == '\0')
    };
    let named = line.values.split_first().filter(|(name, _)| is_name(name));
    let (name, given) = named.ok_or_else(|| line.error("expected a name without spaces, and then rules"))?;
    let given = join_selectors(given).map_err(|_| line.error("a parenthesis is not closed"))?;
    let spell_out = |rule: &String| match rule.strip_prefix('(') {
        Some(rest) => vec![format!("({channels} {rest}")],
        None if rule.eq_ignore_ascii_case("reset") => vec![rule.clone(), channels.into()],
        None => vec![hashed(rule)],
    };
    let user_after = |count: usize| {
        let rules = [channels.to_owned()].into_iter().chain(given[..count].iter().flat_map(spell_out));
        user_of(&rules.collect::<Vec<_>>(), hidden)
    };
    let user = match user_after(given.len()) {
        Ok(user) => user,
        Err(CommandError::Word { wrong: WrongWord::UserRule(why), .. }) => {
            let number = Vec::from_iter(0..given.len()).partition_point(|count| user_after(*count).is_ok());
            if !matches!(why, RuleError::TooMany(_) | RuleError::TooLong(_)) {
                return Err(line.error(&format!("rule {number} after the name: {why}")));
            }
            out.lose(line, &format!("the user is off because of rule {number} after its name: {why}"));
            User::new("")
        }
        Err(_) => return Err(line.error("within parentheses, no pattern may end with a parenthesis")),
    };
    for password in given.iter().filter_map(|rule| rule.strip_prefix('>')) {
        check_password(line, password, name == DEFAULT_USER, out);
    }
    Ok(Account { name, line: Some(line), user })
}

fn check_password(line: &Line, password: &str, is_for_file: bool, out: &mut Conversion) {
    if password.len() > PASSWORD_BYTES_MAX {
        out.lose(line, &format!("a password has at most {PASSWORD_BYTES_MAX} bytes: choose another one"));
    } else if is_for_file && (password.trim_ascii().is_empty() || password.contains(['\r', '\n'])) {
        out.lose(line, "a file holds no password that is blank or has a line break: choose another one");
    }
}

fn hashed(rule: &str) -> String {
    match rule.split_at_checked(1) {
        Some((">", password)) => format!("#{}", PasswordHash::sha256(password.as_bytes()).text()),
        Some(("<", password)) => format!("!{}", PasswordHash::sha256(password.as_bytes()).text()),
        _ => rule.to_owned(),
    }
}
