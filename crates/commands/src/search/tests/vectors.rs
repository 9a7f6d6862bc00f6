//! The bounds of 8-bit codes, and the exactness that follows from them.

use bytes::Bytes;
use mds_types::random::SplitMix64;

use super::{Database, words};
use crate::search::vector::{DIMENSIONS_MAX, Metric, Probe, integer_dot, portable_dot, put_code};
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
            vector(random, 1 + round % 40, 0.0, scale)
        });
        let probe = Probe::new(query.clone(), Metric::ALL[round % 3]);
        for other in [stored, query] {
            let mut code = Vec::new();
            put_code(&other, &mut code);
            let bounds = probe.bounds(&code);
            assert!(
                (bounds.lower..=bounds.upper).contains(&probe.distance(&other)),
                "{probe:?} {other:?}"
            );
        }
    }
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
