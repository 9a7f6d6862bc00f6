//! JSON documents and search indexes in files and streams.

use mds_commands::Reply;
use mds_commands::rdb::without_footer;
use mds_types::random::SplitMix64;

use super::*;

/// RedisJSON's dump of `{"a":[1,2.0,1e30]}`.
const DUMP: &[u8] = b"\x07\x81E\xe2R8\xdf\x91,\x03\x05\x12{\"a\":[1,2.0,1e30]}\x00\
    \x0e\x00\xaaP\xe8\xbd\xe93*\x97";

#[test]
fn a_document_has_the_dump_that_redis_gives_it() {
    let mut db = mds_commands::WorkingSet::new(0, 1 << 20, 0);
    db.run(&["RESTORE".into(), "k".into(), "0".into(), DUMP.into()])
        .unwrap();
    let Ok(Reply::Bulk(dump)) = db.run(&["DUMP".into(), "k".into()]) else {
        panic!("no dump")
    };
    // The exponent has two spellings.
    let text = mds_commands::normalised_json(br#"{"a":[1,2.0,1e30]}"#).unwrap();
    let expected = [&DUMP[..11], &[text.len() as u8], &text, &[0]].concat();
    assert_eq!(without_footer(&dump).unwrap().1, expected);
}

#[test]
fn documents_return_from_both_formats_and_indexes_from_json_lines() {
    let cluster = Fake::with_search(&format!(
        r#"{INDEX};JSON.SET j:1 $ {{"z":"é","n":1.0}};PEXPIRE j:1 99;SET s v"#
    ));
    let rdb = as_rdb(&cluster, rdb::Dialect::Redis).unwrap();
    for (file, indexes) in [(rdb, &[][..]), (as_json_lines(&cluster).into(), &[INDEX])] {
        let target = Fake::with_search("");
        import(&target, &Rules::default(), &file).unwrap();
        assert_eq!(content(&target), content(&cluster));
        assert_eq!(target.indexes(0), indexes);
    }
}

#[test]
fn a_replayed_stream_leaves_its_last_indexes_despite_faults() {
    let file = aof(&format!(
        "FT._CREATEIFNX old SCHEMA a TAG;FLUSHDB;FT._DROPINDEXIFX none _FORCEKEEPDOCS;\
         FT._CREATEIFNX i SCHEMA a TAG;JSON.MSET j:1 $ 1 j:2 $ 2;{INDEX};\
         FT._CREATEIFNX gone SCHEMA a TAG;SELECT 1;FT._DROPINDEXIFX gone _FORCEKEEPDOCS"
    ));
    for seed in 0..8 {
        let target = Fake::with_search("");
        target.lock().faults = Some(SplitMix64::new(seed));
        assert!((0..100).any(|_| import(&target, &Rules::default(), &file).is_ok()));
        assert_eq!(target.indexes(0), [INDEX]);
        assert_eq!(content(&target).len(), 2);
    }
}

#[test]
fn an_import_keeps_prepared_indexes_and_an_abort_drops_them() {
    let target = Fake::with_search(INDEX);
    let session = Session::begin(&target, &plan(Mapping::All)).unwrap();
    assert_eq!(target.indexes(0), [INDEX]);
    session.abort().unwrap();
    assert!(target.indexes(0).is_empty());
}

#[test]
fn what_cannot_be_held_is_named() {
    let rdb = |count: u8| {
        let start = b"REDIS0014\xf7\x81~\xdf\xe2\x9d\xd7\xb1\xd0\x17\x02\x01\x02";
        [&start[..], &[count, 0, 0xff], &[0; 8]].concat()
    };
    assert!(check(&rdb(0)).unwrap().obstacles.is_empty());
    for (file, kind, expected) in [
        (rdb(2), Skip::Indexes, "search indexes (2)"),
        (
            aof("FT._CREATEIFNX places SCHEMA p GEO"),
            Skip::Indexes,
            "`places`",
        ),
        (
            aof("FT._ALTERIFNX i SCHEMA ADD z TAG"),
            Skip::Indexes,
            "`i`",
        ),
        (aof("FT.DROPINDEX i DD"), Skip::Commands, "`i`"),
        (
            line_of_document(&("[".repeat(1_000) + &"]".repeat(1_000))),
            Skip::Limits,
            "`k`",
        ),
    ] {
        let why = check(&file).unwrap().obstacles[&kind].1[0].to_string();
        assert!(why.contains(expected), "{why}");
    }
}

fn line_of_document(text: &str) -> Vec<u8> {
    format!(r#"{{"key":"k","type":"json","value":"{text}"}}"#).into()
}

#[test]
fn a_malformed_document_is_bad_input_with_its_line() {
    let why = check(&line_of_document("{")).err().unwrap().to_string();
    assert!(why.contains("line 1"), "{why}");
    assert!(why.contains("the JSON document is malformed"), "{why}");
}

#[test]
fn a_json_write_that_redis_may_apply_otherwise_stops_an_import() {
    for write in [
        "JSON.MSET j $ 1 k $..a 2",
        "JSON.MSET k $.a 1 k $.a 2",
        "JSON.ARRTRIM k $ 0 -9223372036854775808",
    ] {
        let file = aof(&format!("JSON.SET k $ {{}};{write}"));
        let error = import(&Fake::with_search(""), &Rules::default(), &file).unwrap_err();
        assert!(
            error.to_string().contains("may change other values"),
            "{error}"
        );
    }
}

#[test]
fn the_documents_of_an_index_are_counted_from_its_records() {
    let writes = (0..400).map(|number| format!(r#";JSON.SET j:{number} $ {{"n":{number}}}"#));
    let unfit = r#";JSON.SET j:x $ {"n":"x"}"#;
    let cluster = Fake::with_search(&format!("{INDEX}{}{unfit}", String::from_iter(writes)));
    let records = crate::Live {
        cluster: &cluster,
        load: None,
        partition_count: 1,
    };
    let index = &crate::indexes_of(&records, Some(0)).unwrap()[0];
    assert_eq!(
        crate::indexed::count_documents(&records, index, 0).unwrap(),
        400
    );
}

#[test]
fn documents_are_compared_without_the_order_of_their_members() {
    let summary = |text| content(&Fake::with_search(&format!("JSON.SET k $ [{text}]")));
    assert_eq!(summary(r#"{"a":1,"b":2}"#), summary(r#"{"b":2,"a":1}"#));
    assert_ne!(summary(r#"{"a":1,"b":2}"#), summary(r#"{"b":1,"a":2}"#));
}

#[test]
fn only_a_space_at_the_start_of_a_name_makes_a_path_ambiguous() {
    for (path, is_ambiguous) in [("$[' a']", true), ("$['a b ']", false)] {
        let words = ["JSON.DEL".into(), "k".into(), path.into()];
        assert_eq!(mds_commands::has_ambiguous_json_path(&words), is_ambiguous);
    }
}

#[test]
fn a_skipped_repetition_in_json_mset_leaves_out_no_other_key() {
    let target = Fake::with_search("");
    let rules = Rules {
        skip: [Skip::Commands].into(),
        ..Rules::default()
    };
    import(&target, &rules, &aof("JSON.MSET a $ 1 a $ 2 b $ 3")).unwrap();
    let expected = Fake::with_search("JSON.SET a $ 1;JSON.SET b $ 3");
    assert_eq!(content(&target), content(&expected));
}

#[test]
fn a_document_in_json_lines_may_be_an_object_and_keeps_its_order() {
    let line = br#"{ "db":0,"key":"value", "value" : {"z":1.0, "a":[]} ,"type":"json"}"#;
    let document = imported(line).ask(Some(0), "JSON.GET value");
    assert_eq!(document, Reply::text(r#"{"z":1.0,"a":[]}"#));
}
