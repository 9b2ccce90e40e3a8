//! Looks at the requests that a connection has pipelined, to tell how often they would wait for each other.
//!
//! Invariant: this is an estimate from the names and the first keys of a bounded number of requests. Only speed depends
//! on it.

use crate::requests::batch::{Kind, Request};
use annulus_command::spec::{CommandId, ProgramCommand, Subject, entry};
use annulus_core::types::KeyHash;
use annulus_ring::Outlook;

/// So many of the following requests decide whether the commands of strings and messages join a command batch.
const OUTLOOK_REQUESTS_MAX: usize = 256;

/// How a request runs by itself.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    /// Beside the other requests of strings, unless one of those has its key and writes where it reads, or the reverse.
    Plain { writes: bool },
    /// After all earlier requests, or together with the one before if that is a program on the same key.
    Program,
    /// After all earlier requests, at once.
    Message,
}

/// Number of the latest requests of strings that are searched for the same key.
const COMPARED_MAX: usize = 16;

pub(crate) fn outlook(requests: &[Request]) -> Outlook {
    let mut outlook = Outlook::default();
    let mut is_queuing = false;
    // The requests that would be in progress together.
    let mut together: Vec<(Way, Option<KeyHash>)> = Vec::new();
    for &Request { kind, hash, .. } in requests.iter().take(OUTLOOK_REQUESTS_MAX) {
        let Kind::Command(id) = kind else { break };
        if let Subject::Program(command @ (ProgramCommand::Multi | ProgramCommand::Exec)) = entry(id).subject
        {
            is_queuing = command == ProgramCommand::Multi;
        }
        if is_queuing {
            continue;
        }
        let Some(way) = way_of(id, hash) else { break };
        let is_in_the_way = |&(earlier, key): &(Way, Option<KeyHash>)| match (earlier, way) {
            (Way::Plain { .. }, Way::Plain { .. }) => key == hash && earlier != way,
            (Way::Program, Way::Program) => key != hash || hash.is_none(),
            (Way::Message, _) => false,
            _ => true,
        };
        if together.iter().rev().take(COMPARED_MAX).any(is_in_the_way) {
            outlook.stalls += 1;
            together.clear();
        }
        together.push((way, hash));
        outlook.requests += 1;
    }
    outlook
}

fn way_of(id: CommandId, hash: Option<KeyHash>) -> Option<Way> {
    let spec = entry(id);
    match spec.subject {
        Subject::Keys(_) if hash.is_some() => Some(Way::Plain { writes: spec.writes() }),
        Subject::Collection(_) | Subject::Program(ProgramCommand::Eval { .. } | ProgramCommand::Exec) => {
            Some(Way::Program)
        }
        _ => spec.publishes().then_some(Way::Message),
    }
}
