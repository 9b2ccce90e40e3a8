//! What sets a command apart from others with the same subject. It is a part of the command's row in the
//! [table](super::spec), so that no code has to recognize a command by its name.

use crate::CommandError;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::peer::Subscription;

/// A property of a command's arguments, whose number was checked.
type Test = fn(&Arguments<'_>) -> bool;

/// The special behaviour of a command. No command has more than one.
#[derive(Clone, Copy)]
pub enum Role {
    Ordinary,
    /// It does the same with each of its keys, and in a cluster is atomic only if AT asks for that.
    KeyByKey,
    Blocks(Blocking),
    Channels(ChannelUse),
    /// It writes its key, and with these arguments its reply also depends on the present value.
    AlsoReadsIf(Test),
    /// It counts as a write, but with these arguments it only reads.
    OnlyReadsIf(Test),
    /// Its key follows a subcommand, which `check` refuses if it is unknown or has the wrong number of arguments.
    KeyedSubcommands {
        check: fn(&Arguments<'_>) -> Result<(), CommandError>,
        adds_data: Test,
    },
    OtherDatabases(OtherDatabases),
    /// Its options can read keys that it does not name. If its user may not read all keys, this function refuses them.
    ReadsPatterns(fn(&Arguments<'_>) -> Result<(), CommandError>),
}

/// What a blocking command waits for, and how its arguments are ordered.
#[derive(Clone, Copy)]
pub enum Blocking {
    ListPop,
    SortedSetPop,
    CountedListPop,
    CountedSortedSetPop,
    ListMove,
    StreamRead,
}

/// What a command does with channels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChannelUse {
    Subscribe(Subscription),
    Unsubscribe(Subscription),
    Publish { sharded: bool },
}

/// The databases that a command uses beside the selected one.
#[derive(Clone, Copy)]
pub enum OtherDatabases {
    All,
    /// The one whose number is the argument with this index.
    At(usize),
    /// The one whose number follows the option DB.
    AfterOption,
}
