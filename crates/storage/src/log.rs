//! The log's segments: `log/NNNNNNNNNN.log`, framed records in the order in which they won.
//!
//! Segment numbers only grow and the newest segment always exists, so that no number is ever used
//! twice: a run file that commits segment n can never be taken for one of a later segment n.
//!
//! A segment is born under a temporary name, synced with its header, renamed, and its directory
//! synced, before the first record goes in. So a header is never torn, and a name that is there is
//! there for good. All segments but the newest were synced to their end before the next was born:
//! only the newest may have a torn tail.
//!
//! **Reserving.** To sync an append that makes a file longer, a file system writes down the new
//! length too, and with a journal that costs twice as much again, or waits for other files
//! (`docs/internals/performance.md`). So the newest segment may end in zeroes, over which appends
//! go; they are cut off before the next one is born. Reserving writes everything twice, so large
//! appends go without it. The limit is higher on a disk on which growing a file is slow.

use bytes::Bytes;
use mds_disk::datadir::{DAMAGE_RECORD, MANIFEST, UNCHECKED_COPIES};
use mds_disk::frame::{End, FILE_HEADER_BYTES, FileHeader, FileKind, Frame, FrameEncoder, scan};
use mds_disk::synced_length::LogPosition;
use mds_disk::{Disk, DiskFile, Shortage};

use crate::error::StoreError;

/// The directory of the segments.
pub(crate) const LOG_DIR: &str = "log";

const SUFFIX: &str = ".log";

/// Ends the names of files that are being written; those found at start-up are removed.
pub(crate) const TEMPORARY_SUFFIX: &str = ".tmp";

/// The WAL's [synced length](mds_disk::synced_length). It has a temporary name so that older
/// releases, which would leave it outdated, delete it at startup.
pub(crate) const SYNCED_LENGTH: &str = "log/synced.tmp";

/// The checkpoint of the store's totals. Older releases delete it too.
pub(crate) const TOTALS: &str = "log/totals.tmp";

/// A second synced length of the ledger, in another directory than the ledger. Older releases
/// delete it too.
pub(crate) const LEDGER_WITNESS: &str = "log/epochs.tmp";

/// The kind of a frame that holds a record that won its merge; it is also the record's epoch row.
pub(crate) const RECORD_FRAME: u8 = 1;

/// The kind of a frame that holds an epoch row alone: a version that lost its merge.
pub(crate) const ROW_FRAME: u8 = 2;

/// The kind of a frame that says that a dead record was collected: nothing is left of its key. It
/// holds the record without its value.
pub(crate) const REMOVAL_FRAME: u8 = 3;

/// The kind of a frame that holds a promise to a vote.
pub(crate) const PROMISE_FRAME: u8 = 4;

/// The kind of a frame that says how far the past goes: no record that was ever here has a greater
/// version, but for those behind the frame.
pub(crate) const PAST_FRAME: u8 = 5;

/// The kind of a frame that ties keys together, for a vote on all of them. The records that the
/// vote has stored follow it: all of them are there, or none counts.
pub(crate) const TIE_FRAME: u8 = 6;

/// The kind of a frame that says that such a vote is decided: its keys are tied no more.
pub(crate) const RELEASE_FRAME: u8 = 7;

/// The kind of a frame that holds the state of a sequencer's acceptor.
pub(crate) const SEQUENCE_FRAME: u8 = 8;

/// The kind of a frame that holds a part of a batch. It counts only with the sequence frame that
/// follows.
pub(crate) const BATCH_FRAME: u8 = 9;

/// Where a segment lies.
pub(crate) fn segment_path(id: u64) -> String {
    format!("{LOG_DIR}/{id:010}{SUFFIX}")
}

/// The number of the segment that a file in the WAL directory is, if it is one.
pub(crate) fn segment_of(name: &str) -> Option<u64> {
    let id = name.strip_suffix(SUFFIX)?.parse().ok()?;
    (segment_path(id) == format!("{LOG_DIR}/{name}")).then_some(id)
}

/// The segments on disk, ascending.
pub(crate) fn list_segments(disk: &dyn Disk) -> Result<Vec<u64>, StoreError> {
    let names = disk
        .list(LOG_DIR)
        .map_err(|error| StoreError::io("list the WAL segments", error))?;
    let mut ids = Vec::new();
    for name in names {
        match segment_of(&name) {
            Some(id) => ids.push(id),
            None if name.contains(TEMPORARY_SUFFIX) => {}
            None => tracing::warn!(name, "ignoring an unknown file in the WAL directory"),
        }
    }
    ids.sort_unstable();
    Ok(ids)
}

/// Removes what an earlier life left half-written in a directory.
pub(crate) fn remove_temporaries(disk: &dyn Disk, dir: &str) -> Result<(), StoreError> {
    let doing = || format!("clean up {dir}");
    let kept = [
        MANIFEST,
        SYNCED_LENGTH,
        LEDGER_WITNESS,
        DAMAGE_RECORD,
        UNCHECKED_COPIES,
        TOTALS,
    ];
    for name in disk.list(dir).map_err(|e| StoreError::io(doing(), e))? {
        let path = format!("{dir}/{name}");
        if name.ends_with(TEMPORARY_SUFFIX) && !kept.contains(&&*path) {
            mds_disk::remove_unless_directory(disk, &path)
                .map_err(|e| StoreError::io(doing(), e))?;
        }
    }
    Ok(())
}

/// [`mds_disk::write_whole`], leaving nothing behind when there was no room. The caller syncs the
/// directory.
pub(crate) fn write_whole(
    disk: &dyn Disk,
    path: &str,
    write: impl FnOnce(&mut dyn DiskFile) -> std::io::Result<()>,
) -> Result<Box<dyn DiskFile>, StoreError> {
    let temporary = format!("{path}{TEMPORARY_SUFFIX}");
    mds_disk::write_whole(disk, &temporary, path, write).map_err(|error| {
        if Shortage::of(&error).is_some() {
            // Leaves no half file to fill the disk; if this fails, start-up or the next try does
            // it.
            let _ = disk.remove(&temporary);
        }
        StoreError::io(format!("write {path}"), error)
    })
}

/// An append of more than one part in so many of what is reserved at a time is not worth reserving
/// for.
const RESERVE_PARTS: u64 = 8;

/// Where growing a file is slow, appends of so many times that size are still worth it.
const SLOW_GROWTH_FACTOR: u64 = 4;

/// The bytes to reserve before an append, or `None` if that does not pay.
fn reservation(append_bytes: u64, usual_bytes: u64, is_growth_slow: bool) -> Option<u64> {
    let factor = if is_growth_slow {
        SLOW_GROWTH_FACTOR
    } else {
        1
    };
    let bytes = usual_bytes.max(RESERVE_PARTS * append_bytes);
    (bytes <= factor * usual_bytes).then_some(bytes)
}

/// A framed file that is being appended to: a segment, or the ledger's.
pub(crate) struct FramedWriter {
    id: u64,
    salt: u64,
    file: Box<dyn DiskFile>,
    len: u64,
    synced: bool,
    /// The length at the last sync.
    synced_len: u64,
    /// Bytes of the file with the zeroes behind its frames.
    reserved: u64,
    /// So many zeroes are written at a time; none if 0.
    reserve_bytes: u64,
    /// Appends leave zeroes behind them, even where nothing is reserved.
    is_padded: bool,
    /// The length at the last [`FramedWriter::write_deferred_if_idle`].
    len_seen: u64,
}

/// Why an append failed.
pub(crate) enum AppendError {
    /// There was too little of this; the segment is as it was.
    Short(Shortage),
    /// Nobody knows what the segment holds now.
    Broken(std::io::Error),
}

impl FramedWriter {
    /// Creates a segment, durably.
    pub(crate) fn create(disk: &dyn Disk, id: u64, seed: u64) -> Result<FramedWriter, StoreError> {
        FramedWriter::create_with(disk, id, seed, |_| {})
    }

    /// Creates a segment that begins with these frames, or puts it in the place of the one that is
    /// there; durably.
    pub(crate) fn create_with(
        disk: &dyn Disk,
        id: u64,
        seed: u64,
        fill: impl FnOnce(&mut FrameEncoder),
    ) -> Result<FramedWriter, StoreError> {
        let header = FileHeader::new(FileKind::DataLog, id, seed);
        let mut encoder = FrameEncoder::new(header.salt);
        fill(&mut encoder);
        let bytes = [&header.encode()[..], encoder.bytes()].concat();
        FramedWriter::write_segment(disk, &header, &bytes)
    }

    /// Replaces a segment by these bytes, its own header and frames, durably.
    ///
    /// Reading bytes back does not prove that they are on disk: after a sync that failed, the
    /// system may go on showing them and forget to write them. So the end of the newest segment is
    /// trusted only when written afresh.
    pub(crate) fn write_segment(
        disk: &dyn Disk,
        header: &FileHeader,
        bytes: &[u8],
    ) -> Result<FramedWriter, StoreError> {
        FramedWriter::write(disk, (LOG_DIR, &segment_path(header.id)), header, bytes)
    }

    /// Replaces any framed file, durably: its directory and path, its own header, and the bytes of
    /// header and frames.
    pub(crate) fn write(
        disk: &dyn Disk,
        (directory, path): (&str, &str),
        header: &FileHeader,
        bytes: &[u8],
    ) -> Result<FramedWriter, StoreError> {
        let file = write_whole(disk, path, |file| file.append(bytes))?;
        disk.sync_dir(directory).map_err(|source| StoreError::Io {
            // Never "full": the name exists, and is not known to be durable.
            doing: format!("sync the directory of {path}"),
            source,
        })?;
        Ok(FramedWriter {
            id: header.id,
            salt: header.salt,
            file,
            len: bytes.len() as u64,
            synced: true,
            synced_len: bytes.len() as u64,
            reserved: 0,
            reserve_bytes: 0,
            is_padded: false,
            len_seen: 0,
        })
    }

    /// This writer, from now on reserving so many bytes at a time: for a segment of which each
    /// append is synced by itself.
    pub(crate) fn reserving(mut self, reserve_bytes: u64) -> FramedWriter {
        FramedWriter {
            is_padded: reserve_bytes > 0 && self.file.bypass_cache(),
            reserve_bytes,
            ..self
        }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn salt(&self) -> u64 {
        self.salt
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.synced
    }

    /// The end of what is durable.
    pub(crate) fn synced_end(&self) -> LogPosition {
        LogPosition {
            number: self.id,
            length: self.synced_len,
        }
    }

    /// Encodes frames for one [`FramedWriter::append`], with room for so many bytes.
    pub(crate) fn encoder(&self, capacity: usize) -> FrameEncoder {
        FrameEncoder::for_append(self.salt, self.synced, capacity)
    }

    /// Makes room for an append, if it pays.
    fn reserve_for(&mut self, bytes: u64) -> Result<(), AppendError> {
        if self.len + bytes <= self.reserved {
            return Ok(());
        }
        let Some(ahead) = reservation(bytes, self.reserve_bytes, self.file.is_growth_slow()) else {
            return Ok(());
        };
        match self.file.reserve(ahead) {
            Ok(()) => self.reserved = self.len + ahead,
            Err(error) if Shortage::of(&error).is_some() => {
                // The append may fit all the same.
                self.reserve_bytes = 0;
                self.cut_back().map_err(AppendError::Broken)?;
            }
            Err(error) => return Err(AppendError::Broken(error)),
        }
        Ok(())
    }

    /// Cuts off what was reserved: with the next sync the file ends with its last frame.
    pub(crate) fn cut_reserve(&mut self) -> std::io::Result<()> {
        match self.reserved > self.len || self.is_padded {
            true => self.cut_back(),
            false => Ok(()),
        }
    }

    /// Cuts off whatever lies behind the last whole append; not durable before the next sync.
    fn cut_back(&mut self) -> std::io::Result<()> {
        self.file.truncate(self.len)?;
        (self.reserved, self.is_padded) = (0, false);
        self.synced = false;
        Ok(())
    }

    /// Appends whole frames.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), AppendError> {
        self.append_with(bytes, |file| file.append(bytes))
    }

    /// Appends whole frames that may share one write with later ones.
    pub(crate) fn append_deferred(&mut self, bytes: &[u8]) -> Result<(), AppendError> {
        self.append_with(bytes, |file| file.append_deferred(bytes))
    }

    /// Writes deferred frames if nothing has been appended since the previous call.
    pub(crate) fn write_deferred_if_idle(&mut self) -> std::io::Result<()> {
        match std::mem::replace(&mut self.len_seen, self.len) == self.len {
            true => self.file.write_deferred(),
            false => Ok(()),
        }
    }

    fn append_with(
        &mut self,
        bytes: &[u8],
        append: impl FnOnce(&mut dyn DiskFile) -> std::io::Result<()>,
    ) -> Result<(), AppendError> {
        self.reserve_for(bytes.len() as u64)?;
        let Err(error) = append(&mut *self.file) else {
            self.len += bytes.len() as u64;
            self.synced = false;
            return Ok(());
        };
        // Only a shortage is forgiven, and only if the part that was written can be cut off again,
        // durably: else a power loss could bring back what was refused, or leave a torn tail in a
        // segment that is sealed meanwhile. What was there before has not been touched.
        match Shortage::of(&error) {
            Some(shortage)
                if self.cut_back().is_ok()
                    && self.file.len().is_ok_and(|len| len == self.len)
                    && self.sync().is_ok() =>
            {
                Err(AppendError::Short(shortage))
            }
            _ => Err(AppendError::Broken(error)),
        }
    }

    /// Makes everything appended durable. After a failure the segment must not be used any more.
    pub(crate) fn sync(&mut self) -> std::io::Result<()> {
        self.file.sync()?;
        (self.synced, self.synced_len) = (true, self.len);
        Ok(())
    }
}

/// A segment as read back.
pub(crate) struct SegmentBytes {
    pub(crate) path: String,
    pub(crate) header: FileHeader,
    pub(crate) bytes: Bytes,
}

impl SegmentBytes {
    pub(crate) fn read(disk: &dyn Disk, id: u64) -> Result<SegmentBytes, StoreError> {
        let path = segment_path(id);
        let bytes = disk
            .read(&path)
            .map_err(|error| StoreError::read(&path, 0, error))?;
        let header = FileHeader::decode(&bytes, FileKind::DataLog)
            .map_err(|error| StoreError::header(&path, error))?;
        if header.id != id {
            let what = format!("the header names segment {}", header.id);
            return Err(StoreError::corrupt(path, 8, what));
        }
        Ok(SegmentBytes {
            path,
            header,
            bytes: Bytes::from(bytes),
        })
    }

    pub(crate) fn frames(&self) -> (Vec<Frame<'_>>, End) {
        scan(&self.bytes, FILE_HEADER_BYTES, self.header.salt)
    }
}

#[cfg(test)]
mod tests {
    use mds_disk::FaultyDisk;

    use super::*;

    fn disk() -> FaultyDisk {
        let disk = FaultyDisk::new(1);
        disk.create_dir(LOG_DIR).unwrap();
        disk.sync_dir("").unwrap();
        disk
    }

    fn frame(writer: &FramedWriter, payload: &[u8]) -> Bytes {
        let mut encoder = writer.encoder(0);
        encoder.push(RECORD_FRAME, payload).unwrap();
        encoder.finish()
    }

    #[test]
    fn a_created_segment_survives_power_loss_with_its_header() {
        for seed in 0..20 {
            let disk = FaultyDisk::new(seed);
            disk.create_dir(LOG_DIR).unwrap();
            disk.sync_dir("").unwrap();
            FramedWriter::create(&disk, 3, 9).unwrap();
            disk.crash();
            assert_eq!(list_segments(&disk).unwrap(), [3]);
            let segment = SegmentBytes::read(&disk, 3).unwrap();
            assert_eq!(segment.frames(), (Vec::new(), End::Clean));
        }
    }

    #[test]
    fn an_append_that_does_not_fit_leaves_the_segment_as_it_was() {
        let disk = disk();
        let mut writer = FramedWriter::create(&disk, 1, 9).unwrap();
        let small = frame(&writer, b"small");
        writer.append(&small).ok().unwrap();
        disk.set_capacity(Some(disk.used_bytes() + 10));
        let large = frame(&writer, &[7; 100]);
        assert!(matches!(
            writer.append(&large),
            Err(AppendError::Short(Shortage::Room))
        ));
        disk.set_capacity(None);
        writer.append(&large).ok().unwrap();
        let segment = SegmentBytes::read(&disk, 1).unwrap();
        let (frames, end) = segment.frames();
        assert_eq!(end, End::Clean);
        assert_eq!(frames.len(), 2);
        assert_eq!(frames[1].payload, [7; 100]);
    }

    #[test]
    fn what_is_reserved_is_zeroes_until_it_is_cut_off() {
        let disk = disk();
        let mut writer = FramedWriter::create(&disk, 1, 9).unwrap().reserving(800);
        let small = frame(&writer, b"small");
        writer.append(&small).ok().unwrap();
        let len = |disk: &FaultyDisk| disk.files()[0].1;
        assert_eq!(len(&disk), FILE_HEADER_BYTES as u64 + 800);
        let end = SegmentBytes::read(&disk, 1).unwrap().frames().1;
        let at = FILE_HEADER_BYTES + small.len();
        assert_eq!(end, End::Torn { at });
        for _ in 0..200 {
            writer.append(&small).ok().unwrap();
        }
        let large = frame(&writer, &[7; 500]);
        writer.append(&large).ok().unwrap();
        writer.cut_reserve().unwrap();
        writer.sync().unwrap();
        assert_eq!(len(&disk), writer.len());
        let segment = SegmentBytes::read(&disk, 1).unwrap();
        assert_eq!(segment.frames().0.len(), 202);
        assert_eq!(segment.frames().1, End::Clean);
    }

    #[test]
    fn larger_appends_get_reserved_space_only_where_growth_is_slow() {
        let reservations = |usual_bytes, is_growth_slow| {
            [1, 100, 101, 400, 401].map(|bytes| reservation(bytes, usual_bytes, is_growth_slow))
        };
        let on_fast_disk = [Some(800), Some(800), None, None, None];
        let on_slow_disk = [Some(800), Some(800), Some(808), Some(3_200), None];
        assert_eq!(reservations(800, false), on_fast_disk);
        assert_eq!(reservations(800, true), on_slow_disk);
        assert_eq!(reservations(0, true), [None; 5]);
    }

    #[test]
    fn a_disk_without_room_to_reserve_takes_what_fits() {
        let disk = disk();
        let mut writer = FramedWriter::create(&disk, 1, 9).unwrap().reserving(800);
        disk.set_capacity(Some(disk.used_bytes() + 100));
        let small = frame(&writer, b"small");
        for _ in 0..100 / small.len() {
            writer.append(&small).ok().unwrap();
        }
        assert!(matches!(
            writer.append(&small),
            Err(AppendError::Short(Shortage::Room))
        ));
        let segment = SegmentBytes::read(&disk, 1).unwrap();
        assert_eq!(segment.frames().1, End::Clean);
    }

    #[test]
    fn a_segment_under_the_name_of_another_is_refused() {
        let disk = disk();
        FramedWriter::create(&disk, 1, 9).unwrap();
        disk.rename(&segment_path(1), &segment_path(2)).unwrap();
        let error = SegmentBytes::read(&disk, 2).err().unwrap();
        assert!(error.to_string().contains("segment 1"), "{error}");
    }

    #[test]
    fn a_full_disk_leaves_no_half_segment() {
        let disk = disk();
        disk.set_capacity(Some(5));
        let error = FramedWriter::create(&disk, 1, 9).err().unwrap();
        assert!(matches!(error, StoreError::Full));
        assert_eq!(disk.files(), []);
    }
}
