//! The operations of [`Client`](super::Client) and [`ClusterClient`](super::ClusterClient).
//!
//! Invariant: each is a typed form of [`Operations::call`].

use super::{ConditionalWrite, Entry, Error, Scan, wrong_kind};
use annulus_core::types::Version;
use annulus_protocol::codec::{Fault, Field, ProtocolError};
use annulus_protocol::message::description::Cluster;
use annulus_protocol::message::{Condition, ExpiryChange, Refusal, Reply, Request, Stats};

/// Typed requests of the native protocol.
pub trait Operations {
    /// Sends any request, and returns the reply.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    fn call(&mut self, request: Request<'_>) -> Result<Reply<'_>, Error>;

    /// Checks that the node responds.
    ///
    /// # Errors
    ///
    /// See [`Error`]; this applies to all requests below.
    fn ping(&mut self) -> Result<(), Error> {
        match self.call(Request::Ping)? {
            Reply::Pong => Ok(()),
            _ => Err(wrong_kind()),
        }
    }

    /// The value of `key`, if it exists.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    fn get(&mut self, key: &[u8]) -> Result<Option<Entry>, Error> {
        read(self, Request::Get { key })
    }

    /// A part of the value of `key`, from `start` to `end` inclusive; negative offsets count from the end.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    fn get_range(&mut self, key: &[u8], start: i64, end: i64) -> Result<Option<Entry>, Error> {
        read(self, Request::GetRange { key, start, end })
    }

    /// Stores `value` under `key`, without an expiry.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<Version, Error> {
        write(self, Request::Put { key, value, condition: Condition::Always, expiry: ExpiryChange::Clear })?
            .ok_or_else(wrong_kind)
    }

    /// Stores `value` under `key` if `condition` is met, and changes the expiry.
    ///
    /// # Errors
    ///
    /// See [`Error`]. An unmet condition is not an error.
    fn put_with(
        &mut self,
        key: &[u8],
        value: &[u8],
        condition: Condition,
        expiry: ExpiryChange,
    ) -> Result<ConditionalWrite, Error> {
        match write(self, Request::Put { key, value, condition, expiry }) {
            Ok(version) => version.map(ConditionalWrite::Written).ok_or_else(wrong_kind),
            Err(Error::Refused { reason: Refusal::ConditionFailed { current }, .. }) => {
                Ok(ConditionalWrite::NotWritten { current })
            }
            Err(error) => Err(error),
        }
    }

    /// Stores `value` under `key` if the key does not exist.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    fn put_if_absent(&mut self, key: &[u8], value: &[u8]) -> Result<ConditionalWrite, Error> {
        self.put_with(key, value, Condition::Absent, ExpiryChange::Clear)
    }

    /// Stores `value` under `key` if the key has exactly the version `expected`. The expiry is not changed.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    fn compare_and_set(
        &mut self,
        key: &[u8],
        expected: Version,
        value: &[u8],
    ) -> Result<ConditionalWrite, Error> {
        self.put_with(key, value, Condition::VersionIs(expected), ExpiryChange::Keep)
    }

    /// Removes `key`. Returns whether it existed.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    fn remove(&mut self, key: &[u8]) -> Result<bool, Error> {
        match self.call(Request::Remove { key, condition: Condition::Always })? {
            Reply::Removed { existed } => Ok(existed),
            _ => Err(wrong_kind()),
        }
    }

    /// Adds `delta` to the number in `key`, and returns the result. A missing key counts as 0.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    fn increment(&mut self, key: &[u8], delta: i64) -> Result<i64, Error> {
        match self.call(Request::Increment { key, delta })? {
            Reply::Integer { value, .. } => Ok(value),
            _ => Err(wrong_kind()),
        }
    }

    /// Appends `value` to the value of `key`, and returns the new length. A missing key counts as empty.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    fn append(&mut self, key: &[u8], value: &[u8]) -> Result<u64, Error> {
        match self.call(Request::Append { key, value })? {
            Reply::Length { bytes, .. } => Ok(bytes),
            _ => Err(wrong_kind()),
        }
    }

    /// Changes the expiry of `key`. Returns the new version, or `None` if the key does not exist.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    fn expire(&mut self, key: &[u8], expiry: ExpiryChange) -> Result<Option<Version>, Error> {
        write(self, Request::Expire { key, expiry })
    }

    /// Iterates over all keys. Keys that are created or removed meanwhile may be missing.
    fn scan(&mut self) -> Scan<'_, Self>
    where
        Self: Sized,
    {
        Scan::new(self)
    }

    /// The node's statistics since its start.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    fn stats(&mut self) -> Result<Stats<'_>, Error> {
        match self.call(Request::Stats)? {
            Reply::Stats(stats) => Ok(stats),
            _ => Err(wrong_kind()),
        }
    }

    /// The cluster in the node's view; `None` for a standalone node.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    fn cluster(&mut self) -> Result<Option<Cluster>, Error> {
        match self.call(Request::Cluster) {
            Ok(Reply::Cluster { json }) => {
                let malformed = ProtocolError {
                    field: Field::Description,
                    fault: Fault::Undefined,
                    id: None,
                    ends_connection: true,
                };
                serde_json::from_str(json).map(Some).map_err(|_| Error::Protocol(malformed))
            }
            Ok(_) => Err(wrong_kind()),
            Err(Error::Refused { reason: Refusal::Standalone, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn read<C: Operations + ?Sized>(client: &mut C, request: Request<'_>) -> Result<Option<Entry>, Error> {
    match client.call(request)? {
        Reply::Absent => Ok(None),
        Reply::Value { version, expires_at, value } => {
            Ok(Some(Entry { version, expires_at, value: value.to_vec() }))
        }
        _ => Err(wrong_kind()),
    }
}

fn write<C: Operations + ?Sized>(client: &mut C, request: Request<'_>) -> Result<Option<Version>, Error> {
    match client.call(request)? {
        Reply::Absent => Ok(None),
        Reply::Written { version } => Ok(Some(version)),
        _ => Err(wrong_kind()),
    }
}
