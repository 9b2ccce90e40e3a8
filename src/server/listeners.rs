//! Opens the ports of a node. They are open before it waits for anything, so that it can say what it waits for.

use std::net::SocketAddr;
use std::sync::Arc;

use super::http::HttpPort;
use super::sentinel::SentinelPort;
use super::start_error::StartError;
use annulus_control::waiting::ClientPorts;
use annulus_machine::sockets::TcpListener;
use annulus_protocol::node::{ClientTls, Config, UnixConfig};
use annulus_reactor::acceptor::Listener;
use annulus_reactor::net::listener;
use annulus_reactor::net::unix::UnixListener;

/// Opens `count` listeners on the address of an option; returns them with their actual address.
pub(crate) fn listen(
    option: &'static str,
    address: SocketAddr,
    count: usize,
) -> Result<(Vec<TcpListener>, SocketAddr), StartError> {
    listener::bind(address, count).map_err(|source| StartError::Listen { option, address, source })
}

fn listen_on_unix(unix: UnixConfig) -> Result<UnixListener, StartError> {
    let failed = |source| StartError::UnixListen { path: unix.path.to_string(), source };
    let listener = UnixListener::bind(unix).map_err(failed)?;
    tracing::info!("listening for clients on the Unix socket {}", unix.path);
    Ok(listener)
}

/// The listeners for clients, one for each port and worker, with the addresses of the ports without and with TLS.
pub(crate) fn listen_for_clients(
    config: &Config,
) -> Result<(ClientPorts, SocketAddr, Option<SocketAddr>), StartError> {
    let (plain, address) = listen("--listen", config.listen, config.workers.get())?;
    let unix = config.unix.map(listen_on_unix).transpose()?;
    let ports =
        ClientPorts { plain, unix, status: Arc::new("starting".to_owned().into()), ..ClientPorts::default() };
    let Some(ClientTls { listen: tls_address, identity }) = &config.tls else {
        return Ok((ports, address, None));
    };
    let (tls, tls_address) = listen("--tls-listen", *tls_address, config.workers.get())?;
    tracing::info!("listening for clients with TLS on {tls_address}");
    Ok((ClientPorts { tls, identity: Some(identity.clone()), ..ports }, address, Some(tls_address)))
}

/// The listeners of each worker. The first one accepts all clients of the Unix socket, and passes them on.
pub(crate) fn among_workers(mut ports: ClientPorts) -> impl Iterator<Item = Vec<Listener>> {
    ports.plain.into_iter().map(move |plain| {
        let others = [ports.tls.pop().map(Listener::Tls), ports.unix.take().map(Listener::Unix)];
        [Listener::Plain(plain)].into_iter().chain(others.into_iter().flatten()).collect()
    })
}

/// Opens the HTTP endpoint, if there is one.
pub(crate) fn listen_for_http(
    config: &Config,
    clients: &ClientPorts,
) -> Result<Option<HttpPort>, StartError> {
    let Some(http) = &config.http else { return Ok(None) };
    let failed = |source| StartError::Listen { option: "--http-listen", address: http.listen, source };
    let listener = listener::bind_first(http.listen).map_err(failed)?;
    Ok(Some(HttpPort::open(listener, http, Arc::clone(&clients.status))?))
}

/// Opens the port for clients of Sentinel, if there is one. The addresses are those of the node's ports for clients.
pub(crate) fn listen_for_sentinel(
    config: &Config,
    plain: SocketAddr,
    tls: Option<SocketAddr>,
) -> Result<Option<SentinelPort>, StartError> {
    let Some(sentinel) = &config.sentinel else { return Ok(None) };
    let (mut listeners, address) = listen("--sentinel-listen", sentinel.listen, 1)?;
    let data_port = tls.filter(|_| sentinel.uses_tls).unwrap_or(plain);
    Ok(Some(SentinelPort::open(listeners.remove(0), address, config, sentinel, data_port)?))
}
