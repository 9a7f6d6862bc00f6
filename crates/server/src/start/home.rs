//! The files that `start` keeps in a data directory, so that a restart needs no token and no
//! `--join`.
//!
//! **Invariants**
//!
//! 1. The token is durable before the node first uses the network, and only its owner can read it.
//! 2. A node that was told to join has that on disk before its token. It never creates a cluster
//!    alone.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mds_cluster::membership::{Introduction, Probation, Rival};
use mds_disk::datadir::{DataDir, DirLock};
use mds_disk::{RealDisk, datadir, directories};
use mds_runtime::random_bytes;
use mds_tls::Token;
use mds_types::{ClusterId, IncarnationId, NodeId};
use serde::{Deserialize, Serialize};

use crate::data_file::{contents, failed, replace};

/// The join tokens, one per line.
pub(super) const TOKEN_FILE: &str = "token";

/// The [`Membership`], as JSON.
const MEMBERSHIP_FILE: &str = "membership.json";

/// The [`Probation`]: empty, or the word `called`. Absent when it is over.
const PROBATION_FILE: &str = "probation";

/// A sentence about the last [`Rival`]. Absent once all listed hosts were found to be none.
const RIVAL_FILE: &str = "rival";

/// Empty. Present while the node was last seen to be the only one on its ring.
const WHOLE_RING_FILE: &str = "whole-ring";

/// The data directory inside a directory that has other files.
const SUBDIRECTORY: &str = "mydatastore-data";

/// What a node with peers remembers about its place in the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Membership {
    /// The peer addresses that it has joined through. Empty on the first node.
    pub(super) joined: Vec<String>,
    /// Its last `--advertise`.
    pub(super) advertise: Option<String>,
    /// The IP address by which the other nodes know it.
    pub(super) ip: Option<IpAddr>,
}

/// What a data directory contains.
#[derive(Clone, Debug, Default)]
pub(super) struct Stored {
    /// None if the directory is empty.
    pub(super) node: Option<NodeId>,
    pub(super) cluster: ClusterId,
    pub(super) tokens: Vec<Token>,
    /// None if the node has never had peers.
    pub(super) membership: Option<Membership>,
    /// Whether it has met a [`Rival`].
    pub(super) has_met_rival: bool,
    /// If it was the only node on its ring, the clusters that its own has taken the place of.
    pub(super) whole_ring: Option<Vec<ClusterId>>,
}

impl Stored {
    /// Whether no other node has a say in what this one serves.
    pub(super) fn is_cluster_by_itself(&self) -> bool {
        self.membership.is_none() || self.whole_ring.is_some()
    }

    pub(super) fn has_cluster(&self) -> bool {
        !self.cluster.is_none()
    }
}

/// The stored probation.
pub(super) fn probation(dir: &Path) -> Result<Probation, String> {
    Ok(match contents(dir, PROBATION_FILE)?.as_deref() {
        Some([]) => Probation::Running,
        Some(_) => Probation::Called,
        None => Probation::Over,
    })
}

pub(super) fn store_probation(dir: &Path, probation: Probation) -> Result<(), String> {
    match probation {
        Probation::Running => replace(dir, PROBATION_FILE, b""),
        Probation::Called => replace(dir, PROBATION_FILE, b"called\n"),
        Probation::Over => remove(dir, PROBATION_FILE),
    }
}

/// Records that another host has, or had, a separate database.
pub(super) fn note_rival(dir: &Path, rival: &Rival) -> Result<(), String> {
    replace(dir, RIVAL_FILE, format!("{rival}\n").as_bytes())
}

pub(super) fn forget_rival(dir: &Path) -> Result<(), String> {
    remove(dir, RIVAL_FILE)
}

/// Records whether the node is the only one on its ring.
pub(super) fn note_whole_ring(dir: &Path, me: &Introduction) -> Result<(), String> {
    if me.is_whole_ring {
        let json = serde_json::to_vec(&me.former_clusters);
        let json = json.map_err(|error| failed(dir, WHOLE_RING_FILE, error))?;
        replace(dir, WHOLE_RING_FILE, &json)
    } else if contents(dir, WHOLE_RING_FILE)?.is_some() {
        remove(dir, WHOLE_RING_FILE)
    } else {
        Ok(())
    }
}

fn remove(dir: &Path, name: &str) -> Result<(), String> {
    fs::remove_file(dir.join(name)).map_err(|error| failed(dir, name, error))
}

/// The data directory for `dir`. Redis' directory often has other files, such as dump.rdb, and a
/// node needs one of its own.
pub(super) fn data_dir_in(dir: &Path) -> PathBuf {
    let names = fs::read_dir(dir).into_iter().flatten().flatten();
    let names: Vec<_> = names.map(|entry| entry.file_name()).collect();
    let has = |name: &str| names.iter().any(|found| found == name);
    let is_a_nodes = has(datadir::IDENTITY) || has(datadir::LOCK) || has(datadir::RAFT_DIR);
    let is_empty = names.iter().all(|name| name == "lost+found");
    match is_a_nodes || is_empty {
        true => dir.to_owned(),
        false => dir.join(SUBDIRECTORY),
    }
}

/// Whether [`data_dir_in`] has put a node's directory inside this one.
pub(super) fn has_subdirectory(dir: &Path) -> bool {
    dir.join(SUBDIRECTORY).is_dir()
}

/// Reads a data directory, which need not exist.
pub(super) fn read(dir: &Path, engine: &str) -> Result<Stored, String> {
    if !datadir::is_inhabited(dir) {
        return Ok(Stored::default());
    }
    let (_lock, opened) = open(dir, engine)?;
    let membership = contents(dir, MEMBERSHIP_FILE)?.map(|bytes| serde_json::from_slice(&bytes));
    Ok(Stored {
        node: Some(opened.identity().node_id()),
        cluster: opened.identity().cluster,
        tokens: tokens(dir)?,
        whole_ring: contents(dir, WHOLE_RING_FILE)?
            .map(|bytes| serde_json::from_slice(&bytes).unwrap_or_default()),
        has_met_rival: contents(dir, RIVAL_FILE)?.is_some(),
        membership: membership
            .transpose()
            .map_err(|error| failed(dir, MEMBERSHIP_FILE, error))?,
    })
}

/// The tokens in a data directory; empty if it has no token file.
pub(super) fn tokens(dir: &Path) -> Result<Vec<Token>, String> {
    let tokens = contents(dir, TOKEN_FILE)?.map_or(Ok(Vec::new()), |file| Token::all_in(&file));
    tokens.map_err(|error| failed(dir, TOKEN_FILE, error))
}

/// Creates the data directory if necessary, and stores the tokens in it.
pub(super) fn store(
    dir: &Path,
    engine: &str,
    tokens: &[Token],
    membership: Option<&Membership>,
) -> Result<(), String> {
    // Only the owner may read a new directory. If it cannot be created, `open` says why.
    if let Some(parent) = dir.parent() {
        let _ = directories::create(parent, directories::USUAL);
    }
    let _ = directories::create(dir, directories::PRIVATE);
    let _opened = open(dir, engine)?;
    if let Some(membership) = membership {
        store_membership(dir, membership)?;
    }
    let lines: String = tokens.iter().map(|it| it.reveal() + "\n").collect();
    replace(dir, TOKEN_FILE, lines.as_bytes())
}

/// The caller must hold the directory's lock.
pub(super) fn store_membership(dir: &Path, membership: &Membership) -> Result<(), String> {
    let json = serde_json::to_vec(membership);
    let json = json.map_err(|error| failed(dir, MEMBERSHIP_FILE, error))?;
    replace(dir, MEMBERSHIP_FILE, &json)
}

/// Locks the directory and gives it an identity, which must precede all other files.
fn open(dir: &Path, engine: &str) -> Result<(DirLock, DataDir), String> {
    let lock = DirLock::acquire(dir).map_err(|error| error.to_string())?;
    let random = random_bytes().map_err(|error| error.to_string())?;
    let disk = Arc::new(RealDisk::new(dir.to_owned()));
    let opened = DataDir::open_or_create(disk, engine, IncarnationId(u128::from_le_bytes(random)));
    let at = dir.display();
    let opened = opened.map_err(|error| format!("cannot use the data directory {at}: {error}"))?;
    Ok((lock, opened))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_token_is_private_and_stays_apart_from_the_files_of_redis() {
        let redis = tempfile::tempdir().unwrap();
        assert_eq!(data_dir_in(redis.path()), redis.path());
        fs::write(redis.path().join("dump.rdb"), "").unwrap();
        let dir = data_dir_in(redis.path());
        assert_eq!(dir, redis.path().join("mydatastore-data"));
        let (tokens, membership) = ([Token::new([1; 32])], Membership::default());
        store(&dir, "fjall", &tokens, Some(&membership)).unwrap();
        fs::remove_file(redis.path().join("dump.rdb")).unwrap();
        assert_eq!(data_dir_in(redis.path()), dir);
        assert_eq!(data_dir_in(&dir), dir);
        let stored = read(&dir, "fjall").unwrap();
        assert_eq!(stored.tokens, tokens);
        assert_eq!(stored.membership, Some(membership));
        let file = fs::metadata(dir.join(TOKEN_FILE)).unwrap();
        assert_eq!(file.permissions().mode() & 0o777, 0o600);
        let mode = fs::metadata(&dir).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
    }
}
