//! The event loop, its connections and its tasks.
//!
//! Invariant: nothing here knows a request. What a connection's bytes mean is left to a [`service::Service`], and the
//! further steps of a turn to an [`event_loop::Handler`].

pub(crate) mod acceptor;
pub(crate) mod connection;
pub(crate) mod connections;
pub(crate) mod event_loop;
pub(crate) mod handshakes;
pub(crate) mod scheduler;
pub(crate) mod service;
pub(crate) mod task;
pub(crate) mod tasks;
