//! Trees that write through, against a model; their planted bugs; and their costs.

use std::collections::{BTreeMap, HashMap};

use mds_mutations::{Mutation, assert_each_noticed};
use mds_types::random::SplitMix64;
use mds_types::sweep;

use super::*;

/// The scores that are drawn.
const SCORES: u64 = 1_500;

/// The members by score.
type Model = BTreeMap<u64, Bytes>;

fn entry_of((score, member): (&u64, &Bytes)) -> Scored {
    (*score as f64, member.clone())
}

/// A tree whose reader has only the stored pages, as in a Paxos round.
#[derive(Clone, Default)]
struct Stored {
    location: Option<Location>,
    root: Bytes,
    pages: Rc<HashMap<Bytes, Bytes>>,
}

impl Stored {
    fn open<E: Entry>(&self) -> Tree<E> {
        let Some(location) = self.location.clone() else {
            return Tree::default();
        };
        let reader = PageReader::default();
        let pages = self.pages.clone();
        reader.set_lender(
            Box::new(move |name| pages.get(&name[..]).cloned()),
            usize::MAX,
        );
        Tree::take_root(location, self.root.clone(), reader).unwrap()
    }

    /// Returns the number and the bytes of the written pages. `None` if a page was missing.
    fn store<E: Entry>(&mut self, mut tree: Tree<E>, sizes: Sizes) -> Option<(usize, usize)> {
        let mut written = Vec::new();
        if tree.location().is_none() {
            self.pages = Rc::default();
        }
        tree.pack_in_pages(&mut writer_of(&Bytes::new(), sizes, &mut 0, &mut written));
        if tree.is_short_of_pages() {
            return None;
        }
        let mut root = BytesMut::new();
        tree.put_root(&mut root);
        self.root = root.freeze();
        self.location = tree.location().cloned();
        drop(tree);
        let bytes = written.iter().flat_map(|(_, page)| page).map(Bytes::len);
        let cost = (written.len(), self.root.len() + bytes.sum::<usize>());
        let pages = Rc::make_mut(&mut self.pages);
        for (name, page) in written {
            match page {
                Some(page) => pages.insert(name, page),
                None => pages.remove(&name),
            };
        }
        Some(cost)
    }

    fn inner_bytes(&self) -> usize {
        let inner = self
            .pages
            .values()
            .filter(|page| page.first() > Some(&LEAF));
        inner.map(Bytes::len).sum()
    }
}

/// Changes single entries, runs and ranges. `None` if the tree and the model disagree.
fn change(tree: &mut Tree<Scored>, model: &mut Model, random: &mut SplitMix64) -> Option<()> {
    let first = random.below(SCORES);
    let count = [1, 1, 1, 1, 5, 80][random.below(6) as usize];
    if random.below(40) == 0 && model.len() > 200 {
        let start = random.below(model.len() as u64 - 150) as usize;
        let places = start..start + random.below(150) as usize;
        let scores = Vec::from_iter(model.keys().copied().take(places.end).skip(start));
        model.retain(|score, _| !scores.contains(score));
        tree.cut(places);
        return Some(());
    }
    let is_adding = random.below(100) < 55;
    for score in first..first + count {
        if let Some(old) = model.remove(&score) {
            tree.take_out(&entry_of((&score, &old)).sort_key())?;
        }
        if is_adding {
            let length = [3, 10, 40, 300][random.below(4) as usize] * random.below(2) as usize;
            let member = Bytes::from(vec![b'm'; length]);
            tree.put(entry_of((&score, &member)))
                .is_none()
                .then_some(())?;
            model.insert(score, member);
        }
    }
    Some(())
}

/// `None` unless each way to read gives the model.
fn check(stored: &Stored, model: &Model, random: &mut SplitMix64) -> Option<()> {
    let entries = Vec::from_iter(model.iter().map(entry_of));
    let tree = stored.open::<Scored>();
    let bytes: usize = entries.iter().map(Entry::bytes).sum();
    (tree.len() == entries.len() && tree.bytes() == bytes).then_some(())?;
    for score in (random.below(13)..SCORES + 80).step_by(13) {
        let member = model.get(&score);
        let wanted = entry_of((&score, member.unwrap_or(&Bytes::new())));
        let spot = tree.seek(&wanted.sort_key());
        let place = entries.partition_point(|entry| entry.0 < wanted.0);
        (spot.place == place && spot.entry == member.map(|_| wanted)).then_some(())?;
    }
    let start = random.below(entries.len() as u64 + 1) as usize;
    let places = start..entries.len().min(start + 30);
    let mut read = Vec::new();
    let scanned = tree.scan(places.clone(), &mut |entry| {
        read.extend(Entry::take(&mut Bytes::copy_from_slice(entry)));
        Ok(())
    });
    let backward = std::cell::RefCell::new(Vec::new());
    let mut unused = crate::Encoder::new(crate::Aggregate::Array);
    let direction = crate::btree::Direction::Backward;
    let shown = tree.show(places.clone(), direction, &mut unused, |_, entry| {
        let entry = Entry::take(&mut Bytes::copy_from_slice(entry))?;
        backward.borrow_mut().insert(0, entry);
        Some(())
    });
    (shown.is_ok() && entries[places.clone()] == backward.into_inner()).then_some(())?;
    let is_read = scanned.is_ok() && entries[places] == read;
    (is_read && tree.iter().eq(&entries) && !tree.is_short_of_pages()).then_some(())
}

/// `None` unless the differences lead from the old model to the new one.
fn compare(old: (&Stored, &Model), new: (&Stored, &Model)) -> Option<()> {
    let old_tree = old.0.open::<Scored>();
    let new_tree = new.0.open::<Scored>();
    let mut model = old.1.clone();
    for change in new_tree.changes_since(&old_tree).ok()? {
        match change {
            Changed::Added((score, member)) | Changed::Replaced((score, member)) => {
                model.insert(*score as u64, member.clone());
            }
            Changed::Removed((score, member)) if model.get(&(*score as u64)) == Some(member) => {
                model.remove(&(*score as u64));
            }
            Changed::Removed(_) => {}
        }
    }
    (model == *new.1).then_some(())
}

/// The numbers of the pages below a node.
fn linked_pages(node: &Node<Scored>, pages: &Pages) -> usize {
    let Node::Inner(links) = node else { return 0 };
    let below = links
        .iter()
        .map(|link| linked_pages(link.node(pages), pages));
    links.len() + below.sum::<usize>()
}

/// The round in which the tree first differs from its model. It buffers changes in some rounds, as
/// one does that crosses the limit, or that an older release has written.
fn first_wrong_round(seed: u64) -> Option<usize> {
    let mut random = SplitMix64::new(seed);
    let mut stored = Stored::default();
    let mut model = Model::new();
    (0..150).find(|round| {
        let is_buffering = seed % 2 == 1 && round % 50 < 10;
        let sizes = Sizes {
            whole_bytes_max: 0,
            page_bytes_max: [300, 600, 1_200][seed as usize / 2 % 3],
            late_bytes_max: [100, 400, 2_000][seed as usize / 6 % 3],
            buffered_tree_bytes_max: if is_buffering { usize::MAX } else { 0 },
        };
        let old = (stored.clone(), model.clone());
        let mut round = || {
            let mut tree = stored.open();
            for _ in 0..[1, 3, 20][random.below(3) as usize] {
                change(&mut tree, &mut model, &mut random)?;
            }
            // No key holds an empty collection.
            if model.is_empty() {
                stored = Stored::default();
                return tree.is_empty().then_some(());
            }
            stored.store(tree, sizes)?;
            check(&stored, &model, &mut random)?;
            compare((&old.0, &old.1), (&stored, &model))?;
            let tree = stored.open();
            // Only the owner page has no link.
            (stored.pages.len() == 1 + linked_pages(&tree.root, &tree.pages)).then_some(())
        };
        round().is_none()
    })
}

#[test]
fn a_tree_that_writes_through_equals_its_model() {
    for seed in sweep::seeds(0..18) {
        assert_eq!(first_wrong_round(seed), None, "seed {seed}");
    }
}

#[test]
fn each_planted_bug_of_link_updates_is_found() {
    let bugs = [
        Mutation::LinkUpdateOverChanges,
        Mutation::LinkUpdateKeepsBound,
        Mutation::LinkUpdateCountsTwice,
        Mutation::LinkUpdatesNotCompared,
    ];
    assert_each_noticed(&bugs, || {
        usize::from(
            [1, 6, 7]
                .into_iter()
                .any(|seed| first_wrong_round(seed).is_some()),
        )
    });
}

fn field(number: u64, version: u8) -> Field {
    Field {
        name: format!("{number:012}").into(),
        value: vec![version; 180].into(),
    }
}

/// A hash of 10 MB that was filled in scattered order.
fn filled(sizes: Sizes) -> Stored {
    let mut stored = Stored::default();
    for first in (0..50_000).step_by(500) {
        let mut tree = stored.open();
        (first..first + 500).for_each(|number| drop(tree.put(field(number, 0))));
        stored.store(tree, sizes).unwrap();
    }
    stored
}

/// Changes random fields, so many in each execution. Returns the cost of each execution.
fn update(stored: &mut Stored, sizes: Sizes, each: usize, all: usize) -> Vec<(usize, usize)> {
    let mut random = SplitMix64::new(1);
    let execution = |_| {
        let mut tree = stored.open();
        for _ in 0..each {
            tree.put(field(random.below(50_000), 1)).unwrap();
        }
        stored.store(tree, sizes).unwrap()
    };
    (0..all / each).map(execution).collect()
}

const WRITING_THROUGH: Sizes = Sizes {
    whole_bytes_max: 16 * 1024,
    page_bytes_max: 4 * 1024,
    late_bytes_max: 8 * 1024,
    buffered_tree_bytes_max: 1024 * 1024,
};

#[test]
fn a_large_tree_has_small_inner_pages_and_writes_about_one_leaf_for_a_change() {
    let mut stored = filled(WRITING_THROUGH);
    let costs = update(&mut stored, WRITING_THROUGH, 100, 5_000);
    let pages: usize = costs.iter().map(|(pages, _)| pages).sum();
    let bytes: usize = costs.iter().map(|(_, bytes)| bytes).sum();
    assert!(pages < 5_000 * 5 / 4, "{pages} pages");
    assert!(bytes < 5_000 * 2_200, "{bytes} bytes");
    assert!(stored.inner_bytes() < 400_000, "{}", stored.inner_bytes());
}

#[test]
fn a_buffered_tree_changes_its_form_in_bounded_steps() {
    let mut stored = filled(WRITING_THROUGH.without_write_through());
    assert_ne!(stored.root[0], INNER_UPDATED);
    assert!(stored.inner_bytes() > 1_500_000, "{}", stored.inner_bytes());
    let costs = update(&mut stored, WRITING_THROUGH, 10, 5_000);
    let most = costs.iter().map(|(pages, _)| *pages).max();
    assert!(most < Some(1_000), "{most:?} pages");
    assert!(stored.inner_bytes() < 700_000, "{}", stored.inner_bytes());
    assert_eq!(stored.open::<Field>().iter().count(), 50_000);
}

#[test]
fn the_root_shows_older_releases_that_pages_may_have_updates() {
    let mut stored = filled(WRITING_THROUGH);
    for _ in 0..20 {
        update(
            &mut stored,
            WRITING_THROUGH.without_write_through(),
            100,
            100,
        );
        assert_eq!(stored.root[0], INNER_UPDATED);
    }
}
