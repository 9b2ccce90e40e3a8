//! Errors about users: texts of Redis where Redis has the same error.

use crate::config::QUOTED_BYTES_MAX;

/// Why a rule of ACL SETUSER is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RuleError {
    #[error("Syntax error")]
    Syntax,
    #[error("Unknown command or category name in ACL")]
    UnknownCommand,
    #[error("Allowing first-arg of a subcommand is not supported")]
    ArgumentOfSubcommand,
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try \
         'resetkeys' to start with an empty list of patterns"
    )]
    KeyAfterAll,
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. \
         Try 'resetchannels' to start with an empty list of channels"
    )]
    ChannelAfterAll,
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
    )]
    PasswordHash,
    #[error("only the hash of a password is stored: #HASH, as ACL LIST shows it")]
    ClearPassword,
    #[error("a command adds and removes {0} passwords at most: use several, or hashes")]
    ClearPasswords(usize),
    #[error("the password of the default user is that of --password-file, and is changed there")]
    DefaultPassword,
    #[error("the default user needs a password or `nopass`; `off` keeps everyone from logging in as it")]
    LastPassword,
    #[error("a user has {0} of these at most")]
    TooMany(usize),
    #[error("the password or pattern is longer than {0} bytes")]
    TooLong(usize),
    #[error(
        "levels= is followed by consistency levels: one, quorum, all or linearizable, separated by commas"
    )]
    Levels,
    #[error("The provided database ID is out of range")]
    Database,
}

/// What a user may not do.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Forbidden {
    #[error("User {} has no permissions to run the '{}' command", .0.user, .0.command)]
    Command(Box<ForbiddenCommand>),
    #[error("No permissions to access a key")]
    Key(Vec<u8>),
    #[error(
        "this user has patterns for keys, and comparing all keys of this request with them takes too long: \
         send fewer at once"
    )]
    ManyKeys,
    #[error("No permissions to access a channel")]
    Channel(Vec<u8>),
    #[error(
        "this user has patterns for channels, and comparing all channels of this request with them takes too long: \
         send fewer at once"
    )]
    ManyChannels,
    /// With the number that an argument names, or else the name of the command.
    #[error("No permissions to access database")]
    Database(String),
    #[error("this user has no permissions to use the consistency level '{0}'")]
    Level(&'static str),
}

/// The names of a user, and of a command that it may not run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForbiddenCommand {
    pub user: String,
    pub command: String,
}

impl Forbidden {
    #[cold]
    pub fn command(user: &str, command: &str) -> Self {
        Self::Command(Box::new(ForbiddenCommand { user: user.into(), command: command.into() }))
    }

    /// A copy with only as much of a key or channel as is logged.
    pub fn truncated(&self) -> Self {
        let cut = |name: &[u8]| name[..name.len().min(QUOTED_BYTES_MAX)].to_vec();
        match self {
            Self::Key(key) => Self::Key(cut(key)),
            Self::Channel(channel) => Self::Channel(cut(channel)),
            other => other.clone(),
        }
    }
}

/// Why a command about users failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UserError {
    #[error("NOPERM {0}")]
    Forbidden(Forbidden),
    #[error("ERR Usernames can't contain spaces or null characters")]
    Name,
    #[error("ERR wrong number of arguments for '{0}' command")]
    Arity(&'static str),
    #[error("ERR names and rules of users are text in UTF-8")]
    NotText,
    #[error("ERR The 'default' user cannot be removed")]
    DefaultUser,
    #[error(
        "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096"
    )]
    PasswordBits,
    #[error(
        "ERR these rules would be read differently when they are stored: within parentheses, only the last rule \
         may end with a closing parenthesis"
    )]
    Ambiguous,
    #[error("ERR there are as many users, or rules of them, as there may be: delete some")]
    TooMany,
    #[error("ERR users are stored with every change: there is nothing to load")]
    NothingToLoad,
    #[error("ERR no user could change users afterwards: first create another one with +acl and a password")]
    LastManager,
    #[error("ERR this node keeps its users in memory only: start it with --data-dir")]
    NoDirectory,
    #[error("ERR the user was not changed, because the change cannot be stored: {0}")]
    NotStored(String),
}
