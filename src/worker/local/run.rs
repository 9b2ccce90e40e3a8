//! Runs a parsed command on the store of a node with all keys.

use crate::local::context::LocalContext;
use crate::local::{memory_tasks, per_key, updates, walk};
use annulus_command::{Command, Read, Reply, write};
use annulus_core::types::Version;
use annulus_execute::reads;
use annulus_execute::stop::Stop;
use annulus_protocol::codec::resp::reply;

impl LocalContext<'_> {
    /// Runs a command whose sizes were checked, or starts it. After an error nothing was changed, unless it says so.
    #[inline(always)]
    pub(crate) fn run(&mut self, command: Command<'_>) -> Result<(), Stop> {
        match command {
            Command::Read { key, read: Read::Frequency }
                if self.worker.shared.store.cache().evictor().evicts() =>
            {
                let (frequency, is_here) = self.worker.frequency(self.hash, key)?;
                let reply = if is_here { Reply::Integer(frequency.into()) } else { Reply::Nil };
                write(self.dialect, &reply, Version::default(), self.out.bytes());
                Ok(())
            }
            Command::Read { key, read } => {
                if read.looks_at_all() || matches!(read, Read::Range { .. }) {
                    reads::leave_if_large(self.worker, self.hash, key, read)?;
                }
                reads::read_one(self.worker, self.operation, self.hash, key, read, self.dialect, self.out)
                    .map_err(Stop::from)
            }
            Command::Update { key, update } => updates::run(self, key, &update, None),
            Command::PerKey { each, keys, arguments } => per_key::run(self, each, keys, &arguments),
            Command::Scan(scan) => walk::run(self, *scan),
            Command::MultiKey { .. } => unreachable!("it is a program, and no native request is one"),
            Command::Memory(task) => {
                memory_tasks::answer(&self.worker.shared, task, self.dialect, self.out.bytes());
                Ok(())
            }
            Command::Help(lines) => {
                reply::lines(self.out.bytes(), lines);
                Ok(())
            }
        }
    }
}
