//! The limits and times of this crate, by subject. Units are the last part of a name.

pub mod buffers;
pub mod capture;
pub mod link;
pub mod process;
pub mod turn;
pub mod work;
