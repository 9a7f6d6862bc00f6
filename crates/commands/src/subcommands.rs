//! The subcommands of `XGROUP` and `XINFO`. To Redis each is a command of its own: one that is
//! unknown, or has too few words, is refused before it runs, and breaks a transaction off.

use bytes::Bytes;

use super::call::wrong_number;
use super::{Refusal, Spec};

const ANY: usize = usize::MAX;

/// Command, subcommand, and how many words it has at least and at most.
const SUBCOMMANDS: [(&str, &str, usize, usize); 10] = [
    ("XGROUP", "CREATE", 5, ANY),
    ("XGROUP", "CREATECONSUMER", 5, 5),
    ("XGROUP", "DELCONSUMER", 5, 5),
    ("XGROUP", "DESTROY", 4, 4),
    ("XGROUP", "HELP", 2, 2),
    ("XGROUP", "SETID", 5, ANY),
    ("XINFO", "CONSUMERS", 4, 4),
    ("XINFO", "GROUPS", 3, 3),
    ("XINFO", "HELP", 2, 2),
    ("XINFO", "STREAM", 3, ANY),
];

impl Spec {
    /// Looks at how many words there are, and at the subcommand.
    ///
    /// # Errors
    /// What its client hears.
    pub fn check(&self, words: &[Bytes]) -> Result<(), Refusal> {
        let name = self.name;
        if !self.takes(words.len()) {
            return Err(wrong_number(name));
        }
        let mut own = SUBCOMMANDS
            .iter()
            .filter(|(its, ..)| *its == name)
            .peekable();
        let (Some(_), Some(said)) = (own.peek(), words.get(1)) else {
            return Ok(());
        };
        match own.find(|(_, known, ..)| said.eq_ignore_ascii_case(known.as_bytes())) {
            Some((_, _, least, most)) if (*least..=*most).contains(&words.len()) => Ok(()),
            Some((_, known, ..)) => Err(wrong_number(&format!("{name}|{known}"))),
            None => {
                let said = String::from_utf8_lossy(said);
                Err(format!("ERR unknown subcommand '{said}'. Try {name} HELP.").into())
            }
        }
    }
}

/// What is said of a subcommand's options that make no sense.
pub(crate) fn wrong_options(name: &str, subcommand: &[u8]) -> Refusal {
    let said = String::from_utf8_lossy(subcommand);
    format!("ERR unknown subcommand or wrong number of arguments for '{said}'. Try {name} HELP.")
        .into()
}
