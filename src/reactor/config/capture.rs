//! Limits and times of captures, with which backups and exports read the keys of one moment.

use crate::config::turn::HOUSEKEEPING_INTERVAL;
use annulus_protocol::config::capture::HOLD;

const _: () = assert!(HOLD.as_nanos() > HOUSEKEEPING_INTERVAL.as_nanos());
