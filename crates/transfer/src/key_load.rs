//! The commands that load one key. A long collection gets its elements in the order of its trees.
//!
//! In any other order, a node reads and rewrites a page for nearly each element. An element is
//! passed on at once if it follows those before, as all do in a backup. The others are
//! [sorted](crate::sorter), and follow in the end. A short collection keeps the order of the
//! source, because a short hash or set returns its elements in that order.
//!
//! A sorted set has two trees in different orders. It is sent twice, once for each of them, unless
//! the cluster is too old for that or the load may end within the key.
//!
//! **Invariants**
//!
//! 1. The same pieces give the same commands, however much memory there is.
//! 2. Pieces with the same name take effect in the order of the source.

use bytes::{Buf, BufMut};
use mds_commands::{FEW, ZLOAD_MEMBERS, ZLOAD_SCORES, sort_key_of_name, sort_key_of_score};

use crate::builder::{Builder, Command};
use crate::sorter::{Item, Sorter, sort_key};
use crate::temp::TempSpace;
use crate::{Key, Keyspace, Kind, Piece, Result};

/// A collection is sorted if its elements have more bytes than this, each with an overhead. No hash
/// or set that keeps its order does, unless it has only a [`FEW`] elements.
const UNSORTED_BYTES_MAX: usize = 256 * 1024;
const ELEMENT_OVERHEAD_BYTES: usize = 16;

/// What takes the commands.
pub type Push<'a> = &'a mut dyn FnMut(Command) -> Result<()>;

/// How a load sorts.
#[derive(Clone, Copy)]
pub struct Sorting<'a> {
    pub(crate) space: &'a dyn TempSpace,
    /// Whether each tree of a sorted set gets its own commands.
    pub(crate) splits_sorted_sets: bool,
}

/// Turns the pieces of one key into the commands of a load.
pub struct KeyLoad<'a> {
    commands: Commands,
    /// `Some` while it is open whether the key is sorted.
    sorting: Option<Sorting<'a>>,
    /// The elements that wait for that decision.
    held: Vec<Piece>,
    /// The elements so far, and their bytes.
    count: usize,
    bytes: usize,
    /// `Some` once it is sorted.
    order: Option<Box<Order<'a>>>,
}

struct Commands {
    builder: Builder,
    ready: Vec<Command>,
}

impl Commands {
    fn add(&mut self, piece: Piece, push: Push<'_>) -> Result<()> {
        self.builder.piece(piece, &mut self.ready);
        self.ready.drain(..).try_for_each(push)
    }

    fn add_sorted(&mut self, sorter: Sorter<'_>, push: Push<'_>) -> Result<()> {
        let kind = self.builder.key().kind;
        sorter.drain(&mut |item| self.add(piece_of(kind, item), push))
    }
}

/// Puts elements into order.
struct Order<'a> {
    /// The sort key of the last one that was passed on.
    last: (u64, Vec<u8>),
    /// Those that came too late for that.
    late: Sorter<'a>,
    /// For the second tree of a sorted set: all of them, by name.
    members: Option<Sorter<'a>>,
    /// The buffer for the value of an item.
    value: Vec<u8>,
}

impl Order<'_> {
    /// Returns whether the piece has to be passed on now.
    fn take(&mut self, piece: &Piece) -> Result<bool> {
        let value = &mut self.value;
        value.clear();
        let (number, name) = match piece {
            Piece::Element(name) => (sort_key_of_name(name), name),
            Piece::Field(name, bytes, at_ms) => {
                value.put_slice(bytes);
                value.extend(at_ms.iter().flat_map(|ms| ms.to_be_bytes()));
                value.put_u8(at_ms.is_some().into());
                (sort_key_of_name(name), name)
            }
            Piece::Member(name, score) => {
                value.put_f64(*score);
                match &mut self.members {
                    Some(members) => {
                        members.add(sort_key_of_name(name), name, value)?;
                        (sort_key_of_score(*score), name)
                    }
                    // Sorted by score, a repeated member would not keep its last score.
                    None => (sort_key_of_name(name), name),
                }
            }
            Piece::Bytes(_) | Piece::Entry(..) | Piece::State(_) => return Ok(true),
        };
        let key = sort_key(number, name);
        if key < (self.last.0, &self.last.1[..]) {
            return self.late.add(number, name, value).map(|()| false);
        }
        self.last.0 = key.0;
        key.1.clone_into(&mut self.last.1);
        Ok(true)
    }
}

/// The piece that [`Order::take`] has made an item of.
fn piece_of(kind: Kind, item: Item) -> Piece {
    let name = item.name;
    let mut value = item.value;
    let mut take_last = |length: usize| value.split_off(value.len().saturating_sub(length));
    match kind {
        Kind::Set => Piece::Element(name),
        Kind::SortedSet => Piece::Member(name, value.try_get_f64().unwrap_or(f64::NAN)),
        _ => {
            let expires = take_last(1)[..] == [1];
            let at_ms = expires.then(|| take_last(size_of::<u64>()).try_get_u64().ok());
            Piece::Field(name, value, at_ms.flatten())
        }
    }
}

impl<'a> KeyLoad<'a> {
    /// Without `sorting`, as in a check, all pieces keep their order.
    pub fn new(key: Key, keyspace: Keyspace, sorting: Option<Sorting<'a>>) -> KeyLoad<'a> {
        KeyLoad {
            sorting: sorting.filter(|_| is_scattered(key.kind)),
            commands: Commands {
                builder: Builder::for_load(key, keyspace),
                ready: Vec::new(),
            },
            held: Vec::new(),
            count: 0,
            bytes: 0,
            order: None,
        }
    }

    pub(crate) fn key(&self) -> &Key {
        self.commands.builder.key()
    }

    /// Takes the next piece, and pushes the commands that are due.
    ///
    /// # Errors
    /// Those of `push`, or of a temporary file.
    pub fn piece(&mut self, piece: Piece, push: Push<'_>) -> Result<()> {
        let Some(sorting) = self.sorting else {
            return self.add(piece, push);
        };
        self.count += 1;
        self.bytes += piece.bytes() + ELEMENT_OVERHEAD_BYTES;
        self.held.push(piece);
        if self.bytes <= UNSORTED_BYTES_MAX {
            return Ok(());
        }
        if self.count > FEW {
            self.begin_sorting(sorting);
        }
        self.release_held(push)
    }

    fn release_held(&mut self, push: Push<'_>) -> Result<()> {
        let mut held = std::mem::take(&mut self.held).into_iter();
        held.try_for_each(|piece| self.add(piece, push))
    }

    fn add(&mut self, piece: Piece, push: Push<'_>) -> Result<()> {
        let is_due = self
            .order
            .as_mut()
            .map_or(Ok(true), |order| order.take(&piece))?;
        if is_due {
            self.commands.add(piece, push)
        } else {
            Ok(())
        }
    }

    fn begin_sorting(&mut self, sorting: Sorting<'a>) {
        let is_split = sorting.splits_sorted_sets && self.key().kind == Kind::SortedSet;
        if is_split {
            let Commands { builder, ready } = &mut self.commands;
            builder.continue_with(ZLOAD_SCORES, ready);
        }
        self.sorting = None;
        self.order = Some(Box::new(Order {
            last: (0, Vec::new()),
            late: Sorter::new(sorting.space),
            members: is_split.then(|| Sorter::new(sorting.space)),
            value: Vec::new(),
        }));
    }

    /// Pushes the commands that complete the key.
    ///
    /// # Errors
    /// As [`KeyLoad::piece`].
    pub fn end(mut self, push: Push<'_>) -> Result<()> {
        self.release_held(push)?;
        let mut commands = self.commands;
        if let Some(order) = self.order {
            commands.add_sorted(order.late, push)?;
            if let Some(members) = order.members {
                (commands.builder).continue_with(ZLOAD_MEMBERS, &mut commands.ready);
                commands.add_sorted(members, push)?;
            }
        }
        commands.builder.end(&mut commands.ready);
        commands.ready.into_iter().try_for_each(push)
    }
}

/// Whether the order of a type's pages has nothing to do with the order in which it was written.
pub fn is_scattered(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Set | Kind::Hash | Kind::ExpiringHash | Kind::SortedSet
    )
}
