//! RESP 2, as a client and as a reader of stored commands.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};

use bytes::Bytes;
use mds_commands::integer;

use crate::error::{bad_input, refuse, shown};
use crate::{Error, Result};

/// The longest line: a length, a status or an error.
const LINE_BYTES_MAX: u64 = 64 * 1024;

/// How deeply the replies that transfers ask for are nested.
const DEPTH_MAX: usize = 8;

/// Both directions of a connection.
pub trait Socket: Read + Write + Send {}

impl<T: Read + Write + Send> Socket for T {}

/// A reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// No value.
    Nil,
    /// An integer.
    Integer(i64),
    /// A simple or a bulk string.
    Text(Bytes),
    /// An array.
    Array(Vec<Reply>),
    /// An error.
    Error(String),
}

impl Reply {
    /// Its bytes; none unless it is a string.
    pub fn text(&self) -> Bytes {
        match self {
            Reply::Text(text) => text.clone(),
            _ => Bytes::new(),
        }
    }

    /// Its elements; none unless it is an array.
    pub fn elements(&self) -> &[Reply] {
        match self {
            Reply::Array(elements) => elements,
            _ => &[],
        }
    }
}

/// A line with its end. `None` if the input ends before that.
fn read_line(input: &mut dyn BufRead) -> Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let length = input.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    match line.last() {
        Some(b'\n') => Ok(Some(line)),
        _ if length as u64 == LINE_BYTES_MAX => not_resp(&line),
        _ => Ok(None),
    }
}

fn not_resp<T>(line: &[u8]) -> Result<T> {
    bad_input(format!("{} is not valid in Redis' protocol", shown(line)))
}

/// A string of this declared length, and its line end. `None` if the input ends before that.
fn read_string(input: &mut dyn BufRead, length: u64) -> Result<Option<Bytes>> {
    let (mut string, mut left) = (Vec::new(), length.saturating_add(2));
    while left > 0 {
        let there = input.fill_buf()?;
        let count = there.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        if count == 0 {
            return Ok(None);
        }
        string.extend_from_slice(&there[..count]);
        input.consume(count);
        left -= count as u64;
    }
    match string.ends_with(b"\r\n") {
        true => Ok(Some(Bytes::from(string).slice(..length as usize))),
        false => bad_input("a string is longer than its length says"),
    }
}

/// Reads a command, and returns its words and its length. An empty line and a comment have no
/// words. `None` if the input ends before the command does.
///
/// # Errors
/// The input is no command.
pub fn read_command(input: &mut dyn BufRead) -> Result<Option<(Vec<Bytes>, u64)>> {
    let number = |line: &[u8], sign: &[u8]| {
        let digits = line.strip_prefix(sign).map(<[u8]>::trim_ascii_end);
        let number = digits.and_then(|it| u64::try_from(integer(it)?).ok());
        number.map_or_else(|| not_resp(line), Ok)
    };
    let Some(line) = read_line(input)? else {
        return Ok(None);
    };
    let (mut words, mut length) = (Vec::new(), line.len() as u64);
    if matches!(line.trim_ascii(), [] | [b'#', ..]) {
        return Ok(Some((words, length)));
    }
    for _ in 0..number(&line, b"*")? {
        let Some(line) = read_line(input)? else {
            return Ok(None);
        };
        let Some(word) = read_string(input, number(&line, b"$")?)? else {
            return Ok(None);
        };
        length += (line.len() + word.len() + 2) as u64;
        words.push(word);
    }
    Ok(Some((words, length)))
}

/// A connection to a server. Errors name the server.
pub struct Connection {
    /// `host:port`.
    pub address: String,
    pub(super) socket: BufReader<Box<dyn Socket>>,
    unsent: Vec<u8>,
    has_failed: bool,
}

impl Connection {
    /// Takes over a socket whose reads have a timeout.
    pub fn new(address: String, socket: Box<dyn Socket>) -> Connection {
        Connection {
            address,
            socket: BufReader::with_capacity(64 * 1024, socket),
            unsent: Vec::new(),
            has_failed: false,
        }
    }

    /// Whether an error has made it useless.
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }

    pub(super) fn lost(&mut self, why: impl std::fmt::Display) -> Error {
        self.has_failed = true;
        Error::Unavailable(format!("the connection to {} failed: {why}", self.address))
    }

    pub(super) fn closed(&mut self) -> Error {
        self.lost("the server closed it")
    }

    pub(super) fn failed(&mut self, error: &std::io::Error) -> Error {
        match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => self.lost("the server did not respond"),
            _ => self.lost(error),
        }
    }

    /// Queues a command. The next [`Connection::reply`] sends it.
    pub fn send<T: AsRef<[u8]>>(&mut self, words: &[T]) {
        self.unsent.extend(format!("*{}\r\n", words.len()).bytes());
        for word in words.iter().map(AsRef::as_ref) {
            self.unsent.extend(format!("${}\r\n", word.len()).bytes());
            self.unsent.extend_from_slice(word);
            self.unsent.extend_from_slice(b"\r\n");
        }
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.unsent.len()
    }

    pub(super) fn flush(&mut self) -> Result<()> {
        if self.unsent.is_empty() {
            return Ok(());
        }
        let (socket, unsent) = (self.socket.get_mut(), std::mem::take(&mut self.unsent));
        let sent = socket.write_all(&unsent).and_then(|()| socket.flush());
        sent.map_err(|error| self.failed(&error))
    }

    /// The next line that is not empty. A master sends empty ones while it makes a snapshot.
    pub(super) fn line(&mut self) -> Result<Vec<u8>> {
        self.flush()?;
        loop {
            if let Err(error) = self.socket.fill_buf() {
                return Err(self.failed(&error));
            }
            let line = read_line(&mut self.socket).map_err(|error| self.lost(error))?;
            match line.ok_or_else(|| self.closed())?.trim_ascii_end() {
                [] => {}
                line => return Ok(line.to_vec()),
            }
        }
    }

    /// The next reply.
    ///
    /// # Errors
    /// The connection has failed. An error of the command is a [`Reply::Error`].
    pub fn reply(&mut self) -> Result<Reply> {
        self.nested(0)
    }

    fn nested(&mut self, depth: usize) -> Result<Reply> {
        let line = self.line()?;
        Ok(match (line[0], integer(&line[1..])) {
            (b'+', _) => Reply::Text(Bytes::from(line).slice(1..)),
            (b'-', _) => Reply::Error(String::from_utf8_lossy(&line[1..]).into_owned()),
            (b':', Some(number)) => Reply::Integer(number),
            (b'$' | b'*', Some(-1)) => Reply::Nil,
            (b'$', Some(length @ 0..)) => {
                let string = read_string(&mut self.socket, length.cast_unsigned());
                Reply::Text(
                    string
                        .map_err(|it| self.lost(it))?
                        .ok_or_else(|| self.closed())?,
                )
            }
            (b'*', Some(count @ 0..)) if depth < DEPTH_MAX => Reply::Array(
                (0..count)
                    .map(|_| self.nested(depth + 1))
                    .collect::<Result<_>>()?,
            ),
            _ => {
                let (address, line) = (&self.address, shown(&line));
                return refuse(format!(
                    "{address} is not a Redis server: it answered {line}"
                ));
            }
        })
    }

    /// The next reply, which must not be an error. `what` names its command.
    ///
    /// # Errors
    /// The connection or the command has failed.
    pub fn success(&mut self, what: &str) -> Result<Reply> {
        let reply = self.reply()?;
        self.checked(reply, what)
    }

    pub(super) fn checked(&mut self, reply: Reply, what: &str) -> Result<Reply> {
        match reply {
            Reply::Error(why) if why.starts_with("LOADING") => Err(self.lost(why)),
            Reply::Error(why) => refuse(format!("{} refused {what}: {why}", self.address)),
            reply => Ok(reply),
        }
    }

    /// Runs a command, which must succeed.
    ///
    /// # Errors
    /// As [`Connection::success`].
    pub fn call<T: AsRef<[u8]>>(&mut self, words: &[T]) -> Result<Reply> {
        self.send(words);
        let name = words.first().map(|it| String::from_utf8_lossy(it.as_ref()));
        self.success(&name.unwrap_or_default())
    }
}
