//! Publishing and subscribing: `inbox` takes the worker's messages, and `delivery` writes them to subscribers.

pub(crate) mod delivery;
pub(crate) mod inbox;
pub(crate) mod task;
