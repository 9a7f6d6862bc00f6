//! Elements that a database stores in overflow pages.

use super::*;

#[test]
fn an_export_with_a_large_element_can_be_imported() {
    let cluster = imported(&aof(&format!("HSET h small 1 f {}", "abc".repeat(3 << 20))));
    let file = as_rdb(&cluster, rdb::Dialect::Redis).unwrap();
    assert!(file.len() > 9 << 20);
    assert_eq!(content(&imported(&file)), content(&cluster));
}

#[test]
fn the_check_finds_an_element_for_which_the_target_has_too_little_memory() {
    let rules = Rules {
        element_bytes_max: Some(3),
        ..Rules::default()
    };
    let mut check = Importer::new(rules, None);
    let mut file = &br#"{"key":"k","type":"list","value":["four"]}"#[..];
    file::read(&mut file, true, &mut check).unwrap();
    assert!(format!("{:?}", check.survey.obstacles[&Skip::Limits]).contains("memory_max"));
}
