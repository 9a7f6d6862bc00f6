//! A command on an index needs access to every key that the index can cover.
//!
//! The client's node knows the user, and only the sequencer knows the prefixes of the index. So the
//! key patterns travel with the command: `MDS.CONFINED count pattern ... command ...`.

use bytes::Bytes;

use super::Definition;
use super::arguments::Arguments;
use crate::call::{Call, Outcome};
use crate::{Refusal, WorkingSet, glob};

/// The command that runs these words for a user with these key patterns.
pub fn confined(patterns: Vec<Bytes>, words: &[Bytes]) -> Vec<Bytes> {
    let head = ["MDS.CONFINED".into(), patterns.len().to_string().into()];
    [&head, &patterns[..], words].concat()
}

pub(super) fn run_confined(call: &mut Call<'_>) -> Outcome {
    let mut arguments = Arguments(call.rest(1));
    if call.db.search.patterns.is_some() {
        return Err(crate::SYNTAX_ERROR.into());
    }
    call.db.search.patterns = Some(arguments.counted("MDS.CONFINED")?.to_vec());
    let outcome = call.db.run(arguments.0);
    call.db.search.patterns = None;
    outcome
}

/// Whether a pattern matches every key with this prefix: it matches the prefix, and ends in a `*`
/// that is neither escaped nor within brackets.
fn covers(pattern: &[u8], prefix: &[u8]) -> bool {
    let mut is_in_brackets = false;
    let mut ends_in_wildcard = false;
    let mut bytes = pattern.iter();
    while let Some(byte) = bytes.next() {
        ends_in_wildcard = *byte == b'*' && !is_in_brackets;
        match byte {
            b'\\' => _ = bytes.next(),
            // The end of a range may be a `]`.
            b'-' if is_in_brackets => _ = bytes.next(),
            b'[' => is_in_brackets = true,
            b']' => is_in_brackets = false,
            _ => {}
        }
    }
    ends_in_wildcard && glob::matches(pattern, prefix)
}

impl WorkingSet {
    pub(super) fn check_rights(&self, definition: &Definition) -> Result<(), Refusal> {
        let Some(patterns) = &self.search.patterns else {
            return Ok(());
        };
        let is_covered = |prefix: &Bytes| patterns.iter().any(|pattern| covers(pattern, prefix));
        if definition.prefixes.iter().all(is_covered) {
            return Ok(());
        }
        Err(
            "NOPERM User does not have the required permissions for all prefixes of the index"
                .into(),
        )
    }
}
