//! Where a directory is in use: so that a copy of it, started elsewhere, is not taken for it.
//!
//! Copies of running directories are what backups are made of. Such a copy has all that a cluster
//! could ask its original for, and only one of the two may go on. Who is not where the directory
//! was last in use therefore needs a reason to be the one, and asks nobody: its original may be
//! running, paused, starting or cut off. When the node of a directory may start:
//!
//! - It was closed in order. It may start anywhere: it holds all that its node ever promised.
//! - It was not, and is started at the same addresses. Who was there before is gone, or the
//!   addresses would be taken.
//! - It was not, but is the very same one, and the system has run on. It is locked by whoever uses
//!   it, wherever that one listens.
//! - It was not, but is the very same one, in a volume whose nodes change their addresses
//!   ([`Place::roams`]). Whoever shares the volume shares its locks.
//! - Anything else: only where an administrator says that it has moved ([`Place::moved_from`]).
//!
//! **Invariants**
//!
//! 1. Where a directory is in use is durable before its node says a word to others, and noted only
//!    by whoever holds its lock and its addresses.
//! 2. That it was closed is the last thing that is written into it.
//!
//! What it does not do: tell an old copy from its original once it was let in. The cluster does, by
//! the numbers of the starts ([`note_start`](super::note_start)).

use bytes::{Buf, BufMut};

use super::{DataDir, DataDirError};
use crate::Disk;
use crate::cell::DurableCell;

/// Where the directory is in use, or was last. A cell.
pub const PLACE: &str = "place";

const FORMAT_1: u8 = 1;

/// A directory as the system that runs tells it from all others. Of a copy at least one of the
/// numbers differs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SystemFile {
    /// Drawn when the system was booted.
    pub system: u128,
    /// The file system's device.
    pub device: u64,
    /// The lock's inode: that file is never replaced.
    pub inode: u64,
}

/// Where a node runs, and what an administrator says about it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Place {
    /// `host:port` at which other nodes reach it.
    pub address: String,
    /// `ip:port` that it listens on for them. Two nodes may claim one address by mistake, but not
    /// listen on one port.
    pub listens: String,
    /// Its directory, where the system can tell.
    pub file: Option<SystemFile>,
    /// Whether the directory is one of several that the nodes of a volume take in turn, whatever
    /// they are called.
    pub roams: bool,
    /// The `address` of the place that the directory has come from, if an administrator says that
    /// nobody uses it there any more. Holds for that one move: the next place has another address.
    pub moved_from: String,
}

/// What is noted about the latest use.
#[derive(Clone, PartialEq, Eq, Debug)]
struct LastUse {
    is_closed: bool,
    address: String,
    listens: String,
    file: Option<SystemFile>,
}

impl LastUse {
    /// Whether the node that is to run `here` is the one that ran there, and no copy of it.
    fn goes_on(&self, here: &Place) -> bool {
        let is_same_place = (&self.address, &self.listens) == (&here.address, &here.listens);
        let is_same_file = match (self.file, here.file) {
            (Some(was), Some(is)) if here.roams => (was.device, was.inode) == (is.device, is.inode),
            (was, is) => was.is_some() && was == is,
        };
        self.is_closed || is_same_place || is_same_file || self.address == here.moved_from
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![FORMAT_1, u8::from(self.is_closed)];
        for text in [&self.address, &self.listens] {
            bytes.put_u32_le(text.len() as u32);
            bytes.put_slice(text.as_bytes());
        }
        if let Some(file) = self.file {
            bytes.put_u128_le(file.system);
            bytes.put_u64_le(file.device);
            bytes.put_u64_le(file.inode);
        }
        bytes
    }

    fn decode(mut bytes: &[u8]) -> Option<LastUse> {
        if bytes.try_get_u8().ok()? != FORMAT_1 {
            return None;
        }
        let is_closed = bytes.try_get_u8().ok()? != 0;
        let mut text = || {
            let len = bytes.try_get_u32_le().ok()? as usize;
            let (text, rest) = bytes.split_at_checked(len)?;
            bytes = rest;
            String::from_utf8(text.to_vec()).ok()
        };
        let (address, listens) = (text()?, text()?);
        let file = match bytes.is_empty() {
            true => None,
            false => Some(SystemFile {
                system: bytes.try_get_u128_le().ok()?,
                device: bytes.try_get_u64_le().ok()?,
                inode: bytes.try_get_u64_le().ok()?,
            }),
        };
        bytes.is_empty().then_some(LastUse {
            is_closed,
            address,
            listens,
            file,
        })
    }
}

fn read(disk: &dyn Disk) -> Result<Option<LastUse>, DataDirError> {
    let Some(bytes) = DurableCell::new(PLACE).read(disk)? else {
        return Ok(None);
    };
    let damaged = || DataDirError::Damaged(format!("{PLACE} contains no valid location"));
    LastUse::decode(&bytes).ok_or_else(damaged).map(Some)
}

impl DataDir {
    /// Whether this directory's node may run `here`. Changes nothing. A directory that has noted no
    /// place, as those of older versions, may.
    ///
    /// # Errors
    /// [`DataDirError::MayBeCopy`] if another node may be using the original; if the note is
    /// damaged or cannot be read.
    pub fn check_place(&self, here: &Place) -> Result<(), DataDirError> {
        match read(&*self.disk)? {
            Some(last) if !last.goes_on(here) => Err(DataDirError::MayBeCopy {
                last: last.address,
                here: here.address.clone(),
            }),
            _ => Ok(()),
        }
    }

    /// Notes, durably, that the directory is in use `here`. To be called by whoever was let in by
    /// [`DataDir::check_place`] and has bound its addresses: before the node is heard of.
    ///
    /// # Errors
    /// If the disk fails; the node must not run then.
    pub fn note_place(&self, here: &Place) -> Result<(), DataDirError> {
        let last = LastUse {
            is_closed: false,
            address: here.address.clone(),
            listens: here.listens.clone(),
            file: here.file,
        };
        Ok(DurableCell::new(PLACE).write(&*self.disk, &last.encode())?)
    }
}

/// Notes, durably, that the node has ended in order and everything it ever promised is in its
/// directory. The last that is written there.
///
/// # Errors
/// If the disk fails: the directory then counts as in use.
pub fn note_closed(disk: &dyn Disk) -> Result<(), DataDirError> {
    let Some(last) = read(disk)? else {
        return Ok(());
    };
    let closed = LastUse {
        is_closed: true,
        ..last
    };
    Ok(DurableCell::new(PLACE).write(disk, &closed.encode())?)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mds_types::IncarnationId;
    use proptest::prelude::*;

    use super::*;
    use crate::FaultyDisk;

    const FILE: SystemFile = SystemFile {
        system: 1,
        device: 2,
        inode: 3,
    };

    fn place(address: &str, inode: u64) -> Place {
        Place {
            address: address.to_owned(),
            listens: "0.0.0.0:1".to_owned(),
            file: Some(SystemFile { inode, ..FILE }),
            roams: false,
            moved_from: String::new(),
        }
    }

    fn used_at(place: &Place) -> (FaultyDisk, DataDir) {
        let disk = FaultyDisk::new(1);
        let home =
            DataDir::open_or_create(Arc::new(disk.clone()), "memory", IncarnationId(7)).unwrap();
        home.check_place(place).unwrap();
        home.note_place(place).unwrap();
        (disk, home)
    }

    #[test]
    fn a_copy_of_a_directory_in_use_starts_only_where_its_original_cannot_be() {
        let (_, home) = used_at(&place("a:1", 3));
        let copy = |address| place(address, 4);
        let error = home.check_place(&copy("b:1")).unwrap_err().to_string();
        assert!(error.contains("a:1") && error.contains("b:1"), "{error}");
        assert!(error.contains("moved_from") && !error.contains("delete"));
        // In its place: the port would be taken.
        home.check_place(&copy("a:1")).unwrap();
        // An address may be claimed by mistake, with a copied configuration.
        let elsewhere = Place {
            listens: "0.0.0.0:2".to_owned(),
            ..copy("a:1")
        };
        assert!(home.check_place(&elsewhere).is_err());
    }

    #[test]
    fn the_same_directory_starts_at_any_address_until_the_system_is_booted() {
        let (_, home) = used_at(&place("a:1", 3));
        home.check_place(&place("b:1", 3)).unwrap();
        let after_boot = Place {
            file: Some(SystemFile { system: 9, ..FILE }),
            ..place("b:1", 3)
        };
        // It may be a snapshot of the disk, in another machine.
        assert!(home.check_place(&after_boot).is_err());
        let in_its_volume = Place {
            roams: true,
            ..after_boot
        };
        home.check_place(&in_its_volume).unwrap();
        let copied_volume = Place {
            roams: true,
            ..place("b:1", 4)
        };
        assert!(home.check_place(&copied_volume).is_err());
        let unknown = |address| Place {
            file: None,
            ..place(address, 0)
        };
        home.note_place(&unknown("a:1")).unwrap();
        assert!(home.check_place(&unknown("b:1")).is_err());
    }

    #[test]
    fn what_was_closed_in_order_starts_anywhere_until_it_is_used_again() {
        let (disk, home) = used_at(&place("a:1", 3));
        note_closed(&disk).unwrap();
        home.check_place(&place("b:1", 4)).unwrap();
        home.note_place(&place("b:1", 4)).unwrap();
        assert!(home.check_place(&place("a:1", 5)).is_err());
    }

    #[test]
    fn an_administrators_word_holds_for_one_move() {
        let (_, home) = used_at(&place("a:1", 3));
        let moved = Place {
            moved_from: "a:1".to_owned(),
            ..place("b:1", 4)
        };
        home.check_place(&moved).unwrap();
        home.note_place(&moved).unwrap();
        let copied_on = Place {
            moved_from: "a:1".to_owned(),
            ..place("c:1", 5)
        };
        assert!(home.check_place(&copied_on).is_err());
    }

    #[test]
    fn a_directory_of_an_older_version_has_noted_nothing() {
        let disk = FaultyDisk::new(1);
        let home =
            DataDir::open_or_create(Arc::new(disk.clone()), "memory", IncarnationId(7)).unwrap();
        home.check_place(&place("a:1", 3)).unwrap();
        note_closed(&disk).unwrap();
        assert!(!disk.list("").unwrap().contains(&PLACE.to_owned()));
    }

    proptest! {
        #[test]
        fn a_note_survives_and_any_bytes_are_read_or_refused(
            address in ".{0,40}", listens in ".{0,40}", is_closed in any::<bool>(),
            file in any::<Option<(u128, u64, u64)>>(),
            bytes in prop::collection::vec(any::<u8>(), 0..80),
        ) {
            let file = file.map(|(system, device, inode)| SystemFile { system, device, inode });
            let last = LastUse { is_closed, address, listens, file };
            prop_assert_eq!(LastUse::decode(&last.encode()), Some(last));
            let _ = LastUse::decode(&bytes);
            let _ = LastUse::decode(&[&[FORMAT_1, 0][..], &bytes].concat());
        }
    }
}
