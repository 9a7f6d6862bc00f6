//! Sorted trees against a model, stored and reloaded every few changes; and their write cost.

mod write_through;

use std::collections::BTreeMap;

use mds_types::Version;
use mds_types::random::SplitMix64;
use mds_types::sweep;

use super::*;
use crate::btree::pages::{PageCache, PageWriter, Sizes};
use crate::fields::Field;
use crate::types::zset::Scored;

fn writer_of<'a>(
    key: &'a Bytes,
    sizes: Sizes,
    trees: &'a mut u32,
    written: &'a mut Vec<(Bytes, Option<Bytes>)>,
) -> PageWriter<'a> {
    PageWriter {
        argument_bytes: 0,
        key,
        sizes,
        bytes_max: usize::MAX,
        has_overflow: true,
        is_load: false,
        ballot: Version::default(),
        trees,
        written,
    }
}

/// A tree with its pages.
struct Kept<E: Entry> {
    tree: Tree<E>,
    sizes: Sizes,
    pages: PageCache,
    /// Its reader has a lender, as that of a sequencer, and so follows shortcuts.
    has_lender: bool,
    written_bytes: usize,
}

impl<E: Entry> Kept<E> {
    fn new(tree: Tree<E>, sizes: Sizes) -> Kept<E> {
        Kept {
            tree,
            sizes,
            pages: PageCache::new(1 << 30),
            has_lender: false,
            written_bytes: 0,
        }
    }

    /// Stores and reloads the tree, as happens between two Paxos rounds.
    fn store(&mut self) {
        assert!(!self.tree.pages.reader.is_short());
        let mut written = Vec::new();
        let key = Bytes::from_static(b"key");
        (self.tree).pack_in_pages(&mut writer_of(&key, self.sizes, &mut 0, &mut written));
        for (name, page) in written {
            self.written_bytes += page.as_ref().map_or(0, Bytes::len);
            self.pages.put(&name, page.as_ref());
        }
        let (mut root, reader, pages) =
            (BytesMut::new(), PageReader::default(), self.pages.clone());
        self.tree.put_root(&mut root);
        self.written_bytes += root.len();
        reader.set_cache(&pages, usize::MAX);
        if self.has_lender {
            reader.set_lender(Box::new(|_| None), usize::MAX);
        }
        let location = self.tree.location().unwrap().clone();
        self.tree = Tree::take_root(location, root.freeze(), reader).unwrap();
    }
}

/// Whole ranges are emptied and refilled, so inner nodes lose their first links and are merged.
#[test]
fn each_key_is_found_at_its_position_however_the_tree_has_grown_and_shrunk() {
    for seed in sweep::seeds(0..12) {
        let mut random = SplitMix64::new(seed);
        let sizes = Sizes {
            whole_bytes_max: 0,
            page_bytes_max: [300, 2_000][seed as usize % 2],
            late_bytes_max: [0, 400, 3_000][seed as usize % 3],
            buffered_tree_bytes_max: [usize::MAX, 0, 20_000][seed as usize / 3 % 3],
        };
        let member = Bytes::from(vec![b'm'; sizes.page_bytes_max / 5]);
        let entry = |score: u64| -> Scored { (score as f64, member.clone()) };
        let mut model = BTreeMap::from([(9_999, entry(9_999))]);
        let mut kept = Kept::new(Tree::of([entry(9_999)]), sizes);
        kept.has_lender = seed % 4 != 0;
        for round in 0..400 {
            for _ in 0..3 {
                let from = random.below(400);
                let is_filling = random.below(2) == 0;
                let length = random.below(if is_filling && round % 40 > 9 { 4 } else { 60 });
                for score in from..from + length {
                    let (was_there, expected) = match is_filling {
                        true => (
                            kept.tree.put(entry(score)).is_some(),
                            model.insert(score, entry(score)),
                        ),
                        false => (
                            kept.tree.take_out(&entry(score).sort_key()).is_some(),
                            model.remove(&score),
                        ),
                    };
                    assert_eq!(was_there, expected.is_some(), "seed {seed}: {score}");
                }
            }
            kept.store();
            for (place, entry) in model.values().enumerate() {
                let found = kept.tree.find(&entry.sort_key()).map(|(place, _)| place);
                assert_eq!(found, Some(place), "seed {seed}: {}", entry.0);
            }
            assert!(kept.tree.clone().iter().eq(model.values()), "seed {seed}");
        }
    }
}

#[test]
fn a_change_among_ten_times_as_many_fields_writes_little_more() {
    let written_by_change = |length: usize| {
        let mut kept = Kept::new(Tree::default(), Sizes::default().without_write_through());
        let measured = length / 4;
        for number in 0..length + measured {
            let value = Bytes::from_static(&[b'x'; 40]);
            kept.tree.put(Field {
                name: format!("{number:012}").into(),
                value,
            });
            if number % if number < length { 1_000 } else { 25 } == 0 {
                kept.store();
            }
            if number == length {
                kept.written_bytes = 0;
            }
        }
        kept.written_bytes / measured
    };
    let (short, long) = (written_by_change(20_000), written_by_change(200_000));
    assert!(long < 1_600 && long < 2 * short, "{short} and {long} bytes");
}

#[test]
fn each_key_is_found_among_buffered_runs_that_ascend_or_descend() {
    let entry = |score: u64| -> Scored { (score as f64, Bytes::new()) };
    let mut model = std::collections::BTreeSet::from_iter((0..1_000).map(|it| it * 100));
    let mut kept = Kept::new(Tree::of(model.iter().copied().map(entry)), Sizes::default());
    let mut random = SplitMix64::new(3);
    for round in 0..100 {
        kept.store();
        let (from, stride) = (50 + random.below(2_000), [2, -2][round % 2]);
        for score in (0..20).map(|at| from.wrapping_add_signed(at * stride)) {
            assert_eq!(kept.tree.put(entry(score)).is_none(), model.insert(score));
        }
        for score in from - 50..from + 50 {
            let spot = kept.tree.seek(&entry(score).sort_key());
            assert_eq!(spot.place, model.range(..score).count());
            assert_eq!(spot.entry.is_some(), model.contains(&score));
        }
    }
}

#[test]
fn no_bytes_make_an_index_panic() {
    let mut random = SplitMix64::new(5);
    for _ in 0..20_000 {
        let page = Vec::from_iter((0..random.below(60)).map(|_| random.below(6) as u8));
        match index::Index::of::<Field>(&page).map(|index| index.content) {
            Some(index::Content::Leaf(leaf)) => drop(leaf.find::<Field>(&page, &[1])),
            Some(index::Content::Inner(inner)) => {
                let steps = inner.find(&page, &[1]).map_or(&[][..], |child| child.steps);
                assert!(steps.iter().all(|step| step.start as usize <= page.len()));
            }
            None => {}
        }
    }
}

/// The most links or entries of any node in memory.
fn widest<E: Entry>(node: &Node<E>) -> (usize, usize) {
    let Node::Inner(links) = node else {
        return (0, node.width());
    };
    let below = links.iter().filter_map(|link| link.node.get());
    below.fold((links.len(), 0), |most, node| {
        let (links, entries) = widest(node);
        (most.0.max(links), most.1.max(entries))
    })
}

/// Each change scans the links of the inner nodes above it, so their width bounds its cost.
#[test]
fn nodes_stay_narrow_however_many_entries_one_round_adds() {
    const ADDED: u64 = 140_000;
    let entry = |score: u64| -> Scored { (score as f64, Bytes::new()) };
    let mut kept = Kept::new(Tree::default(), Sizes::default());
    // First a new tree grows, then a stored one in its middle.
    let first = (0..ADDED / 2).chain(3 * ADDED / 2..2 * ADDED);
    for scores in [first.collect(), Vec::from_iter(ADDED / 2..3 * ADDED / 2)] {
        for score in scores {
            kept.tree.put(entry(score));
        }
        assert_eq!(kept.tree.iter().count(), kept.tree.len());
        let (links, entries) = widest(&kept.tree.root);
        assert!(links <= INNER_LINKS_MAX && entries <= LEAF_ENTRIES_MAX);
        kept.store();
    }
    for score in (0..2 * ADDED).step_by(61) {
        let found = kept.tree.find(&entry(score).sort_key());
        assert_eq!(found, Some((score as usize, entry(score))));
    }
    assert!(kept.tree.iter().cloned().eq((0..2 * ADDED).map(entry)));
}

/// A search scans the buffer of each child that is not decoded.
#[test]
fn many_removals_in_one_round_leave_no_long_buffer_to_scan() {
    let entry = |score: u64| -> Scored { (score as f64, Bytes::new()) };
    let mut kept = Kept::new(Tree::of((0..20_000).map(entry)), Sizes::default());
    kept.store();
    for score in (0..20_000).step_by(5) {
        assert!(kept.tree.take_out(&entry(score).sort_key()).is_some());
    }
    let Node::Inner(links) = &kept.tree.root else {
        panic!("the tree has no pages");
    };
    let mut scanned = links.iter().filter(|link| link.node.get().is_none());
    assert!(scanned.all(|link| link.buffer.bytes() < 1_024));
    kept.store();
    let left = (0..20_000).filter(|score| score % 5 != 0).map(entry);
    assert!(kept.tree.iter().cloned().eq(left));
}

/// The numbers of a page's children.
pub(crate) fn pages_below(page: Bytes) -> Vec<u64> {
    match Node::<Field>::take(page) {
        Some(Node::Inner(links)) => links.iter().filter_map(|link| link.page).collect(),
        _ => Vec::new(),
    }
}

#[test]
fn a_shortcut_is_taken_only_to_the_current_page_while_the_cache_has_room() {
    let page = Page::of(Bytes::from_static(b"page"));
    let shortcut = Shortcut::default();
    shortcut.set(&page);
    let is_followed = |cache_bytes, hash| {
        let reader = PageReader::default();
        reader.set_cache(&PageCache::new(cache_bytes), usize::MAX);
        reader.set_lender(Box::new(|_| None), usize::MAX);
        reader.by_shortcut(&shortcut, hash, || None).is_some()
    };
    let hash = page.hash;
    assert!(is_followed(1 << 20, hash));
    assert!(!is_followed(1 << 20, hash + 1));
    assert!(!is_followed(0, hash));
    drop(page);
    assert!(!is_followed(1 << 20, hash));
}
