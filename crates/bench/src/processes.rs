//! Whose processor time counts: which processes on this machine are the servers, and what they have
//! used.
//!
//! **The rule.** The servers are the processes that listen on a target's address, and those of
//! their cluster: every process of the same program that listens itself and shares a TCP connection
//! with one of them, and so on. So all nodes count, not only those that are asked; neither other
//! clusters on the same machine do, nor other clients. It holds for any system whose nodes talk to
//! each other by TCP: replicas of Redis are found as well as members of etcd.
//!
//! All of it is read from `/proc`, so servers are only found on Linux. The figure is user + system
//! time as the kernel accounts it, in clock ticks of 10 ms on most machines, so a window should
//! last for seconds. A process that ends in the window counts up to the last look at it (there is
//! one each second), one that is started in it from its start.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use system::{processes, sockets, used};

/// Letters of a command line that a report shows.
const COMMAND_SHOWN_MAX: usize = 120;

/// A TCP socket of this machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Socket {
    local: SocketAddr,
    remote: SocketAddr,
    is_listening: bool,
    /// Identifies the socket among the open files of a process.
    inode: u64,
}

/// A process of this machine.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Process {
    pid: u32,
    /// The program that it runs: a path, or what else is known.
    program: String,
    command: Vec<String>,
    /// Inodes of its sockets.
    inodes: BTreeSet<u64>,
}

/// Why a process counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Why {
    /// It listens on a target's address.
    Listens,
    /// It is connected to one that does.
    Cluster,
    /// It was named.
    Named,
}

/// Which processes count besides those that are found by the rule.
#[derive(Clone, Debug, Default)]
pub struct Named {
    /// Numbers of processes.
    pub pids: Vec<u32>,
    /// Words that command lines begin with, the first without its directory: `mydatastore serve`.
    pub commands: Vec<Vec<String>>,
}

impl Named {
    fn has(&self, process: &Process) -> bool {
        let begins = |words: &Vec<String>| {
            // Some programs show one text instead of their arguments.
            let shown = process.command.join(" ");
            let mut shown = shown.split(' ').map(str::to_owned).collect::<Vec<_>>();
            if let Some(first) = shown.first_mut() {
                *first = first.rsplit('/').next().unwrap_or_default().to_owned();
            }
            shown.starts_with(words)
        };
        self.pids.contains(&process.pid) || self.commands.iter().any(begins)
    }
}

/// The rule: who are the servers.
fn servers(
    targets: &[SocketAddr],
    named: &Named,
    sockets: &[Socket],
    processes: &[Process],
) -> BTreeMap<u32, Why> {
    let owners: BTreeMap<u64, usize> = (0..processes.len())
        .flat_map(|index| {
            processes[index]
                .inodes
                .iter()
                .map(move |&inode| (inode, index))
        })
        .collect();
    let owner_of = |socket: &Socket| owners.get(&socket.inode).copied();
    let own_ips: BTreeSet<IpAddr> = sockets.iter().map(|socket| socket.local.ip()).collect();
    let is_here = |ip: IpAddr| ip.is_loopback() || own_ips.contains(&ip);
    let is_target = |listening: SocketAddr| {
        targets.iter().any(|target| {
            let ip = target.ip().to_canonical();
            let is_own = listening.ip() == ip || (listening.ip().is_unspecified() && is_here(ip));
            listening.port() == target.port() && is_own
        })
    };
    let mut found = BTreeMap::new();
    let mut to_visit = Vec::new();
    for socket in sockets
        .iter()
        .filter(|socket| socket.is_listening && is_target(socket.local))
    {
        if let Some(index) = owner_of(socket)
            && found.insert(processes[index].pid, Why::Listens).is_none()
        {
            to_visit.push(index);
        }
    }
    let listeners: BTreeSet<usize> = sockets
        .iter()
        .filter(|socket| socket.is_listening)
        .filter_map(owner_of)
        .collect();
    let by_ends: BTreeMap<(SocketAddr, SocketAddr), usize> = sockets
        .iter()
        .filter(|socket| !socket.is_listening)
        .filter_map(|socket| Some(((socket.local, socket.remote), owner_of(socket)?)))
        .collect();
    while let Some(index) = to_visit.pop() {
        let mine = by_ends.iter().filter(|(_, owner)| **owner == index);
        for ((local, remote), _) in mine {
            let Some(&other) = by_ends.get(&(*remote, *local)) else {
                continue;
            };
            let is_alike = processes[other].program == processes[index].program;
            if is_alike && listeners.contains(&other) && !found.contains_key(&processes[other].pid)
            {
                found.insert(processes[other].pid, Why::Cluster);
                to_visit.push(other);
            }
        }
    }
    for process in processes.iter().filter(|process| named.has(process)) {
        found.entry(process.pid).or_insert(Why::Named);
    }
    found
}

/// What a process has used since its start.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Used {
    pub(super) user_us: u64,
    pub(super) system_us: u64,
    /// When it was started, clock ticks after the machine was: with its number, the identity of a
    /// process.
    started: u64,
}

impl Used {
    fn since(self, before: Used) -> Used {
        Used {
            user_us: self.user_us.saturating_sub(before.user_us),
            system_us: self.system_us.saturating_sub(before.system_us),
            started: self.started,
        }
    }
}

#[cfg(target_os = "linux")]
mod system {
    use procfs::net::TcpState;
    use procfs::process::FDTarget;

    use super::{Process, Socket, SocketAddr, Used};

    /// All TCP sockets. An IPv4-mapped address is returned as the IPv4 address.
    pub(super) fn sockets() -> Vec<Socket> {
        let canonical = |addr: SocketAddr| SocketAddr::new(addr.ip().to_canonical(), addr.port());
        let tables = [procfs::net::tcp(), procfs::net::tcp6()];
        let entries = tables.into_iter().flatten().flatten();
        let sockets = entries.map(|entry| Socket {
            local: canonical(entry.local_address),
            remote: canonical(entry.remote_address),
            is_listening: entry.state == TcpState::Listen,
            inode: entry.inode,
        });
        sockets.collect()
    }

    /// All other processes that this user may inspect.
    pub(super) fn processes() -> Vec<Process> {
        let all = procfs::process::all_processes().into_iter().flatten();
        let all = all.filter_map(|found| process(&found.ok()?));
        all.filter(|one| one.pid != std::process::id()).collect()
    }

    pub(super) fn process(found: &procfs::process::Process) -> Option<Process> {
        let program = found.exe().ok()?;
        let inodes = found.fd().ok()?.filter_map(|file| match file.ok()?.target {
            FDTarget::Socket(inode) => Some(inode),
            _ => None,
        });
        Some(Process {
            pid: found.pid.try_into().ok()?,
            // A program that was rebuilt still runs from its old file.
            program: program
                .to_string_lossy()
                .trim_end_matches(" (deleted)")
                .to_owned(),
            command: found.cmdline().unwrap_or_default(),
            inodes: inodes.collect(),
        })
    }

    pub(super) fn used(pid: u32) -> Option<Used> {
        let found = procfs::process::Process::new(pid.try_into().ok()?);
        let stat = found.ok()?.stat().ok()?;
        let us = |ticks: u64| ticks.saturating_mul(1_000_000) / procfs::ticks_per_second();
        Some(Used {
            user_us: us(stat.utime),
            system_us: us(stat.stime),
            started: stat.starttime,
        })
    }
}

/// Without `/proc` no server is found, and the report says that the figure is unavailable.
#[cfg(not(target_os = "linux"))]
mod system {
    pub(super) fn sockets() -> Vec<super::Socket> {
        Vec::new()
    }

    pub(super) fn processes() -> Vec<super::Process> {
        Vec::new()
    }

    pub(super) fn used(_pid: u32) -> Option<super::Used> {
        None
    }
}

/// What this process itself has used.
pub(super) fn own_us() -> u64 {
    // SAFETY: zeroes are a valid `rusage`, which the call fills.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_SELF, &raw mut usage);
        usage
    };
    let us = |time: libc::timeval| time.tv_sec as u64 * 1_000_000 + time.tv_usec as u64;
    us(usage.ru_utime) + us(usage.ru_stime)
}

/// A server that is watched.
#[derive(Clone, Debug)]
pub(super) struct Watched {
    pub(super) pid: u32,
    pub(super) command: String,
    pub(super) why: Why,
    first: Used,
    last: Used,
    /// It ended while it was watched.
    pub(super) ended: bool,
}

impl Watched {
    /// What it has used while it was watched.
    pub(super) fn used(&self) -> Used {
        self.last.since(self.first)
    }
}

/// Watches the servers.
#[derive(Debug)]
pub(super) struct Watch {
    targets: Vec<SocketAddr>,
    named: Named,
    watched: Vec<Watched>,
}

impl Watch {
    /// Finds them, and begins to count.
    pub(super) fn begin(targets: Vec<SocketAddr>, named: Named) -> Watch {
        let mut watch = Watch {
            targets,
            named,
            watched: Vec::new(),
        };
        watch.find(|used| used);
        watch
    }

    fn find(&mut self, first: impl Fn(Used) -> Used) {
        let sockets = sockets();
        let processes = processes();
        for (pid, why) in servers(&self.targets, &self.named, &sockets, &processes) {
            let Some(now) = used(pid) else {
                continue;
            };
            let is_known = |known: &Watched| known.pid == pid && known.last.started == now.started;
            if self.watched.iter().any(is_known) {
                continue;
            }
            let command = processes.iter().find(|process| process.pid == pid);
            let command = command
                .map(|process| process.command.join(" "))
                .unwrap_or_default();
            self.watched.push(Watched {
                pid,
                command: command.chars().take(COMMAND_SHOWN_MAX).collect(),
                why,
                first: first(now),
                last: now,
                ended: false,
            });
        }
    }

    /// Looks at them.
    pub(super) fn look(&mut self) {
        for watched in &mut self.watched {
            match used(watched.pid) {
                Some(now) if now.started == watched.last.started => watched.last = now,
                _ => watched.ended = true,
            }
        }
    }

    /// What was used so far does not count.
    pub(super) fn restart(&mut self) {
        self.look();
        for watched in &mut self.watched {
            watched.first = watched.last;
        }
    }

    /// The last look, and one for those that were started meanwhile.
    pub(super) fn end(mut self) -> Vec<Watched> {
        self.look();
        let known_latest = self
            .watched
            .iter()
            .map(|watched| watched.first.started)
            .max();
        // One that was there before and was not found counts from now on, that is with nothing.
        self.find(
            |now| match known_latest.is_some_and(|latest| now.started > latest) {
                true => Used {
                    started: now.started,
                    ..Used::default()
                },
                false => now,
            },
        );
        self.watched
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(pid: u32, program: &str, inodes: &[u64]) -> Process {
        Process {
            pid,
            program: format!("/bin/{program}"),
            command: vec![format!("/bin/{program}"), "serve".to_owned()],
            inodes: inodes.iter().copied().collect(),
        }
    }

    fn socket(local: &str, remote: &str, inode: u64) -> Socket {
        Socket {
            local: local.parse().unwrap(),
            remote: remote.parse().unwrap(),
            is_listening: remote == "0.0.0.0:0",
            inode,
        }
    }

    /// Processes 1, 2, 3 are a cluster, 2 being connected to both others; 4 is one of another
    /// cluster; 5 is a client, 6 a client that listens.
    fn machine() -> (Vec<Socket>, Vec<Process>) {
        let nobody = "0.0.0.0:0";
        let sockets = vec![
            socket("127.0.0.1:7101", nobody, 10),
            socket("0.0.0.0:7102", nobody, 20),
            socket("127.0.0.1:7103", nobody, 30),
            socket("127.0.0.1:7201", nobody, 40),
            socket("127.0.0.1:9000", nobody, 60),
            socket("127.0.0.1:7101", "127.0.0.1:5002", 11),
            socket("127.0.0.1:5002", "127.0.0.1:7101", 21),
            socket("127.0.0.1:7103", "127.0.0.1:5003", 31),
            socket("127.0.0.1:5003", "127.0.0.1:7103", 22),
            socket("127.0.0.1:7101", "127.0.0.1:5005", 12),
            socket("127.0.0.1:5005", "127.0.0.1:7101", 51),
            socket("127.0.0.1:7101", "127.0.0.1:5006", 13),
            socket("127.0.0.1:5006", "127.0.0.1:7101", 61),
        ];
        let processes = vec![
            process(1, "db", &[10, 11, 12, 13]),
            process(2, "db", &[20, 21, 22]),
            process(3, "db", &[30, 31]),
            process(4, "db", &[40]),
            process(5, "db", &[51]),
            process(6, "other", &[60, 61]),
        ];
        (sockets, processes)
    }

    #[test]
    fn a_cluster_is_found_by_its_connections() {
        let (sockets, processes) = machine();
        let found = |target: &str, named: &Named| {
            servers(&[target.parse().unwrap()], named, &sockets, &processes)
        };
        let expected = BTreeMap::from([(1, Why::Listens), (2, Why::Cluster), (3, Why::Cluster)]);
        assert_eq!(found("127.0.0.1:7101", &Named::default()), expected);
        let by_two = found("127.0.0.1:7102", &Named::default());
        assert_eq!(by_two.len(), 3, "it listens everywhere");
        assert_eq!(by_two[&2], Why::Listens);
        assert!(
            found("10.0.0.1:7102", &Named::default()).is_empty(),
            "another machine"
        );
        assert!(found("127.0.0.1:1", &Named::default()).is_empty());
        let named = Named {
            pids: vec![6],
            commands: vec![vec!["db".to_owned(), "serve".to_owned()]],
        };
        let all = found("127.0.0.1:7201", &named);
        assert_eq!(all.len(), 6);
        assert_eq!((all[&4], all[&6]), (Why::Listens, Why::Named));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_socket_is_found_with_its_owner() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let client = std::net::TcpStream::connect(addr).unwrap();
        let sockets = sockets();
        let outgoing =
            |one: &&Socket| one.local == client.local_addr().unwrap() && one.remote == addr;
        assert!(!sockets.iter().find(outgoing).unwrap().is_listening);
        let own = system::process(&procfs::process::Process::myself().unwrap()).unwrap();
        assert_eq!(
            servers(&[addr], &Named::default(), &sockets, &[own]),
            BTreeMap::from([(std::process::id(), Why::Listens)])
        );
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_listening_process_is_watched() {
        let own = used(std::process::id()).unwrap();
        assert!(own.started > 0);
        assert!(own_us() > 0);
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        // This process never counts itself.
        let watch = Watch::begin(vec![listener.local_addr().unwrap()], Named::default());
        assert!(watch.end().is_empty());
        let one = Named {
            pids: vec![1],
            ..Named::default()
        };
        let _ = Watch::begin(Vec::new(), one).end();
    }
}
