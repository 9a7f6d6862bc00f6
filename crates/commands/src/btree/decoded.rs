//! Keeps the inner nodes of hot trees decoded from one execution to the next.
//!
//! A search through pages looks each one up in the [cache](super::cache), and scans a buffer on
//! each level. A decoded node has the buffers above it applied already, so a search through such
//! nodes needs one page and one buffer: those of the leaf. A leaf is not decoded, because its
//! [index](super::index) is smaller and faster to search. Its link keeps the page instead, which
//! saves the lookup in the cache.
//!
//! A tree takes its nodes when its root is read, and gives them back when it is dropped.
//!
//! **Invariants**
//!
//! 1. A kept node is the page with its hash, after the buffered changes that are kept with it. It
//!    is used only for a link with that hash and those changes. So it needs no invalidation, and
//!    the nodes of a discarded execution are a miss.
//! 2. Nothing is kept from an execution that has missed a page, since that page decodes as empty.
//! 3. The kept nodes stay within their capacity, and an execution decodes at most one more for
//!    each [`HOT_SEARCHES`] of its searches. It takes their pages from the cache only.

use std::any::Any;
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::cache::Page;
use super::pages::{Location, PageName};
use super::{Entry, LEAF, Link, Node, Pages, Tree, USUAL_LINKS, overflow, seek};

/// A tree is hot in an execution that searches it so often.
const HOT_SEARCHES: usize = 16;

/// A tree stays decoded for so many executions that use it, but in which it is not hot.
const COOL_EXECUTIONS_MAX: usize = 8;

/// It is dropped after so many executions that do not use it.
const IDLE_EXECUTIONS_MAX: u64 = 1_024;

/// The kept trees are a list, which is searched for each tree that a command opens.
const TREES_MAX: usize = 32;

/// Without this much room no node is decoded, since it would probably be dropped again.
const NODE_BYTES_USUAL_MAX: usize = 64 * 1024;

/// A link keeps no larger leaf. Those hold a few large elements.
const LEAF_BYTES_MAX: usize = 16 * 1024;

/// The decoded nodes of hot trees. They belong to one thread, and clones share them.
#[derive(Clone)]
pub struct DecodedTrees(Rc<RefCell<Trees>>);

struct Trees {
    hot_searches: usize,
    bytes_max: usize,
    executions: u64,
    kept: Vec<KeptTree>,
}

struct KeptTree {
    name: PageName,
    /// A `Vec<KeptChild<E>>` for its type of entries.
    children: Box<dyn Any>,
    bytes: usize,
    last_execution: u64,
    executions_left: usize,
}

/// A child of the root.
struct KeptChild<E> {
    hash: u64,
    buffered: Vec<u8>,
    node: Rc<Node<E>>,
}

/// The indexed page of a leaf. Its hash and size are repeated, so that they cost no CPU cache miss.
#[derive(Clone)]
pub(super) struct KnownLeaf {
    hash: u64,
    memory_bytes: usize,
    page: Arc<Page>,
}

impl std::fmt::Debug for KnownLeaf {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a leaf of {} bytes", self.memory_bytes)
    }
}

/// What a tree may still take while it is prepared for keeping.
struct Allowance {
    /// For nodes.
    bytes: usize,
    leaf_bytes: usize,
    new_nodes: usize,
}

impl Default for DecodedTrees {
    fn default() -> DecodedTrees {
        DecodedTrees::new(HOT_SEARCHES)
    }
}

impl DecodedTrees {
    /// A tree counts as hot from so many searches in one execution. There is no capacity yet.
    pub fn new(hot_searches: usize) -> DecodedTrees {
        DecodedTrees(Rc::new(RefCell::new(Trees {
            hot_searches: hot_searches.max(1),
            bytes_max: 0,
            executions: 0,
            kept: Vec::new(),
        })))
    }

    /// Sets the memory that the nodes may take.
    pub fn set_capacity(&self, bytes_max: usize) {
        self.0.borrow_mut().bytes_max = bytes_max;
    }

    /// The approximate memory of the kept nodes.
    pub fn bytes(&self) -> usize {
        self.0.borrow().kept.iter().map(|tree| tree.bytes).sum()
    }

    /// Drops the trees that have been idle for too long.
    pub(crate) fn begin_execution(&self) {
        let trees = &mut *self.0.borrow_mut();
        trees.executions += 1;
        let oldest = trees.executions.saturating_sub(IDLE_EXECUTIONS_MAX);
        trees.kept.retain(|tree| tree.last_execution >= oldest);
    }

    fn take(&self, location: &Location) -> Option<KeptTree> {
        let kept = &mut self.0.borrow_mut().kept;
        if kept.is_empty() {
            return None;
        }
        let name = location.name_of(0);
        let index = kept.iter().position(|tree| tree.name == name)?;
        Some(kept.swap_remove(index))
    }
}

impl std::fmt::Debug for DecodedTrees {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes of decoded nodes", self.bytes())
    }
}

impl<E: Entry> Tree<E> {
    /// Gives the links of a root that has just been read their kept nodes.
    pub(super) fn take_decoded_nodes(&mut self) {
        let (Node::Inner(links), Some(location)) = (&mut self.root, &self.pages.location) else {
            return;
        };
        let trees = self.pages.reader.decoded_trees();
        let Some(kept) = trees.and_then(|trees| trees.take(location)) else {
            return;
        };
        let Ok(children) = kept.children.downcast::<Vec<KeptChild<E>>>() else {
            return;
        };
        self.pages.decoded_executions_left = kept.executions_left;
        for child in *children {
            let is_match = |link: &&mut Link<E>| {
                link.hash == child.hash
                    && link.updates.is_empty()
                    && link.buffer.has_bytes(&child.buffered)
            };
            if let Some(link) = links.iter_mut().find(is_match) {
                link.node = OnceCell::from(child.node);
            }
        }
    }

    /// Hands its inner nodes to the next execution, if it is hot or was so recently.
    fn keep_decoded_nodes(&mut self) -> Option<()> {
        let pages = &self.pages;
        let Node::Inner(links) = &mut self.root else {
            return None;
        };
        let location = pages.location.as_ref()?;
        let trees = pages.reader.decoded_trees()?;
        let new_nodes = pages.searches.get() / trees.0.borrow().hot_searches;
        let executions_left = if new_nodes > 0 {
            COOL_EXECUTIONS_MAX
        } else {
            pages.decoded_executions_left.checked_sub(1)?
        };
        if pages.reader.is_short() || pages.reader.is_torn() {
            return None;
        }
        // A clone of this tree may have been dropped before it.
        drop(trees.take(location));
        let free_bytes = trees.0.borrow().bytes_max.saturating_sub(trees.bytes());
        let mut allowance = Allowance {
            bytes: free_bytes / 2,
            leaf_bytes: free_bytes - free_bytes / 2,
            new_nodes,
        };
        let levels = pages.inner_levels_below(links);
        let mut children = Vec::new();
        for link in links {
            link.prepare_to_keep(pages, levels, &mut allowance);
            if let Some(node) = link.node.take() {
                children.push(KeptChild {
                    hash: link.hash,
                    buffered: link.buffer.to_vec(),
                    node,
                });
            }
        }
        let trees = &mut *trees.0.borrow_mut();
        if !children.is_empty() && trees.kept.len() < TREES_MAX {
            trees.kept.push(KeptTree {
                name: location.name_of(0),
                children: Box::new(children),
                bytes: free_bytes - allowance.bytes - allowance.leaf_bytes,
                last_execution: trees.executions,
                executions_left,
            });
        }
        Some(())
    }
}

impl<E: Entry> Drop for Tree<E> {
    fn drop(&mut self) {
        self.keep_decoded_nodes();
    }
}

impl Pages {
    /// Decodes the child of a link, if that is an inner node and the cache has its page.
    fn cached_inner_node<E: Entry>(&self, link: &Link<E>) -> Option<Node<E>> {
        let number = link.page.filter(|number| !overflow::is_head(*number))?;
        let name = self.location.as_ref()?.name_of(number);
        let page = self.reader.cached(&name, link.hash)?;
        if page.bytes.first() == Some(&LEAF) {
            return None;
        }
        Some(link.child_of(Node::of_page(&page)?))
    }

    /// The levels of decoded inner nodes below these links, and one more if that level may be
    /// inner nodes too. All leaves have the same depth, so one path tells.
    fn inner_levels_below<E: Entry>(&self, mut links: &[Link<E>]) -> usize {
        for levels in 0..seek::DEPTH_MAX {
            let decoded = links.iter().find_map(|link| link.node.get());
            match decoded.map(|node| &**node) {
                Some(Node::Inner(below)) => links = below,
                Some(Node::Leaf(_)) => return levels,
                None => return levels + usize::from(!self.lead_to_leaves(links)),
            }
        }
        0
    }

    /// False if that is not known.
    fn lead_to_leaves<E>(&self, links: &[Link<E>]) -> bool {
        let cached = |link: &Link<E>| {
            let name = self.location.as_ref()?.name_of(link.page?);
            self.reader.cached(&name, link.hash)
        };
        let page = links.iter().find_map(cached);
        page.is_some_and(|page| page.bytes.first() == Some(&LEAF))
    }
}

impl<E: Entry> Link<E> {
    /// The page that it leads to, if that is a leaf which has been searched through this link.
    pub(super) fn known_leaf(&self) -> Option<&Page> {
        let leaf = self.leaf.get().filter(|leaf| leaf.hash == self.hash)?;
        Some(&leaf.page)
    }

    pub(super) fn remember_if_leaf(&self, page: &Arc<Page>) {
        if page.bytes.first() == Some(&LEAF) && page.bytes.len() <= LEAF_BYTES_MAX {
            self.leaf.get_or_init(|| KnownLeaf {
                hash: page.hash,
                memory_bytes: page.memory_bytes(),
                page: page.clone(),
            });
        }
    }

    /// Forgets its leaf if that is outdated or does not fit.
    fn keep_leaf(&mut self, allowance: &mut Allowance) {
        let Some(leaf) = self.leaf.get() else {
            return;
        };
        if leaf.hash == self.hash && leaf.memory_bytes <= allowance.leaf_bytes {
            allowance.leaf_bytes -= leaf.memory_bytes;
        } else {
            self.leaf.take();
        }
    }

    /// A changed link has no buffer, so its node could not be dropped or decoded again. The nodes
    /// below updates are decoded afresh by each write.
    fn may_be_kept(&self) -> bool {
        !self.is_changed && self.updates.is_empty()
    }

    /// Leaves the link with those nodes of the next `levels` levels that can be kept.
    fn prepare_to_keep(&mut self, pages: &Pages, levels: usize, allowance: &mut Allowance) {
        if !self.owns_bytes {
            // A slice would keep its whole page in memory, uncounted.
            self.from = Bytes::copy_from_slice(&self.from);
            self.buffer.detach::<E>();
            self.owns_bytes = true;
        }
        self.buffer.forget_added_changes();
        self.keep_leaf(allowance);
        let is_wanted = levels > 0 && self.may_be_kept();
        if is_wanted && self.node.get().is_none() && allowance.has_room_for_new_node() {
            allowance.new_nodes -= 1;
            if let Some(node) = pages.cached_inner_node(self) {
                self.node = OnceCell::from(Rc::new(node));
            }
        }
        let node = self.node.get_mut().filter(|_| is_wanted);
        if let Some(Node::Inner(below)) = node.and_then(Rc::get_mut)
            && below.iter().all(Link::may_be_kept)
            && let Some(bytes_left) = allowance.bytes.checked_sub(memory_of(below))
        {
            allowance.bytes = bytes_left;
            for link in below {
                link.prepare_to_keep(pages, levels - 1, allowance);
            }
        } else {
            self.node.take();
        }
    }
}

impl Allowance {
    fn has_room_for_new_node(&self) -> bool {
        self.new_nodes > 0 && self.bytes >= NODE_BYTES_USUAL_MAX
    }
}

/// The approximate memory of an inner node, without the nodes below it.
fn memory_of<E: Entry>(links: &[Link<E>]) -> usize {
    let buffers: usize = links.iter().map(|link| link.buffer.memory_bytes()).sum();
    let separators: usize = links.iter().map(|link| link.from.len()).sum();
    links.len().max(USUAL_LINKS) * size_of::<Link<E>>() + buffers + separators
}
