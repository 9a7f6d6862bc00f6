//! Parses the two syntaxes of paths: JSONPath (`$.a[0]`) and Redis' legacy paths (`.a[0]`, `a[0]`).
//!
//! Crates for JSONPath follow RFC 9535, which Redis does not, and cannot limit their work.

use super::value::{Json, write_scalar};
use crate::Refusal;
use crate::scanner::{Condition, Scanner, unescaped};

const PATH_BYTES_MAX: usize = 16 * 1024;

/// The segments of a path, including those in its filters. Evaluation recurses for each.
const SEGMENTS_MAX: usize = 256;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Path {
    pub(super) segments: Vec<Segment>,
    /// A command replies for one match of a legacy path, and for all matches of a JSONPath.
    pub(super) is_legacy: bool,
    pub(super) text: String,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Segment {
    /// It follows `..`, and so applies at any depth.
    pub(super) is_recursive: bool,
    pub(super) selectors: Vec<Selector>,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Selector {
    Name(Name),
    Index(i64),
    Slice {
        start: i64,
        end: i64,
        step: usize,
    },
    Wildcard,
    /// It tests the children of an array or an object, and any other value itself.
    Filter(Condition<Operand>),
}

impl Selector {
    fn name(plain: String) -> Selector {
        let mut quoted = Vec::new();
        write_scalar(&plain, &mut quoted);
        Selector::Name(Name { plain, quoted })
    }
}

/// The name of a member.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Name {
    pub(super) plain: String,
    /// Its text in a stored document.
    pub(super) quoted: Vec<u8>,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Operand {
    /// Its normalised text.
    Literal(Vec<u8>),
    /// `@`
    Relative(Vec<Segment>),
    /// `$`
    Absolute(Vec<Segment>),
}

impl Path {
    pub(crate) fn parse(text: &[u8]) -> Result<Path, Refusal> {
        let input = &mut Scanner::new("JSON path", text, PATH_BYTES_MAX)?;
        let mut path = Path {
            segments: Vec::new(),
            is_legacy: !matches!(text, [b'$'] | [b'$', b'.' | b'[', ..]),
            text: input.rest.to_owned(),
        };
        let mut parser = Parser { segments: 0 };
        if !path.is_legacy || text == b"." {
            input.next_char();
        } else if !matches!(input.peek(), Some('.' | '[')) {
            path.segments.push(Segment {
                is_recursive: false,
                selectors: parser.selectors(input)?,
            });
        }
        path.segments.extend(parser.segments(input)?);
        input.expect_end()?;
        Ok(path)
    }

    pub(crate) fn is_root(&self) -> bool {
        self.segments.is_empty()
    }

    /// Whether it has only single names and indexes, and so at most one match.
    pub(super) fn is_static(&self) -> bool {
        self.segments.iter().all(|segment| {
            !segment.is_recursive
                && matches!(
                    segment.selectors[..],
                    [Selector::Name(_) | Selector::Index(_)]
                )
        })
    }

    /// Whether it is static, and has no index below -1, no escape, and no name that begins with a
    /// space.
    pub(super) fn is_plain(&self) -> bool {
        let is_unusual = |segment: &Segment| match &segment.selectors[..] {
            [Selector::Index(index)] => *index < -1,
            [Selector::Name(name)] => name.plain.starts_with(' '),
            _ => true,
        };
        self.is_static() && !self.segments.iter().any(is_unusual) && !self.text.contains('\\')
    }

    /// The error for a path without a match. `or` is appended to it.
    pub(super) fn absent(&self, or: &str) -> Refusal {
        let root = match self.text.as_bytes() {
            _ if !self.is_legacy => "",
            [b'.', ..] => "$",
            _ => "$.",
        };
        format!("ERR Path '{root}{}' does not exist{or}", self.text).into()
    }
}

struct Parser {
    segments: usize,
}

impl Parser {
    fn segments(&mut self, input: &mut Scanner<'_>) -> Result<Vec<Segment>, Refusal> {
        let mut segments = Vec::new();
        loop {
            let is_recursive = input.take("..");
            if !is_recursive && !input.take(".") && input.peek() != Some('[') {
                return Ok(segments);
            }
            self.segments += 1;
            if self.segments > SEGMENTS_MAX {
                return Err(
                    format!("ERR a JSON path may have at most {SEGMENTS_MAX} segments").into(),
                );
            }
            let selectors = self.selectors(input)?;
            segments.push(Segment {
                is_recursive,
                selectors,
            });
        }
    }

    fn selectors(&mut self, input: &mut Scanner<'_>) -> Result<Vec<Selector>, Refusal> {
        if input.take("*") {
            return Ok(vec![Selector::Wildcard]);
        }
        if !input.take("[") {
            let name = input.take_while(|next| !" \t\r\n.[]()*,=!<>&|\"'".contains(next));
            if name.is_empty() {
                return Err(input.expected("a name, `*` or `[`"));
            }
            return Ok(vec![Selector::name(name.to_owned())]);
        }
        let mut selectors = vec![self.selector(input)?];
        while input.take(",") {
            selectors.push(self.selector(input)?);
        }
        input.expect("]")?;
        Ok(selectors)
    }

    fn selector(&mut self, input: &mut Scanner<'_>) -> Result<Selector, Refusal> {
        if let Some(name) = string(input)? {
            return Ok(Selector::name(name));
        }
        if input.take("*") {
            return Ok(Selector::Wildcard);
        }
        if input.take("?") {
            return Condition::parse(input, &mut |input| self.operand(input)).map(Selector::Filter);
        }
        let start = optional_integer(input)?;
        if !input.take(":") {
            let index = start.ok_or_else(|| input.expected("a quoted name, an index, `*` or `?`"));
            return index.map(Selector::Index);
        }
        let end = optional_integer(input)?;
        let step = if input.take(":") {
            optional_integer(input)?
        } else {
            None
        };
        let step = usize::try_from(step.unwrap_or(1))
            .ok()
            .filter(|step| *step > 0);
        Ok(Selector::Slice {
            start: start.unwrap_or(0),
            end: end.unwrap_or(i64::MAX),
            step: step.ok_or_else(|| input.expected("a positive step"))?,
        })
    }

    fn operand(&mut self, input: &mut Scanner<'_>) -> Result<Operand, Refusal> {
        if input.take("@") {
            return self.segments(input).map(Operand::Relative);
        }
        if input.take("$") {
            return self.segments(input).map(Operand::Absolute);
        }
        if let Some(text) = string(input)? {
            return Ok(Operand::Literal(Json::String(text).text()));
        }
        let literal = Json::parse(input.literal().as_bytes());
        literal
            .map(|value| Operand::Literal(value.text()))
            .map_err(|_| input.expected("a path or a value"))
    }
}

/// A quoted string, with the escapes of JSON or with escaped punctuation.
fn string(input: &mut Scanner<'_>) -> Result<Option<String>, Refusal> {
    Ok(input
        .quoted()?
        .map(|text| match Json::parse(format!("\"{text}\"").as_bytes()) {
            Ok(Json::String(text)) => text,
            _ => unescaped(text),
        }))
}

fn optional_integer(input: &mut Scanner<'_>) -> Result<Option<i64>, Refusal> {
    match input.literal() {
        "" => Ok(None),
        digits => digits
            .parse()
            .map(Some)
            .map_err(|_| input.expected("an integer")),
    }
}
