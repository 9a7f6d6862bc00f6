//! A set of documents. `*` and negations are complements, so they list no documents.

/// The numbers ascend, and belong to documents of the index.
#[derive(Clone, Debug)]
pub(in crate::search) enum Matches {
    Only(Vec<u64>),
    AllExcept(Vec<u64>),
}

impl Matches {
    pub(super) fn of(mut numbers: Vec<u64>) -> Matches {
        // The stable sort merges ascending runs in linear time.
        numbers.sort();
        numbers.dedup();
        Matches::Only(numbers)
    }

    pub(in crate::search) fn contains(&self, number: u64) -> bool {
        match self {
            Matches::Only(numbers) => numbers.binary_search(&number).is_ok(),
            Matches::AllExcept(numbers) => numbers.binary_search(&number).is_err(),
        }
    }

    /// The memory of its list.
    pub(super) fn bytes(&self) -> usize {
        let (Matches::Only(numbers) | Matches::AllExcept(numbers)) = self;
        size_of_val(&numbers[..])
    }

    pub(super) fn complement(self) -> Matches {
        match self {
            Matches::Only(numbers) => Matches::AllExcept(numbers),
            Matches::AllExcept(numbers) => Matches::Only(numbers),
        }
    }

    pub(super) fn union(self, other: Matches) -> Matches {
        match (self, other) {
            (Matches::Only(mut numbers), Matches::Only(others)) => {
                numbers.extend(others);
                Matches::of(numbers)
            }
            (Matches::AllExcept(mut excluded), other)
            | (other, Matches::AllExcept(mut excluded)) => {
                excluded.retain(|number| !other.contains(*number));
                Matches::AllExcept(excluded)
            }
        }
    }

    pub(super) fn without(self, other: Matches) -> Matches {
        self.complement().union(other).complement()
    }
}
