//! Searches by radius, by box and by polygon.

use bytes::Bytes;

use super::grid::{Place, scores_around};
use super::polygon::Polygon;
use super::{distance_reply, place_at, place_reply, unit_at};
use crate::args::SYNTAX_ERROR;
use crate::btree::PageFeed;
use crate::call::{Call, Outcome, count_of};
use crate::spec::{Spec, commands};
use crate::types::sort::kept_while_sorting;
use crate::types::zset::SortedSet;
use crate::{Args, Change, Flags, Refusal, Reply, options};

/// The argument layout of a command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A place, a radius, then options.
    AroundPlace,
    /// A member, a radius, then options.
    AroundMember,
    /// Options only: the place and the shape are among them.
    Search,
    /// A destination key, then the arguments of a search.
    SearchAndStore,
}

impl Kind {
    fn is_search(self) -> bool {
        matches!(self, Kind::Search | Kind::SearchAndStore)
    }
}

/// The search area, and the meters of its unit.
#[derive(Clone, Copy)]
struct Shape {
    extent: Extent,
    unit_m: f64,
}

#[derive(Clone, Copy)]
enum Extent {
    Radius(f64),
    /// Width and height.
    Box(f64, f64),
}

impl Shape {
    fn radius_at(call: &Call<'_>, index: usize) -> Result<Shape, Refusal> {
        let radius = call.float(index).map_err(|_| "ERR need numeric radius")?;
        if radius < 0.0 {
            return Err("ERR radius cannot be negative".into());
        }
        Ok(Shape {
            extent: Extent::Radius(radius),
            unit_m: unit_at(call, index + 1)?,
        })
    }

    fn box_at(call: &Call<'_>, index: usize) -> Result<Shape, Refusal> {
        let width = call.float(index).map_err(|_| "ERR need numeric width")?;
        let height = call.float(index + 1);
        let height = height.map_err(|_| "ERR need numeric height")?;
        if width < 0.0 || height < 0.0 {
            return Err("ERR height or width cannot be negative".into());
        }
        Ok(Shape {
            extent: Extent::Box(width, height),
            unit_m: unit_at(call, index + 2)?,
        })
    }

    /// The distances in meters to the side, the top and the farthest point.
    fn reach_m(self) -> (f64, f64, f64) {
        let (width, height, farthest) = match self.extent {
            Extent::Radius(radius) => (radius, radius, radius),
            Extent::Box(width, height) => {
                let (width, height) = (width / 2.0, height / 2.0);
                (width, height, (width * width + height * height).sqrt())
            }
        };
        let unit_m = self.unit_m;
        (width * unit_m, height * unit_m, farthest * unit_m)
    }

    /// The distance of a point in meters, if it is inside the shape.
    fn distance(self, center: Place, place: Place) -> Option<f64> {
        let (width_m, height_m, farthest_m) = self.reach_m();
        let distance_m = center.distance(place);
        let is_within = match self.extent {
            Extent::Radius(_) => distance_m <= farthest_m,
            Extent::Box(..) => {
                let beside = Place {
                    longitude: center.longitude,
                    ..place
                };
                center.distance_in_latitude(place) <= height_m && place.distance(beside) <= width_m
            }
        };
        is_within.then_some(distance_m)
    }
}

/// How the center is given.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Center {
    Member,
    Degrees,
}

/// The parsed arguments.
#[derive(Default)]
struct Search {
    given_by: Option<Center>,
    /// None if the key does not exist.
    center: Option<Place>,
    shape: Option<Shape>,
    /// It takes the place of both the center and the shape.
    polygon: Option<Polygon>,
    with_distance: bool,
    with_score: bool,
    with_place: bool,
    is_descending: Option<bool>,
    count: Option<usize>,
    /// `ANY`: stop at the first matches.
    any: bool,
    target: Option<Bytes>,
    stores_distances: bool,
}

/// A matching member.
struct Hit {
    member: Bytes,
    score: f64,
    place: Place,
    distance_m: f64,
}

fn place_of_member(
    call: &mut Call<'_>,
    key: &Bytes,
    member: &Bytes,
) -> Result<Option<Place>, Refusal> {
    let Some(set) = call.db.see::<SortedSet>(key)? else {
        return Ok(None);
    };
    let score = set.score_of(member);
    let score = score.ok_or("ERR could not decode requested zset member")?;
    Ok(Some(Place::of_score(score)))
}

impl Search {
    fn parse(call: &mut Call<'_>, kind: Kind, key: &Bytes) -> Result<Search, Refusal> {
        let mut search = Search::default();
        let syntax = match kind {
            Kind::AroundPlace => {
                search.center = Some(place_at(call, 2)?);
                search.shape = Some(Shape::radius_at(call, 4)?);
                options::GEORADIUS
            }
            Kind::AroundMember => {
                search.center = place_of_member(call, key, call.word(2))?;
                // Redis does not check the radius if the key does not exist.
                if search.center.is_some() {
                    search.shape = Some(Shape::radius_at(call, 3)?);
                }
                options::GEORADIUSBYMEMBER
            }
            Kind::Search => options::GEOSEARCH,
            Kind::SearchAndStore => {
                search.target = Some(call.word(1).clone());
                options::GEOSEARCHSTORE
            }
        };
        for at in syntax.options(call.words) {
            search.option(call, kind, key, at)?;
        }
        search.check(call, kind)?;
        Ok(search)
    }

    /// Reads the option at this position.
    fn option(
        &mut self,
        call: &mut Call<'_>,
        kind: Kind,
        key: &Bytes,
        at: usize,
    ) -> Result<(), Refusal> {
        let more = call.len() - 1 - at;
        let is_store = call.is(at, "STORE") || call.is(at, "STOREDIST");
        if call.is(at, "WITHDIST") {
            self.with_distance = true;
        } else if call.is(at, "WITHHASH") {
            self.with_score = true;
        } else if call.is(at, "WITHCOORD") {
            self.with_place = true;
        } else if call.is(at, "ANY") {
            self.any = true;
        } else if call.is(at, "ASC") || call.is(at, "DESC") {
            self.is_descending = Some(call.is(at, "DESC"));
        } else if call.is(at, "COUNT") && more > 0 {
            let count = usize::try_from(call.integer(at + 1)?).ok();
            let count = count.filter(|count| *count > 0);
            self.count = Some(count.ok_or("ERR COUNT must be > 0")?);
        } else if kind == Kind::SearchAndStore && call.is(at, "STOREDIST") {
            self.stores_distances = true;
        } else if kind.is_search() {
            self.area_option(call, key, at)?;
        } else if is_store && more > 0 && call.spec.has(Flags::WRITE) {
            self.target = Some(call.word(at + 1).clone());
            self.stores_distances = call.is(at, "STOREDIST");
        } else {
            return Err(SYNTAX_ERROR.into());
        }
        Ok(())
    }

    /// Reads an option of `GEOSEARCH` that gives the center or the shape.
    fn area_option(&mut self, call: &mut Call<'_>, key: &Bytes, at: usize) -> Result<(), Refusal> {
        let more = call.len() - 1 - at;
        let is_polygon = self.polygon.is_some();
        let is_other = |center| is_polygon || self.given_by.is_some_and(|it| it != center);
        let is_box = self
            .shape
            .is_some_and(|it| matches!(it.extent, Extent::Box(..)));
        let is_circle = self.shape.is_some() && !is_box;
        let has_area = self.shape.is_some() || self.given_by.is_some();
        if more > 0 && call.is(at, "FROMMEMBER") && !is_other(Center::Member) {
            self.center = place_of_member(call, key, call.word(at + 1))?;
            self.given_by = Some(Center::Member);
        } else if more > 1 && call.is(at, "FROMLONLAT") && !is_other(Center::Degrees) {
            self.center = Some(place_at(call, at + 1)?);
            self.given_by = Some(Center::Degrees);
        } else if more > 1 && call.is(at, "BYRADIUS") && !is_box && !is_polygon {
            self.shape = Some(Shape::radius_at(call, at + 1)?);
        } else if more > 2 && call.is(at, "BYBOX") && !is_circle && !is_polygon {
            self.shape = Some(Shape::box_at(call, at + 1)?);
        } else if more > 1 && call.is(at, "BYPOLYGON") && !has_area {
            let polygon = Polygon::parse(call, at + 1)?;
            (self.center, self.polygon) = (Some(polygon.center()), Some(polygon));
        } else {
            return Err(SYNTAX_ERROR.into());
        }
        Ok(())
    }

    fn check(&self, call: &Call<'_>, kind: Kind) -> Result<(), Refusal> {
        if self.target.is_some() && (self.with_distance || self.with_score || self.with_place) {
            let name = match kind {
                Kind::SearchAndStore => "GEOSEARCHSTORE",
                _ => "STORE option in GEORADIUS",
            };
            return Err(format!(
                "ERR {name} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )
            .into());
        }
        let name = String::from_utf8_lossy(call.word(0));
        let needs_both = kind.is_search() && self.polygon.is_none();
        if needs_both && self.given_by.is_none() {
            return Err(format!(
                "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}"
            )
            .into());
        }
        if needs_both && self.shape.is_none() {
            return Err(format!(
                "ERR exactly one of BYRADIUS and BYBOX can be specified for {name}"
            )
            .into());
        }
        match self.any && self.count.is_none() {
            true => Err("ERR the ANY argument requires COUNT argument".into()),
            false => Ok(()),
        }
    }

    /// The matching members in the order of their cells.
    fn near<'a>(&'a self, set: &'a SortedSet, feed: &'a PageFeed) -> impl Iterator<Item = Hit> {
        let cells = match (self.center, self.shape, &self.polygon) {
            (Some(center), Some(shape), _) => scores_around(center, shape.reach_m()),
            (Some(_), _, Some(polygon)) => polygon.scores(),
            _ => Vec::new(),
        };
        let distance = |center: Place, place| match &self.polygon {
            Some(polygon) => polygon.contains(place).then(|| center.distance(place)),
            None => self.shape?.distance(center, place),
        };
        let near = cells
            .into_iter()
            .flat_map(|scores| set.within(scores, feed));
        near.filter_map(move |(score, member)| {
            let place = Place::of_score(score);
            Some(Hit {
                distance_m: distance(self.center?, place)?,
                // It would keep its page in memory.
                member: Bytes::copy_from_slice(&member),
                score,
                place,
            })
        })
    }

    /// The matching members in the requested order.
    fn hits(&self, set: &SortedSet, feed: &PageFeed) -> Vec<Hit> {
        let count = self.count.unwrap_or(usize::MAX);
        // `COUNT` without `ANY` implies ascending order.
        let is_sorted = self.count.is_some() && !self.any;
        let keep_first = |hits: &mut Vec<Hit>| {
            let by_distance = |one: &Hit, other: &Hit| one.distance_m.total_cmp(&other.distance_m);
            match self.is_descending.or(is_sorted.then_some(false)) {
                Some(false) => hits.sort_by(by_distance),
                Some(true) => hits.sort_by(|one, other| by_distance(other, one)),
                None => {}
            }
            hits.truncate(count);
        };
        let mut hits = Vec::new();
        let most = if self.any { count } else { usize::MAX };
        for hit in self.near(set, feed).take(most) {
            if hits.len() >= kept_while_sorting(count) {
                keep_first(&mut hits);
            }
            hits.push(hit);
        }
        keep_first(&mut hits);
        hits
    }

    fn reply(&self, hit: Hit, unit_m: f64) -> Reply {
        let member = Reply::Bulk(hit.member);
        if !(self.with_distance || self.with_score || self.with_place) {
            return member;
        }
        let distance = || distance_reply(hit.distance_m / unit_m);
        let parts = [
            self.with_distance.then(distance),
            self.with_score.then_some(Reply::Integer(hit.score as i64)),
            self.with_place.then(|| place_reply(hit.place)),
        ];
        let parts = std::iter::once(member).chain(parts.into_iter().flatten());
        Reply::Array(parts.collect())
    }
}

fn search(call: &mut Call<'_>, kind: Kind) -> Outcome {
    let key = match kind {
        Kind::SearchAndStore => call.word(2),
        _ => call.word(1),
    };
    call.db.see::<SortedSet>(key)?;
    let search = Search::parse(call, kind, key)?;
    let unit_m = search.shape.map_or(1.0, |shape| shape.unit_m);
    let none = SortedSet::default();
    let feed = call.db.feed();
    let set = call.db.see::<SortedSet>(key)?.unwrap_or(&none);
    let Some(target) = &search.target else {
        let hits = search.hits(set, &feed);
        let options = [search.with_distance, search.with_score, search.with_place];
        let strings = 1 + 2 * options.into_iter().filter(|is_set| *is_set).count();
        feed.reserve_reply(strings * hits.len(), 0)?;
        let replies = hits.into_iter().map(|hit| search.reply(hit, unit_m));
        return Ok(Reply::Array(replies.collect()));
    };
    let entry = |hit: Hit| match search.stores_distances {
        true => (hit.distance_m / unit_m, hit.member),
        false => (hit.score, hit.member),
    };
    let result = match search.count {
        Some(_) => SortedSet::of(search.hits(set, &feed).into_iter().map(entry), &feed),
        None => SortedSet::of(search.near(set, &feed).map(entry), &feed),
    };
    let count = result.entries.len();
    call.db.put(target, result);
    let event = if kind.is_search() {
        "geosearchstore"
    } else {
        "georadiusstore"
    };
    call.notify_stored(target, Change::SortedSet, event);
    count_of(count)
}

pub(crate) const COMMANDS: &[Spec] = commands! { Geo:
    "GEORADIUS" -6 [WRITE DENYOOM] stored(&options::GEORADIUS)
        => |call| search(call, Kind::AroundPlace),
        "Returns or stores the members near a point";
    "GEORADIUS_RO" -6 [READONLY] key(R) => |call| search(call, Kind::AroundPlace),
        "Returns the members near a point";
    "GEORADIUSBYMEMBER" -5 [WRITE DENYOOM] stored(&options::GEORADIUSBYMEMBER)
        => |call| search(call, Kind::AroundMember),
        "Returns or stores the members near a member";
    "GEORADIUSBYMEMBER_RO" -5 [READONLY] key(R) => |call| search(call, Kind::AroundMember),
        "Returns the members near a member";
    "GEOSEARCH" -7 [READONLY] key(R) => |call| search(call, Kind::Search),
        "Returns the members in a circle, box or polygon";
    "GEOSEARCHSTORE" -8 [WRITE DENYOOM] two(W, R) => |call| search(call, Kind::SearchAndStore),
        "Stores the members in a circle, box or polygon";
};
