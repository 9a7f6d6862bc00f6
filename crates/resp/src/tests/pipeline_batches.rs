//! Scripts of a pipeline share votes, and nobody can tell.

use mds_types::random::SplitMix64;
use mds_types::sweep;

use super::*;

/// It counts at a key that it does not name.
const COUNT: &str = r#"eval "return redis.call('incr', KEYS[1] .. 'n')" 1 {a}"#;

#[test]
fn scripts_in_a_row_share_votes() {
    let counts: Vec<String> = (1..=40).map(|count| format!(":{count}")).collect();
    let mut client = Client::new();
    assert_eq!(client.pipeline(&[COUNT; 40].join(";")), counts.join(" "));
    assert_eq!(client.votes(), 3);
}

#[test]
fn scripts_of_other_slots_have_votes_of_their_own() {
    let mut client = Client::new();
    let other = COUNT.replace("{a}", "{b}");
    assert_eq!(
        client.pipeline(&[COUNT, COUNT, &other].join(";")),
        ":1 :2 :1"
    );
    assert_eq!(client.votes(), 2);
}

#[test]
fn a_script_that_is_stopped_takes_nothing_from_its_neighbours() {
    let endless = r#"eval "redis.call('incr', '{a}n') while true do end" 1 {a}"#;
    assert_eq!(
        Client::single().pipeline(&[COUNT, endless, COUNT].join(";")),
        ":1 -ERR the script was stopped, and wrote nothing: it takes too many steps :2"
    );
}

#[test]
fn each_says_what_it_would_have_said_alone() {
    let commands = [
        COUNT,
        r#"eval "return {redis.call('incr', KEYS[1])}" 1 {a}n"#,
        r#"eval "return redis.call('lmove', KEYS[1], KEYS[2], 'left', 'left')" 2 {a}l {a}m"#,
        r#"eval "local n = redis.call('incr', '{a}n') for _ = 1, 5e4 do end return n" 1 {a}"#,
        r#"eval "redis.call('incr', KEYS[1]) error('no')" 1 {a}n"#,
        r#"eval "redis.call('incr', KEYS[1]) return {err = 'NO way'}" 1 {a}n"#,
        r#"eval "return redis.call('incr', KEYS[1])" 1 b"#,
        r#"eval "not Lua" 1 {a}"#,
        "evalsha 0 1 {a}",
        "rpush {a}l x",
        "incr {a}n",
        "get {a}n",
        "set {a}n 7",
        "select 1",
        "select 0",
    ];
    for seed in sweep::seeds(0..200) {
        let mut random = SplitMix64::new(seed);
        let client = if random.coin() {
            Client::new
        } else {
            Client::single
        };
        let drawn = (0..20).map(|_| commands[random.below(commands.len() as u64) as usize]);
        let drawn: Vec<&str> = drawn.collect();
        let [mut alone, mut together] = [client(), client()];
        let expected: Vec<String> = drawn.iter().map(|one| alone.pipeline(one)).collect();
        assert_eq!(
            together.pipeline(&drawn.join(";")),
            expected.join(" "),
            "seed {seed}"
        );
    }
}
