//! Sends several requests together: a pipeline has one frame per request, a batch has one frame for all.
//!
//! Invariant: outcomes are in the order of the requests, whatever the order of the responses. A request without a
//! response has an unknown outcome. Neither is a transaction.

use std::fmt;

use super::connection::{Places, place_items};
use super::{Client, Error, refusal_or_reply};
use annulus_protocol::codec::client::{RequestBatchWriter, decode_response, encode_request};
use annulus_protocol::codec::frame::{Split, split_frame};
use annulus_protocol::codec::{Field, FrameLimits};
use annulus_protocol::message::{Envelope, Outcome, Reply, Request, RequestId};

/// Requests that are sent together and answered individually.
pub struct Pipeline<'c> {
    client: &'c mut Client,
    sent: Vec<u8>,
    first_id: RequestId,
    count: u32,
}

/// The requests are left out, because one may be a login.
impl fmt::Debug for Pipeline<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Pipeline")
            .field("client", &self.client)
            .field("count", &self.count)
            .finish_non_exhaustive()
    }
}

impl<'c> Pipeline<'c> {
    pub(crate) const fn new(client: &'c mut Client) -> Self {
        let first_id = RequestId(client.next_id);
        Self { client, sent: Vec::new(), first_id, count: 0 }
    }

    /// Adds a request with the client's level.
    ///
    /// # Errors
    ///
    /// [`Error::TooLarge`]; the request is not added.
    pub fn push(&mut self, request: Request<'_>) -> Result<&mut Self, Error> {
        self.client.check_size(&request)?;
        let id = RequestId(self.first_id.0.wrapping_add(self.count));
        encode_request(
            &Envelope { id, level: self.client.level, request, durable: self.client.options.durable },
            &mut self.sent,
        );
        self.count += 1;
        Ok(self)
    }

    /// Sends the requests, and receives responses at the same time, so that any number is possible.
    ///
    /// # Errors
    ///
    /// Only if nothing was sent. Later errors are in [`Answers::interruption`].
    pub fn run(self) -> Result<Answers, Error> {
        let Self { client, sent, first_id, count } = self;
        client.next_id = first_id.0.wrapping_add(count);
        let mut received = Vec::new();
        let mut places = Places::awaiting(first_id, count);
        let connection = client.connection.as_mut().ok_or(Error::NotConnected)?;
        let interruption = connection.exchange_many(&sent, &mut received, &mut places).err();
        if interruption.is_some() {
            client.connection = None;
        }
        Ok(Answers { received, places, limits: client.options.limits, interruption })
    }
}

/// Requests that are sent in one frame and answered in one.
pub struct Batch<'c> {
    client: &'c mut Client,
    sent: Vec<u8>,
    id: RequestId,
    writer: RequestBatchWriter,
}

/// The requests are left out, because one may be a login.
impl fmt::Debug for Batch<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.writer.count();
        out.debug_struct("Batch").field("client", &self.client).field("count", &count).finish_non_exhaustive()
    }
}

impl<'c> Batch<'c> {
    pub(crate) fn new(client: &'c mut Client) -> Self {
        let mut sent = Vec::new();
        let id = client.next_id();
        let writer = RequestBatchWriter::begin(id, client.level, client.options.durable, &mut sent);
        Self { client, sent, id, writer }
    }

    /// Adds a request.
    ///
    /// # Errors
    ///
    /// [`Error::TooLarge`] if the request or the whole batch is too large; the request is not added.
    pub fn push(&mut self, request: Request<'_>) -> Result<&mut Self, Error> {
        self.client.check_size(&request)?;
        let limits = self.client.options.limits;
        if self.writer.count() >= limits.batch_count_max {
            return Err(Error::TooLarge { field: Field::BatchCount });
        }
        let before = self.sent.len();
        let envelope = Envelope { id: RequestId(self.writer.count()), level: None, request, durable: false };
        let writer = self.writer.clone();
        self.writer.push(&envelope, &mut self.sent);
        if self.writer.frame_bytes(&self.sent) > limits.frame_bytes_max as usize {
            self.sent.truncate(before);
            self.writer = writer;
            return Err(Error::TooLarge { field: Field::FrameLength });
        }
        Ok(self)
    }

    /// Sends the batch, and waits for the response.
    ///
    /// # Errors
    ///
    /// If there is no response to the batch; see [`Error::may_have_applied`]. Refusals of single requests are in the
    /// result.
    pub fn run(mut self) -> Result<Answers, Error> {
        let limits = self.client.options.limits;
        let count = self.writer.count();
        self.writer.finish(&mut self.sent);
        let mut received = Vec::new();
        let mut place = Places::awaiting(self.id, 1);
        self.client
            .with_connection(|connection| connection.exchange(&self.sent, &mut received, &mut place))?;
        let items_bytes = match refusal_or_reply(outcome_at(&received, &limits))? {
            Reply::Batch(outcomes) if outcomes.count() == count => Some(outcomes.frames.len()),
            _ => None,
        };
        let mut places = Places::awaiting(RequestId(0), count);
        self.client.with_connection(|_| {
            let at = received.len() - items_bytes.ok_or(Error::UnexpectedAnswer)?;
            place_items(&received, at, &limits, &mut places)
        })?;
        Ok(Answers { received, places, limits, interruption: None })
    }
}

/// The outcomes of a pipeline or batch, in the order of the requests.
#[derive(Debug)]
pub struct Answers {
    received: Vec<u8>,
    places: Places,
    limits: FrameLimits,
    interruption: Option<Error>,
}

impl Answers {
    /// Number of requests.
    #[must_use]
    pub fn len(&self) -> usize {
        self.places.places.len()
    }

    /// Whether there were no requests.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.places.places.is_empty()
    }

    /// The error that ended the connection before all responses had arrived, if any.
    #[must_use]
    pub const fn interruption(&self) -> Option<&Error> {
        self.interruption.as_ref()
    }

    /// The outcome of the request with this index; `None` if there is no such request.
    #[must_use]
    pub fn outcome(&self, index: usize) -> Option<Outcome<'_>> {
        let place = self.places.places.get(index)?;
        Some(match place {
            Some(place) => outcome_at(&self.received[place.clone()], &self.limits),
            None => Outcome::Unknown { message: "the connection ended before the answer" },
        })
    }

    /// All outcomes.
    pub fn iter(&self) -> impl Iterator<Item = Outcome<'_>> {
        (0..self.len()).filter_map(|index| self.outcome(index))
    }
}

/// Decodes the outcome in a frame that was validated when it was received.
pub(crate) fn outcome_at<'a>(frame: &'a [u8], limits: &FrameLimits) -> Outcome<'a> {
    let Ok(Split::Frame(frame)) = split_frame(frame, limits) else {
        unreachable!("a received frame is whole");
    };
    let (_, outcome) = decode_response(frame).expect("decoded once already");
    outcome
}
