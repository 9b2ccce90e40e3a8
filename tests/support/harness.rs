//! A node under test, in this process or in its own, and clients that speak RESP and the native protocol as bytes.
//!
//! Invariant: nothing here waits without a deadline, so a node that hangs is a failed test. The clients share no
//! code with the node's RESP; native frames are written and read by the library, whose bytes golden tests pin.
//! Nothing is judged here: the tests do that.

use std::fmt::Debug;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use annulus::config::{Config, WorkerCount};
use annulus::message::{Envelope, Request, RequestId};
use annulus::protocol::FrameLimits;
use annulus::protocol::client::encode_request;
use annulus::protocol::frame::{Split, split_frame};
use annulus::protocol::preamble::{Greeting, PREAMBLE_BYTES, Preamble, decode_greeting, encode_preamble};
use annulus::server::RunningNode;
use annulus_testbed::ServerProcess;

pub use crate::waiting::{DEADLINE, wait_until};

/// A node in this process: two workers, a port of the kernel's choice, and what `change` does to the defaults.
pub fn node(change: impl FnOnce(&mut Config)) -> RunningNode {
    let mut config = Config {
        listen: "127.0.0.1:0".parse().expect("an address"),
        workers: WorkerCount::new(2).expect("in bounds"),
        ..Config::default()
    };
    change(&mut config);
    RunningNode::start(&config).expect("the node starts")
}

/// The path of a program of this workspace, in the nearest folder above the running test that has it.
///
/// `cargo test` builds all programs first, but `cargo test --test NAME` only those of the test's package.
pub fn program(name: &str) -> PathBuf {
    let test = std::env::current_exe().expect("it runs");
    let program = test.ancestors().skip(2).map(|folder| folder.join(name)).find(|path| path.is_file());
    program.unwrap_or_else(|| panic!("the program {name} is missing: cargo test --no-run builds it"))
}

/// Sends a process a signal; one that pauses it takes its time, and is waited for.
pub fn kill(pid: u32, signal: rustix::process::Signal) {
    let process = rustix::process::Pid::from_raw(pid as i32).expect("a pid");
    rustix::process::kill_process(process, signal).expect("it runs");
    if signal == rustix::process::Signal::STOP {
        wait_until("it is paused", || threads(pid).iter().all(|thread| thread.state == 'T'));
    }
}

/// What the kernel says about a process.
pub fn inspect(pid: u32) -> procfs::process::Process {
    procfs::process::Process::new(pid.cast_signed()).expect("it runs")
}

/// The process that traces another, if one does.
fn tracer(pid: u32) -> Option<rustix::process::Pid> {
    let status = procfs::process::Process::new(pid.cast_signed()).ok()?.status().ok()?;
    rustix::process::Pid::from_raw(status.tracerpid)
}

/// The state of each thread of a process.
pub fn threads(pid: u32) -> Vec<procfs::process::Stat> {
    inspect(pid).tasks().expect("it runs").flatten().flat_map(|task| task.stat()).collect()
}

/// Waits until `count` exceeds `goal`. Each tenth of the way has its own deadline, because a busy machine is only slow.
pub fn wait_for_count(what: &str, goal: u64, mut count: impl FnMut() -> u64) {
    (1..=10).for_each(|tenth| wait_until(what, || count() > goal * tenth / 10));
}

/// Tells the threads of a test to stop, also when the test fails. Otherwise their scope would wait for ever.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A RESP reply.
#[derive(Clone, PartialEq, Eq)]
pub enum Reply {
    Simple(String),
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Null,
    List(Vec<Self>),
}

impl Debug for Reply {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Simple(text) => write!(out, "+{text}"),
            Self::Error(text) => write!(out, "-{text}"),
            Self::Integer(number) => write!(out, ":{number}"),
            Self::Bulk(bytes) if bytes.len() > 200 => write!(out, "{} bytes", bytes.len()),
            Self::Bulk(bytes) => write!(out, "\"{}\"", bytes.escape_ascii()),
            Self::Null => out.write_str("null"),
            Self::List(items) => items.fmt(out),
        }
    }
}

impl Reply {
    pub fn bulk(bytes: impl AsRef<[u8]>) -> Self {
        Self::Bulk(bytes.as_ref().to_vec())
    }

    pub fn ok() -> Self {
        Self::Simple("OK".into())
    }

    /// The text of an error; anything else fails the test.
    #[track_caller]
    pub fn error(self) -> String {
        match self {
            Self::Error(text) => text,
            other => panic!("no error: {other:?}"),
        }
    }

    /// The text of a bulk string; anything else fails the test.
    #[track_caller]
    pub fn text(self) -> String {
        let Self::Bulk(bytes) = self else { panic!("no text: {self:?}") };
        String::from_utf8(bytes).expect("it is UTF-8")
    }

    /// The items of a list; anything else fails the test.
    #[track_caller]
    pub fn items(self) -> Vec<Self> {
        let Self::List(items) = self else { panic!("no list: {self:?}") };
        items
    }

    /// An integer; anything else fails the test.
    #[track_caller]
    pub fn number(self) -> i64 {
        let Self::Integer(number) = self else { panic!("no number: {self:?}") };
        number
    }

    /// Takes the first reply from `received`, to which `fill` adds bytes while some are missing.
    pub fn take(received: &mut Vec<u8>, fill: &mut Fill<'_>) -> io::Result<Self> {
        let mut taken = 0;
        Self::parse(received, &mut taken, fill).inspect(|_| _ = received.drain(..taken))
    }

    /// Parses the reply that begins `at`, and moves `at` behind it. No element is parsed twice, however it arrives.
    fn parse(bytes: &mut Vec<u8>, at: &mut usize, fill: &mut Fill<'_>) -> io::Result<Self> {
        let line_end = loop {
            match bytes[*at..].windows(2).position(|pair| pair == b"\r\n") {
                Some(length) => break *at + length,
                None => fill(bytes)?,
            }
        };
        let (kind, line) = (bytes[*at], str::from_utf8(&bytes[*at + 1..line_end]).expect("lines are text"));
        *at = line_end + 2;
        Ok(match (kind, line.parse::<i64>()) {
            (b'+', _) => Self::Simple(line.into()),
            (b'-', _) => Self::Error(line.into()),
            (b':', Ok(number)) => Self::Integer(number),
            (b'$' | b'*', Ok(-1)) | (b'_', _) => Self::Null,
            (b'$' | b'=', Ok(length @ 0..)) => {
                *at += length as usize + 2;
                while bytes.len() < *at {
                    fill(bytes)?;
                }
                let body = bytes[line_end + 2..*at].strip_suffix(b"\r\n").expect("a string ends with CR LF");
                Self::bulk(if kind == b'=' { &body["txt:".len()..] } else { body })
            }
            (b'*' | b'~' | b'>' | b'%', Ok(count)) => {
                let count = if kind == b'%' { 2 * count } else { count };
                Self::List((0..count).map(|_| Self::parse(bytes, at, fill)).collect::<Result<_, _>>()?)
            }
            _ => panic!("no reply begins with {}{line}", char::from(kind)),
        })
    }
}

/// Adds further bytes of a connection to those that were received.
type Fill<'a> = dyn FnMut(&mut Vec<u8>) -> io::Result<()> + 'a;

/// Reads once, and appends to `received`. The end of the stream is an error.
pub fn read_more(stream: &mut dyn Read, received: &mut Vec<u8>) -> io::Result<()> {
    let mut chunk = [0; 64 << 10];
    match stream.read(&mut chunk)? {
        0 => Err(ErrorKind::UnexpectedEof.into()),
        count => received.write_all(&chunk[..count]),
    }
}

/// Sends a command whose words are separated by single spaces, and returns its reply.
#[track_caller]
pub fn call(client: &mut Client, line: &str) -> Reply {
    client.call(&line.split(' ').collect::<Vec<_>>())
}

/// The bytes of a RESP request.
pub fn request<A: AsRef<[u8]>>(arguments: &[A]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", arguments.len()).into_bytes();
    for argument in arguments {
        let argument = argument.as_ref();
        bytes.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
        bytes.extend_from_slice(argument);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// A socket, and what was read from it and not yet taken.
pub struct Client {
    pub stream: TcpStream,
    buffer: Vec<u8>,
    taken: usize,
}

impl Client {
    pub fn connect(address: SocketAddr) -> Self {
        Self::over(TcpStream::connect(address).expect("the node accepts"))
    }

    /// The same, or `None` if the node does not accept.
    pub fn try_connect(address: SocketAddr) -> Option<Self> {
        TcpStream::connect(address).ok().map(Self::over)
    }

    /// A client with small buffers in the kernel, whose slowness the node feels soon.
    pub fn narrow(address: SocketAddr) -> Self {
        let socket = socket2::Socket::new(socket2::Domain::for_address(address), socket2::Type::STREAM, None)
            .expect("a socket");
        socket.set_recv_buffer_size(16 << 10).expect("a small buffer");
        socket.connect(&address.into()).expect("the node accepts");
        Self::over(socket.into())
    }

    /// A client of a Unix socket.
    pub fn unix(path: impl AsRef<Path>) -> Self {
        let socket = std::os::unix::net::UnixStream::connect(path).expect("the node accepts");
        Self::with_deadlines(std::os::fd::OwnedFd::from(socket).into())
    }

    fn over(stream: TcpStream) -> Self {
        stream.set_nodelay(true).expect("no delay");
        Self::with_deadlines(stream)
    }

    fn with_deadlines(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(DEADLINE)).expect("a timeout");
        stream.set_write_timeout(Some(DEADLINE)).expect("a timeout");
        Self { stream, buffer: Vec::new(), taken: 0 }
    }

    #[track_caller]
    pub fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("the node takes what is sent");
    }

    /// Sends, as a client does that does not care if it is cut off.
    pub fn try_send(&mut self, bytes: &[u8]) -> bool {
        self.stream.write_all(bytes).is_ok()
    }

    /// Sends no more.
    pub fn finish(&mut self) {
        self.stream.shutdown(Shutdown::Write).expect("the socket is open");
    }

    /// Reads once; `false` at the end, however it came.
    #[track_caller]
    fn fill(&mut self) -> bool {
        self.forget_taken();
        unless_ended(read_more(&mut self.stream, &mut self.buffer)).is_some()
    }

    fn forget_taken(&mut self) {
        if self.taken > 1 << 20 {
            self.buffer.drain(..std::mem::take(&mut self.taken));
        }
    }

    /// The next `count` bytes.
    #[track_caller]
    pub fn bytes(&mut self, count: usize) -> Vec<u8> {
        while self.buffer.len() - self.taken < count {
            assert!(self.fill(), "the connection ended within {count} bytes");
        }
        self.taken += count;
        self.buffer[self.taken - count..self.taken].to_vec()
    }

    /// The next reply; `None` at the end of the connection, which must come between replies.
    #[track_caller]
    pub fn next_reply(&mut self) -> Option<Reply> {
        self.forget_taken();
        let (start, mut fill) = (self.taken, |bytes: &mut Vec<u8>| read_more(&mut self.stream, bytes));
        let reply = unless_ended(Reply::parse(&mut self.buffer, &mut self.taken, &mut fill));
        let came = self.buffer.len() - start;
        assert!(reply.is_some() || came == 0, "cut off in a reply of which {came} bytes came");
        reply
    }

    #[track_caller]
    pub fn reply(&mut self) -> Reply {
        self.next_reply().expect("a reply before the connection ends")
    }

    #[track_caller]
    pub fn call<A: AsRef<[u8]>>(&mut self, arguments: &[A]) -> Reply {
        self.send(&request(arguments));
        self.reply()
    }

    /// Sets keys in pipelines of `depth` commands, each of which must succeed. `rest` is the value and any options.
    pub fn set_all(&mut self, keys: impl Iterator<Item = String>, rest: &[&str], depth: usize) {
        for keys in keys.collect::<Vec<_>>().chunks(depth) {
            let sets: Vec<_> = keys.iter().map(|key| request(&[&["SET", key], rest].concat())).collect();
            self.send(&sets.concat());
            keys.iter().for_each(|_| assert_eq!(self.reply(), Reply::ok()));
        }
    }

    /// Reads to the end of the connection; fails if it does not end.
    #[track_caller]
    pub fn rest(&mut self) -> Vec<u8> {
        while self.fill() {}
        let rest = self.buffer.split_off(self.taken);
        self.buffer.clear();
        self.taken = 0;
        rest
    }

    /// A number that INFO tells.
    #[track_caller]
    pub fn info(&mut self, field: &str) -> u64 {
        let value = self.info_text(field);
        value.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("INFO has no number {field}"))
    }

    /// What INFO tells of something, if it does, and if the connection lasts until then.
    #[track_caller]
    pub fn info_text(&mut self, field: &str) -> Option<String> {
        self.try_send(&request(&["INFO", "everything"]));
        let text = self.next_reply()?.text();
        let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        value.map(ToString::to_string)
    }

    /// A connection of the native protocol, opened and greeted.
    pub fn native(address: SocketAddr) -> Self {
        let mut client = Self::connect(address);
        client.send(&encode_preamble(Preamble::default()));
        assert_eq!(client.greeting(), Greeting::Welcome { authentication_required: false });
        client
    }

    #[track_caller]
    pub fn greeting(&mut self) -> Greeting {
        let bytes = self.bytes(PREAMBLE_BYTES);
        decode_greeting(*bytes.first_chunk().expect("so many were read")).expect("a greeting")
    }

    /// The next native frame, its length included.
    #[track_caller]
    pub fn frame(&mut self) -> Vec<u8> {
        let limits = FrameLimits { frame_bytes_max: u32::MAX, ..FrameLimits::default() };
        loop {
            match split_frame(&self.buffer[self.taken..], &limits).expect("a frame") {
                Split::Frame(frame) => return self.bytes(frame.bytes_total()),
                Split::Incomplete { .. } => assert!(self.fill(), "the connection ended within a frame"),
            }
        }
    }
}

/// What was read, or `None` at the end of the connection. Any other error fails the test.
#[track_caller]
fn unless_ended<T>(read: io::Result<T>) -> Option<T> {
    let endings = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
    match read {
        Err(error) if !endings.contains(&error.kind()) => panic!("no answer: {error}"),
        read => read.ok(),
    }
}

/// The bytes of a native request.
pub fn frame(id: u32, request: Request<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_request(&Envelope { id: RequestId(id), level: None, request, durable: false }, &mut bytes);
    bytes
}

/// A client that is not to be harmed by others gets its answers.
#[track_caller]
pub fn assert_serves(address: SocketAddr) {
    let mut client = Client::connect(address);
    assert_eq!(client.call(&["SET", "healthy", "yes"]), Reply::ok());
    assert_eq!(client.call(&["GET", "healthy"]), Reply::bulk("yes"));
}

/// The settings of a node under test, unless its `arguments` name others. It saves nothing, so that no test waits for a
/// disk that it does not examine, and it creates the ring that has the weakest order and the most replies.
fn settings_of_tests(arguments: &[&str]) -> Vec<(&'static str, &'static str)> {
    let has = |word| arguments.contains(&word);
    let mut settings = vec![("ANNULUS_DURABILITY", "none")];
    if has("--id") && !has("mirror") && (!has("--join") || has("--bootstrap-expect")) {
        settings.extend([
            ("ANNULUS_LAYOUT", "ring"),
            ("ANNULUS_DEFAULT_LEVEL", "quorum"),
            ("ANNULUS_REDIS_MODE", "cluster"),
        ]);
    }
    settings
}

/// A node in a process of its own, killed if the test does not end it.
pub struct Process {
    pub child: ServerProcess,
    pub address: SocketAddr,
}

impl Process {
    pub fn start(arguments: &[&str]) -> Self {
        Self::start_logging(arguments, Stdio::null())
    }

    /// The same, with its log going to `log`.
    pub fn start_logging(arguments: &[&str], log: Stdio) -> Self {
        Self::spawn(Self::command(arguments).stderr(log))
    }

    /// The command that starts a node with these options.
    pub fn command(arguments: &[&str]) -> Command {
        Self::command_of(&program("annulus"), arguments)
    }

    /// The same with another program, such as that of another release.
    pub fn command_of(program: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.arg("node");
        if !arguments.contains(&"--listen") {
            command.args(["--listen", "127.0.0.1:0"]);
        }
        if !arguments.contains(&"--workers") {
            command.args(["--workers", "2"]);
        }
        command.args(arguments).envs(settings_of_tests(arguments));
        command
    }

    /// Starts a command without waiting for a node to listen, so the address is not known.
    pub fn launch(command: &mut Command) -> Self {
        Self { child: ServerProcess::spawn(command).expect("it starts"), address: ([127, 0, 0, 1], 0).into() }
    }

    /// Starts a command that ends up as a node.
    pub fn spawn(command: &mut Command) -> Self {
        let mut child = ServerProcess::spawn(command.stdout(Stdio::piped())).expect("the binary starts");
        let mut line = String::new();
        let output = child.stdout.take().expect("it was piped");
        BufReader::new(output).read_line(&mut line).expect("its output can be read");
        let address = line.trim().strip_prefix("listening on ").expect("it says where it listens");
        let address = address.parse().expect("an address");
        Self { child, address }
    }

    pub fn signal(&self, signal: rustix::process::Signal) {
        kill(self.child.id(), signal);
    }

    /// Sends a signal, and waits for the end; returns the exit code.
    pub fn end(&mut self, signal: rustix::process::Signal) -> Option<i32> {
        self.signal(signal);
        self.exit().0
    }

    /// The processor time so far, in hundredths of a second.
    pub fn cpu_ticks(&self) -> u64 {
        let stat = inspect(self.child.id()).stat().expect("it runs");
        stat.utime + stat.stime
    }

    /// Lowers the limit of open files, as if the rest were taken by something else: at its start a node fits its
    /// connections to the limit.
    pub fn limit_open_files(&self, files: u64) {
        let pid = rustix::process::Pid::from_raw(self.child.id().cast_signed());
        let limit = rustix::process::Rlimit { current: Some(files), maximum: Some(files) };
        rustix::process::prlimit(pid, rustix::process::Resource::Nofile, limit).expect("it runs");
    }

    /// Open files of the process.
    pub fn descriptors(&self) -> usize {
        inspect(self.child.id()).fd().expect("it runs").count()
    }

    /// Resident memory in bytes.
    pub fn resident_bytes(&self) -> usize {
        (self.status().vmrss.expect("it has memory") << 10) as usize
    }

    /// The greatest resident memory so far, in bytes.
    pub fn peak_resident_bytes(&self) -> usize {
        (self.status().vmhwm.expect("it has memory") << 10) as usize
    }

    /// What the kernel says about its state and its memory.
    pub fn status(&self) -> procfs::process::Status {
        inspect(self.child.id()).status().expect("it runs")
    }

    /// A field of its file `smaps_rollup`, in bytes.
    pub fn mapped_bytes(&self, field: &str) -> u64 {
        let rollup = inspect(self.child.id()).smaps_rollup().expect("it runs").memory_map_rollup;
        rollup.iter().map(|map| map.extension.map[field]).sum()
    }

    /// Waits for the end; returns the exit code and how long it took.
    pub fn exit(&mut self) -> (Option<i32>, Duration) {
        let started = Instant::now();
        let status = self.child.exit_within(DEADLINE).expect("the process ends in time");
        (status.code(), started.elapsed())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // A strace that holds a call back would hold back the end too.
        if let Some(tracer) = tracer(self.child.id()) {
            let _ = rustix::process::kill_process(tracer, rustix::process::Signal::KILL);
        }
    }
}
