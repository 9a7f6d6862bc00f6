//! Options and variables that are meant for clients, given to what runs nodes.

use crate::cluster::lab::{Lab, mydatastore};

#[test]
fn variables_of_clients_do_not_stop_nodes() {
    let variables = [
        ("MYDATASTORE_USER", "admin"),
        ("MYDATASTORE_CA", "/no/such/authority"),
        ("MYDATASTORE_NODE", ""),
    ];
    let lab = Lab::start_set("variables", &["--nodes", "1"], &variables);
    lab.act("stop-node", 1);
    lab.act("start-node", 1);
    lab.wait_writable(1);
    assert!(!lab.has_logged(1, "is not a known setting"));
    lab.stop();
}

#[test]
fn a_password_for_a_node_or_a_new_lab_is_refused_before_anything_starts() {
    let temp = tempfile::tempdir().unwrap();
    let (file, dir) = (temp.path().join("password"), temp.path().join("new"));
    std::fs::write(&file, "secret\n").unwrap();
    let (file, path) = (file.to_str().unwrap(), dir.to_str().unwrap());
    for command in [["serve", "--data-dir", path], ["lab", "--dir", path]] {
        let line = [&["--password-file", file][..], &command].concat();
        assert_eq!(mydatastore(&line).0, 2, "{line:?}");
        assert!(!dir.exists());
    }
}
