//! The IP addresses of this machine.

use std::ffi::CStr;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use procfs_core::FromRead;
use procfs_core::net::{RouteEntries, RouteEntry};

/// Prefixes of the interfaces that lead to this machine's containers and virtual machines.
const LOCAL_BRIDGES: [&str; 5] = ["docker", "br-", "virbr", "cni", "podman"];

/// The addresses of the interfaces that are up. The one that other machines most probably reach
/// comes first, and loopback addresses come last.
pub(crate) fn addresses() -> Vec<IpAddr> {
    let routes = RouteEntries::from_file("/proc/net/route");
    ranked(listed(), &routes.map(|routes| routes.0).unwrap_or_default())
}

fn ranked(mut found: Vec<(String, IpAddr)>, routes: &[RouteEntry]) -> Vec<IpAddr> {
    let default_route = routes.iter().find(|route| route.mask.is_unspecified());
    let default_route = default_route.map(|route| route.iface.as_str());
    found.retain(|(_, ip)| !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local()));
    found.sort_by_key(|(name, ip)| {
        let is_default = Some(name.as_str()) == default_route;
        let is_bridge = LOCAL_BRIDGES.iter().any(|bridge| name.starts_with(bridge));
        (ip.is_loopback(), !is_default, is_bridge, ip.is_ipv6())
    });
    found.into_iter().map(|(_, ip)| ip).collect()
}

/// Each address with the name of its interface. Empty if the system does not list them.
fn listed() -> Vec<(String, IpAddr)> {
    let mut found = Vec::new();
    let mut first = std::ptr::null_mut();
    // SAFETY: getifaddrs returns a linked list that is valid until freeifaddrs. Each entry has a
    // name, and its address is null or of the type that its family says.
    unsafe {
        if libc::getifaddrs(&raw mut first) != 0 {
            return found;
        }
        let mut next = first;
        while let Some(entry) = next.as_ref() {
            next = entry.ifa_next;
            if entry.ifa_addr.is_null() || entry.ifa_flags & libc::IFF_UP as u32 == 0 {
                continue;
            }
            let ip: IpAddr = match i32::from((*entry.ifa_addr).sa_family) {
                libc::AF_INET => {
                    let address = entry.ifa_addr.cast::<libc::sockaddr_in>().read_unaligned();
                    Ipv4Addr::from(u32::from_be(address.sin_addr.s_addr)).into()
                }
                libc::AF_INET6 => {
                    let address = entry.ifa_addr.cast::<libc::sockaddr_in6>().read_unaligned();
                    Ipv6Addr::from(address.sin6_addr.s6_addr).into()
                }
                _ => continue,
            };
            let name = CStr::from_ptr(entry.ifa_name).to_string_lossy();
            found.push((name.into_owned(), ip));
        }
        libc::freeifaddrs(first);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interface_of_the_default_route_comes_first() {
        let found = [
            ("lo", "127.0.0.1"),
            ("docker0", "172.17.0.1"),
            ("eth0", "192.0.2.1"),
            ("eth1", "fe80::1"),
            ("eth1", "2001:db8::1"),
            ("eth1", "198.51.100.1"),
        ];
        let found = found.map(|(name, ip)| (name.to_owned(), ip.parse().unwrap()));
        let first = |routes: &str| {
            let routes = RouteEntries::from_read(routes.as_bytes()).unwrap();
            ranked(found.to_vec(), &routes.0)[0].to_string()
        };
        let routes = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
            eth0 000200C0 00000000 0001 0 0 0 00FFFFFF 0 0 0\n\
            eth1 00000000 FE6433C6 0003 0 0 0 00000000 0 0 0";
        assert_eq!(first(routes), "198.51.100.1");
        assert_eq!(first(""), "192.0.2.1");
        assert!(addresses().contains(&Ipv4Addr::LOCALHOST.into()));
    }
}
