//! The RDB file and the AOF of a Redis configuration: where they are, and who has written them.
//!
//! [`save`] writes the RDB file, and `start` loads either into a node without data.

mod aof_link;
pub(crate) mod known;
pub(crate) mod records;
pub(crate) mod save;

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use mds_disk::atomic_file;
use xxhash_rust::xxh3::xxh3_64;

use self::known::{Author, Fingerprint, Present, Process};

const USUAL_RDB: &str = "dump.rdb";

/// A fingerprint covers so many bytes at each end of an RDB file.
const FINGERPRINT_BYTES: u64 = 4096;

/// The replication ID is within so many bytes at the start of an RDB file.
const HEAD_BYTES: u64 = 256;

/// This file lies beside Redis' files once a node has newer data than they have.
const SUPERSEDED_FILE: &str = "superseded-by-mydatastore";

/// The settings of Redis that concern its files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RedisFiles {
    pub(crate) dir: PathBuf,
    pub(crate) dbfilename: String,
    pub(crate) appenddirname: String,
    pub(crate) appendfilename: String,
    /// `None` if it was not given.
    pub(crate) appendonly: Option<bool>,
    /// `aof-load-truncated`.
    pub(crate) loads_truncated_aof: bool,
    /// `cluster-enabled`.
    pub(crate) is_shard: bool,
    /// Whether `--port` has moved this node, and a server has the port of its redis.conf.
    pub(crate) is_port_taken: bool,
    /// Whether this node takes the port of its redis.conf, which that Redis would need.
    pub(crate) takes_port: bool,
    /// The `dir` of a redis.conf, if `--dir` has replaced it.
    pub(crate) overruled_dir: Option<PathBuf>,
    /// The longest time of `save`, if that has any.
    pub(crate) save_every: Option<Duration>,
}

/// The file that Redis would load.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Found {
    pub(crate) path: PathBuf,
    pub(crate) doubt: Option<Doubt>,
}

/// Why a file may not have the current data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Doubt {
    /// Its Redis still runs.
    InUse,
    /// A Redis runs in its directory, which several may share.
    MayBeInUse,

    /// The directory cannot be read, for this reason.
    Unreadable(String),
    /// A node has written it.
    Export,
    /// A node has had newer data.
    Superseded,
    /// This AOF is newer, although `appendonly` is not on.
    NewerAof(PathBuf),
    /// It is one shard of a Redis Cluster.
    Shard,
}

impl RedisFiles {
    /// Redis' default names, without save points.
    pub(crate) fn in_dir(dir: PathBuf) -> RedisFiles {
        RedisFiles {
            dir,
            dbfilename: USUAL_RDB.to_owned(),
            appenddirname: "appendonlydir".to_owned(),
            appendfilename: "appendonly.aof".to_owned(),
            appendonly: None,
            loads_truncated_aof: true,
            is_shard: false,
            is_port_taken: false,
            takes_port: false,
            overruled_dir: None,
            save_every: None,
        }
    }

    pub(crate) fn rdb(&self) -> PathBuf {
        self.dir.join(&self.dbfilename)
    }

    /// The list of the files of the AOF, since Redis 7.
    fn manifest(&self) -> PathBuf {
        let name = format!("{}.manifest", self.appendfilename);
        self.dir.join(&self.appenddirname).join(name)
    }

    /// The AOF before Redis 7.
    fn single_aof(&self) -> PathBuf {
        self.dir.join(&self.appendfilename)
    }

    /// The directory of the AOF, or else its single file.
    fn whole_aof(&self) -> PathBuf {
        let dir = self.dir.join(&self.appenddirname);
        if dir.exists() { dir } else { self.single_aof() }
    }

    /// The manifest of Redis 7, followed by the files that it names. Others may lie beside them.
    fn files_of_manifest(&self) -> io::Result<Vec<PathBuf>> {
        let manifest = self.manifest();
        // The load says what is wrong with a manifest.
        let names = mds_transfer::aof::files_of_manifest(&fs::read(&manifest)?).unwrap_or_default();
        let mut files = vec![manifest.clone()];
        files.extend(names.iter().map(|name| manifest.with_file_name(name)));
        Ok(files)
    }

    /// The manifest of Redis 7 with its files, or else the single file of earlier versions.
    fn aof_files(&self) -> io::Result<Vec<PathBuf>> {
        if self.manifest().try_exists()? {
            return self.files_of_manifest();
        }
        let single = self.single_aof();
        Ok(Vec::from_iter(single.try_exists()?.then_some(single)))
    }

    /// The first of those files, with the time of the AOF's last change. An AOF that a node has
    /// saved counts only without the RDB file, as in a copy of the AOF alone.
    fn aof(&self) -> io::Result<Option<(PathBuf, SystemTime)>> {
        if self.is_aof_a_link() && self.rdb().exists() {
            return Ok(None);
        }
        let files = self.aof_files()?;
        let mut latest = None;
        for file in &files {
            latest = latest.max(modified(file)?);
        }
        Ok(files.into_iter().next().zip(latest))
    }

    /// Whether the directory has an RDB file or an AOF.
    pub(crate) fn exist(&self) -> bool {
        self.rdb().exists() || matches!(self.aof(), Ok(Some(_)))
    }

    /// Whether their Redis still runs.
    pub(crate) fn are_in_use(&self) -> bool {
        self.server().is_some()
    }

    /// The Redis that has begun to use the directory last. Where no Redis is visible, as in a
    /// container, the port of its configuration decides.
    fn server(&self) -> Option<Process> {
        let dir = fs::metadata(&self.dir).ok()?;
        let servers = redis_servers();
        if servers.is_empty() {
            return self.is_port_taken.then(Process::default);
        }
        let using = servers.into_iter().filter(|(_, server)| match *server {
            Server::InDir { device, inode } => (device, inode) == (dir.dev(), dir.ino()),
            Server::OfUser(user) => user == dir.uid(),
        });
        using.map(|(process, _)| process).max()
    }

    /// Servers that share a directory have RDB files with different names.
    fn may_share_dir(&self) -> bool {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).any(|path| {
            path.extension().is_some_and(|extension| extension == "rdb")
                && !path.ends_with(USUAL_RDB)
        })
    }

    /// A file that cannot be read counts as one with other content.
    pub(crate) fn present(&self) -> Present {
        let unreadable = |_| Some(Fingerprint("unreadable".to_owned()));
        let rdb = self.rdb_fingerprint();
        let aof = match self.aof_fingerprint() {
            // The whole directory is unreadable, and may have no AOF.
            Err(_) if rdb.is_err() => None,
            aof => aof.unwrap_or_else(unreadable),
        };
        let head = head_of(&self.rdb()).unwrap_or_default();
        Present {
            rdb: rdb.unwrap_or_else(unreadable),
            author: author_of(&head),
            head: String::from_utf8_lossy(&head).into_owned(),
            aof,
            server: self.server(),
        }
    }

    fn rdb_fingerprint(&self) -> io::Result<Option<Fingerprint>> {
        if modified(&self.rdb())?.is_none() {
            return Ok(None);
        }
        fingerprint_of(&File::open(self.rdb())?).map(Some)
    }

    fn aof_fingerprint(&self) -> io::Result<Option<Fingerprint>> {
        let files = self.aof_files()?;
        let mut bytes = 0;
        for file in files.iter().filter(|file| file.exists()) {
            bytes += fs::metadata(file)?.len();
        }
        let is_of_redis = !files.is_empty() && !self.is_aof_a_link();
        Ok(is_of_redis.then(|| Fingerprint(format!("aof {bytes}"))))
    }

    /// The file of a stopped Redis that only `--dir` keeps a node from finding.
    pub(crate) fn find_overruled(&self) -> Option<PathBuf> {
        let overruled = RedisFiles {
            dir: self.overruled_dir.clone().filter(|_| !self.exist())?,
            ..self.clone()
        };
        let found = overruled.find()?;
        (found.doubt != Some(Doubt::InUse)).then_some(found.path)
    }

    /// The file to load, if there may be one.
    pub(crate) fn find(&self) -> Option<Found> {
        let mut found = self.find_readable().unwrap_or_else(|error| {
            Some(Found {
                path: self.rdb(),
                doubt: Some(Doubt::Unreadable(error.to_string())),
            })
        })?;
        if self.are_in_use() {
            let may_be_another = self.takes_port || self.may_share_dir() && !self.is_port_taken;
            found.doubt = Some(if may_be_another {
                Doubt::MayBeInUse
            } else {
                Doubt::InUse
            });
        }
        Some(found)
    }

    fn find_readable(&self) -> io::Result<Option<Found>> {
        let rdb_time = modified(&self.rdb())?;
        let (path, newer_aof) = match (self.aof()?, rdb_time, self.appendonly) {
            (None, None, _) => return Ok(None),
            // A node has saved since it has loaded the AOF.
            (Some((_, aof_time)), Some(time), _) if time > aof_time && is_export(&self.rdb())? => {
                (self.rdb(), None)
            }

            (Some((aof, _)), _, Some(true)) | (Some((aof, _)), None, None) => (aof, None),
            (Some((aof, _)), None, Some(false)) => (aof.clone(), Some(aof)),
            (aof, Some(_), _) => {
                let newer = aof.filter(|(_, time)| Some(*time) > rdb_time);
                (self.rdb(), newer.map(|(aof, _)| aof))
            }
        };
        let doubt = if rdb_time.is_some() && is_export(&self.rdb())? {
            Some(Doubt::Export)
        } else if self.dir.join(SUPERSEDED_FILE).exists() {
            Some(Doubt::Superseded)
        } else if self.is_shard {
            Some(Doubt::Shard)
        } else {
            newer_aof.map(Doubt::NewerAof)
        };
        Ok(Some(Found { path, doubt }))
    }

    /// Records that the node in `data_dir` has newer data than these files, if there are any.
    fn supersede(&self, data_dir: &Path) -> io::Result<()> {
        let marker = self.dir.join(SUPERSEDED_FILE);
        if self.dir == data_dir || !self.exist() || marker.exists() {
            return Ok(());
        }
        let text = format!(
            "The MyDataStore node in {} has newer data than the files of Redis here.\n\
             While this file exists, an empty node loads them only with --redis-files load.\n",
            std::path::absolute(data_dir)?.display()
        );
        atomic_file::write(&marker, "new", &[text])
    }
}

/// `None` if there is no such file.
fn modified(path: &Path) -> io::Result<Option<SystemTime>> {
    match fs::metadata(path) {
        Ok(metadata) => metadata.modified().map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_export(path: &Path) -> io::Result<bool> {
    mds_transfer::rdb::is_export(File::open(path)?)
}

fn head_of(rdb: &Path) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    File::open(rdb)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok(head)
}

fn author_of(head: &[u8]) -> Author {
    if matches!(mds_transfer::rdb::is_export(head), Ok(true)) {
        Author::Export
    } else if mds_transfer::feed::names_link(head) {
        Author::Replica
    } else {
        Author::Master
    }
}

/// An RDB file has its time at the start, and its checksum at the end.
fn fingerprint_of(rdb: &File) -> io::Result<Fingerprint> {
    let length = rdb.metadata()?.len();
    let count = length.min(FINGERPRINT_BYTES);
    let mut ends = vec![0; 2 * count as usize];
    let (start, end) = ends.split_at_mut(count as usize);
    rdb.read_exact_at(start, 0)?;
    rdb.read_exact_at(end, length - count)?;
    Ok(Fingerprint(format!("rdb {length} {:016x}", xxh3_64(&ends))))
}

/// A running Redis or Valkey, which has made `dir` its working directory.
#[cfg_attr(not(target_os = "linux"), expect(dead_code))]
enum Server {
    /// In a container the directory has another path.
    InDir { device: u64, inode: u64 },
    /// The working directory of another user's process cannot be read.
    OfUser(u32),
}

/// Without the processes that they fork to save.
#[cfg(target_os = "linux")]
fn redis_servers() -> Vec<(Process, Server)> {
    let is_redis = |name: &str| matches!(name, "redis-server" | "valkey-server");
    let processes = procfs::process::all_processes().into_iter().flatten();
    let all = Vec::from_iter(processes.flatten().filter_map(|process| {
        let stat = process.stat().ok()?;
        (is_redis(&stat.comm) && stat.state != 'Z').then_some((process, stat))
    }));
    let is_redis_id = |id| all.iter().any(|(process, _)| process.pid == id);
    let servers = all.iter().filter(|(_, stat)| !is_redis_id(stat.ppid));
    let described = servers.filter_map(|(process, stat)| {
        let server = match fs::metadata(format!("/proc/{}/cwd", process.pid)) {
            Ok(dir) => Server::InDir {
                device: dir.dev(),
                inode: dir.ino(),
            },
            Err(_) => Server::OfUser(process.status().ok()?.euid),
        };
        let process = Process {
            start_ticks: stat.starttime,
            id: process.pid,
        };
        Some((process, server))
    });
    described.collect()
}

/// A hidden process counts as running.
#[cfg(target_os = "linux")]
fn has_ended(process: Process) -> bool {
    let stat = procfs::process::Process::new(process.id).and_then(|found| found.stat());
    process != Process::default()
        && !stat.is_ok_and(|stat| stat.starttime == process.start_ticks && stat.state != 'Z')
}

#[cfg(not(target_os = "linux"))]
fn has_ended(_: Process) -> bool {
    false
}

#[cfg(not(target_os = "linux"))]
fn redis_servers() -> Vec<(Process, Server)> {
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";

    /// What is found among these files, of which each is newer than the one before it.
    fn found(names: &[&str], appendonly: Option<bool>) -> Option<(String, bool)> {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("appendonlydir")).unwrap();
        for (seconds, name) in (1..).zip(names) {
            let mut file = File::create(dir.path().join(name)).unwrap();
            io::Write::write_all(&mut file, b"file appendonly.aof.1.incr.aof seq 1 type i\n")
                .unwrap();
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
            file.set_modified(time).unwrap();
        }
        let files = RedisFiles {
            appendonly,
            ..RedisFiles::in_dir(dir.path().to_owned())
        };
        let found = files.find()?;
        let name = found.path.strip_prefix(dir.path()).unwrap();
        Some((name.display().to_string(), found.doubt.is_some()))
    }

    #[test]
    fn the_file_is_that_of_redis_unless_another_may_be_newer() {
        let sure = |name: &str| Some((name.to_owned(), false));
        let doubted = |name: &str| Some((name.to_owned(), true));
        let increments = "appendonlydir/appendonly.aof.1.incr.aof";
        for (names, appendonly, expected) in [
            (&["notes.txt"][..], Some(true), None),
            (&["dump.rdb"], None, sure("dump.rdb")),
            (&["dump.rdb"], Some(true), sure("dump.rdb")),
            (&["appendonly.aof"], Some(true), sure("appendonly.aof")),
            (&[MANIFEST], None, sure(MANIFEST)),
            (&[MANIFEST], Some(false), doubted(MANIFEST)),
            (&[MANIFEST, "dump.rdb"], Some(true), sure(MANIFEST)),
            (&[MANIFEST, "dump.rdb"], None, sure("dump.rdb")),
            (
                &[MANIFEST, "dump.rdb", increments],
                None,
                doubted("dump.rdb"),
            ),
            (&["dump.rdb", SUPERSEDED_FILE], None, doubted("dump.rdb")),
        ] {
            assert_eq!(
                found(names, appendonly),
                expected,
                "{names:?} {appendonly:?}"
            );
        }
    }
}
