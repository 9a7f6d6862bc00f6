//! `INCREX`: an increment with bounds and an expiry time, as rate limiters need it.

use crate::args::{NOT_A_FLOAT, NOT_AN_INTEGER, SYNTAX_ERROR};
use crate::call::{Call, Outcome};
use crate::spec::{Spec, commands};
use crate::types::expire::{Deadline, expire_at, remove_expiry};
use crate::{Args, LongDouble, Refusal, Reply, integer};

/// An integer or a float.
trait Number: Copy + ToString {
    const MIN: Self;
    const MAX: Self;
    /// The error for a value that is not of this kind.
    const INVALID: &str;
    /// What an operand is if it is not.
    const NOT: &str;

    fn parse(text: &[u8]) -> Option<Self>;
    fn is_finite(self) -> bool;
    fn is_less(self, other: Self) -> bool;
    /// `None` if the sum overflows.
    fn plus(self, other: Self) -> Option<Self>;
    fn minus(self, other: Self) -> Option<Self>;
    fn reply(self) -> Reply;
}

impl Number for i64 {
    const MIN: i64 = i64::MIN;
    const MAX: i64 = i64::MAX;
    const INVALID: &str = NOT_AN_INTEGER;
    const NOT: &str = "not an integer or out of range";

    fn parse(text: &[u8]) -> Option<i64> {
        integer(text)
    }

    fn is_finite(self) -> bool {
        true
    }

    fn is_less(self, other: i64) -> bool {
        self < other
    }

    fn plus(self, other: i64) -> Option<i64> {
        self.checked_add(other)
    }

    fn minus(self, other: i64) -> Option<i64> {
        self.checked_sub(other)
    }

    fn reply(self) -> Reply {
        Reply::Integer(self)
    }
}

impl Number for LongDouble {
    const MIN: LongDouble = LongDouble::MAX.negated();
    const MAX: LongDouble = LongDouble::MAX;
    const INVALID: &str = NOT_A_FLOAT;
    const NOT: &str = "not a valid float";

    fn parse(text: &[u8]) -> Option<LongDouble> {
        LongDouble::parse(text)
    }

    fn is_finite(self) -> bool {
        LongDouble::is_finite(self)
    }

    fn is_less(self, other: LongDouble) -> bool {
        LongDouble::is_less(self, other)
    }

    fn plus(self, other: LongDouble) -> Option<LongDouble> {
        self.sum(other)
    }

    fn minus(self, other: LongDouble) -> Option<LongDouble> {
        self.sum(other.negated())
    }

    fn reply(self) -> Reply {
        Reply::Double(self.to_string().into())
    }
}

/// The options. Numbers are still text, because their kind may be given after them.
#[derive(Default)]
struct Options<'a> {
    increment: Option<&'a [u8]>,
    is_float: bool,
    least: Option<&'a [u8]>,
    most: Option<&'a [u8]>,
    /// A result out of bounds becomes the bound. Otherwise nothing changes.
    saturates: bool,
    expires_at_ms: Option<u64>,
    persists: bool,
    /// `ENX`: only a key without an expiry time gets one.
    keeps_expiry: bool,
}

impl<'a> Options<'a> {
    fn parse(call: &Call<'a>) -> Result<Options<'a>, Refusal> {
        let (mut options, mut at) = (Options::default(), 2);
        while at < call.len() {
            let operand = call.words.get(at + 1).map(|word| &word[..]);
            let has_expiry = options.expires_at_ms.is_some() || options.persists;
            let is_new =
                |name, value: Option<_>| call.is(at, name) && value.is_none() && operand.is_some();
            let mut length = 2;
            if is_new("BYINT", options.increment) || is_new("BYFLOAT", options.increment) {
                (options.increment, options.is_float) = (operand, call.is(at, "BYFLOAT"));
                match options.is_float {
                    true => drop(increment::<LongDouble>(operand)?),
                    false => drop(increment::<i64>(operand)?),
                }
            } else if is_new("LBOUND", options.least) {
                options.least = operand;
            } else if is_new("UBOUND", options.most) {
                options.most = operand;
            } else if let Some(deadline) = Deadline::option(call.words, at).filter(|_| !has_expiry)
            {
                options.expires_at_ms = Some(deadline.expires_at_ms(call.words, call.db.now_ms())?);
            } else {
                let flag = match &call.word(at).to_ascii_uppercase()[..] {
                    b"SATURATE" => &mut options.saturates,
                    b"PERSIST" if !has_expiry && !options.keeps_expiry => &mut options.persists,
                    b"ENX" if !options.persists => &mut options.keeps_expiry,
                    _ => return Err(SYNTAX_ERROR.into()),
                };
                if std::mem::replace(flag, true) {
                    return Err(SYNTAX_ERROR.into());
                }
                length = 1;
            }
            at += length;
        }
        Ok(options)
    }
}

fn operand<N: Number>(name: &str, text: &[u8]) -> Result<N, Refusal> {
    N::parse(text).ok_or_else(|| format!("ERR {name} is {}", N::NOT).into())
}

fn increment<N: Number>(text: Option<&[u8]>) -> Result<N, Refusal> {
    let increment = Some(operand::<N>("Increment", text.unwrap_or(b"1"))?);
    let increment = increment.filter(|it| it.is_finite());
    increment.ok_or("ERR BYFLOAT increment cannot be Infinity".into())
}

fn add<N: Number>(call: &mut Call<'_>, options: &Options<'_>) -> Outcome {
    let increment = increment::<N>(options.increment)?;
    let least = options
        .least
        .map_or(Ok(N::MIN), |it| operand("LBOUND", it))?;
    let most = options
        .most
        .map_or(Ok(N::MAX), |it| operand("UBOUND", it))?;
    if most.is_less(least) {
        return Err("ERR LBOUND can't be greater than UBOUND".into());
    }
    if options.keeps_expiry && options.expires_at_ms.is_none() {
        return Err("ERR ENX flag requires an expiration".into());
    }
    let text = super::counter::number_text(call)?;
    let old = N::parse(&text.bytes).ok_or(N::INVALID)?;
    let zero = old.minus(old).ok_or("ERR value cannot be Infinity")?;
    let (new, applied) = match old.plus(increment) {
        Some(sum) if !sum.is_less(least) && !most.is_less(sum) => (sum, sum.minus(old)),
        _ if !options.saturates => return Ok(Reply::Array(vec![old.reply(), zero.reply()])),
        sum => {
            let is_below = sum.map_or(increment.is_less(zero), |sum| sum.is_less(least));
            let bound = if is_below { least } else { most };
            (bound, bound.minus(old))
        }
    };
    let applied = applied.ok_or("ERR applied increment would overflow")?;
    let text = text.with(new.to_string());
    call.check_string_length(text.bytes.len())?;
    let is_kept = options.keeps_expiry && text.expires_at_ms.is_some();
    let event = if options.is_float {
        "incrbyfloat"
    } else {
        "incrby"
    };
    match options.expires_at_ms.filter(|_| !is_kept) {
        Some(at_ms) if at_ms <= call.db.expired_by_ms() => drop(call.delete(1)),
        expires_at_ms => {
            call.store(1, text, event);
            if let Some(at_ms) = expires_at_ms {
                expire_at(call, at_ms);
            } else if options.persists {
                remove_expiry(call);
            }
        }
    }
    Ok(Reply::Array(vec![new.reply(), applied.reply()]))
}

fn increx(call: &mut Call<'_>) -> Outcome {
    let options = Options::parse(call)?;
    match options.is_float {
        true => add::<LongDouble>(call, &options),
        false => add::<i64>(call, &options),
    }
}

pub(crate) const COMMANDS: &[Spec] = commands! { String:
    "INCREX" -2 [WRITE DENYOOM FAST BATCH] key(RW) => increx,
        "Adds to a number within bounds, and sets its expiry";
};
