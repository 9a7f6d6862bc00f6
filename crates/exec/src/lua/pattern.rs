//! Lua's patterns, matched with a bound on the steps.
//!
//! Backtracking can take time that grows with a power of the text's length, and nothing interrupts
//! a library function. So each step is paid for.

use super::meter::{Meter, Stopped};

/// Repetitions in one pattern, at most: each may take a place on the stack.
const REPEATS_MAX: usize = 128;

/// A pattern, ready to be matched.
#[derive(Debug)]
pub(crate) struct Pattern {
    items: Vec<Item>,
    /// It matches at the beginning only.
    pub(crate) is_anchored: bool,
    captures: usize,
}

#[derive(Debug)]
enum Item {
    One(Single),
    Optional(Single),
    /// As often as possible, and so often at least.
    Greedy(Single, usize),
    /// As seldom as possible.
    Lazy(Single),
    /// From the first byte to the second one that closes it.
    Balanced(u8, u8),
    /// Where such a byte begins to follow.
    Frontier(Single),
    Open(usize),
    Close(usize),
    /// A capture of the place alone.
    Place(usize),
    /// What this capture has.
    Again(usize),
    End,
}

/// What a single byte may be.
#[derive(Debug)]
enum Single {
    Any,
    Byte(u8),
    Class(u8),
    Set { is_negated: bool, parts: Vec<Part> },
}

#[derive(Debug)]
enum Part {
    Range(u8, u8),
    Class(u8),
}

/// What a capture has: a part of the text, or a place in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Capture {
    /// From the first byte to the one before the second.
    Part(usize, usize),
    /// Counted from 0.
    Place(usize),
}

fn is_in_class(class: u8, byte: u8) -> bool {
    let is_in = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte.is_ascii_whitespace() || byte == 0x0b,
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        // An escaped byte.
        _ => return class == byte,
    };
    is_in != class.is_ascii_uppercase()
}

impl Single {
    fn has(&self, byte: u8) -> bool {
        match self {
            Single::Any => true,
            Single::Byte(one) => *one == byte,
            Single::Class(class) => is_in_class(*class, byte),
            Single::Set { is_negated, parts } => {
                let is_in = parts.iter().any(|part| match part {
                    Part::Range(first, last) => (*first..=*last).contains(&byte),
                    Part::Class(class) => is_in_class(*class, byte),
                });
                is_in != *is_negated
            }
        }
    }
}

/// Reads a pattern from its beginning to its end.
struct Parser<'a> {
    rest: &'a [u8],
    items: Vec<Item>,
    captures: usize,
    /// Captures that wait for their end.
    open: Vec<usize>,
    repeats: usize,
}

impl Parser<'_> {
    fn next(&mut self) -> Option<u8> {
        let (first, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(*first)
    }

    fn escaped(&mut self) -> Result<u8, &'static str> {
        self.next().ok_or("malformed pattern (ends with '%')")
    }

    /// What stands between brackets, of which the first one has been read.
    fn set(&mut self) -> Result<Single, &'static str> {
        const UNFINISHED: &str = "malformed pattern (missing ']')";
        let is_negated = self.rest.first() == Some(&b'^');
        if is_negated {
            self.next();
        }
        let mut parts = Vec::new();
        loop {
            let byte = self.next().ok_or(UNFINISHED)?;
            match (byte, self.rest) {
                (b']', _) if !parts.is_empty() => return Ok(Single::Set { is_negated, parts }),
                (b'%', _) => parts.push(Part::Class(self.next().ok_or(UNFINISHED)?)),
                (_, [b'-', last, ..]) if *last != b']' => {
                    parts.push(Part::Range(byte, *last));
                    self.rest = &self.rest[2..];
                }
                _ => parts.push(Part::Range(byte, byte)),
            }
        }
    }

    fn capture(&mut self) -> usize {
        self.captures += 1;
        self.captures - 1
    }

    fn item(&mut self, byte: u8) -> Result<Item, &'static str> {
        let single = match byte {
            b'(' if self.rest.first() == Some(&b')') => {
                self.next();
                return Ok(Item::Place(self.capture()));
            }
            b'(' => {
                let capture = self.capture();
                self.open.push(capture);
                return Ok(Item::Open(capture));
            }
            b')' => {
                let capture = self.open.pop().ok_or("invalid pattern capture")?;
                return Ok(Item::Close(capture));
            }
            b'$' if self.rest.is_empty() => return Ok(Item::End),
            b'%' => match self.escaped()? {
                b'b' => {
                    let pair = (self.next(), self.next());
                    let (Some(first), Some(last)) = pair else {
                        return Err("unbalanced pattern");
                    };
                    return Ok(Item::Balanced(first, last));
                }
                b'f' => {
                    if self.next() != Some(b'[') {
                        return Err("missing '[' after '%f' in pattern");
                    }
                    return Ok(Item::Frontier(self.set()?));
                }
                digit @ b'0'..=b'9' => {
                    let capture = usize::from(digit).wrapping_sub(usize::from(b'1'));
                    if capture >= self.captures || self.open.contains(&capture) {
                        return Err("invalid capture index");
                    }
                    return Ok(Item::Again(capture));
                }
                class => Single::Class(class),
            },
            b'[' => self.set()?,
            b'.' => Single::Any,
            byte => Single::Byte(byte),
        };
        let item = match self.rest.first() {
            Some(b'?') => Item::Optional(single),
            Some(b'*') => Item::Greedy(single, 0),
            Some(b'+') => Item::Greedy(single, 1),
            Some(b'-') => Item::Lazy(single),
            _ => return Ok(Item::One(single)),
        };
        self.next();
        self.repeats += 1;
        if self.repeats > REPEATS_MAX {
            return Err("pattern too complex");
        }
        Ok(item)
    }
}

impl Pattern {
    /// Reads a pattern. `may_anchor`: a `^` before it means the beginning, not the character.
    pub(crate) fn parse(text: &[u8], may_anchor: bool) -> Result<Pattern, &'static str> {
        let anchored = text.strip_prefix(b"^").filter(|_| may_anchor);
        let mut parser = Parser {
            rest: anchored.unwrap_or(text),
            items: Vec::new(),
            captures: 0,
            open: Vec::new(),
            repeats: 0,
        };
        while let Some(byte) = parser.next() {
            let item = parser.item(byte)?;
            parser.items.push(item);
        }
        if !parser.open.is_empty() {
            return Err("unfinished capture");
        }
        Ok(Pattern {
            items: parser.items,
            is_anchored: anchored.is_some(),
            captures: parser.captures,
        })
    }

    /// Whether it matches at `start`: then its end and its captures.
    pub(crate) fn match_at(
        &self,
        text: &[u8],
        start: usize,
        meter: &Meter,
    ) -> Result<Option<(usize, Vec<Capture>)>, Stopped> {
        let mut attempt = Attempt {
            items: &self.items,
            text,
            captures: vec![Capture::Place(0); self.captures],
            meter,
        };
        let end = attempt.go(0, start)?;
        Ok(end.map(|end| (end, attempt.captures)))
    }
}

struct Attempt<'a> {
    items: &'a [Item],
    text: &'a [u8],
    captures: Vec<Capture>,
    meter: &'a Meter,
}

impl Attempt<'_> {
    fn has(&self, single: &Single, at: usize) -> bool {
        self.text.get(at).is_some_and(|byte| single.has(*byte))
    }

    /// Matches all items from `item` on, and returns where they end. Captures need not be taken
    /// back: a later visit of an item sets them again.
    fn go(&mut self, mut item: usize, mut at: usize) -> Result<Option<usize>, Stopped> {
        let items = self.items;
        loop {
            self.meter.charge(1)?;
            let Some(next) = items.get(item) else {
                return Ok(Some(at));
            };
            item += 1;
            match next {
                Item::One(single) if self.has(single, at) => at += 1,
                Item::One(_) => return Ok(None),
                Item::Optional(single) => {
                    if self.has(single, at)
                        && let Some(end) = self.go(item, at + 1)?
                    {
                        return Ok(Some(end));
                    }
                }
                Item::Greedy(single, least) => {
                    let rest = &self.text[at..];
                    let longest = rest.iter().take_while(|byte| single.has(**byte)).count();
                    self.meter.charge(longest / 4)?;
                    for count in (*least..=longest).rev() {
                        if let Some(end) = self.go(item, at + count)? {
                            return Ok(Some(end));
                        }
                    }
                    return Ok(None);
                }
                Item::Lazy(single) => loop {
                    if let Some(end) = self.go(item, at)? {
                        return Ok(Some(end));
                    }
                    if !self.has(single, at) {
                        return Ok(None);
                    }
                    at += 1;
                },
                Item::Balanced(first, last) => match self.balanced(*first, *last, at)? {
                    Some(end) => at = end,
                    None => return Ok(None),
                },
                Item::Frontier(single) => {
                    let before = at.checked_sub(1).map_or(0, |before| self.text[before]);
                    let here = self.text.get(at).copied().unwrap_or(0);
                    if single.has(before) || !single.has(here) {
                        return Ok(None);
                    }
                }
                Item::Open(capture) => self.captures[*capture] = Capture::Part(at, at),
                Item::Close(capture) => {
                    if let Capture::Part(_, end) = &mut self.captures[*capture] {
                        *end = at;
                    }
                }
                Item::Place(capture) => self.captures[*capture] = Capture::Place(at),
                Item::Again(capture) => {
                    let part = match self.captures[*capture] {
                        Capture::Part(start, end) => &self.text[start..end],
                        Capture::Place(_) => &[],
                    };
                    self.meter.charge(part.len() / 64)?;
                    if !self.text[at..].starts_with(part) {
                        return Ok(None);
                    }
                    at += part.len();
                }
                Item::End if at == self.text.len() => {}
                Item::End => return Ok(None),
            }
        }
    }

    fn balanced(&self, first: u8, last: u8, at: usize) -> Result<Option<usize>, Stopped> {
        if self.text.get(at) != Some(&first) {
            return Ok(None);
        }
        let mut depth = 1;
        for (index, byte) in self.text.iter().enumerate().skip(at + 1) {
            if *byte == last {
                depth -= 1;
            } else if *byte == first {
                depth += 1;
            }
            if depth == 0 {
                self.meter.charge((index - at) / 4)?;
                return Ok(Some(index + 1));
            }
        }
        self.meter.charge((self.text.len() - at) / 4)?;
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first match, with its captures, as text.
    fn found(pattern: &str, text: &str) -> String {
        let pattern = match Pattern::parse(pattern.as_bytes(), true) {
            Ok(pattern) => pattern,
            Err(why) => return why.to_owned(),
        };
        let meter = Meter::default();
        meter.begin(crate::Allowance::MODEST);
        for start in 0..=text.len() {
            let matched = pattern.match_at(text.as_bytes(), start, &meter);
            if let Some((end, captures)) = matched.expect("in time") {
                let captures = captures.iter().map(|capture| match capture {
                    Capture::Part(start, end) => format!(",{}", &text[*start..*end]),
                    Capture::Place(at) => format!(",@{at}"),
                });
                return text[start..end].to_owned() + &captures.collect::<String>();
            }
            if pattern.is_anchored {
                break;
            }
        }
        "nothing".to_owned()
    }

    #[test]
    fn patterns_match_as_in_lua() {
        for (pattern, text, expected) in [
            ("l+", "hello", "ll"),
            ("l-o", "hello", "llo"),
            ("^(%w+)=(%d*)$", "key=12", "key=12,key,12"),
            ("^b", "ab", "nothing"),
            ("x?b", "ab", "b"),
            ("[^%s,]+", " a-b,c", "a-b"),
            ("[]x-]+", "a]-x", "]-x"),
            ("[a-c%d]+$", "zb2", "b2"),
            ("%b()", "f(a(b)c)d", "(a(b)c)"),
            ("%f[%w]%w+", "  THE end", "THE"),
            ("()ll()", "hello", "ll,@2,@4"),
            ("(['\"])(.-)%1", "say 'a\"b' now", "'a\"b',',a\"b"),
            ("%$", "a$", "$"),
            ("$x", "a$x", "$x"),
            ("%D%U", "1aB2", "B2"),
            ("", "a", ""),
            ("[a", "a", "malformed pattern (missing ']')"),
            ("a%", "a", "malformed pattern (ends with '%')"),
            ("(a", "a", "unfinished capture"),
            ("a)", "a", "invalid pattern capture"),
            ("(a%1)", "a", "invalid capture index"),
            ("%b(", "a", "unbalanced pattern"),
            ("%fa", "a", "missing '[' after '%f' in pattern"),
        ] {
            assert_eq!(found(pattern, text), expected, "{pattern} in {text}");
        }
        assert_eq!(found(&"a*".repeat(129), "a"), "pattern too complex");
    }

    #[test]
    fn a_pattern_that_would_take_for_ever_is_stopped() {
        let pattern = Pattern::parse("a-".repeat(6).as_bytes(), true).expect("a pattern");
        let mut items = pattern.items;
        items.push(Item::Balanced(b'x', b'y'));
        let pattern = Pattern { items, ..pattern };
        let meter = Meter::default();
        meter.begin(crate::Allowance::MODEST);
        let text = [b'a'; 30_000];
        assert!(pattern.match_at(&text, 0, &meter).is_err());
        assert!(meter.is_stopped());
    }
}
