//! The checker of transactions: a history for each anomaly, and random histories that are small or long.

mod anomalies;
mod random;
mod reference;
mod store;
