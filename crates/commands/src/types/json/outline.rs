//! Finds the children of arrays and objects in the text of a document, by position or by name.
//!
//! **Invariants**
//!
//! 1. A container is scanned only as far as the child that is asked for.
//! 2. The children of the root or of a long container are located once, for any number of paths.
//!    That takes four bytes for each child.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use super::text::{SCANNED_PER_WORK, Text, Type, child_end, split_member};
use crate::Refusal;
use crate::work::Work;

/// A shorter container is scanned again for each path.
const LONG_BYTES: usize = 4 * 1024;

/// So many bytes of names are compared in the time of one byte of [`Work`].
const COMPARED_PER_WORK: usize = 64;

/// The offsets behind the children of a container that have been scanned.
type Ends = Rc<RefCell<Vec<u32>>>;

/// The text of a stored document, and what a command has found out about its structure.
pub(crate) struct Outline {
    pub(crate) text: Bytes,
    /// By the address of the container's text.
    ends: RefCell<FxHashMap<usize, Ends>>,
}

impl Outline {
    pub(crate) fn new(text: Bytes) -> Outline {
        Outline {
            text,
            ends: RefCell::default(),
        }
    }

    pub(super) fn root(&self) -> Text<'_> {
        Text(&self.text)
    }

    /// A part of the text. A small one is copied, so that it does not keep the whole in memory.
    pub(crate) fn extract(&self, part: &[u8]) -> Bytes {
        if part.len() < self.text.len() / 2 {
            return Bytes::copy_from_slice(part);
        }
        self.text.slice_ref(part)
    }

    /// The children of one of its values. A scalar has none.
    pub(super) fn children<'a, 'w>(&self, parent: Text<'a>, work: &'w Work) -> Children<'a, 'w> {
        let ends = if parent.0.len() >= LONG_BYTES.min(self.text.len()) {
            let address = parent.0.as_ptr().addr();
            self.ends.borrow_mut().entry(address).or_default().clone()
        } else {
            Ends::default()
        };
        Children { parent, ends, work }
    }
}

/// The elements of an array, or the members of an object.
pub(super) struct Children<'a, 'w> {
    pub(super) parent: Text<'a>,
    ends: Ends,
    work: &'w Work,
}

impl<'a> Children<'a, '_> {
    /// The text of an element, or of a member with its name.
    fn locate(&self, position: usize) -> Result<Option<&'a [u8]>, Refusal> {
        let text = self.parent.0;
        let start_behind = |ends: &[u32]| ends.last().map_or(1, |end| *end as usize + 1);
        let mut ends = self.ends.borrow_mut();
        while ends.len() <= position {
            let start = start_behind(&ends);
            if !self.parent.is_container() || start + 1 >= text.len() {
                return Ok(None);
            }
            let end = child_end(text, start);
            self.work.spend(1 + (end - start) / SCANNED_PER_WORK)?;
            ends.push(end as u32);
        }
        Ok(text.get(start_behind(&ends[..position])..ends[position] as usize))
    }

    pub(super) fn get(&self, position: usize) -> Result<Option<Text<'a>>, Refusal> {
        let child = self.locate(position)?;
        let Some(member) = child.filter(|_| self.parent.kind() == Type::Object) else {
            return Ok(child.map(Text));
        };
        let (name, value) = split_member(member);
        self.work.spend(name.0.len() / SCANNED_PER_WORK)?;
        Ok(Some(value))
    }

    pub(super) fn count(&self) -> Result<usize, Refusal> {
        self.locate(usize::MAX)?;
        Ok(self.ends.borrow().len())
    }

    /// The position of the member with this name.
    pub(super) fn position_of(&self, name: Text<'_>) -> Result<Option<usize>, Refusal> {
        let mut position = 0;
        while let Some(member) = self.locate(position)? {
            self.work
                .spend(1 + name.0.len().min(member.len()) / COMPARED_PER_WORK)?;
            if member.starts_with(name.0) {
                return Ok(Some(position));
            }
            position += 1;
        }
        Ok(None)
    }
}
