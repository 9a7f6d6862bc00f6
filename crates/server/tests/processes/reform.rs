//! Two of three disks are lost. The node that is left goes on alone, refuses a lost one that comes
//! back, and grows again.

use std::collections::BTreeMap;

use crate::cluster::lab::Lab;
use crate::cluster::load::check_all;

const KEYS: usize = 200;

#[test]
fn the_last_of_three_disks_becomes_a_cluster_again() {
    let lab = Lab::start("reform");
    let written: BTreeMap<String, String> = (0..KEYS)
        .map(|number| (format!("key:{number}"), format!("value {number}")))
        .collect();
    for (key, value) in &written {
        assert_eq!(
            lab.http(1, "PUT", &format!("/v1/kv/{key}?w=3"), value.as_bytes())
                .0,
            200
        );
    }
    let former = lab.status(1)["cluster"].clone();
    let refused = lab.client(&[1], &["reform", "--yes"]);
    assert_eq!(refused.status.code(), Some(2), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("Raft voters is alive"));

    // One loses its disk. The other one is taken for lost, and comes back.
    lab.act("wipe-node", 2);
    lab.act("kill-node", 3);
    lab.eventually(&[1], &["reform", "--yes"]);
    lab.wait_writable(1);
    assert_ne!(lab.status(1)["cluster"], former);
    check_all(&lab, 1, &written);

    lab.start_refused(3, "this node was removed from the cluster");
    lab.act("wipe-node", 3);
    for node in [2, 3] {
        lab.act("start-node", node);
        lab.wait_standing(node, "waiting");
    }
    lab.eventually(&[1], &["join", "node-2", "node-3", "--wait"]);
    lab.wait_standing(3, "active");
    for node in 1..=3 {
        check_all(&lab, node, &written);
    }
    lab.wait_equal();
    lab.stop();
}
