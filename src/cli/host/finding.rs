//! The result of one check of the host.
//!
//! Invariant: every warning has a remedy.

use serde::Serialize;
use serde_json::Value;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(into = "&str")]
pub(super) enum Status {
    Ok,
    Warning,
    Unknown,
}

impl Status {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Unknown => "unknown",
        }
    }
}

impl From<Status> for &str {
    fn from(status: Status) -> Self {
        status.name()
    }
}

/// What a check has found, in whole sentences.
#[derive(Debug)]
pub(super) struct Verdict {
    found: String,
    remedy: Option<String>,
    figures: Option<Value>,
}

impl Verdict {
    pub(super) fn ok(found: impl Into<String>) -> Self {
        Self { found: found.into(), remedy: None, figures: None }
    }

    pub(super) fn warning(found: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..Self::ok(found) }
    }

    /// The result of a measurement, which is a warning if it has a remedy.
    pub(super) fn measured(found: String, remedy: Option<&str>, figures: Value) -> Self {
        Self { found, remedy: remedy.map(str::to_owned), figures: Some(figures) }
    }
}

/// Why a check has no verdict.
#[derive(Debug)]
pub(super) struct Unknown(pub(super) String);

/// A check with its result. The names of the fields are those of the JSON.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) name: &'static str,
    pub(super) status: Status,
    pub(super) found: String,
    pub(super) remedy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    figures: Option<Value>,
}

impl Finding {
    pub(super) fn new(name: &'static str, result: Result<Verdict, Unknown>) -> Self {
        match result {
            Ok(Verdict { found, remedy, figures }) => {
                let status = if remedy.is_some() { Status::Warning } else { Status::Ok };
                Self { name, status, found, remedy, figures }
            }
            Err(Unknown(found)) => Self { name, status: Status::Unknown, found, remedy: None, figures: None },
        }
    }
}
