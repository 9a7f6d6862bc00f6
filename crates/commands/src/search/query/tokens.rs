//! The tokens of a query, and how far an operator extends over them in each dialect.
//!
//! **Invariant**: these rules are those that `FT.EXPLAIN` shows in RediSearch 2.10, even where
//! they surprise. `e2e/search_differential.py` compares the results.

use crate::search::text::is_separator;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Dialect {
    #[default]
    One,
    Two,
}

/// What the rest of a query begins with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Token {
    Word,
    /// A word that includes its sign and its decimal point, so `-4` is no negation.
    Number,
    /// `prefix*`, `*suffix`, `*infix*` or `*`.
    Affix,
    Quote,
    Minus,
    Tilde,
    Bar,
    /// The `@` before the name of a field.
    At,
    /// `)`, `=>`, or the end of the query.
    End,
    Other,
}

/// What a sequence of clauses is the operand of.
#[derive(Clone, Copy)]
pub(super) enum Operator {
    /// Parentheses, an alternative of dialect 2, or the whole query.
    Group,
    /// The third or a later alternative of dialect 2, if none before it names a field.
    TextUnion,
    Not,
    Optional,
    Field,
}

impl Dialect {
    /// Whether the operand of an operator continues with this token.
    pub(super) fn extends(self, operator: Operator, next: Token) -> bool {
        match (self, operator) {
            _ if matches!(next, Token::End | Token::Bar) => false,
            (_, Operator::Group) => true,
            (_, Operator::TextUnion) => next != Token::At,
            (Dialect::One, Operator::Not) => {
                !matches!(next, Token::Minus | Token::Tilde | Token::Quote)
            }
            (Dialect::One, Operator::Optional) => next != Token::Tilde,
            (Dialect::One, Operator::Field) => false,
            (Dialect::Two, _) => matches!(next, Token::Number | Token::Affix),
        }
    }

    /// The next token, and the text from its start on. Other punctuation only separates words.
    pub(super) fn next_token(self, mut rest: &str) -> (Token, &str) {
        loop {
            if let Some(token) = self.token_at(rest) {
                return (token, rest);
            }
            // All separators are ASCII.
            rest = &rest[1..];
        }
    }

    fn token_at(self, text: &str) -> Option<Token> {
        let (word, rest) = self.split_word(text);
        let is_word = match word {
            "" => false,
            "_" => rest.starts_with('*'),
            _ => true,
        };
        if is_word {
            return Some(match rest.as_bytes() {
                [b'*', ..] => Token::Affix,
                [b'(', ..] if word.eq_ignore_ascii_case("ismissing") => Token::Other,
                _ if word.len() == self.number_bytes(text) => Token::Number,
                _ => Token::Word,
            });
        }
        Some(match text.as_bytes() {
            [] | [b')', ..] | [b'=', b'>', ..] => Token::End,
            [b'*', ..] => Token::Affix,
            [b'"', ..] => Token::Quote,
            [b'\'', rest @ ..] if self == Dialect::Two && rest.contains(&b'\'') => Token::Quote,
            [b'-', ..] => Token::Minus,
            [b'~', ..] => Token::Tilde,
            [b'|', ..] => Token::Bar,
            [b'@', ..] => Token::At,
            [first, ..] if b"$%(:;[]{}".contains(first) => Token::Other,
            _ => return None,
        })
    }

    /// The words and numbers of a text, with their escapes. `None` if it has other tokens.
    pub(super) fn plain_words(self, mut text: &str) -> Option<Vec<&str>> {
        let mut words = Vec::new();
        loop {
            let (word, rest) = match self.next_token(text) {
                (_, "") => return Some(words),
                (Token::Word | Token::Number, start) => self.split_word(start),
                _ => return None,
            };
            words.push(word);
            text = rest;
        }
    }

    /// The words of a phrase, with their escapes. Dialect 1 reads a number as it does elsewhere.
    pub(super) fn phrase_words(self, text: &str) -> Vec<&str> {
        if self == Dialect::One
            && let Some(words) = self.plain_words(text)
        {
            return words;
        }
        let mut is_escaped = false;
        let ends_word = |letter: char| {
            let was_escaped = is_escaped;
            is_escaped = !was_escaped && letter == '\\';
            !was_escaped && !is_escaped && letter != '$' && is_separator(letter)
        };
        Vec::from_iter(text.split(ends_word).filter(|word| !word.is_empty()))
    }

    /// The longest word or number at the start of a text, with its escapes, and the rest.
    pub(super) fn split_word(self, text: &str) -> (&str, &str) {
        text.split_at(word_bytes(text).max(self.number_bytes(text)))
    }

    /// The length of a number such as `-1.5e3` at the start of a text, or 0.
    fn number_bytes(self, text: &str) -> usize {
        let signs: &[&str] = match self {
            Dialect::One => &["", "-"],
            Dialect::Two => &["", "-", "+"],
        };
        let Some(rest) = after_digits(text, signs) else {
            return 0;
        };
        let rest = after_digits(rest, &["."]).unwrap_or(rest);
        let rest = after_digits(rest, &["e", "e-", "E", "E-"]).unwrap_or(rest);
        text.len() - rest.len()
    }
}

/// The text after one of these prefixes and at least one digit.
fn after_digits<'t>(text: &'t str, prefixes: &[&str]) -> Option<&'t str> {
    prefixes.iter().find_map(|prefix| {
        let digits = text.strip_prefix(prefix)?;
        let rest = digits.trim_start_matches(|next: char| next.is_ascii_digit());
        (rest.len() < digits.len()).then_some(rest)
    })
}

/// The length of the letters, digits and escaped separators at the start of a text.
fn word_bytes(text: &str) -> usize {
    let mut rest = text.as_bytes();
    loop {
        rest = match rest {
            [b'\\', next, rest @ ..] if next.is_ascii() && !next.is_ascii_alphanumeric() => rest,
            [next, rest @ ..] if !is_separator(char::from(*next)) => rest,
            _ => return text.len() - rest.len(),
        };
    }
}
