//! The name that OBJECT ENCODING gives a collection.

use crate::collection::{Collection, Damaged};
use crate::command::{hash, list, set, sorted_set, stream};
use crate::types::ValueType;

/// The encoding that Valkey would report for a collection.
pub(super) fn of_collection(value_type: ValueType, value: &[u8]) -> Result<&'static str, Damaged> {
    let collection = Collection::new(value.into())?;
    Ok(match value_type {
        ValueType::String => return Err(Damaged),
        ValueType::Hash => hash::encoding(collection),
        ValueType::Set => set::encoding(collection),
        ValueType::SortedSet => sorted_set::encoding(collection),
        ValueType::List => list::encoding(collection),
        ValueType::Stream => stream::encoding(collection),
    })
}
