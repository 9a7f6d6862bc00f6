//! Draws commands on a few hashes and JSON documents, and on their search indexes. Any key may hold
//! any type. [`queries`] has the queries, and the model that judges their replies.

pub(crate) mod queries;

use serde_json::{Value, json};

use crate::random::Random;

/// Their database, and the one into which its backup is restored. Only recipes use them too.
pub(crate) const DATABASE: u8 = 14;
pub(crate) const RESTORED_DATABASE: u8 = 13;

/// No index covers the last one.
pub(crate) const KEYS: [&str; 8] = ["d:", "d:a1", "d:a2", "d:a3", "d:z1", "d:z2", "d:z3", "e"];

/// Writes more hashes between `d:a3` and `d:z1` than one step of a build reads. Only the index on
/// JSON has their prefix, so they cost no entries.
const FILLING_SCRIPT: &str = "for number = 1, 270 do redis.call('HSET', 'd:m' .. number, 1, 1) end";

const FIELDS: [&str; 4] = ["tag", "number", "text", "vector"];
const TAGS: [&str; 3] = ["red", "green", "blue"];
const WORDS: [&str; 4] = ["oak", "elm", "fir", "ash"];
const NUMBERS: u64 = 10;

/// A text of this length has no terms, so a query has to read its document.
const LONG_TEXT_BYTES: usize = 260;

const TTL_MS_MAX: u64 = 400;

const RESTORING_SCRIPT: &str =
    "return redis.call('RESTORE', KEYS[2], 0, redis.call('DUMP', KEYS[1]), 'REPLACE')";

/// `FT._LIST` brings the indexes up to date, so the failure has to roll them back too.
const FAILING_SCRIPT: &str = "redis.call(unpack(ARGV)) redis.call('FT._LIST') error('undone')";

/// The words of a command.
pub(crate) type Command = Vec<String>;

pub(crate) fn words(text: &str) -> Command {
    text.split(' ').map(str::to_owned).collect()
}

/// An index on all [`FIELDS`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Index {
    pub(crate) name: &'static str,
    is_on_json: bool,
    prefixes: &'static [&'static str],
}

pub(crate) const INDEXES: [Index; 3] = [
    Index {
        name: "hashes",
        is_on_json: false,
        prefixes: &["d:a", "d:z"],
    },
    Index {
        name: "json",
        is_on_json: true,
        prefixes: &["d:"],
    },
    Index {
        name: "ends",
        is_on_json: false,
        prefixes: &["d:z3", "d:a1", "d:z2"],
    },
];

impl Index {
    pub(crate) fn create(self) -> Command {
        let (on, root) = if self.is_on_json {
            ("JSON", "$.")
        } else {
            ("HASH", "")
        };
        words(&format!(
            "FT.CREATE {} ON {on} PREFIX {} {} SCHEMA {root}tag AS tag TAG \
             {root}number AS number NUMERIC SORTABLE {root}text AS text TEXT \
             {root}vector AS vector VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
            self.name,
            self.prefixes.len(),
            self.prefixes.join(" "),
        ))
    }
}

pub(crate) fn pick<T: Copy>(random: &mut Random, all: &[T]) -> T {
    all[random.index(all.len())]
}

/// The bytes of these floats are ASCII, so they pass through replies that are kept as text.
fn draw_vector(random: &mut Random) -> [f32; 2] {
    [(); 2].map(|()| 8.0 + random.below(128) as f32 / 16.0)
}

fn blob(vector: [f32; 2]) -> String {
    vector
        .into_iter()
        .flat_map(f32::to_le_bytes)
        .map(char::from)
        .collect()
}

/// A value of a field, as a hash has it and as JSON.
fn draw_value(random: &mut Random, field: &str) -> (String, Value) {
    let is_odd = random.below(10) == 0;
    match field {
        "tag" => {
            let tags = [pick(random, &TAGS), pick(random, &TAGS)];
            (tags.join(","), json!(tags))
        }
        // Such a document cannot be indexed.
        "number" if is_odd => ("many".to_owned(), json!("many")),
        "number" => {
            let number = random.below(NUMBERS);
            (number.to_string(), json!(number))
        }
        "text" => {
            let width = if is_odd { LONG_TEXT_BYTES } else { 0 };
            let text = format!("{:width$} {}", pick(random, &WORDS), pick(random, &WORDS));
            (text.clone(), json!(text))
        }
        _ => {
            let vector = draw_vector(random);
            (blob(vector), json!(vector))
        }
    }
}

pub(crate) fn draw_hash(random: &mut Random, key: &str) -> Command {
    let mut command = words(&format!("HSET {key}"));
    let omitted = random.index(2 * FIELDS.len());
    for field in FIELDS
        .iter()
        .filter(|field| FIELDS.get(omitted) != Some(field))
    {
        command.extend([(*field).to_owned(), draw_value(random, field).0]);
    }
    command
}

fn draw_json(random: &mut Random, key: &str) -> Command {
    let fields = FIELDS.map(|field| (field, draw_value(random, field).1));
    with_last(&format!("JSON.SET {key} $"), &Value::from_iter(fields))
}

fn with_last(first: &str, last: &impl ToString) -> Command {
    [words(first), vec![last.to_string()]].concat()
}

fn script(text: &str, arguments: Command) -> Command {
    [with_last("EVAL", &text), arguments].concat()
}

/// The choices that hold for a whole run.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Workload {
    has_expiry: bool,
    has_fillers: bool,
    /// An index that is never dropped. Only runs without one flush the database.
    pub(crate) lasting: Option<Index>,
}

impl Workload {
    pub(crate) fn draw(random: &mut Random, has_expiry: bool) -> Workload {
        Workload {
            has_expiry,
            has_fillers: random.below(2) == 0,
            lasting: (random.below(2) == 0).then(|| pick(random, &INDEXES)),
        }
    }

    /// Fills an empty database.
    pub(crate) fn fill(self, random: &mut Random) -> Vec<Command> {
        let mut commands =
            Vec::from(KEYS.map(|key| pick(random, &[draw_hash, draw_json])(random, key)));
        if self.has_fillers {
            commands.push(script(FILLING_SCRIPT, words("1 e")));
        }
        commands
    }

    /// Commands that change keys or indexes. Some fail, for example on a key of another type.
    pub(crate) fn changes(self, random: &mut Random) -> Vec<Command> {
        let key = pick(random, &KEYS);
        let other = pick(random, &KEYS);
        let index = pick(random, &INDEXES);
        let may_drop = self.lasting != Some(index);
        let drop = words(&format!("FT.DROPINDEX {} DD", index.name));
        let failing = |command| script(FAILING_SCRIPT, [words("1 e"), command].concat());
        let delete = words(&format!("DEL {key}"));
        match random.below(60) {
            0 if may_drop => vec![drop],
            1 | 2 => vec![words(&format!("SET {key} plain"))],
            3 => vec![failing(drop)],
            4 => vec![failing(index.create())],
            5..=8 => vec![failing(self.write(random, key))],
            9..=11 => vec![script(RESTORING_SCRIPT, words(&format!("2 {key} {other}")))],
            12..=18 => vec![delete, draw_hash(random, key)],
            19..=25 => vec![delete, draw_json(random, key)],
            _ => vec![self.write(random, key)],
        }
    }

    /// Begins a build. Within one transaction, the writes come before its second step.
    pub(crate) fn rebuild(self, random: &mut Random, index: Index) -> Vec<Command> {
        let key = pick(random, &KEYS);
        let other = pick(random, &KEYS);
        vec![
            words(&format!("FT.DROPINDEX {}", index.name)),
            index.create(),
            words(&format!("COPY {key} {other} REPLACE")),
            self.write(random, key),
        ]
    }

    fn write(self, random: &mut Random, key: &str) -> Command {
        let other = pick(random, &KEYS);
        let field = pick(random, &FIELDS);
        let (text, value) = draw_value(random, field);
        let ttl_ms = random.between(1, TTL_MS_MAX);
        match random.below(if self.has_expiry { 22 } else { 15 }) {
            0 | 1 => draw_hash(random, key),
            2 => with_last(&format!("HSET {key} {field}"), &text),
            3 => words(&format!("HDEL {key} {field}")),
            4 => words(&format!("HINCRBY {key} number 1")),
            5 => draw_json(random, key),
            6 => with_last(&format!("JSON.SET {key} $.{field}"), &value),
            7 => with_last(&format!("JSON.MERGE {key} $"), &json!({ field: value })),
            8 => words(&format!("JSON.DEL {key} $.{field}")),
            9 | 10 => words(&format!("SET {key} plain")),
            11 => words(&format!("DEL {key}")),
            12 => words(&format!("RENAME {key} {other}")),
            13 | 14 => words(&format!("COPY {key} {other} REPLACE")),
            15..=17 => words(&format!("PEXPIRE {key} {ttl_ms}")),
            18 | 19 => words(&format!("HPEXPIRE {key} {ttl_ms} FIELDS 1 {field}")),
            20 => words(&format!(
                "HPEXPIRE {key} {ttl_ms} FIELDS 4 {}",
                FIELDS.join(" ")
            )),
            _ => words(&format!("PERSIST {key}")),
        }
    }
}
