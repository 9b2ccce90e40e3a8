//! The clients of a ring's node: what connects them with their worker's coordinator, or with another node.

pub(crate) mod outlook;
pub(crate) mod relaying;
pub(crate) mod replies;
pub(crate) mod waits;
