//! The values that clients write.
//!
//! No two writes of a run have equal values, and only clients can make one. So every value that a
//! read returns identifies its write, on which all rules rely.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

/// Bytes that mean nothing to the database. It can store, send, compare and hash them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Value {
    /// The number of the step that writes it.
    number: u32,
    /// The number under which it is shown. It has no effect on the order of values.
    label: u32,
    /// The items of a shopping cart, including `label`. Other values have none.
    items: Rc<BTreeSet<u32>>,
    /// The size without the items.
    bytes: usize,
}

impl Value {
    pub(crate) fn plain(number: u32, bytes: usize) -> Value {
        Value {
            number,
            label: number,
            items: Rc::default(),
            bytes,
        }
    }

    pub(crate) fn labelled(self, label: u32) -> Value {
        Value { label, ..self }
    }

    /// A shopping cart with all items of `carts`, and this value's label as a new item.
    pub(crate) fn added_to(self, carts: &[Value]) -> Value {
        let earlier = carts.iter().flat_map(|cart| cart.items.iter().copied());
        let items = Rc::new(earlier.chain([self.label]).collect());
        Value { items, ..self }
    }

    /// The item that was added to make this cart. None: it is no cart.
    pub(crate) fn added_item(&self) -> Option<u32> {
        (!self.items.is_empty()).then_some(self.label)
    }

    pub(crate) fn has_item(&self, item: u32) -> bool {
        self.items.contains(&item)
    }
}

/// Feeds the hasher as many bytes as the value has, because sizes are measured by hashing.
impl Hash for Value {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        const ZEROS: [u8; 64] = [0; 64];
        // Blocks count in full. The empty one keeps the next from being taken for a list's items.
        hasher.write(&[]);
        hasher.write(&self.number.to_ne_bytes());
        let mut padding = self.bytes.saturating_sub(size_of::<u32>());
        while padding > 0 {
            let length = padding.min(ZEROS.len());
            hasher.write(&ZEROS[..length]);
            padding -= length;
        }
        for &item in self.items.iter() {
            hasher.write(&item.to_ne_bytes());
        }
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.items.is_empty() {
            write!(f, "v{}", self.label)
        } else {
            write!(f, "{:?}", self.items)
        }
    }
}
