//! What the workers share about their clients: pauses, moves, monitors, tracking, and the collecting of their data.

pub mod monitors;
pub mod moves;
pub mod pause;
pub mod scatter_gather;
pub mod tracking;
