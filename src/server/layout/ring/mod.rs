//! The clients of a ring's node: what connects them with their worker's coordinator, or with another node.

pub(super) mod outlook;
pub(crate) mod relaying;
pub(super) mod replies;
