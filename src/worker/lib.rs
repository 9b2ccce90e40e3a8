//! A worker: runs the requests of the connections of one event loop.
//!
//! Each folder uses only those that stand before it here:
//!
//! | folder | job |
//! |---|---|
//! | `state` | what a worker keeps about its connections, and its layout |
//! | `clients` | accepting, killing and moving connections, and holding replies until their commit |
//! | `push` | published messages, invalidations and the lines of monitors |
//! | `local` | commands on the store of this node, and their further tries |
//! | `blocking` | commands that wait for a key |
//! | `proxy` | clients that another node serves, or has passed to this one |
//! | `queries` | requests that need all workers, such as INFO |
//! | `login` | logins with either protocol |
//! | `native` | requests of the native protocol |
//! | `admin` | commands about the connection, the node and the cluster |
//! | `requests` | the way of a request from its bytes to the command that runs it |
//! | `turn` | the steps of a turn, and the periodic work |

#![expect(missing_docs, reason = "no user sees this crate, and its fields and accessors name themselves")]

pub mod admin;
mod blocking;
mod clients;
pub mod config;
mod local;
mod login;
mod native;
mod proxy;
mod push;
pub mod queries;
mod requests;
pub mod state;
pub mod turn;
