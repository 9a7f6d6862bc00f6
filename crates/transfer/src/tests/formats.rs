//! Files: those of real servers, our own, and bad ones.

use mds_commands::Reply;
use mds_types::random::SplitMix64;

use super::*;
use crate::rdb::Dialect;

const REDIS_6_2: &[u8] = include_bytes!("fixtures/redis-6.2.rdb");
const REDIS_7_0: &[u8] = include_bytes!("fixtures/redis-7.0.rdb");
const REDIS_8_8: &[u8] = include_bytes!("fixtures/redis-8.8.rdb");
const VALKEY_9_1: &[u8] = include_bytes!("fixtures/valkey-9.1.rdb");
const UNSUPPORTED: &[u8] = include_bytes!("fixtures/unsupported.rdb");
const ALL: [&[u8]; 5] = [REDIS_6_2, REDIS_7_0, REDIS_8_8, VALKEY_9_1, UNSUPPORTED];

fn why(file: &[u8]) -> String {
    match check(file) {
        Err(Error::Input(why)) => why,
        other => panic!("{other:?}"),
    }
}

/// A file without a checksum.
fn rdb_of(header: &str, items: &[u8]) -> Vec<u8> {
    [header.as_bytes(), items, &[0xff], &[0; 8]].concat()
}

#[test]
fn the_files_of_real_servers_hold_what_their_commands_make() {
    for (file, newer) in [
        (REDIS_6_2, ""),
        (REDIS_7_0, ""),
        (REDIS_8_8, NEWER),
        (VALKEY_9_1, NEWER),
    ] {
        let expected = content(&imported(&aof(&[COMMANDS, newer].concat())));
        assert_eq!(expected.len(), 15 + 2 * usize::from(!newer.is_empty()));
        assert_eq!(content(&imported(file)), expected);
    }
}

#[test]
fn what_cannot_be_held_is_named_and_left_out_only_if_allowed() {
    let survey = check(UNSUPPORTED).unwrap();
    let found = survey.obstacles.values().flat_map(|(_, examples)| examples);
    assert_eq!(
        Vec::from_iter(found.map(ToString::to_string)),
        [
            "key `vectors` of database 0: its value has the module type vectorset",
            "key `array` of database 0: its value is an array",
            "key `beyond` of database 16: the databases are 0 to 15: start a node with \
             `--databases 17` or more",
        ]
    );
    let (cluster, mut rules) = (Fake::default(), Rules::default());
    for kind in [Skip::Modules, Skip::Arrays, Skip::Databases] {
        let outcome = import(&cluster, &rules, UNSUPPORTED);
        assert!(matches!(outcome, Err(Error::Refused(why)) if why.contains("--skip")));
        rules.skip.push(kind);
    }
    import(&cluster, &rules, UNSUPPORTED).unwrap();
    assert_eq!(
        Vec::from_iter(content(&cluster).into_keys()),
        [(0, "kept".into())]
    );
}

#[test]
fn each_example_names_a_number_of_databases_that_is_enough_for_the_source() {
    let many = "SET b 1;".repeat(20);
    let commands = format!("SELECT 20;SET a 1;SELECT 30;SET a 1;SELECT 16;{many}SELECT 63;SET c 1");
    let survey = check(&aof(&commands)).unwrap();
    let (count, examples) = &survey.obstacles[&Skip::Databases];
    assert_eq!(*count, 23);
    for example in examples {
        assert!(example.why.contains("`--databases 64`"), "{example}");
    }
}

#[test]
fn a_key_beyond_the_limits_is_left_out_whole() {
    let line = |key, value| format!(r#"{{"key":"{key}","type":"list","value":{value}}}"#);
    let many = format!(
        "{:?}",
        Vec::from_iter((0..600).map(|it| it.to_string().repeat(1 + it / 599 * 99)))
    );
    let file = [
        line("long", &many[..]),
        line(&"k".repeat(40_000), "[1]"),
        line("kept", "[1]"),
    ];
    let rules = Rules {
        skip: vec![Skip::Limits],
        value_bytes_max: 100,
        ..Rules::default()
    };
    let cluster = Fake::default();
    let survey = import(&cluster, &rules, file.join("\n").as_bytes()).unwrap();
    assert_eq!(survey.obstacles[&Skip::Limits].0, 2);
    assert_eq!(
        Vec::from_iter(content(&cluster).into_keys()),
        [(0, "kept".into())]
    );
}

#[test]
fn a_file_that_is_cut_off_anywhere_is_refused() {
    for file in ALL {
        for end in 1..file.len() {
            assert!(why(&file[..end]).contains("truncated"), "{end}");
        }
    }
}

#[test]
fn a_damaged_file_is_refused_and_nothing_panics() {
    let mut random = SplitMix64::new(45);
    let lines = as_json_lines(&imported(REDIS_8_8));
    let others = [lines.as_bytes(), &aof(COMMANDS)].map(<[u8]>::to_vec);
    for (number, file) in ALL.map(<[u8]>::to_vec).iter().chain(&others).enumerate() {
        for _ in 0..1_000 {
            let mut damaged = file.clone();
            for _ in 0..=random.below(3) {
                // The header says whether there is a checksum.
                let place = 9 + random.below(file.len() as u64 - 9) as usize;
                damaged[place] =
                    [random.below(256) as u8, 0x80, 0x81, 0xc3][random.below(4) as usize];
            }
            let is_refused = matches!(check(&damaged), Err(Error::Input(_)));
            assert!(is_refused || damaged == *file || number >= ALL.len());
        }
    }
}

/// Any allocation of these sizes would abort the process.
#[test]
fn a_declared_length_decides_no_allocation() {
    let huge = [0x81, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
    for form in (0..=28).filter(|form| ![6, 8].contains(form)) {
        for before in [&[][..], &[0xc3], &[0xc3, 2], &[1], &[0; 8], &[1, 2]] {
            let file = [b"REDIS0014", &[form, 1, b'k'][..], before, &huge, &huge].concat();
            why(&file);
        }
    }
    for file in [
        "*9223372036854775807\r\n$1\r\na\r\n",
        "*1\r\n$9223372036854775807\r\nab",
    ] {
        assert!(
            check(file.as_bytes())
                .unwrap()
                .obstacles
                .contains_key(&Skip::Truncated)
        );
    }
}

#[test]
fn a_newer_file_is_read_up_to_what_is_unknown() {
    assert_eq!(
        check(&rdb_of("REDIS0079", b"\0\x01k\x01v")).unwrap().keys[&0],
        1
    );
    for (header, form) in [("REDIS0079", 29), ("VALKEY081", 24), ("REDIS0015", 242)] {
        let why = why(&rdb_of(header, &[0, 1, b'k', 0, form]));
        let expected =
            format!("at byte 14: type or opcode {form} of the format {header} is unknown");
        assert!(why.starts_with(&expected), "{why}");
    }
}

#[test]
fn a_compressed_string_is_expanded_in_pieces() {
    let (count, mut packed) = (9_000, b"\x02abc".to_vec());
    // Each repeats the three bytes before it 88 times.
    (0..count).for_each(|_| packed.extend([0xe0, 255, 2]));
    let mut items = b"\0\x01k\xc3".to_vec();
    rdb::put_length(&mut items, packed.len() as u64);
    rdb::put_length(&mut items, 3 + 264 * count);
    items.extend(packed);

    struct Pieces(Vec<Bytes>);
    impl Sink for Pieces {
        fn piece(&mut self, piece: Piece) -> Result<()> {
            let Piece::Bytes(bytes) = piece else { panic!() };
            self.0.push(bytes);
            Ok(())
        }
    }
    let mut pieces = Pieces(Vec::new());
    rdb::read(&mut &rdb_of("REDIS0010", &items)[..], &mut pieces).unwrap();
    assert_eq!(pieces.0.len(), 3);
    assert!(pieces.0.concat() == b"abc".repeat(1 + 88 * count as usize));
}

#[test]
fn exported_files_hold_all_that_was_there() {
    let newest = "XADD new IDMP p i 1799999999000-0 a 1;XGROUP CREATE new g 0;\
        XCLAIM new g c 0 1799999999000-0 FORCE;XNACK new g FAIL IDS 1 1799999999000-0";
    let newest = newest.replace(
        "XADD new IDMP p i 1799999999000-0 a 1",
        "XADD new 1799999999000-0 a 1;XIDMPRECORD new p i 1799999999000-0",
    );
    let string = format!("SET long {}", "0123456789".repeat(5_000));
    for (commands, dialect, header) in [
        (
            "SET k v;RPUSH l e;SADD s e;HSET h f v;ZADD z 1 e",
            Dialect::Redis,
            "REDIS0009",
        ),
        (COMMANDS, Dialect::Valkey, "REDIS0010"),
        (
            &[&long_values(), NEWER].join(";"),
            Dialect::Valkey,
            "VALKEY080",
        ),
        (
            &[NEWER, &string, "APPEND long x"].join(";"),
            Dialect::Redis,
            "REDIS0012",
        ),
        (&newest, Dialect::Redis, "REDIS0014"),
    ] {
        let cluster = imported(&aof(commands));
        let (file, lines) = (as_rdb(&cluster, dialect).unwrap(), as_json_lines(&cluster));
        assert!(file.starts_with(header.as_bytes()));
        assert_eq!(content(&imported(&file)), content(&cluster));
        assert_eq!(as_json_lines(&imported(lines.as_bytes())), lines);
    }
    let cluster = imported(&aof(&newest));
    assert_eq!(
        as_json_lines(&imported(&as_rdb(&cluster, Dialect::Redis).unwrap())),
        as_json_lines(&cluster)
    );
    assert!(matches!(
        as_rdb(&cluster, Dialect::Valkey),
        Err(Error::Refused(_))
    ));
}

#[test]
fn long_values_are_exported_with_all_their_elements() {
    let lines = as_json_lines(&imported(&aof(&long_values())));
    let lines = lines
        .lines()
        .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let lengths = lines.map(|line| line["value"].as_array().unwrap().len());
    assert_eq!(Vec::from_iter(lengths), [300; 5]);
}

#[test]
fn json_lines_are_read_as_people_save_them() {
    let file = "\u{feff}{\"key\":\"a\",\"value\":7}\r\n\r\n\
        {\"db\":1,\"key\":{\"base64\":\"aA==\"},\"type\":\"hash\",\"value\":{\"f\":\"v\"}}\r\n  \n\
        {\"key\":\"z\",\"type\":\"zset\",\"value\":[[\"m\",1.5]],\"more\":true}\n\
        {\"key\":\"z\",\"type\":\"zset\",\"value\":{\"n\":\"inf\"}}";
    let cluster = imported(file.as_bytes());
    assert_eq!(cluster.ask(Some(0), "GET a"), Reply::text("7"));
    assert_eq!(cluster.ask(Some(1), "HGET h f"), Reply::text("v"));
    assert_eq!(cluster.ask(Some(0), "ZCOUNT z 1.5 inf"), Reply::Integer(2));
}

#[test]
fn bad_files_are_told_why() {
    for (file, expected) in [
        (&b"\xff\xfe{\0"[..], "UTF-16"),
        (b"\x1f\x8b\x08", "gzip data is truncated"),
        (&gzip(b""), "empty"),
        (&gzip(&gzip(REDIS_7_0)), "compressed"),
        (b"BZh91AY", "compressed"),
        (b"\xfd7zXZ\0", "compressed"),
        (b"VALKEY080\xf3", "slot migration"),
        (b"REDIS0013\xf3", "metadata"),
        (
            br#"{"key":"k","value":"v","expires_at_ms":1900000000}"#,
            "not in seconds",
        ),
        (
            br#"{"key":"k","value":1,"expires_at_ms":0}"#,
            "leave it out",
        ),
        (br#"{"key":"k","value":1},"#, "1},`"),
        (br#"{"db":"1","key":"k","value":1}"#, "db"),
        (b"key,value", "not an RDB file"),
        (b"// a note\n{}", "line 1: each line must be one object"),
        (b"# a note\n{}", "no comments or headers"),
        (b"\nRedis keys\n{}", "line 2: each line must be one object"),
        (b"Redis keys\n{}", "Redis keys"),
        (
            b"{\"key\":\"a\",\"value\":1}\r{\"key\":\"b\",\"value\":2}\r",
            "line 1: trailing characters at column 23: it has a carriage return",
        ),
        (b"REDIS0010\xff\0\0\0\0\0\0\0\0x", "other data follows"),
        (b"[{\"key\":\"k\"}]", "line 1: each line must be one object"),
        (
            b"\n{\"key\":\"k\",\"val",
            "line 2: EOF while parsing a string",
        ),
        (
            br#"{"key":"k","value":"v","ttl":5}"#,
            "line 1: unknown field `ttl`",
        ),
        (
            br#"{"key":"k","value":{"a":1}}"#,
            "expected a string, an integer or",
        ),
        (
            br#"{"key":"k","type":"bloom","value":1}"#,
            "the type `bloom` is unknown",
        ),
        (
            br#"{"key":"k","value":"v","more":true}"#,
            "truncated: it ends within key `k`",
        ),
        (
            br#"{"key":"k","type":"zset","value":[["m","x"]]}"#,
            "the score of `m`",
        ),
        (
            br#"{"key":"k","type":"stream","value":[["0-0",["a","b"]]]}"#,
            "entry 0-0",
        ),
        (b"*1\r\n$4\r\nPING\r\n+OK\r\n", "at byte 14: `+OK"),
    ] {
        assert!(why(file).contains(expected), "{}", why(file));
    }
}

#[test]
fn an_aof_that_ends_within_a_transaction_loses_it_whole() {
    let whole = aof("SET a 1;MULTI;SET a 2;SET b 2;EXEC");
    let rules = Rules {
        skip: vec![Skip::Truncated],
        ..Rules::default()
    };
    for end in aof("SET a 1").len() + 1..whole.len() {
        let (cluster, mut file) = (Fake::default(), &whole[..end]);
        let survey = import(&cluster, &rules, file).unwrap();
        assert_eq!(
            (survey.commands, survey.obstacles[&Skip::Truncated].0),
            (1, 1)
        );
        let not_last = file::read(&mut file, false, &mut Importer::new(rules.clone(), None));
        assert!(matches!(not_last, Err(Error::Input(_))));
    }
}

#[test]
fn a_manifest_names_the_base_first_and_no_file_elsewhere() {
    let manifest = b"file a.2.incr.aof seq 2 type i startoffset 5\r\n# note\n\
        file a.1.base.rdb seq 1 type h\nfile a.2.base.rdb seq 2 type b\n";
    assert_eq!(
        aof::files_of_manifest(manifest).unwrap(),
        ["a.2.base.rdb", "a.2.incr.aof"]
    );
    let quoted = br#"file "my \"\xc3\xa4.aof" seq 1 type i"#;
    assert_eq!(aof::files_of_manifest(quoted).unwrap(), ["my \"ä.aof"]);
    mds_testkit::corpus::keep("aof", &[&manifest[..], quoted].concat());
    for wrong in [
        "",
        "file ../a seq 1 type b",
        "file a seq 1 ty",
        r#"file "..\x2fa" type b"#,
    ] {
        assert!(aof::files_of_manifest(wrong.as_bytes()).is_err());
    }
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut encoder, bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn gzip_is_read_to_the_checksum_of_its_last_member() {
    let (first, second) = REDIS_8_8.split_at(100);
    let members = [gzip(first), gzip(second)].concat();
    assert_eq!(content(&imported(&members)), content(&imported(REDIS_8_8)));
    let mut file = gzip(&aof("SET a 1;SET b 2"));
    for end in 2..file.len() {
        assert!(why(&file[..end]).contains("truncated"), "{end}");
    }
    *file.iter_mut().nth_back(5).unwrap() ^= 1;
    assert!(why(&file).contains("damaged"));
}

#[test]
fn zipmaps_and_the_opcodes_of_redis_enterprise_are_read() {
    let long = "x".repeat(300);
    let pairs = [b"\x01f\x01\x02v..\x01g\xfe\x2c\x01\0\0\0", long.as_bytes()].concat();
    let file = |count: u8| {
        let mut items = b"\x79\x7f\xff\x6b\x20\x09\x01h".to_vec();
        rdb::put_string(&mut items, &[&[count], &pairs[..], &[0xff]].concat());
        rdb_of("REDIS0012", &items)
    };
    let expected = content(&imported(&aof(&format!("HSET h f v g {long}"))));
    assert_eq!(content(&imported(&file(2))), expected);
    assert_eq!(content(&imported(&file(254))), expected);
    assert!(why(&file(3)).contains("damaged"));
}

#[test]
fn the_snapshot_of_a_replica_selects_the_database_of_its_stream() {
    let mut importer = Importer::new(Rules::default(), None);
    let file = rdb_of("REDIS0010", b"\xfa\x0erepl-stream-db\xc0\x05");
    file::read(&mut &file[..], true, &mut importer).unwrap();
    assert_eq!(importer.selected(), 5);
}

#[test]
fn the_forms_that_only_a_master_sends_are_replayed() {
    let cluster = imported(&aof("XADD s 1-0 a 1;XADD s 2-0 a 1;XADD s 3-0 a 1;\
        XADD s MAXLEN = 2 LIMIT 1 4-0 LIMIT 1;XTRIM s LIMIT 9 MINID = 4-0;\
        XADD i IDMP p one MAXLEN = 0 LIMIT 5 1799999999000-0 a 1;\
        XADD i NOMKSTREAM KEEPREF IDMPAUTO p 1799999999001-0 a 2"));
    for (command, expected) in [
        ("XLEN s", Reply::Integer(1)),
        ("XADD i IDMP p one * b 1", Reply::text("1799999999000-0")),
        ("XADD i IDMPAUTO p * a 2", Reply::text("1799999999001-0")),
        ("XLEN i", Reply::Integer(1)),
    ] {
        assert_eq!(cluster.ask(Some(0), command), expected, "{command}");
    }
}

#[test]
fn prefixes_choose_keys_and_a_command_across_them_is_an_obstacle() {
    let rules = Rules {
        prefixes: ["a:", "kept"].map(Bytes::from).into_iter().collect(),
        ..Rules::default()
    };
    let commands = aof("MSET a:1 1 b 1 a:2 2;RENAME a:2 c;BF.ADD d 1;\
        MSETEX 2 e 1 a:3 3 NX PXAT 4102444800000");
    let cluster = Fake::default();
    import(&cluster, &rules, &commands).unwrap();
    let expected = imported(&aof("SET a:1 1;SET a:3 3 PXAT 4102444800000"));
    assert_eq!(content(&cluster), content(&expected));
    import(&Fake::default(), &rules, UNSUPPORTED).unwrap();
    for command in ["RENAME b a:1", "RPOPLPUSH a:1 b"] {
        let why = import(&Fake::default(), &rules, &aof(command)).unwrap_err();
        assert!(why.to_string().contains("also uses key `b`"), "{why}");
    }
}

#[test]
fn the_flush_of_one_shard_is_an_obstacle() {
    let mut importer = Importer::new(Rules::default(), None);
    importer.next_source().unwrap();
    file::read(&mut &aof("FLUSHALL")[..], true, &mut importer).unwrap();
    assert!(importer.survey.obstacles.contains_key(&Skip::Commands));
}

#[test]
fn a_score_given_as_a_json_number_keeps_its_last_digit() {
    let cluster = imported(br#"{"key":"z","type":"zset","value":{"m":1700185906.2658947}}"#);
    let expected = imported(&aof("ZADD z 1700185906.2658947 m"));
    assert_eq!(as_json_lines(&cluster), as_json_lines(&expected));
}

#[test]
fn only_a_swap_of_an_imported_database_is_an_obstacle() {
    let rules = Rules {
        mapping: Mapping::Only(1, Some(1)),
        ..Rules::default()
    };
    let swap = |command| import(&Fake::default(), &rules, &aof(command)).is_ok();
    assert_eq!(
        ["SWAPDB 2 3", "SWAPDB 1 1", "SWAPDB 2 1"].map(swap),
        [true, true, false]
    );
}
