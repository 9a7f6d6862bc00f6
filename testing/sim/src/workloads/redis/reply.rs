//! Replies in RESP 2, reduced to what the model distinguishes.

/// A reply. Simple and bulk strings are both text, and both kinds of null are nil.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Reply {
    Nil,
    Integer(i64),
    Text(String),
    /// The whole message. Its first word is the error code.
    Error(String),
    Array(Vec<Reply>),
}

impl Reply {
    pub(crate) fn text(text: &str) -> Reply {
        Reply::Text(text.to_owned())
    }

    pub(crate) fn count(count: usize) -> Reply {
        Reply::Integer(count as i64)
    }

    /// The code of an error.
    pub(super) fn code(&self) -> Option<&str> {
        match self {
            Reply::Error(message) => message.split(' ').next(),
            _ => None,
        }
    }

    /// Whether it refuses a command, or its whole transaction, for lack of disk space or memory.
    pub(super) fn is_out_of_space(&self) -> bool {
        matches!(self, Reply::Error(message) if message.contains("OOM command not allowed"))
    }

    /// Whether this reply of the model allows the server's reply.
    pub(super) fn allows(&self, actual: &Reply) -> bool {
        match (self, actual) {
            (Reply::Error(_), Reply::Error(_)) => self.code() == actual.code(),
            (Reply::Array(expected), Reply::Array(actual)) => {
                let mut pairs = expected.iter().zip(actual);
                expected.len() == actual.len() && pairs.all(|(one, other)| one.allows(other))
            }
            _ => self == actual,
        }
    }

    /// Parses the first reply in `input`, and returns it with the remaining bytes. `None` if it is
    /// incomplete.
    pub(crate) fn parse(input: &[u8]) -> Option<(Reply, &[u8])> {
        let end = input.windows(2).position(|pair| pair == b"\r\n")?;
        let (kind, line) = input[..end].split_first()?;
        let (line, mut rest) = (String::from_utf8_lossy(line), &input[end + 2..]);
        let reply = match (kind, line.parse::<i64>()) {
            (b'+', _) => Reply::Text(line.into_owned()),
            (b'-', _) => Reply::Error(line.into_owned()),
            (b':', Ok(number)) => Reply::Integer(number),
            (b'$' | b'*', Ok(-1)) => Reply::Nil,
            (b'$', Ok(length @ 0..)) => {
                let (text, after) = rest.split_at_checked(length as usize)?;
                rest = after.get(2..)?;
                Reply::Text(String::from_utf8_lossy(text).into_owned())
            }
            (b'*', Ok(length @ 0..)) => {
                let mut elements = Vec::new();
                for _ in 0..length {
                    let (element, after) = Reply::parse(rest)?;
                    elements.push(element);
                    rest = after;
                }
                Reply::Array(elements)
            }
            // The model never gives this reply, so the history fails.
            _ => Reply::Error(format!("MALFORMED {}{line}", char::from(*kind))),
        };
        Some((reply, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_parsed_only_when_it_is_complete() {
        let bytes = b"*4\r\n$2\r\nab\r\n:7\r\n*-1\r\n-ERR no\r\n+OK\r\n";
        let (reply, rest) = Reply::parse(bytes).unwrap();
        let error = Reply::Error("ERR no".to_owned());
        let elements = vec![Reply::text("ab"), Reply::Integer(7), Reply::Nil, error];
        assert_eq!((reply, rest), (Reply::Array(elements), &b"+OK\r\n"[..]));
        for end in 0..bytes.len() - rest.len() {
            assert_eq!(Reply::parse(&bytes[..end]), None, "{end}");
        }
    }
}
