//! Geospatial indexes: sorted sets whose scores are geohashes.

mod grid;
mod polygon;
pub(crate) mod search;

use std::ops::Range;

use bytes::Bytes;

use self::grid::Place;
use crate::args::SYNTAX_ERROR;
use crate::btree::PageFeed;
use crate::call::{Call, Outcome};
use crate::spec::{Spec, commands};
use crate::types::zset::{Scored, SortedSet, sort_key_of_score, zadd};
use crate::{Args, Refusal, Reply};

impl SortedSet {
    /// The members in a half-open range of scores.
    fn within<'a>(
        &'a self,
        scores: Range<f64>,
        feed: &'a PageFeed,
    ) -> impl Iterator<Item = Scored> {
        let before = |end: f64| {
            self.entries
                .count_before(&sort_key_of_score(end).to_be_bytes())
        };
        let within = before(scores.start)..before(scores.end);
        let short = self.entries.read_short(within.clone());
        let long = short.is_none().then(|| self.entries.walk(within, feed));
        let long = long.into_iter().flatten().map(|(_, entry)| entry);
        short.into_iter().flatten().chain(long)
    }
}

/// Reads a longitude and a latitude.
fn place_at(call: &Call<'_>, index: usize) -> Result<Place, Refusal> {
    let (longitude, latitude) = (call.float(index)?, call.float(index + 1)?);
    let place = Place {
        longitude,
        latitude,
    };
    let why = || format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}").into();
    place.is_valid().then_some(place).ok_or_else(why)
}

/// Meters in a unit.
fn unit_at(call: &Call<'_>, index: usize) -> Result<f64, Refusal> {
    let units = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
    let why = "ERR unsupported unit provided. please use M, KM, FT, MI";
    call.choice(index, &units).ok_or(why.into())
}

/// Formats a distance.
fn distance_reply(distance: f64) -> Reply {
    Reply::Bulk(format!("{distance:.4}").into())
}

fn place_reply(place: Place) -> Reply {
    let degrees = |number: f64| {
        let text = format!("{number:.17}");
        let text = text.trim_end_matches('0').trim_end_matches('.');
        Reply::Double(Bytes::from(
            if text == "-0" { "0" } else { text }.to_owned(),
        ))
    };
    Reply::Array(vec![degrees(place.longitude), degrees(place.latitude)])
}

fn geoadd(call: &mut Call<'_>) -> Outcome {
    let (mut at, mut only_new, mut only_old) = (2, false, false);
    while at < call.len() {
        if call.is(at, "NX") {
            only_new = true;
        } else if call.is(at, "XX") {
            only_old = true;
        } else if !call.is(at, "CH") {
            break;
        }
        at += 1;
    }
    let places = call.rest(at);
    if !places.len().is_multiple_of(3) || only_new && only_old {
        return Err(SYNTAX_ERROR.into());
    }
    let mut words = call.words[..at].to_vec();
    for (index, member) in (at..).step_by(3).zip(places.iter().skip(2).step_by(3)) {
        let score = place_at(call, index)?.score();
        words.extend([score.to_string().into(), member.clone()]);
    }
    zadd(&mut Call::new(call.db, call.spec, &words))
}

/// The coordinates of the members that the command names.
fn places_of(call: &mut Call<'_>) -> Result<Vec<Option<Place>>, Refusal> {
    let members = call.rest(2);
    let set = call.see::<SortedSet>(1)?;
    let place = |member| Some(Place::of_score(set?.score_of(member)?));
    Ok(members.iter().map(|member| place(member)).collect())
}

fn geopos(call: &mut Call<'_>) -> Outcome {
    let places = places_of(call)?.into_iter();
    let replies = places.map(|place| place.map_or(Reply::NilArray, place_reply));
    Ok(Reply::Array(replies.collect()))
}

fn geohash(call: &mut Call<'_>) -> Outcome {
    let places = places_of(call)?.into_iter();
    let text = |place: Place| Reply::Bulk(place.geohash().into());
    let replies = places.map(|place| place.map_or(Reply::Nil, text));
    Ok(Reply::Array(replies.collect()))
}

fn geodist(call: &mut Call<'_>) -> Outcome {
    let unit_m = match call.len() {
        4 => 1.0,
        5 => unit_at(call, 4)?,
        _ => return Err(SYNTAX_ERROR.into()),
    };
    let places = places_of(call)?;
    Ok(match places[..] {
        [Some(one), Some(other), ..] => distance_reply(one.distance(other) / unit_m),
        _ => Reply::Nil,
    })
}

pub(crate) const COMMANDS: &[Spec] = commands! { Geo:
    "GEOADD" -5 [WRITE DENYOOM] key(W) => geoadd, "Adds members with coordinates";
    "GEOPOS" -2 [READONLY] key(R) => geopos, "Returns the coordinates of members";
    "GEOHASH" -2 [READONLY] key(R) => geohash, "Returns the geohashes of members";
    "GEODIST" -4 [READONLY] key(R) => geodist, "Returns the distance between two members";
};
