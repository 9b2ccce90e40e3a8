//! How a worker replaces its connections.
//!
//! Invariant: a connection gets no more operations than `--reconnect-every` allows. In a closed loop it keeps its place
//! until they are answered. An open loop does not wait for replies, so there it gives up its place with its last
//! request, and is closed after its last reply.

use std::time::Instant;

use mio::Token;

use super::Worker;
use crate::load::connection::Connection;
use crate::load::dialect::Dialect;
use crate::load::reconnect::Missing;
use crate::load::stage::Failed;

impl<D: Dialect> Worker<'_, D> {
    /// Number of its connections, including those that are being opened in the place of spent ones.
    pub(crate) const fn connected(&self) -> usize {
        self.live + self.renewing
    }

    /// Asks for a connection in the place of one that has left it.
    pub(super) fn replace(&mut self, number: usize, connection: &Connection<D>, is_spent: bool) {
        let since = Instant::now();
        self.live -= 1;
        self.renewing += usize::from(is_spent);
        self.idle_since = Some(since);
        if let Some(replacements) = &self.replacements {
            // The receiver exists as long as the run.
            let _ = replacements.missing.send(Missing {
                worker: self.number,
                number,
                target: connection.target,
                stream: connection.stream.clone(),
                to_preload: connection.to_preload.clone(),
                is_spent,
                since,
            });
        }
    }

    /// Moves a connection that has got its last request of an open loop behind the places, and asks for another.
    #[cold]
    pub(super) fn retire(&mut self, number: usize) -> Result<(), Failed> {
        let Some(mut connection) = self.connections[number].take() else { return Ok(()) };
        self.replace(number, &connection, true);
        let free = (self.places..self.connections.len()).find(|it| self.connections[*it].is_none());
        let retired = free.unwrap_or_else(|| {
            self.connections.push(None);
            self.connections.len() - 1
        });
        connection.socket.move_to(Token(retired)).map_err(Failed::Loop)?;
        self.connections[retired] = Some(connection);
        self.touched.push(retired);
        Ok(())
    }

    /// Closes a connection whose last operation is answered, unless it has a place and no other is to follow.
    #[cold]
    pub(super) fn close_spent(&mut self, number: usize) {
        if number >= self.places {
            self.connections[number] = None;
        } else if self.requests.more()
            && let Some(connection) = self.connections[number].take()
        {
            self.replace(number, &connection, true);
        }
    }

    /// Adds the connections that have been opened.
    pub(super) fn take_replacements(&mut self) -> Result<(), Failed> {
        while let Some(Ok(made)) = self.replacements.as_ref().map(|replacements| replacements.made.try_recv())
        {
            let (Missing { number, to_preload, is_spent, .. }, mut connection) =
                made.map_err(Failed::Unwelcome)?;
            connection.socket.register(&self.registry, Token(number)).map_err(Failed::Loop)?;
            connection.to_preload = to_preload;
            if let Some(operations) = self.connection_limits.operations_max {
                connection.operations_left = operations as usize;
            }
            if is_spent {
                self.renewing -= 1;
            } else {
                self.replaced.push(connection.target);
            }
            self.connections[number] = Some(connection);
            self.live += 1;
            self.unpark(number);
            let sent = self.send(number);
            self.tend(number, sent)?;
        }
        Ok(())
    }
}
