//! The name that OBJECT ENCODING gives a collection.

use crate::{hash, list, set, sorted_set, stream};
use annulus_core::patch::View;
use annulus_core::types::ValueType;
use annulus_value::collection::{Collection, Damaged};

/// The encoding that Valkey would report for a collection.
pub(crate) fn of_collection(value_type: ValueType, value: View<'_>) -> Result<&'static str, Damaged> {
    let collection = Collection::new(value)?;
    Ok(match value_type {
        ValueType::String => return Err(Damaged),
        ValueType::Hash => hash::encoding(collection),
        ValueType::Set => set::encoding(collection),
        ValueType::SortedSet => sorted_set::encoding(collection),
        ValueType::List => list::encoding(collection),
        ValueType::Stream => stream::encoding(collection),
    })
}
