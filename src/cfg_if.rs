//! Declares modules that are public only under a condition.
//!
//! The path and the syntax of the macro are those of the package `cfg_if`, because rustfmt finds the modules that are
//! declared in no other macro.

/// Declares the modules: `pub` if the condition holds, and otherwise `pub(crate)`.
macro_rules! public {
    (if #[cfg($condition:meta)] { $($(#[$attribute:meta])* mod $name:ident;)+ }) => {
        $(#[cfg($condition)] $(#[$attribute])* pub mod $name;
        #[cfg(not($condition))] $(#[$attribute])* pub(crate) mod $name;)+
    };
}

pub(crate) use public;
