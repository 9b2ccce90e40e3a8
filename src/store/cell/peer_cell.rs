//! Describes cells of the store as other nodes and the commit log see them.

use crate::cell::{Cell, DeadCellKind};
use annulus_core::cells::cell::{Cell as PeerCell, Content, Rank};

#[inline]
pub(crate) fn rank(cell: &Cell) -> Rank {
    Rank { version: cell.version(), expired: cell.dead_kind() == Some(DeadCellKind::Expired) }
}

#[inline]
pub(crate) fn describe(cell: &Cell) -> PeerCell<'_> {
    let content = match cell.dead_kind() {
        None => Content::Value {
            value: cell.value(),
            expires_at: cell.expires_at(),
            value_type: cell.value_type(),
        },
        Some(DeadCellKind::Expired) => Content::Expired,
        Some(DeadCellKind::Hollow { expires_at }) => Content::Hollow { expires_at },
        Some(DeadCellKind::Tombstone) => Content::Tombstone,
    };
    PeerCell { version: cell.version(), content }
}
