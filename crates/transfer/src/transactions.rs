//! Groups the commands of an append-only file or a replication stream into transactions.

use std::io::BufRead;

use bytes::Bytes;
use mds_commands::Args;

use crate::Result;
use crate::error::bad_input;
use crate::redis::read_command;

/// The most bytes of one transaction, which is held in memory until its `EXEC`.
const BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// A single command, or those between `MULTI` and `EXEC`.
#[derive(Debug)]
pub struct Transaction {
    /// Each command with the offset behind it.
    pub commands: Vec<(u64, Vec<Bytes>)>,
    /// The offset behind the transaction.
    pub end: u64,
}

impl Transaction {
    /// Reads the transaction that begins at this offset. `None` if the input ends before it does.
    ///
    /// # Errors
    /// The input is no command, or the transaction is too long.
    pub fn read(input: &mut dyn BufRead, start: u64) -> Result<Option<Transaction>> {
        let (mut commands, mut end, mut is_open) = (Vec::new(), start, false);
        while let Some((words, length)) =
            read_command(input).map_err(|it| it.at(format!("at byte {end}")))?
        {
            end += length;
            if words.is(0, if is_open { "EXEC" } else { "MULTI" }) {
                is_open = !is_open;
            } else if !words.is_empty() {
                commands.push((end, words));
            }
            if !is_open {
                return Ok(Some(Transaction { commands, end }));
            }
            if end - start > BYTES_MAX {
                return bad_input(format!(
                    "at byte {start}: a transaction has more than 1 GiB"
                ));
            }
        }
        Ok(None)
    }
}
