//! Runs that end with a disaster and the manual's recipe for it.

use mds_sim::{Destroyed, RegionTrial, Settings};

use crate::regions::check;

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn the_cluster_recovers_from_the_loss_of_one_node_or_several() {
    let settings = Settings::default().only_destroying(Destroyed::Drawn);
    let expected = [
        "destroyed node replaced",
        "destroyed nodes removed",
        "cluster reformed",
        "destroyed nodes rebuilt",
        "database consistent without its majority",
    ];
    check(&settings, &[1, 2, 3, 4, 5, 7, 8], &expected);
}

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn the_cluster_recovers_from_the_loss_of_a_region() {
    let settings = Settings::default().in_regions(RegionTrial::RandomFaults);
    let expected = ["ring change forced", "cluster reformed"];
    check(
        &settings.only_destroying(Destroyed::Drawn),
        &[2, 4, 9],
        &expected,
    );
}

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn a_lost_zone_is_replaced_in_one_change() {
    for (nodes, seeds) in [(9, &[1, 2][..]), (30, &[3])] {
        let settings = Settings {
            nodes: Some(nodes),
            zones: Some(3),
            is_auto: Some(false),
            ..Settings::default()
        };
        let settings = settings.only_destroying(Destroyed::Zone);
        check(&settings, seeds, &["destroyed zone replaced"]);
    }
}
