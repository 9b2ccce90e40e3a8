//! Finds the culprit of a long lap among the requests that it has run.
//!
//! Invariant: commands that may take long are timed one by one, so this only guesses among the others: the longest
//! request of the connection that has sent most of the bytes.

use crate::native;
use crate::requests::batch::{Kind, Pipeline, Request};
use crate::state::features::Connection;
use annulus_command::spec::entry;
use annulus_protocol::message::trace::{Culprit, Work};
use annulus_shared::Shared;
use annulus_shared::statistics::slow_log::{cut, excerpt};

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

    /// The longest of these requests, which end at `consumed`, as a culprit.
    #[cold]
    pub(crate) fn culprit(&self, shared: &Shared, connection: &Connection, consumed: usize) -> Culprit {
        let requests = &self.batch.requests[self.requests.clone()];
        let ends = requests.iter().skip(1).map(|next| next.start).chain([consumed]);
        let longest = requests.iter().zip(ends).max_by_key(|(request, end)| end - request.start);
        let described = longest.and_then(|(request, _)| match request.kind {
            Kind::Command(id) => Some((id.0, excerpt(&self.arguments(request)))),
            _ => native::described(&self.input[request.start..], &self.batch.frame_limits)
                .map(|(operation, key)| (operation, [Vec::new()].into_iter().chain(key.map(cut)).collect())),
        });
        let sender = Some((&connection.session, connection.peer));
        described
            .map_or(Work::Requests.into(), |(operation, words)| shared.culprit(operation, &words, sender))
    }
}
