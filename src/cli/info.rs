//! The reply to INFO, of Annulus, Redis or Valkey. Servers differ in their fields, so any of them may be missing.

use annulus_client::CommandReply;

#[derive(Default)]
pub(crate) struct Info(String);

impl Info {
    /// An error has no fields.
    pub(crate) fn of(reply: &CommandReply) -> Self {
        let CommandReply::Bulk(text) = reply else { return Self::default() };
        Self(String::from_utf8_lossy(text).into())
    }

    /// The rest of each line that begins with `prefix`.
    pub(crate) fn lines_after<'i>(&'i self, prefix: &'i str) -> impl Iterator<Item = &'i str> {
        self.0.lines().filter_map(move |line| line.strip_prefix(prefix))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    /// A missing or negative number counts as 0.
    pub(crate) fn number(&self, name: &str) -> u64 {
        self.get(name).and_then(|digits| digits.parse().ok()).unwrap_or(0)
    }

    /// The number after a label such as `keys=`, in a field that has several.
    pub(crate) fn part(&self, name: &str, label: &str) -> u64 {
        let mut parts = self.get(name).unwrap_or_default().split(',');
        parts.find_map(|part| part.strip_prefix(label)?.parse().ok()).unwrap_or(0)
    }
}
