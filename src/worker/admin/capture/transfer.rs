//! The task of a client that receives an RDB file.
//!
//! Invariant: a helper encodes the next part only when the client has read most of the last one, so a slow client costs
//! little memory, and a large collection delays no other client.

use crate::admin::capture::rdb_copy::RdbCopy;
use crate::config::REPLY_BYTES_MAX;
use crate::state::features::{Features, TaskContext};
use annulus_protocol::message::trace::WaitReason;
use annulus_reactor::task::{Poll, Task, WhenSilent};
use annulus_shared::offload::{HelperPool, Offloaded};

/// The next bytes, and whether they are the last; or why there are none.
type Part = Result<(Vec<u8>, bool), String>;

/// It has either the file or the job of the helper that has it.
pub(super) struct RdbTransfer {
    copy: Option<Box<RdbCopy>>,
    encoding: Option<Offloaded<(Box<RdbCopy>, Part)>>,
}

impl RdbTransfer {
    pub(super) fn new(copy: RdbCopy) -> Self {
        Self { copy: Some(Box::new(copy)), encoding: None }
    }
}

impl Task<Features> for RdbTransfer {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        context.watch_connection();
        let waker = context.waker();
        loop {
            let (Some(client), Some(connection)) = (context.client(), context.connection()) else {
                return Poll::Done;
            };
            if connection.session.closing {
                return Poll::Done;
            }
            if connection.waiting_bytes() > REPLY_BYTES_MAX && self.copy.is_some() {
                return context.wait_for_worker(WaitReason::Receivers);
            }
            if let Some(mut copy) = self.copy.take() {
                self.encoding = Some(context.worker.shared.run_in_pool(HelperPool::Long, move |shared| {
                    let part = copy.next(&shared.store);
                    (copy, part)
                }));
            }
            let Some((copy, part)) = self.encoding.as_ref().and_then(|job| job.poll(&waker)) else {
                return Poll::Wait(WaitReason::Helper);
            };
            let (bytes, is_last) = part.unwrap_or_else(|why| {
                let why = format!("its RDB file is incomplete: {why}");
                context.connections.record_cut(context.worker, client.slot, &why);
                (Vec::new(), true)
            });
            if is_last {
                return context.reply(|_, session, output| {
                    output.give(bytes);
                    session.closing = true;
                });
            }
            let mut output = context.connections.take_output(client.slot);
            output.give(bytes);
            context.connections.send(context.worker, client.slot, output);
            context.connections.settle(context.worker, client.slot);
            self.copy = Some(copy);
        }
    }

    fn uses_store(&self) -> bool {
        false
    }

    fn when_silent(&self) -> WhenSilent {
        WhenSilent::Skipped
    }
}
