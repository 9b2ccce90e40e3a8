//! Client-side caching: tells clients when keys change that they have read.
//!
//! `commands` sets the choices in `session`, `requests` records the keys, and `execute` decides what is invalidated.
//! `shared` passes changes between workers. With the state in `worker`, `attend` follows the changes, and `delivery`
//! writes the invalidations.

pub(crate) mod attend;
pub(crate) mod commands;
pub(crate) mod delivery;
pub(crate) mod execute;
pub(crate) mod moving;
pub(crate) mod requests;
pub(crate) mod session;
pub(crate) mod shared;
pub(crate) mod worker;
