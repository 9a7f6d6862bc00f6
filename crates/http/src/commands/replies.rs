//! The body of a response: replies in RESP 2 as JSON.
//!
//! | RESP | JSON |
//! |---|---|
//! | bulk string | a string if it is text, else `{"base64": ...}` |
//! | integer, null, array | the same |
//! | simple string, error | `{"status": ...}`, `{"error": ...}` |

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

/// The document with `count` replies. Those that `output` lacks are errors that say `why_missing`.
pub(super) fn document(mut output: &[u8], count: usize, why_missing: &str) -> Vec<u8> {
    let missing = format!("UNKNOWN {why_missing}. The command may or may not have been run");
    let mut json = br#"{"replies":["#.to_vec();
    for number in 0..count {
        if number > 0 {
            json.push(b',');
        }
        let start = json.len();
        if put_reply(&mut output, &mut json).is_none() {
            output = &[];
            json.truncate(start);
            put_object("error", &missing, &mut json);
        }
    }
    json.extend(b"]}\n");
    json
}

/// The sum of the replies to `DEL` commands, each of which is one line.
pub(super) fn deleted_keys(output: &[u8]) -> u64 {
    let text = String::from_utf8_lossy(output);
    let counts = text
        .lines()
        .filter_map(|line| line.strip_prefix(':')?.parse::<u64>().ok());
    counts.sum()
}

/// Converts the next reply; none if it is incomplete. A script chooses how deeply its reply is
/// nested, so this does not recurse.
fn put_reply(output: &mut &[u8], json: &mut Vec<u8>) -> Option<()> {
    // The elements that each open array still lacks.
    let mut open: Vec<usize> = Vec::new();
    loop {
        let end = output.windows(2).position(|pair| pair == b"\r\n")?;
        let (sign, line) = output[..end].split_first()?;
        let line = String::from_utf8_lossy(line);
        *output = &output[end + 2..];
        match (sign, &*line) {
            (b'+', text) => put_object("status", text, json),
            (b'-', text) => put_object("error", text, json),
            (b':', digits) => json.extend(digits.as_bytes()),
            (b'$' | b'*', "-1") => json.extend(b"null"),
            (b'*', "0") => json.extend(b"[]"),
            (b'*', digits) => {
                open.push(digits.parse().ok()?);
                json.push(b'[');
                continue;
            }
            (b'$', digits) => {
                let (bytes, rest) = output.split_at_checked(digits.parse().ok()?)?;
                *output = rest.strip_prefix(b"\r\n")?;
                put_bytes(bytes, json);
            }
            _ => return None,
        }
        while open.pop_if(|left| *left == 1).is_some() {
            json.push(b']');
        }
        let Some(left) = open.last_mut() else {
            return Some(());
        };
        *left -= 1;
        json.push(b',');
    }
}

/// Control characters count as binary: JSON would take six bytes for each.
fn put_bytes(bytes: &[u8], json: &mut Vec<u8>) {
    let is_binary = |byte: &u8| *byte < b' ' && !b"\t\n\r".contains(byte);
    match std::str::from_utf8(bytes) {
        Ok(text) if !bytes.iter().any(is_binary) => put_text(text, json),
        _ => put_object("base64", &BASE64_STANDARD.encode(bytes), json),
    }
}

fn put_object(field: &str, text: &str, json: &mut Vec<u8>) {
    json.push(b'{');
    put_text(field, json);
    json.push(b':');
    put_text(text, json);
    json.push(b'}');
}

fn put_text(text: &str, json: &mut Vec<u8>) {
    // Writing a string to memory cannot fail.
    let _ = serde_json::to_writer(json, text);
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const ALL_KINDS: &[u8] = b"+OK\r\n-ERR \"no\"\r\n:-7\r\n$-1\r\n*-1\r\n$4\r\na\r\nb\r\n\
        *3\r\n*0\r\n*1\r\n*2\r\n$1\r\n\xff\r\n$1\r\n\0\r\n$0\r\n\r\n";

    fn replies(output: &[u8], count: usize) -> Vec<Value> {
        let document: Value = serde_json::from_slice(&document(output, count, "late")).unwrap();
        document["replies"].as_array().unwrap().clone()
    }

    #[test]
    fn each_kind_of_reply_has_its_form() {
        let nested = json!([[], [[{"base64": "/w=="}, {"base64": "AA=="}]], ""]);
        assert_eq!(
            Value::Array(replies(ALL_KINDS, 7)),
            json!([{"status": "OK"}, {"error": "ERR \"no\""}, -7, null, null, "a\r\nb", nested])
        );
    }

    #[test]
    fn a_reply_that_is_cut_off_is_an_error_and_never_a_shorter_reply() {
        let whole = replies(ALL_KINDS, 7);
        let missing = json!({"error": "UNKNOWN late. The command may or may not have been run"});
        for end in 0..ALL_KINDS.len() {
            let cut = replies(&ALL_KINDS[..end], 7);
            let complete = cut.iter().zip(&whole).take_while(|(a, b)| a == b).count();
            assert!(complete < 7, "{end}");
            assert_eq!(cut[complete..], vec![missing.clone(); 7 - complete]);
        }
    }

    #[test]
    fn deep_nesting_needs_no_stack() {
        let output = "*1\r\n".repeat(100_000) + ":1\r\n";
        assert!(document(output.as_bytes(), 1, "").len() > 200_000);
    }
}
