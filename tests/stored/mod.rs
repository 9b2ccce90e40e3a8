//! What earlier programs have stored, checked against today's program.
//!
//! Each folder in `samples` belongs to one earlier program, and never changes. `make` has let that program write the
//! files. `docs/reference/stability.md` has the promises that this keeps.

// The functions that tests share are tests too, which the lint cannot know.
#![allow(clippy::unwrap_used)]

mod converted;
mod expiring;
mod extended;
mod files;
mod functions;
mod layouts;
mod packed;
mod release;
mod sample;
