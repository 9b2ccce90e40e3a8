//! Interleavings that show why a rule is needed.

mod combined;
mod comparisons;
mod consensus;
mod contention;
mod copies;
mod late_flush;
mod leaves;
mod reads;
mod rejoining;
mod splices;
mod streamed;
mod votes;
mod writes;
