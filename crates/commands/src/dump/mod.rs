//! `DUMP` and `RESTORE`: Redis' serialization of values.
//!
//! A dump is a type byte, the value as in an RDB file, a two-byte format version, and a CRC-64 of
//! all that. Both numbers are little-endian.
//!
//! `RESTORE` reads all types that Redis 4 to 8.8 and Valkey 9.1 write for the data types that exist
//! here, and refuses the others by name. `DUMP` writes the most widely known ones: a count followed
//! by plain strings.

mod hash;
mod libraries;
pub(crate) mod packed;
pub(crate) mod raw;
pub mod rdb;

use bytes::{Buf, Bytes};
use mds_types::Collection;
use mds_types::limits::VALUE_BYTES_MAX;

pub use self::libraries::{dump_of_libraries, libraries_of_dump};
use self::raw::{BAD_DATA, Reader, TOO_LONG, Writer};
use self::rdb::{CHECKSUM, form, module_type_name};
use crate::args::SYNTAX_ERROR;
use crate::call::{Call, Outcome};
use crate::spec::{Spec, commands};
use crate::types::hash::Hash;
use crate::types::list::List;
use crate::types::set::Set;
use crate::types::stream::dumped::Layout;
use crate::types::stream::{Stream, dumped as stream};
use crate::types::zset::SortedSet;
use crate::value::{Form, Value};
use crate::{Args, Change, Refusal, Reply, WorkingSet, double_text, parse_double};

/// The version and the checksum.
const FOOTER_BYTES: usize = 10;

/// The oldest format version that has everything except the features below. Redis rejects a dump
/// with a version newer than its own.
const FORMAT: u16 = 6;
/// The first version with binary scores.
const FORMAT_OF_SCORES: u16 = 8;
/// The first version with function libraries and a stream's `entries-added`.
const FORMAT_OF_STREAMS: u16 = 10;
/// The first version with hash fields that expire.
const FORMAT_OF_FIELD_EXPIRY: u16 = 12;
/// The first version with a stream's released entries.
const FORMAT_OF_RELEASED: u16 = 14;
/// Valkey 9 counts its versions from here. Its types above 21 differ from those of Redis.
const FORMAT_OF_VALKEY: u16 = 80;

fn dump(call: &mut Call<'_>) -> Outcome {
    let Some(value) = call.db.value(call.word(1)) else {
        return Ok(Reply::Nil);
    };
    let (mut out, mut format) = (Writer::default(), FORMAT);
    match value.data.collection() {
        None | Some(Collection::String) => {
            out.byte(form::STRING);
            out.string(&call.db.whole_string(call.word(1))?.unwrap_or_default());
        }
        Some(Collection::List) => {
            let list = call.see::<List>(1)?.cloned().unwrap_or_default();
            out.strings(form::LIST, &list.into_elements());
        }
        Some(Collection::Set) => {
            let set = call.see::<Set>(1)?;
            let members = set.iter().flat_map(|set| set.members()).cloned();
            out.strings(form::SET, &members.collect::<Vec<_>>());
        }
        Some(Collection::Hash) => {
            if let Some(hash) = call.see::<Hash>(1)? {
                format = hash::write(hash, &mut out);
            }
        }
        Some(Collection::SortedSet) => {
            let set = call.see::<SortedSet>(1)?.cloned().unwrap_or_default();
            let members = set.into_members();
            format = FORMAT_OF_SCORES;
            out.byte(form::SORTED_SET);
            out.length(members.len() as u64);
            for (member, score) in &members {
                out.string(member);
                out.bytes(&score.to_le_bytes());
            }
        }
        Some(Collection::Stream) => {
            let now_ms = call.db.now_ms();
            if let Some(stream) = call.see::<Stream>(1)? {
                // The oldest type that loses nothing.
                let (form, layout);
                (format, form, layout) = match stream.has_new_state() {
                    true => (
                        FORMAT_OF_RELEASED,
                        form::STREAM_WITH_RELEASED,
                        Layout::WithReleased,
                    ),
                    false => (FORMAT_OF_STREAMS, form::STREAM_COUNTED, Layout::Counted),
                };
                out.byte(form);
                stream::write(stream, layout, now_ms, &mut out);
            }
        }
        Some(Collection::Page) => return Err(crate::WRONG_TYPE.into()),
    }
    Ok(Reply::Bulk(footed(out, format)))
}

/// The dump of a stream without its entries, which are read in ranges if they are many.
fn stream_state(call: &mut Call<'_>) -> Outcome {
    let (mut out, now_ms) = (Writer::default(), call.db.now_ms());
    let Some(stream) = call.see::<Stream>(1)? else {
        return Ok(Reply::Nil);
    };
    out.byte(form::STREAM_WITH_RELEASED);
    stream::write_without_entries(stream, now_ms, &mut out);
    Ok(Reply::Bulk(footed(out, FORMAT_OF_RELEASED)))
}

/// Appends the version and the checksum.
fn footed(mut out: Writer, format: u16) -> Bytes {
    out.bytes(&format.to_le_bytes());
    let checksum = CHECKSUM.checksum(out.written());
    out.bytes(&checksum.to_le_bytes());
    out.into_bytes()
}

/// Verifies and removes the footer.
fn unfooted(dump: &Bytes) -> Result<Bytes, Refusal> {
    const WRONG: &str = "ERR DUMP payload version or checksum are wrong";
    let checked = dump.len().checked_sub(8).ok_or(WRONG)?;
    let length = dump.len().checked_sub(FOOTER_BYTES).ok_or(WRONG)?;
    match CHECKSUM.checksum(&dump[..checked]).to_le_bytes() == dump[checked..] {
        true => Ok(dump.slice(..length)),
        false => Err(WRONG.into()),
    }
}

/// The content of a dump.
enum Dumped {
    String(Bytes),
    Stream(Stream),
    /// A hash whose fields may have an expiry.
    Hash(Vec<hash::Field>),
    /// A command that builds the collection, its arguments, and the number of elements, which must
    /// be distinct.
    Made(&'static str, Vec<Bytes>, usize),
}

impl Dumped {
    fn read(dump: &Bytes, bytes_max: usize) -> Result<Dumped, Refusal> {
        let mut reader = Reader::new(unfooted(dump)?, bytes_max);
        let format = (&dump[dump.len() - FOOTER_BYTES..]).get_u16_le();
        let dumped = Dumped::take(&mut reader, format)?;
        match reader.is_at_end() {
            true => Ok(dumped),
            false => Err(BAD_DATA.into()),
        }
    }

    fn take(reader: &mut Reader, format: u16) -> Result<Dumped, Refusal> {
        let form = reader.byte()?;
        let made = |command, parts: usize, words: Vec<Bytes>| {
            let is_whole = !words.is_empty() && words.len().is_multiple_of(parts);
            let elements = words.len() / parts;
            let made = Dumped::Made(command, words, elements);
            is_whole.then_some(made).ok_or(Refusal::from(BAD_DATA))
        };
        match form {
            form::VALKEY_HASH_WITH_EXPIRY if format >= FORMAT_OF_VALKEY => {
                Ok(Dumped::Hash(hash::read_valkey(reader)?))
            }
            form::VALKEY_HASH_WITH_EXPIRY.. if format >= FORMAT_OF_VALKEY => {
                Err(unknown_type(form, format))
            }
            form::HASH_WITH_TIMES
            | form::HASH_LISTPACK_WITH_TIMES
            | form::HASH_WITH_EXPIRY
            | form::HASH_LISTPACK_WITH_EXPIRY => Ok(Dumped::Hash(hash::read(reader, form)?)),
            form::STRING => Ok(Dumped::String(reader.string()?)),
            form::LIST => made("RPUSH", 1, reader.strings(1)?),
            form::SET => made("SADD", 1, reader.strings(1)?),
            form::HASH => made("HSET", 2, reader.strings(2)?),
            form::SORTED_SET | form::SORTED_SET_OF_TEXT => {
                let mut words = Vec::new();
                for _ in 0..reader.length()? {
                    let member = reader.string()?;
                    let score = match form {
                        form::SORTED_SET => f64::from_le_bytes(reader.number()?),
                        _ => reader.score()?,
                    };
                    words.extend([score_word(score)?, member]);
                }
                made("ZADD", 2, words)
            }
            form::LIST_PACKED => made("RPUSH", 1, packed::ziplist(&reader.string()?)?),
            form::LIST_OF_PACKED => {
                let mut elements = Vec::new();
                for _ in 0..reader.length()? {
                    elements.append(&mut packed::ziplist(&reader.string()?)?);
                }
                made("RPUSH", 1, elements)
            }
            form::LIST_OF_LISTPACK => {
                let mut elements = Vec::new();
                for _ in 0..reader.length()? {
                    match reader.length()? {
                        1 => elements.push(reader.string()?),
                        2 => elements.append(&mut packed::listpack(&reader.string()?)?),
                        _ => return Err(BAD_DATA.into()),
                    }
                }
                made("RPUSH", 1, elements)
            }
            form::SET_OF_NUMBERS => made("SADD", 1, packed::intset(&reader.string()?)?),
            form::SET_LISTPACK => made("SADD", 1, packed::listpack(&reader.string()?)?),
            form::HASH_PACKED => made("HSET", 2, packed::ziplist(&reader.string()?)?),
            form::HASH_LISTPACK => made("HSET", 2, packed::listpack(&reader.string()?)?),
            form::SORTED_SET_PACKED | form::SORTED_SET_LISTPACK => {
                let packed = reader.string()?;
                let mut words = match form {
                    form::SORTED_SET_PACKED => packed::ziplist(&packed)?,
                    _ => packed::listpack(&packed)?,
                };
                // A dump has the member before its score.
                for pair in words.chunks_exact_mut(2) {
                    pair.swap(0, 1);
                    pair[0] = score_word(parse_double(&pair[0]).ok_or(BAD_DATA)?)?;
                }
                made("ZADD", 2, words)
            }
            form::STREAM => Dumped::stream(reader, Layout::First),
            form::STREAM_COUNTED => Dumped::stream(reader, Layout::Counted),
            form::STREAM_WITH_TIMES => Dumped::stream(reader, Layout::WithTimes),
            form::STREAM_WITH_PRODUCERS => Dumped::stream(reader, Layout::WithProducers),
            form::STREAM_WITH_RELEASED => Dumped::stream(reader, Layout::WithReleased),
            form::MODULE | form::MODULE_UNTAGGED => {
                let name = module_type_name(reader.length()?);
                Err(unsupported(&format!("a value of the module type {name}")))
            }
            form::ARRAY => Err(unsupported("an array")),
            form::HASH_ZIPMAP => Err(unsupported("a hash in the zipmap encoding of Redis 2.4")),
            form::KEY_METADATA => Err(unsupported("key metadata of a module")),
            _ => Err(unknown_type(form, format)),
        }
    }

    fn stream(reader: &mut Reader, layout: Layout) -> Result<Dumped, Refusal> {
        stream::read(reader, layout).map(Dumped::Stream)
    }

    /// Replaces the value at a key.
    fn put(self, db: &mut WorkingSet, key: &Bytes) -> Result<(), Refusal> {
        match self {
            Dumped::String(bytes) => {
                let value = Value {
                    data: db.string_data(bytes)?,
                    expires_at_ms: None,
                };
                db.replace(key, Some(value));
            }
            Dumped::Stream(stream) => {
                // A dump has field names once for many entries, so it can be far smaller. No Paxos
                // round stores this much; refuse it before its pages are built.
                if stream.bytes() > 2 * VALUE_BYTES_MAX {
                    return Err(db.over_limit(TOO_LONG));
                }
                if stream.has_new_state() {
                    let what = "RESTORE of a stream with idempotent producers or released entries";
                    db.require(mds_types::FeatureLevel::REDIS_7_4, what)?;
                }
                db.put(key, stream);
            }
            Dumped::Hash(fields) => hash::put(db, key, fields)?,
            Dumped::Made(command, words, elements) => {
                let made = db.rebuild(key, command, words)?;
                if made != Reply::length(elements) {
                    return Err(BAD_DATA.into());
                }
            }
        }
        Ok(())
    }
}

fn unsupported(content: &str) -> Refusal {
    format!("ERR the DUMP payload holds {content}, which MyDataStore does not support").into()
}

fn unknown_type(form: u8, format: u16) -> Refusal {
    unsupported(&format!("a value of type {form} of RDB version {format}"))
}

fn score_word(score: f64) -> Result<Bytes, Refusal> {
    match score.is_nan() {
        true => Err(BAD_DATA.into()),
        false => Ok(double_text(score).into()),
    }
}

/// The options of `RESTORE`.
#[derive(Default)]
struct Options {
    is_replacing: bool,
    is_ttl_absolute: bool,
}

impl Options {
    fn parse(call: &Call<'_>) -> Result<Options, Refusal> {
        let mut options = Options::default();
        let (mut has_idle_time, mut has_frequency) = (false, false);
        let mut at = 4;
        while at < call.len() {
            let has_operand = at + 1 < call.len();
            if call.is(at, "REPLACE") {
                options.is_replacing = true;
            } else if call.is(at, "ABSTTL") {
                options.is_ttl_absolute = true;
            } else if call.is(at, "IDLETIME") && has_operand && !has_frequency {
                // Neither option has an effect.
                at += 1;
                if call.integer(at)? < 0 {
                    return Err("ERR Invalid IDLETIME value, must be >= 0".into());
                }
                has_idle_time = true;
            } else if call.is(at, "FREQ") && has_operand && !has_idle_time {
                at += 1;
                if !(0..=255).contains(&call.integer(at)?) {
                    return Err("ERR Invalid FREQ value, must be >= 0 and <= 255".into());
                }
                has_frequency = true;
            } else {
                return Err(SYNTAX_ERROR.into());
            }
            at += 1;
        }
        Ok(options)
    }
}

fn restore(call: &mut Call<'_>) -> Outcome {
    let options = Options::parse(call)?;
    let key = call.word(1);
    if !options.is_replacing && call.db.value(key).is_some() {
        return Err("BUSYKEY Target key name already exists.".into());
    }
    let ttl_ms = u64::try_from(call.integer(2)?);
    let ttl_ms = ttl_ms.map_err(|_| "ERR Invalid TTL value, must be >= 0")?;
    let now_ms = call.db.now_ms();
    let expires_at_ms = match ttl_ms {
        0 => None,
        at_ms if options.is_ttl_absolute => Some(at_ms),
        ttl_ms => Some(now_ms.saturating_add(ttl_ms)),
    };
    let dumped = Dumped::read(call.word(3), call.db.bytes_max());
    let dumped = dumped.map_err(|why| match why == TOO_LONG {
        true => call.db.over_limit(why),
        false => why,
    })?;
    call.db.begin_step();
    let outcome = dumped.put(call.db, key);
    call.db.end_step(outcome.is_ok());
    outcome?;
    if expires_at_ms.is_some() {
        let value = call.db.replace(key, None);
        let is_alive = expires_at_ms > Some(call.db.expired_by_ms());
        let value = value.filter(|_| is_alive).map(|value| Value {
            expires_at_ms,
            ..value
        });
        call.db.replace(key, value);
    }
    call.notify_stored(key, Change::Generic, "restore");
    Ok(Reply::Ok)
}

pub(crate) const COMMANDS: &[Spec] = commands! { Generic:
    "DUMP" 2 [READONLY] key(R) => dump, "Serializes a value";
    "RESTORE" -4 [WRITE DENYOOM] key(W) => restore, "Creates a key from the output of DUMP",
        handler: Handler::Restore, categories: &[Acl::KEYSPACE, Acl::DANGEROUS];
    "MDS.XSTATE" 2 [READONLY INTERNAL] key(R) => stream_state,
        "Serializes a stream without its entries";
};

#[cfg(test)]
mod tests {
    use super::*;

    use mds_types::random::SplitMix64;

    #[test]
    fn the_checksum_is_that_of_redis() {
        assert_eq!(CHECKSUM.checksum(b"123456789"), 0xe9c6_d914_c4b8_d9ca);
    }

    fn run(db: &mut WorkingSet, words: &[&[u8]]) -> Result<Reply, Refusal> {
        let words: Vec<Bytes> = words
            .iter()
            .map(|word| Bytes::copy_from_slice(word))
            .collect();
        db.run(&words)
    }

    fn working_set() -> WorkingSet {
        let mut db = WorkingSet::new(1_000, 1 << 20, 0);
        db.place("k".into(), None);
        db
    }

    /// A dump with its footer.
    fn whole(value: &[u8], format: u16) -> Vec<u8> {
        let mut dump = [value, &format.to_le_bytes()].concat();
        dump.extend(CHECKSUM.checksum(&dump).to_le_bytes());
        dump
    }

    fn restore(dump: &[u8]) -> Result<WorkingSet, Refusal> {
        let mut db = working_set();
        let outcome = run(&mut db, &[b"RESTORE", b"k", b"0", dump]);
        assert!(db.is_there(b"k") == outcome.is_ok() && db.missing().is_empty());
        outcome.map(|_| db)
    }

    #[test]
    fn dumps_of_redis_7_are_read() {
        let hello = b"\x00\x05hello\x0a\x00cr\xdfve4\x20\x0a";
        let number = b"\x00\xc2\x87\xd6\x12\x00\x0a\x00\xe9>\x1e6+;\x7c^";
        let packed =
            b"\x00\xc3\x0e2\x01aa\xe0\x15\x00\x00b\xe0\x06\x01\x01ba\x0a\x00\xe1}\xae{\x01\
            \xf8\xb8\xc3";
        let unpacked = ["a".repeat(32), "ba".repeat(9)].concat();
        for (dump, text) in [
            (&hello[..], "hello"),
            (number, "1234567"),
            (packed, &unpacked),
        ] {
            let mut db = restore(dump).unwrap();
            let value = run(&mut db, &[b"GET", b"k"]);
            assert_eq!(value, Ok(Reply::Bulk(text.to_owned().into())));
        }
    }

    fn of_hex(hex: &str) -> Vec<u8> {
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (0..hex.len()).step_by(2).map(byte).collect()
    }

    /// A hash as Redis 7.4 and 8.8 dump it in both encodings, and as Valkey 9.1 does. Its fields
    /// `a` and `b` expire in 2100, five seconds apart, and `c` never does.
    const HASHES_WITH_EXPIRY: [(&str, u16); 5] = [
        (PACKED_HASH_WITH_EXPIRY, 12),
        (PACKED_HASH_WITH_EXPIRY, 14),
        ("1800d8c32cbb03000003010161c001000163c00353890162c002", 12),
        ("1800d8c32cbb0300000353890162c002000163c003010161c001", 14),
        (
            "16030161c00100d8c32cbb0300000162c00288ebc32cbb0300000163c003ffffffffffffffff",
            80,
        ),
    ];
    const PACKED_HASH_WITH_EXPIRY: &str = "1900d8c32cbb0300002c2c00000009008161020101f400d8c32cbb\
        030000098162020201f488ebc32cbb0300000981630203010001ff";

    #[test]
    fn hashes_keep_the_expiries_of_their_fields() {
        const FIRST_MS: i64 = 4_102_444_800_000;
        let times = |db: &mut WorkingSet| {
            run(
                db,
                &[b"HPEXPIRETIME", b"k", b"FIELDS", b"3", b"a", b"b", b"c"],
            )
            .unwrap()
        };
        let expected = |a| Reply::Array([a, FIRST_MS + 5_000, -1].map(Reply::Integer).into());
        for (value, format) in HASHES_WITH_EXPIRY {
            let dump = whole(&of_hex(value), format);
            let mut db = restore(&dump).unwrap();
            assert_eq!(times(&mut db), expected(FIRST_MS));
            assert_eq!(
                run(&mut db, &[b"HGET", b"k", b"b"]),
                Ok(Reply::Bulk("2".into()))
            );
            let ours = of_hex("1800d8c32cbb0300000301016101315389016201320001630133");
            let ours = Reply::Bulk(whole(&ours, 12).into());
            assert_eq!(run(&mut db, &[b"DUMP", b"k"]), Ok(ours));
            let mut later = WorkingSet::new(FIRST_MS as u64, 1 << 20, 0);
            run(&mut later, &[b"RESTORE", b"k", b"0", &dump]).unwrap();
            assert_eq!(times(&mut later), expected(-2));
        }
        // The release candidates of Redis 7.4 mean this by Valkey's type.
        let mut db = restore(&whole(b"\x16\x01\x47\xd0\x01a\x011", 12)).unwrap();
        let ttl = run(&mut db, &[b"HPTTL", b"k", b"FIELDS", b"1", b"a"]);
        assert_eq!(ttl, Ok(Reply::Array(vec![Reply::Integer(1_000)])));
    }

    #[test]
    fn what_has_no_data_type_here_is_refused_by_name() {
        for (value, format, name) in [
            ("0781bde72da2bb1eb40000", 14, "the module type vectorset,"),
            ("1c010000030178", 14, "an array"),
            ("1800", 80, "type 24 of RDB version 80"),
            ("6300", 15, "type 99 of RDB version 15"),
        ] {
            let why = restore(&whole(&of_hex(value), format)).unwrap_err();
            assert!(why.contains(name), "{why}");
        }
    }

    #[test]
    fn wrong_words_are_refused_by_name() {
        let dump = whole(b"\x00\x01a", 6);
        for (ttl, options, why) in [
            ("0", "foo", SYNTAX_ERROR),
            ("0", "IDLETIME", SYNTAX_ERROR),
            ("0", "FREQ 1 IDLETIME 1", SYNTAX_ERROR),
            (
                "0",
                "IDLETIME -1",
                "ERR Invalid IDLETIME value, must be >= 0",
            ),
            (
                "0",
                "FREQ 256",
                "ERR Invalid FREQ value, must be >= 0 and <= 255",
            ),
            ("-1", "ABSTTL", "ERR Invalid TTL value, must be >= 0"),
            ("x", "REPLACE", crate::NOT_AN_INTEGER),
        ] {
            let mut words = vec![&b"RESTORE"[..], b"k", ttl.as_bytes(), &dump];
            words.extend(options.split(' ').map(str::as_bytes));
            assert_eq!(run(&mut working_set(), &words), Err(why.into()));
        }
        let mut db = restore(&dump).unwrap();
        let again = run(&mut db, &[b"RESTORE", b"k", b"x", b"what"]);
        assert_eq!(again, Err("BUSYKEY Target key name already exists.".into()));
        let again = run(&mut db, &[b"RESTORE", b"k", b"0", b"what", b"REPLACE"]);
        let why = "ERR DUMP payload version or checksum are wrong";
        assert_eq!(again, Err(why.into()));
    }

    /// Redis before version 7 writes these.
    #[test]
    fn ziplists_are_read() {
        let number = b"\x0b\x00\x00\x00\x04\x00\x00\x00\x02\x00";
        let elements = [
            &b"\x00\x01a"[..],
            b"\x03\xf3",
            b"\x02\xfe\x80",
            b"\x03\xc0\x00\x01",
            b"\x04\xf0\x00\x00\x80",
            b"\x05\xd0\xff\xff\xff\x7f",
            b"\x06\xe0\x00\x00\x00\x00\x00\x00\x00\x80",
            b"\xfe\x0a\x00\x00\x00\x40\x02bc",
        ];
        let expected = ["a", "2", "-128", "256", "-8388608", "2147483647"];
        let expected = expected.into_iter().chain(["-9223372036854775808", "bc"]);
        let expected = expected.map(|text| Reply::Bulk(text.into())).collect();
        let mut ziplist = [&number[4..8], &[8, 0], &elements.concat(), &[0xff]].concat();
        let length = (ziplist.len() as u32 + 4).to_le_bytes();
        ziplist = [&length, &ziplist[..]].concat();
        let packed = [&[ziplist.len() as u8][..], &ziplist].concat();
        let mut db = restore(&whole(&[&[form::LIST_PACKED], &packed[..]].concat(), 6)).unwrap();
        let shown = run(&mut db, &[b"LRANGE", b"k", b"0", b"-1"]);
        assert_eq!(shown, Ok(Reply::Array(expected)));
        let of_one = [&[form::LIST_OF_PACKED, 1], &packed[..]].concat();
        assert!(restore(&whole(&of_one, 7)).is_ok());
        let mut db = restore(&whole(&[&[form::HASH_PACKED], &packed[..]].concat(), 6)).unwrap();
        let value = run(&mut db, &[b"HGET", b"k", b"-128"]);
        assert_eq!(value, Ok(Reply::Bulk("256".into())));
    }

    #[test]
    fn no_element_may_be_there_twice() {
        for value in [
            &b"\x02\x02\x01a\x01a"[..],
            b"\x04\x02\x01a\x01b\x01a\x01c",
            b"\x16\x02\x00\x01a\x01b\x01\x01a\x01c",
            b"\x01\x00",
        ] {
            assert_eq!(restore(&whole(value, 6)).unwrap_err(), BAD_DATA);
        }
        assert!(restore(&whole(b"\x01\x02\x01a\x01a", 6)).is_ok());
    }

    #[test]
    fn a_stream_that_expands_beyond_what_can_be_stored_is_refused() {
        let (mut source, name) = (working_set(), Bytes::from(vec![b'f'; 400_000]));
        let add = ["XADD".into(), "k".into(), "*".into(), name, "v".into()];
        for _ in 0..100 {
            source.run(&add).unwrap();
        }
        let Ok(Reply::Bulk(dump)) = run(&mut source, &[b"DUMP", b"k"]) else {
            panic!("no dump");
        };
        assert_eq!(restore(&dump).unwrap_err(), TOO_LONG);
    }

    #[test]
    fn a_key_expires_as_it_is_told() {
        let dump = whole(b"\x01\x01\x01a", 6);
        for (words, left_ms) in [
            (&[&b"9"[..]][..], Some(9)),
            (&[b"0"], None),
            (&[b"1009", b"ABSTTL"], Some(9)),
            (&[b"1000", b"ABSTTL"], Some(-1)),
        ] {
            let mut db = working_set();
            let restore = [&[b"RESTORE", &b"k"[..], words[0], &dump], &words[1..]].concat();
            assert_eq!(run(&mut db, &restore), Ok(Reply::Ok));
            let ttl = run(&mut db, &[b"PTTL", b"k"]);
            let expected = match left_ms {
                None => -1,
                Some(-1) => -2,
                Some(left_ms) => left_ms,
            };
            assert_eq!(ttl, Ok(Reply::Integer(expected)));
        }
    }

    #[test]
    fn damaged_dumps_are_refused_or_read_and_never_more() {
        let commands = [
            "SET k aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
            "RPUSH k a b 1 2",
            "SADD k 1 2 3",
            "HSET k a 1 b 2",
            "ZADD k 1 a 2.5 b",
            "XADD k 1-1 a 1 b 2",
        ];
        let mut random = SplitMix64::new(1);
        let mut refused = 0;
        let packed = [
            &b"\x10\x0f\x0f\x00\x00\x00\x02\x00\x81a\x02\x01\x01\xff"[..],
            b"\x12\x01\x02\x09\x09\x00\x00\x00\x01\x00\x01\x01\xff",
            b"\x0b\x0c\x02\x00\x00\x00\x02\x00\x00\x00\x01\x00\x02\x00",
            b"\x00\xc3\x0e2\x01aa\xe0\x15\x00\x00b\xe0\x06\x01\x01ba",
        ];
        let made = commands.map(|command| {
            let mut db = working_set();
            let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
            run(&mut db, &words).unwrap();
            if command.starts_with("XADD") {
                run(&mut db, &[b"XGROUP", b"CREATE", b"k", b"g", b"0"]).unwrap();
                let read = "XREADGROUP GROUP g c STREAMS k >";
                let read: Vec<&[u8]> = read.split(' ').map(str::as_bytes).collect();
                run(&mut db, &read).unwrap();
            }
            match run(&mut db, &[b"DUMP", b"k"]) {
                Ok(Reply::Bulk(dump)) => dump[..dump.len() - FOOTER_BYTES].to_vec(),
                other => panic!("{other:?}"),
            }
        });
        let hashes = [1, 3].map(|index| of_hex(HASHES_WITH_EXPIRY[index].0));
        let values = made.iter().chain(&hashes).map(|value| &value[..]);
        let values = values.chain(packed);
        for value in values {
            for _ in 0..4_000 {
                let mut damaged = value.to_vec();
                for _ in 0..=random.below(3) {
                    let place = random.below(damaged.len() as u64) as usize;
                    damaged[place] = random.below(256) as u8;
                }
                damaged.truncate(damaged.len() - random.below(3) as usize % damaged.len());
                refused += usize::from(restore(&whole(&damaged, 10)).is_err());
            }
        }
        assert!(refused > 10_000, "{refused}");
    }
}
