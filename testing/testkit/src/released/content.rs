//! What was put into the kept clusters, by sorts of keys.

/// So many keys of each sort.
pub(super) const COUNT: usize = 12;

/// A value that tells whose it is, of some length.
fn value(key: &str, bytes: usize) -> String {
    let mut value = format!("{key} ").repeat(bytes / key.len() + 1);
    value.truncate(bytes);
    value
}

/// Keys, and what they read as in the end.
pub(super) fn content() -> Vec<(String, Option<String>)> {
    let mut content = Vec::new();
    for number in 0..COUNT {
        let mut add = |sort: &str, bytes: Option<usize>| {
            let key = format!("{sort}-{number}");
            let value = bytes.map(|bytes| value(&key, bytes));
            content.push((key, value));
        };
        add("live", Some(20));
        add("overwritten", Some(30));
        add("collected", None);
        add("revived", Some(40));
        add("late", Some(50));
        add("missed", Some(60));
        add("buried", None);
        add("expiring", Some(70));
        add("expired", None);
        // Around the length from which the engine stores values apart, and well beyond.
        add("large", Some(1_000 + 300 * number * number));
    }
    content.push(("empty".to_owned(), Some(String::new())));
    content.push(("{tag}\u{0}\r\n\u{1f980}".to_owned(), Some(value("odd", 9))));
    content.push(("k".repeat(2_000), Some(value("long", 9))));
    content
}
