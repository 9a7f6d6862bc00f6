//! The bounds of 8-bit codes, and the exactness that follows from them.

use bytes::Bytes;
use mds_types::random::SplitMix64;

use super::{Database, words};
use crate::Source;
use crate::search::BUILD_STEP;
use crate::search::vector::{
    CodeForm, DIMENSIONS_MAX, Metric, Probe, integer_dot, portable_dot, put_code,
};
use crate::tests::show;

fn vector(random: &mut SplitMix64, dimensions: usize, offset: f32, scale: f32) -> Vec<f32> {
    (0..dimensions)
        .map(|_| (offset + random.below(2_001) as f32 / 1e3 - 1.0) * scale)
        .collect()
}

fn blob(vector: &[f32]) -> Bytes {
    vector
        .iter()
        .flat_map(|component| component.to_le_bytes())
        .collect()
}

#[test]
fn a_distance_is_within_the_bounds_of_its_code_at_any_magnitude() {
    let random = &mut SplitMix64::new(1);
    let scales = [0.0, 1e-42, 1e-20, 1.0, 1.0, 1e6, 1e38];
    for round in 0..3_000 {
        let [query, stored] = [(); 2].map(|()| {
            let scale = scales[random.below(7) as usize];
            let mut vector = vector(random, 1 + round % 140, 0.0, scale);
            for _ in 0..random.below(4) {
                let dimension = random.below(vector.len() as u64) as usize;
                vector[dimension] = -scales[random.below(7) as usize];
            }
            vector
        });
        let probe = Probe::new(query.clone(), Metric::ALL[round % 3]);
        for other in [stored, query] {
            let mut code = Vec::new();
            put_code(&other, CodeForm::WithOutliers, &mut code);
            for bounds in [probe.bounds(&code), probe.close_bounds(&code)] {
                assert!(
                    (bounds.lower..=bounds.upper).contains(&probe.distance(&other)),
                    "{probe:?} {other:?}"
                );
            }
        }
    }
}

#[test]
fn the_close_bounds_of_a_near_vector_are_less_than_half_as_wide() {
    let random = &mut SplitMix64::new(2);
    let [query, stored] = [(); 2].map(|()| {
        let mut vector = vector(random, 256, 0.0, 1.0);
        vector[194] = -40.0;
        vector
    });
    let mut code = Vec::new();
    put_code(&stored, CodeForm::WithOutliers, &mut code);
    let probe = Probe::new(query, Metric::Cosine);
    let [wide, close] = [probe.bounds(&code), probe.close_bounds(&code)];
    assert!(2.0 * (close.upper - close.lower) < wide.upper - wide.lower);
}

#[test]
fn both_forms_of_codes_can_be_mixed() {
    let mut codes = Vec::new();
    put_code(&[127.0, 0.0], CodeForm::Plain, &mut codes);
    let header = [1.0, 127.0, 0.0].map(f64::to_le_bytes);
    assert_eq!(codes, [header.as_flattened(), &[127, 0]].concat());
    put_code(&[1.0, 50.0], CodeForm::WithOutliers, &mut codes);
    put_code(&[-3.0, -4.0], CodeForm::WithOutliers, &mut codes);
    for query in [[127.0, 0.0], [1.0, 50.0], [-3.0, -4.0]] {
        assert!(
            Probe::new(query.into(), Metric::Cosine)
                .bounds(&codes)
                .upper
                < 0.01
        );
    }
}

#[test]
fn a_large_component_does_not_make_a_query_read_most_documents() {
    let random = &mut SplitMix64::new(3);
    let mut draw = || {
        let mut vector = vector(random, 256, 0.0, 1.0);
        vector[194] = -200.0;
        vec![blob(&vector)]
    };
    let query = [
        words("FT.SEARCH i `*=>[KNN 1 @v $v]` NOCONTENT PARAMS 2 v"),
        draw(),
    ]
    .concat();
    let stored = Vec::from_iter((0..500).map(|_| draw()));
    for count in [50, 500] {
        let mut database = Database::default();
        database.ask("FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 256 DISTANCE_METRIC L2");
        let [old, new] = [CodeForm::Plain, CodeForm::WithOutliers].map(|form| {
            database.execute(|db| {
                db.search.code_form = form;
                for (number, vector) in stored[..count].iter().enumerate() {
                    let write = words(&format!("HSET {number} form {form:?} v"));
                    db.run(&[write, vector.clone()].concat()).unwrap();
                }
            });
            assert_eq!(database.verify(), Ok(count));
            database.execute(|db| (db.run(&query).unwrap(), db.take_extra_steps()))
        });
        assert_eq!(old.0, new.0);
        assert!(3 * new.1 < old.1, "{old:?} {new:?}");
    }
}

#[test]
fn an_older_index_is_converted_in_steps_and_answers_meanwhile() {
    let random = &mut SplitMix64::new(4);
    let mut with_vector = |command: &str| {
        let mut vector = vector(random, 64, 0.0, 1.0);
        vector[7] = -40.0;
        [words(command), vec![blob(&vector)]].concat()
    };
    let query = with_vector("FT.SEARCH i `*=>[KNN 3 @v $v]` NOCONTENT PARAMS 2 v");
    let writes = Vec::from_iter((0..300).map(|number| with_vector(&format!("HSET {number} v"))));
    let [mut old, mut new] = [CodeForm::Plain, CodeForm::WithOutliers].map(|form| {
        let mut database = Database {
            code_form: form,
            ..Database::default()
        };
        database.ask("FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 64 DISTANCE_METRIC L2");
        database.execute(|db| {
            for write in &writes {
                db.run(write).unwrap();
            }
        });
        assert_eq!(
            database.records.catalog().unwrap().needs_steps(),
            form == CodeForm::Plain
        );
        database
    });
    assert!(
        old.records
            .catalog()
            .unwrap()
            .record
            .starts_with(&[0, 1, 1, 1])
    );
    old.code_form = CodeForm::WithOutliers;
    assert_ne!(codes_of(&mut old), codes_of(&mut new));
    // The first deletion is that of the document at the cursor.
    for deleted in [172, 299, 0, 1] {
        assert!(old.records.catalog().unwrap().needs_steps());
        assert_eq!(old.ask(BUILD_STEP), "OK");
        for command in [&words(&format!("DEL {deleted}")), &query] {
            assert_eq!(old.run(command), new.run(command));
        }
    }
    assert!(!old.records.catalog().unwrap().needs_steps());
    assert_eq!(codes_of(&mut old), codes_of(&mut new));
    assert_eq!(old.verify(), Ok(296));
}

fn codes_of(database: &mut Database) -> Vec<Bytes> {
    database.execute(|db| {
        let listed = db.listed(b"i").unwrap().unwrap();
        let vectors = &db.index(&listed).unwrap().vectors;
        vectors.iter().map(|pair| pair.value.clone()).collect()
    })
}

#[test]
fn both_dot_products_hold_the_greatest_sum() {
    for dot in [integer_dot, portable_dot] {
        assert_eq!(
            dot(&[4_095; DIMENSIONS_MAX], &[0x80; DIMENSIONS_MAX]),
            -128 * 4_095 * 4_096
        );
    }
}

#[test]
fn the_nearest_are_exact_even_if_the_codes_cannot_tell_them_apart() {
    let random = &mut SplitMix64::new(2);
    for (metric, offset) in Metric::ALL
        .into_iter()
        .flat_map(|metric| [(metric, 0.0), (metric, 200.0)])
    {
        let mut database = Database::default();
        let field = format!(
            "v VECTOR FLAT 6 TYPE FLOAT32 DIM 19 DISTANCE_METRIC {}",
            metric.name()
        );
        database.ask(&format!("FT.CREATE i SCHEMA n NUMERIC {field}"));
        let stored = Vec::from_iter((0..100).map(|_| vector(random, 19, offset, 1.0)));
        for (number, vector) in stored.iter().enumerate() {
            database.run(
                &[
                    words(&format!("HSET {number} n {number} v")),
                    vec![blob(vector)],
                ]
                .concat(),
            );
        }
        for among in [8, 50, 100] {
            let query = vector(random, 19, offset, 1.0);
            let probe = Probe::new(query.clone(), metric);
            let mut nearest = Vec::from_iter(0..among);
            let distance = |number: &usize| probe.distance(&stored[*number]);
            nearest.sort_by(|left, right| distance(left).total_cmp(&distance(right)));
            let command = format!("FT.SEARCH i `@n<{among}=>[KNN 3 @v $v]` NOCONTENT PARAMS 2 v");
            let reply = show(&database.run(&[words(&command), vec![blob(&query)]].concat()));
            assert_eq!(
                reply.replace('"', ""),
                format!("[3 {} {} {}]", nearest[0], nearest[1], nearest[2])
            );
        }
    }
}
