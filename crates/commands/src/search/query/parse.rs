//! The grammar of queries. In dialect 1, `|` binds more tightly than a space, except between words.
//!
//! ```text
//!            dialect 1                dialect 2
//! group      sequence                 sequence | sequence ...
//! sequence   union union ...          factor factor ...
//! union      factor | factor ...
//! words      word word ...            word
//!
//! query      group [ => [KNN ...] ]
//! factor     -sequence    ~sequence    atom [ => { attributes } ]
//! atom       ( group )    *    words    prefix*    *suffix    *infix*    "phrase"    $parameter
//!            ismissing(@field)
//!            @field:sequence    @field:{ tags }    @field:[ range ]    @field >= number
//! ```
//!
//! [`Dialect::extends`] says where a sequence ends. A part that consists of stop words is `None`,
//! and is left out.

use super::options::QueryOptions;
use super::tokens::{Dialect, Operator, Token};
use super::{Node, Query, Terms, TextClause};
use crate::Refusal;
use crate::scanner::{Scanner, unescaped};
use crate::search::definition::{Definition, Field, Flag, Kind};
use crate::search::index::term::{Class, SHORT_BYTES_MAX, starting_with};
use crate::search::text::{Fragment, Pattern, Words, is_separator, lowercase, stem};
use crate::search::{shown, unsupported};
use crate::work::Work;

const QUERY_BYTES_MAX: usize = 1024 * 1024;

/// What a clause counts for, in bytes of [`Work`].
const CLAUSE_BYTES: usize = 1024;

pub(super) const NO_EMPTY: &str =
    "ERR Use `INDEXEMPTY` in field creation in order to index and query for empty strings";

const NESTED_FIELD: &str = "ERR Syntax error: a text field is within the clause of another: add \
                            parentheses, as in `(@a:x) | (@b:y)`";

const WORD_AFTER_TAGS: &str =
    "ERR `@field:{a} | b` is ambiguous in DIALECT 1: write `@field:{a | b}` or `(@field:{a}) | b`";

type Parsed<'a> = Result<Option<Node<'a>>, Refusal>;

/// The fields that an enclosing `@field:` names. Empty outside of any.
type Scope<'s, 'a> = &'s [&'a Field];

pub(super) struct Parser<'a> {
    pub(super) input: Scanner<'a>,
    definition: &'a Definition,
    pub(super) options: &'a QueryOptions<'a>,
    work: &'a Work,
    /// Words are not stemmed here. As in Redis, that includes `-`, `~` and the filter of `KNN`.
    is_verbatim: bool,
    has_stemmed: bool,
    /// How often the query has named a field so far.
    fields_named: usize,
}

pub(super) fn parse<'a>(
    text: &'a [u8],
    definition: &'a Definition,
    options: &'a QueryOptions<'a>,
    work: &'a Work,
) -> Result<Query<'a>, Refusal> {
    let input = Scanner::new("query", text, QUERY_BYTES_MAX)?;
    work.spend(8 * text.len())?;
    let mut parser = Parser {
        input,
        definition,
        options,
        work,
        is_verbatim: options.is_verbatim,
        has_stemmed: false,
        fields_named: 0,
    };
    let start = parser.input.rest;
    let mut filter = parser.filter()?;
    let has_knn = parser.input.take("=>");
    if has_knn && parser.has_stemmed {
        // Only its end shows that it is the filter of `KNN`.
        parser.input.rest = start;
        parser.is_verbatim = true;
        filter = parser.filter()?;
        parser.input.expect("=>")?;
    }
    // Stop words alone match nothing, but do not restrict `KNN`.
    let nothing = (!has_knn).then(|| Node::Any(Vec::new()));
    let mut filters = Vec::from_iter(filter.or(nothing));
    let nearest = has_knn.then(|| parser.nearest()).transpose()?;
    parser.input.expect_end()?;
    for [name, min, max] in &options.ranges {
        filters.push(super::fields::between(parser.field_named(name)?, min, max)?);
    }
    Ok(Query {
        filter: Node::All(filters),
        nearest,
    })
}

/// One node for some parts.
fn joined<'a>(mut parts: Vec<Node<'a>>, join: fn(Vec<Node<'a>>) -> Node<'a>) -> Option<Node<'a>> {
    if parts.len() > 1 {
        Some(join(parts))
    } else {
        parts.pop()
    }
}

fn is_in_scope(field: &Field, scope: Scope<'_, '_>) -> bool {
    scope.is_empty() || scope.iter().any(|named| named.id == field.id)
}

/// The tag or word in a parameter. As in Redis, punctuation and spaces may be escaped there too.
pub(super) fn literal(parameter: &[u8]) -> Vec<u8> {
    let mut bytes = parameter.iter().copied().peekable();
    let mut literal = Vec::with_capacity(parameter.len());
    while let Some(byte) = bytes.next() {
        let is_escaped = |next: &u8| {
            byte == b'\\' && (next.is_ascii_punctuation() || next.is_ascii_whitespace())
        };
        literal.push(bytes.next_if(is_escaped).unwrap_or(byte));
    }
    literal
}

pub(super) fn check_prefix(prefix: &[u8]) -> Result<(), Refusal> {
    if prefix.len() > SHORT_BYTES_MAX {
        return Err(
            format!("ERR a prefix in a query may have at most {SHORT_BYTES_MAX} bytes").into(),
        );
    }
    Ok(())
}

impl<'a> Parser<'a> {
    fn filter(&mut self) -> Parsed<'a> {
        if self.peek() == Token::End && self.input.rest.is_empty() {
            return Ok(None);
        }
        self.group(&[])
    }

    /// Skips the separators before the next token.
    fn peek(&mut self) -> Token {
        let (token, rest) = self.options.dialect.next_token(self.input.rest);
        self.input.rest = rest;
        token
    }

    /// Consumes a token of one character, if it follows.
    fn take(&mut self, token: Token) -> bool {
        self.peek() == token && self.input.next_char().is_some()
    }

    /// As in Redis' dialect 2, `x | y | z @field:...` means `(x | y | z) @field:...`, although the
    /// field of `x | y @field:...` belongs to `y`.
    fn group(&mut self, scope: Scope<'_, 'a>) -> Parsed<'a> {
        let fields_before = self.fields_named;
        let mut alternatives = Vec::new();
        for position in 0.. {
            let operator = if position >= 2 && self.fields_named == fields_before {
                Operator::TextUnion
            } else {
                Operator::Group
            };
            let mut alternative = self.sequence(scope, operator)?;
            if self.peek() == Token::At {
                if self.fields_named == fields_before {
                    alternatives.extend(alternative);
                    alternative = joined(std::mem::take(&mut alternatives), Node::Any);
                }
                let rest = self.sequence(scope, Operator::Group)?;
                alternative = joined(alternative.into_iter().chain(rest).collect(), Node::All);
            }
            alternatives.extend(alternative);
            if !self.take(Token::Bar) {
                break;
            }
        }
        Ok(joined(alternatives, Node::Any))
    }

    fn union(&mut self, scope: Scope<'_, 'a>) -> Parsed<'a> {
        let mut alternatives = Vec::from_iter(self.factor(scope)?);
        while self.take(Token::Bar) {
            alternatives.extend(self.factor(scope)?);
        }
        Ok(joined(alternatives, Node::Any))
    }

    fn sequence(&mut self, scope: Scope<'_, 'a>, operator: Operator) -> Parsed<'a> {
        let dialect = self.options.dialect;
        let mut parts = Vec::new();
        loop {
            let part = match dialect {
                Dialect::One => self.union(scope)?,
                Dialect::Two => self.factor(scope)?,
            };
            match part {
                Some(Node::All(inner)) if !inner.is_empty() => parts.extend(inner),
                other => parts.extend(other),
            }
            if !dialect.extends(operator, self.peek()) {
                return Ok(joined(parts, Node::All));
            }
        }
    }

    fn factor(&mut self, scope: Scope<'_, 'a>) -> Parsed<'a> {
        self.input.enter()?;
        let node = if self.take(Token::Minus) {
            self.verbatim_sequence(scope, Operator::Not)?
                .map(|node| Node::Not(Box::new(node)))
        } else if self.take(Token::Tilde) {
            self.verbatim_sequence(scope, Operator::Optional)?
                .map(|node| Node::Optional(Box::new(node)))
        } else {
            let mut node = self.atom(scope)?;
            let attributes = self.attributes()?;
            if let (Some(Node::Within(_, clause)), Some(alias)) = (&mut node, attributes.alias) {
                clause.alias = Some(alias);
            }
            match attributes.weight {
                Some(weight) => node.map(|node| Node::Weighted(weight, Box::new(node))),
                None => node,
            }
        };
        self.input.leave();
        Ok(node)
    }

    fn verbatim_sequence(&mut self, scope: Scope<'_, 'a>, operator: Operator) -> Parsed<'a> {
        let outer = std::mem::replace(&mut self.is_verbatim, true);
        let node = self.sequence(scope, operator);
        self.is_verbatim = outer;
        node
    }

    fn atom(&mut self, scope: Scope<'_, 'a>) -> Parsed<'a> {
        if self.input.take("(") {
            let node = self.group(scope)?;
            self.input.expect(")")?;
            return Ok(node);
        }
        if self.input.take("ismissing(") {
            return self.missing().map(Some);
        }
        if self.options.dialect == Dialect::Two && self.input.take("w'") {
            return Err(unsupported("wildcard search (`w'...'`)"));
        }
        match self.input.peek() {
            Some('@') => self.field_clause(scope),
            Some('%') => Err(unsupported("fuzzy search (`%word%`)")),
            Some('"' | '\'') => self.phrase(scope),
            Some('*') => {
                self.input.next_char();
                let word = match self.input.peek() {
                    Some('$') => {
                        String::from_utf8_lossy(&literal(self.parameter()?.unwrap_or_default()))
                            .into_owned()
                    }
                    _ => match self.search_word() {
                        word if word.is_empty() => return Ok(Some(Node::All(Vec::new()))),
                        word => word,
                    },
                };
                let fragment = self.fragment(lowercase(&word));
                self.text(scope, &Pattern::Fragment(fragment))
            }
            _ => self.words(scope),
        }
    }

    /// The text after a `*` is a suffix, unless another `*` follows.
    pub(super) fn fragment(&mut self, text: String) -> Fragment {
        Fragment {
            text,
            is_suffix: !self.input.take_adjacent("*"),
        }
    }

    fn field_clause(&mut self, outer: Scope<'_, 'a>) -> Parsed<'a> {
        let field = self.field()?;
        if let Some(comparison) = self.input.comparison() {
            return self.compared(field, comparison).map(Some);
        }
        let mut fields = vec![field];
        while self.input.take("|") {
            let name = self.word();
            fields.push(self.field_named(name.as_bytes())?);
        }
        self.input.expect(":")?;
        if fields.len() == 1 && self.input.take("{") {
            let tags = self.tags(field)?;
            self.check_end_of_tags()?;
            return Ok(Some(tags));
        }
        if fields.len() == 1 && self.input.take("[") {
            return self.range(field).map(Some);
        }
        for field in &fields {
            if !matches!(field.kind, Kind::Text { .. }) {
                return Err(field.is_not("TEXT"));
            }
            self.work.spend(outer.len())?;
            if !is_in_scope(field, outer) {
                return Err(NESTED_FIELD.into());
            }
        }
        self.sequence(&fields, Operator::Field)
    }

    /// Refuses `@field:{a} | b` in dialect 1, where Redis takes `b` for a tag.
    fn check_end_of_tags(&mut self) -> Result<(), Refusal> {
        if self.options.dialect == Dialect::One && self.peek() == Token::Bar {
            let (next, _) = Dialect::One.next_token(&self.input.rest[1..]);
            if matches!(next, Token::Word | Token::Number | Token::Affix) {
                return Err(WORD_AFTER_TAGS.into());
            }
        }
        Ok(())
    }

    /// The name of a field, a parameter or an attribute.
    pub(super) fn word(&mut self) -> String {
        let start = self.input.rest;
        loop {
            self.input.take_while(|next| !is_separator(next));
            if !self.input.take_adjacent("\\") {
                return unescaped(&start[..start.len() - self.input.rest.len()]);
            }
            self.input.next_char();
        }
    }

    pub(super) fn field(&mut self) -> Result<&'a Field, Refusal> {
        self.input.expect("@")?;
        self.fields_named += 1;
        let name = self.word();
        self.field_named(name.as_bytes())
    }

    fn field_named(&self, name: &[u8]) -> Result<&'a Field, Refusal> {
        self.work.spend(CLAUSE_BYTES)?;
        self.definition
            .field(name)
            .ok_or_else(|| format!("ERR Unknown field `{}`", shown(name)).into())
    }

    /// The value of a `$name`, if one follows. It is never parsed as a query.
    pub(super) fn parameter(&mut self) -> Result<Option<&'a [u8]>, Refusal> {
        if !self.input.take("$") {
            return Ok(None);
        }
        let name = self.word();
        let Some(value) = self.options.parameters.get(name.as_bytes()) else {
            return Err(format!("ERR No such parameter `{}`", shown(name.as_bytes())).into());
        };
        self.work.spend(2 * value.len())?;
        Ok(Some(value))
    }

    /// A word or a number to search for. An apostrophe directly after it opens no phrase.
    fn search_word(&mut self) -> String {
        let (word, rest) = self.options.dialect.split_word(self.input.rest);
        self.input.rest = rest.strip_prefix('\'').unwrap_or(rest);
        unescaped(word)
    }

    /// In dialect 1, adjacent words are one atom.
    fn words(&mut self, scope: Scope<'_, 'a>) -> Parsed<'a> {
        if self.options.dialect == Dialect::Two || !self.continues_words(0) {
            return self.single_word(scope);
        }
        let mut words = Vec::new();
        while self.continues_words(words.len()) {
            words.extend(self.single_word(scope)?);
        }
        Ok(joined(words, Node::All))
    }

    /// A stop word ends adjacent words, and so does a number that follows at least two.
    fn continues_words(&mut self, count: usize) -> bool {
        match self.peek() {
            Token::Number => count < 2,
            Token::Word => {
                let (word, _) = self.options.dialect.split_word(self.input.rest);
                !self.definition.stop_words.contains(&lowercase(word))
            }
            _ => false,
        }
    }

    fn single_word(&mut self, scope: Scope<'_, 'a>) -> Parsed<'a> {
        let parameter = self.parameter()?;
        let word = match parameter {
            Some([]) => return self.empty_text(scope),
            Some(value) => lowercase(&String::from_utf8_lossy(&literal(value))),
            None => lowercase(&self.search_word()),
        };
        let pattern = if word.is_empty() {
            return Err(self.input.expected("a word, a field or `(`"));
        } else if self.input.take_adjacent("*") {
            check_prefix(word.as_bytes())?;
            Pattern::Prefix(word)
        } else if self.definition.stop_words.contains(&word) {
            // Leaving out a user's input would widen the query.
            return Ok(parameter.map(|_| Node::Any(Vec::new())));
        } else if self.is_verbatim || self.text_fields(scope).all(|field| field.has(Flag::NoStem)) {
            Pattern::Exact(word)
        } else {
            self.has_stemmed = true;
            Pattern::Stemmed {
                stem: stem(&word).into_owned(),
                word,
            }
        };
        self.text(scope, &pattern)
    }

    fn phrase(&mut self, scope: Scope<'_, 'a>) -> Parsed<'a> {
        let text = self.input.quoted()?.unwrap_or_default();
        if text.is_empty() {
            return self.empty_text(scope);
        }
        if self.input.take_adjacent("*") {
            let prefix = lowercase(&unescaped(text));
            check_prefix(prefix.as_bytes())?;
            return self.text(scope, &Pattern::Prefix(prefix));
        }
        let dialect = self.options.dialect;
        let words = dialect
            .phrase_words(text)
            .into_iter()
            .map(|word| lowercase(&String::from_utf8_lossy(&literal(word.as_bytes()))));
        // Dialect 2 looks for the stop words too, which no document has.
        let is_kept =
            |word: &String| dialect == Dialect::Two || !self.definition.stop_words.contains(word);
        let words = Words::of(&Vec::from_iter(words.filter(is_kept)));
        let pattern = match words.iter().count() {
            // Leaving it out would widen the query.
            0 => return Ok(Some(Node::Any(Vec::new()))),
            1 => Pattern::Exact(words.iter().collect()),
            _ => Pattern::Phrase(words),
        };
        self.text(scope, &pattern)
    }

    fn text_fields(&self, scope: Scope<'_, 'a>) -> impl Iterator<Item = &'a Field> {
        let allowed = self.options.text_fields;
        self.definition.fields.iter().filter(move |field| {
            matches!(field.kind, Kind::Text { .. })
                && is_in_scope(field, scope)
                && (allowed.is_empty() || allowed.contains(&field.name))
        })
    }

    fn empty_text(&self, scope: Scope<'_, 'a>) -> Parsed<'a> {
        self.work
            .spend(CLAUSE_BYTES * self.definition.fields.len())?;
        let fields = self
            .text_fields(scope)
            .filter(|field| field.has(Flag::IndexEmpty));
        let ranges =
            Vec::from_iter(fields.map(|field| starting_with(Class::Value.string(field.id, b""))));
        if ranges.is_empty() {
            return Err(NO_EMPTY.into());
        }
        Ok(Some(Node::Terms(Terms::of(ranges))))
    }

    fn text(&self, scope: Scope<'_, 'a>, pattern: &Pattern) -> Parsed<'a> {
        self.work
            .spend(self.definition.fields.len() * (scope.len() + self.options.text_fields.len()))?;
        let mut clauses = Vec::new();
        for field in self.text_fields(scope) {
            let Kind::Text { weight } = field.kind else {
                continue;
            };
            let range_of =
                |class: Class, word: &str| starting_with(class.string(field.id, word.as_bytes()));
            let exact = |word: &str| Terms::of(vec![range_of(Class::Value, word)]);
            let short = match pattern {
                Pattern::Exact(word) => vec![exact(word)],
                Pattern::Fragment(_) => vec![Terms::of_field(field)],
                Pattern::Phrase(words) => words.iter().map(exact).collect(),
                Pattern::Prefix(prefix) => {
                    vec![Terms::of(vec![starting_with(
                        Class::Value.prefix(field.id, prefix.as_bytes()),
                    )])]
                }
                Pattern::Stemmed { word, stem } => {
                    let mut ranges =
                        vec![range_of(Class::Value, stem), range_of(Class::Stem, stem)];
                    if field.has(Flag::NoStem) && word != stem {
                        ranges.push(range_of(Class::Value, word));
                    }
                    vec![Terms::of(ranges)]
                }
            };
            self.work
                .spend(CLAUSE_BYTES * short.len() + pattern.bytes())?;
            let long = Terms::of(vec![starting_with(Class::Long.term(field.id))]);
            clauses.push(Node::Text(TextClause {
                field,
                weight,
                pattern: pattern.clone(),
                short,
                long,
            }));
        }
        Ok(Some(Node::Any(clauses)))
    }
}
