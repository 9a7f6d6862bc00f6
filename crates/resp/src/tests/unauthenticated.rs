//! Clients that have to log in and do not.

use proptest::prelude::*;

use super::*;

/// A client of a cluster whose default user has a password.
fn unauthenticated() -> Client {
    let mut client = Client::new();
    client.text("config set requirepass secret");
    client.front.close(CONN);
    client.front.open(CONN, "192.0.2.1:5556".to_owned());
    client.core.log.clear();
    client
}

fn command() -> impl Strategy<Value = Vec<u8>> {
    let name = prop::sample::select(mds_commands::all()).prop_map(|spec| spec.name);
    let word = prop_oneof![
        "[a-z0-9*]{0,8}",
        Just("secre".to_owned()),
        Just("1".to_owned())
    ];
    let words = prop::collection::vec(word, 0..8);
    (name, words).prop_map(|(name, words)| format!("{name} {}\r\n", words.join(" ")).into_bytes())
}

proptest! {
    #[test]
    fn no_input_of_an_unauthenticated_client_reaches_the_database(
        said in prop::collection::vec(
            prop_oneof![4 => command(), 1 => prop::collection::vec(any::<u8>(), 0..200)],
            1..20,
        ),
    ) {
        let mut client = unauthenticated();
        for said in said {
            let answer = client.roundtrip(&said);
            prop_assert!(client.core.log.is_empty(), "{}", String::from_utf8_lossy(&said));
            let leaves = said.to_ascii_uppercase().starts_with(b"QUIT");
            prop_assert!(!answer.starts_with(b"+OK") || leaves);
        }
        let users = client.core.view.access.users.clone();
        prop_assert_eq!(users.len(), 1, "nor are users changed");
    }
}

#[test]
fn the_end_of_the_input_is_seen_during_a_login_which_is_still_answered() {
    let mut client = unauthenticated();
    let mut input = BytesMut::from("AUTH secret\r\nPING\r\n");
    (client.front).on_bytes(client.now, CONN, &mut input, &mut client.core);
    assert!(client.front.is_paused(CONN) && client.front.watches_input_end(CONN));
    client.front.on_input_end(CONN);
    assert_eq!(client.roundtrip(b""), b"+OK\r\n+PONG\r\n");
    assert!(client.front.wants_close(CONN));
}
