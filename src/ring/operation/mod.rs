//! What a request becomes in a ring: operations on keys, who waits for them, and their replies in order.

pub(crate) mod combining;
pub(crate) mod given;
pub(crate) mod key_operation;
pub(crate) mod multi_key;
pub(crate) mod pending_replies;
pub(crate) mod reply_to;
pub(crate) mod waiting;
pub(crate) mod window;
