//! Conditions of a read: whether the client has the value already, or another than it counts on.
//!
//! A value's `ETag` is its version. Conditions by date are passed over, as HTTP has it where no
//! date of a last change is given.

use axum::http::HeaderMap;
use axum::http::header::{HeaderName, IF_MATCH, IF_NONE_MATCH};
use mds_types::Version;

/// What a client is to get of a value that is there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wanted {
    Value,
    /// The client has it: 304.
    NotModified,
    /// The present version is not the one that the client counts on: 412.
    Another,
}

/// Judges by the headers of a read that found a value of this version.
pub(super) fn judge(headers: &HeaderMap, version: Version) -> Wanted {
    let tag = format!("\"{version}\"");
    if names(headers, &IF_MATCH, |one| one == tag) == Some(false) {
        return Wanted::Another;
    }
    // Here a weak tag, as a compressing proxy makes one, does as well.
    let is_same = |one: &str| one.strip_prefix("W/").unwrap_or(one) == tag;
    match names(headers, &IF_NONE_MATCH, is_same) {
        Some(true) => Wanted::NotModified,
        _ => Wanted::Value,
    }
}

/// Whether a list of tags, or `*`, has one that is the same. None without the header.
pub(super) fn names(
    headers: &HeaderMap,
    name: &HeaderName,
    is_same: impl Fn(&str) -> bool,
) -> Option<bool> {
    headers.contains_key(name).then(|| {
        // No tag of ours has a comma in it.
        let lists = headers.get_all(name).iter();
        let mut tags = lists.flat_map(|list| list.to_str().unwrap_or_default().split(','));
        tags.any(|tag| matches!(tag.trim(), tag if tag == "*" || is_same(tag)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION: &str = "0000000000001000-00000000000000ff";

    fn judged(name: HeaderName, tags: &str) -> Wanted {
        let mut headers = HeaderMap::new();
        headers.insert(name, tags.parse().unwrap());
        judge(&headers, VERSION.parse().unwrap())
    }

    #[test]
    fn a_value_that_the_client_has_is_not_sent_again() {
        let tag = format!("\"{VERSION}\"");
        for tags in ["*", &tag, &format!("W/{tag}"), &format!("\"x\" , {tag}")] {
            assert_eq!(judged(IF_NONE_MATCH, tags), Wanted::NotModified, "{tags}");
        }
        for tags in ["\"x\"", "", VERSION] {
            assert_eq!(judged(IF_NONE_MATCH, tags), Wanted::Value, "{tags}");
        }
    }

    #[test]
    fn another_value_than_the_client_counts_on_is_not_sent() {
        let tag = format!("\"{VERSION}\"");
        assert_eq!(judged(IF_MATCH, &tag), Wanted::Value);
        assert_eq!(judged(IF_MATCH, "*"), Wanted::Value);
        assert_eq!(judged(IF_MATCH, &format!("W/{tag}")), Wanted::Another);
        assert_eq!(judged(IF_MATCH, "\"x\""), Wanted::Another);
    }
}
