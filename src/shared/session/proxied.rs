//! Converts a session to the message with which a follower proxies its client to the primary, and back.
//!
//! Invariant: the message has all the state that commands can give to a session which is not bound.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::session::binding::Binding;
use crate::session::{Protocol, Replies, Session};
use crate::users::password::Account;
use annulus_protocol::codec::handshake::Handshake;
use annulus_protocol::codec::proxied_session::{ProxiedConnection, ProxiedSession, WantedReplies};

/// How a client has connected, which decides who it is without a login.
#[derive(Clone, Debug)]
pub struct Credentials {
    pub is_encrypted: bool,
    /// The names in its certificate, the most specific first.
    pub certificate_names: Vec<String>,
}

/// The first id of a connection on this process of a mirror's member. A client keeps its id when it is proxied, so
/// the ids of different nodes differ. They stay below 2^53, as JavaScript needs.
pub fn first_id(own: &Handshake) -> u64 {
    (u64::from(own.node.0 % 512) << 44) + ((own.process_id.0.get() % 256) << 36) + 1
}

impl Session {
    /// The message for a session that is authenticated, and between two commands.
    pub fn to_proxied<'s>(
        &'s self,
        peer: Option<SocketAddr>,
        credentials: &'s Credentials,
        users_revision: u64,
        connection: ProxiedConnection<'s>,
    ) -> ProxiedSession<'s> {
        ProxiedSession {
            resp: (self.protocol != Protocol::Native).then_some(self.resp),
            level: self.context.level,
            database: self.database,
            replies: match self.replies {
                Replies::All => WantedReplies::All,
                Replies::SkipNext | Replies::SkipThis => WantedReplies::AllButNext,
                Replies::None => WantedReplies::None,
            },
            is_encrypted: credentials.is_encrypted,
            misses_watch: self.transaction.as_ref().is_some_and(|transaction| transaction.misses_watch),
            users_revision,
            user_created_at: self.login.user.as_ref().map_or(0, |account| account.created_at),
            user: self.user_name(),
            name: &self.details.name,
            library_name: &self.details.library_name,
            library_version: &self.details.library_version,
            peer,
            certificate_names: credentials.certificate_names.iter().map(String::as_str).collect(),
            id: self.id,
            switches: self.details.switches,
            connection,
        }
    }

    /// Continues a session that a follower has passed on, as the user with this account.
    pub fn continue_proxied(&mut self, proxied: &ProxiedSession<'_>, account: Arc<Account>) {
        self.protocol = if proxied.resp.is_some() { Protocol::Resp } else { Protocol::Native };
        // The nodes of a ring give the same ids.
        if self.binding() != Binding::Relayed {
            self.id = proxied.id;
        }
        self.resp = proxied.resp.unwrap_or(self.resp);
        self.context.level = proxied.level;
        self.database = proxied.database;
        self.replies = match proxied.replies {
            WantedReplies::All => Replies::All,
            WantedReplies::AllButNext => Replies::SkipNext,
            WantedReplies::None => Replies::None,
        };
        if proxied.misses_watch {
            self.transaction.get_or_insert_default().misses_watch = true;
        }
        self.details.name = proxied.name.into();
        self.details.switches = proxied.switches;
        self.details.library_name = proxied.library_name.into();
        self.details.library_version = proxied.library_version.into();
        self.log_in(account);
    }
}
