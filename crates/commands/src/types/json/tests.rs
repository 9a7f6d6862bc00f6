//! A golden script of the JSON commands, their limits, and comparisons of texts with trees.

use mds_types::random::SplitMix64;

use super::normalised_json;
use super::outline::Outline;
use super::path::Path;
use super::text::Text;
use super::value::Json;
use crate::WorkingSet;
use crate::search::tests::Database;

#[test]
fn the_golden_script_holds() {
    Database::default().play(include_str!("../../../testdata/json.txt"));
}

#[test]
fn what_exceeds_a_limit_is_refused_and_changes_nothing() {
    let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
    let mut database = Database::default();
    assert_eq!(database.ask(&format!("JSON.SET k $ {}", nested(127))), "OK");
    let cases = [
        (format!("JSON.SET k $ {}", nested(128)), "at most 127"),
        ("JSON.ARRAPPEND k $..* []".to_owned(), "at most 127"),
        (
            format!("JSON.ARRAPPEND k $..* \"{}\"", "x".repeat(9_000)),
            "at most 1048575 bytes",
        ),
        (
            format!("JSON.DEL k ${}", "..*".repeat(20)),
            "more than 4 MiB",
        ),
        (
            format!("JSON.GET k INDENT {}", "x".repeat(9_000)),
            "more than 4 MiB",
        ),
        (format!("JSON.DEL k ${}", "[0]".repeat(257)), "256 segments"),
        (format!("JSON.DEL k ${}", "[?@".repeat(100)), "64 levels"),
    ];
    for (command, limit) in cases {
        let reply = database.ask(&command);
        assert!(reply.contains(limit), "{limit}: {reply}");
    }
    assert_eq!(database.ask("JSON.GET k"), nested(127));
}

#[test]
fn only_plain_paths_are_known_to_write_as_in_redis() {
    let is_ambiguous =
        |command| super::has_ambiguous_json_path(&crate::search::tests::words(command));
    for command in [
        "JSON.DEL k",
        "JSON.DEL k $.a[-1][2]",
        "JSON.STRAPPEND k \"x\"",
        "SET k $..a",
    ] {
        assert!(!is_ambiguous(command), "{command}");
    }
    for command in [
        "json.del k $..a",
        "JSON.DEL k $.*",
        r"JSON.SET k $['a\'b'] 1",
        "JSON.DEL k $[-2]",
        "JSON.DEL k $[0,0]",
        "JSON.SET k $[?(@.a)] 1",
        "JSON.DEL k $[?(@=~'a')]",
    ] {
        assert!(is_ambiguous(command), "{command}");
    }
}

const STRINGS: [&str; 6] = [
    r#""a""#,
    r#""\u0061""#,
    r#""""#,
    r#""é\n\/""#,
    r#""b\\""#,
    r#""a long string, with ] and \"}: \\""#,
];
const SCALARS: [&str; 8] = [
    "null",
    "true",
    "0",
    "-0",
    "0.0",
    "1E30",
    "-7",
    "18446744073709551615",
];

fn draw_below(random: &mut SplitMix64, end: usize) -> usize {
    random.below(end as u64) as usize
}

/// A text with white space, escapes and repeated names.
fn draw_text(random: &mut SplitMix64, levels: usize) -> String {
    let children = 0..draw_below(random, 5);
    match draw_below(random, 2 + 2 * levels) {
        0 => SCALARS[draw_below(random, SCALARS.len())].to_owned(),
        1 => STRINGS[draw_below(random, STRINGS.len())].to_owned(),
        2 | 4 => {
            let elements = children.map(|_| draw_text(random, levels - 1));
            format!("[ {}]", Vec::from_iter(elements).join(", "))
        }
        _ => {
            let members = children.map(|_| {
                let name = STRINGS[draw_below(random, STRINGS.len())];
                format!("{name} : {}", draw_text(random, levels - 1))
            });
            format!("{{{} }}", Vec::from_iter(members).join(","))
        }
    }
}

fn count_descendants(value: &Json) -> usize {
    value
        .children()
        .map(|child| 1 + count_descendants(child))
        .sum()
}

#[test]
fn a_text_has_the_values_of_its_tree() {
    let random = &mut SplitMix64::new(1);
    let work = WorkingSet::default().begin_work(usize::MAX);
    let descendants = Path::parse(b"$..*").unwrap();
    for _ in 0..500 {
        let text = draw_text(random, 3);
        let tree = Json::parse(text.as_bytes()).unwrap();
        let document = Outline::new(normalised_json(text.as_bytes()).unwrap());
        assert_eq!(document.text, tree.text(), "{text}");
        let matches = descendants.select(&document, &work).unwrap();
        assert_eq!(matches.len(), count_descendants(&tree), "{text}");
        let in_tree = |positions: &[usize]| {
            positions
                .iter()
                .try_fold(&tree, |parent, at| parent.child(*at))
        };
        let mut opened = Json::Closed(document.text.clone());
        for found in &matches {
            let expected = in_tree(&found.positions);
            assert_eq!(found.value.0, expected.unwrap().text(), "{text}");
            opened.descendant_mut(&found.positions, &work).unwrap();
            assert_eq!(document.text, opened.text());
            for other in &matches {
                assert_eq!(
                    found.value == other.value,
                    expected == in_tree(&other.positions)
                );
            }
        }
    }
    assert_eq!(Text(br#"{"a":0.0,"b":1}"#), Text(br#"{"b":1,"a":-0.0}"#));
}

#[test]
fn a_damaged_text_has_the_error_of_its_tree_and_causes_no_panic() {
    let random = &mut SplitMix64::new(2);
    let work = WorkingSet::default().begin_work(usize::MAX);
    let path = Path::parse(b"$..[?(@.a==@[-1])]").unwrap();
    for _ in 0..2_000 {
        let mut text = draw_text(random, 3).replace(' ', "").into_bytes();
        let at = draw_below(random, text.len());
        text[at] = br#""\[]{},:"#[draw_below(random, 8)];
        let expected = Json::parse(&text).map(|tree| tree.text());
        assert_eq!(normalised_json(&text).map(|text| text.to_vec()), expected);
        assert!(path.select(&Outline::new(text.into()), &work).is_ok());
    }
}

#[test]
fn many_paths_and_filters_do_not_scan_a_document_again() {
    let members: String = (0..10_000)
        .map(|number| format!("\"m{number}\":[{number}],"))
        .collect();
    let mut database = Database::default();
    database.ask(&format!("JSON.SET k $ {{{members}\"max\":1}}"));
    assert_eq!(database.ask("JSON.GET k $[?(@[0]<$.max)]"), "[[0]]");
    database.ask(&format!("JSON.SET k $ [{{{members}\"max\":1}},2]"));
    let reply = database.ask(&format!("JSON.GET k{}", " $[1]".repeat(2_000)));
    assert!(reply.ends_with("[2]}"), "{reply}");
}

#[test]
fn the_fast_paths_for_arrays_of_numbers_stop_at_any_other_element() {
    for count in 0..40 {
        let numbers = "1.5,".repeat(count);
        for last in ["2", r#""],3""#, "[4]", r#"{"a":[5]}"#] {
            let array = format!("[{numbers}{last}]");
            let outer = format!("[{array},{array}]");
            let elements = Vec::from_iter(Text(outer.as_bytes()).elements().map(|text| text.0));
            assert_eq!(elements, [array.as_bytes(); 2]);
            let sum: f64 = Text(array.as_bytes()).numbers().sum();
            let expected = (last == "2").then_some(1.5 * count as f64 + 2.0);
            assert_eq!(Some(sum).filter(|sum| !sum.is_nan()), expected);
        }
    }
    assert_eq!(Text(b"[]").numbers().count(), 0);
}
