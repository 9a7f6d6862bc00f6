//! Hosts and ports, as users write them.

use std::net::IpAddr;
use std::ops::Range;

/// An address as `host:port`. `6379` and `:6379` stand for that port on the loopback address.
pub fn with_host(text: &str) -> String {
    match text.strip_prefix(':').unwrap_or(text).parse::<u16>() {
        Ok(port) => format!("127.0.0.1:{port}"),
        Err(_) => text.to_owned(),
    }
}

/// Where the password is in `scheme://user:password@host`, or in `scheme://password@host`.
pub fn password_of_url(word: &[u8]) -> Option<Range<usize>> {
    let separator = b"://";
    let mut windows = word.windows(separator.len());
    let start = windows.position(|window| window == separator)? + separator.len();
    let end = start + word[start..].iter().rposition(|byte| *byte == b'@')?;
    let colon = word[start..end].iter().position(|byte| *byte == b':');
    Some(colon.map_or(start, |colon| start + colon + 1)..end)
}

/// The host of `host:port`, without brackets.
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// Whether only this machine can reach a host.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Whether a text is an IP address or a DNS name.
pub fn is_host(text: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |label: &str| (1..64).contains(&label.len()) && label.bytes().all(is_letter);
    match text.parse::<IpAddr>() {
        Ok(ip) => !ip.is_unspecified(),
        Err(_) => text.trim_end_matches('.').split('.').all(is_label),
    }
}
