//! The event loop, its connections and its tasks.
//!
//! Invariant: nothing here knows a request. What a connection's bytes mean is left to a [`service::Service`], and the
//! further steps of a turn to an [`event_loop::Handler`].

#![expect(missing_docs, reason = "no user sees this crate, and its fields and accessors name themselves")]

pub mod acceptor;
pub mod config;
pub mod connection;
pub mod connections;
pub mod event_loop;
mod handshakes;
pub mod net;
pub mod scheduler;
pub mod service;
pub mod task;
pub mod tasks;
