//! `start`: one node with a password grows to three under writes, and survives the loss of one.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::ExitStatus;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use mds_testkit::client::Client;
use mds_testkit::process::Process;

use crate::cluster::lab::{PATIENCE, mydatastore, program};

/// The Redis port of node 0. The ports of labs are higher.
pub(crate) const PORT: u16 = 12_379;
const FIRST_PEER: &str = "127.0.0.1:15101";
const PASSWORD: &str = "s3cret pass";

/// A running `start`. Dropping it kills the process.
pub(crate) struct Node {
    process: Process,
    log: std::path::PathBuf,
}

/// Tests run at the same time, and a node's number decides its ports. Two tests with one number
/// would fail only when they overlap. This makes the second one fail always.
fn reserve(node: u16) {
    static OWNERS: Mutex<BTreeMap<u16, String>> = Mutex::new(BTreeMap::new());
    let thread = std::thread::current();
    let Some(test) = thread.name() else {
        return;
    };
    let mut owners = OWNERS.lock().unwrap();
    let owner = owners.entry(node).or_insert(test.to_owned()).clone();
    drop(owners);
    assert_eq!(owner, test, "two tests use the ports of node {node}");
}

impl Node {
    pub(crate) fn start(root: &Path, node: u16, arguments: &[&str]) -> Node {
        let local = ["--advertise", "127.0.0.1"];
        Node::installed(root, node, &[arguments, &local].concat())
    }

    /// Without `--advertise`, as the image and the package run it.
    pub(crate) fn installed(root: &Path, node: u16, arguments: &[&str]) -> Node {
        reserve(node);
        let (port, log) = ((PORT + node).to_string(), root.join(format!("{node}.log")));
        let log_file = File::options().create(true).append(true).open(&log);
        let process = Process::spawn(
            program()
                .current_dir(root)
                .env_remove("REDIS_PASSWORD")
                .env_remove("NOTIFY_SOCKET")
                .arg("start")
                .args(arguments)
                .args(["--port", &port, "--dir", &port])
                .stderr(log_file.unwrap()),
        );
        Node { process, log }
    }

    /// Waits until the node prints a line with these words.
    pub(crate) fn says(&self, words: &str) -> String {
        let line = self.process.line_with(words);
        line.unwrap_or_else(|| panic!("no `{words}`\n{}", self.logged()))
    }

    /// Waits for the node to end. Returns its exit code and its log.
    pub(crate) fn ends(mut self) -> (Option<i32>, String) {
        (self.wait().code(), self.logged())
    }

    fn wait(&mut self) -> ExitStatus {
        let status = self.process.ending();
        status.unwrap_or_else(|| panic!("it still runs\n{}", self.logged()))
    }

    fn logged(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }
}

/// Stops the writer, also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Checks that the node demands the password, and logs in.
fn logged_in(node: u16) -> Client {
    let mut client = Client::connect(PORT + node).unwrap();
    assert!(client.call(&["GET", "a"]).unwrap().starts_with("-NOAUTH"));
    assert_eq!(client.call(&["AUTH", PASSWORD]).unwrap(), "+OK");
    client
}

/// Writes a key and a list element for each number. Returns the numbers that were acknowledged.
fn write_until(stop: &AtomicBool) -> Vec<String> {
    let (mut client, mut acknowledged) = (logged_in(0), Vec::new());
    let numbers = (0u64..).take_while(|_| !stop.load(Ordering::Relaxed));
    for number in numbers.map(|number| number.to_string()) {
        let set = client.call(&["SET", &number, &number]);
        match (set, client.call(&["RPUSH", "list", &number])) {
            (Ok(set), Ok(length)) if set == "+OK" && length.starts_with(':') => {
                acknowledged.push(number);
            }
            _ => client = logged_in(0),
        }
    }
    acknowledged
}

/// Repeats a read while the cluster notices that a node is gone.
fn read(client: &mut Client, words: &[&str]) -> String {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match client.call(words) {
            Ok(reply) if !reply.starts_with('-') => return reply,
            Ok(error) => assert!(Instant::now() < deadline, "{error}"),
            Err(_) => *client = logged_in(1),
        }
    }
}

#[test]
fn one_node_grows_to_three_under_writes_and_loses_nothing_with_the_first() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    let conf = format!("requirepass \"{PASSWORD}\"\r\nappendonly yes\r\nnotify-keyspace-events Ex");
    fs::write(root.join("redis.conf"), conf).unwrap();
    let first = Node::start(root, 0, &["redis.conf"]);
    let url = first.says("REDIS_URL=");
    assert_eq!(
        url.trim(),
        format!("REDIS_URL=redis://:PASSWORD@127.0.0.1:{PORT}")
    );
    assert_eq!(logged_in(0).call(&["INCR", "before"]).unwrap(), ":1");
    first.says("mydatastore token");
    let dir = root.join(PORT.to_string());
    let (_, token) = mydatastore(&["token", "--dir", dir.to_str().unwrap()]);

    let (_, other) = mydatastore(&["token", "--new"]);
    let mut stranger = Node::start(root, 3, &["--join", FIRST_PEER, "--token", &other]);
    assert_eq!(stranger.wait().code(), Some(2));
    assert!(stranger.logged().contains("is not that of the cluster"));
    assert!(!root.join((PORT + 3).to_string()).exists());

    let stop = AtomicBool::new(false);
    let (acknowledged, second, third) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write_until(&stop));
        let stopping = Stop(&stop);
        let join = ["--join", FIRST_PEER, "--token", &token];
        let second = Node::start(root, 1, &join);
        second.says("until a third node joins");
        assert_eq!(logged_in(1).call(&["GET", "before"]).unwrap(), "1");
        let other_password = ["--requirepass", "other", "--conflicting-options", "skip"];
        let third = Node::start(root, 2, &[&join[..], &other_password].concat());
        for node in [&first, &second, &third] {
            node.says("3 nodes, 3 copies");
        }
        drop(stopping);
        (writer.join().unwrap(), second, third)
    });
    for node in [&first, &second, &third] {
        let log = node.logged();
        assert!(!log.contains(&token) && !log.contains(PASSWORD), "{log}");
    }

    // A member restarts without a token, and then the first node is lost with its disk.
    drop(third);
    let third = Node::start(root, 2, &[]);
    third.says("3 nodes, 3 copies");
    drop(first);
    let mut client = logged_in(1);
    assert_eq!(read(&mut client, &["GET", "before"]), "1");
    let list = read(&mut client, &["LRANGE", "list", "0", "-1"]);
    let list: std::collections::BTreeSet<&str> = list.split(' ').collect();
    assert!(!acknowledged.is_empty());
    for number in &acknowledged {
        assert_eq!(&read(&mut client, &["GET", number]), number);
        assert!(list.contains(number.as_str()), "{number}");
    }
    assert_eq!(read(&mut client, &["SET", "after", "1"]), "+OK");
    let url = format!(
        "redis://:{}@localhost:{}",
        PASSWORD.replace(' ', "%20"),
        PORT + 2
    );
    let (code, status) = mydatastore(&["status", "--node", &url]);
    assert!(code == 0 && status.contains("N=3 R=2 W=2"), "{status}");
    let got = mydatastore(&["get", "after", "--node", &url]);
    assert_eq!(got, (0, "1".to_owned()));
    let events = ["CONFIG", "GET", "notify-keyspace-events"];
    assert!(read(&mut logged_in(2), &events).ends_with(" xE"));

    // Its old command does not serve an empty database, and --join brings it back.
    fs::remove_dir_all(&dir).unwrap();
    let empty = Node::start(root, 0, &["redis.conf"]);
    eventually(|| empty.logged().contains("admits no clients"));
    assert!(Client::connect(PORT).is_err());
    let status = || mydatastore(&["status", "--node", &url]).1;
    eventually(|| status().contains("a node of another cluster"));
    drop(empty);
    fs::remove_dir_all(&dir).unwrap();
    let back = Node::start(root, 0, &["--join", &address(1, 9101), "--token", &token]);
    back.says("3 nodes, 3 copies");
    assert_eq!(read(&mut logged_in(0), &["GET", "after"]), "1");
}

#[track_caller]
pub(crate) fn eventually(holds: impl Fn() -> bool) {
    let deadline = Instant::now() + 2 * PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline);
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
}

/// The reply of a node without a password, or an empty text.
fn reply(node: u16, command: &str) -> String {
    let words = Vec::from_iter(command.split(' '));
    let reply = Client::connect(PORT + node).and_then(|mut it| it.call(&words));
    reply.unwrap_or_default()
}

#[test]
fn the_same_command_forms_a_cluster_once_and_one_command_shrinks_it() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    let (_, token) = mydatastore(&["token", "--new"]);
    let all = [40, 41, 42].map(|node| address(node, 9101)).join(",");
    let start = |node: u16| {
        let name = format!("db{node}");
        Node::start(
            root,
            node,
            &["--join", &all, "--token", &token, "--name", &name],
        )
    };
    let (first, second) = (start(40), start(41));
    eventually(|| first.logged().contains("waiting for a member"));
    assert_eq!(reply(40, "PING"), "");
    let nodes = [first, second, start(42)];
    nodes.iter().for_each(|it| drop(it.says("Sentinels:")));
    eventually(|| reply(40, "SET kept 1") == "+OK");
    assert_eq!(reply(41, "CONFIG SET notify-keyspace-events Kg"), "+OK");
    eventually(|| {
        nodes
            .iter()
            .any(|it| it.logged().contains("cluster's settings"))
    });
    drop(nodes);

    // After a power failure the first host is up early, without its disk and without --join.
    let dir = root.join((PORT + 40).to_string());
    fs::remove_dir_all(&dir).unwrap();
    let stray = Node::start(root, 40, &["--token", &token]);
    stray.says("1 node, 1 copy");
    assert_eq!(reply(40, "SET stray 1"), "+OK");
    let others = [41, 42].map(start);
    eventually(|| stray.logged().contains("move this directory aside"));
    assert_eq!(reply(40, "PING"), "");
    drop(stray);
    assert_eq!(start(40).wait().code(), Some(2));
    fs::remove_dir_all(&dir).unwrap();
    let first = start(40);
    first.says("3 nodes, 3 copies");

    let (code, said) = ask(40, &["leave", "db41", "db42", "--n", "1", "--wait"]);
    assert_eq!(code, 0, "{said}");
    drop((first, others));
    let first = start(40);
    first.says("1 node, 1 copy");
    eventually(|| reply(40, "GET kept") == "1");
    assert!(reply(40, "CONFIG GET notify-keyspace-events").ends_with(" gK"));
}

/// The address of the port that would be `usual` if the node's Redis port were 6379.
fn address(node: u16, usual: u16) -> String {
    format!("127.0.0.1:{}", usual + PORT + node - 6379)
}

/// A node that has created its own cluster, as after an installation.
fn fresh(root: &Path, node: u16) -> Node {
    let fresh = Node::installed(root, node, &["--bind", "127.0.0.1"]);
    fresh.says("1 node, 1 copy");
    fresh
}

/// The same node, restarted with the settings of a cluster that `init` forms.
fn configured(root: &Path, node: u16, seeds: &str) -> Node {
    configured_with(root, node, seeds, &[])
}

fn configured_with(root: &Path, node: u16, seeds: &str, more: &[&str]) -> Node {
    let [resp, http, peer] = [7101, 8101, 9101].map(|port| address(node, port));
    let listen = ["--resp-listen", &resp, "--http-listen", &http];
    let peers = ["--peer-listen", &peer, "--seeds", seeds];
    Node::installed(root, node, &[&listen, &peers, more].concat())
}

fn ask(node: u16, words: &[&str]) -> (i32, String) {
    mydatastore(&[words, &["--node", &address(node, 8101)]].concat())
}

#[test]
fn nodes_that_were_installed_and_then_given_seeds_are_formed_by_init() {
    let temp = tempfile::tempdir().unwrap();
    let (root, nodes) = (temp.path(), [10, 11, 12]);
    drop(nodes.map(|node| fresh(root, node)));
    let seeds = nodes.map(|node| address(node, 9101)).join(",");
    let running = nodes.map(|node| configured(root, node, &seeds));
    let (code, said) = ask(10, &["init", "--nodes", "3", "--wait-s", "60"]);
    assert!(said.contains("N=3"), "{code} {}", running[0].logged());
}

#[test]
fn the_nodes_that_init_forms_apply_their_users_below_level_16() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    fs::write(root.join("users.acl"), "user app on").unwrap();
    let nodes = [13, 14];
    let seeds = nodes.map(|node| address(node, 9101)).join(",");
    let more = ["--aclfile", "users.acl", "--feature-level-max", "15"];
    let _running = nodes.map(|node| configured_with(root, node, &seeds, &more));
    let (code, said) = ask(13, &["init", "--nodes", "2", "--wait-s", "60"]);
    assert_eq!(code, 0, "{said}");
    for node in nodes {
        eventually(|| ask(node, &["user", "list"]).1.contains("app"));
    }
}

#[test]
fn init_returns_when_the_first_proposal_is_in_force() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    let nodes = [15, 16];
    drop(nodes.map(|node| fresh(root, node)));
    let seeds = nodes.map(|node| address(node, 9101)).join(",");
    let running = nodes.map(|node| {
        let size = format!("{node}00mb");
        let more = ["--maxmemory", &size, "--maxmemory-policy", "allkeys-lru"];
        configured_with(root, node, &seeds, &more)
    });
    let (code, said) = ask(15, &["init", "--nodes", "2", "--wait-s", "60"]);
    assert_eq!(code, 0, "{said}");
    let (_, said) = ask(15, &["database", "3"]);
    assert!(said.contains("least recently used"), "{said}");
    let is_refused = |node: &&Node| node.logged().contains("`maxmemory` conflicts with");
    eventually(|| running.iter().filter(is_refused).count() == 1);
}

#[test]
fn after_init_only_one_of_two_files_with_other_users_applies() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    let nodes = [17, 18];
    let seeds = nodes.map(|node| address(node, 9101)).join(",");
    let running = nodes.map(|node| {
        let file = format!("{node}.conf");
        fs::write(root.join(&file), format!("user only-{node} on")).unwrap();
        configured_with(root, node, &seeds, &[&file])
    });
    let (code, said) = ask(17, &["init", "--nodes", "2", "--wait-s", "60"]);
    assert_eq!(code, 0, "{said}");
    let is_refused = |node: &&Node| node.logged().contains("conflicts with the cluster");
    eventually(|| running.iter().filter(is_refused).count() == 1);
    let (_, users) = ask(17, &["user", "list"]);
    assert_eq!(users.matches("only-").count(), 1, "{users}");
}

#[test]
fn init_replaces_an_unused_cluster_and_never_one_with_data() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    let [resp, http, peer] = [7101, 8101, 9101].map(|port| address(20, port));
    let listen = ["--resp-listen", &resp, "--http-listen", &http];
    let unused = Node::installed(root, 20, &[&listen[..], &["--peer-listen", &peer]].concat());
    unused.says("1 node, 1 copy");
    let (_, said) = ask(20, &["init", "--nodes", "1", "--partitions", "64"]);
    assert!(said.contains("64 partitions"), "{}", unused.logged());
    assert_eq!(ask(20, &["init", "--nodes", "1"]).0, 2);

    for (node, command) in [(21, "SET a 1"), (22, "ACL SETUSER app on nopass")] {
        let used = fresh(root, node);
        let words: Vec<&str> = command.split(' ').collect();
        let mut client = Client::connect(PORT + node).unwrap();
        assert_eq!(client.call(&words).unwrap(), "+OK");
        assert_eq!(ask(node, &["init", "--nodes", "1"]).0, 2);
        assert_eq!(client.call(&["PING"]).unwrap(), "+PONG");
        drop(used);
        let seeded = configured(root, node, &address(23, 9101));
        seeded.says("1 node, 1 copy");
        assert!(seeded.logged().contains("seeds do not merge clusters"));
    }
}

#[test]
fn a_node_takes_the_place_of_a_hardened_redis() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    let renamed = [
        "FLUSHALL", "FLUSHDB", "CONFIG", "KEYS", "DEL", "SYNC", "RESTORE",
    ];
    let conf = renamed
        .map(|name| format!("rename-command {name} ''\n"))
        .concat();
    fs::write(root.join("redis.conf"), conf).unwrap();
    let redis = std::net::TcpListener::bind(address(70, 6379)).unwrap();
    let mut early = Node::start(root, 70, &["redis.conf"]);
    assert_eq!(early.wait().code(), Some(2), "no restart");
    drop(redis);

    let mut node = Node::start(root, 70, &["redis.conf"]);
    node.says("1 node, 1 copy");
    node.process.signal("HUP");
    let mut client = Client::connect(PORT + 70).unwrap();
    let script = "redis.log(redis.LOG_WARNING, 'a\\nforged') return 1";
    assert_eq!(client.call(&["EVAL", script, "0"]).unwrap(), ":1");
    let succeeds =
        |line: String| assert_eq!(ask(70, &Vec::from_iter(line.split(' '))).0, 0, "{line}");
    for (save, load, name) in [
        ("export", "import", "dump.rdb"),
        ("backup create", "backup restore", "backups"),
    ] {
        let path = root.join(name).display().to_string();
        assert_eq!(client.call(&["SET", "cart", name]).unwrap(), "+OK");
        succeeds(format!("{save} {path}"));
        assert_eq!(client.call(&["SET", "cart", "later"]).unwrap(), "+OK");
        succeeds(format!("{load} {path} --replace --no-undo"));
        assert_eq!(client.call(&["GET", "cart"]).unwrap(), name);
        assert!(client.call(&["FLUSHALL"]).unwrap().starts_with("-NOPERM"));
    }
    assert!(node.logged().contains("a\\nforged"));
}

#[test]
fn an_edited_password_and_policy_reach_a_cluster_and_an_older_file_reverts_nothing() {
    const FIRST: u16 = 73;
    const SECOND: u16 = 74;
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    let token = format!("{}/token", PORT + FIRST);
    let join = ["--join", &address(FIRST, 9101), "--token-file", &token];
    let launch = |number, password: &str, policy: &str, flags: &[&str]| {
        let conf = format!("requirepass \"{password}\"\nmaxmemory 1mb\nmaxmemory-policy {policy}");
        fs::write(root.join("redis.conf"), conf).unwrap();
        let join = if number == SECOND { &join[..] } else { &[] };
        Node::start(root, number, &[&["redis.conf"], join, flags].concat())
    };
    let started_with = |number, password: &str, policy: &str, flags: &[&str]| {
        let node = launch(number, password, policy, flags);
        node.says("REDIS_URL=");
        node
    };
    let started =
        |number, password: &str, policy: &str| started_with(number, password, policy, &[]);
    let is_refused = |password: &str, policy: &str, cause: &str| {
        let (code, log) = launch(SECOND, password, policy, &[]).ends();
        let last_line = log.lines().last().unwrap();
        assert!(code == Some(3) && last_line.contains(cause), "{log}");
    };
    let first = started(FIRST, "leaked", "allkeys-lru");
    let second = started(SECOND, "leaked", "allkeys-lru");
    first.says("until a third node joins");
    drop(first);
    drop(started(FIRST, "interim", "volatile-lru"));
    let first = started(FIRST, PASSWORD, "noeviction");
    drop(second);
    // The second file differs from that of this node's last start, and is outdated all the same.
    is_refused("interim", "allkeys-lru", "`requirepass` conflicts");
    is_refused("leaked", "volatile-lru", "`maxmemory` conflicts");
    for (password, policy, flags) in [
        ("leaked", "allkeys-lru", &[][..]),
        (
            "interim",
            "volatile-lru",
            &["--conflicting-options", "skip"],
        ),
    ] {
        let _second = started_with(SECOND, password, policy, flags);
        let mut client = logged_in(FIRST);
        let login = client.call(&["AUTH", password]).unwrap();
        assert!(login.starts_with("-WRONGPASS"), "{password}");
        let policy = client.call(&["CONFIG", "GET", "maxmemory-policy"]).unwrap();
        assert_eq!(policy, "maxmemory-policy noeviction");
    }

    // An edit replaces the limits that are in force, although its node has never had them. It has
    // to be made after them, or it might be the older one.
    drop(first);
    let _first = started(FIRST, PASSWORD, "allkeys-lru");
    let edit = "volatile-random\nmaxmemory 2mb";
    is_refused(PASSWORD, edit, "`maxmemory` conflicts");
    drop(started(SECOND, "interim", "volatile-lru"));
    let second = started(SECOND, PASSWORD, edit);
    let size = || {
        logged_in(SECOND)
            .call(&["CONFIG", "GET", "maxmemory"])
            .unwrap()
    };
    assert_eq!(size(), "maxmemory 2097152");

    // An edit that would undo a command changes nothing, not even the password beside it.
    let raise = ["CONFIG", "SET", "maxmemory", "9mb"];
    assert_eq!(logged_in(SECOND).call(&raise).unwrap(), "+OK");
    drop(second);
    let lower = "volatile-random\nmaxmemory 3mb";
    is_refused("newer", lower, "in these databases: 0.");
    logged_in(FIRST);
    let _second = started_with(SECOND, PASSWORD, lower, &["--conflicting-options", "apply"]);
    assert_eq!(size(), "maxmemory 3145728");
}

#[test]
fn a_new_node_with_options_that_the_cluster_has_never_had_admits_no_clients() {
    const FIRST: u16 = 75;
    const SECOND: u16 = 76;
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    let token = format!("{}/token", PORT + FIRST);
    let join = ["--join", &address(FIRST, 9101), "--token-file", &token];
    let launch = |number, password: &str, user: &str, policy: &str| {
        let mut conf =
            format!("requirepass \"{password}\"\nmaxmemory 1mb\nmaxmemory-policy {policy}");
        if !user.is_empty() {
            conf = format!("{conf}\nuser app on >{user} +@all");
        }
        fs::write(root.join("redis.conf"), conf).unwrap();
        let join = if number == SECOND { &join[..] } else { &[] };
        Node::start(root, number, &[&["redis.conf"], join].concat())
    };
    let first = launch(FIRST, PASSWORD, "old", "allkeys-lru");
    first.says("REDIS_URL=");
    // A restart must not turn any of them into an edit, or into a known value.
    for (password, user, policy, option) in [
        ("mistyped", "old", "allkeys-lru", "requirepass"),
        (PASSWORD, "new", "allkeys-lru", "user app"),
        (PASSWORD, "old", "noeviction", "maxmemory"),
        (PASSWORD, "", "allkeys-lru", "user app"),
    ] {
        let _ = fs::remove_file(root.join(format!("{SECOND}.log")));
        let second = launch(SECOND, password, user, policy);
        let refusal = format!("admits no clients. `{option}` conflicts");
        eventually(|| second.logged().contains(&refusal));
        assert!(Client::connect(PORT + SECOND).is_err());
        let url = format!(
            "redis://:{}@localhost:{}",
            PASSWORD.replace(' ', "%20"),
            PORT + FIRST
        );
        eventually(|| {
            mydatastore(&["status", "--node", &url])
                .1
                .contains("options conflict")
        });
    }

    // A value that a command has put into force is no conflict.
    let change = ["ACL", "SETUSER", "app", "resetpass", ">new"];
    assert_eq!(logged_in(FIRST).call(&change).unwrap(), "+OK");
    let second = launch(SECOND, PASSWORD, "new", "allkeys-lru");
    second.says("REDIS_URL=");
    logged_in(SECOND);

    // The first node's file gets that edit too late.
    let change = ["ACL", "SETUSER", "app", "resetpass", ">newest"];
    assert_eq!(logged_in(FIRST).call(&change).unwrap(), "+OK");
    drop(first);
    let (code, log) = launch(FIRST, PASSWORD, "new", "allkeys-lru").ends();
    assert!(
        code == Some(3) && log.contains("`user app` conflicts"),
        "{log}"
    );
}

#[test]
fn an_upgrade_refuses_options_that_are_not_in_force() {
    const FIRST: u16 = 79;
    const SECOND: u16 = 69;
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    let started = |number, options: &[&str]| {
        let node = Node::start(root, number, options);
        node.says("REDIS_URL=");
        node
    };
    let _first = started(FIRST, &["--requirepass", "leaked"]);
    let token = format!("{}/token", PORT + FIRST);
    drop(started(
        SECOND,
        &["--join", &address(FIRST, 9101), "--token-file", &token],
    ));
    // Earlier releases have left no such record.
    fs::remove_file(root.join(format!("{}/declared-options.json", PORT + SECOND))).unwrap();
    let (code, log) = Node::start(root, SECOND, &["--requirepass", PASSWORD]).ends();
    assert!(
        code == Some(3) && log.contains("`requirepass` conflicts"),
        "{log}"
    );
    let second = started(
        SECOND,
        &["--requirepass", PASSWORD, "--conflicting-options", "apply"],
    );

    // Both options set `default`, and neither takes the other's change for a command.
    drop(second);
    let line = format!("user default on >overlap \">{PASSWORD}\" ~* &* +@all");
    fs::write(root.join("line.conf"), line).unwrap();
    drop(started(SECOND, &["line.conf"]));
    drop(started(SECOND, &["--requirepass", "between"]));
    let second = started(SECOND, &["--requirepass", PASSWORD]);

    // A command on other rules of the user is no reason to refuse the next password.
    let rule = ["ACL", "SETUSER", "default", "-flushall"];
    assert_eq!(logged_in(SECOND).call(&rule).unwrap(), "+OK");
    drop(second);
    drop(started(SECOND, &["--requirepass", "interim"]));
    let second = started(SECOND, &["--requirepass", PASSWORD]);
    let password = ["ACL", "SETUSER", "default", ">newest"];
    assert_eq!(logged_in(SECOND).call(&password).unwrap(), "+OK");
    drop(second);
    let older = Node::start(root, SECOND, &["--requirepass", "older"]);
    assert_eq!(older.ends().0, Some(3));
}

#[test]
fn a_node_that_catches_up_with_edits_of_the_keyspace_events_undoes_none() {
    const FIRST: u16 = 77;
    const SECOND: u16 = 78;
    let root = tempfile::tempdir().unwrap();
    let token = format!("{}/token", PORT + FIRST);
    let join = ["--join", &address(FIRST, 9101), "--token-file", &token];
    let launch = |number, events| {
        let join = if number == SECOND { &join[..] } else { &[] };
        let options = [&["--notify-keyspace-events", events], join].concat();
        Node::start(root.path(), number, &options)
    };
    let started = |number, events| {
        let node = launch(number, events);
        node.says("REDIS_URL=");
        node
    };
    let events = || reply(FIRST, "CONFIG GET notify-keyspace-events");
    let first = started(FIRST, "Ex");
    let second = started(SECOND, "Ex");
    first.says("until a third node joins");
    drop(first);
    drop(started(FIRST, "Eg"));
    let first = started(FIRST, "El");
    drop(second);
    let (code, log) = launch(SECOND, "Eg").ends();
    assert!(
        code == Some(3) && log.contains("`notify-keyspace-events` conflicts"),
        "{log}"
    );
    assert_eq!(events(), "notify-keyspace-events lE");

    let skipping = [
        "--notify-keyspace-events",
        "Eg",
        "--conflicting-options",
        "skip",
    ];
    Node::start(root.path(), SECOND, &skipping).says("REDIS_URL=");
    assert_eq!(events(), "notify-keyspace-events lE");

    // The second node then catches up with the later edit, which a third one has replaced.
    drop(first);
    let _first = started(FIRST, "Eh");
    assert_eq!(launch(SECOND, "El").ends().0, Some(3));
    assert_eq!(events(), "notify-keyspace-events hE");
}

#[test]
fn edits_of_the_acl_file_reach_a_cluster_and_an_unchanged_line_reverts_nothing() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    let started = |users: &str| {
        fs::write(root.join("users.acl"), users).unwrap();
        let node = Node::start(root, 71, &["--aclfile", "users.acl"]);
        node.says("REDIS_URL=");
        node
    };
    let first = started("user kept on\nuser edited on\nuser former on");
    let token = format!("{}/token", PORT + 71);
    let second = Node::start(
        root,
        72,
        &["--join", &address(71, 9101), "--token-file", &token],
    );
    for node in [&first, &second] {
        node.says("until a third node joins");
    }
    let call = |words: &[&str]| Client::connect(PORT + 71).unwrap().call(words).unwrap();
    for name in ["kept", "added"] {
        assert_eq!(call(&["ACL", "SETUSER", name, "off"]), "+OK");
    }
    drop(first);
    let first = started("user kept on\nuser edited off");
    assert_eq!(call(&["ACL", "USERS"]), "added default edited kept");
    assert_eq!(call(&["ACL", "LIST"]).matches(" off ").count(), 3);

    // Neither a restart nor a node that gets the file for the first time brings a user back.
    assert_eq!(call(&["ACL", "DELUSER", "kept"]), ":1");
    drop(first);
    let first = started("user kept on\nuser edited off");

    // Nor does an edit that has waited for a start, even if commands have restored the old state.
    for command in [
        "SETUSER late on",
        "DELUSER late",
        "SETUSER edited on",
        "SETUSER edited off",
    ] {
        let words = Vec::from_iter(["ACL"].into_iter().chain(command.split(' ')));
        assert!(!call(&words).starts_with('-'), "{command}");
    }
    drop(first);
    fs::write(root.join("users.acl"), "user edited on\nuser late on").unwrap();
    let (code, log) = Node::start(root, 71, &["--aclfile", "users.acl"]).ends();
    assert_eq!(code, Some(3), "{log}");
    assert!(log.contains("`user late` conflicts"), "{log}");
    assert!(log.contains("`user edited` conflicts"), "{log}");
    let _first = started("user kept on\nuser edited off");
    drop(second);
    fs::write(root.join("old.acl"), "user kept on\nuser former on").unwrap();
    let (code, log) = Node::start(root, 72, &["--aclfile", "old.acl"]).ends();
    assert!(
        code == Some(3) && log.contains("`user former` conflicts"),
        "{log}"
    );
    let skipping = ["--aclfile", "old.acl", "--conflicting-options", "skip"];
    let second = Node::start(root, 72, &skipping);
    second.says("a user that the cluster has deleted");
    assert_eq!(call(&["ACL", "USERS"]), "added default edited");
}

#[test]
fn volatile_lru_applies_to_a_new_cluster_survives_a_restore_and_is_not_begun_by_an_upgrade() {
    const NEW: u16 = 60;
    const OLD: u16 = 61;
    let root = tempfile::tempdir().unwrap();
    let options = ["--maxmemory", "105k", "--maxmemory-policy", "volatile-ttl"];
    let value = "x".repeat(10_000);
    let fill = |node| {
        for number in 0..20 {
            assert_eq!(reply(node, &format!("SET kept{number} {value}")), "+OK");
            assert_eq!(
                reply(node, &format!("SETEX ttl{number} 9999 {value}")),
                "+OK"
            );
        }
        eventually(|| reply(node, "DBSIZE") == ":30");
        assert_eq!(reply(node, "EXISTS kept0 kept1 ttl19"), ":3");
    };
    let new = Node::start(root.path(), NEW, &options);
    new.says("Eviction:");
    fill(NEW);
    let (_, resized) = ask(NEW, &["database", "3", "--bytes-max", "1MB"]);
    assert!(resized.contains("with a TTL"), "{resized}");
    let location = root.path().join("backups");
    let location = location.to_str().unwrap();
    assert_eq!(ask(NEW, &["backup", "create", location]).0, 0);

    drop(fresh(root.path(), OLD));
    // Earlier releases have left no such record.
    fs::remove_file(
        root.path()
            .join(format!("{}/declared-options.json", PORT + OLD)),
    )
    .unwrap();
    let old = Node::start(root.path(), OLD, &options);
    old.says("--policy volatile-lru");
    assert_eq!(reply(OLD, "CONFIG GET maxmemory"), "maxmemory 0");
    assert_eq!(ask(OLD, &["backup", "restore", location]).0, 0);
    assert_eq!(ask(OLD, &["database"]).1.matches("with a TTL").count(), 16);
    fill(OLD);
}

#[test]
fn a_damaged_single_node_fails_digest_export_and_dbsize_and_says_why() {
    const NODE: u16 = 85;
    let root = tempfile::tempdir().unwrap();
    let restart = |mut node: Node| {
        drop(Client::connect(PORT + NODE).unwrap().call(&["SHUTDOWN"]));
        assert!(node.wait().success());
        fresh(root.path(), NODE)
    };
    let node = fresh(root.path(), NODE);
    // The keys fill several blocks, and an ordinary start reads none in the middle.
    let mut random = mds_types::random::SplitMix64::new(1);
    for number in 10..70 {
        let letter = |_| char::from(b'a' + random.below(26) as u8);
        let incompressible: String = (0..200).map(letter).collect();
        let set = format!("SET key{number} value{number}{incompressible}");
        assert_eq!(reply(NODE, &set), "+OK");
    }
    let node = restart(node);
    // This brings every block into the cache.
    assert_eq!(ask(NODE, &["digest"]).0, 0);

    let tables = format!("{}/engine/keyspaces/1/tables", PORT + NODE);
    for table in fs::read_dir(root.path().join(tables)).unwrap() {
        let path = table.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        if let Some(offset) = bytes.windows(7).position(|window| window == b"value40") {
            bytes[offset] ^= 1;
            fs::write(&path, bytes).unwrap();
        }
    }
    assert_eq!(ask(NODE, &["digest"]).0, 1);

    let _node = restart(node);
    eventually(|| {
        ask(NODE, &["status", "--json"])
            .1
            .contains("repair_refused")
    });
    let export = program()
        .current_dir(root.path())
        .args(["export", "dump.rdb", "--node", &address(NODE, 8101)])
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&export.stderr);
    assert!(said.contains("its store is damaged"), "{said}");

    // The node cannot tell whether this write creates a key.
    assert_eq!(reply(NODE, "SET key40 new"), "+OK");
    let size = reply(NODE, "DBSIZE");
    assert!(size.contains("the store is damaged"), "{size}");
}

#[test]
fn a_single_node_withdraws_its_report_of_damage_once_its_files_are_intact() {
    const NODE: u16 = 86;
    let root = tempfile::tempdir().unwrap();
    let home = root.path().join((PORT + NODE).to_string());
    let stop = |mut node: Node| {
        drop(Client::connect(PORT + NODE).unwrap().call(&["SHUTDOWN"]));
        assert!(node.wait().success());
    };
    let is_reported = || {
        let (_, status) = ask(NODE, &["status", "--json"]);
        status.contains("repair_refused")
    };
    let node = fresh(root.path(), NODE);
    assert_eq!(reply(NODE, "SET key value"), "+OK");
    stop(node);

    let node = fresh(root.path(), NODE);
    let mut tables = fs::read_dir(home.join("engine/keyspaces/1/tables")).unwrap();
    let table = tables.next().unwrap().unwrap().path();
    let intact = fs::read(&table).unwrap();
    let mut damaged = intact.clone();
    damaged[50] ^= 1;
    fs::write(&table, damaged).unwrap();
    assert_eq!(ask(NODE, &["digest"]).0, 1);
    eventually(is_reported);
    stop(node);
    let record = home.join(mds_disk::datadir::DAMAGE_RECORD);
    assert!(record.exists());

    fs::write(&table, intact).unwrap();
    let _node = fresh(root.path(), NODE);
    eventually(|| !record.exists() && !is_reported());
    let location = root.path().join("backups");
    let location = location.to_str().unwrap();
    assert_eq!(ask(NODE, &["backup", "create", location]).0, 0);
}

#[test]
fn an_unused_node_joins_another_cluster_only_with_its_token() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    let (_first, peer) = (fresh(root, 30), address(30, 9101));
    drop(fresh(root, 31));
    let token_of = |node: u16| {
        let dir = root.join((PORT + node).to_string());
        mydatastore(&["token", "--dir", dir.to_str().unwrap()]).1
    };
    let own = token_of(31);
    let mut refused = Node::start(root, 31, &["--join", &peer, "--token", &own]);
    assert_eq!(refused.wait().code(), Some(2));
    assert_eq!(token_of(31), own);
    let second = Node::start(root, 31, &["--join", &peer, "--token", &token_of(30)]);
    second.says("until a third node joins");
}

#[test]
fn a_continuous_backup_undoes_a_flush_and_outlives_its_node() {
    const NODE: u16 = 50;
    let root = tempfile::tempdir().unwrap();
    let start = || {
        let node = Node::start(
            root.path(),
            NODE,
            &["--requirepass", PASSWORD, "--backup", "b"],
        );
        node.says("redis://");
        if cfg!(target_os = "linux") {
            let shown = fs::read_to_string(format!("/proc/{}/cmdline", node.process.id())).unwrap();
            assert!(shown.contains("--requirepass\0***********\0"), "{shown}");
        }
        (node, logged_in(NODE))
    };
    let backup = |line: &str| {
        let mut command = program();
        command
            .current_dir(root.path())
            .arg("backup")
            .args(line.split(' '));
        command.env(
            "MYDATASTORE_NODE",
            format!("127.0.0.1:{}", PORT + NODE + 8101 - 6379),
        );
        let output = command
            .env("MYDATASTORE_PASSWORD", PASSWORD)
            .output()
            .unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let await_words = |line: &str, words: &str| {
        let deadline = Instant::now() + PATIENCE;
        while !backup(line).contains(words) {
            assert!(Instant::now() < deadline, "{line}: {}", backup(line));
        }
    };
    let (mut node, mut client) = start();
    for value in ["first", "second"] {
        client.call(&["SET", "k", value]).unwrap();
        await_words("cat b k", value);
    }
    // A transaction flushes its own database first, and all parts need one ID.
    for command in ["MULTI", "FLUSHALL", "EXEC"] {
        client.call(&[command]).unwrap();
    }
    await_words("list b", "flush of database 0");
    let listing: serde_json::Value = serde_json::from_str(&backup("list b --json")).unwrap();
    assert_eq!(listing["events"][0]["flush"]["scope"], "all");
    let history: serde_json::Value = serde_json::from_str(&backup("history b k --json")).unwrap();
    let values = [0, 1, 2].map(|at| history["changes"][at]["value"].as_str());
    assert_eq!(values, [None, Some("second"), Some("first")]);
    let old = backup(&format!("cat b k --at {}", history["changes"][2]["at_ms"]));
    assert!(
        old.contains("first") && old.contains("chose the instant"),
        "{old}"
    );
    assert!(backup("restore b --replace").contains("--before-flush"));
    assert!(backup("restore b --before-flush").contains("restored 1 key"));
    await_words("cat b k", "second");

    // A flush of the Cluster port is the latest one now, and database 0 is left alone.
    let mut cluster_port = Client::connect(PORT + NODE + 7101 - 6379).unwrap();
    cluster_port.call(&["AUTH", PASSWORD]).unwrap();
    cluster_port.call(&["SET", "c", "kept"]).unwrap();
    await_words("cat b c --db cluster", "kept");
    cluster_port.call(&["FLUSHALL"]).unwrap();
    client.call(&["SET", "k", "third"]).unwrap();
    let restored = backup("restore b --before-flush --keep-existing");
    assert!(restored.contains("into the Cluster port"), "{restored}");
    assert_eq!(cluster_port.call(&["GET", "c"]).unwrap(), "kept");

    // The undo has even the write that was acknowledged just before the restore.
    let back = format!(
        "restore b --db 0 --replace --at {}",
        history["changes"][2]["at_ms"]
    );
    let plan = backup(&format!("{back} --dry-run"));
    assert!(plan.contains("delete 1 key, load 1 key"), "{plan}");
    assert_eq!(client.call(&["APPEND", "k", "!"]).unwrap(), ":6");
    let restored = backup(&back);
    assert_eq!(client.call(&["GET", "k"]).unwrap(), "first");
    let mut lines = restored.lines();
    let undo = lines.find_map(|line| line.strip_prefix("  mydatastore backup "));
    let undo = undo.unwrap_or_else(|| panic!("{restored}"));
    assert!(backup(&undo.replace("--db 0", "--db 0,1")).contains("--undo works only"));
    let cache = [
        "CONFIG",
        "SET",
        "maxmemory",
        "1mb",
        "maxmemory-policy",
        "allkeys-lru",
    ];
    assert_eq!(client.call(&cache).unwrap(), "+OK");
    backup(undo);
    assert_eq!(client.call(&["GET", "k"]).unwrap(), "third!");
    let limit = client.call(&["CONFIG", "GET", "maxmemory"]);
    assert_eq!(limit.unwrap(), "maxmemory 0");

    // A clean stop stores the last write. The same command on an empty disk begins to back up an
    // empty cluster.
    client.call(&["SET", "k", "last"]).unwrap();
    drop((client.call(&["SHUTDOWN"]), client, cluster_port));
    node.wait();
    fs::remove_dir_all(root.path().join((PORT + NODE).to_string())).unwrap();
    let (_node, mut client) = start();
    await_words("list b --json", "\"sequence\": 2");
    assert!(backup("restore b").contains("restored 2 keys"));
    assert_eq!(client.call(&["GET", "k"]).unwrap(), "last");
}
