use mds_types::random::SplitMix64;

use super::estimate::{by_histogram, estimate};
use super::sketch::{REGISTERS, empty, is_sparse, merge, raise, registers, to_dense};
use crate::Reply;
use crate::tests::{Bench, check_on, split};

fn dense(sketch: &[u8]) -> Vec<u8> {
    match is_sparse(sketch) {
        true => to_dense(sketch).unwrap(),
        false => sketch.to_vec(),
    }
}

/// Sketches of both encodings. Some have long runs of one value, and some the greatest values.
fn samples() -> Vec<Vec<u8>> {
    let (mut random, all) = (SplitMix64::new(1), REGISTERS as u64);
    let shapes = [
        (0, all, 1),
        (300, 200, 1),
        (200, 300, 1),
        (400, 300, 2),
        (40, all, 32),
        (1_200, all, 4),
        (1_200, all, 9),
        (9_000, all, 31),
        (200_000, all, 1),
        (40_000, all, 51),
        (40_000, all, 63),
    ];
    let sample = |(count, reach, most)| {
        let mut sketch = empty();
        for _ in 0..count {
            raise(
                &mut sketch,
                random.below(reach) as usize,
                1 + random.below(most) as u8,
            )
            .unwrap();
        }
        sketch
    };
    shapes.map(sample).into()
}

#[test]
fn tables_give_the_estimate_of_the_histogram() {
    for sketch in samples() {
        let expected = Ok(by_histogram(&dense(&sketch)));
        assert_eq!(estimate(&sketch), expected);
        assert_eq!(estimate(&dense(&sketch)), expected);
    }
}

#[test]
fn a_merge_gives_the_bytes_of_raising_each_register() {
    let samples = samples();
    for (one, other) in samples
        .iter()
        .flat_map(|one| samples.iter().map(move |it| (one, it)))
    {
        let mut expected = one.clone();
        for (index, value) in registers(&dense(other)).enumerate().filter(|it| it.1 > 0) {
            raise(&mut expected, index, value).unwrap();
        }
        for other in [other, &dense(other)] {
            let mut merged = one.clone();
            merge(&mut merged, other).unwrap();
            assert!(merged == expected);
        }
    }
}

fn add(bench: &mut Bench, key: &str, elements: std::ops::Range<usize>) -> Reply {
    let elements: String = elements.map(|number| format!(" {number}")).collect();
    bench.run(&split(&format!("PFADD {key}{elements}")))
}

#[test]
fn a_new_element_writes_little_and_a_known_one_nothing() {
    let mut bench = Bench::default();
    add(&mut bench, "k", 0..9_000);
    let mut add_each = || {
        bench.written_bytes = 0;
        let changes =
            (9_000..10_000).filter(|it| add(&mut bench, "k", *it..it + 1) == Reply::Integer(1));
        (changes.count(), bench.written_bytes)
    };
    let (changes, bytes) = add_each();
    println!("{changes} changes wrote {bytes} bytes");
    assert!(changes > 500 && bytes / changes < 700);
    assert_eq!(add_each(), (0, 0));
}

#[test]
fn sketches_in_pages_have_the_bytes_of_plain_ones() {
    let templates =
        "PFCOUNT K|PFCOUNT K K K|PFMERGE K K|PFMERGE K|COPY K K REPLACE|RENAME K K|DUMP K
        PFADD K|DEL K|EXPIRE K 99|TTL K|PFDEBUG TODENSE K|SETRANGE K 8 estimate";
    let templates: Vec<&str> = templates.split(['|', '\n']).collect();
    for mut paged in [Bench::default(), Bench::with_small_pages()] {
        let (mut plain, mut random, mut steps_paged) = (Bench::default(), SplitMix64::new(2), 0);
        let mut below = |bound: usize| random.below(bound as u64) as usize;
        for _ in 0..500 {
            let (key, first) = (["a", "b"][below(2)], below(50_000));
            let elements = first..first + [1, 1, 1, 5, 30, 600][below(6)];
            assert_eq!(
                add(&mut paged, key, elements.clone()),
                add(&mut plain, key, elements)
            );
            let mut command = templates[below(templates.len())].trim().to_owned();
            while command.contains(" K") {
                command = command.replacen(" K", [" a", " b"][below(2)], 1);
            }
            for words in [split(&command), split("MGET a b")] {
                assert!(paged.run(&words) == plain.run(&words), "{command}");
            }
            // Its changes become whole strings at once, so that no patches add up.
            for key in ["a", "b"] {
                if let Reply::Bulk(bytes) = plain.run(&split(&format!("GET {key}"))) {
                    plain.run(&["SET".into(), key.into(), bytes, "KEEPTTL".into()]);
                }
            }
            steps_paged += usize::from(!paged.record_of("a").is_empty());
        }
        assert!(steps_paged > 50, "{steps_paged}");
    }
}

#[test]
fn the_pages_of_many_sketches_are_fetched_together() {
    let (mut bench, keys) = (Bench::default(), (0..30).map(|key| key.to_string()));
    add(&mut bench, "k", 0..5_000);
    for key in keys.clone() {
        check_on(
            &mut bench,
            &format!("PFMERGE {key} k -> OK\nPFMERGE {key} k -> OK"),
        );
        assert_eq!(bench.trees_of(&key), 1);
    }
    let count = format!("PFCOUNT {}", keys.collect::<Vec<_>>().join(" "));
    assert_eq!(bench.run(&split(&count)), bench.run(&split("PFCOUNT k")));
}
