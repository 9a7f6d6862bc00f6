//! Finds out from a script's text whether it will need [answers](super::answers).
//!
//! Such a script is sent again after each question, so later commands of its pipeline have to wait
//! for it. That must be known before it runs. Queues use words like `'wait'` and `'info'` as data,
//! so a name in the text counts only as the first argument of a call.

use std::sync::LazyLock;

use bytes::Bytes;
use mds_commands::{Handler, Spec, all};

/// The commands to look for. To search these is faster than a lookup.
static COMMANDS: LazyLock<Vec<&Spec>> = LazyLock::new(|| {
    use Handler::{Keys, Publish, Scan, Spublish};
    let asks =
        |it: &&Spec| it.is_question() || matches!(it.handler, Keys | Scan | Publish | Spublish);
    all().iter().filter(asks).collect()
});

/// The longest name of a command that needs an answer.
const NAME_BYTES_MAX: usize = "randomkey".len();

/// The command of this name, if it needs an answer.
fn named(name: &[u8]) -> Option<&'static Spec> {
    let is_named = |spec: &&Spec| spec.name.as_bytes().eq_ignore_ascii_case(name);
    COMMANDS.iter().copied().find(is_named)
}

/// What a script may ask.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Needs {
    /// It names `KEYS` or `SCAN`.
    pub listings: bool,
    /// It names `SCAN`. Only the client's node can continue from the cursor of an earlier call.
    pub pages: bool,
    /// It calls a command that [is a question](mds_commands::Spec::is_question).
    pub replies: bool,
    /// It uses the result of `PUBLISH` or `SPUBLISH`.
    pub subscribers: bool,
    /// It computes the name of a command, so [its arguments](Needs::with_arguments) may add needs.
    computes_name: bool,
}

impl Needs {
    /// Searches a text.
    pub fn of(text: &[u8]) -> Needs {
        let mut needs = Needs {
            computes_name: has_computed_call(text),
            ..Needs::default()
        };
        for at in memchr::memchr2_iter(b'"', b'\'', text) {
            let after = &text[at + 1..];
            let mut near = after.iter().take(NAME_BYTES_MAX + 1);
            let length = near.position(|byte| !byte.is_ascii_alphabetic());
            let length = length.filter(|length| after[*length] == text[at]);
            let Some(spec) = length.and_then(|length| named(&after[..length])) else {
                continue;
            };
            let call = || before_call(&text[..at]);
            let is_used = match spec.handler {
                Handler::Keys | Handler::Scan => true,
                Handler::Publish | Handler::Spublish => call().is_some_and(expects_value),
                _ => call().is_some(),
            };
            if is_used {
                needs = needs.with_command(spec);
            }
        }
        needs
    }

    /// These, and the needs of a script that calls the commands which its arguments name.
    #[must_use]
    pub fn with_arguments(mut self, arguments: &[Bytes]) -> Needs {
        if !std::mem::take(&mut self.computes_name) {
            return self;
        }
        let commands = arguments.iter().filter_map(|argument| named(argument));
        commands.fold(self, Needs::with_command)
    }

    fn with_command(mut self, spec: &Spec) -> Needs {
        match spec.handler {
            Handler::Keys | Handler::Scan => self.listings = true,
            Handler::Publish | Handler::Spublish => self.subscribers = true,
            _ => self.replies = true,
        }
        self.pages |= spec.handler == Handler::Scan;
        self
    }

    /// What is left to ask if a sequencer runs the script, lists its keys and counts subscribers.
    #[must_use]
    pub fn at_sequencer(self) -> Needs {
        Needs {
            pages: self.pages,
            replies: self.replies,
            ..Needs::default()
        }
    }

    /// What either may ask.
    #[must_use]
    pub(crate) fn union(self, other: Needs) -> Needs {
        Needs {
            listings: self.listings || other.listings,
            pages: self.pages || other.pages,
            replies: self.replies || other.replies,
            subscribers: self.subscribers || other.subscribers,
            computes_name: self.computes_name || other.computes_name,
        }
    }
}

/// Whether a text has a call like `redis.call(` or `pcall(redis.call,` that no quote follows, or
/// gives that function a name which does not end like this.
fn has_computed_call(text: &[u8]) -> bool {
    memchr::memmem::find_iter(text, b"call").any(|at| {
        let (before, after) = text.split_at(at + "call".len());
        if let [b'(' | b',', rest @ ..] = after.trim_ascii_start() {
            return !matches!(rest.trim_ascii_start().first(), Some(b'"' | b'\''));
        }
        let (before, name) = split_name(before);
        let assigned = before.trim_ascii_end().strip_suffix(b"=");
        name.contains(&b'.') && assigned.is_some_and(|to| !to.trim_ascii_end().ends_with(b"call"))
    })
}

/// Splits off the name at the end of a text.
fn split_name(text: &[u8]) -> (&[u8], &[u8]) {
    let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"_.".contains(byte);
    let start = text.iter().rposition(|byte| !is_name(byte));
    text.split_at(start.map_or(0, |at| at + 1))
}

/// The text before a call, if this one ends like `redis.call(`, `rcall(` or `pcall(redis.call,`.
fn before_call(text: &[u8]) -> Option<&[u8]> {
    let text = match text.trim_ascii_end() {
        [before @ .., b'(' | b','] => before.trim_ascii_end(),
        text => text,
    };
    let (before, name) = split_name(text);
    let (_, end) = name.split_last_chunk::<4>()?;
    end.eq_ignore_ascii_case(b"call").then_some(before)
}

/// Whether an expression follows this text, and not a statement.
fn expects_value(text: &[u8]) -> bool {
    let text = text.trim_ascii_end();
    let keywords = [
        "return", "if", "elseif", "while", "until", "and", "or", "not",
    ];
    let (_, word) = split_name(text);
    text.last().is_some_and(|byte| b"=(,{[+*<>".contains(byte))
        || text.ends_with(b"..")
        || keywords.iter().any(|keyword| word == keyword.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_recognised_and_data_is_not() {
        for (text, expected) in [
            ("return redis.call('info', 'server')", "replies"),
            ("rcall ( \"RANDOMKEY\" )", "replies"),
            ("pcall(server.call, 'dbsize') redis.pcall'time'", "replies"),
            ("local state = 'info' log('select', \"dbsize\") --'", ""),
            ("redis.call('hset', KEYS[1], 'info', 1) rcall('wait')", ""),
            ("local name = 'keys'", "listings"),
            ("local name = 'scan'", "pages"),
            ("if x then redis.call('publish', 'c', 1) end", ""),
            ("x = 1\nrcall('PUBLISH', 'c', 1)", ""),
            ("return redis.call('publish', 'c', 1)", "subscribers"),
            ("n = n + redis.call('spublish', 'c', 1)", "subscribers"),
            ("if rcall('publish', 'c', 1) == 0 then end", "subscribers"),
        ] {
            let expected = Needs {
                listings: matches!(expected, "listings" | "pages"),
                pages: expected == "pages",
                replies: expected == "replies",
                subscribers: expected == "subscribers",
                computes_name: false,
            };
            let needs = Needs::of(text.as_bytes()).with_arguments(&[]);
            assert_eq!(needs, expected, "{text}");
        }
    }

    #[test]
    fn an_argument_counts_as_a_name_only_if_the_script_computes_one() {
        for (text, asks) in [
            ("return redis.call(unpack(ARGV))", true),
            ("pcall(redis.call, ARGV[1])", true),
            ("local c = redis.call; c(ARGV[1])", true),
            (
                "local rcall = redis.call rcall ( 'set', 'k', ARGV[1])",
                false,
            ),
        ] {
            let needs = Needs::of(text.as_bytes()).with_arguments(&["info".into()]);
            assert_eq!(needs != Needs::default(), asks, "{text}");
        }
    }
}
