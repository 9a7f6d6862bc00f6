//! What was put into the clusters kept of the [`RELEASES`], and what it has to read as: every type,
//! short and long, on both ports. The expected replies are written down here, not recorded from a
//! server.

/// A release of which such a cluster is kept.
pub struct Release {
    /// Its commit, which names the folder.
    pub folder: &'static str,
    /// Added to the lab's usual ports. A killed node starts again only at the same addresses.
    pub offset: u16,
    /// Its highest feature level.
    pub level: u8,
    /// Its databases have sequencers. One has been flushed, and some have a pending batch.
    pub has_sequencers: bool,
}

/// Oldest first.
pub const RELEASES: [Release; 5] = [
    Release {
        folder: "cbd6f49",
        offset: 12_900,
        level: 6,
        has_sequencers: false,
    },
    Release {
        folder: "08e0fad4",
        offset: 12_910,
        level: 12,
        has_sequencers: true,
    },
    Release {
        folder: "4b0fa3ad",
        offset: 12_920,
        level: 13,
        has_sequencers: true,
    },
    Release {
        folder: "2d7f7b14",
        offset: 12_930,
        level: 14,
        has_sequencers: true,
    },
    Release {
        folder: "5648f6bd",
        offset: 12_940,
        level: 15,
        has_sequencers: true,
    },
];

/// The database that was flushed.
const FLUSHED: u8 = 7;

/// The databases in which `SET pending 5` was cut short. They are so many that each node is the
/// sequencer of some.
pub const PENDING: [u8; 12] = [1, 2, 4, 5, 6, 8, 9, 10, 11, 12, 13, 14];

/// Elements of a long collection: more bytes than one record holds, so it has pages.
pub const LONG: usize = 800;

/// Keys `promised-N`, and pairs `{N}tied-a` and `{N}tied-b`, on which a Paxos round was cut short.
/// They are so many that each node leads the round of some.
pub const ROUNDS: usize = 12;

/// The year 2100, seconds since 1970.
const FAR: &str = "4102444800";

/// How a client shows a missing value.
pub const NIL: &str = "(nil)";

/// A library of functions.
pub const LIBRARY: &str = "#!lua name=kept\n\
    redis.register_function('twice', function(keys) return 2 * redis.call('GET', keys[1]) end)";

/// The database that has a bound, and the bound in bytes.
pub const BOUND: (u8, u64) = (3, 50_000_000);

/// Users, as `ACL SETUSER` takes them.
pub const USERS: [&str; 2] = [
    "shop on >first >second ~counter* &news +get +select",
    "retired off >first ~* +@all",
];

/// One key. In its commands, words are separated by blanks and `KEY` stands for its name.
pub struct Key {
    /// Its database; none: it is on the Cluster port.
    pub database: Option<u8>,
    /// As the client names it.
    pub name: String,
    /// Commands whose records have reached the engine.
    pub early: Vec<String>,
    /// Commands whose records are only in the log.
    pub late: Vec<String>,
    /// Commands with their replies, in which `?` stands for any word. The first is `TYPE`.
    pub reads: Vec<(String, String)>,
}

impl Key {
    fn new(database: Option<u8>, name: &str, kind: &str) -> Key {
        Key {
            database,
            name: name.to_owned(),
            early: Vec::new(),
            late: Vec::new(),
            reads: vec![("TYPE KEY".to_owned(), format!("+{kind}"))],
        }
    }

    fn early(mut self, command: impl Into<String>) -> Key {
        self.early.push(command.into());
        self
    }

    fn late(mut self, command: impl Into<String>) -> Key {
        self.late.push(command.into());
        self
    }

    fn reads(mut self, command: impl Into<String>, reply: impl Into<String>) -> Key {
        self.reads.push((command.into(), reply.into()));
        self
    }

    fn expiring(self) -> Key {
        self.early(format!("EXPIREAT KEY {FAR}"))
            .reads("EXPIRETIME KEY", format!(":{FAR}"))
    }

    /// Whether a listing of its database shows it.
    pub fn exists(&self) -> bool {
        self.reads[0].1 != "+none"
    }

    /// The words of one of its commands.
    pub fn words<'a>(&'a self, command: &'a str) -> Vec<&'a str> {
        let named = |word: &'a str| {
            if word == "KEY" {
                self.name.as_str()
            } else {
                word
            }
        };
        command.split(' ').map(named).collect()
    }

    /// Checks all that it has to read as, through `call`.
    pub fn check(&self, mut call: impl FnMut(&[&str]) -> String) {
        for (command, expected) in &self.reads {
            let found = call(&self.words(command));
            let (mut found, what) = (found.split(' '), (self.database, &self.name, command));
            for word in expected.split(' ') {
                let next = found.next();
                let is_same = next.is_some_and(|next| word == "?" || word == next);
                assert!(is_same, "{what:?}: {next:?} instead of {word:?}");
            }
            assert_eq!(found.next(), None, "{what:?}");
        }
    }
}

/// An element of 40 bytes. They sort by their numbers.
pub fn element(number: usize) -> String {
    format!("element-{number:04}-{}", "x".repeat(27))
}

fn each(numbers: std::ops::Range<usize>, words: impl Fn(usize) -> String) -> String {
    numbers.map(words).collect::<Vec<_>>().join(" ")
}

/// A collection of each type. It is made of the elements `0..count`; later the first is removed and
/// one more is added, which in a long one waits beside the links to its pages.
fn collections(database: Option<u8>, size: &str, count: usize) -> Vec<Key> {
    let key = |kind: &str| Key::new(database, &format!("{size}-{kind}"), kind);
    let (first, last, kept) = (element(0), element(count), 1..count + 1);
    let (made, left) = (each(0..count, element), each(kept.clone(), element));
    let field = |number| format!("f{number}");
    let pair = |number| format!("f{number} {}", element(number));
    let scored = |number| format!("{number}.5 {}", element(number));
    let with_score = |number| format!("{} {number}.5", element(number));
    vec![
        key("list")
            .early(format!("RPUSH KEY {made}"))
            .late("LPOP KEY")
            .late(format!("RPUSH KEY {last}"))
            .reads("LRANGE KEY 0 -1", &left)
            .reads("TTL KEY", ":-1"),
        key("set")
            .early(format!("SADD KEY {made}"))
            .late(format!("SREM KEY {first}"))
            .late(format!("SADD KEY {last}"))
            .reads("SORT KEY ALPHA", &left),
        key("hash")
            .early(format!("HSET KEY {}", each(0..count, pair)))
            .late("HDEL KEY f0")
            .late(format!("HSET KEY {}", pair(count)))
            .reads(format!("HMGET KEY {}", each(kept.clone(), field)), &left)
            .reads("HLEN KEY", format!(":{count}"))
            .expiring(),
        key("zset")
            .early(format!("ZADD KEY {}", each(0..count, scored)))
            .late(format!("ZREM KEY {first}"))
            .late(format!("ZADD KEY {}", scored(count)))
            .reads("ZRANGE KEY 0 -1 WITHSCORES", each(kept, with_score))
            .reads(format!("ZSCORE KEY {}", element(2)), "2.5"),
        stream(key("stream"), count),
    ]
}

/// The group `workers` has delivered all entries but the last to `ann`, who has acknowledged the
/// first; `bob` has claimed the second. The group `idle` has read nothing.
fn stream(mut key: Key, count: usize) -> Key {
    let add = |number: usize| format!("XADD KEY {}-0 f {}", number + 1, element(number));
    key.early.extend((0..count).map(add));
    let entry = |number: usize| format!("{}-0 f {}", number + 1, element(number));
    let of_ann = each(3..count + 1, |id| format!("{id}-0 ann ? :1"));
    let groups = format!(
        "name idle consumers :0 pending :0 last-delivered-id 0-0 entries-read ? lag ? \
         name workers consumers :2 pending :{} last-delivered-id {count}-0 entries-read :{count} \
         lag :1",
        count - 1
    );
    key.early("XGROUP CREATE KEY workers 0")
        .early("XGROUP CREATE KEY idle 0")
        .early("XREADGROUP GROUP workers ann STREAMS KEY >")
        .late("XACK KEY workers 1-0")
        .late("XCLAIM KEY workers bob 0 2-0")
        .late(add(count))
        .reads("XRANGE KEY - +", each(0..count + 1, entry))
        .reads(
            "XPENDING KEY workers - + 10000",
            format!("2-0 bob ? :2 {of_ann}"),
        )
        .reads("XINFO GROUPS KEY", groups)
}

/// Strings, what is stored as one, places, and keys that are gone.
fn others(database: Option<u8>) -> Vec<Key> {
    let string = |name: &str| Key::new(database, name, "string");
    let gone = |name: &str| Key::new(database, name, "none");
    let (own, large) = (format!("of-{database:?}"), "large-".repeat(5_000));
    vec![
        string("text")
            .early(format!("SET KEY {own}"))
            .reads("GET KEY", own)
            .expiring(),
        string("large")
            .early(format!("SET KEY {large}"))
            .reads("GET KEY", large),
        string("counter")
            .early("INCRBY KEY 20")
            .late("INCR KEY")
            .reads("GET KEY", "21"),
        string("bits")
            .late("SETBIT KEY 1000 1")
            .reads("BITPOS KEY 1", ":1000")
            .reads("BITCOUNT KEY", ":1"),
        string("sketch")
            .early("PFADD KEY a b c")
            .reads("PFCOUNT KEY", ":3"),
        Key::new(database, "places", "zset")
            .early("GEOADD KEY 0 0 origin 1 0 east")
            .reads(
                "GEOSEARCH KEY FROMMEMBER origin BYRADIUS 112 km ASC",
                "origin east",
            )
            .reads("GEOSEARCH KEY FROMMEMBER origin BYRADIUS 110 km", "origin"),
        gone("deleted").early("SET KEY v").late("DEL KEY"),
        gone("expired").early("SADD KEY a").late("PEXPIRE KEY 1"),
    ]
}

/// A JSON document with a search index.
fn document() -> Key {
    Key::new(Some(0), "order:1", "ReJSON-RL")
        .early("FT.CREATE orders ON JSON PREFIX 1 order: SCHEMA $.city AS city TAG")
        .early(r#"JSON.SET KEY $ {"city":"oslo","total":120}"#)
        .late("JSON.NUMINCRBY KEY $.total 1")
        .reads("JSON.GET KEY", r#"{"city":"oslo","total":121}"#)
        .reads("FT.SEARCH orders @city:{oslo} NOCONTENT", ":1 order:1")
}

/// Hashes and a JSON document, each with a search index. That of the hashes has pages.
fn indexed() -> Vec<Key> {
    const ITEMS: usize = 200;
    let item = |number: usize| {
        let color = ["red", "blue"][number % 2];
        let fields = format!("price {number} color {color} note word{number}");
        Key::new(Some(0), &format!("item:{number}"), "hash")
            .early(format!("HSET KEY {fields} code {}", element(number)))
    };
    let search =
        |query: &str| format!("FT.SEARCH items {query} NOCONTENT SORTBY price LIMIT 0 {ITEMS}");
    let all = each(0..ITEMS, |number| format!("item:{number}"));
    let red = each(1..ITEMS / 2, |half| format!("item:{}", 2 * half));
    let first = item(0)
        .early("FT.CREATE items PREFIX 1 item: SCHEMA price NUMERIC color TAG note TEXT code TAG")
        .late("HSET KEY color green")
        .reads(search("*"), format!(":{ITEMS} {all}"))
        .reads(search("@color:{red}"), format!(":{} {red}", ITEMS / 2 - 1))
        .reads(search("@color:{green}"), ":1 item:0")
        .reads(search("word77"), ":1 item:77");
    let mut keys = vec![document(), first];
    keys.extend((1..ITEMS).map(item));
    keys
}

/// All keys.
pub fn keys(release: &Release) -> Vec<Key> {
    let mut keys = Vec::new();
    for database in [None, Some(0), Some(BOUND.0), Some(15)] {
        keys.extend(collections(database, "short", 5));
        keys.extend(others(database));
    }
    keys.extend(collections(Some(0), "long", LONG));
    keys.extend(collections(None, "long", LONG).into_iter().take(1));
    // Its pages wait for garbage collection.
    let dropped = Key::new(Some(0), "dropped", "none");
    let made = format!("RPUSH KEY {}", each(0..LONG, element));
    keys.push(dropped.early(made).late("DEL KEY"));
    for round in 0..ROUNDS {
        for name in cut_short(round) {
            let key = Key::new(None, &name, "string");
            keys.push(key.early("SET KEY 5").reads("GET KEY", "5"));
        }
    }
    if release.level == 13 {
        // That release gives pages to a hash of this size, at its first small change.
        let fields = each(0..300, |number| format!("field-{number} {number}"));
        let hash = Key::new(Some(0), "paged-hash", "hash");
        let hash = hash.early(format!("HSET KEY {fields}"));
        let hash = hash.early("HDEL KEY field-0").late("HSET KEY field-1 new");
        let hash = hash.reads("HMGET KEY field-1 field-299", "new 299");
        keys.push(hash.reads("HLEN KEY", ":299"));
    }
    if release.level >= 14 {
        keys.extend(indexed());
        // Above the length from which level 15 stores an uncompressed value in a blob file.
        let value = each(0..3_000, element).replace(' ', ",");
        let huge = Key::new(Some(0), "huge", "string").early(format!("SET KEY {value}"));
        keys.push(huge.reads("GET KEY", value));
    }
    if release.level >= 15 {
        keys.extend(vectors());
    }
    if release.has_sequencers {
        keys.push(Key::new(Some(FLUSHED), "before-flush", "none").early("SET KEY v"));
        let after = Key::new(Some(FLUSHED), "after-flush", "string").late("FLUSHDB");
        let after = after.late("SET KEY v").reads("GET KEY", "v");
        keys.push(after.reads("DBSIZE", ":1"));
        for database in PENDING {
            let key = Key::new(Some(database), "pending", "string");
            keys.push(key.late("SET KEY 5").reads("GET KEY", "5"));
        }
    }
    keys
}

/// Strings on the Cluster port, which every release has. They are spread over the partitions.
pub fn plain_keys() -> Vec<Key> {
    let key = |name: &str, value: &str| {
        let kind = if value == NIL { "none" } else { "string" };
        Key::new(None, name, kind).reads("GET KEY", value)
    };
    let large = "large-".repeat(5_000);
    let mut keys = vec![
        key("large", &large).early(format!("SET KEY {large}")),
        key("plain-late", "new").late("SET KEY new"),
        key("plain-changed", "new")
            .early("SET KEY old")
            .late("SET KEY new"),
        key("plain-deleted", NIL)
            .early("SET KEY old")
            .late("DEL KEY"),
    ];
    for number in 0..64 {
        let value = element(number);
        keys.push(key(&format!("plain-{number}"), &value).early(format!("SET KEY {value}")));
    }
    keys
}

/// Two vectors with a search index. The bytes `AAAA` are the number 12.1, and `BBBB` are 48.6.
fn vectors() -> Vec<Key> {
    // Tabs, because blanks separate the words of a command.
    let nearest = |vector: &str| {
        format!("FT.SEARCH points *=>[KNN\t1\t@v\t$to] PARAMS 2 to {vector} NOCONTENT DIALECT 2")
    };
    let schema = "SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";
    let first = Key::new(Some(0), "point:1", "hash")
        .early(format!("FT.CREATE points PREFIX 1 point: {schema}"))
        .early("HSET KEY v AAAAAAAA")
        .reads(nearest("BAAABAAA"), ":1 point:1");
    let second = Key::new(Some(0), "point:2", "hash")
        .late("HSET KEY v BBBBBBBB")
        .reads(nearest("ABBBABBB"), ":1 point:2");
    vec![first, second]
}

/// Every type of a feature level in few bytes, and a key in each database.
pub fn few_keys(level: u8) -> Vec<Key> {
    let mut keys = plain_keys();
    if level == 0 {
        return keys;
    }
    keys.extend(collections(None, "short", 5));
    keys.extend(collections(Some(0), "short", 5));
    keys.extend(others(Some(0)));
    keys.extend(collections(Some(0), "long", LONG).into_iter().take(1));
    for database in 0..16 {
        let key = Key::new(Some(database), "visits", "string");
        let key = key
            .early(format!("SET KEY {database}"))
            .late("INCRBY KEY 100");
        keys.push(key.reads("GET KEY", (100 + database).to_string()));
    }
    if level >= 14 {
        keys.push(document());
        keys.extend(vectors());
    }
    keys
}

/// The key of an `INCR`, and the two of an `MSET` in a transaction, that never reached a majority.
pub fn cut_short(round: usize) -> [String; 3] {
    [
        format!("promised-{round}"),
        format!("{{{round}}}tied-a"),
        format!("{{{round}}}tied-b"),
    ]
}
