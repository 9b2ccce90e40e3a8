//! Client-side caching: `changes` follows the changes of keys, and `delivery` writes the invalidations.

pub(crate) mod changes;
pub(crate) mod delivery;
pub(crate) mod moving;
