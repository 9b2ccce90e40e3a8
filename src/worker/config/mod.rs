//! The limits and times of this crate, by subject. Units are the last part of a name.

pub mod balancing;
pub mod blocking;
pub mod capture;
pub mod channels;
pub mod program;
pub mod proxy;
pub mod turn;
pub mod work;
