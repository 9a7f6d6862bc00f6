//! How HAProxy finds the address of a host.
//!
//! At its start HAProxy asks the C library. Afterwards it asks only DNS, without `/etc/hosts` and
//! without search domains, and stops using a server whose name DNS does not know. So a name is
//! looked up again only in a form that gives the same address from DNS alone.

use std::net::{IpAddr, ToSocketAddrs};

/// A name that HAProxy keeps looking up.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct DnsName {
    /// With its search domain, if it needs one.
    pub(super) name: String,
    pub(super) is_ipv6: bool,
}

/// [`dns_name`] by the resolver of this machine.
pub(super) fn dns_name_here(host: &str) -> Option<DnsName> {
    let resolv_conf = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    dns_name(host, &resolv_conf, |name| {
        let addresses = (name, 0).to_socket_addrs().into_iter().flatten();
        addresses.map(|address| address.ip()).collect()
    })
}

/// The name under which DNS knows a host. `None` for an IP address, and for a name that only this
/// machine knows. A name that does not resolve at all is expected to appear in DNS.
fn dns_name(
    host: &str,
    resolv_conf: &str,
    look_up: impl Fn(&str) -> Vec<IpAddr>,
) -> Option<DnsName> {
    if host.parse::<IpAddr>().is_ok() {
        return None;
    }
    let addresses = look_up(host);
    let Some(first) = addresses.first() else {
        return Some(DnsName {
            name: host.to_owned(),
            is_ipv6: false,
        });
    };
    if first.is_loopback() {
        return None;
    }
    let host = host.trim_end_matches('.');
    let qualified = search_domains(resolv_conf).map(|domain| format!("{host}.{domain}"));
    let mut names = std::iter::once(host.to_owned()).chain(qualified);
    // A final dot turns off the search domains, and matches no line of /etc/hosts.
    let name = names.find(|name| look_up(&format!("{name}.")).contains(first))?;
    Some(DnsName {
        name,
        is_ipv6: first.is_ipv6(),
    })
}

/// The last `search` or `domain` line counts.
fn search_domains(resolv_conf: &str) -> impl Iterator<Item = &str> {
    let last = resolv_conf.lines().rev().find_map(|line| {
        let mut words = line.split_whitespace();
        matches!(words.next(), Some("search" | "domain")).then_some(words)
    });
    let domains = last.into_iter().flatten();
    let domains = domains.map(|domain| domain.trim_end_matches('.'));
    domains.filter(|domain| !domain.is_empty() && crate::address::is_host(domain))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name_of(host: &str) -> Option<(String, bool)> {
        let look_up = |name: &str| {
            let address = match name {
                "db1" | "db1." => "10.0.0.1",
                "db2" | "db2.b.example." => "fd00::2",
                "db3" | "db4" => "10.0.0.3",
                "db4." => "192.0.2.4",
                "localhost" | "localhost." => "127.0.0.1",
                _ => return Vec::new(),
            };
            vec![address.parse().unwrap()]
        };
        let resolv_conf = "domain old.example\nsearch a.example b.example.\nnameserver ::1\n";
        dns_name(host, resolv_conf, look_up).map(|dns| (dns.name, dns.is_ipv6))
    }

    #[test]
    fn a_name_is_looked_up_again_in_the_form_that_dns_knows() {
        assert_eq!(name_of("db1"), Some(("db1".to_owned(), false)));
        assert_eq!(name_of("db2"), Some(("db2.b.example".to_owned(), true)));
        assert_eq!(name_of("later"), Some(("later".to_owned(), false)));
    }

    #[test]
    fn an_address_or_a_name_of_the_hosts_file_is_not() {
        for host in ["10.0.0.1", "fd00::1", "db3", "db4", "localhost"] {
            assert_eq!(name_of(host), None, "{host}");
        }
    }
}
