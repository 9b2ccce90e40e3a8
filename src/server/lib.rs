//! A node: starts its listeners and threads, and ties the crates of its parts together.
//!
//! Invariant: the caller that starts a node can stop it, and a stopping node answers the requests that it has read. If
//! a worker fails, the whole node stops.
//!
//! ```text
//! clients --> worker 0..N-1   a mio loop each, on one port (SO_REUSEPORT); each connection has one
//!                |  mailboxes: lock-free queues with one coalesced wake-up
//!                +-- connections handed to another worker, queries that need data from every worker
//! ```

pub mod config;
mod embedded;
mod http;
mod latency;
mod listeners;
mod preflight;
mod sentinel;
mod start_error;
mod users;
mod watchdog;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use annulus_cluster::topology::Leadership;
use annulus_control::waiting::ClientPorts;
use annulus_control::{Beginning, Control, FinalBound, Ports};
use annulus_core::config::{Durability, HugePages, Password, StoreConfig};
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::types::{ProcessId, Timestamp, WriterId};
use annulus_execute::worker_context::WorkerContext;
use annulus_machine::clock::Clock;
use annulus_machine::huge_pages::{self, Clients};
use annulus_machine::latency::pinning;
use annulus_machine::latency::polling::Polling;
use annulus_machine::purge;
use annulus_machine::sockets::{Poll, TcpListener, Waker};
use annulus_machine::threads::{self, JoinHandle};
use annulus_mirror::Mirroring;
use annulus_protocol::codec::handshake::{Handshake, Purpose};
use annulus_protocol::config::CoordinatorConfig;
use annulus_protocol::message::consensus::VoterSet;
use annulus_protocol::message::settings::of_node::NodeSettings;
use annulus_protocol::node::{ClusterConfig, Config, HttpTokens, Limits};
use annulus_protocol::tls::CurrentIdentity;
use annulus_reactor::acceptor::Listener;
use annulus_reactor::config::MAILBOX_MESSAGES;
use annulus_reactor::event_loop::WAKER;
use annulus_reactor::net::account::LinkBuffers;
use annulus_ring::RingWorker;
use annulus_shared::Shared;
use annulus_shared::background::BackgroundBudget;
use annulus_shared::cluster::{ClusterHandle, ClusterSnapshot};
use annulus_shared::freeing::Freeing;
use annulus_shared::messages::ToWorker;
use annulus_shared::mirror::MirrorHandle;
use annulus_shared::offload::Helpers;
use annulus_shared::saving::Saving;
use annulus_shared::session::proxied::first_id;
use annulus_shared::users::registry::UserRegistry;
use annulus_store::Store;
use annulus_store::defragmentation::PassPlanner;
use annulus_worker::state::layout::Layout;
use annulus_worker::turn::Worker;
use http::HttpPort;
use listeners::{among_workers, listen, listen_for_clients, listen_for_http, listen_for_sentinel};
use sentinel::SentinelPort;
use users::file::UserFile;
use users::thread::UserThread;

pub use annulus_control::{BeginError, MetadataFileError, NewClusterError, force_new_cluster};
pub use annulus_control::{OldValues, read_metadata};
pub use annulus_disk::{Directory, PastState, PastValues, ValuesError, adopt_values, read_values};
pub use annulus_machine::log_level::{log_level, set_log_level};
pub use annulus_machine::process::raise_open_files_for;
#[cfg(all(feature = "simulation", debug_assertions))]
pub use annulus_machine::simulated;
pub use annulus_reactor::net::listener::try_address;
#[doc(hidden)]
pub use annulus_reactor::net::mailbox::Mailbox;
#[doc(hidden)]
pub use annulus_reactor::net::sync as mailbox_parts;
pub use annulus_reactor::net::unix::try_path;
pub use annulus_worker::admin::is_tuning;
pub use embedded::{EmbeddedNode, NodeBuilder};
pub use preflight::check_directory;
pub use start_error::StartError;
pub use users::file::{UserFileError, read_users};

/// Capacity of the control thread's mailbox.
const CONTROL_MAILBOX_MESSAGES: usize = 4096;

/// Interval at which a node that starts looks whether it is ready.
const READY_PAUSE: Duration = Duration::from_millis(10);

/// A running node.
pub struct RunningNode {
    shared: Arc<Shared>,
    tls_address: Option<SocketAddr>,
    http: Option<HttpPort>,
    sentinel: Option<SentinelPort>,
    /// The workers, and the thread of the users.
    threads: Vec<JoinHandle<io::Result<()>>>,
    control: Option<JoinHandle<io::Result<Option<FinalBound>>>>,
    /// The member of a mirror, and its threads. They end after the workers, whose last replies wait for them.
    mirror: Option<Arc<Mirroring>>,
    mirror_threads: Vec<JoinHandle<io::Result<()>>>,
    /// The thread that saves changes. It ends after the others.
    files: Option<JoinHandle<io::Result<()>>>,
}

impl RunningNode {
    /// Starts a node.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(config: &Config) -> Result<Self, StartError> {
        let count = config.workers.get();
        let (clients, address, tls_address) = listen_for_clients(config)?;
        let http = listen_for_http(config, &clients)?;
        let sentinel = listen_for_sentinel(config, address, tls_address)?;
        let (membership, mut peer_listeners) = meet(config, address, &clients)?;
        let cluster = membership.as_ref().map(|(cluster, _)| Arc::clone(cluster));
        sentinel.iter().zip(&cluster).for_each(|(port, cluster)| port.serve_cluster(cluster));
        let unadvertised = tls_address.filter(|_| advertises_plain_port(config, address));
        unadvertised.iter().zip(&cluster).for_each(|(port, cluster)| cluster.tls_ports.set_own(*port));
        let polls = (0..count).map(|_| Poll::new()).collect::<io::Result<Vec<_>>>()?;
        let mailbox = |poll: &Poll| {
            Waker::new(poll.registry(), WAKER).map(|waker| Mailbox::new(MAILBOX_MESSAGES, waker))
        };
        let mailboxes = polls.iter().map(mailbox).collect::<io::Result<Box<[_]>>>()?;
        let (file, users) = users(config, membership.as_ref())?;
        let (mirror_poll, mirror) = mirror_of(cluster.as_deref(), count)?.unzip();
        let shared = Arc::new(share(config, address, membership.as_ref(), mirror, mailboxes, users));
        sentinel.iter().for_each(|port| port.watch_workers(&shared.turns));
        let agreed = shared.cluster.as_ref().map(|it| it.snapshot().topology.settings.notify_keyspace_events);
        shared.set_notifications(agreed.unwrap_or(config.notify_keyspace_events));
        let time = Clock::start();
        let threads = Vec::with_capacity(count + 1);
        let mut node = Self {
            shared,
            tls_address,
            http,
            sentinel,
            threads,
            control: None,
            mirror: None,
            mirror_threads: Vec::new(),
            files: None,
        };
        node.http.iter().for_each(|http| http.serve_node(Arc::clone(&node.shared), time));
        let has_replicas = membership.as_ref().is_some_and(|(_, beginning)| beginning.has_replicas());
        node.use_huge_pages(config, time)?;
        node.load_values(config, has_replicas, time, &clients)?;
        latency::begin(config, &node.shared)?;
        let users = UserThread::new(Arc::clone(&node.shared), time, file);
        node.spawn("users", move || users.run())?;
        node.manage_memory(config)?;
        if let Some(poll) = mirror_poll {
            node.begin_mirror(config, time, poll, std::mem::take(&mut peer_listeners))?;
        }
        for (index, (poll, ports)) in polls.into_iter().zip(among_workers(clients)).enumerate() {
            node.begin_worker(config, time, index, poll, ports, peer_listeners.pop())?;
        }
        if let Some((cluster, beginning)) = membership {
            let control = Control::new(beginning, cluster, Arc::clone(&node.shared), time);
            node.control = Some(node.thread("control", move || control.run())?);
        } else {
            let shared = Arc::clone(&node.shared);
            node.spawn("turns", move || {
                annulus_shared::statistics::turn_observer::TurnObserver::default().run(&shared, time);
                Ok(())
            })?;
        }
        Ok(node)
    }

    /// Loads the values that were saved, and begins to save changes, if the node does.
    fn load_values(
        &mut self,
        config: &Config,
        has_replicas: bool,
        time: Clock,
        clients: &ClientPorts,
    ) -> Result<(), StartError> {
        if self.shared.has_all_keys() {
            self.shared.store.journal().set_writers_wait();
        }
        let durability = self.shared.saving.wanted();
        let Some(directory) = data_dir(config).cloned() else {
            tracing::info!("this node is temporary: it has no directory, so its keys and users end with it");
            return Ok(());
        };
        match durability {
            Durability::None => tracing::info!("this node saves no values: its durability is none"),
            _ => tracing::info!(
                "saving values in {} with durability {}",
                directory.display(),
                durability.name()
            ),
        }
        if self.shared.mirror.is_some() {
            self.shared.store.journal().prepare_mirror();
        }
        annulus_disk::resume_history_limits(&directory, &self.shared)
            .map_err(|source| ValuesError::Directory { path: directory.clone(), source })?;
        let shared = Arc::clone(&self.shared);
        let accepts_loss = config.accepts_loss;
        let saving = &shared.saving;
        let opened = annulus_control::while_loading(clients, &saving.loaded_percent, || {
            annulus_disk::open(
                &directory,
                &shared,
                annulus_disk::Remedies { has_replicas, accepts_loss },
                time,
            )
        })?;
        if let Some(opened) = &opened {
            saving.set_loaded(opened.kept, opened.group);
        }
        saving.set_durability(durability, time.wall());
        saving.is_loading.store(false, Ordering::Relaxed);
        self.files =
            Some(self.thread("files", move || {
                annulus_disk::save_while_wanted(&shared, time, &directory, opened)
            })?);
        Ok(())
    }

    fn begin_mirror(
        &mut self,
        config: &Config,
        time: Clock,
        poll: Poll,
        listeners: Vec<TcpListener>,
    ) -> io::Result<()> {
        let Some(cluster) = self.shared.cluster.clone() else { return Ok(()) };
        let heartbeats = Poll::new()?;
        let waker = Waker::new(heartbeats.registry(), annulus_mirror::WAKER)?;
        let member = Arc::new(Mirroring::new(Arc::clone(&self.shared), cluster, time, waker));
        let same = Arc::clone(self.mirror.insert(Arc::clone(&member)));
        let polling = Polling::on_spare_core(config);
        self.mirror_threads.push(self.thread("mirror", move || member.run(poll, listeners, polling))?);
        self.mirror_threads.push(self.thread("heartbeats", move || same.run_heartbeats(heartbeats))?);
        Ok(())
    }

    fn begin_worker(
        &mut self,
        config: &Config,
        time: Clock,
        index: usize,
        poll: Poll,
        ports: Vec<Listener>,
        peers: Option<TcpListener>,
    ) -> io::Result<()> {
        // In a cluster, the coordinator's clock issues all versions.
        let writer =
            WriterId::new(WriterId::STANDALONE, index as u32).expect("WorkerCount bounds the workers");
        let core = latency::core_of(config, index);
        // A page comes from the memory that is nearest to the core which first touches it.
        core.map_or(Ok(()), |core| pinning::pin([core]))?;
        let layout = self.layout(config, peers, index as u32);
        let context = WorkerContext::new(Arc::clone(&self.shared), HybridClock::new(writer), time);
        pinning::leave_worker_core();
        let polling = Polling::of_worker(config, index);
        self.spawn(&format!("worker-{index}"), move || {
            core.map_or(Ok(()), pinning::pin_worker)?;
            Worker::new(index, context, layout).run(poll, ports, polling)
        })
    }

    /// Starts a thread. When it ends, the whole node stops.
    fn spawn(&mut self, name: &str, run: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
        let thread = self.thread(name, run)?;
        self.threads.push(thread);
        Ok(())
    }

    fn thread<T: Send + 'static>(
        &self,
        name: &str,
        run: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<JoinHandle<io::Result<T>>> {
        let last = StopOnDrop(self.stopper());
        threads::spawn(name, move || {
            let _last = last;
            run()
        })
    }

    /// Starts returning free memory to the system.
    fn manage_memory(&self, config: &Config) -> io::Result<()> {
        if !config.owns_process {
            return Ok(());
        }
        let shared = Arc::clone(&self.shared);
        let mut planner = PassPlanner::default();
        purge::begin(move |grown_bytes, now| {
            let (unused_bytes, is_near_limit) = shared.record_memory(grown_bytes)?;
            shared.freeing.defragmentation.plan(&mut planner, Some(unused_bytes), now);
            Some((unused_bytes, is_near_limit))
        })
    }

    /// Starts giving the memory huge pages.
    fn use_huge_pages(&self, config: &Config, time: Clock) -> io::Result<()> {
        if !config.owns_process || config.huge_pages != HugePages::Later {
            return Ok(());
        }
        let shared = Arc::clone(&self.shared);
        let served = if config.latency.is_low_latency { Clients::Spared } else { Clients::Served };
        huge_pages::begin(move || {
            let has_clients = shared.background.read(|it| it.has_clients(time.now()));
            let clients = if has_clients { served } else { Clients::None };
            let state = huge_pages::NodeState { clients, has_room: latency::has_room(&shared) };
            (!shared.run.stopping.load(Ordering::Relaxed)).then_some(state)
        })
    }

    /// A worker's part in the layout. Only the workers of a ring listen for other nodes.
    fn layout(&self, config: &Config, peers: Option<TcpListener>, index: u32) -> Layout {
        let (Some(settings), Some(cluster), Some(listener)) =
            (&config.cluster, self.shared.cluster.clone(), peers)
        else {
            return self.mirror.clone().map_or(Layout::Standalone, Layout::Mirror);
        };
        let limits = &self.shared.limits;
        let seed = fastrand::u64(..);
        self.shared.store.replica().expect_promises();
        // Proposed changes count toward the limit of link buffers, and may use only a part of it.
        let proposed_bytes_max = limits.peer_buffered_bytes_max / (2 * config.workers.get());
        let coordinator = CoordinatorConfig { proposed_bytes_max, ..settings.coordinator.clone() };
        Layout::Ring(Box::new(RingWorker::new(&coordinator, cluster, listener, index, limits, seed)))
    }

    /// The address for clients.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.shared.clients.address
    }

    /// The address that clients with TLS connect to, if there is one.
    #[must_use]
    pub const fn tls_address(&self) -> Option<SocketAddr> {
        self.tls_address
    }

    /// The address of the HTTP endpoint, if there is one.
    #[must_use]
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(HttpPort::address)
    }

    /// A handle that can stop the node from another thread.
    #[must_use]
    pub fn stopper(&self) -> Stopper {
        Stopper(Arc::clone(&self.shared))
    }

    /// Returns a function that changes the password, if the node has one. Authenticated clients stay connected.
    pub fn password_setter(&self) -> impl Fn(Password) + Send + 'static {
        let shared = Arc::clone(&self.shared);
        move |password| shared.users.password.replace(password)
    }

    /// Returns a function that changes the tokens of the HTTP endpoint, if that requires any.
    pub fn token_setter(&self) -> impl Fn(HttpTokens) + Send + 'static {
        let set = self.http.as_ref().map(HttpPort::token_setter);
        move |tokens| set.iter().for_each(|set| set(tokens.clone()))
    }

    /// Returns a function that changes the password of the Sentinel port, if that has one.
    pub fn sentinel_password_setter(&self) -> impl Fn(Password) + Send + 'static {
        let set = self.sentinel.as_ref().map(SentinelPort::password_setter);
        move |password| set.iter().for_each(|set| set(password.clone()))
    }

    /// Calls `report` at this interval, as long as all event loops and the control thread turn.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn watch(&self, interval: Duration, report: impl Fn() + Send + 'static) -> io::Result<()> {
        watchdog::begin(Arc::clone(&self.shared), interval, report)
    }

    /// Waits until the node serves and counts toward quorums, so that another one may be restarted; returns `false` if
    /// it stops before. The founders of a cluster do not wait for each other.
    #[must_use]
    pub fn wait_until_ready(&self) -> bool {
        while !self.shared.is_told_to_stop() {
            if self.shared.is_ready() {
                return true;
            }
            annulus_machine::clock::pause(READY_PAUSE);
        }
        false
    }

    /// Waits until the node has stopped.
    ///
    /// # Errors
    /// An I/O error of a worker.
    pub fn wait(mut self) -> io::Result<()> {
        self.join()
    }

    /// Stops the node, and waits until the requests that it has read are answered.
    ///
    /// # Errors
    /// As [`RunningNode::wait`].
    pub fn stop(mut self) -> io::Result<()> {
        self.stopper().stop();
        self.join()
    }

    fn join(&mut self) -> io::Result<()> {
        let workers: Vec<_> = self.threads.drain(..).map(outcome).collect();
        let bound = self.control.take().map_or(Ok(None), outcome);
        if let Some(mirroring) = self.mirror.take() {
            mirroring.end();
        }
        let streamed: Vec<_> = self.mirror_threads.drain(..).map(outcome).collect();
        self.shared.saving.end();
        self.files.take().map_or(Ok(()), outcome)?;
        let bound = bound?;
        streamed.into_iter().chain(workers).collect::<io::Result<()>>()?;
        if let Some(bound) = bound {
            bound.lower();
        }
        Ok(())
    }
}

/// The state that the threads of a starting node share.
fn share(
    config: &Config,
    address: SocketAddr,
    membership: Option<&Membership>,
    mirror: Option<MirrorHandle>,
    mailboxes: Box<[Mailbox<ToWorker>]>,
    users: UserRegistry,
) -> Shared {
    let count = config.workers.get();
    let cluster = membership.map(|(cluster, _)| Arc::clone(cluster));
    let limits = &limits_in(config, cluster.as_deref());
    let hash_seed = cluster.as_ref().map(|cluster| cluster.snapshot().topology.hash_seed);
    let hash_seed = hash_seed.or_else(|| annulus_disk::saved_hash_seed(data_dir(config)?));
    let background = cluster.as_ref().map(|cluster| Arc::clone(&cluster.background));
    let store = Store::new(&StoreConfig {
        hash_seed: hash_seed.unwrap_or(config.store.hash_seed),
        ..config.store.clone()
    })
    .with_promises_max(config.promises_max());
    // As much again is being written while the workers record more.
    store.journal().lower_crowded_bytes(limits.auxiliary.unsaved_bytes() / (2 * count));
    Shared {
        store,
        limits: Limits {
            // Here this is the share of one worker. A worker that holds no more never closes connections.
            buffered_bytes_max: limits.buffered_bytes_max / count,
            ..limits.clone()
        },
        latency: config.latency.clone(),
        spin: config.spin,
        settings: NodeSettings::new(limits),
        kept_settings: Default::default(),
        run: annulus_shared::run::Run::new(),
        clients: annulus_shared::Clients {
            address,
            unix: config.unix,
            identity: CurrentIdentity::new(config.tls.as_ref().map(|tls| tls.identity.clone())),
            buffers: LinkBuffers::new(limits.buffered_bytes_max, count),
            pause: Default::default(),
            loads: (0..count).map(|_| AtomicUsize::new(0)).collect(),
            proxied: AtomicUsize::new(0),
            moves: annulus_shared::clients::moves::Moves::new(count),
            next_id: AtomicU64::new(mirror.as_ref().and(cluster.as_ref()).map_or(1, |it| first_id(&it.own))),
        },
        programs: Default::default(),
        answer_script: annulus_worker::admin::in_script::answer_script,
        answer_member: annulus_worker::admin::member::answer_member,
        freeing: Freeing::new(count, config.owns_process),
        helpers: Helpers::new(count),
        saving: saving(config, membership),
        background: background.unwrap_or_else(|| Arc::new(BackgroundBudget::new(count))),
        kills: Default::default(),
        mux_link_places: Default::default(),
        channels: annulus_shared::channels::Channels::new(count, limits.auxiliary.subscription_bytes()),
        waiters: annulus_shared::waiters::Waiters::default(),
        time: Default::default(),
        turns: Arc::new(annulus_shared::statistics::turns::Turns::new(count)),
        traces: annulus_shared::statistics::traces::Traces::default(),
        stalls: Default::default(),
        stall_reasons: Default::default(),
        large_writes: Default::default(),
        frequent_keys: Default::default(),
        tracking: annulus_shared::clients::tracking::SharedTracking::new(count),
        monitors: annulus_shared::clients::monitors::Monitors::default(),
        write_count: annulus_shared::write_count::WriteCount::default(),
        users,
        cluster,
        mirror,
        mailboxes,
    }
}

/// Waits for the end of a thread.
fn outcome<T>(thread: JoinHandle<io::Result<T>>) -> io::Result<T> {
    thread.join().unwrap_or_else(|_| Err(io::Error::other("a thread panicked")))
}

impl Drop for RunningNode {
    fn drop(&mut self) {
        if !self.threads.is_empty() || self.files.is_some() || self.mirror.is_some() || self.http.is_some() {
            self.stopper().stop();
            // Callers that need the result use `stop` or `wait`.
            let _ = self.join();
        }
    }
}

/// The cluster state with which a node starts.
type Membership = (Arc<ClusterHandle>, Beginning);

/// Whether a cluster tells clients the port of `--listen`, which has this address.
fn advertises_plain_port(config: &Config, plain: SocketAddr) -> bool {
    let advertised = config.cluster.as_ref().and_then(|cluster| cluster.advertise.as_ref());
    advertised.is_none_or(|advertised| advertised.port() == plain.port())
}

/// Listens for other nodes and determines the node's role, if it belongs to a cluster.
///
/// Meanwhile clients at `client_ports` are told the reason for waiting.
fn meet(
    config: &Config,
    clients: SocketAddr,
    client_ports: &ClientPorts,
) -> Result<(Option<Membership>, Vec<TcpListener>), StartError> {
    let count = config.workers.get();
    let buffered_bytes_max = config.limits.peer_buffered_bytes_max;
    let Some(cluster) = &config.cluster else { return Ok((None, Vec::new())) };
    let (listeners, address) = listen("--peer-listen", cluster.peer_listen, count)?;
    tracing::info!("listening for other nodes on {address}");
    let ports = Ports { peers: &listeners, clients: client_ports };
    // A random id of this process.
    let process_id = ProcessId(NonZeroU64::new(fastrand::u64(..)).unwrap_or(NonZeroU64::MIN));
    let file = UserFile::in_directory(&cluster.data_dir);
    let found = read_metadata(&cluster.data_dir).map_err(BeginError::File)?;
    preflight::check_secret(config, found.is_some())?;
    let cluster = &mut ClusterConfig { users: file.for_cluster(cluster, found.as_ref())?, ..cluster.clone() };
    if found.is_none() && cluster.join.is_empty() && annulus_disk::has_values(&cluster.data_dir) {
        // Other nodes get the keys of a former standalone node only by a rebalance, which needs an open cluster.
        cluster.settings.bootstrap_expect = 1;
    }
    let beginning = annulus_control::begin(cluster, process_id, address, clients, &ports)?;
    // The metadata of a cluster that has not opened may still be given up, and its users with it.
    if beginning.metadata.persistent_state.latest_topology().open {
        file.retire(&beginning.users())?;
    }
    let waker = Waker::new(beginning.poll.registry(), annulus_control::WAKER)?;
    let mailbox = Mailbox::new(CONTROL_MAILBOX_MESSAGES, waker);
    let topology = beginning.topology().clone();
    let node = beginning.metadata.number;
    let id = topology.cluster;
    let own = Handshake::new(Purpose::Hello, id, node, process_id);
    let known = ClusterSnapshot {
        leadership: Leadership { leader: None, term: 0, since: Timestamp::default() },
        voter_set: VoterSet::default(),
        suspected_or_dead: BTreeMap::new(),
        admitted: false,
        topology,
    };
    // One entry for each worker and one for the control thread.
    let link_buffers = LinkBuffers::new(buffered_bytes_max, count + 1);
    let name = cluster.name.clone();
    let identity = cluster.identity.clone();
    let cluster = ClusterHandle::new(own, name, identity, known, mailbox, count, link_buffers);
    Ok((Some((Arc::new(cluster), beginning)), listeners))
}

/// The poll of the thread `mirror`, and what the other threads share with it, if the cluster is a mirror.
fn mirror_of(cluster: Option<&ClusterHandle>, workers: usize) -> io::Result<Option<(Poll, MirrorHandle)>> {
    if cluster.is_none_or(|cluster| cluster.snapshot().topology.mirror.is_none()) {
        return Ok(None);
    }
    let poll = Poll::new()?;
    let mailbox = Mailbox::new(1, Waker::new(poll.registry(), annulus_mirror::WAKER)?);
    Ok(Some((poll, MirrorHandle::new(workers, mailbox))))
}

/// The directory of the node's files, if it has one.
fn data_dir(config: &Config) -> Option<&PathBuf> {
    config.cluster.as_ref().map(|cluster| &cluster.data_dir).or(config.data_dir.as_ref())
}

fn saving(config: &Config, membership: Option<&Membership>) -> Saving {
    let of_cluster = membership.map(|(_, beginning)| beginning.durability()).unwrap_or_default();
    Saving::new(config.durability, of_cluster, data_dir(config).is_some(), config.workers.get())
}

/// The users with which the node starts, and the file in which a standalone one keeps them.
fn users(
    config: &Config,
    membership: Option<&Membership>,
) -> Result<(Option<UserFile>, UserRegistry), StartError> {
    if let Some((cluster, beginning)) = membership {
        let users = UserRegistry::new(beginning.users(), true, config.password.clone());
        users.set_up_to_date(false);
        if cluster.identity.get().is_none() && users.has_password_or_users(&users.current().table) {
            tracing::warn!(
                "this cluster has a password or users, and no secret: it admits no new node, but a program on this \
                 machine can pose as a member; restart all nodes together with --cluster-secret-file"
            );
        }
        return Ok((None, users));
    }
    let file = config.data_dir.as_deref().map(UserFile::in_directory);
    let known = file.as_ref().map(UserFile::open).transpose()?;
    let are_stored = known.is_some();
    Ok((file, UserRegistry::new(known.unwrap_or_default(), are_stored, config.password.clone())))
}

/// The limits of the node. The cluster decides how long values can be.
fn limits_in(config: &Config, cluster: Option<&ClusterHandle>) -> Limits {
    let agreed = cluster.map(|cluster| cluster.snapshot().topology.settings.value_bytes_max as usize);
    match agreed {
        Some(bytes) if bytes != config.limits.value_bytes_max => config.limits.with_values_of(bytes),
        _ => config.limits.clone(),
    }
}

/// Stops the whole node when a worker ends, for whatever reason.
struct StopOnDrop(Stopper);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// A handle that stops a node.
#[derive(Clone)]
pub struct Stopper(Arc<Shared>);

impl Stopper {
    /// Stops the node as soon as no other one recovers from it, within a bound; returns at once. A second call is like
    /// [`stop`](Self::stop).
    pub fn stop_when_free(&self) {
        self.0.stop_when_free();
    }

    /// Tells all workers to stop; returns at once.
    pub fn stop(&self) {
        self.0.stop();
    }
}
