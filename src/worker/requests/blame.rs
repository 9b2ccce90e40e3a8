//! Finds the culprit of a long lap among the requests that it has run.
//!
//! Invariant: commands that may take long are timed one by one, so this decides only among the others. It names a
//! command or a key that all requests of the lap have, or those of one large request that has most of their bytes.
//! Otherwise it names only the client.

use crate::native;
use crate::requests::batch::{Kind, Pipeline, Request};
use crate::state::features::Connection;
use annulus_command::spec::entry;
use annulus_protocol::message::trace::{Culprit, Work};
use annulus_shared::Shared;
use annulus_shared::statistics::slow_log::{cut, excerpt};

/// The length from which one request of a pipeline is blamed for a lap, if it has most of the bytes.
const BLAMED_REQUEST_BYTES_MIN: usize = 16 << 10;

impl Pipeline<'_> {
    /// The name of the first key of a request.
    pub(super) fn first_key(&self, request: &Request) -> Option<&[u8]> {
        match request.kind {
            Kind::Command(id) => {
                let spec = entry(id);
                let arguments = self.arguments(request);
                arguments.get(spec.fits(arguments.len()).then(|| spec.key_places(&arguments).next())??)
            }
            Kind::Frame => native::key(&self.input[request.start..], &self.batch.frame_limits),
            Kind::UnknownCommand | Kind::Preamble => None,
        }
    }

    pub(super) fn operation(&self, request: &Request) -> Option<u16> {
        match request.kind {
            Kind::Command(id) => Some(id.0),
            _ => native::described(&self.input[request.start..], &self.batch.frame_limits).map(|it| it.0),
        }
    }

    /// These requests, which end at `consumed`, as a culprit.
    #[cold]
    pub(crate) fn culprit(&self, shared: &Shared, connection: &Connection, consumed: usize) -> Culprit {
        let requests = &self.batch.requests[self.requests.clone()];
        let ends = requests.iter().skip(1).map(|next| next.start).chain([consumed]);
        let lengths = requests.iter().zip(ends).map(|(it, end)| (it, end.saturating_sub(it.start)));
        let longest = lengths.max_by_key(|(_, bytes)| *bytes);
        let Some(((longest, bytes), operation)) = longest.zip(longest.and_then(|it| self.operation(it.0)))
        else {
            return Work::Requests.into();
        };
        let key = self.first_key(longest);
        let words = match longest.kind {
            Kind::Command(_) => excerpt(&self.arguments(longest)),
            _ => [Vec::new()].into_iter().chain(key.map(cut)).collect(),
        };
        let culprit = shared.culprit(operation, &words, Some((&connection.session, connection.peer)));
        if bytes >= BLAMED_REQUEST_BYTES_MIN && 2 * bytes > consumed - requests[0].start {
            culprit
        } else if requests.iter().any(|other| self.operation(other) != Some(operation)) {
            Culprit { work: Work::Requests, command: None, key: None, ..culprit }
        } else if requests.iter().any(|other| self.first_key(other) != key) {
            Culprit { key: None, ..culprit }
        } else {
            culprit
        }
    }
}
