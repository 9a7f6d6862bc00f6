//! Turns a value's pieces into ordinary commands that build it, each of a bounded size.
//!
//! The same pieces always give the same commands. Resuming an import relies on that.

use bytes::Bytes;
use mds_commands::{FEW, MOVED_BYTES_MAX, double_text};
use mds_types::limits::VALUE_BYTES_MAX;

use crate::value::StreamState;
use crate::{Key, Keyspace, Kind, Piece};

/// A command gets no further element once it has this many words.
pub(crate) const WORDS_MAX: usize = 256;
/// A command gets no further element once it has this many bytes.
pub const BYTES_MAX: usize = 256 * 1024;

/// The words of a command.
pub type Command = Vec<Bytes>;

/// A value as a word of a command.
pub fn word(value: impl ToString) -> Bytes {
    value.to_string().into()
}

/// A time that commands accept. Zero has passed as surely as 1.
fn time(at_ms: u64) -> Bytes {
    word(at_ms.clamp(1, i64::MAX as u64))
}

fn bytes_of(pieces: &[Piece]) -> usize {
    pieces.iter().map(Piece::bytes).sum()
}

/// Turns the pieces of one key into commands.
pub struct Builder {
    key: Key,
    /// The arguments of the next command.
    words: Vec<Bytes>,
    bytes: usize,
    /// The commands that have to follow it.
    following: Vec<Command>,
    has_begun: bool,
    /// The command that takes the elements, if it is not the usual one of the type.
    name: Option<&'static str>,
    /// The members of a sorted set, while it may still fit into one record of the Cluster port.
    held: Option<Vec<Piece>>,
}

impl Builder {
    pub(crate) fn new(key: Key) -> Builder {
        Builder {
            key,
            words: Vec::new(),
            bytes: 0,
            following: Vec::new(),
            has_begun: false,
            name: None,
            held: None,
        }
    }

    /// For a keyspace of MyDataStore.
    ///
    /// Pages hold each member of a sorted set twice, and on the Cluster port one Paxos round cannot
    /// write two large members in that way. So a sorted set of a few large members gets one
    /// command, which keeps it in one record.
    pub(crate) fn for_load(key: Key, keyspace: Keyspace) -> Builder {
        let may_need_one_record = keyspace.is_none() && key.kind == Kind::SortedSet;
        Builder {
            held: may_need_one_record.then(Vec::new),
            ..Builder::new(key)
        }
    }

    pub(crate) fn key(&self) -> &Key {
        &self.key
    }

    pub(crate) fn command(
        &self,
        name: &'static str,
        rest: impl IntoIterator<Item = Bytes>,
    ) -> Command {
        [name.into(), self.key.name.clone()]
            .into_iter()
            .chain(rest)
            .collect()
    }

    /// Adds the commands that are complete to `out`.
    pub fn piece(&mut self, piece: Piece, out: &mut Vec<Command>) {
        let Some(held) = &mut self.held else {
            return self.add(piece, out);
        };
        held.push(piece);
        if held.len() > FEW || bytes_of(held) > VALUE_BYTES_MAX {
            self.release_held(out);
        }
    }

    /// The following elements go into commands with this name.
    pub(crate) fn continue_with(&mut self, name: &'static str, out: &mut Vec<Command>) {
        self.release_held(out);
        self.flush(out);
        self.name = Some(name);
    }

    fn release_held(&mut self, out: &mut Vec<Command>) {
        for piece in self.held.take().into_iter().flatten() {
            self.add(piece, out);
        }
    }

    fn add(&mut self, piece: Piece, out: &mut Vec<Command>) {
        let bytes = piece.bytes();
        let is_full = self.words.len() >= WORDS_MAX || self.bytes + bytes > BYTES_MAX;
        if self.key.kind == Kind::Stream
            || !self.words.is_empty() && (is_full || self.key.kind == Kind::String)
        {
            self.flush(out);
        }
        self.bytes += bytes;
        self.push_words(piece, out);
    }

    fn push_words(&mut self, piece: Piece, out: &mut Vec<Command>) {
        match piece {
            Piece::Bytes(text) if self.key.kind == Kind::Json => {
                self.words.extend(["$".into(), text])
            }
            Piece::Bytes(bytes) | Piece::Element(bytes) => self.words.push(bytes),
            Piece::Member(member, score) => self.words.extend([double_text(score).into(), member]),
            Piece::Field(name, value, at_ms) => {
                if let Some(at_ms) = at_ms {
                    let rest = [time(at_ms), "FIELDS".into(), "1".into(), name.clone()];
                    self.following.push(self.command("HPEXPIREAT", rest));
                }
                self.words.extend([name, value]);
            }
            Piece::Entry(id, fields) => self.words.extend([word(id)].into_iter().chain(fields)),
            Piece::State(state) => self.stream_state(&state, out),
        }
    }

    fn flush(&mut self, out: &mut Vec<Command>) {
        let is_first = !std::mem::replace(&mut self.has_begun, true);
        let name = match self.key.kind {
            Kind::String if is_first => "SET",
            Kind::String => "APPEND",
            Kind::List => "RPUSH",
            Kind::Set => "SADD",
            Kind::Hash | Kind::ExpiringHash => "HSET",
            Kind::SortedSet => "ZADD",
            Kind::Stream => "XADD",
            Kind::Json => "JSON.SET",
        };
        if is_first && name != "SET" {
            out.push(self.command("DEL", []));
        }
        let words = std::mem::take(&mut self.words);
        if !words.is_empty() {
            out.push(self.command(self.name.unwrap_or(name), words));
        }
        out.append(&mut self.following);
        self.bytes = 0;
    }

    /// Adds the commands that complete the key.
    pub fn end(mut self, out: &mut Vec<Command>) {
        let large = self.held.take_if(|held| bytes_of(held) > MOVED_BYTES_MAX);
        for member in large.into_iter().flatten() {
            self.push_words(member, out);
        }
        self.release_held(out);
        if self.key.kind == Kind::String && !self.has_begun {
            let expiry = self.key.expires_at_ms.take();
            self.words.resize(1, Bytes::new());
            self.words
                .extend(expiry.into_iter().flat_map(|ms| ["PXAT".into(), time(ms)]));
        }
        self.flush(out);
        out.extend(
            self.key
                .expires_at_ms
                .map(|ms| self.command("PEXPIREAT", [time(ms)])),
        );
    }

    /// Only MyDataStore knows these commands.
    fn stream_state(&self, state: &StreamState, out: &mut Vec<Command>) {
        let mut add = |what: &'static str, words: &[Bytes]| {
            let words = [what.into()].into_iter().chain(words.iter().cloned());
            out.push(self.command("MDS.XLOAD", words));
        };
        let optional = |number: Option<u64>| number.map_or("-".into(), word);
        let ids = [state.last_id, state.max_deleted_id].map(word);
        add("IDS", &[&ids[..], &[word(state.entries_added)]].concat());
        for group in &state.groups {
            let name = || group.name.0.clone();
            add(
                "GROUP",
                &[name(), word(group.last_id), optional(group.entries_read)],
            );
            for it in &group.consumers {
                let (seen, active) = (word(it.seen_ms), optional(it.active_ms));
                add("CONSUMER", &[name(), it.name.0.clone(), seen, active]);
            }
            for it in &group.pending {
                let (id, count, at) = (word(it.id), word(it.deliveries), word(it.delivered_ms));
                match &it.consumer {
                    Some(consumer) => add("PENDING", &[name(), id, count, consumer.0.clone(), at]),
                    None => add("RELEASED", &[name(), id, count]),
                }
            }
        }
        if let Some(it) = &state.producers {
            let numbers = [it.duration_s, it.per_producer, it.added, it.duplicates].map(word);
            add("PRODUCERS", &numbers);
            for (producer, iid, id) in &it.messages {
                add("IID", &[producer.0.clone(), iid.0.clone(), word(id)]);
            }
            // Each of these has counted as added.
            add("PRODUCERS", &numbers);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of members in each `ZADD` for a sorted set with members of these megabytes.
    fn members_per_command(keyspace: Keyspace, megabytes: &[usize]) -> Vec<usize> {
        let key = Key {
            database: 0,
            name: "z".into(),
            kind: Kind::SortedSet,
            expires_at_ms: None,
        };
        let mut builder = Builder::for_load(key, keyspace);
        let mut commands = Vec::new();
        for size in megabytes {
            let member = Bytes::from(vec![0; size * 1_000_000]);
            builder.piece(Piece::Member(member, 1.0), &mut commands);
        }
        builder.end(&mut commands);
        let additions = commands.iter().filter(|command| command[0] == "ZADD");
        additions.map(|command| command.len() / 2 - 1).collect()
    }

    #[test]
    fn a_sorted_set_that_needs_one_record_of_the_cluster_port_gets_one_command() {
        assert_eq!(members_per_command(None, &[3, 5, 5]), [3]);
        assert_eq!(members_per_command(Some(0), &[3, 5, 5]), [1; 3]);
        assert_eq!(members_per_command(None, &[3, 3]), [1; 2]);
        assert_eq!(members_per_command(None, &[1; 9]), [1; 9]);
        assert_eq!(members_per_command(None, &[4; 5]), [1; 5]);
    }
}
