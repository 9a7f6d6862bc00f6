//! Which arguments of a command are keys or channels, and how the command accesses its keys.

use bytes::Bytes;

use crate::integer;
use crate::options::{self, Syntax};

/// How a command accesses a key. If it neither reads nor writes, it only reveals metadata such as
/// the type or the length, which any permission on the key allows.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Need {
    /// It returns or copies data of the key.
    pub reads: bool,
    /// It changes the key.
    pub writes: bool,
}

impl Need {
    /// Only reading.
    pub const READ: Need = Need::of(true, false);
    /// Reading and writing.
    pub const BOTH: Need = Need::of(true, true);

    const fn of(reads: bool, writes: bool) -> Need {
        Need { reads, writes }
    }
}

/// The keys of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Keys {
    /// Their positions.
    pub places: Places,
    /// The access to the first key.
    pub first: Need,
    /// The access to the other keys.
    pub rest: Need,
}

/// The positions of keys. The command's name is at position 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Places {
    /// It has no keys.
    None,
    /// First position, last position and step. A negative last position counts from the end.
    Range(usize, i64, usize),
    /// The number of fixed keys at the start, and the position of a `numkeys` argument, which the
    /// other keys follow.
    Counted(usize, usize),
    /// The first argument is a number of pairs of a key and a value, which follow it.
    Pairs,
    /// The first half of the arguments after `STREAMS`.
    Streams,
    /// The first argument, and the operand of the last `STORE` or `STOREDIST` option.
    Stored(&'static Syntax),
}

impl Keys {
    /// The positions of the keys among these words.
    pub fn of(self, words: &[Bytes]) -> impl Iterator<Item = usize> + use<> {
        let length = words.len();
        let count = |at: usize| {
            let count = words.get(at).and_then(|count| integer(count));
            count.map_or(0, |count| usize::try_from(count).unwrap_or(0))
        };
        let (head, step, tail) = match self.places {
            Places::None => (0..0, 1, 0..0),
            Places::Range(first, last, step) => {
                let end = last + 1 + if last < 0 { length as i64 } else { 0 };
                (first..usize::try_from(end).unwrap_or(0), step, 0..0)
            }
            Places::Counted(fixed, at) => {
                (1..1 + fixed, 1, at + 1..count(at).saturating_add(at + 1))
            }
            Places::Pairs => (2..count(1).saturating_mul(2).saturating_add(2), 2, 0..0),
            Places::Streams => {
                let first = options::XREAD.operands_of(words, &["STREAMS"]).next();
                let first = first.unwrap_or(length);
                (first..first + (length - first) / 2, 1, 0..0)
            }
            Places::Stored(syntax) => {
                let target = syntax.operands_of(words, &["STORE", "STOREDIST"]).last();
                (1..2, 1, target.map_or(0..0, |at| at..at + 1))
            }
        };
        let head = (head.start..head.end.min(length)).step_by(step);
        head.chain(tail.start..tail.end.min(length))
    }

    /// The first position, last position and step that `COMMAND INFO` reports.
    pub fn range(self) -> [i64; 3] {
        match self.places {
            Places::None | Places::Pairs | Places::Streams => [0; 3],
            Places::Range(first, last, step) => [first as i64, last, step as i64],
            Places::Counted(fixed, _) => [fixed as i64; 3],
            Places::Stored(_) => [1; 3],
        }
    }
}

/// Which arguments of a command are pub/sub channels that access control checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Channels {
    /// None.
    None,
    /// The first one.
    First,
    /// All.
    All,
    /// All are patterns.
    Patterns,
}

/// How a row declares its keys.
pub(super) mod shorthand {
    use super::{Keys, Need, Places, Syntax};

    pub(crate) const META: Need = Need::of(false, false);
    pub(crate) const R: Need = Need::READ;
    pub(crate) const W: Need = Need::of(false, true);
    pub(crate) const RW: Need = Need::BOTH;

    pub(crate) const NO_KEYS: Keys = keys(Places::None, META, META);
    pub(crate) const PAIRS: Keys = keys(Places::Pairs, W, W);
    pub(crate) const STREAMS: Keys = keys(Places::Streams, R, R);

    const fn keys(places: Places, first: Need, rest: Need) -> Keys {
        Keys {
            places,
            first,
            rest,
        }
    }

    /// The first argument.
    pub(crate) const fn key(need: Need) -> Keys {
        range(1, 1, 1, need, need)
    }

    /// The argument after a subcommand.
    pub(crate) const fn second(need: Need) -> Keys {
        range(2, 2, 1, need, need)
    }

    /// The first two arguments.
    pub(crate) const fn two(first: Need, second: Need) -> Keys {
        range(1, 2, 1, first, second)
    }

    /// All arguments.
    pub(crate) const fn all(first: Need, rest: Need) -> Keys {
        range(1, -1, 1, first, rest)
    }

    pub(crate) const fn range(from: usize, to: i64, step: usize, first: Need, rest: Need) -> Keys {
        keys(Places::Range(from, to, step), first, rest)
    }

    /// Those after a `numkeys` argument at this position.
    pub(crate) const fn counted(at: usize, need: Need) -> Keys {
        keys(Places::Counted(0, at), need, need)
    }

    /// A destination, `numkeys`, and the sources.
    pub(crate) const INTO_COUNTED: Keys = keys(Places::Counted(1, 2), W, R);

    /// A source, and a destination among the options.
    pub(crate) const fn stored(syntax: &'static Syntax) -> Keys {
        keys(Places::Stored(syntax), R, W)
    }
}
