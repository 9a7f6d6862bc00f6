//! `DUMP` and `RESTORE`: Redis' serialization of values, in the [RDB format](crate::rdb).
//!
//! `RESTORE` reads all types that Redis 4 to 8.8 and Valkey 9.1 write for the data types that exist
//! here, and refuses the others by name. `DUMP` writes the most widely known ones: a count followed
//! by plain strings.

mod hash;
mod libraries;

use bytes::Bytes;
use mds_types::Collection;
use mds_types::limits::VALUE_BYTES_MAX;

pub use self::libraries::{dump_of_libraries, libraries_of_dump};
use crate::args::SYNTAX_ERROR;
use crate::call::{Call, Outcome};
use crate::rdb::{
    self, Input, Kind, NEW_STREAMS_VERSION, Piece, VALKEY_VERSION, form, module_type_name,
    put_length, put_string, with_footer,
};
use crate::spec::{Spec, commands};
use crate::types::hash::Hash;
use crate::types::list::List;
use crate::types::set::Set;
use crate::types::stream::{Stream, dumped as stream};
use crate::types::zset::SortedSet;
use crate::value::{Form, Value};
use crate::{Args, Change, OUT_OF_MEMORY, Refusal, Reply, WorkingSet, double_text};

pub(crate) const BAD_DATA: &str = "ERR Bad data format";
const TOO_LONG: &str = "ERR the value would be longer than the limit";

/// The format version of a dump that needs no newer one. Redis rejects a dump with a version newer
/// than its own.
const OLDEST_VERSION: u16 = 6;
/// The first format version with binary scores.
const BINARY_SCORES_VERSION: u16 = 8;

fn dump(call: &mut Call<'_>) -> Outcome {
    let Some(value) = call.db.value(call.word(1)) else {
        return Ok(Reply::Nil);
    };
    let (mut out, mut version) = (Vec::new(), OLDEST_VERSION);
    match value.data.collection() {
        None | Some(Collection::String) => {
            out.push(form::STRING);
            put_string(
                &mut out,
                &call.db.whole_string(call.word(1))?.unwrap_or_default(),
            );
        }
        Some(Collection::List) => {
            let list = call.see::<List>(1)?.cloned().unwrap_or_default();
            put_strings(&mut out, form::LIST, &list.into_elements());
        }
        Some(Collection::Set) => {
            let set = call.see::<Set>(1)?;
            let members = set.iter().flat_map(|set| set.members()).cloned();
            put_strings(&mut out, form::SET, &members.collect::<Vec<_>>());
        }
        Some(Collection::Hash) => {
            if let Some(hash) = call.see::<Hash>(1)? {
                version = hash::write(hash, &mut out);
            }
        }
        Some(Collection::SortedSet) => {
            let set = call.see::<SortedSet>(1)?.cloned().unwrap_or_default();
            let members = set.into_members();
            version = BINARY_SCORES_VERSION;
            out.push(form::SORTED_SET);
            put_length(&mut out, members.len() as u64);
            for (member, score) in &members {
                put_string(&mut out, member);
                out.extend(score.to_le_bytes());
            }
        }
        Some(Collection::Stream) => {
            let now_ms = call.db.now_ms();
            if let Some(stream) = call.see::<Stream>(1)? {
                version = stream::write(stream, now_ms, &mut out);
            }
        }
        Some(Collection::Json) => {
            let text = call.db.json_text(call.word(1))?.unwrap_or_default();
            version = rdb::json::VERSION;
            out.push(form::MODULE);
            rdb::json::put(&mut out, &text);
        }
        Some(Collection::Page | Collection::Index) => {
            return Err(crate::WRONG_TYPE.into());
        }
    }
    Ok(Reply::Bulk(with_footer(out, version)))
}

/// The dump of a stream without its entries, which are read in ranges if they are many.
fn stream_state(call: &mut Call<'_>) -> Outcome {
    let (mut out, now_ms) = (Vec::new(), call.db.now_ms());
    let Some(stream) = call.see::<Stream>(1)? else {
        return Ok(Reply::Nil);
    };
    stream::write_without_entries(stream, now_ms, &mut out);
    Ok(Reply::Bulk(with_footer(out, NEW_STREAMS_VERSION)))
}

fn put_strings(out: &mut Vec<u8>, form: u8, strings: &[Bytes]) {
    out.push(form);
    put_length(out, strings.len() as u64);
    strings.iter().for_each(|string| put_string(out, string));
}

/// Verifies the checksum, and returns the format version and the content.
fn without_footer(dump: &[u8]) -> Result<(u16, &[u8]), Refusal> {
    rdb::without_footer(dump).ok_or("ERR DUMP payload version or checksum are wrong".into())
}

/// The reply to a dump that cannot be decoded.
fn refusal(error: rdb::Error) -> Refusal {
    match error {
        rdb::Error::TooLong => TOO_LONG.into(),
        _ => BAD_DATA.into(),
    }
}

/// The reply to a dump that expands beyond [`WorkingSet::restored_bytes_max`].
fn too_long(db: &WorkingSet) -> Refusal {
    let lacks_memory = db.restored_bytes_max() < db.whole_string_bytes_max();
    db.over_limit(if lacks_memory {
        OUT_OF_MEMORY
    } else {
        TOO_LONG
    })
}

/// The decoded value of a dump.
struct Dumped {
    form: u8,
    kind: Kind,
    /// The number of its pieces.
    count: usize,
    /// The bytes of the longest one.
    longest: usize,
    /// The pieces of a stream, or of a hash with expiring fields.
    pieces: Vec<Piece>,
    /// Any other value, as the arguments of the command that builds it.
    words: Vec<Bytes>,
}

impl Dumped {
    fn read(dump: &[u8], bytes_max: usize) -> Result<Dumped, Refusal> {
        let (version, mut rest) = without_footer(dump)?;
        let mut input = Input::of_dump(&mut rest, bytes_max);
        let form = input.byte().map_err(refusal)?;
        let kind = read_kind(&mut input, form, version)?;
        let mut dumped = Dumped {
            form,
            kind,
            count: 0,
            longest: 0,
            pieces: Vec::new(),
            words: Vec::new(),
        };
        rdb::read_value(&mut input, form, version, &mut |piece| dumped.add(piece))
            .map_err(refusal)?;
        if input.is_oversized {
            return Err(TOO_LONG.into());
        }
        match rest.is_empty() && dumped.count > 0 {
            true => Ok(dumped),
            false => Err(BAD_DATA.into()),
        }
    }

    fn add(&mut self, piece: Piece) -> Result<(), rdb::Error> {
        self.count += 1;
        self.longest = self.longest.max(piece.bytes());
        match piece {
            Piece::Bytes(word) | Piece::Element(word) => self.words.push(word),
            Piece::Field(name, value, _) if self.kind == Kind::Hash => {
                self.words.extend([name, value])
            }
            Piece::Member(_, score) if score.is_nan() => {
                return Err(rdb::Error::Damaged("a score"));
            }
            Piece::Member(member, score) => self.words.extend([double_text(score).into(), member]),
            Piece::Field(..) | Piece::Entry(..) | Piece::State(_) => self.pieces.push(piece),
        }
        Ok(())
    }

    /// Replaces the value at a key.
    fn put(self, db: &mut WorkingSet, key: &Bytes) -> Result<(), Refusal> {
        db.check_element(self.longest)?;
        let command = match self.kind {
            Kind::String => {
                let bytes = match <[Bytes; 1]>::try_from(self.words) {
                    Ok([whole]) => whole,
                    Err(parts) => parts.concat().into(),
                };
                let value = Value::lasting(db.string_data(bytes)?);
                db.replace(key, Some(value));
                return Ok(());
            }
            Kind::Json => {
                let value = Value::lasting(db.json_data(self.words.arg(0))?);
                db.replace(key, Some(value));
                return Ok(());
            }
            Kind::Stream => return put_stream(db, key, stream::restore(self.pieces, self.form)?),
            Kind::ExpiringHash => return hash::put(db, key, self.pieces),
            Kind::List => "RPUSH",
            Kind::Set => "SADD",
            Kind::Hash => "HSET",
            Kind::SortedSet => "ZADD",
        };
        // The command adds fewer elements if one occurs twice.
        let elements = Reply::length(self.count);
        match db.rebuild(key, command, self.words)? == elements {
            true => Ok(()),
            false => Err(BAD_DATA.into()),
        }
    }
}

fn put_stream(db: &mut WorkingSet, key: &Bytes, stream: Stream) -> Result<(), Refusal> {
    // A dump has field names once for many entries, so it can be far smaller than the pages.
    if stream.bytes() / 2 > db.restored_bytes_max().max(VALUE_BYTES_MAX) {
        return Err(too_long(db));
    }
    db.put(key, stream);
    Ok(())
}

/// Reads the ID of a module's type. A type that has no [`Kind`] is refused by name.
fn read_kind(input: &mut Input<'_>, form: u8, version: u16) -> Result<Kind, Refusal> {
    if let Some(kind) = Kind::of(form, version) {
        return Ok(kind);
    }
    let is_redis = version < VALKEY_VERSION;
    let content = match form {
        form::MODULE | form::MODULE_UNTAGGED => {
            let id = input.length().map_err(refusal)?;
            if form == form::MODULE && id == rdb::json::TYPE_ID {
                return Ok(Kind::Json);
            }
            let name = module_type_name(id);
            format!("a value of the module type {name}")
        }
        form::ARRAY if is_redis => "an array".to_owned(),
        form::KEY_METADATA if is_redis => "key metadata of a module".to_owned(),
        _ => format!("a value of type {form} of RDB version {version}"),
    };
    Err(unsupported(&content))
}

fn unsupported(content: &str) -> Refusal {
    format!("ERR the DUMP payload holds {content}, which MyDataStore does not support").into()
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
    let dumped = Dumped::read(call.word(3), call.db.restored_bytes_max());
    let dumped = dumped.map_err(|why| match why == TOO_LONG {
        true => too_long(call.db),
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

    use crate::rdb::{CHECKSUM, FOOTER_BYTES};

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
