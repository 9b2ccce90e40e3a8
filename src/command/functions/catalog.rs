//! The catalog: all libraries, each with what it says of its functions.
//!
//! Invariant: no two functions have the same name, whatever its case, and the catalog is within its limits. Files hold
//! it in postcard's encoding, so its fields never change.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::error::FunctionError;
use crate::config::{CATALOG_BYTES_MAX, FUNCTION_NAME_BYTES_MAX, FUNCTIONS_MAX, LIBRARIES_BYTES_MAX};

/// The flags with which a function was registered.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FunctionFlags(pub u8);

impl FunctionFlags {
    /// Their names, in the order of their bits.
    const NAMES: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

    /// These flags and the one with this name, in upper or lower case.
    pub fn and(self, name: &[u8]) -> Option<Self> {
        let bit = Self::NAMES.iter().position(|known| name.eq_ignore_ascii_case(known.as_bytes()))?;
        Some(Self(self.0 | 1 << bit))
    }

    pub const fn only_reads(self) -> bool {
        self.0 & 1 != 0
    }

    pub const fn runs_when_full(self) -> bool {
        self.0 & 2 != 0
    }

    pub fn names(self) -> impl Iterator<Item = &'static str> {
        Self::NAMES
            .into_iter()
            .enumerate()
            .filter(move |(bit, _)| self.0 >> bit & 1 == 1)
            .map(|(_, name)| name)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Function {
    pub name: String,
    pub description: Option<Vec<u8>>,
    pub flags: FunctionFlags,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Library {
    pub source_bytes: usize,
    /// In the order of their registration.
    pub functions: Vec<Function>,
}

impl Library {
    /// Checks the functions that a source has registered.
    pub fn new(source_bytes: usize, functions: Vec<Function>) -> Result<Self, FunctionError> {
        let names: BTreeSet<_> =
            functions.iter().map(|function| function.name.to_ascii_lowercase()).collect();
        match names.len() {
            0 => Err(FunctionError::NoFunctions),
            count if count < functions.len() => Err(FunctionError::RegisteredTwice),
            _ => Ok(Self { source_bytes, functions }),
        }
    }
}

/// The libraries by their names, in which case matters.
#[derive(Default, Debug, Serialize, Deserialize)]
pub struct Catalog(BTreeMap<String, Library>);

impl Catalog {
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }

    /// The value of its cell; `None` if there is no library.
    pub fn encode(&self) -> Result<Option<Vec<u8>>, FunctionError> {
        let bytes = postcard::to_vec(self).expect("a vector takes all");
        let source_bytes: usize = self.0.values().map(|library| library.source_bytes).sum();
        let fits = self.function_count() <= FUNCTIONS_MAX
            && source_bytes <= LIBRARIES_BYTES_MAX
            && bytes.len() <= CATALOG_BYTES_MAX;
        fits.then(|| (!self.0.is_empty()).then_some(bytes)).ok_or(FunctionError::TooMany)
    }

    pub const fn libraries(&self) -> &BTreeMap<String, Library> {
        &self.0
    }

    pub fn function_count(&self) -> usize {
        self.0.values().map(|library| library.functions.len()).sum()
    }

    pub fn remove(&mut self, name: &str) -> Option<(String, Library)> {
        self.0.remove_entry(name)
    }

    /// Adds libraries whose names it does not have.
    pub fn add<'l>(
        &mut self,
        libraries: impl Iterator<Item = (&'l str, &'l Library)>,
    ) -> Result<(), FunctionError> {
        let known = self.0.values().flat_map(|library| &library.functions);
        let mut taken: BTreeSet<_> = known.map(|function| function.name.to_ascii_lowercase()).collect();
        for (name, library) in libraries {
            if let Some(twice) =
                library.functions.iter().find(|it| !taken.insert(it.name.to_ascii_lowercase()))
            {
                return Err(FunctionError::FunctionExists(twice.name.clone()));
            }
            self.0.insert(name.into(), library.clone());
        }
        Ok(())
    }
}

/// The name of a library or a function, which an error calls `what`.
pub fn checked_name(what: &'static str, name: &[u8]) -> Result<String, FunctionError> {
    if name.is_empty() || !name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_') {
        return Err(FunctionError::Name(what));
    }
    if name.len() > FUNCTION_NAME_BYTES_MAX {
        return Err(FunctionError::NameTooLong(what));
    }
    Ok(String::from_utf8_lossy(name).into_owned())
}
