//! The option syntax of the commands whose keys depend on their options: `SORT`, `GEORADIUS`,
//! `XREAD` and their variants.
//!
//! An operand can be spelled like an option, as in `SORT list STORE by GET other*`. Only a
//! [`Syntax`] decides which words are options. The command's own parser, key extraction, access
//! control and keyspace notifications all iterate over it, so they cannot disagree.

use bytes::Bytes;

/// Where the options of a command begin, and how many operands each has.
#[derive(PartialEq, Eq, Debug)]
pub struct Syntax {
    first: usize,
    /// Options that are not listed have none.
    operands: &'static [(&'static str, usize)],
}

/// An option with this many operands takes all remaining words.
const REST: usize = usize::MAX;

/// An option with this many operands has a number, and then that many pairs of words.
const PAIRS: usize = usize::MAX - 1;

pub(crate) const SORT: Syntax = Syntax {
    first: 2,
    operands: &[("BY", 1), ("GET", 1), ("LIMIT", 2), ("STORE", 1)],
};

pub(crate) const GEORADIUS: Syntax = Syntax {
    first: 6,
    operands: &[("COUNT", 1), ("STORE", 1), ("STOREDIST", 1)],
};

pub(crate) const GEORADIUSBYMEMBER: Syntax = Syntax {
    first: 5,
    ..GEORADIUS
};

pub(crate) const GEOSEARCH: Syntax = Syntax {
    first: 2,
    operands: &[
        ("BYBOX", 3),
        ("BYPOLYGON", PAIRS),
        ("BYRADIUS", 2),
        ("COUNT", 1),
        ("FROMLONLAT", 2),
        ("FROMMEMBER", 1),
    ],
};

pub(crate) const GEOSEARCHSTORE: Syntax = Syntax {
    first: 3,
    ..GEOSEARCH
};

pub(crate) const ZSCAN: Syntax = Syntax {
    first: 3,
    operands: &[("COUNT", 1), ("MATCH", 1)],
};

/// Also that of `XREADGROUP`.
pub(crate) const XREAD: Syntax = Syntax {
    first: 1,
    operands: &[
        ("BLOCK", 1),
        ("CLAIM", 1),
        ("COUNT", 1),
        ("GROUP", 2),
        ("STREAMS", REST),
    ],
};

impl Syntax {
    /// The positions of the options among these words. The last one may lack operands.
    pub(crate) fn options(&self, words: &[Bytes]) -> impl Iterator<Item = usize> {
        let within = |at: usize| (at < words.len()).then_some(at);
        std::iter::successors(within(self.first), move |&at| {
            let mut known = self.operands.iter();
            let known = known.find(|(name, _)| words[at].eq_ignore_ascii_case(name.as_bytes()));
            let operands = match known.map_or(0, |(_, count)| *count) {
                PAIRS => {
                    let pairs = usize::try_from(crate::integer(words.get(at + 1)?)?).ok()?;
                    pairs.saturating_mul(2).saturating_add(1)
                }
                count => count,
            };
            within((at + 1).saturating_add(operands))
        })
    }

    /// For each option that has one of these names, the position of its first operand.
    pub(crate) fn operands_of(
        &self,
        words: &[Bytes],
        names: &[&str],
    ) -> impl Iterator<Item = usize> {
        let is_named = |at: &usize| {
            let mut names = names.iter();
            names.any(|name| words[*at].eq_ignore_ascii_case(name.as_bytes()))
        };
        let operands = self.options(words).filter(is_named).map(|at| at + 1);
        operands.filter(|at| *at < words.len())
    }
}

#[cfg(test)]
mod tests {
    use crate::{Events, Wait, WorkingSet};

    use super::*;

    fn split(line: &str) -> Vec<Bytes> {
        let words = line.split(' ');
        words.map(|word| Bytes::from(word.to_owned())).collect()
    }

    #[test]
    fn operands_are_not_options() {
        let options = |syntax: &Syntax, line| syntax.options(&split(line)).collect::<Vec<_>>();
        assert_eq!(options(&SORT, "SORT a STORE by GET b* DESC"), [2, 4, 6]);
        assert_eq!(options(&SORT, "SORT a LIMIT 0"), [2]);
        assert_eq!(options(&SORT, "SORT a"), [0; 0]);
        let line = "XREADGROUP GROUP streams block STREAMS count >";
        assert_eq!(options(&XREAD, line), [1, 4]);
    }

    #[test]
    fn a_group_named_block_does_not_block() {
        let timeout = |line| Wait::of(&split(line)).map(|wait| wait.timeout_ms);
        assert_eq!(timeout("XREADGROUP GROUP block 0 STREAMS s >"), None);
        let line = "XREADGROUP GROUP block c BLOCK 7 STREAMS s >";
        assert_eq!(timeout(line), Some(Some(7)));
    }

    #[test]
    fn the_notification_names_the_key_that_was_stored() {
        let mut db = WorkingSet::new(0, 1 << 20, 1);
        for key in ["list", "out", "first"] {
            db.place(key.into(), None);
        }
        db.run(&split("RPUSH list 1")).unwrap();
        db.tell(Events::parse("El").unwrap(), 0);
        let sort = split("SORT list BY store STORE first STORE out");
        db.run(&sort).unwrap();
        let keys = db.take_messages().into_iter().map(|said| said.message);
        assert_eq!(keys.collect::<Vec<_>>(), ["out"]);
    }
}
