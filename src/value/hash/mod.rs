//! The two sequences of a hash.

pub mod times;

use crate::collection::{Order, SEQUENCES, Sequence};

/// The fields with their values.
pub const FIELDS: Sequence = Sequence { number: 0, order: Order::Any };

/// The expiry times of fields.
pub const TIMES: Sequence = Sequence { number: 1, order: Order::Key };

/// The order of each sequence.
pub const ORDERS: [Order; SEQUENCES] = [FIELDS.order, TIMES.order];

/// A change removes at most so many expired fields beside those that it names, which keeps it on its worker.
pub const REMOVED_AT_ONCE_MAX: usize = 256;
