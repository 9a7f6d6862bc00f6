//! A connection to a real Redis, for the tests that compare with one; those of other crates use
//! this file too.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use mds_commands::Reply;

const ADDRESS: &str = "127.0.0.1:29379";

/// A connection that speaks RESP 2.
pub(crate) struct Redis(BufReader<TcpStream>);

impl Redis {
    /// Tests run side by side, each in an empty database of its own.
    pub(crate) fn connect(database: u32) -> Redis {
        let stream = TcpStream::connect(ADDRESS).expect("the test's first lines say what to start");
        stream.set_nodelay(true).unwrap();
        let mut redis = Redis(BufReader::new(stream));
        let select: &[&str] = &["SELECT", &database.to_string()];
        assert_eq!(
            redis.ask([select, &["FLUSHDB"]]),
            [Reply::Ok, Reply::Ok],
            "database {database}"
        );
        redis
    }

    /// Sends all commands at once.
    pub(crate) fn ask<const N: usize, W: AsRef<[u8]>>(
        &mut self,
        commands: [&[W]; N],
    ) -> [Reply; N] {
        let mut sent = Vec::new();
        for words in commands {
            write!(sent, "*{}\r\n", words.len()).unwrap();
            for word in words.iter().map(AsRef::as_ref) {
                write!(sent, "${}\r\n", word.len()).unwrap();
                sent.extend_from_slice(word);
                sent.extend_from_slice(b"\r\n");
            }
        }
        self.0.get_mut().write_all(&sent).unwrap();
        commands.map(|_| self.reply())
    }

    fn reply(&mut self) -> Reply {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        let (kind, rest) = line.trim_end_matches("\r\n").split_at(1);
        let number = || rest.parse::<i64>().unwrap();
        match kind {
            "+" if rest == "OK" => Reply::Ok,
            // A simple string comes as any string does.
            "+" => Reply::Bulk(rest.to_owned().into()),
            "-" => Reply::Error(rest.to_owned().into()),
            ":" => Reply::Integer(number()),
            "$" if number() < 0 => Reply::Nil,
            "*" if number() < 0 => Reply::NilArray,
            "*" => Reply::Array((0..number()).map(|_| self.reply()).collect()),
            "$" => {
                let mut bytes = vec![0; usize::try_from(number()).unwrap() + 2];
                self.0.read_exact(&mut bytes).unwrap();
                bytes.truncate(bytes.len() - 2);
                Reply::Bulk(bytes.into())
            }
            _ => panic!("not a reply: {line}"),
        }
    }
}
