//! Where a node keeps its files, and whether it saves its values there.
//!
//! Invariant: a standalone node saves its values unless it has `--durability none`, or neither `--data-dir` nor a port
//! by which a later start could find them. The default directory follows the XDG Base Directory Specification.

use std::path::PathBuf;

use super::{Options, OptionsError};
use annulus_core::config::{DURABILITY_DEFAULT, Durability, LISTEN_DEFAULT};

impl Options {
    /// The directory of the node, if it has one.
    pub(super) fn directory(&self) -> Option<PathBuf> {
        self.data_dir.clone().or_else(|| match &self.id {
            Some(name) => state_directory(name.text()),
            // A cache needs no directory, but must set aside what an earlier node on its port has saved.
            None => state_directory(&format!("port-{}", self.fixed_port()?))
                .filter(|directory| self.durability != Some(Durability::None) || directory.exists()),
        })
    }

    /// The durability that the node asks for. One of a cluster leaves that to the cluster's setting by default.
    pub(super) fn own_durability(&self) -> Durability {
        let has_place = self.data_dir.is_some() || self.fixed_port().is_some();
        let saves = self.id.is_none() && has_place;
        self.durability.unwrap_or(if saves { DURABILITY_DEFAULT } else { Durability::None })
    }

    /// The error of a standalone node that is to save its values, and has no directory.
    pub(super) fn lacks_directory(&self) -> Option<OptionsError> {
        let lacks = self.own_durability() != Durability::None && self.directory().is_none();
        lacks.then(|| self.fixed_port().map_or(OptionsError::NeedsDirectory, |_| OptionsError::NoDirectory))
    }

    /// The port for clients, unless the system chooses it.
    fn fixed_port(&self) -> Option<u16> {
        Some(self.listen.unwrap_or(LISTEN_DEFAULT).port()).filter(|port| *port != 0)
    }
}

fn state_directory(name: &str) -> Option<PathBuf> {
    let absolute = |path: PathBuf| path.is_absolute().then_some(path);
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).and_then(absolute);
    let state = state.or_else(|| Some(std::env::home_dir()?.join(".local/state")))?;
    Some(state.join("annulus").join(name))
}
