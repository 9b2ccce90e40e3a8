//! The steps of one task that are under way or wait for their turn.
//!
//! Invariant: each step is sent once, and only a bounded number at a time, so that a transaction with many keys does
//! not take all operations of its worker.

use std::collections::VecDeque;

use crate::config::STEPS_MAX;
use crate::transaction::interface::{Output, Ticket};
use crate::transaction::sink::Sink;
use crate::transaction::step::{Step, StepTail};
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::types::Version;

/// What is asked about a key.
enum Request {
    Change(Vec<u8>),
    Check(Version),
}

#[derive(Default)]
pub(super) struct Window {
    /// The index of each step's key, the key, and the request.
    unsent: VecDeque<(u32, Vec<u8>, Request)>,
    under_way: usize,
}

impl Window {
    /// Adds a step for the key with this index.
    pub(super) fn add(&mut self, place: usize, key: &[u8], step: &Step<'_>) {
        self.unsent.push_back((place as u32, key.to_vec(), Request::Change(step.encode())));
    }

    pub(super) fn add_with(&mut self, place: usize, key: &[u8], step: &Step<'_>, tail: StepTail) {
        self.unsent.push_back((place as u32, key.to_vec(), Request::Change(step.encode_with(tail))));
    }

    /// Adds a step that is encoded already.
    pub(super) fn add_encoded(&mut self, place: usize, key: &[u8], change: Vec<u8>) {
        self.unsent.push_back((place as u32, key.to_vec(), Request::Change(change)));
    }

    /// Adds the question whether a key still has this version.
    pub(super) fn add_check(&mut self, place: usize, key: &[u8], version: Version) {
        self.unsent.push_back((place as u32, key.to_vec(), Request::Check(version)));
    }

    pub(super) fn has_sent_all(&self) -> bool {
        self.unsent.is_empty()
    }

    pub(super) fn record_answer(&mut self) {
        assert_invariants(first_violation!([(self.under_way > 0, "each step gets one answer")]));
        self.under_way -= 1;
    }

    /// Drops the steps that were not sent, and returns the indexes of their keys.
    pub(super) fn cancel(&mut self) -> impl Iterator<Item = usize> {
        self.unsent.drain(..).map(|(place, ..)| place as usize)
    }

    /// Sends as many steps as may be under way; returns whether any is.
    pub(super) fn send(&mut self, task: u32, durable: bool, sink: &mut Sink) -> bool {
        while self.under_way < STEPS_MAX
            && let Some((place, key, request)) = self.unsent.pop_front()
        {
            self.under_way += 1;
            let is_final = matches!(&request, Request::Change(change) if Step::commits(change));
            let ticket = Ticket { task, key: place, is_final };
            sink.outputs.push(match request {
                Request::Change(change) => {
                    Output::Change { ticket: Some(ticket), key, change, durable, adds: false }
                }
                Request::Check(version) => Output::Check { ticket, key, version, durable },
            });
        }
        self.under_way > 0
    }
}
