//! Transfers between accounts, and the audits that find money that was lost or made.
//!
//! Invariant: all accounts begin at zero, so they always add up to zero. Each transfer also appends its number to a
//! journal of its client. The journals thus tell which transfers of unknown outcome took effect, and with that the
//! exact balance of each account.

use std::time::Instant;

use annulus_history::serializability::Ending;

use super::client::{Client, Form};
use super::lists::tokens;
use crate::load::Load;
use annulus_tools::resp::{Reply, command};

/// The transfers in one key of a journal, and the keys of journals that are read in one transaction.
const PAGE_TRANSFERS: usize = 64;
const PAGES_AT_ONCE: usize = 32;

#[derive(Clone, Copy)]
struct Transfer {
    from: usize,
    to: usize,
    amount: i64,
    ending: Ending,
}

/// The transfers of one client, by their numbers.
#[derive(Default)]
pub(super) struct Transfers {
    sent: Vec<Transfer>,
    /// Whether the last transfer used `WATCH` and was refused, so that it is to be repeated.
    pub(super) is_looping: bool,
    pub(super) loops_finished: u64,
    pub(super) audits: u64,
    /// The first audit that did not add up.
    pub(super) violation: Option<String>,
}

impl Transfers {
    pub(super) fn done(&self) -> u64 {
        self.sent.iter().filter(|transfer| matches!(transfer.ending, Ending::Done(_))).count() as u64
    }

    pub(super) fn transfer(&mut self, client: &mut Client<'_>) {
        let load = client.load;
        let count = account_count(client.load);
        let from = client.random.usize(..count);
        let to = (from + client.random.usize(1..count)) % count;
        let fresh = Transfer { from, to, amount: client.random.i64(1..=100), ending: Ending::Refused };
        let transfer = self.sent.last().copied().filter(|_| self.is_looping).unwrap_or(fresh);
        let keys = [transfer.from, transfer.to].map(|number| account(load, number));
        let changes = [-transfer.amount, transfer.amount];
        let watches = self.is_looping || client.random.u8(..3) == 0;
        let (form, name, words) = if watches {
            let Some(values) = client.watch(&keys) else { return };
            (Form::Multi, "SET", [0, 1].map(|side| balance(&values[side]).saturating_add(changes[side])))
        } else {
            (client.any_form(), "INCRBY", changes)
        };
        let number = self.sent.len();
        let commands = [
            command(&[name, &keys[0], &words[0].to_string()]),
            command(&["APPEND", &page(load, client.number, number / PAGE_TRANSFERS), &format!("{number} ")]),
            command(&[name, &keys[1], &words[1].to_string()]),
        ];
        let ending = client.send(form, &commands).ending;
        self.sent.push(Transfer { ending, ..transfer });
        self.is_looping = watches && ending == Ending::Refused;
        self.loops_finished += u64::from(watches && matches!(ending, Ending::Done(_)));
    }

    /// Reads all accounts in one transaction.
    pub(super) fn audit(&mut self, client: &mut Client<'_>) {
        let commands: Vec<_> = accounts(client.load).iter().map(|key| command(&["GET", key])).collect();
        let form = client.any_form();
        let sent = client.send(form, &commands);
        self.audits += u64::from(matches!(sent.ending, Ending::Done(_)));
        let sum: i128 = sent.replies.iter().map(|reply| i128::from(balance(reply))).sum();
        if sum != 0 && self.violation.is_none() {
            let number = client.number;
            let began = sent.began;
            self.violation =
                Some(format!("the accounts add up to {sum}, not 0, for client {number} at {began}"));
        }
    }

    /// Adds the transfers in this client's journal to `balances`. Returns the first that contradicts its outcome.
    fn book(&self, client: usize, journal: &[u64], balances: &mut [i64]) -> Option<String> {
        let mut counts = vec![0_u32; self.sent.len()];
        for &number in journal {
            let Some(transfer) = self.sent.get(number as usize) else {
                return Some(format!("the journal of client {client} has a transfer that it never sent"));
            };
            counts[number as usize] += 1;
            balances[transfer.from] -= transfer.amount;
            balances[transfer.to] += transfer.amount;
        }
        self.sent.iter().zip(counts).enumerate().find_map(|(number, (transfer, count))| {
            let fate = match (transfer.ending, count) {
                (_, 2..) => "was made more than once",
                (Ending::Done(_), 0) => "was acknowledged and is lost",
                (Ending::Refused, 1) => "was refused and took effect",
                _ => return None,
            };
            let Transfer { from, to, amount, .. } = transfer;
            Some(format!(
                "transfer {number} of client {client}, {amount} from account {from} to {to}, {fate}"
            ))
        })
    }
}

/// Compares the transfers of all clients with the journals and the accounts. Returns the first contradiction, or an
/// error if the keys cannot be read before the deadline.
pub(super) fn settle(
    all: &[Transfers],
    reader: &mut Client<'_>,
    deadline: Instant,
) -> Result<Option<String>, String> {
    let (journals, found) = read_books(all, reader, deadline)
        .ok_or_else(|| format!("the accounts could not be read at the end: {}", reader.last_error))?;
    let mut balances = vec![0; found.len()];
    let wrong = (0..all.len()).find_map(|client| all[client].book(client, &journals[client], &mut balances));
    Ok(wrong.or_else(|| {
        let account = (0..found.len()).find(|&account| balance(&found[account]) != balances[account])?;
        let found = found[account].text();
        let expected = balances[account];
        Some(format!(
            "account {account} holds {found:?}, but the transfers that took effect leave {expected}"
        ))
    }))
}

/// The journals and the accounts at one moment. A transfer of unknown outcome may still take effect, so the journals
/// must be the same before and after the accounts are read.
fn read_books(
    all: &[Transfers],
    reader: &mut Client<'_>,
    deadline: Instant,
) -> Option<(Vec<Vec<u64>>, Vec<Reply>)> {
    let mut before = read_journals(all, reader, deadline)?;
    loop {
        let found = reader.read(&accounts(reader.load), deadline)?.replies;
        let after = read_journals(all, reader, deadline)?;
        if after == before {
            return Some((after, found));
        }
        before = (Instant::now() < deadline).then_some(after)?;
    }
}

fn read_journals(all: &[Transfers], reader: &mut Client<'_>, deadline: Instant) -> Option<Vec<Vec<u64>>> {
    let mut journals = Vec::new();
    for (client, transfers) in (0..).zip(all) {
        let mut journal = Vec::new();
        for keys in pages(reader.load, client, transfers).chunks(PAGES_AT_ONCE) {
            journal.extend(reader.read(keys, deadline)?.replies.iter().flat_map(tokens));
        }
        journals.push(journal);
    }
    Some(journals)
}

/// The keys of all accounts and journals.
pub(super) fn names(load: &Load, all: &[Transfers]) -> Vec<String> {
    let journals = (0..).zip(all).flat_map(|(client, transfers)| pages(load, client, transfers));
    accounts(load).into_iter().chain(journals).collect()
}

fn account_count(load: &Load) -> usize {
    load.options.keys.max(2) as usize
}

pub(super) fn accounts(load: &Load) -> Vec<String> {
    (0..account_count(load)).map(|number| account(load, number)).collect()
}

fn account(load: &Load, number: usize) -> String {
    format!("{}account:{number}", load.prefix)
}

fn pages(load: &Load, client: u32, transfers: &Transfers) -> Vec<String> {
    (0..transfers.sent.len().div_ceil(PAGE_TRANSFERS)).map(|number| page(load, client, number)).collect()
}

fn page(load: &Load, client: u32, number: usize) -> String {
    format!("{}journal:{client}:{number}", load.prefix)
}

/// A value that is no number becomes a balance that no account can reach.
fn balance(reply: &Reply) -> i64 {
    if *reply == Reply::Nil { 0 } else { reply.text().parse().unwrap_or(i64::MAX) }
}
