//! The `annulus` program: runs a command, or a node until SIGTERM or SIGINT.
//!
//! Exit codes: see [`cli`](super). A node exits with 0 after a clean stop, 2 if its configuration is wrong, so
//! that starting it again cannot help, and 1 if it could not start or continue for another reason.

use std::error::Error;
use std::ffi::OsString;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixDatagram;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use clap::{CommandFactory, FromArgMatches};
use parking_lot::Mutex;
use sd_notify::NotifyState;
use signal_hook::consts::{SIGALRM, SIGCONT, SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::{Handle, Signals};

use super::options::renewal::Renewal;
use super::{Cli, CliError, Command, Configuration, log, wants_json};
use annulus_client::arguments::values::with_home_in_paths;
use annulus_core::config::HugePages;
use annulus_core::panics::abort_on_panic;
use annulus_machine::clock::pause;
use annulus_machine::process::CONTINUED;
use annulus_machine::shortage::outlast;
use annulus_protocol::message::topology::Denial;
use annulus_protocol::node::Config;
use annulus_reactor::config::other_descriptors;
use annulus_server::{
    BeginError, OldValues, RunningNode, StartError, Stopper, raise_open_files_for, set_log_level,
};

/// Interval at which the files with secrets and certificates are read, to notice their renewal.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    abort_on_panic();
    let matches = with_home_in_paths(Cli::command()).try_get_matches();
    let arguments = matches.and_then(|matches| Cli::from_arg_matches(&matches)).unwrap_or_else(|error| {
        if error.use_stderr() && wants_json(std::env::args_os().skip(1)) {
            let failure = CliError::Usage(error.to_string());
            failure.report();
            std::process::exit(failure.code().into());
        }
        error.exit()
    });
    match arguments.command.run() {
        Some(Ok(code)) => return code,
        Some(Err(failure)) => {
            failure.report();
            return failure.code().into();
        }
        None => {}
    }
    let Command::Node(node) = &arguments.command else { return ExitCode::SUCCESS };
    let mut configuration = node.configuration();
    let mut renewal = Renewal::new(&configuration.options);
    let mut config = match configuration.config() {
        Ok(config) => config,
        Err(problems) => {
            let errors = problems.iter().filter(|problem| problem.is_error).map(ToString::to_string);
            let failure = CliError::Usage(errors.collect::<Vec<_>>().join("\nerror: "));
            failure.report();
            return failure.code().into();
        }
    };
    let Configuration { options, problems, .. } = configuration;
    set_log_level(options.log_level());
    if let Err(error) = log::begin(options.log_format()) {
        CliError::NotDone(format!("cannot start the thread that writes the log: {error}")).report();
        return ExitCode::FAILURE;
    }
    problems.iter().for_each(|problem| tracing::warn!("{problem}"));
    renewal.begin(&config);
    if config.huge_pages != HugePages::Always
        && let Err(error) = rustix::thread::disable_transparent_huge_pages(true)
    {
        tracing::debug!(%error, "the kernel keeps its setting of huge pages");
    }
    let code = match run(&mut config, renewal, node.stops_at_eof()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error}");
            if is_permanent(&*error) {
                CliError::Usage(String::new()).code().into()
            } else {
                ExitCode::FAILURE
            }
        }
    };
    log::drain();
    code
}

/// Whether a node has ended for a reason that only an operator can remove. Some are found only when the node runs.
fn is_permanent(error: &(dyn Error + 'static)) -> bool {
    let of_thread = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    error.downcast_ref().is_some_and(StartError::is_permanent)
        || of_thread.is_some_and(|error| {
            error.is::<Denial>()
                || error.is::<OldValues>()
                || error.downcast_ref().is_some_and(BeginError::is_permanent)
        })
}

/// Signals that are ignored: other servers use them, and by default they would end this process.
const IGNORED: [i32; 3] = [SIGUSR1, SIGUSR2, SIGALRM];

fn run(config: &mut Config, renewal: Renewal, stops_at_eof: bool) -> Result<(), Box<dyn Error>> {
    fit_descriptors(config);
    if let Some(path) = std::env::var_os("NOTIFY_SOCKET") {
        let _ = SYSTEMD.set((UnixDatagram::unbound()?, path));
    }
    // Before any thread of the node starts, so that no signal is missed.
    let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP].iter().chain(&IGNORED))?;
    signal_hook::flag::register(SIGCONT, Arc::clone(&CONTINUED))?;
    let (early_signals, early_thread) = exit_at_signal()?;
    let started = stops_at_eof.then(stop_at_eof).transpose()?;
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        pid = std::process::id(),
        workers = config.workers.get(),
        memory_max = config.store.memory_bytes_max,
        value_max = config.limits.value_bytes_max,
        connections_max = config.limits.connections_max,
        "starting"
    );
    let renewal = watch_files(renewal)?;
    let node = RunningNode::start(config)?;
    renewal.lock().begin_serving(&node);
    // If the thread has ended, so does the process.
    let _ = started.as_ref().map(|started| started.send(node.stopper()));
    early_signals.close();
    drop((early_signals, early_thread.join()));
    announce(node.address());
    tracing::info!(
        "serving RESP and the native protocol with {} workers; try: redis-cli -p {}",
        config.workers.get(),
        node.address().port()
    );
    let is_ready = Arc::new(AtomicBool::new(false));
    let stopper = node.stopper();
    let was_ready = Arc::clone(&is_ready);
    std::thread::Builder::new().name("signals".into()).spawn(move || {
        for signal in signals.forever() {
            if signal == SIGHUP && !was_ready.load(Ordering::SeqCst) {
                // The end of a reload would be taken for the end of the start.
                renewal.lock().reload();
                continue;
            }
            if signal == SIGHUP {
                notify(
                    &[&[NotifyState::Reloading], &*Vec::from_iter(NotifyState::monotonic_usec_now())]
                        .concat(),
                );
                renewal.lock().reload();
                notify(&[NotifyState::Ready]);
                continue;
            }
            if IGNORED.contains(&signal) {
                tracing::info!(
                    "ignored signal {signal}: SIGTERM stops the node, CONFIG SET changes its settings"
                );
                continue;
            }
            tracing::info!("signal {signal}: answering what was read, then stopping");
            notify(&[NotifyState::Stopping]);
            stopper.stop_when_free();
        }
    })?;
    if node.wait_until_ready() {
        is_ready.store(true, Ordering::SeqCst);
        notify(&[NotifyState::Ready]);
    }
    if let Some(period) = sd_notify::watchdog_enabled() {
        let watch = || node.watch(period / 3, || notify(&[NotifyState::Watchdog]));
        outlast("start the watchdog", || false, watch)?;
    }
    node.wait()?;
    Ok(())
}

/// Starts a thread that ends the process at SIGTERM or SIGINT, until the handle is closed. A node that starts may be
/// waiting to join a cluster.
fn exit_at_signal() -> io::Result<(Handle, JoinHandle<()>)> {
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let handle = signals.handle();
    let thread = std::thread::Builder::new().name("signals".into()).spawn(move || {
        if signals.forever().next().is_some() {
            log::drain();
            // A node that has begun to serve meanwhile gets the signal too, and stops in order.
            if !signals.is_closed() {
                std::process::exit(0);
            }
        }
    })?;
    Ok((handle, thread))
}

/// Writes the only line on standard output. Scripts read the port from it, and then the other addresses from the log.
fn announce(address: SocketAddr) {
    log::drain();
    report_to_reader(move || {
        if let Err(error) = writeln!(io::stdout(), "listening on {address}") {
            tracing::warn!("cannot say on standard output where this node listens: {error}");
        }
    });
}

/// Writes to another program on a thread of its own, and waits for that only for a while: the program may not read.
fn report_to_reader(write: impl FnOnce() + Clone + Send + 'static) {
    /// Further messages are left out while so many threads wait.
    const WAITING_MAX: usize = 16;
    static WAITING: AtomicUsize = AtomicUsize::new(0);
    if WAITING.load(Ordering::Relaxed) >= WAITING_MAX {
        return;
    }
    let (done, is_done) = mpsc::channel::<()>();
    let write_here = write.clone();
    let spawned = std::thread::Builder::new().name("report".into()).spawn(move || {
        WAITING.fetch_add(1, Ordering::Relaxed);
        write();
        WAITING.fetch_sub(1, Ordering::Relaxed);
        drop(done);
    });
    match spawned {
        Ok(_) => _ = is_done.recv_timeout(log::READER_TIME_MAX),
        // systemd ends a node from which it does not hear.
        Err(_) => write_here(),
    }
}

/// Starts the thread that stops the node when standard input ends; returns where it expects the node's stopper.
fn stop_at_eof() -> io::Result<Sender<Stopper>> {
    let (started, node_started) = mpsc::channel::<Stopper>();
    std::thread::Builder::new().name("standard input".into()).spawn(move || {
        // No input is expected, so an error counts as the end too.
        let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        tracing::info!("standard input has ended: answering what was read, then stopping");
        match node_started.try_recv() {
            Ok(stopper) => stopper.stop(),
            // The node does not run yet.
            Err(_) => {
                log::drain();
                std::process::exit(0)
            }
        }
    })?;
    Ok(started)
}

/// A socket for messages to systemd, and their address. It stays open, so no lack of descriptors silences the node.
static SYSTEMD: OnceLock<(UnixDatagram, OsString)> = OnceLock::new();

/// Tells systemd the state of this service, if it started this process.
fn notify(state: &[NotifyState<'static>]) {
    let Some((socket, path)) = SYSTEMD.get() else { return };
    let state = state.to_vec();
    report_to_reader(move || {
        let message = Vec::from_iter(state.iter().map(ToString::to_string)).join("\n") + "\n";
        if let Err(error) = socket.send_to(message.as_bytes(), path) {
            tracing::warn!("cannot send {state:?} to $NOTIFY_SOCKET: {error}");
        }
    });
}

/// Starts the thread that notices renewed files, if the node has any.
fn watch_files(renewal: Renewal) -> io::Result<Arc<Mutex<Renewal>>> {
    let has_files = renewal.has_files();
    let renewal = Arc::new(Mutex::new(renewal));
    let watched = Arc::clone(&renewal);
    if has_files {
        std::thread::Builder::new().name("renewal".into()).spawn(move || {
            loop {
                pause(RENEWAL_INTERVAL);
                watched.lock().poll();
            }
        })?;
    }
    Ok(renewal)
}

/// Raises the soft limit of open files as far as the hard limit allows, and reduces the maximum number of
/// connections to what fits.
fn fit_descriptors(config: &mut Config) {
    let others = other_descriptors(config.workers.get(), config.cluster.is_some());
    let limits = &mut config.limits;
    let fitting = raise_open_files_for(limits.connections_max, others);
    if fitting < limits.connections_max {
        tracing::warn!(
            "lowered --connections-max from {} to {fitting}, for which the limit of open files suffices: raise that \
             with `ulimit -n`",
            limits.connections_max
        );
        limits.connections_max = fitting;
    }
}
