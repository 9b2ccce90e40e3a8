//! What the command line and the tools both read from their arguments: targets, numbers with units, and the files
//! with passwords and certificates.

pub mod address;
pub mod credentials;
pub mod input;
pub mod values;
