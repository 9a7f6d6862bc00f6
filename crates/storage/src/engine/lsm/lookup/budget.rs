//! Which parts of the tables' filters and indexes are kept in memory.
//!
//! Filters come first. A lookup asks the filter of every run, and a write of a new key needs
//! nothing else. An index is needed only in the one run that has the key.
//!
//! **Invariant**: the budget is exceeded by at most one table for each form.

/// One part in so many of the budget is for the tables of [`Form::TopLevels`].
const TOP_LEVELS_PART: u64 = 8;

/// What is in memory of one table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    FilterAndIndex,
    /// The filter, and the top level of the index.
    Filter,
    /// The top levels of both.
    TopLevels,
}

/// The bytes that are left, while tables are pinned from the newest on.
pub(super) struct Budget {
    /// For the forms with a whole filter.
    whole_bytes: u64,
    /// The part of these that no table's filter needs.
    index_bytes: u64,
    top_levels_bytes: u64,
}

impl Budget {
    pub(super) fn new(bytes_max: u64, all_filter_bytes: u64) -> Budget {
        let top_levels_bytes = bytes_max / TOP_LEVELS_PART;
        let whole_bytes = bytes_max - top_levels_bytes;
        Budget {
            whole_bytes,
            index_bytes: whole_bytes.saturating_sub(all_filter_bytes),
            top_levels_bytes,
        }
    }

    /// The form of the next table. `None` once all bytes are used.
    pub(super) fn next_form(&self) -> Option<Form> {
        let forms = [
            (Form::FilterAndIndex, self.index_bytes),
            (Form::Filter, self.whole_bytes),
            (Form::TopLevels, self.top_levels_bytes),
        ];
        let (form, _) = forms.into_iter().find(|(_, bytes)| *bytes > 0)?;
        Some(form)
    }

    /// A table takes `bytes` in this form. Its whole filter has `filter_bytes`.
    pub(super) fn spend(&mut self, form: Form, bytes: u64, filter_bytes: u64) {
        if form == Form::TopLevels {
            self.top_levels_bytes = self.top_levels_bytes.saturating_sub(bytes);
            return;
        }
        let index_bytes = bytes.saturating_sub(filter_bytes);
        self.whole_bytes = self.whole_bytes.saturating_sub(bytes);
        self.index_bytes = self.index_bytes.saturating_sub(index_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of a hundred tables get each form. Their filters and indexes have 700 bytes each.
    fn counts(bytes_max: u64) -> [usize; 3] {
        let mut budget = Budget::new(bytes_max, 100 * 700);
        let mut counts = [0; 3];
        for _ in 0..100 {
            let Some(form) = budget.next_form() else {
                break;
            };
            let bytes = match form {
                Form::FilterAndIndex => 1_400,
                Form::Filter => 700,
                Form::TopLevels => 10,
            };
            budget.spend(form, bytes, 700);
            counts[form as usize] += 1;
        }
        counts
    }

    #[test]
    fn no_index_is_pinned_before_all_filters_are() {
        assert_eq!(counts(160_000), [100, 0, 0]);
        assert_eq!(counts(120_000), [50, 50, 0]);
        assert_eq!(counts(80_000), [0, 100, 0]);
        assert_eq!(counts(40_000), [0, 50, 50]);
        assert_eq!(counts(800), [0, 1, 10]);
    }
}
