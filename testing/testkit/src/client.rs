//! A small Redis client, so that a test sees exactly what went over the wire. It speaks RESP 2.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use mds_commands::Reply;

/// The port of the real Redis that `.ci/run` starts for the comparisons.
const REDIS_PORT: u16 = 29_379;

/// Commands that [`pipeline`] has in flight at a time.
const PIPELINED: usize = 500;

/// One connection.
pub struct Client {
    reader: BufReader<TcpStream>,
}

fn encode(words: &[impl AsRef<[u8]>], out: &mut Vec<u8>) {
    write!(out, "*{}\r\n", words.len()).unwrap();
    for word in words.iter().map(AsRef::as_ref) {
        write!(out, "${}\r\n", word.len()).unwrap();
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// The start of a reply.
enum Head {
    /// A whole line with its mark: a status, an error, an integer, or a length of -1.
    Line(String),
    Bulk(Vec<u8>),
    /// So many replies follow.
    Array(usize),
}

impl Client {
    /// Connects to a port of this machine.
    pub fn connect(port: u16) -> io::Result<Client> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(20)))?;
        Ok(Client {
            reader: BufReader::new(stream),
        })
    }

    /// Connects to the real Redis, and empties a database. Tests run side by side, each in its own.
    pub fn of_redis(database: u32) -> Client {
        let connected = Client::connect(REDIS_PORT);
        let mut redis = connected.expect("the test's first lines say what to start");
        let select: &[&str] = &["SELECT", &database.to_string()];
        let replies = redis.ask([select, &["FLUSHDB"]]);
        assert_eq!(replies, [Reply::Ok, Reply::Ok], "database {database}");
        redis
    }

    /// Sends a command, and returns its [reply](Client::reply).
    pub fn call(&mut self, words: &[&str]) -> io::Result<String> {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        self.call_bytes(&words)
    }

    /// As [`Client::call`], with words of any bytes.
    pub fn call_bytes(&mut self, words: &[&[u8]]) -> io::Result<String> {
        let mut command = Vec::new();
        encode(words, &mut command);
        self.reader.get_mut().write_all(&command)?;
        self.reply()
    }

    /// Reads the next reply as text: status, error and integer lines with their mark, bulk strings
    /// as they are, nil as `(nil)`, and arrays with blanks between their items.
    pub fn reply(&mut self) -> io::Result<String> {
        match self.head()? {
            Head::Line(line) if line == "$-1" || line == "*-1" => Ok("(nil)".to_owned()),
            Head::Line(line) => Ok(line),
            Head::Bulk(bytes) => String::from_utf8(bytes).map_err(io::Error::other),
            Head::Array(count) => {
                let replies: io::Result<Vec<String>> = (0..count).map(|_| self.reply()).collect();
                Ok(replies?.join(" "))
            }
        }
    }

    /// Sends all commands at once, and returns their replies as our commands give them.
    pub fn ask<const N: usize, W: AsRef<[u8]>>(&mut self, commands: [&[W]; N]) -> [Reply; N] {
        let mut sent = Vec::new();
        commands.iter().for_each(|words| encode(words, &mut sent));
        self.reader.get_mut().write_all(&sent).unwrap();
        commands.map(|_| self.typed_reply())
    }

    fn typed_reply(&mut self) -> Reply {
        match self.head().unwrap() {
            Head::Bulk(bytes) => Reply::Bulk(bytes.into()),
            Head::Array(count) => Reply::Array((0..count).map(|_| self.typed_reply()).collect()),
            Head::Line(line) => match line.split_at(1) {
                ("+", "OK") => Reply::Ok,
                // Our commands do not tell other simple strings from bulk strings.
                ("+", text) => Reply::Bulk(text.to_owned().into()),
                ("-", text) => Reply::Error(text.to_owned().into()),
                (":", number) => Reply::Integer(number.parse().unwrap()),
                ("$", "-1") => Reply::Nil,
                ("*", "-1") => Reply::NilArray,
                _ => panic!("not a reply: {line}"),
            },
        }
    }

    fn head(&mut self) -> io::Result<Head> {
        let mut line = String::new();
        if self.reader.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let line = line.trim_end_matches("\r\n");
        let length_after = |mark| line.strip_prefix(mark)?.parse::<usize>().ok();
        if let Some(length) = length_after('$') {
            let mut bytes = vec![0; length + 2];
            self.reader.read_exact(&mut bytes)?;
            bytes.truncate(length);
            return Ok(Head::Bulk(bytes));
        }
        Ok(length_after('*').map_or_else(|| Head::Line(line.to_owned()), Head::Array))
    }
}

/// Sends a command for each number, many at a time, and checks that all answers are the same line.
pub fn pipeline(
    port: u16,
    numbers: impl IntoIterator<Item = usize>,
    command: impl Fn(usize) -> Vec<String>,
    answer: &str,
) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let answer = format!("{answer}\r\n");
    let mut numbers = numbers.into_iter().peekable();
    while numbers.peek().is_some() {
        let (mut commands, mut count) = (Vec::new(), 0);
        for number in numbers.by_ref().take(PIPELINED) {
            encode(&command(number), &mut commands);
            count += 1;
        }
        stream.write_all(&commands).unwrap();
        let mut answers = vec![0; count * answer.len()];
        stream.read_exact(&mut answers).unwrap();
        assert_eq!(String::from_utf8_lossy(&answers), answer.repeat(count));
    }
}
