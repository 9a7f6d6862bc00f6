//! Expiry times of keys of any type: `EXPIRE`, `TTL`, `PERSIST`, and the `EX` family of options.

use std::rc::Rc;

use bytes::Bytes;
use mds_types::Collection;

use crate::args::NOT_AN_INTEGER;
use crate::btree::pages::MOVED_BYTES_MAX;
use crate::call::{Call, Outcome, flag};
use crate::spec::{Spec, commands};
use crate::value::{Data, Value};
use crate::{Args, Change, FieldTimes, Growth, Refusal, Reply, WorkingSet, integer};

/// A change of the expiry rewrites a value of up to this many times the usual limit of a record.
const REWRITTEN_FACTOR: usize = 2;

fn persist(call: &mut Call<'_>) -> Outcome {
    flag(remove_expiry(call))
}

fn expire_in_unit(call: &mut Call<'_>, unit: Unit) -> Outcome {
    let given = conditions(call)?;
    let new_ms = Deadline::new(call.words, 2, unit).unix_ms(call.words, call.db.now_ms())?;
    let Some(value) = call.db.metadata(call.word(1)) else {
        return flag(false);
    };
    let is_refused = forbids(given, value.expires_at_ms.map(saturated), new_ms);
    if !is_refused {
        expire_at(call, u64::try_from(new_ms).unwrap_or(0));
    }
    flag(!is_refused)
}

/// The options that make a new expiry time depend on the old one.
pub(super) const CONDITIONS: [&str; 4] = ["NX", "XX", "GT", "LT"];

/// Whether the given [`CONDITIONS`] forbid a change from one expiry time to another. For `GT` and
/// `LT`, a key or field without an expiry time expires last.
pub(super) fn forbids<T: Ord>([nx, xx, gt, lt]: [bool; 4], old_ms: Option<T>, new_ms: T) -> bool {
    match old_ms {
        Some(old_ms) => nx || gt && new_ms <= old_ms || lt && new_ms >= old_ms,
        None => xx || gt,
    }
}

/// Which of the [`CONDITIONS`] are given.
fn conditions(call: &Call<'_>) -> Result<[bool; 4], Refusal> {
    let mut given = [false; 4];
    for index in 3..call.len() {
        let Some(option) = CONDITIONS.iter().position(|option| call.is(index, option)) else {
            let option = String::from_utf8_lossy(call.arg(index)).replace(['\r', '\n'], " ");
            return Err(format!("ERR Unsupported option {option}").into());
        };
        given[option] = true;
    }
    let [nx, xx, gt, lt] = given;
    if nx && (xx || gt || lt) {
        return Err("ERR NX and XX, GT or LT options at the same time are not compatible".into());
    }
    if gt && lt {
        return Err("ERR GT and LT options at the same time are not compatible".into());
    }
    Ok(given)
}

/// The expiry time, rounded to the unit; -1 if the key has none, and -2 if it is absent.
fn expiry_in_unit(call: &mut Call<'_>, unit: Unit) -> Outcome {
    let (ms_per_unit, origin_ms) = unit.scale(call.db.now_ms());
    let value = call.db.metadata(call.word(1));
    Ok(Reply::Integer(match value.map(|it| it.expires_at_ms) {
        None => -2,
        Some(None) => -1,
        Some(Some(at_ms)) => {
            let ms = at_ms.saturating_sub(origin_ms);
            saturated(ms.saturating_add(ms_per_unit / 2) / ms_per_unit)
        }
    }))
}

/// Sets the expiry time of the first key, which exists. A time in the past deletes the key.
pub(super) fn expire_at(call: &mut Call<'_>, at_ms: u64) {
    if at_ms <= call.db.expired_by_ms() {
        call.delete(1);
    } else {
        change_expiry(call.db, call.word(1), Some(at_ms));
        call.notify(call.word(1), Change::Generic, "expire");
    }
}

/// Removes the expiry time of the first key, and returns whether it had one.
pub(super) fn remove_expiry(call: &mut Call<'_>) -> bool {
    let value = call.db.metadata(call.word(1));
    let expires = value.is_some_and(|value| value.expires_at_ms.is_some());
    if expires {
        change_expiry(call.db, call.word(1), None);
        call.notify(call.word(1), Change::Generic, "persist");
    }
    expires
}

/// Changes the expiry time of a key that exists, which rewrites its record. If the stored record
/// has an expiry already, further changes are likely, and a large value moves into pages.
fn change_expiry(db: &mut WorkingSet, key: &Bytes, at_ms: Option<u64>) {
    let small_bytes_max = db.sizes().whole_bytes_max.saturating_mul(REWRITTEN_FACTOR);
    let expiring = db.value(key).filter(|it| it.expires_at_ms.is_some());
    if let Some(data @ (Data::String(bytes) | Data::Closed(_, bytes))) = expiring.map(|it| &it.data)
        && bytes.len() > small_bytes_max
        && bytes.len() <= MOVED_BYTES_MAX
    {
        let data = data.clone();
        let is_as_stored = db.version(key).is_some();
        if is_as_stored && db.growth() == Growth::Allowed {
            move_into_pages(db, key, data);
        }
    }
    db.change_expiry(key, at_ms);
}

fn move_into_pages(db: &mut WorkingSet, key: &Bytes, data: Data) {
    match data {
        Data::String(bytes) => {
            let string = db.new_paged_string().with_wide_leaves(&bytes);
            db.replace(key, Some(Value::lasting(Data::Paged(Rc::new(string)))));
        }
        // Once decoded, it is encoded as after any small change. A damaged one stays as it is.
        Data::Closed(kind @ (Collection::Hash | Collection::Set), record)
            if FieldTimes::read(&record).is_none() =>
        {
            drop(db.open(key, kind))
        }
        _ => {}
    }
}

fn saturated(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// The unit of a time argument, and whether it counts from now or from 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    InSeconds,
    InMilliseconds,
    AtSecond,
    AtMillisecond,
}

impl Unit {
    /// The unit of the option `EX`, `PX`, `EXAT` or `PXAT`.
    pub(super) fn of_option(word: &[u8]) -> Option<Unit> {
        const OPTIONS: [(&str, Unit); 4] = [
            ("EX", Unit::InSeconds),
            ("PX", Unit::InMilliseconds),
            ("EXAT", Unit::AtSecond),
            ("PXAT", Unit::AtMillisecond),
        ];
        let is_named = |(name, _): &(&str, Unit)| word.eq_ignore_ascii_case(name.as_bytes());
        OPTIONS.into_iter().find(is_named).map(|(_, unit)| unit)
    }

    /// Milliseconds per unit, and the Unix time in milliseconds that zero stands for.
    pub(super) fn scale(self, now_ms: u64) -> (u64, u64) {
        match self {
            Unit::InSeconds => (1_000, now_ms),
            Unit::InMilliseconds => (1, now_ms),
            Unit::AtSecond => (1_000, 0),
            Unit::AtMillisecond => (1, 0),
        }
    }
}

/// An expiry time as a client gives it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    /// `None` if it is not an integer. `GETEX` reports that only if the key exists.
    number: Option<i64>,
    unit: Unit,
}

impl Deadline {
    pub(super) fn new(words: &[Bytes], index: usize, unit: Unit) -> Deadline {
        let number = integer(words.arg(index));
        Deadline { number, unit }
    }

    /// Parses the option of `SET` or `GETEX` at `index`, and its operand.
    pub(super) fn option(words: &[Bytes], index: usize) -> Option<Deadline> {
        let unit = Unit::of_option(words.arg(index))?;
        (index + 1 < words.len()).then(|| Deadline::new(words, index + 1, unit))
    }

    /// Whether both are the same option. Redis accepts a repeated option, and uses the last.
    pub(super) fn is_like(self, other: Deadline) -> bool {
        self.unit == other.unit
    }

    /// The Unix time of an option. Its operand must be positive, but the time may be in the past.
    pub(super) fn expires_at_ms(self, words: &[Bytes], now_ms: u64) -> Result<u64, Refusal> {
        let at_ms = u64::try_from(self.unix_ms(words, now_ms)?).ok();
        let at_ms = at_ms.filter(|_| self.number > Some(0));
        at_ms.ok_or_else(|| invalid_time(words))
    }

    /// The Unix time in milliseconds; negative before 1970.
    fn unix_ms(self, words: &[Bytes], now_ms: u64) -> Result<i64, Refusal> {
        let number = self.number.ok_or(NOT_AN_INTEGER)?;
        let (ms_per_unit, origin_ms) = self.unit.scale(now_ms);
        number
            .checked_mul(saturated(ms_per_unit))
            .and_then(|ms| ms.checked_add(saturated(origin_ms)))
            .ok_or_else(|| invalid_time(words))
    }
}

pub(super) fn invalid_time(words: &[Bytes]) -> Refusal {
    format!("ERR invalid expire time in '{}' command", words.name()).into()
}

pub(crate) const COMMANDS: &[Spec] = commands! { Generic:
    "EXPIRE" -3 [WRITE FAST BATCH EXPIRY] key(W) => |call| expire_in_unit(call, Unit::InSeconds),
        "Sets the time to live, in seconds";
    "PEXPIRE" -3 [WRITE FAST BATCH EXPIRY] key(W)
        => |call| expire_in_unit(call, Unit::InMilliseconds),
        "Sets the time to live, in milliseconds";
    "EXPIREAT" -3 [WRITE FAST EXPIRY] key(W) => |call| expire_in_unit(call, Unit::AtSecond),
        "Sets the expiry as a Unix time in seconds";
    "PEXPIREAT" -3 [WRITE FAST EXPIRY] key(W) => |call| expire_in_unit(call, Unit::AtMillisecond),
        "Sets the expiry as a Unix time in milliseconds";
    "PERSIST" 2 [WRITE FAST EXPIRY] key(W) => persist, "Removes the expiry";
    "TTL" 2 [READONLY FAST EXPIRY] key(R) => |call| expiry_in_unit(call, Unit::InSeconds),
        "Returns the time to live, in seconds";
    "PTTL" 2 [READONLY FAST EXPIRY] key(R) => |call| expiry_in_unit(call, Unit::InMilliseconds),
        "Returns the time to live, in milliseconds";
    "EXPIRETIME" 2 [READONLY FAST EXPIRY] key(R) => |call| expiry_in_unit(call, Unit::AtSecond),
        "Returns the expiry as a Unix time in seconds";
    "PEXPIRETIME" 2 [READONLY FAST EXPIRY] key(R)
        => |call| expiry_in_unit(call, Unit::AtMillisecond),
        "Returns the expiry as a Unix time in milliseconds";
};
