//! Permissions that change while commands wait, and internal key names.

use mds_node::front::{Errand, ErrandDone};
use mds_types::database::{LIBRARIES, key_in};

use super::*;

const ADMIN: u64 = CONN + 1;
const NO_KEY: &str = "-NOPERM No permissions to access a key\r\n";
const LIBRARY: &str = "#!lua name=l\nredis.register_function('get', \
    function(_, args) return redis.call('get', args[1]) end)";

fn encoded(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    bytes
}

impl Client {
    /// Logs in as `u` with these rules, beside an administrator on the single port.
    fn into_user(mut self, rules: &str) -> Client {
        self.front.open_single(ADMIN, String::new());
        self.admin(&format!("ACL SETUSER u on nopass {rules}"));
        let load = encoded(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]);
        assert_eq!(self.admin_bytes(&load), "$1\r\nl\r\n");
        self.admin("SET secret hidden");
        assert_eq!(self.text("AUTH u any"), "+OK\r\n");
        self
    }

    fn admin(&mut self, line: &str) -> String {
        self.admin_bytes(format!("{line}\r\n").as_bytes())
    }

    fn admin_bytes(&mut self, bytes: &[u8]) -> String {
        let mut input = BytesMut::from(bytes);
        self.front
            .on_bytes(self.now, ADMIN, &mut input, &mut self.core);
        self.run_errands();
        self.answer_all();
        let output = self.front.take_output(ADMIN).unwrap_or_default();
        String::from_utf8_lossy(&output).into_owned()
    }

    fn words(&mut self, words: &[&[u8]]) -> String {
        String::from_utf8_lossy(&self.roundtrip(&encoded(words))).into_owned()
    }

    fn received(&mut self) -> String {
        String::from_utf8(self.output()).unwrap()
    }
}

#[test]
fn a_blocked_command_is_checked_again_when_it_wakes() {
    for (waits, brings, counts) in [
        ("BLPOP jobs 0", "RPUSH jobs a", "LLEN jobs"),
        ("BLMOVE mine jobs LEFT LEFT 0", "RPUSH mine a", "LLEN mine"),
        ("BZPOPMIN jobs 0", "ZADD jobs 1 a", "ZCARD jobs"),
        (
            "XREAD BLOCK 0 STREAMS jobs $",
            "XADD jobs * a b",
            "XLEN jobs",
        ),
    ] {
        let mut client = Client::single().into_user("~* +@all");
        assert_eq!(client.text(waits), "");
        client.admin("ACL SETUSER u resetkeys ~mine");
        client.admin(brings);
        assert_eq!(client.received(), NO_KEY, "{waits}");
        assert_eq!(client.admin(counts), ":1\r\n", "{waits}");
    }
}

#[test]
fn a_command_that_waits_in_a_pipeline_is_checked_again() {
    for command in [
        "GET secret",
        "DEL secret",
        "EVAL \"return redis.call('get','secret')\" 0",
        "FCALL get 0 secret",
    ] {
        let mut client = Client::single().into_user("~* +@all");
        assert_eq!(client.text(&format!("BLPOP mine 0\r\n{command}")), "");
        client.admin("ACL SETUSER u resetkeys ~mine");
        client.admin("RPUSH mine a");
        let said = client.received();
        assert!(
            said.starts_with("*2\r\n$4\r\nmine\r\n$1\r\na\r\n-"),
            "{said}"
        );
        assert!(said.contains("No permissions to access a key"), "{said}");
        assert_eq!(client.admin("EXISTS secret"), ":1\r\n");
    }
}

#[test]
fn a_transaction_is_checked_again_at_exec() {
    let mut client = Client::single().into_user("~* +@all");
    client.text(
        "MULTI\r\nSET secret new\r\nCLIENT GETNAME\r\nINCR mine\r\nEVAL \"return 1\" 1 secret\r\n\
         EVAL \"return redis.call('get','secret')\" 0\r\nFCALL get 0 secret\r\nINCR mine",
    );
    client.admin("ACL SETUSER u resetkeys ~mine");
    let said = client.text("EXEC");
    let replies: Vec<&str> = said.lines().collect();
    let starts = [
        "*7", "-NOPERM", "$-1", ":1", "-NOPERM", "-ERR ACL", "-ERR ACL", ":2",
    ];
    assert_eq!(replies.len(), starts.len(), "{said}");
    for (reply, start) in replies.iter().zip(starts) {
        assert!(reply.starts_with(start), "{said}");
    }
    assert_eq!(client.admin("GET secret"), "$6\r\nhidden\r\n");
    assert!(client.admin("ACL LOG").contains("context\r\n$5\r\nmulti"));
}

#[test]
fn a_transaction_whose_select_is_revoked_is_discarded() {
    let mut client = Client::single().into_user("~* +@all");
    client.text("MULTI\r\nSELECT 3\r\nSET k v");
    client.admin("ACL SETUSER u -select");
    assert!(client.text("EXEC").starts_with("-EXECABORT"));
    assert!(!client.core.db.records.contains_key(&key_in(3, b"k")));
}

#[test]
fn a_deleted_user_does_nothing_before_its_connection_is_closed() {
    let mut client = Client::single().into_user("~* +@all");
    client.text("BLPOP jobs 0");
    client.admin("ACL DELUSER u");
    assert!(client.front.must_close_now(CONN));
    client.admin("RPUSH jobs a");
    assert_eq!(client.text("DEL secret"), "");
    assert_eq!(client.admin("EXISTS jobs secret"), ":2\r\n");
}

#[test]
fn a_user_that_deletes_itself_gets_the_reply() {
    let mut client = Client::single().into_user("~* +@all");
    assert_eq!(client.text("ACL DELUSER u\r\nGET secret"), ":1\r\n");
    assert!(client.front.wants_close(CONN) && !client.front.must_close_now(CONN));
}

#[test]
fn a_user_that_is_deleted_during_its_login_is_not_logged_in() {
    let mut client = Client::single().into_user("~* +@all");
    client.text("RESET");
    let mut input = BytesMut::from("AUTH u any\r\n");
    let (front, core) = (&mut client.front, &mut client.core);
    front.on_bytes(client.now, CONN, &mut input, core);
    let (number, login) = front.take_errands().remove(0);
    let done = core.run_errand(login);
    assert!(matches!(done, Ok(ErrandDone::LoggedIn(_))));
    let names = vec!["u".into()];
    core.run_errand(Errand::DeleteUsers { names }).unwrap();
    front.on_users(&core.view.access, core.view.databases);
    front.on_errand(client.now, number, done, core);
    assert!(client.received().starts_with("-WRONGPASS"));
}

#[test]
fn internal_names_do_not_bypass_the_rules() {
    let mut client = Client::new().into_user("~[^s]* +@all -function -select");
    for key in [key_in(0, b"secret"), key_in(1, b"k"), LIBRARIES.into()] {
        assert_eq!(client.words(&[b"GET", &key]), NO_KEY);
        assert_eq!(client.words(&[b"DEL", &key]), NO_KEY);
        assert_eq!(client.words(&[b"EVAL", b"return 1", b"1", &key]), NO_KEY);
        let script = b"return redis.call('get', ARGV[1])";
        let said = client.words(&[b"EVAL", script, b"0", &key]);
        assert!(said.starts_with("-ERR ACL failure in script"), "{said}");
    }
    client.admin("SET public shown");
    assert_eq!(
        client.words(&[b"GET", &key_in(0, b"public")]),
        "$5\r\nshown\r\n"
    );
    // A pattern of `SORT` does not reach them either.
    client.admin("ACL SETUSER u allkeys");
    client.words(&[b"RPUSH", b"{functions}", b""]);
    let pattern = [LIBRARIES, b"*"].concat();
    let sort: [&[u8]; 5] = [b"SORT", b"{functions}", b"ALPHA", b"GET", &pattern];
    assert_eq!(client.words(&sort), "*1\r\n$-1\r\n");
}

#[test]
fn damaged_libraries_can_be_flushed_or_restored() {
    let mut client = Client::new();
    let empty = client.roundtrip(b"FUNCTION DUMP\r\n");
    let start = empty.iter().position(|byte| *byte == b'\n').unwrap() + 1;
    let restore: [&[u8]; 4] = [
        b"FUNCTION",
        b"RESTORE",
        &empty[start..empty.len() - 2],
        b"FLUSH",
    ];
    for repair in [&[&b"FUNCTION"[..], b"FLUSH"][..], &restore] {
        for damage in [&b"SET"[..], b"RPUSH"] {
            client.words(&[damage, LIBRARIES, b"x"]);
            assert!(client.text("FUNCTION LIST").contains("FUNCTION FLUSH"));
            assert_eq!(client.words(repair), "+OK\r\n");
            assert_eq!(client.text("FUNCTION LIST"), "*0\r\n");
        }
    }
}
