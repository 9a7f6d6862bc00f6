//! Whether a script can be seen to use no keys but those that it is given.
//!
//! Commands of a pipeline run together unless their keys meet. For a script that is safe only if
//! its keys are known. This reads the text as people write it; what it does not recognise may use
//! any.

use mds_commands::{Handler, Places, find};
use memchr::memmem;

/// A longer text is not looked through for each call.
const TEXT_BYTES_MAX: usize = 4 * 1024;

/// Whether each command is named in the text, with `KEYS[n]` or a variable set to that as its key.
pub(crate) fn keeps_to_its_keys(text: &[u8]) -> bool {
    text.len() <= TEXT_BYTES_MAX
        && memchr::memchr_iter(b'.', text).all(|at| {
            let rest = &text[at + 1..];
            let rest = rest.strip_prefix(b"p").unwrap_or(rest);
            rest.strip_prefix(b"call")
                .is_none_or(|call| is_on_own_key(text, call) == Some(true))
        })
}

fn is_on_own_key(text: &[u8], call: &[u8]) -> Option<bool> {
    let call = call.trim_ascii_start().strip_prefix(b"(")?;
    let call = &call[..memchr::memchr(b')', call)?];
    let mut words = call.split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
    let [b'"' | b'\'', name @ .., b'"' | b'\''] = words.next()? else {
        return None;
    };
    let spec = find(name).filter(|spec| spec.subcommands.is_empty())?;
    let count = match spec.keys.places {
        _ if matches!(spec.handler, Handler::Search | Handler::FlushDb) => return Some(false),
        Places::None if spec.is_runnable() => 0,
        // Channels and patterns count as keys.
        Places::None | Places::Range(1, 1, _) => 1,
        _ => usize::MAX,
    };
    Some(
        words
            .take(count)
            .all(|key| is_given(key) || stands_for_given(text, key)),
    )
}

fn is_given(key: &[u8]) -> bool {
    matches!(key.strip_prefix(b"KEYS["), Some([b'1'..=b'9', b']']))
}

/// Whether a variable is set, and always to a key that is given.
fn stands_for_given(text: &[u8], name: &[u8]) -> bool {
    let values = memmem::find_iter(text, name).filter_map(|at| {
        let value = text[at + name.len()..]
            .trim_ascii_start()
            .strip_prefix(b"=")?;
        Some(value.trim_ascii_start().split_at_checked("KEYS[1]".len()))
    });
    let is_alone = |(key, rest): (&[u8], &[u8])| {
        is_given(key) && !matches!(rest.trim_ascii_start(), [b'.' | b',' | b':', ..])
    };
    values.map(|value| value.is_some_and(is_alone)).min() == Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_and_limiters_are_recognised_and_scripts_that_make_up_keys_are_not() {
        for text in [
            "if redis.call('get', KEYS[1]) == ARGV[1] then redis.call(\"DEL\",KEYS[1]) end",
            "local key = KEYS[1]\nredis.call('time') redis.pcall('zadd', key, 1, 'a' .. 'b')",
        ] {
            assert!(keeps_to_its_keys(text.as_bytes()), "{text}");
        }
        for text in [
            "redis.call('get', KEYS[1] .. ':more')",
            "redis.pcall('get', ARGV[1])",
            "redis.call('rename', KEYS[1], 'other')",
            "redis.call('pfmerge', KEYS[1], 'other')",
            "redis.call(unpack(ARGV))",
            "local rcall = redis.call rcall('get', 'other')",
            "local key = KEYS[1] .. 'x' redis.call('get', key)",
            "local key = KEYS[1] key = 'x' redis.call('get', key)",
            "for _, key in ipairs(ARGV) do redis.call('del', key) end",
        ] {
            assert!(!keeps_to_its_keys(text.as_bytes()), "{text}");
        }
    }
}
