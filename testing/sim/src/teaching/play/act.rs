//! What happens in a play, as it is written in its address: `60.put.2.cart.milk,200.kill.3`.

use bytes::Bytes;
use mds_types::Quorums;
use percent_encoding::percent_decode_str;

use super::address::{PlayError, check_quorums};
use crate::world::faults::MILLISECOND_NS;
use crate::world::tape::wish::Wish;

/// Bytes of a key, at most: a page has to show it.
const KEY_BYTES_MAX: usize = 128;

/// Bytes of a value, at most.
const VALUE_BYTES_MAX: usize = 1_024;

/// A disk is slower by this, at most, milliseconds.
const DISK_MS_MAX: f64 = 10_000.0;

/// A clock is wrong by this, at most, milliseconds: a day.
const CLOCK_MS_MAX: f64 = 86_400_000.0;

/// Something that happens at a given moment. Nodes are counted from 0.
#[derive(Clone, PartialEq, Debug)]
pub enum Act {
    /// A client asks a node for something.
    Ask {
        /// Through which one.
        node: usize,
        /// What.
        wish: Wish,
        /// The key.
        key: Bytes,
    },
    /// A process dies.
    Kill(usize),
    /// A node that does not run is started.
    Start(usize),
    /// A process stands still.
    Freeze(usize),
    /// It goes on.
    Thaw(usize),
    /// Nothing gets through between two nodes.
    Cut(usize, usize),
    /// It does again.
    Mend(usize, usize),
    /// Each sync of a disk takes so much longer, nanoseconds.
    Disk(usize, u64),
    /// A wall clock is ahead by so much, microseconds.
    Clock(usize, i64),
    /// A further node joins.
    Join,
    /// A node hands over what it holds, and goes.
    Leave(usize),
    /// N, R and W become others.
    Quorum(u8, u8, u8),
}

/// Reads an act and its time, nanoseconds.
pub(super) fn parse(text: &str) -> Result<(u64, Act), PlayError> {
    let wrong = |why: String| PlayError(format!("act `{text}`: {why}"));
    let mut parts: Vec<&str> = text.split('.').collect();
    let mut ms = parts.remove(0).to_owned();
    // The fraction of a millisecond, since no act is a number.
    if parts.first().is_some_and(|part| is_number(part)) {
        ms = format!("{ms}.{}", parts.remove(0));
    }
    let at_ns = time_ns(&ms).map_err(wrong)?;
    if parts.is_empty() {
        return Err(wrong(format!("the time {ms} has no action")));
    }
    let mut words = Words {
        name: parts.remove(0),
        parts: parts.into_iter(),
    };
    let act = words.act().and_then(|act| words.end(act)).map_err(wrong)?;
    Ok((at_ns, act))
}

/// Milliseconds as nanoseconds.
pub(crate) fn time_ns(ms: &str) -> Result<u64, String> {
    let number = ms.parse::<f64>().ok();
    let number = number.filter(|ms| (0.0..1e9).contains(ms));
    let number = number.ok_or_else(|| format!("`{ms}` is not a time in milliseconds"))?;
    Ok((number * MILLISECOND_NS as f64).round() as u64)
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The words of an act, and what has been read of them.
struct Words<'a> {
    name: &'a str,
    parts: std::vec::IntoIter<&'a str>,
}

impl<'a> Words<'a> {
    fn act(&mut self) -> Result<Act, String> {
        Ok(match self.name {
            "put" | "get" | "delete" | "incr" | "add" => {
                let node = self.node()?;
                let key = self.bytes("key", 1, KEY_BYTES_MAX)?;
                let wish = match self.name {
                    "put" => Wish::Put(self.bytes("value", 0, VALUE_BYTES_MAX)?),
                    "add" => Wish::Add(self.bytes("value", 0, VALUE_BYTES_MAX)?),
                    "get" => Wish::Get,
                    "delete" => Wish::Delete,
                    _ => Wish::Incr,
                };
                Act::Ask { node, wish, key }
            }
            "exec" | "lease" | "fenced" => {
                let node = self.node()?;
                let key = self.bytes("key", 1, KEY_BYTES_MAX)?;
                let value = self.bytes("value", 0, VALUE_BYTES_MAX)?;
                let wish = match self.name {
                    "exec" => {
                        let watched = self.bytes("watched key", 1, KEY_BYTES_MAX)?;
                        Wish::Exec { value, watched }
                    }
                    "lease" => {
                        let ms = self.positive("duration")?;
                        Wish::Lease { value, ms }
                    }
                    _ => {
                        let token = self.positive("token")?;
                        Wish::Fenced { value, token }
                    }
                };
                Act::Ask { node, wish, key }
            }
            "kill" => Act::Kill(self.node()?),
            "start" => Act::Start(self.node()?),
            "freeze" => Act::Freeze(self.node()?),
            "thaw" => Act::Thaw(self.node()?),
            "cut" | "mend" => {
                let (one, other) = (self.node()?, self.node()?);
                if one == other {
                    return Err("a link needs two different nodes".to_owned());
                }
                match self.name {
                    "cut" => Act::Cut(one, other),
                    _ => Act::Mend(one, other),
                }
            }
            "disk" => {
                let (node, ms) = (self.node()?, self.milliseconds(0.0, DISK_MS_MAX)?);
                Act::Disk(node, (ms * MILLISECOND_NS as f64) as u64)
            }
            "clock" => {
                let (node, ms) = (
                    self.node()?,
                    self.milliseconds(-CLOCK_MS_MAX, CLOCK_MS_MAX)?,
                );
                Act::Clock(node, (ms * 1_000.0) as i64)
            }
            "join" => Act::Join,
            "leave" => Act::Leave(self.node()?),
            "quorum" => {
                let (n, r, w) = (self.small("N")?, self.small("R")?, self.small("W")?);
                check_quorums(Quorums::of(n, r, w))?;
                Act::Quorum(n, r, w)
            }
            "" => return Err("the action is missing".to_owned()),
            other => {
                return Err(format!(
                    "unknown action `{other}`; expected put, get, delete, incr, add, exec, lease, \
                     fenced, kill, start, freeze, thaw, cut, mend, disk, clock, join, leave or \
                     quorum"
                ));
            }
        })
    }

    fn next(&mut self, what: &str) -> Result<&'a str, String> {
        let name = self.name;
        let next = self.parts.next().filter(|part| !part.is_empty());
        next.ok_or_else(|| format!("`{name}` needs a {what}"))
    }

    /// Nothing may be left over.
    fn end(&mut self, act: Act) -> Result<Act, String> {
        match self.parts.next() {
            None => Ok(act),
            Some(more) => Err(format!(
                "unexpected `{more}` at the end; write a dot in a key or value as %2E"
            )),
        }
    }

    fn node(&mut self) -> Result<usize, String> {
        let text = self.next("node")?;
        let number = text.parse::<usize>().ok().filter(|number| *number > 0);
        let number =
            number.ok_or_else(|| format!("`{text}` is not a node; nodes are numbered from 1"))?;
        Ok(number - 1)
    }

    fn small(&mut self, what: &str) -> Result<u8, String> {
        let text = self.next(what)?;
        let number = text.parse::<u8>();
        number.map_err(|_| format!("`{text}` is not a valid number for {what}"))
    }

    fn positive(&mut self, what: &str) -> Result<u32, String> {
        let text = self.next(what)?;
        let number = text.parse::<u32>().ok().filter(|number| *number > 0);
        number.ok_or_else(|| format!("the {what} `{text}` is not a positive whole number"))
    }

    fn milliseconds(&mut self, from: f64, to: f64) -> Result<f64, String> {
        let mut text = self.next("number of milliseconds")?.to_owned();
        if let Some(fraction) = self.parts.next() {
            text = format!("{text}.{fraction}");
        }
        let number = text.parse::<f64>().ok();
        let number = number.filter(|ms| (from..=to).contains(ms));
        number.ok_or_else(|| format!("`{text}` is not between {from} and {to} milliseconds"))
    }

    fn bytes(&mut self, what: &str, least: usize, most: usize) -> Result<Bytes, String> {
        let name = self.name;
        let encoded = self.parts.next();
        let encoded = encoded.ok_or_else(|| format!("`{name}` needs a {what}"))?;
        let bytes: Vec<u8> = percent_decode_str(encoded).collect();
        match bytes.len() {
            length if length < least => Err(format!("the {what} is empty")),
            length if length > most => Err(format!(
                "the {what} has {length} bytes; the limit is {most}"
            )),
            _ => Ok(Bytes::from(bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(node: usize, wish: Wish, key: &str) -> Act {
        let key = Bytes::copy_from_slice(key.as_bytes());
        Act::Ask { node, wish, key }
    }

    #[test]
    fn acts_are_read() {
        let milk = Wish::Put(Bytes::from("milk"));
        let dotted = Wish::Put(Bytes::from("1.5, or so"));
        for (text, at_us, act) in [
            ("60.put.2.cart.milk", 60_000, ask(1, milk, "cart")),
            ("60.25.get.1.a%2Eb", 60_250, ask(0, Wish::Get, "a.b")),
            ("0.put.1.k.1%2E5%2C%20or%20so", 0, ask(0, dotted, "k")),
            ("7.put.1.k.", 7_000, ask(0, Wish::Put(Bytes::new()), "k")),
            ("1.cut.1.5", 1_000, Act::Cut(0, 4)),
            ("1.disk.3.9.5", 1_000, Act::Disk(2, 9_500_000)),
            ("1.clock.2.-200", 1_000, Act::Clock(1, -200_000)),
            ("1.join", 1_000, Act::Join),
            ("1.quorum.5.3.3", 1_000, Act::Quorum(5, 3, 3)),
        ] {
            assert_eq!(parse(text), Ok((at_us * 1_000, act)), "{text}");
        }
    }

    #[test]
    fn what_is_wrong_is_named() {
        for (text, why) in [
            ("", "`` is not a time"),
            ("now.kill.1", "`now` is not a time"),
            ("-1.kill.1", "`-1` is not a time"),
            ("5", "the time 5 has no action"),
            ("5.explode.1", "unknown action `explode`"),
            ("5.kill", "`kill` needs a node"),
            ("5.kill.0", "`0` is not a node"),
            ("5.kill.1.2", "unexpected `2`"),
            ("5.put.1.a.b.c", "a dot in a key or value as %2E"),
            ("5.put.1..b", "the key is empty"),
            ("5.put.1.a", "`put` needs a value"),
            ("5.exec.1.a.b", "`exec` needs a watched key"),
            ("5.lease.1.a.b.0", "the duration `0` is not a positive"),
            ("5.cut.2.2", "a link needs two different nodes"),
            ("5.disk.1.-4", "is not between 0 and 10000"),
            ("5.quorum.3.4.1", "r is 4"),
        ] {
            let PlayError(said) = parse(text).unwrap_err();
            assert!(said.contains(why), "{text}: {said}");
            assert!(said.starts_with(&format!("act `{text}`: ")), "{said}");
        }
        let long = format!("5.put.1.k.{}", "x".repeat(VALUE_BYTES_MAX + 1));
        let PlayError(said) = parse(&long).unwrap_err();
        assert!(said.contains("the value has 1025 bytes"), "{said}");
    }
}
