//! The roles of the databases that are in use on this node.
//!
//! **Invariant**: a database that is not open behaves as one that has never been used, and costs
//! neither memory nor time in a tick. It opens when anything changes its state.

use std::ops::{Index, IndexMut};

use mds_types::database::{BASE_DATABASES, DATABASES_MAX, DatabaseSet};

use super::Database;

pub(super) struct Databases {
    /// Each with its number, in the order of their opening.
    open: Vec<(u8, Database)>,
    /// By number, the position in `open`.
    positions: [Option<u8>; DATABASES_MAX],
    numbers: DatabaseSet,
    unused: Database,
}

impl Default for Databases {
    fn default() -> Databases {
        let mut databases = Databases {
            open: Vec::new(),
            positions: [None; DATABASES_MAX],
            numbers: DatabaseSet::default(),
            unused: Database::default(),
        };
        for number in 0..BASE_DATABASES {
            databases.open(number);
        }
        databases
    }
}

impl Databases {
    /// Opens a database, unless it is open.
    pub(super) fn open(&mut self, number: u8) -> &mut Database {
        let position = *self.positions[usize::from(number)].get_or_insert_with(|| {
            self.numbers.insert(number);
            self.open.push((number, Database::default()));
            (self.open.len() - 1) as u8
        });
        &mut self.open[usize::from(position)].1
    }

    /// The numbers of the open databases.
    pub(super) fn numbers(&self) -> DatabaseSet {
        self.numbers
    }

    pub(super) fn numbered(&self) -> impl Iterator<Item = (u8, &Database)> {
        self.open
            .iter()
            .map(|(number, database)| (*number, database))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Database> {
        self.open.iter().map(|(_, database)| database)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Database> {
        self.open.iter_mut().map(|(_, database)| database)
    }
}

impl Index<u8> for Databases {
    type Output = Database;

    fn index(&self, number: u8) -> &Database {
        let position = self.positions[usize::from(number)];
        position.map_or(&self.unused, |position| &self.open[usize::from(position)].1)
    }
}

impl IndexMut<u8> for Databases {
    fn index_mut(&mut self, number: u8) -> &mut Database {
        self.open(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_opens_a_database() {
        let mut databases = Databases::default();
        assert!(!databases[200].replica.is_behind);
        databases[255].replica.is_behind = true;
        assert!(databases[255].replica.is_behind);
        assert_eq!(databases.numbers().others(), [255]);
    }
}
