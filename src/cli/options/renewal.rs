//! Gives a running node the new content of its files with secrets and certificates.
//!
//! Invariant: what cannot be used changes nothing. Contents are compared, not times, because Kubernetes renews a file
//! by pointing a link elsewhere. Without SIGHUP, a content is used when two readings in a row have found it, so that a
//! file that is being written, or a certificate whose key follows in a moment, is left alone.

use std::path::PathBuf;

use xxhash_rust::xxh3::xxh3_128;

use super::{Options, input};
use annulus_core::config::Password;
use annulus_protocol::node::{Config, HttpTokens};
use annulus_protocol::tls::Identity;
use annulus_server::RunningNode;

/// What is renewed as a whole.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Secret {
    Password,
    SentinelPassword,
    Token,
    Identity,
}

impl Secret {
    const fn name(self) -> &'static str {
        match self {
            Self::Password => "the password",
            Self::SentinelPassword => "the Sentinel password",
            Self::Token => "the HTTP token",
            Self::Identity => "this node's identity",
        }
    }
}

/// A hash of the content of each file; `None` for one that cannot be read.
type Contents = Vec<Option<u128>>;

/// The files of one secret.
struct Watched {
    secret: Secret,
    paths: Vec<PathBuf>,
    /// What was last used, or found to be unusable.
    tried: Contents,
    /// Whether it was unusable. It is tried again, because the system may only have lacked a descriptor to read it.
    has_failed: bool,
    /// What the last reading has found.
    seen: Contents,
}

fn contents(paths: &[PathBuf]) -> Contents {
    paths.iter().map(|path| input::read_bytes(path).ok().map(|bytes| xxh3_128(&bytes))).collect()
}

/// What replaces the secrets that only a running node has.
struct Setters {
    password: Box<dyn Fn(Password) + Send>,
    sentinel_password: Box<dyn Fn(Password) + Send>,
    tokens: Box<dyn Fn(HttpTokens) + Send>,
}

/// The watched files, and what they are for.
pub(crate) struct Renewal {
    options: Options,
    watched: Vec<Watched>,
    identity: Option<Identity>,
    node: Option<Setters>,
}

impl Renewal {
    /// Records what the files contain. This must happen before the configuration is made, or a renewal in between would
    /// be missed.
    pub(crate) fn new(options: &Options) -> Self {
        let Options { cluster_secret_file, tls_cert, tls_key, tls_ca, tls_client_ca, .. } = options;
        let files = [
            (Secret::Password, vec![&options.password_file]),
            (Secret::SentinelPassword, vec![&options.sentinel_password_file]),
            (Secret::Token, vec![&options.http_token_file, &options.console_token_file]),
            (Secret::Identity, vec![cluster_secret_file, tls_cert, tls_key, tls_ca, tls_client_ca]),
        ];
        let watched = files.into_iter().filter_map(|(secret, paths)| {
            let paths: Vec<PathBuf> = paths.into_iter().flatten().cloned().collect();
            let seen = contents(&paths);
            (!paths.is_empty()).then(|| Watched {
                secret,
                paths,
                tried: seen.clone(),
                has_failed: false,
                seen,
            })
        });
        Self { options: options.clone(), watched: watched.collect(), identity: None, node: None }
    }

    /// Whether there are files to watch.
    pub(crate) const fn has_files(&self) -> bool {
        !self.watched.is_empty()
    }

    /// Renews the identity from now on: a node that waits to join may be waiting for just that.
    pub(crate) fn begin(&mut self, config: &Config) {
        let of_cluster = config.cluster.as_ref().and_then(|cluster| cluster.identity.clone());
        self.identity = of_cluster.or_else(|| config.tls.as_ref().map(|tls| tls.identity.clone()));
    }

    /// Renews the passwords and the token too from now on.
    pub(crate) fn begin_serving(&mut self, node: &RunningNode) {
        self.node = Some(Setters {
            password: Box::new(node.password_setter()),
            sentinel_password: Box::new(node.sentinel_password_setter()),
            tokens: Box::new(node.token_setter()),
        });
    }

    /// Reads the files, and uses those that have changed and stayed so since the last call.
    pub(crate) fn poll(&mut self) {
        for place in 0..self.watched.len() {
            let Watched { secret, paths, tried, has_failed, seen } = &mut self.watched[place];
            let secret = *secret;
            let before = std::mem::replace(seen, contents(paths));
            let is_new = seen != tried;
            if *seen != before || !is_new && !*has_failed || self.node.is_none() && secret != Secret::Identity
            {
                continue;
            }
            *tried = before;
            let renewed = self.renew(secret);
            self.watched[place].has_failed = renewed.is_err();
            match renewed {
                Ok(()) => {
                    tracing::info!("renewed {}, because a file has changed; connections stay", secret.name());
                }
                Err(error) if is_new => {
                    tracing::error!("a file has changed, but {} stays as it was: {error}", secret.name());
                }
                Err(_) => {}
            }
        }
    }

    /// Uses all files at once, whether they have changed or not.
    pub(crate) fn reload(&mut self) {
        if !self.has_files() {
            tracing::info!("SIGHUP: nothing to read again, the node has no password file and no identity");
        }
        for place in 0..self.watched.len() {
            let Watched { secret, paths, tried, .. } = &mut self.watched[place];
            *tried = contents(paths);
            let secret = *secret;
            let renewed = self.renew(secret);
            self.watched[place].has_failed = renewed.is_err();
            match (renewed, secret) {
                (Err(error), _) => tracing::error!("SIGHUP: {} stays as it was: {error}", secret.name()),
                (_, Secret::Password) => {
                    tracing::info!("SIGHUP: read the password file again; clients that are connected stay");
                }
                (_, Secret::SentinelPassword) => tracing::info!("SIGHUP: read the Sentinel password again"),
                (_, Secret::Token) => tracing::info!("SIGHUP: read the HTTP token again"),
                (_, Secret::Identity) => {
                    tracing::info!("SIGHUP: read this node's identity again; links that are up stay");
                }
            }
        }
    }

    /// Reads and checks a secret as the start does, and replaces the one in use.
    fn renew(&self, secret: Secret) -> Result<(), Box<dyn std::error::Error>> {
        let options = &self.options;
        match (secret, &self.node) {
            (Secret::Password, Some(node)) => options.password()?.into_iter().for_each(&node.password),
            (Secret::SentinelPassword, Some(node)) => {
                options.sentinel_password()?.into_iter().for_each(&node.sentinel_password);
            }
            (Secret::Token, Some(node)) => options.tokens()?.into_iter().for_each(&node.tokens),
            (Secret::Password | Secret::SentinelPassword | Secret::Token, None) => {
                return Err("the node does not serve yet".into());
            }
            (Secret::Identity, _) => {
                let Some(renewed) = options.identity()? else { return Ok(()) };
                match options.check_certificate(&renewed) {
                    Some(found) if found.is_error => return Err(found.message.into()),
                    Some(found) => tracing::warn!("{}", found.message),
                    None => {}
                }
                self.identity.iter().for_each(|current| current.renew(&renewed));
            }
        }
        options.check_secrets().iter().for_each(|found| tracing::warn!("{}", found.message));
        Ok(())
    }
}
