//! Sorts the elements of a collection in bounded memory: an external merge sort.
//!
//! Whenever the items in memory reach their limit, they are appended to a temporary file as a
//! sorted *run* of blocks. The runs are merged in the end, with one block of each in memory.
//!
//! ```text
//! item   number 8 | length of the name 4 | length of the value 4 | name | value
//! ```
//!
//! A long item is a block of its own. A *stub* stands in for it, which has the start of its name,
//! and the offset of that block as its value.
//!
//! **Invariant**: items with equal sort keys keep their order. So the result does not depend on the
//! memory.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};

use crate::Result;
use crate::temp::{Spill, TempSpace};

/// The bytes of a name that count for its order.
const SORTED_NAME_BYTES: usize = 256;

/// A block ends when it has this many bytes.
const BLOCK_BYTES: usize = 16 * 1024;

/// A longer item gets a stub.
const INLINE_BYTES_MAX: usize = 8 * 1024;

/// The length of the value in the header of a stub.
const STUB: u32 = u32::MAX;

const HEADER_BYTES: usize = 8 + 4 + 4;

/// What is sorted: by its number, and then by the start of its name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Item {
    pub(crate) number: u64,
    pub(crate) name: Bytes,
    pub(crate) value: Bytes,
}

/// What an item with this number and name is sorted by.
pub(crate) fn sort_key(number: u64, name: &[u8]) -> (u64, &[u8]) {
    (number, &name[..name.len().min(SORTED_NAME_BYTES)])
}

/// An item or a stub, in its encoded form.
struct Encoded<'a> {
    number: u64,
    name: &'a [u8],
    value: &'a [u8],
    is_stub: bool,
}

impl<'a> Encoded<'a> {
    /// The one at the start of these bytes.
    fn first_in(mut bytes: &'a [u8]) -> Option<Encoded<'a>> {
        let number = bytes.try_get_u64().ok()?;
        let name_bytes = bytes.try_get_u32().ok()?;
        let value_bytes = bytes.try_get_u32().ok()?;
        let is_stub = value_bytes == STUB;
        let value_bytes = if is_stub { u64::BITS / 8 } else { value_bytes };
        Some(Encoded {
            number,
            name: bytes.split_off(..name_bytes as usize)?,
            value: bytes.split_off(..value_bytes as usize)?,
            is_stub,
        })
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.put_u64(self.number);
        out.put_u32(self.name.len() as u32);
        out.put_u32(if self.is_stub {
            STUB
        } else {
            self.value.len() as u32
        });
        out.put_slice(self.name);
        out.put_slice(self.value);
    }

    fn bytes(&self) -> usize {
        HEADER_BYTES + self.name.len() + self.value.len()
    }

    fn sort_key(&self) -> (u64, &'a [u8]) {
        sort_key(self.number, self.name)
    }
}

/// Collects items in any order. It must not be used after an error.
pub(crate) struct Sorter<'a> {
    memory_bytes: usize,
    /// The items that are in no run yet.
    encoded: Vec<u8>,
    /// The number and the offset of each.
    starts: Vec<(u64, usize)>,
    spill: Spill<'a>,
    /// The offsets of their blocks. Earlier runs have earlier items.
    runs: Vec<Range<u64>>,
}

impl<'a> Sorter<'a> {
    pub(crate) fn new(space: &'a dyn TempSpace) -> Sorter<'a> {
        Sorter {
            memory_bytes: space.memory_bytes(),
            encoded: Vec::new(),
            starts: Vec::new(),
            spill: Spill::new(space, 0),
            runs: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, number: u64, name: &[u8], value: &[u8]) -> Result<()> {
        let item = Encoded {
            number,
            name,
            value,
            is_stub: false,
        };
        if item.bytes() <= INLINE_BYTES_MAX {
            return self.keep(&item);
        }
        let mut block = Vec::with_capacity(item.bytes());
        item.put(&mut block);
        let offset = self.spill.append(&block)?;
        self.keep(&Encoded {
            number,
            name: item.sort_key().1,
            value: &offset.to_be_bytes(),
            is_stub: true,
        })
    }

    fn keep(&mut self, item: &Encoded<'_>) -> Result<()> {
        let used_bytes = self.encoded.len() + size_of_val(&self.starts[..]);
        if used_bytes + item.bytes() > self.memory_bytes {
            self.write_run()?;
        }
        self.starts.push((item.number, self.encoded.len()));
        item.put(&mut self.encoded);
        Ok(())
    }

    fn sort_memory(&mut self) {
        let key_at = |start: usize| Some(Encoded::first_in(&self.encoded[start..])?.sort_key());
        self.starts.sort_unstable_by(|one, other| {
            let by_name = || key_at(one.1).cmp(&key_at(other.1));
            (one.0.cmp(&other.0).then_with(by_name)).then(one.1.cmp(&other.1))
        });
    }

    fn write_run(&mut self) -> Result<()> {
        self.sort_memory();
        let mut run = RunWriter::new(&self.spill);
        for (_, start) in self.starts.drain(..) {
            let item = Encoded::first_in(&self.encoded[start..]);
            run.add(&item.ok_or_else(|| self.spill.damage())?, &mut self.spill)?;
        }
        self.runs.extend(run.finish(&mut self.spill)?);
        self.encoded.clear();
        Ok(())
    }

    /// Hands all items to `take`, in their order.
    pub(crate) fn drain(mut self, take: &mut dyn FnMut(Item) -> Result<()>) -> Result<()> {
        if self.runs.is_empty() {
            self.sort_memory();
            let encoded = Bytes::from(self.encoded);
            let mut starts = self.starts.into_iter();
            return starts.try_for_each(|(_, start)| {
                take(item_at(encoded.slice(start..), &mut self.spill)?)
            });
        }
        self.write_run()?;
        drop((self.encoded, self.starts));
        let mut spill = self.spill;
        let mut runs = self.runs;
        let merged_max = (self.memory_bytes / (BLOCK_BYTES + INLINE_BYTES_MAX)).max(2);
        while runs.len() > merged_max {
            for group in std::mem::take(&mut runs).chunks(merged_max) {
                let mut run = RunWriter::new(&spill);
                merge(group, &mut spill, &mut |bytes, spill| {
                    run.add(
                        &Encoded::first_in(bytes).ok_or_else(|| spill.damage())?,
                        spill,
                    )
                })?;
                runs.extend(run.finish(&mut spill)?);
            }
        }
        merge(&runs, &mut spill, &mut |bytes, spill| {
            take(item_at(bytes.clone(), spill)?)
        })
    }
}

/// The item at the start of these bytes, or the one that a stub there stands in for.
fn item_at(bytes: Bytes, spill: &mut Spill<'_>) -> Result<Item> {
    let bytes = match Encoded::first_in(&bytes) {
        Some(mut stub) if stub.is_stub => spill.read(stub.value.get_u64())?.0,
        _ => bytes,
    };
    let item = Encoded::first_in(&bytes).ok_or_else(|| spill.damage())?;
    // A slice would keep its whole block in memory while a command waits in the loader.
    let own = |part| {
        if bytes.len() == item.bytes() {
            bytes.slice_ref(part)
        } else {
            Bytes::copy_from_slice(part)
        }
    };
    Ok(Item {
        number: item.number,
        name: own(item.name),
        value: own(item.value),
    })
}

/// Nothing else may be appended to its spill until it has finished.
struct RunWriter {
    start: u64,
    block: Vec<u8>,
}

impl RunWriter {
    fn new(spill: &Spill<'_>) -> RunWriter {
        RunWriter {
            start: spill.end(),
            block: Vec::new(),
        }
    }

    fn add(&mut self, item: &Encoded<'_>, spill: &mut Spill<'_>) -> Result<()> {
        if self.block.len() >= BLOCK_BYTES {
            spill.append(&self.block)?;
            self.block.clear();
        }
        item.put(&mut self.block);
        Ok(())
    }

    /// `None` if the run is empty.
    fn finish(self, spill: &mut Spill<'_>) -> Result<Option<Range<u64>>> {
        if self.block.is_empty() {
            return Ok(None);
        }
        spill.append(&self.block)?;
        Ok(Some(self.start..spill.end()))
    }
}

/// The rest of a run, which has at least one item. The greatest has the first item.
struct RunReader {
    index: usize,
    block: Bytes,
    later_blocks: Range<u64>,
}

impl RunReader {
    fn next_block(&mut self, spill: &mut Spill<'_>) -> Result<()> {
        (self.block, self.later_blocks.start) = spill.read(self.later_blocks.start)?;
        Ok(())
    }

    fn rank(&self) -> (Option<(u64, &[u8])>, usize) {
        let first = Encoded::first_in(&self.block);
        (first.map(|item| item.sort_key()), self.index)
    }
}

impl Ord for RunReader {
    fn cmp(&self, other: &RunReader) -> Ordering {
        other.rank().cmp(&self.rank())
    }
}

impl PartialOrd for RunReader {
    fn partial_cmp(&self, other: &RunReader) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for RunReader {
    fn eq(&self, other: &RunReader) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for RunReader {}

/// Hands the encoded items and stubs of some runs to `take`, in their order.
fn merge(
    runs: &[Range<u64>],
    spill: &mut Spill<'_>,
    take: &mut dyn FnMut(&Bytes, &mut Spill<'_>) -> Result<()>,
) -> Result<()> {
    let mut readers = BinaryHeap::new();
    for (index, run) in runs.iter().enumerate() {
        let mut reader = RunReader {
            index,
            block: Bytes::new(),
            later_blocks: run.clone(),
        };
        reader.next_block(spill)?;
        readers.push(reader);
    }
    while let Some(mut first) = readers.peek_mut() {
        let item = Encoded::first_in(&first.block).ok_or_else(|| spill.damage())?;
        let length = item.bytes();
        take(&first.block, spill)?;
        first.block.advance(length);
        match (first.block.is_empty(), first.later_blocks.is_empty()) {
            (true, true) => drop(PeekMut::pop(first)),
            (true, false) => first.next_block(spill)?,
            (false, _) => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mds_types::random::SplitMix64;

    use super::*;
    use crate::temp::MemorySpace;

    /// Some are long, some have equal sort keys, and some differ only behind these.
    fn items(random: &mut SplitMix64, count: u64) -> Vec<Item> {
        let item = |place: u64| {
            let lengths = [0, 3, SORTED_NAME_BYTES, INLINE_BYTES_MAX];
            let mut name = vec![7; lengths[random.below(4) as usize]];
            name.push(random.below(3) as u8);
            Item {
                number: random.below(50),
                name: name.into(),
                value: place.to_string().repeat(random.below(40) as usize).into(),
            }
        };
        (0..count).map(item).collect()
    }

    #[test]
    fn the_order_is_that_of_a_stable_sort_with_any_memory() {
        let mut random = SplitMix64::new(1);
        for count in [0, 1, 2, 1_500] {
            let items = items(&mut random, count);
            let mut expected = items.clone();
            expected.sort_by(|a, b| sort_key(a.number, &a.name).cmp(&sort_key(b.number, &b.name)));
            for memory_bytes in [0, 5_000, 100_000, usize::MAX] {
                let space = MemorySpace { memory_bytes };
                let mut sorter = Sorter::new(&space);
                let mut sorted = Vec::new();
                for item in &items {
                    sorter.add(item.number, &item.name, &item.value).unwrap();
                }
                let mut take = |item| {
                    sorted.push(item);
                    Ok(())
                };
                sorter.drain(&mut take).unwrap();
                assert!(sorted == expected, "{count} items in {memory_bytes} bytes");
            }
        }
    }
}
