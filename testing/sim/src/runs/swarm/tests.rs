use super::Feature::*;
use super::*;
use crate::runs::run::Report;

fn set(features: &[Feature]) -> Features {
    features.iter().copied().collect()
}

#[test]
fn a_pair_is_drawn_exactly_if_it_is_not_excluded() {
    let swarm = Swarm::default();
    let mut pairs = Pairs::default();
    for seed in 1..=1_000 {
        let features = swarm.draw(seed);
        assert_eq!(Swarm::new(features, Features::default()).err(), None);
        assert!(PORTS.iter().any(|port| features.has(*port)));
        pairs.add(features);
    }
    assert_eq!(pairs.never_met(swarm), []);
}

#[test]
fn every_feature_is_off_in_some_runs() {
    for &feature in Feature::ALL {
        assert!((1..=50).any(|seed| !Swarm::default().draw(seed).has(feature)));
        assert_eq!(feature.name().parse(), Ok(feature));
    }
}

#[test]
fn chosen_features_are_kept_and_exclude_others() {
    let swarm = Swarm::new(set(&[Damage]), set(&[Cache, SinglePort])).unwrap();
    for seed in 1..=200 {
        let features = swarm.draw(seed);
        assert!(features.has(Damage) && features.has(ClusterPort));
        assert!(
            ![Cache, SinglePort, LostDisk]
                .iter()
                .any(|off| features.has(*off))
        );
    }
    let unmet = Pairs::default().never_met(swarm);
    assert!(unmet.contains(&(Regions, Damage)));
    assert!(!unmet.contains(&(Regions, Cache)) && !unmet.contains(&(Regions, LostDisk)));
}

#[test]
fn an_impossible_choice_is_refused_with_its_reason() {
    let refusal = |with, without| Swarm::new(set(with), set(without)).unwrap_err();
    assert!(refusal(&[Damage, LostDisk], &[]).contains("two lost copies"));
    assert!(refusal(&[Cache], &[Cache]).contains("both on and off"));
    assert!(refusal(&[], &PORTS).contains("Redis clients need"));
}

#[test]
fn only_a_counter_above_zero_proves_a_feature() {
    let mut report = Report::default();
    report.reached.add("expired key collected", 0);
    report.reached.add("delta stored", 2);
    report.faults.add("process paused", 1);
    assert_eq!(Features::of_run(&report), set(&[Deltas, Pauses]));
}
