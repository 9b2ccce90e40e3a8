//! The tests of the tools and of the files in `deploy/`. They are one program, so that they run side by side.

#[cfg(feature = "bench")]
mod bench;
mod check;
mod compare;
mod deploy;
mod load;
mod servers;
