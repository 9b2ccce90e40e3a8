//! The audit lines about changes of the cluster, of whole databases and of a node's settings.
//!
//! Invariant: no line is left out, because only those who may make such changes can cause one. The fields are those of
//! the audit lines about users.

use std::net::SocketAddr;

use annulus_command::CommandError;
use annulus_machine::log_queue::AUDIT_OF_CHANGE;
use annulus_protocol::metrics::ErrorKind;
use annulus_reactor::net::limited_log::client_name;

/// A change, and who requests it.
#[derive(Clone, Debug)]
pub struct AuditedChange {
    /// `cluster`, also for whole databases in any layout, or `config` for a setting.
    pub category: &'static str,
    pub user: String,
    pub client: Option<SocketAddr>,
    pub what: String,
}

impl AuditedChange {
    /// Logs that the change is about to be sent to the leader. If the node ends now, this is its only line.
    pub fn requested(&self) {
        self.log("requested", None);
    }

    /// Logs the outcome.
    pub fn ended(&self, outcome: Result<(), &CommandError>) {
        match outcome {
            Ok(()) => self.log("done", None),
            Err(error) if error.kind() == ErrorKind::Unknown => self.log("unknown", Some(error)),
            Err(error) => self.log("refused", Some(error)),
        }
    }

    fn log(&self, outcome: &str, error: Option<&CommandError>) {
        let category = self.category;
        let user = self.user.as_str();
        let what = self.what.as_str();
        let client = tracing::field::display(client_name(self.client));
        match error.map(ToString::to_string).as_deref() {
            None => tracing::info!(
                name: AUDIT_OF_CHANGE, target: "audit",
                category, user, client, what, outcome, "audit: {category} {outcome}"
            ),
            Some(reason) => tracing::warn!(
                name: AUDIT_OF_CHANGE, target: "audit",
                category, user, client, what, outcome, reason, "audit: {category} {outcome}"
            ),
        }
    }
}
