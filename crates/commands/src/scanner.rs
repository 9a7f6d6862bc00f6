//! What the recursive-descent parsers of JSON paths, queries and filters have in common.

use std::cmp::Ordering;

use crate::Refusal;

/// The deepest nesting of parentheses, negations and filters.
pub(crate) const NESTING_MAX: usize = 64;

/// The characters of the input that an error repeats.
const QUOTED_CHARS_MAX: usize = 24;

/// A position in a text.
pub(crate) struct Scanner<'a> {
    text: &'a str,
    pub(crate) rest: &'a str,
    nesting: usize,
}

impl<'a> Scanner<'a> {
    /// `what` names the text in errors.
    pub(crate) fn new(what: &str, text: &'a [u8], bytes_max: usize) -> Result<Self, Refusal> {
        if text.len() > bytes_max {
            return Err(format!("ERR a {what} may have at most {bytes_max} bytes").into());
        }
        let text = str::from_utf8(text).map_err(|_| format!("ERR a {what} must be UTF-8"))?;
        Ok(Scanner {
            text,
            rest: text,
            nesting: 0,
        })
    }

    pub(crate) fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    pub(crate) fn next_char(&mut self) -> Option<char> {
        let next = self.peek()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    pub(crate) fn take_while(&mut self, is_taken: fn(char) -> bool) -> &'a str {
        let rest = self.rest.trim_start_matches(is_taken);
        let taken = &self.rest[..self.rest.len() - rest.len()];
        self.rest = rest;
        taken
    }

    pub(crate) fn skip_spaces(&mut self) {
        self.rest = self.rest.trim_ascii_start();
    }

    /// Consumes a token if it follows directly. The case of letters is ignored.
    pub(crate) fn take_adjacent(&mut self, token: &str) -> bool {
        match self.rest.split_at_checked(token.len()) {
            Some((next, rest)) if next.eq_ignore_ascii_case(token) => {
                self.rest = rest;
                true
            }
            _ => false,
        }
    }

    /// Consumes white space, and then a token if it follows.
    pub(crate) fn take(&mut self, token: &str) -> bool {
        self.skip_spaces();
        self.take_adjacent(token)
    }

    pub(crate) fn expect(&mut self, token: &str) -> Result<(), Refusal> {
        if self.take(token) {
            return Ok(());
        }
        Err(self.expected(&format!("`{token}`")))
    }

    pub(crate) fn expect_end(&mut self) -> Result<(), Refusal> {
        self.skip_spaces();
        if self.rest.is_empty() {
            return Ok(());
        }
        Err(self.expected("the end"))
    }

    /// The text between single or double quotes, with its escapes, if a quote follows.
    pub(crate) fn quoted(&mut self) -> Result<Option<&'a str>, Refusal> {
        self.skip_spaces();
        let Some(quote @ ('"' | '\'')) = self.peek() else {
            return Ok(None);
        };
        self.next_char();
        let start = self.rest;
        while let Some(next) = self.next_char() {
            if next == quote {
                return Ok(Some(&start[..start.len() - self.rest.len() - 1]));
            }
            if next == '\\' {
                self.next_char();
            }
        }
        Err(self.expected("a closing quote"))
    }

    /// The characters of a number or of a constant such as `true` or `-inf`.
    pub(crate) fn literal(&mut self) -> &'a str {
        self.skip_spaces();
        self.take_while(|next| next.is_ascii_alphanumeric() || "+-.".contains(next))
    }

    pub(crate) fn comparison(&mut self) -> Option<Comparison> {
        let all = [
            ("==", Comparison::Equal),
            ("!=", Comparison::Unequal),
            ("<=", Comparison::AtMost),
            (">=", Comparison::AtLeast),
            ("<", Comparison::Less),
            (">", Comparison::Greater),
        ];
        let (_, comparison) = all.into_iter().find(|(token, _)| self.take(token))?;
        Some(comparison)
    }

    /// Counts a level of recursion, until [`Scanner::leave`].
    pub(crate) fn enter(&mut self) -> Result<(), Refusal> {
        self.nesting += 1;
        if self.nesting > NESTING_MAX {
            return Err(format!("ERR an expression may nest at most {NESTING_MAX} levels").into());
        }
        Ok(())
    }

    pub(crate) fn leave(&mut self) {
        self.nesting -= 1;
    }

    /// The syntax error at this position.
    pub(crate) fn expected(&self, what: &str) -> Refusal {
        let offset = self.text.len() - self.rest.len();
        let near: String = self.rest.chars().take(QUOTED_CHARS_MAX).collect();
        format!("ERR Syntax error at offset {offset} near `{near}`: expected {what}").into()
    }
}

/// Removes the backslashes before punctuation and white space.
pub(crate) fn unescaped(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(next) = chars.next() {
        let escaped = chars.next_if(|following| next == '\\' && !following.is_alphanumeric());
        plain.push(escaped.unwrap_or(next));
    }
    plain
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Comparison {
    Equal,
    Unequal,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

impl Comparison {
    /// `order` is `None` for values that cannot be compared.
    pub(crate) fn holds(self, order: Option<Ordering>) -> bool {
        match self {
            Comparison::Equal => order.is_some_and(Ordering::is_eq),
            Comparison::Unequal => order.is_none_or(Ordering::is_ne),
            Comparison::Less => order.is_some_and(Ordering::is_lt),
            Comparison::AtMost => order.is_some_and(Ordering::is_le),
            Comparison::Greater => order.is_some_and(Ordering::is_gt),
            Comparison::AtLeast => order.is_some_and(Ordering::is_ge),
        }
    }
}

/// A Boolean expression with `||`, `&&`, `!`, parentheses and comparisons.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Condition<Operand> {
    Any(Vec<Self>),
    All(Vec<Self>),
    Not(Box<Self>),
    Compare(Operand, Comparison, Operand),
    Single(Operand),
}

type ParseOperand<'a, Operand> = &'a mut dyn FnMut(&mut Scanner<'_>) -> Result<Operand, Refusal>;

impl<Operand> Condition<Operand> {
    pub(crate) fn parse(
        input: &mut Scanner<'_>,
        operand: ParseOperand<'_, Operand>,
    ) -> Result<Self, Refusal> {
        let mut alternatives = Vec::new();
        loop {
            let mut factors = vec![Self::parse_factor(input, operand)?];
            while input.take("&&") {
                factors.push(Self::parse_factor(input, operand)?);
            }
            alternatives.push(Condition::All(factors));
            if !input.take("||") {
                return Ok(Condition::Any(alternatives));
            }
        }
    }

    fn parse_factor(
        input: &mut Scanner<'_>,
        operand: ParseOperand<'_, Operand>,
    ) -> Result<Self, Refusal> {
        input.enter()?;
        let factor = if input.take("!") {
            Condition::Not(Box::new(Self::parse_factor(input, operand)?))
        } else if input.take("(") {
            let inner = Self::parse(input, operand)?;
            input.expect(")")?;
            inner
        } else {
            let left = operand(input)?;
            if input.take("=~") {
                return Err("ERR regular expressions (`=~`) are not supported".into());
            }
            match input.comparison() {
                Some(comparison) => Condition::Compare(left, comparison, operand(input)?),
                None => Condition::Single(left),
            }
        };
        input.leave();
        Ok(factor)
    }

    /// `test` decides on a single operand, or on its comparison with another.
    pub(crate) fn holds(
        &self,
        test: &impl Fn(&Operand, Option<(Comparison, &Operand)>) -> bool,
    ) -> bool {
        match self {
            Condition::Any(parts) => parts.iter().any(|part| part.holds(test)),
            Condition::All(parts) => parts.iter().all(|part| part.holds(test)),
            Condition::Not(inner) => !inner.holds(test),
            Condition::Compare(left, comparison, right) => test(left, Some((*comparison, right))),
            Condition::Single(operand) => test(operand, None),
        }
    }
}
