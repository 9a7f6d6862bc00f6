//! Collections that are made at once of all their elements.

use bytes::Bytes;

use super::{Refusal, WorkingSet};
use crate::Reply;

impl WorkingSet {
    /// Puts a collection in the place of what is at a key: the one that this command makes of its
    /// words behind the key, or nothing if there are none.
    ///
    /// # Errors
    /// The command's; then what was there stays.
    pub(crate) fn rebuild(
        &mut self,
        key: &Bytes,
        command: &'static str,
        words: Vec<Bytes>,
    ) -> Result<Reply, Refusal> {
        // Only the calling command has keyspace events.
        let teller = std::mem::take(&mut self.teller);
        self.begin_step();
        self.replace(key, None);
        let outcome = match words.is_empty() {
            true => Ok(Reply::Integer(0)),
            false => {
                let head = [Bytes::from_static(command.as_bytes()), key.clone()];
                self.run(&head.into_iter().chain(words).collect::<Vec<_>>())
            }
        };
        self.end_step(outcome.is_ok());
        self.teller = teller;
        outcome
    }
}
