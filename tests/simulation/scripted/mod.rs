//! Single state machines whose messages a scenario delivers by hand.
//!
//! `stage` and `founding` are the machinery. `scenarios` has the tests, each of which runs with a rule and without it.

mod founding;
mod scenarios;
mod stage;
