//! How many databases a cluster has.

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::{BASE_DATABASES, DATABASES_MAX};

/// A number of databases, from [`BASE_DATABASES`] to [`DATABASES_MAX`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(try_from = "u16", into = "u16")]
pub struct DatabaseCount {
    last: u8,
}

impl DatabaseCount {
    /// That of a cluster without the setting `databases`.
    pub const BASE: DatabaseCount = DatabaseCount {
        last: BASE_DATABASES - 1,
    };

    /// All databases that keys can name.
    pub const MAX: DatabaseCount = DatabaseCount { last: u8::MAX };

    /// The count that is nearest to a number.
    pub fn nearest(number: u64) -> DatabaseCount {
        let last = u8::try_from(number.saturating_sub(1)).unwrap_or(u8::MAX);
        DatabaseCount::BASE.including(last)
    }

    /// The lowest count that has these databases and that one.
    #[must_use]
    pub fn including(self, database: u8) -> DatabaseCount {
        self.max(DatabaseCount { last: database })
    }

    /// Whether it is [`DatabaseCount::BASE`], which formats leave out.
    pub fn is_base(&self) -> bool {
        *self == DatabaseCount::BASE
    }

    /// The number of databases.
    pub fn get(self) -> u16 {
        u16::from(self.last) + 1
    }

    /// The number of the last database.
    pub fn last(self) -> u8 {
        self.last
    }

    /// The numbers of the databases.
    pub fn all(self) -> RangeInclusive<u8> {
        0..=self.last
    }

    /// Whether there is such a database.
    pub fn contains(self, database: u8) -> bool {
        database <= self.last
    }

    /// # Errors
    /// There is no such database. The text says how to get it.
    pub fn check(self, database: u64) -> Result<u8, String> {
        let range = format!("the databases are 0 to {}", self.last);
        match u8::try_from(database) {
            Ok(number) if self.contains(number) => Ok(number),
            Ok(_) => Err(format!(
                "{range}: start a node with `--databases {}` or more",
                database + 1
            )),
            Err(_) => Err(format!(
                "{range}, and a cluster has at most {DATABASES_MAX}"
            )),
        }
    }
}

impl Default for DatabaseCount {
    fn default() -> DatabaseCount {
        DatabaseCount::BASE
    }
}

impl fmt::Display for DatabaseCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

impl From<DatabaseCount> for u16 {
    fn from(count: DatabaseCount) -> u16 {
        count.get()
    }
}

impl TryFrom<u16> for DatabaseCount {
    type Error = &'static str;

    fn try_from(number: u16) -> Result<DatabaseCount, &'static str> {
        let count = Some(DatabaseCount::nearest(number.into()));
        let exact = count.filter(|count| count.get() == number);
        exact.ok_or("the number of databases is out of range")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_stays_within_its_range() {
        let numbers = [0, 1, 16, 17, 256, 257, u64::MAX];
        let counts = numbers.map(|number| DatabaseCount::nearest(number).get());
        assert_eq!(counts, [16, 16, 16, 17, 256, 256, 256]);
        let decoded = [15, 16, 256, 257].map(|number| DatabaseCount::try_from(number).is_ok());
        assert_eq!(decoded, [false, true, true, false]);
    }

    #[test]
    fn a_refusal_names_the_setting_that_is_needed() {
        let count = DatabaseCount::nearest(64);
        assert_eq!(count.check(63), Ok(63));
        assert!(count.check(64).unwrap_err().contains("`--databases 65`"));
        assert!(count.check(256).unwrap_err().ends_with("at most 256"));
    }
}
