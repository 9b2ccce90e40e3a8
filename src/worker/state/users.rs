//! What a worker keeps about users.

#[derive(Default)]
pub(crate) struct WorkerUsers {
    /// The version of the users that the sessions have.
    pub(crate) version: u64,
}

impl WorkerUsers {
    /// Has all sessions reviewed before the next request runs, because one may have missed the last review.
    pub(crate) const fn review_again(&mut self) {
        self.version = u64::MAX;
    }
}
