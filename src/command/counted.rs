//! The operations of the metrics: the RESP commands, in the order of the table, then the requests of the native
//! protocol.

use crate::spec::{COMMANDS, Flags, NodeCommand, Subject};
use annulus_protocol::message::Request;

/// The requests of the native protocol, as named in metrics.
const NATIVE: [&str; 14] = [
    "native:ping",
    "native:authenticate",
    "native:stats",
    "native:scan",
    "native:get",
    "native:get_range",
    "native:put",
    "native:remove",
    "native:increment",
    "native:append",
    "native:expire",
    "native:batch",
    "native:cluster",
    "native:bad_request",
];

/// Number of operations.
pub const OPERATIONS: usize = COMMANDS.len() + NATIVE.len();

/// The operation of malformed requests of the native protocol.
pub const BAD_REQUEST: u16 = OPERATIONS as u16 - 1;

/// The operation of a request of the native protocol.
#[inline]
pub const fn operation_of(request: &Request<'_>) -> u16 {
    let number = match request {
        Request::Ping => 0,
        Request::Authenticate { .. } => 1,
        Request::Stats => 2,
        Request::Scan { .. } => 3,
        Request::Get { .. } => 4,
        Request::GetRange { .. } => 5,
        Request::Put { .. } => 6,
        Request::Remove { .. } => 7,
        Request::Increment { .. } => 8,
        Request::Append { .. } => 9,
        Request::Expire { .. } => 10,
        Request::Batch(_) => 11,
        Request::Cluster => 12,
    };
    COMMANDS.len() as u16 + number
}

/// Whether requests of the operation may contain passwords: this holds for all that unauthenticated clients can send,
/// for ACL and CONFIG, and for AT if what follows it is not valid.
pub fn reveals_secrets(operation: u16) -> bool {
    match COMMANDS.get(usize::from(operation)) {
        Some(command) => {
            command.is_allowed_unauthenticated()
                || matches!(
                    command.subject,
                    Subject::AtLevel | Subject::Node(NodeCommand::Acl | NodeCommand::Config)
                )
        }
        None => operation == operation_of(&Request::Authenticate { user: b"", password: b"" }),
    }
}

/// Whether the operation may change keys.
#[inline]
pub fn is_write(operation: u16) -> bool {
    COMMANDS.get(usize::from(operation)).is_some_and(|command| command.flags.has(Flags::WRITE))
}

/// The name of an operation in metrics.
pub fn operation_name(number: usize) -> &'static str {
    match COMMANDS.get(number) {
        Some(command) => command.name,
        None => NATIVE[number - COMMANDS.len()],
    }
}
