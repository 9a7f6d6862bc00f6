//! Transfers between accounts, and the check that what a keyspace holds once existed.
//!
//! Each transfer is a transaction that also appends its number to a journal. In a database it
//! creates a key of its own too, which no later transaction repairs. A state has existed exactly if
//! replaying its journal gives all its other keys.

use std::collections::BTreeSet;

use crate::runs::progress::Keyspace;
use crate::workloads::redis::reply::Reply;

pub(super) const ACCOUNTS: usize = 8;

/// A transfer that was sent. Its number is its place in the bank's list, and also its amount.
struct Transfer {
    from: usize,
    to: usize,
    sent_ns: u64,
    /// When it was acknowledged, and the length of the journal with it.
    acknowledged: Option<(u64, usize)>,
}

/// The keys of one slot, and all that clients have asked of them.
pub(super) struct Bank {
    pub(super) keyspace: Keyspace,
    tag: String,
    transfers: Vec<Transfer>,
}

/// The keys of a bank at one instant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct State {
    journal: Vec<usize>,
    balances: Vec<Option<i64>>,
    /// The transfers whose own keys exist.
    orders: BTreeSet<usize>,
}

impl State {
    /// The number of its keys, with the one that counts the audits.
    pub(super) fn keys(&self) -> usize {
        let accounts = self.balances.iter().flatten().count();
        1 + usize::from(!self.journal.is_empty()) + accounts + self.orders.len()
    }
}

impl Bank {
    pub(super) fn new(keyspace: Keyspace, number: usize) -> Bank {
        Bank {
            keyspace,
            tag: format!("{{bank-{number}}}"),
            transfers: Vec::new(),
        }
    }

    /// The name of one of its keys, as a client writes it.
    pub(super) fn key(&self, name: &str) -> String {
        format!("{}{name}", self.tag)
    }

    /// Notes a new transfer. Returns its number and its commands.
    pub(super) fn transfer(&mut self, from: usize, to: usize, now_ns: u64) -> (usize, Vec<String>) {
        let number = self.transfers.len();
        self.transfers.push(Transfer {
            from,
            to,
            sent_ns: now_ns,
            acknowledged: None,
        });
        let tag = &self.tag;
        let mut commands = vec![
            "MULTI".to_owned(),
            format!("RPUSH {tag}journal {number}"),
            format!("DECRBY {tag}account-{from} {number}"),
            format!("INCRBY {tag}account-{to} {number}"),
        ];
        commands.extend(self.keyspace.map(|_| format!("SET {tag}order-{number} 1")));
        commands.push("EXEC".to_owned());
        (number, commands)
    }

    /// Takes the reply to the `EXEC` of a transfer.
    pub(super) fn on_reply(&mut self, number: usize, reply: &Reply, now_ns: u64) {
        if let Reply::Array(results) = reply
            && let Some(&Reply::Integer(length)) = results.first()
        {
            self.transfers[number].acknowledged = Some((now_ns, length as usize));
        }
    }

    /// A transaction that reads all keys. It writes too, so that it never uses a weak quorum.
    pub(super) fn audit(&self) -> Vec<String> {
        let tag = &self.tag;
        let read = |name: &str, count: usize| {
            let keys = (0..count).map(|number| format!(" {tag}{name}-{number}"));
            format!("MGET{}", keys.collect::<String>())
        };
        let mut commands = vec![
            "MULTI".to_owned(),
            format!("INCR {tag}audits"),
            format!("LRANGE {tag}journal 0 -1"),
            read("account", ACCOUNTS),
        ];
        commands.extend(
            self.keyspace
                .map(|_| read("order", self.transfers.len() + 1)),
        );
        commands.push("EXEC".to_owned());
        commands
    }

    /// Reads the results of [`Bank::audit`].
    ///
    /// # Errors
    /// The result that is no value of such a key.
    pub(super) fn state(results: &[Reply]) -> Result<State, String> {
        let numbers = |place: usize| match results.get(place) {
            Some(Reply::Array(values)) => values.iter().map(number_of).collect(),
            None => Ok(Vec::new()),
            Some(other) => Err(format!("{other:?}")),
        };
        let journal: Vec<Option<i64>> = numbers(1)?;
        let orders = numbers(3)?.into_iter().enumerate();
        Ok(State {
            journal: journal.into_iter().flatten().map(|n| n as usize).collect(),
            balances: numbers(2)?,
            orders: orders.filter_map(|(n, value)| value.map(|_| n)).collect(),
        })
    }

    /// Why this state never existed, if so. `must_keep` is as in [`Bank::lost`].
    ///
    /// A survivor cannot know whether its last batch was committed. So a transfer that it may lose
    /// can also be in another place than the lost majority has given it.
    pub(super) fn tear(
        &self,
        state: &State,
        must_keep: impl Fn(u64, u64) -> bool,
    ) -> Option<String> {
        let mut balances = vec![None; ACCOUNTS];
        let mut seen = BTreeSet::new();
        for (place, &number) in state.journal.iter().enumerate() {
            let Some(transfer) = self.transfers.get(number).filter(|_| seen.insert(number)) else {
                return Some(format!("transfer {number} was not sent, or is there twice"));
            };
            if let Some((at_ns, length)) = transfer.acknowledged
                && length != place + 1
                && must_keep(transfer.sent_ns, at_ns)
            {
                let place = place + 1;
                return Some(format!(
                    "transfer {number} was entry {length}, and is entry {place}"
                ));
            }
            *balances[transfer.from].get_or_insert(0) -= number as i64;
            *balances[transfer.to].get_or_insert(0) += number as i64;
        }
        if self.keyspace.is_some() && state.orders != seen {
            let odd: Vec<_> = state.orders.symmetric_difference(&seen).collect();
            return Some(format!("the journal and the orders differ in {odd:?}"));
        }
        let found = &state.balances;
        (*found != balances).then(|| format!("the journal gives {balances:?}, not {found:?}"))
    }

    /// An acknowledged transfer that this state lacks. `must_keep` gets the times at which one was
    /// sent and acknowledged.
    pub(super) fn lost(
        &self,
        state: &State,
        must_keep: impl Fn(u64, u64) -> bool,
    ) -> Option<usize> {
        let mut transfers = self.transfers.iter().enumerate();
        transfers.position(|(number, transfer)| {
            let is_due = |(at_ns, _)| must_keep(transfer.sent_ns, at_ns);
            transfer.acknowledged.is_some_and(is_due) && !state.journal.contains(&number)
        })
    }
}

fn number_of(reply: &Reply) -> Result<Option<i64>, String> {
    match reply {
        Reply::Nil => Ok(None),
        Reply::Text(text) => text.parse().map(Some).map_err(|_| text.clone()),
        other => Err(format!("{other:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A database in which transfers 0 to 2 were acknowledged, each from account 0 to account 1.
    fn bank() -> Bank {
        let mut bank = Bank::new(Some(1), 0);
        for length in 1..=3 {
            let (number, _) = bank.transfer(0, 1, length);
            let reply = Reply::Array(vec![Reply::Integer(length as i64)]);
            bank.on_reply(number, &reply, length);
        }
        bank
    }

    fn state(journal: &[usize], moved: i64, orders: &[usize]) -> State {
        let mut balances = vec![None; ACCOUNTS];
        balances[..2].copy_from_slice(&[Some(-moved), Some(moved)]);
        State {
            journal: journal.to_vec(),
            balances,
            orders: orders.iter().copied().collect(),
        }
    }

    #[test]
    fn only_a_prefix_of_the_transfers_once_existed() {
        let bank = bank();
        assert_eq!(
            bank.tear(&state(&[0, 1, 2], 3, &[0, 1, 2]), |_, _| true),
            None
        );
        assert_eq!(bank.tear(&state(&[0, 1], 1, &[0, 1]), |_, _| true), None);
        for torn in [
            state(&[0, 1, 2], 3, &[0, 2]),
            state(&[0, 1], 3, &[0, 1]),
            state(&[0, 2], 2, &[0, 2]),
        ] {
            assert!(bank.tear(&torn, |_, _| true).is_some(), "{torn:?}");
        }
    }

    #[test]
    fn a_missing_transfer_counts_only_if_it_had_to_be_kept() {
        let stale = state(&[0, 1], 1, &[0, 1]);
        assert_eq!(bank().lost(&stale, |_, _| true), Some(2));
        assert_eq!(bank().lost(&stale, |sent_ns, _| sent_ns < 3), None);
    }
}
