//! The HTTP endpoint for operators: metrics, health checks and the console.
//!
//! Invariant: it runs on a thread of its own, and no request of a client waits for it. It collects data as `INFO` does,
//! and gives up after `COLLECTION_TIMEOUT`. It changes nothing. The port is open from the beginning of the start, so
//! that a node which waits for its cluster is not taken for a dead one.

mod access;
mod console;
mod debug;
mod families;
mod health;
mod metrics;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http_body_util::channel::Channel;
use http_body_util::{Either, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS,
};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use access::{Access, Denied};
use console::Updates;
use parking_lot::{Mutex, RwLock};

use crate::config::HTTP_CONNECTIONS_MAX;
use annulus_core::space::Space;
use annulus_machine::clock::Clock;
use annulus_machine::process::spares_files;
use annulus_protocol::codec::percent;
use annulus_protocol::metrics::Histograms;
use annulus_protocol::node::{HttpConfig, HttpTokens};
use annulus_shared::Shared;
use annulus_shared::clients::scatter_gather::{Wanted, collect};
use annulus_shared::config::{COLLECTION_PAUSE, KEYS_SHOWN};

/// How long a request to the HTTP endpoint may take to arrive.
const HTTP_HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// What requests are answered from.
struct Endpoint {
    shared: Arc<Shared>,
    clock: Clock,
    /// The tokens that are required, if any. They can be renewed.
    tokens: Option<Arc<RwLock<HttpTokens>>>,
    updates: Updates,
}

/// What the port answers from: first the status of the start, then the node.
struct Source {
    status: Arc<Mutex<String>>,
    endpoint: OnceLock<Arc<Endpoint>>,
}

/// The open port. It is closed when the node stops, or when this is dropped.
pub(crate) struct HttpPort {
    address: SocketAddr,
    source: Arc<Source>,
    tokens: Option<Arc<RwLock<HttpTokens>>>,
    runtime: Handle,
    stop: Arc<Notify>,
}

impl HttpPort {
    /// Starts to answer health checks with `status`, which says what the starting node waits for.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub(crate) fn open(
        listener: std::net::TcpListener,
        config: &HttpConfig,
        status: Arc<Mutex<String>>,
    ) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let source = Arc::new(Source { status, endpoint: OnceLock::new() });
        let stop = Arc::new(Notify::new());
        runtime.spawn(serve(listener, Arc::clone(&source)));
        let tokens = config.tokens.clone().map(|tokens| Arc::new(RwLock::new(tokens)));
        let port =
            Self { address, source, tokens, runtime: runtime.handle().clone(), stop: Arc::clone(&stop) };
        // Dropping the runtime ends its tasks.
        std::thread::Builder::new().name("http".into()).spawn(move || runtime.block_on(stop.notified()))?;
        tracing::info!("console, metrics and health checks: http://{address}/");
        Ok(port)
    }

    /// Answers from this node from now on.
    pub(crate) fn serve_node(&self, shared: Arc<Shared>, clock: Clock) {
        let endpoint = Endpoint { shared, clock, tokens: self.tokens.clone(), updates: Updates::new() };
        let endpoint = self.source.endpoint.get_or_init(|| Arc::new(endpoint));
        let publisher = Arc::clone(endpoint);
        let shared = Arc::clone(&endpoint.shared);
        let stop = Arc::clone(&self.stop);
        self.runtime.spawn(async move { publisher.updates.publish(&publisher).await });
        self.runtime.spawn(async move {
            shared.run.http_stop.notified().await;
            stop.notify_one();
        });
    }

    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns a function that replaces the tokens, if any are required.
    pub(crate) fn token_setter(&self) -> impl Fn(HttpTokens) + Send + use<> {
        let tokens = self.tokens.clone();
        move |renewed| {
            if let Some(tokens) = &tokens {
                *tokens.write() = renewed;
            }
        }
    }
}

impl Drop for HttpPort {
    fn drop(&mut self) {
        self.stop.notify_one();
    }
}

impl Source {
    async fn answer(&self, request: &Request<Incoming>) -> Response<Body> {
        if request.method() != Method::GET {
            return text(StatusCode::METHOD_NOT_ALLOWED, "only GET is supported\n".into());
        }
        match self.endpoint.get() {
            Some(endpoint) => endpoint.answer(request).await,
            None => {
                let status = self.status.lock();
                health::starting(&status, request.uri().path() == "/livez")
            }
        }
    }
}

/// A connection, and whether a request on it is being answered.
struct OpenConnection {
    task: AbortHandle,
    is_busy: Arc<AtomicBool>,
}

async fn serve(listener: std::net::TcpListener, source: Arc<Source>) {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "no metrics are served"),
    };
    let mut open = VecDeque::new();
    loop {
        let Ok((socket, _)) = listener.accept().await else {
            tokio::time::sleep(COLLECTION_PAUSE).await;
            continue;
        };
        open.retain(|connection: &OpenConnection| !connection.task.is_finished());
        // Idle connections must not keep out health checks, nor must others cut off a request that is being answered.
        if open.len() >= HTTP_CONNECTIONS_MAX {
            let idle = open.iter().position(|connection| !connection.is_busy.load(Ordering::Relaxed));
            let Some(oldest) = idle.and_then(|oldest| open.remove(oldest)) else { continue };
            oldest.task.abort();
        }
        if !spares_files(&socket) {
            continue;
        }
        let source = Arc::clone(&source);
        let is_busy = Arc::new(AtomicBool::new(false));
        let busy = Arc::clone(&is_busy);
        let connection = tokio::spawn(async move {
            let service = service_fn(|request| {
                let source = Arc::clone(&source);
                let busy = Arc::clone(&busy);
                async move {
                    busy.store(true, Ordering::Relaxed);
                    let response = source.answer(&request).await;
                    let is_stream = matches!(response.body(), Either::Right(_));
                    busy.store(is_stream, Ordering::Relaxed);
                    Ok::<_, Infallible>(response)
                }
            });
            let connection = http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(HTTP_HEADER_TIMEOUT)
                .serve_connection(TokioIo::new(socket), service);
            // A client that closes early is not an error of this node.
            let _ = connection.await;
        });
        open.push_back(OpenConnection { task: connection.abort_handle(), is_busy });
    }
}

impl Endpoint {
    async fn answer(self: &Arc<Self>, request: &Request<Incoming>) -> Response<Body> {
        let uri = request.uri();
        let has = |wanted: &str| uri.query().is_some_and(|query| query.split('&').any(|word| word == wanted));
        if self.shared.saving.is_loading.load(Ordering::Relaxed) {
            return health::loading(&self.shared, uri.path() == "/livez");
        }
        match uri.path() {
            "/livez" => health::live(collect(&self.shared.mailboxes, Wanted::default()).await.is_some())
                .answer(has("verbose")),
            "/readyz" => health::ready(&self.shared, self.clock.now()).answer(has("verbose")),
            "/primaryz" => health::primary(&self.shared, self.clock.now()).answer(has("verbose")),
            "/startupz" => health::started(&self.shared).answer(has("verbose")),
            "/" => {
                let (page, policy) = console::page();
                let mut response = typed("text/html; charset=utf-8", page);
                // Its characters are those of a header.
                if let Ok(policy) = HeaderValue::try_from(policy) {
                    response.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
                }
                response
            }
            "/metrics" => match self.access(request.headers()) {
                Ok(_) | Err(Denied::NodeHasNoToken) => self.metrics(has("names=redis_exporter")).await,
                Err(denied) => denied.response(),
            },
            "/events" => match self.access(request.headers()) {
                Ok(access) => self.events(access, request.headers().clone()),
                Err(denied) => denied.response(),
            },
            "/debug" | "/key" => match self.access(request.headers()) {
                Ok(Access::Keys) => self.inspect(uri).await,
                Ok(Access::Metrics) => Denied::NeedsConsoleToken.response(),
                Err(denied) => denied.response(),
            },
            path if let Some((content_type, content)) = console::file(path) => {
                with_type(content_type, Either::Left(Full::from(content)))
            }
            _ => text(
                StatusCode::NOT_FOUND,
                "try / in a browser, /metrics, /debug, /livez, /readyz?verbose, /primaryz or /startupz\n"
                    .into(),
            ),
        }
    }

    async fn metrics(&self, redis_names: bool) -> Response<Body> {
        let counters = Some(Histograms { stages: !redis_names, ..Histograms::OF_REQUESTS });
        let wanted = Wanted { counters, ..Wanted::default() };
        let collected = collect(&self.shared.mailboxes, wanted).await;
        let Some(merged) = collected.and_then(|collected| collected.counters) else { return no_answer() };
        typed(metrics::CONTENT_TYPE, metrics::scrape(&self.shared, &self.clock, &merged, redis_names).await)
    }

    /// The events of a console. They end when its request would no longer get the same access.
    fn events(self: &Arc<Self>, access: Access, headers: HeaderMap) -> Response<Body> {
        let endpoint = Arc::clone(self);
        match self.updates.follow(access, move || endpoint.access(&headers) == Ok(access)) {
            Some(events) => with_type("text/event-stream", Either::Right(events)),
            None => text(StatusCode::SERVICE_UNAVAILABLE, "too many consoles are open\n".into()),
        }
    }

    /// Answers requests for data that contain keys.
    async fn inspect(&self, uri: &Uri) -> Response<Body> {
        let wall = self.clock.wall();
        let json = |value: serde_json::Value| typed("application/json", format!("{value:#}\n"));
        match uri.path() {
            "/key" => match uri.query().and_then(stored_key) {
                Some(key) => json(console::locate(&self.shared, self.clock.now(), wall, &key).await),
                None => text(StatusCode::BAD_REQUEST, KEY_USAGE.into()),
            },
            _ => {
                let slow_log = true;
                let key_samples = true;
                let wanted = Wanted {
                    counters: Some(Histograms::OF_REQUESTS),
                    slow_log,
                    key_samples,
                    heaviest: KEYS_SHOWN,
                    ..Wanted::default()
                };
                let Some(collected) = collect(&self.shared.mailboxes, wanted).await else {
                    return no_answer();
                };
                let mut described = debug::describe(&self.shared.store, wall, collected);
                if let Some(cluster) = &self.shared.cluster {
                    described["slow_logs_of_other_nodes"] = debug::slow_elsewhere(cluster).await;
                }
                json(described)
            }
        }
    }
}

/// A text, or events until the client leaves.
type Body = Either<Full<Bytes>, Channel<Bytes>>;

fn with_type(content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    response
}

fn typed(content_type: &'static str, body: String) -> Response<Body> {
    with_type(content_type, Either::Left(Full::new(Bytes::from(body))))
}

fn text(status: StatusCode, body: String) -> Response<Body> {
    let mut response = typed("text/plain; charset=utf-8", body);
    *response.status_mut() = status;
    response
}

fn no_answer() -> Response<Body> {
    text(StatusCode::SERVICE_UNAVAILABLE, "the workers do not answer\n".into())
}

const KEY_USAGE: &str = "expected /key?key=KEY or /key?database=0..15&key=KEY, with `%` escapes\n";

/// The key that the query of `/key` names. Its name is last, so it may have a `&`.
fn stored_key(query: &str) -> Option<Vec<u8>> {
    let (database, rest) = match query.strip_prefix("database=") {
        Some(rest) => rest.split_once('&')?,
        None => ("0", query),
    };
    Some(Space::database(database.parse().ok()?)?.key(&percent::decoded(rest.strip_prefix("key=")?)?))
}
