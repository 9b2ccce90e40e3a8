//! The scenario of linearizable writes on disk, and as much of gRPC as it takes to send etcd such writes.
//!
//! etcd also takes JSON, but translates it to gRPC itself, which would count as its CPU time.
//!
//! Invariant: a write counts only if its stream has brought a message; gRPC answers an error with headers alone.

use std::io::{self, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use annulus_core::types::Durability;
use annulus_tools::interrupt;
use annulus_tools::servers::{Setup, Software};

use super::Run;
use super::findings::Heading;
use super::load::generate;
use super::rows::CPU;
use super::saving::sync_times;
use super::tables::{KEYS, writes};
use crate::Fallible;

/// As many as the generator has connections.
const IN_FLIGHT: u32 = 50;

// The types and flags of the frames of HTTP/2.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACKNOWLEDGED: u8 = 1;
const END_HEADERS: u8 = 4;

pub(super) fn agreed_writes(run: &mut Run<'_>) -> Fallible<()> {
    run.findings.note(sync_times()?);
    let mut started = run.start(3, |setup| Setup { durability: Some(Durability::Always), ..setup })?;
    let load = format!("--level linearizable {}", writes(run));
    let count = u32::try_from(run.scaled(10_000))?;
    run.in_turns([Heading::new("a linearizable write on disk", CPU)], &mut started, |subject| {
        if subject.peer.software != Software::Etcd {
            return Ok([generate(&subject.servers, &load)?.server_cpu_us_per_operation.unwrap_or(f64::NAN)]);
        }
        // The first write waits for a leader.
        put(subject.servers.address(0), 1)?;
        let before = subject.servers.moment()?;
        put(subject.servers.address(0), count)?;
        Ok([subject.servers.cpu_ns_since(&before)? as f64 / 1e3 / f64::from(count)])
    })
}

fn frame(output: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    output.extend(&(payload.len() as u32).to_be_bytes()[1..]);
    output.extend([kind, flags]);
    output.extend(stream.to_be_bytes());
    output.extend(payload);
}

/// Appends the write with this number, on a stream of its own.
fn request(output: &mut Vec<u8>, number: u32) {
    // `POST` and `http` are in the static table of HPACK. The first request adds the others to the dynamic table.
    let mut headers = vec![0x83, 0x86];
    let fields =
        [(":path", "/etcdserverpb.KV/Put"), (":authority", "etcd"), ("content-type", "application/grpc")];
    for (place, (name, value)) in (0..).zip(fields) {
        if number == 0 {
            headers.extend(
                [&[0x40, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat(),
            );
        } else {
            headers.push(0x80 | (64 - place));
        }
    }
    // A `PutRequest` of Protocol Buffers, behind its length: the key is field 1, and the value field 2.
    let key = format!("{:016}", u64::from(number) % KEYS);
    let message = [&[0, 0, 0, 0, 84, 0x0a, 16], key.as_bytes(), &[0x12, 64], &[b'v'; 64]].concat();
    frame(output, HEADERS, END_HEADERS, 2 * number + 1, &headers);
    frame(output, DATA, END_STREAM, 2 * number + 1, &message);
}

/// Writes `count` keys. So few are in flight that they fit the window with which a connection begins.
fn put(address: SocketAddr, count: u32) -> Fallible<()> {
    let mut socket = BufReader::new(TcpStream::connect(address)?);
    socket.get_ref().set_nodelay(true)?;
    socket.get_ref().set_read_timeout(Some(Duration::from_secs(60)))?;
    let mut output = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    frame(&mut output, SETTINGS, 0, 0, &[]);
    frame(&mut output, WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes());
    let mut sent = 0;
    let mut answered = 0;
    let mut ended = 0;
    while ended < count {
        interrupt::check()?;
        while sent < count.min(ended + IN_FLIGHT) {
            request(&mut output, sent);
            sent += 1;
        }
        if socket.buffer().is_empty() {
            socket.get_mut().write_all(&std::mem::take(&mut output))?;
        }
        match read_frame(&mut socket)? {
            (DATA, _, payload) if !payload.is_empty() => answered += 1,
            (HEADERS, flags, _) if flags & END_STREAM != 0 => ended += 1,
            (SETTINGS, 0, _) => frame(&mut output, SETTINGS, ACKNOWLEDGED, 0, &[]),
            (PING, 0, payload) => frame(&mut output, PING, ACKNOWLEDGED, 0, &payload),
            (RESET | GO_AWAY, ..) => return Err("etcd has refused a request".into()),
            _ => {}
        }
    }
    if answered == count { Ok(()) } else { Err(format!("etcd has done {answered} of {count} writes").into()) }
}

/// The type, the flags and the payload of the next frame, which has less than 16 MiB.
fn read_frame(input: &mut impl Read) -> io::Result<(u8, u8, Vec<u8>)> {
    let mut head = [0; 9];
    input.read_exact(&mut head)?;
    let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
    input.read_exact(&mut payload)?;
    Ok((head[3], head[4], payload))
}
