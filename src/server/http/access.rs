//! Decides what a request to the HTTP endpoint may see.
//!
//! Invariant: the token for metrics gives neither the names of keys nor values. Without tokens, a request sees keys
//! only if any client of this machine may read them. Nothing is remembered, so a stream can ask again for each event.

use std::net::IpAddr;

use hyper::header::{AUTHORIZATION, HOST};
use hyper::{HeaderMap, Response, StatusCode};
use subtle::ConstantTimeEq;

use super::{Body, Endpoint, text};

/// What a request may see.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// Figures about the node and its cluster.
    Metrics,
    /// Also the names of keys, and the arguments of slow commands, which contain values.
    Keys,
}

/// Why a request is refused.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Denied {
    WrongToken,
    ForeignPage,
    NodeHasNoToken,
    NeedsConsoleToken,
}

impl Denied {
    pub(super) fn response(self) -> Response<Body> {
        let why = match self {
            Self::WrongToken => "the header `Authorization: Bearer TOKEN` is required\n",
            Self::ForeignPage => {
                "without a token, use an IP address or localhost in the URL, and open it directly\n"
            }
            Self::NodeHasNoToken => {
                "clients of this node must log in, so this needs a token: start it with --http-token-file and \
                 --console-token-file\n"
            }
            Self::NeedsConsoleToken => "keys are shown only with the token of --console-token-file\n",
        };
        let status = if self == Self::WrongToken { StatusCode::UNAUTHORIZED } else { StatusCode::FORBIDDEN };
        text(status, why.into())
    }
}

impl Endpoint {
    /// What a request with these headers may see of the console and its data.
    pub(super) fn access(&self, headers: &HeaderMap) -> Result<Access, Denied> {
        let Some(tokens) = &self.tokens else { return self.access_without_tokens(headers) };
        let tokens = tokens.read();
        let given = headers.get(AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        let is_given = |token: &str| given.is_some_and(|given| given.ct_eq(token.as_bytes()).into());
        if is_given(&tokens.metrics) {
            Ok(Access::Metrics)
        } else if tokens.console.as_deref().is_some_and(is_given) {
            Ok(Access::Keys)
        } else {
            Err(Denied::WrongToken)
        }
    }

    fn access_without_tokens(&self, headers: &HeaderMap) -> Result<Access, Denied> {
        if is_foreign(headers) {
            return Err(Denied::ForeignPage);
        }
        // A starting node may have missed that its cluster has got a password.
        let are_up_to_date = self.shared.users.are_up_to_date();
        let users = self.shared.users.current();
        let anyone = &users.default_user().user;
        if self.shared.users.needs_password() || !anyone.is_enabled() || !anyone.is_unrestricted() {
            return Err(Denied::NodeHasNoToken);
        }
        Ok(if are_up_to_date { Access::Keys } else { Access::Metrics })
    }
}

/// Whether a browser may have sent the request for a foreign page, which could give its name this node's address to
/// read the answer, or take the places of all consoles. Without a token, clients use an IP address or `localhost`.
fn is_foreign(headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    let is_local = name == "localhost" || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let site = headers.get("sec-fetch-site");
    let is_own = site.is_none_or(|site| site == "same-origin" || site == "none");
    !(is_local && is_own)
}
