//! N, R and W, as users choose them: plain numbers, or by region.
//!
//! A cluster may keep a number of replicas in each region (`us=3,eu=3`). R and W can then be
//! `local` or `each`. Both apply to plain reads and writes. Paxos rounds and databases always need
//! a majority of all replicas.
//!
//! **Invariant**: a value without regions is encoded as it was before regions existed.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limits::{REGION_BYTES_MAX, REGIONS_MAX, REPLICAS_MAX};

/// More than half of this many.
pub const fn majority(of: u8) -> u8 {
    of / 2 + 1
}

/// R or W: which of a key's replicas have to answer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Quorum {
    /// This many, in any regions.
    Count(u8),
    /// A majority of those in the coordinator's region. A majority of all, if it has none.
    Local,
    /// A majority of those in every region.
    Each,
}

impl Quorum {
    /// The number, if it is one.
    #[inline]
    pub fn count(self) -> Option<u8> {
        match self {
            Quorum::Count(count) => Some(count),
            Quorum::Local | Quorum::Each => None,
        }
    }
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Quorum::Count(count) => count.fmt(f),
            Quorum::Local => f.pad("local"),
            Quorum::Each => f.pad("each"),
        }
    }
}

impl FromStr for Quorum {
    type Err = String;

    /// Any number that fits is read. Whether it suits N is checked where N is known.
    fn from_str(text: &str) -> Result<Quorum, String> {
        let named = [Quorum::Local, Quorum::Each];
        let named = (named.into_iter()).find(|it| text.eq_ignore_ascii_case(&it.to_string()));
        (named.or_else(|| text.parse().ok().map(Quorum::Count)))
            .ok_or_else(|| "it must be a number from 1 to n, `local` or `each`".to_owned())
    }
}

/// N: how many replicas a key has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Replication {
    /// This many, among all members.
    Count(u8),
    /// This many in each of these regions.
    ByRegion(BTreeMap<String, u8>),
}

impl Replication {
    /// The replicas in all regions together.
    pub fn total(&self) -> u8 {
        match self {
            Replication::Count(count) => *count,
            Replication::ByRegion(counts) => counts.values().copied().fold(0, u8::saturating_add),
        }
    }
}

impl fmt::Display for Replication {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Replication::Count(count) => count.fmt(f),
            Replication::ByRegion(counts) => {
                let parts = counts.iter().map(|(name, n)| format!("{name}={n}"));
                f.pad(&parts.collect::<Vec<_>>().join(","))
            }
        }
    }
}

impl FromStr for Replication {
    type Err = String;

    fn from_str(text: &str) -> Result<Replication, String> {
        if let Ok(count) = text.trim().parse() {
            return Ok(Replication::Count(count));
        }
        let mut counts = BTreeMap::new();
        for part in text.split(',') {
            let pair = part.split_once('=');
            let pair = pair.and_then(|(name, n)| Some((name.trim(), n.trim().parse().ok()?)));
            let (name, count) = pair.ok_or(
                "it must be a number, or a number for each region, such as us=3,eu=3".to_owned(),
            )?;
            check_region_name(name)?;
            if counts.insert(name.to_owned(), count).is_some() {
                return Err(format!("region {name} is named twice"));
            }
        }
        Ok(Replication::ByRegion(counts))
    }
}

/// Checks the name of a region. Every value of a Kubernetes label is one.
///
/// # Errors
/// Says what a name may contain.
pub fn check_region_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    match (1..=REGION_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        true => Ok(()),
        false => Err(format!(
            "{name:?} is not a region name: use 1 to {REGION_BYTES_MAX} letters, digits, `-`, `_` \
             and `.`"
        )),
    }
}

/// What regions add to the numbers N, R and W. Empty in a cluster without regions.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Regions {
    /// The replicas in each region. They add up to N.
    pub replicas: BTreeMap<String, u8>,
    /// The default R of plain reads, if it is `local` or `each`. The number R is then a majority.
    pub read: Option<Quorum>,
    /// The default W of plain writes, if it is `local` or `each`. The number W is then a majority.
    pub write: Option<Quorum>,
}

impl Regions {
    /// Those of a cluster without regions.
    pub const NONE: Regions = Regions {
        replicas: BTreeMap::new(),
        read: None,
        write: None,
    };

    /// Whether the cluster places its replicas without regard to regions.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.replicas.is_empty()
    }

    /// The primary region: the one with more than half of the replicas, if there is one.
    pub fn primary(&self) -> Option<&str> {
        let total: u32 = self.replicas.values().copied().map(u32::from).sum();
        let mut regions = self.replicas.iter();
        let primary = regions.find(|(_, count)| 2 * u32::from(**count) > total);
        primary.map(|(name, _)| name.as_str())
    }

    /// The default R of plain reads, in a cluster whose R as a number is `count`.
    #[inline]
    pub(crate) fn r(&self, count: u8) -> Quorum {
        self.read.unwrap_or(Quorum::Count(count))
    }

    /// The default W of plain writes, in a cluster whose W as a number is `count`.
    #[inline]
    pub(crate) fn w(&self, count: u8) -> Quorum {
        self.write.unwrap_or(Quorum::Count(count))
    }
}

/// N, R and W.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Quorums {
    /// N, in all regions together.
    pub replicas: u8,
    /// R, unless a request or [`Regions::read`] says otherwise.
    pub read: u8,
    /// W, unless a request or [`Regions::write`] says otherwise.
    pub write: u8,
    /// The replicas in each region, and the defaults that refer to regions.
    pub regions: Regions,
}

impl Quorums {
    /// Plain numbers.
    pub const fn of(replicas: u8, read: u8, write: u8) -> Quorums {
        Quorums {
            replicas,
            read,
            write,
            regions: Regions::NONE,
        }
    }

    /// What a user has chosen. R and W are majorities if they are left out.
    pub fn new(n: Replication, r: Option<Quorum>, w: Option<Quorum>) -> Quorums {
        let replicas = n.total();
        let number = |it: Option<Quorum>| it.and_then(Quorum::count).unwrap_or(majority(replicas));
        let named = |it: Option<Quorum>| it.filter(|it| it.count().is_none());
        Quorums {
            replicas,
            read: number(r),
            write: number(w),
            regions: Regions {
                replicas: match n {
                    Replication::Count(_) => BTreeMap::new(),
                    Replication::ByRegion(counts) => counts,
                },
                read: named(r),
                write: named(w),
            },
        }
    }

    /// These, with what a user has changed. R and W stay if they are left out, unless regions are
    /// involved in a new N. Then a number becomes a majority: two of six would guarantee nothing.
    #[must_use]
    pub fn changed(&self, n: Option<Replication>, r: Option<Quorum>, w: Option<Quorum>) -> Quorums {
        let kept = |old: Quorum| match (&n, old) {
            (None, _) | (Some(Replication::ByRegion(_)), Quorum::Local | Quorum::Each) => Some(old),
            (Some(Replication::Count(_)), _) if self.regions.is_empty() => Some(old),
            (Some(_), _) => None,
        };
        let (r, w) = (r.or(kept(self.r())), w.or(kept(self.w())));
        Quorums::new(n.unwrap_or_else(|| self.n()), r, w)
    }

    /// N, as users write it.
    pub fn n(&self) -> Replication {
        match self.regions.is_empty() {
            true => Replication::Count(self.replicas),
            false => Replication::ByRegion(self.regions.replicas.clone()),
        }
    }

    /// The default R of plain reads.
    pub fn r(&self) -> Quorum {
        self.regions.r(self.read)
    }

    /// The default W of plain writes.
    pub fn w(&self) -> Quorum {
        self.regions.w(self.write)
    }

    /// Checks what concerns regions.
    pub(crate) fn check_regions(&self) -> Result<(), String> {
        let regions = &self.regions;
        if regions.is_empty() {
            return regions.read.or(regions.write).map_or(Ok(()), |named| {
                Err(format!(
                    "`{named}` is a default only if n names regions, such as us=3,eu=3"
                ))
            });
        }
        if regions.replicas.len() > REGIONS_MAX {
            return Err(format!("at most {REGIONS_MAX} regions can hold replicas"));
        }
        for (name, count) in &regions.replicas {
            check_region_name(name)?;
            if *count == 0 {
                return Err(format!("region {name} has 0 replicas: leave it out of n"));
            }
        }
        match self.n().total() == self.replicas && self.replicas <= REPLICAS_MAX {
            true => Ok(()),
            false => Err(format!(
                "n is {}: the regions may have at most {REPLICAS_MAX} replicas together",
                self.n()
            )),
        }
    }
}

impl fmt::Display for Quorums {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n {} r {} w {}", self.n(), self.r(), self.w())
    }
}

/// In the place of N, which is never this large: N and the regions follow R and W.
const HAS_REGIONS: u8 = u8::MAX;

impl Serialize for Quorums {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let (read, write) = (self.read, self.write);
        match self.regions == Regions::NONE && self.replicas != HAS_REGIONS {
            true => (self.replicas, read, write).serialize(to),
            false => (HAS_REGIONS, read, write, (self.replicas, &self.regions)).serialize(to),
        }
    }
}

impl<'de> Deserialize<'de> for Quorums {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Quorums, D::Error> {
        struct Fields;

        impl<'de> Visitor<'de> for Fields {
            type Value = Quorums;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("N, R and W")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Quorums, A::Error> {
                let short = || A::Error::custom("N, R and W are incomplete");
                let mut number = || fields.next_element::<u8>()?.ok_or_else(short);
                let mut quorums = Quorums::of(number()?, number()?, number()?);
                if quorums.replicas == HAS_REGIONS {
                    (quorums.replicas, quorums.regions) =
                        fields.next_element()?.ok_or_else(short)?;
                }
                Ok(quorums)
            }
        }

        from.deserialize_tuple(4, Fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn n(text: &str) -> Replication {
        text.parse().unwrap()
    }

    #[test]
    fn values_are_read_as_people_type_them() {
        assert_eq!(n(" us = 3, eu=2").to_string(), "eu=2,us=3");
        assert_eq!((n("us=3,eu=2").total(), n("5").total()), (5, 5));
        assert_eq!("LOCAL".parse(), Ok(Quorum::Local));
        assert_eq!("2".parse(), Ok(Quorum::Count(2)));
        assert!("most".parse::<Quorum>().is_err());
        for (text, error) in [
            ("us", "such as us=3,eu=3"),
            ("us=3,", "such as us=3,eu=3"),
            ("us=300", "such as us=3,eu=3"),
            ("us=1,us=2", "named twice"),
            ("u s=1", "not a region name"),
        ] {
            let found = text.parse::<Replication>().unwrap_err();
            assert!(found.contains(error), "{text}: {found}");
        }
    }

    #[test]
    fn a_new_region_never_leaves_r_and_w_below_a_majority_unasked() {
        let usual = Quorums::of(3, 2, 2);
        let two = usual.changed(Some(n("us=3,eu=3")), None, None);
        assert_eq!(two.to_string(), "n eu=3,us=3 r 4 w 4");
        let local = two.changed(None, Some(Quorum::Local), Some(Quorum::Local));
        assert_eq!((local.read, local.r()), (4, Quorum::Local));
        let one = local.changed(Some(n("us=3")), None, None);
        assert_eq!(one.to_string(), "n us=3 r local w local");
        assert_eq!(local.changed(Some(n("3")), None, None), usual);
        assert_eq!(
            usual.changed(Some(n("5")), None, None),
            Quorums::of(5, 2, 2)
        );
    }
}
