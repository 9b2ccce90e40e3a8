//! The session with which a follower of a mirror proxies a client to the primary. It follows the handshake, and all
//! later bytes are the client's.
//!
//! Invariant: the message is bounded, and a decoded session holds only what a client could have chosen. Bytes after the
//! known fields are skipped, so that a later version can add some.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::preamble::{level_from_number, level_number};
use super::resp::RespVersion;
use super::{Fault, Field, ProtocolError};
use crate::config::CLIENT_NAME_BYTES_MAX;
use annulus_core::encoding::codec::{Malformed, Reader, put_counted, wire_length};
use annulus_core::space::Space;
use annulus_core::types::Level;

/// Maximum length of the message after its length field. The names of any certificate that TLS accepts fit into it.
pub const SESSION_BYTES_MAX: u32 = 256 << 10;

/// The bits of the flags.
mod flag {
    pub(super) const ENCRYPTED: u8 = 1;
    pub(super) const MISSES_WATCH: u8 = 2;
}

/// Which replies the client wants, according to CLIENT REPLY.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WantedReplies {
    /// All of them.
    All = 0,
    /// All but that to its next command.
    AllButNext = 1,
    /// None.
    None = 2,
}

/// What a client has switched on. These only show in CLIENT LIST.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Switches {
    /// READONLY.
    pub only_reads: bool,
    /// CLIENT NO-EVICT.
    pub no_evict: bool,
    /// CLIENT NO-TOUCH.
    pub no_touch: bool,
    /// CLIENT CAPA redirect.
    pub follows_redirections: bool,
}

impl Switches {
    fn bits(self) -> u8 {
        let all = [self.only_reads, self.no_evict, self.no_touch, self.follows_redirections];
        all.into_iter().rev().fold(0, |bits, is_on| bits << 1 | u8::from(is_on))
    }

    fn of_bits(bits: u8) -> Self {
        let [only_reads, no_evict, no_touch, follows_redirections] = [1, 2, 4, 8].map(|bit| bits & bit != 0);
        Self { only_reads, no_evict, no_touch, follows_redirections }
    }
}

/// What CLIENT LIST shows of a connection, and only the node that has accepted it knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProxiedConnection<'a> {
    /// The address that the client has connected to.
    pub local: &'a str,
    /// The file descriptor of its socket.
    pub descriptor: i32,
    /// The time since it was accepted.
    pub age: Duration,
    /// The time since its last request or reply; zero if a request waits.
    pub idle: Duration,
}

/// The session of a client that is authenticated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProxiedSession<'a> {
    /// The version of RESP; `None` for the native protocol.
    pub resp: Option<RespVersion>,
    /// The level of requests that name none.
    pub level: Level,
    /// The selected database.
    pub database: Space,
    /// Which replies it wants.
    pub replies: WantedReplies,
    /// Whether the client has connected with TLS.
    pub is_encrypted: bool,
    /// Whether a WATCH was refused, so that the next EXEC must fail.
    pub misses_watch: bool,
    /// The revision of the users that the follower knows.
    pub users_revision: u64,
    /// The revision that created the user, which tells it from others of the same name.
    pub user_created_at: u64,
    /// The name of the user.
    pub user: &'a str,
    /// The name that the client has given itself.
    pub name: &'a [u8],
    /// The name of its library.
    pub library_name: &'a [u8],
    /// The version of its library.
    pub library_version: &'a [u8],
    /// The address of the client; `None` for a client of the Unix socket.
    pub peer: Option<SocketAddr>,
    /// The names in its certificate, which decide who it is after RESET.
    pub certificate_names: Vec<&'a str>,
    /// The id that HELLO may have told the client.
    pub id: u64,
    /// What the client has switched on.
    pub switches: Switches,
    /// What CLIENT LIST shows of its connection.
    pub connection: ProxiedConnection<'a>,
}

/// Encodes a session.
#[must_use]
pub fn encode_session(session: &ProxiedSession<'_>) -> Vec<u8> {
    let protocol = match session.resp {
        None => 1,
        Some(RespVersion::Two) => 2,
        Some(RespVersion::Three) => 3,
    };
    let flags = (u8::from(session.is_encrypted) * flag::ENCRYPTED)
        | (u8::from(session.misses_watch) * flag::MISSES_WATCH);
    let level = level_number(Some(session.level));
    let mut body = vec![protocol, level, session.database.number(), session.replies as u8, flags];
    body.extend(session.users_revision.to_le_bytes());
    body.extend(session.user_created_at.to_le_bytes());
    let address = session.peer.map_or_else(Vec::new, |peer| match peer.ip() {
        IpAddr::V4(ip) => [&peer.port().to_le_bytes()[..], &ip.octets()].concat(),
        IpAddr::V6(ip) => [&peer.port().to_le_bytes()[..], &ip.octets()].concat(),
    });
    for field in
        [session.user.as_bytes(), session.name, session.library_name, session.library_version, &address]
    {
        put_counted(field, &mut body);
    }
    body.extend(wire_length(session.certificate_names.len()).to_le_bytes());
    session.certificate_names.iter().for_each(|name| put_counted(name.as_bytes(), &mut body));
    body.extend(session.id.to_le_bytes());
    body.push(session.switches.bits());
    put_counted(session.connection.local.as_bytes(), &mut body);
    body.extend(session.connection.descriptor.to_le_bytes());
    for time in [session.connection.age, session.connection.idle] {
        body.extend(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).to_le_bytes());
    }
    let mut message = Vec::with_capacity(size_of::<u32>() + body.len());
    put_counted(&body, &mut message);
    message
}

/// Decodes the session at the beginning of `input`, and returns it with its length; `None` if it is incomplete.
///
/// # Errors
/// The message is too long or malformed. The connection must be closed.
pub fn decode_session(input: &[u8]) -> Result<Option<(ProxiedSession<'_>, usize)>, ProtocolError> {
    let broken = |Malformed { field, fault }| ProtocolError { field, fault, id: None, ends_connection: true };
    let mut reader = Reader::new(input);
    let Ok(length) = reader.u32(Field::FrameLength) else { return Ok(None) };
    if length > SESSION_BYTES_MAX {
        return Err(broken(Malformed::new(Field::FrameLength, Fault::TooLarge)));
    }
    let Ok(body) = reader.bytes(length, Field::FrameLength) else { return Ok(None) };
    Ok(Some((decode_body(Reader::new(body)).map_err(broken)?, size_of::<u32>() + body.len())))
}

fn decode_body(mut reader: Reader<'_>) -> Result<ProxiedSession<'_>, Malformed> {
    let undefined = |field| Malformed::new(field, Fault::Undefined);
    let resp = match reader.u8(Field::ProtocolVersion)? {
        1 => None,
        2 => Some(RespVersion::Two),
        3 => Some(RespVersion::Three),
        _ => return Err(undefined(Field::ProtocolVersion)),
    };
    let level = level_from_number(reader.u8(Field::Level)?).flatten().ok_or(undefined(Field::Level))?;
    let database = Space::database(reader.u8(Field::Operands)?.into()).ok_or(undefined(Field::Operands))?;
    let replies = match reader.u8(Field::Operands)? {
        0 => WantedReplies::All,
        1 => WantedReplies::AllButNext,
        2 => WantedReplies::None,
        _ => return Err(undefined(Field::Operands)),
    };
    let flags = reader.u8(Field::Flags)?;
    if flags & !(flag::ENCRYPTED | flag::MISSES_WATCH) != 0 {
        return Err(undefined(Field::Flags));
    }
    Ok(ProxiedSession {
        resp,
        level,
        database,
        replies,
        is_encrypted: flags & flag::ENCRYPTED != 0,
        misses_watch: flags & flag::MISSES_WATCH != 0,
        users_revision: reader.u64(Field::Operands)?,
        user_created_at: reader.u64(Field::Operands)?,
        user: reader.counted_text(Field::Operands)?,
        name: client_name(&mut reader)?,
        library_name: client_name(&mut reader)?,
        library_version: client_name(&mut reader)?,
        peer: address(reader.counted(Field::Operands)?)?,
        certificate_names: (0..reader.u32(Field::Operands)?)
            .map(|_| reader.counted_text(Field::Operands))
            .collect::<Result<_, _>>()?,
        id: reader.u64(Field::Operands)?,
        switches: Switches::of_bits(reader.u8(Field::Flags)?),
        connection: connection(&mut reader)?,
    })
}

/// An address that would break a line of CLIENT LIST is left out.
fn connection<'a>(reader: &mut Reader<'a>) -> Result<ProxiedConnection<'a>, Malformed> {
    let local = reader.counted_text(Field::Operands)?;
    let fits_a_line = local.len() <= CLIENT_NAME_BYTES_MAX && !local.contains(char::is_control);
    Ok(ProxiedConnection {
        local: if fits_a_line { local } else { "" },
        descriptor: reader.u32(Field::Operands)?.cast_signed(),
        age: Duration::from_nanos(reader.u64(Field::Operands)?),
        idle: Duration::from_nanos(reader.u64(Field::Operands)?),
    })
}

/// A name that cannot break a line of CLIENT LIST.
fn client_name<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], Malformed> {
    match reader.counted(Field::Operands)? {
        name if name.len() > CLIENT_NAME_BYTES_MAX => Err(Malformed::new(Field::Operands, Fault::TooLarge)),
        name if !name.iter().all(u8::is_ascii_graphic) => {
            Err(Malformed::new(Field::Operands, Fault::Undefined))
        }
        name => Ok(name),
    }
}

fn address(bytes: &[u8]) -> Result<Option<SocketAddr>, Malformed> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let mut reader = Reader::new(bytes);
    let port = reader.u16(Field::Operands)?;
    let ip = reader.rest();
    let ip =
        <[u8; 4]>::try_from(ip).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(ip).map(IpAddr::from));
    Ok(Some(SocketAddr::new(ip.map_err(|_| Malformed::new(Field::Operands, Fault::Undefined))?, port)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> ProxiedSession<'static> {
        ProxiedSession {
            resp: Some(RespVersion::Three),
            level: Level::Quorum,
            database: Space::database(5).unwrap(),
            replies: WantedReplies::AllButNext,
            is_encrypted: true,
            misses_watch: false,
            users_revision: 9,
            user_created_at: 7,
            user: "app",
            name: b"n",
            library_name: b"",
            library_version: b"1",
            peer: Some("10.1.2.3:258".parse().unwrap()),
            certificate_names: vec!["c"],
            id: 3,
            switches: Switches::of_bits(0b1101),
            connection: ProxiedConnection {
                local: "/s:0",
                descriptor: 9,
                age: Duration::from_nanos(258),
                idle: Duration::from_nanos(1),
            },
        }
    }

    #[test]
    fn a_session_has_these_bytes_and_ends_before_those_of_its_client() {
        let expected = b"\x62\0\0\0\x03\x02\x05\x01\x01\x09\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x03\0\0\0app\
                         \x01\0\0\0n\0\0\0\0\x01\0\0\x001\x06\0\0\0\x02\x01\x0a\x01\x02\x03\x01\0\0\0\x01\0\0\0c\
                         \x03\0\0\0\0\0\0\0\x0d\x04\0\0\0/s:0\x09\0\0\0\x02\x01\0\0\0\0\0\0\x01\0\0\0\0\0\0\0";
        assert_eq!(encode_session(&sample()), expected);
        for peer in [None, sample().peer, Some("[2001:db8::7]:65535".parse().unwrap())] {
            let session = ProxiedSession { peer, resp: None, misses_watch: true, ..sample() };
            let bytes = encode_session(&session);
            assert!((0..bytes.len()).all(|end| decode_session(&bytes[..end]) == Ok(None)));
            assert_eq!(decode_session(&[&bytes[..], b"PING\r\n"].concat()), Ok(Some((session, bytes.len()))));
        }
    }

    #[test]
    fn an_address_with_a_line_break_is_left_out() {
        let with = |local| ProxiedSession {
            connection: ProxiedConnection { local, ..sample().connection },
            ..sample()
        };
        let bytes = encode_session(&with("a\nb"));
        assert_eq!(decode_session(&bytes), Ok(Some((with(""), bytes.len()))));
    }

    #[test]
    fn malformed_sessions_are_refused() {
        let bytes = encode_session(&sample());
        for at in 0..bytes.len() {
            for byte in [0, b' ', 0x7f, 0xff] {
                let mut changed = bytes.clone();
                changed[at] = byte;
                let Ok(Some((session, _))) = decode_session(&changed) else { continue };
                assert!(session.database.is_database() && session.name.iter().all(u8::is_ascii_graphic));
            }
        }
        assert!(decode_session(&(SESSION_BYTES_MAX + 1).to_le_bytes()).is_err());
        assert!(decode_session(&encode_session(&ProxiedSession { name: &[b'n'; 129], ..sample() })).is_err());
    }
}
