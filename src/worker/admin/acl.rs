//! ACL: the users and what they may do.
//!
//! Invariant: replies have the forms of Redis 7. Changes are made by the thread for users, and take effect on all
//! workers before the reply.

use ring::rand::{SecureRandom, SystemRandom};

use crate::admin::cluster_request::{ClusterRequest, living_members};
use crate::local::context::Context;
use annulus_command::config::{LOG_ENTRIES_MAX, STEPS_OF_PERMISSION};
use annulus_command::error::{CommandError, WrongWord, quoted};
use annulus_command::level::Leveled;
use annulus_command::spec::{Spec, Subject, entry, find};
use annulus_command::subcommand::{ANY, Arities, Subcommands};
use annulus_command::users::actions::Action;
use annulus_command::users::categories::Categories;
use annulus_command::users::error::{Forbidden, RuleError, UserError};
use annulus_command::users::selector::Selector;
use annulus_command::users::{DEFAULT_USER, User, is_about_passwords};
use annulus_command::{Reply, string};
use annulus_core::config::PASSWORD_BYTES_MAX;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::config::USERS_BYTES_MAX;
use annulus_protocol::message::member::{LoggedRefusal, MemberQuestion};
use annulus_shared::users::password::Account;
use annulus_shared::users::registry::UserCommand;
use annulus_value::budget::Budget;

const HELP: &[&str] = &[
    "ACL <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CAT [<category>]",
    "    Return the categories, or the commands of one.",
    "DELUSER <username> [<username> ...]",
    "    Delete users, and close their connections.",
    "DRYRUN <username> <command> [<arg> ...]",
    "    Return whether the user may run the command, without running it.",
    "GENPASS [<bits>]",
    "    Return a random password.",
    "GETUSER <username>",
    "    Return what a user may do.",
    "LIST",
    "    Return the users with their rules.",
    "LOG [<count> | RESET]",
    "    Return the last refusals, or forget them.",
    "SAVE",
    "    Return whether users outlive the node. They are stored with every change.",
    "SETUSER <username> [<rule> ...]",
    "    Create or change a user. levels=one,quorum limits the consistency levels.",
    "USERS",
    "    Return the names of the users.",
    "WHOAMI",
    "    Return the name of this connection's user.",
    "HELP",
    "    Prints this help.",
];

#[derive(Clone, Copy)]
enum Subcommand {
    Categories,
    Delete,
    DryRun,
    Get,
    Help,
    List,
    Load,
    Log,
    Password,
    Save,
    Set,
    Users,
    WhoAmI,
}

const ACL: Subcommands<Subcommand> = Subcommands::new(
    "acl",
    &[
        ("cat", ANY, Subcommand::Categories),
        ("deluser", 3..=usize::MAX, Subcommand::Delete),
        ("dryrun", 4..=usize::MAX, Subcommand::DryRun),
        ("genpass", ANY, Subcommand::Password),
        ("getuser", 3..=3, Subcommand::Get),
        ("help", 2..=2, Subcommand::Help),
        ("list", 2..=2, Subcommand::List),
        ("load", 2..=2, Subcommand::Load),
        ("log", ANY, Subcommand::Log),
        ("save", 2..=2, Subcommand::Save),
        ("setuser", 3..=usize::MAX, Subcommand::Set),
        ("users", 2..=2, Subcommand::Users),
        ("whoami", 2..=2, Subcommand::WhoAmI),
    ],
);

pub(crate) const ACL_ARITIES: &dyn Arities = &ACL;

pub(crate) fn acl(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    match ACL.choose(arguments)? {
        Subcommand::Categories | Subcommand::Password | Subcommand::Log if arguments.len() > 3 => {
            return Err(CommandError::word(WrongWord::AclArguments, &arguments[1]));
        }
        Subcommand::Help => context.help(HELP),
        Subcommand::Categories => context.reply(&categories(arguments.get(2))?),
        Subcommand::DryRun => dry_run(context, arguments)?,
        Subcommand::Password => password(context.out.bytes(), arguments.get(2))?,
        Subcommand::Load => return Err(CommandError::User(UserError::NothingToLoad)),
        Subcommand::Save if context.worker.shared.users.are_stored => reply::ok(context.out.bytes()),
        Subcommand::Save => return Err(CommandError::User(UserError::NoDirectory)),
        Subcommand::Log => log(context, arguments.get(2))?,
        Subcommand::WhoAmI => reply::bulk(context.out.bytes(), context.session.user_name().as_bytes()),
        Subcommand::Delete => {
            let names = texts(arguments)?;
            context.change_users(UserCommand::Delete { names });
        }
        Subcommand::Set => {
            let mut rules = texts(arguments)?;
            let name = rules.remove(0);
            if name.contains(|c: char| c.is_ascii_whitespace() || c == '\0') {
                return Err(CommandError::User(UserError::Name));
            }
            if name == DEFAULT_USER
                && context.worker.shared.users.password.is_set()
                && let Some(rule) = rules.iter().find(|rule| is_about_passwords(rule))
            {
                return Err(CommandError::word(
                    WrongWord::UserRule(RuleError::DefaultPassword),
                    rule.as_bytes(),
                ));
            }
            context.change_users(UserCommand::Set { name, rules });
        }
        Subcommand::Get => match context.worker.shared.users.current().get(&arguments[2]) {
            Some(account) => context.reply(&describe(context.worker, &account.user)),
            None => context.reply(&Reply::Nil),
        },
        asked @ (Subcommand::List | Subcommand::Users) => {
            let users = context.worker.shared.users.current();
            let lines = users.accounts().map(|account| match asked {
                Subcommand::List => Reply::text(line(context.worker, account)),
                _ => Reply::text(account.user.name()),
            });
            context.reply(&Reply::array(lines));
        }
    }
    Ok(())
}

/// CONFIG SET requirepass: gives the default user this password alone, or none if it is empty.
pub(crate) fn require_password(context: &mut Context<'_>, password: &[u8]) -> Result<(), CommandError> {
    let rules = match str::from_utf8(password).map_err(|_| CommandError::User(UserError::NotText))? {
        "" => vec!["nopass".into()],
        long if long.len() >= PASSWORD_BYTES_MAX => {
            return Err(CommandError::word(
                WrongWord::UserRule(RuleError::TooLong(PASSWORD_BYTES_MAX)),
                b">",
            ));
        }
        password => vec!["resetpass".into(), format!(">{password}")],
    };
    context.change_users(UserCommand::Set { name: DEFAULT_USER.into(), rules });
    Ok(())
}

/// The names and rules after the subcommand. They wait for the thread for users, so their length is limited.
fn texts(arguments: &Arguments<'_>) -> Result<Vec<String>, CommandError> {
    let given = || arguments.iter_from(2, 1);
    if given().map(|text| text.len() + 1).sum::<usize>() > USERS_BYTES_MAX {
        return Err(CommandError::User(UserError::TooMany));
    }
    let text = |text: &[u8]| String::from_utf8(text.into());
    given().map(text).collect::<Result<_, _>>().map_err(|_| CommandError::User(UserError::NotText))
}

/// Whether clients need no password for this user, because neither it nor the node has one.
fn is_open(worker: &WorkerContext, user: &User) -> bool {
    user.name() == DEFAULT_USER && !worker.shared.users.needs_password()
}

/// A line of ACL LIST.
fn line(worker: &WorkerContext, account: &Account) -> String {
    let user = &account.user;
    let rules = account.user.describe();
    match rules.split_once(' ') {
        Some((enabled, rest)) if is_open(worker, user) => {
            format!("user {} {enabled} nopass {rest}", user.name())
        }
        _ => format!("user {} {rules}", user.name()),
    }
}

fn describe(worker: &WorkerContext, user: &User) -> Reply<'static> {
    let mut flags = user.flags();
    if is_open(worker, user) {
        flags.insert(1, "nopass".into());
    }
    let rules = |selector: &Selector| {
        let always =
            [("commands", selector.commands()), ("keys", selector.keys()), ("channels", selector.channels())];
        let databases = selector.databases().map(|rule| ("databases", rule));
        always
            .into_iter()
            .chain(databases)
            .map(|(name, rules)| (name, Reply::text(rules)))
            .collect::<Vec<_>>()
    };
    let [first, others @ ..] = user.selectors() else { unreachable!("a user has a selector") };
    let flags = ("flags", Reply::Set(flags.iter().map(Reply::text).collect()));
    let passwords = ("passwords", Reply::array(user.passwords().map(Reply::text)));
    let selectors = ("selectors", Reply::array(others.iter().map(rules).map(Reply::fields)));
    Reply::fields([flags, passwords].into_iter().chain(rules(first)).chain([selectors]))
}

/// The names of all categories, or of the commands in one.
fn categories(category: Option<&[u8]>) -> Result<Reply<'static>, CommandError> {
    let Some(name) = category else {
        return Ok(Reply::array(Categories::NAMES.map(|name| Reply::text(&name[1..]))));
    };
    let category = Categories::named(name).ok_or_else(|| CommandError::word(WrongWord::Category, name))?;
    let actions = Action::all().map(Action::described).filter(|(_, of_it)| of_it.overlaps(category));
    Ok(Reply::array(actions.map(|(name, _)| Reply::text(name))))
}

fn dry_run(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let name = &arguments[2];
    let mut command = arguments.behind(3);
    let users = context.worker.shared.users.current();
    let account = users.get(name).ok_or_else(|| CommandError::word(WrongWord::NoUser, name))?;
    let unknown = |name: &[u8]| CommandError::word(WrongWord::NoCommand, name);
    let mut id = find(&command[0]).ok_or_else(|| unknown(&command[0]))?;
    let mut level = context.session.context.level;
    let arity = |spec: &Spec| CommandError::User(UserError::Arity(spec.name));
    if let Subject::AtLevel = entry(id).subject {
        if !entry(id).fits(command.len()) {
            return Err(arity(entry(id)));
        }
        Leveled { level, id, arguments: command, .. } = Leveled::of(&command)?;
    }
    let spec = entry(id);
    if !spec.fits(command.len()) {
        return Err(arity(spec));
    }
    if spec.has_subcommands && command.get(1).is_some_and(|name| Action::subcommand(id, name).is_none()) {
        return Err(unknown(&command[0]));
    }
    let out = context.out.bytes();
    let mut budget = Budget::new(STEPS_OF_PERMISSION);
    match account.user.check(id, &command, context.session.database(), level, &mut budget) {
        Ok(()) => reply::ok(out),
        Err(Forbidden::Key(key)) => {
            let key = quoted(&key, usize::MAX);
            let text = [b"User ", name, b" has no permissions to access the '", key, b"' key"].concat();
            reply::bulk(out, &text);
        }
        Err(Forbidden::Channel(channel)) => {
            let channel = quoted(&channel, usize::MAX);
            reply::bulk(
                out,
                &[b"User ", name, b" has no permissions to access the '", channel, b"' channel"].concat(),
            );
        }
        Err(Forbidden::Database(object)) => {
            reply::bulk(
                out,
                &[b"User ", name, b" has no permissions to access database ", object.as_bytes()].concat(),
            );
        }
        Err(forbidden @ Forbidden::Command(_)) => reply::bulk(out, forbidden.to_string().as_bytes()),
        Err(forbidden) => reply::bulk(out, format!("T{}", &forbidden.to_string()[1..]).as_bytes()),
    }
    Ok(())
}

/// Replies with a random password in hexadecimal digits.
fn password(out: &mut Vec<u8>, bits: Option<&[u8]>) -> Result<(), CommandError> {
    let bits = match bits {
        None => 256,
        Some(text) => string::parse_integer(text).ok_or(CommandError::NotAnInteger)?,
    };
    if !(1..=4096).contains(&bits) {
        return Err(CommandError::User(UserError::PasswordBits));
    }
    let mut random = [0; 512];
    SystemRandom::new().fill(&mut random).expect("the system has random numbers");
    let digits: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
    reply::bulk(out, &digits.as_bytes()[..(bits as usize).div_ceil(4)]);
    Ok(())
}

/// ACL LOG. In a mirror it means the refusals of all members.
fn log(context: &mut Context<'_>, argument: Option<&[u8]>) -> Result<(), CommandError> {
    let count = match argument {
        Some(word) if word.eq_ignore_ascii_case(b"reset") => None,
        Some(text) => Some(string::parse_integer(text).ok_or(CommandError::NotAnInteger)?),
        None => Some(10),
    };
    let count = count.map(|count| usize::try_from(count).unwrap_or(0).min(LOG_ENTRIES_MAX));
    let shared = &context.worker.shared;
    match (living_members(shared), count) {
        (Some(members), _) => {
            let question = count.map_or(MemberQuestion::ForgetRefusals, MemberQuestion::Refusals);
            context.run_cluster_request(ClusterRequest::asking(members, question));
        }
        (None, Some(count)) => {
            context.reply(&describe_refusals(&shared.users.logged_refusals(context.worker.now, count)));
        }
        (None, None) => {
            shared.users.forget_refusals();
            context.reply(&Reply::Done);
        }
    }
    Ok(())
}

/// The reply to ACL LOG.
pub(crate) fn describe_refusals(entries: &[LoggedRefusal]) -> Reply<'static> {
    let describe = |entry: &LoggedRefusal| {
        let LoggedRefusal { id, count, reason, context, object, user, client, age_ns, created, updated } =
            entry;
        let age = format!("{:.3}", *age_ns as f64 / 1e9);
        Reply::fields([
            ("count", Reply::Integer(*count as i64)),
            ("reason", Reply::text(reason)),
            ("context", Reply::text(context)),
            ("object", Reply::text(object)),
            ("username", Reply::text(user)),
            ("age-seconds", Reply::Double(age.bytes().collect())),
            ("client-info", Reply::text(client)),
            ("entry-id", Reply::Integer(*id as i64)),
            ("timestamp-created", Reply::Integer(created.0 as i64)),
            ("timestamp-last-updated", Reply::Integer(updated.0 as i64)),
        ])
    };
    Reply::array(entries.iter().map(describe))
}
