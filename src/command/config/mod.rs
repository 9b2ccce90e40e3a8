//! The limits and times of this crate, by subject. Units are the last part of a name.

pub mod channels;
pub mod monitor;
pub mod program;
pub mod script;
pub mod tracking;
pub mod turn;
pub mod users;
pub mod work;
