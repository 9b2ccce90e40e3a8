//! Interleavings that show why a rule is needed.

mod clocks;
mod combined;
mod comparisons;
mod consensus;
mod contention;
mod copies;
mod expiry;
mod guards;
mod late_flush;
mod leaves;
mod long_values;
mod openings;
mod pairs;
mod patches;
mod proposed_writes;
mod quorums;
mod reads;
mod rejoining;
mod repeats;
mod streamed;
mod terms;
mod transfers;
mod votes;
mod writes;
