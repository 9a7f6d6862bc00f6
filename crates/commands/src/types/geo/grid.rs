//! The geohash grid.
//!
//! Each step halves the ranges of longitude and latitude. A cell's number interleaves the bits of
//! both, so nearby cells mostly have nearby numbers. A member's score is the number of its cell in
//! the finest grid.

use std::ops::Range;

/// Steps of the finest grid.
pub(super) const STEPS_MAX: u32 = 26;

/// The value that Redis uses.
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;

/// Half the equator in the Mercator projection.
const MERCATOR_MAX_M: f64 = 20_037_726.37;

const LONGITUDE_MAX: f64 = 180.0;
/// Where Mercator's projection ends.
const LATITUDE_MAX: f64 = 85.051_128_78;

/// A point in degrees.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Place {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

impl Place {
    pub(super) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    /// The center of the cell with this score.
    pub(super) fn of_score(score: f64) -> Place {
        let middle = Cell::of_number((score as i64).cast_unsigned())
            .area()
            .middle();
        Place {
            longitude: middle.longitude.clamp(-LONGITUDE_MAX, LONGITUDE_MAX),
            latitude: middle.latitude.clamp(-LATITUDE_MAX, LATITUDE_MAX),
        }
    }

    /// The score of a member at this point.
    pub(super) fn score(self) -> u64 {
        Cell::at(self, STEPS_MAX, LATITUDE_MAX).number()
    }

    /// The standard geohash, whose grid extends to the poles.
    pub(super) fn geohash(self) -> Vec<u8> {
        const DIGITS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let number = Cell::at(self, STEPS_MAX, 90.0).number();
        let digit = |index: u32| DIGITS[(number >> (47 - 5 * index) & 0x1f) as usize];
        // The score has no bits for the eleventh character.
        (0..10).map(digit).chain(*b"0").collect()
    }

    /// Meters along a meridian.
    pub(super) fn distance_in_latitude(self, other: Place) -> f64 {
        EARTH_RADIUS_M * (other.latitude.to_radians() - self.latitude.to_radians()).abs()
    }

    /// Meters between two places, by the haversine formula.
    pub(super) fn distance(self, other: Place) -> f64 {
        let half_sine = |one: f64, other: f64| ((other - one) / 2.0).sin();
        let longitudes = half_sine(self.longitude.to_radians(), other.longitude.to_radians());
        if longitudes == 0.0 {
            return self.distance_in_latitude(other);
        }
        let (latitude, other) = (self.latitude.to_radians(), other.latitude.to_radians());
        let latitudes = half_sine(latitude, other);
        let square = latitudes * latitudes + latitude.cos() * other.cos() * longitudes * longitudes;
        2.0 * EARTH_RADIUS_M * square.sqrt().asin()
    }
}

/// A bounding box.
#[derive(Clone, Copy, Debug)]
struct Area {
    least: Place,
    greatest: Place,
}

impl Area {
    fn middle(self) -> Place {
        Place {
            longitude: (self.least.longitude + self.greatest.longitude) / 2.0,
            latitude: (self.least.latitude + self.greatest.latitude) / 2.0,
        }
    }

    /// The box that extends these distances from a point.
    fn around(place: Place, width_m: f64, height_m: f64) -> Area {
        let up = (height_m / EARTH_RADIUS_M).to_degrees();
        // Meridians are closest at the side that is nearer to a pole.
        let outermost = match place.latitude < 0.0 {
            true => place.latitude - up,
            false => place.latitude + up,
        };
        let across = (width_m / EARTH_RADIUS_M / outermost.to_radians().cos()).to_degrees();
        Area {
            least: Place {
                longitude: place.longitude - across,
                latitude: place.latitude - up,
            },
            greatest: Place {
                longitude: place.longitude + across,
                latitude: place.latitude + up,
            },
        }
    }
}

/// A cell of the grid with so many steps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Cell {
    column: u32,
    row: u32,
    steps: u32,
}

/// Every other bit, every other two, and so on to half of them.
const EVERY_OTHER: [u64; 6] = [
    0x5555_5555_5555_5555,
    0x3333_3333_3333_3333,
    0x0f0f_0f0f_0f0f_0f0f,
    0x00ff_00ff_00ff_00ff,
    0x0000_ffff_0000_ffff,
    0x0000_0000_ffff_ffff,
];

/// The bits of a number, each with a zero before it.
fn spread(number: u32) -> u64 {
    let steps = EVERY_OTHER.iter().enumerate().take(5).rev();
    steps.fold(number.into(), |bits, (step, mask)| {
        (bits | bits << (1 << step)) & mask
    })
}

/// Every other bit of a number.
fn gathered(bits: u64) -> u32 {
    let steps = EVERY_OTHER.iter().skip(1).enumerate();
    let first = bits & EVERY_OTHER[0];
    steps.fold(first, |bits, (step, mask)| {
        (bits | bits >> (1 << step)) & mask
    }) as u32
}

impl Cell {
    fn at(place: Place, steps: u32, latitude_max: f64) -> Cell {
        let cells = f64::from(1_u32 << steps);
        let part = |value: f64, max: f64| ((value + max) / (max + max) * cells) as u32;
        Cell {
            column: part(place.longitude, LONGITUDE_MAX),
            row: part(place.latitude, latitude_max),
            steps,
        }
    }

    fn of_number(number: u64) -> Cell {
        Cell {
            column: gathered(number >> 1),
            row: gathered(number),
            steps: STEPS_MAX,
        }
    }

    fn number(self) -> u64 {
        spread(self.column) << 1 | spread(self.row)
    }

    fn area(self) -> Area {
        let cells = f64::from(1_u32 << self.steps);
        let edge = |number: f64, max: f64| -max + number / cells * (max + max);
        let corner = |further: f64| Place {
            longitude: edge(f64::from(self.column) + further, LONGITUDE_MAX),
            latitude: edge(f64::from(self.row) + further, LATITUDE_MAX),
        };
        Area {
            least: corner(0.0),
            greatest: corner(1.0),
        }
    }

    /// The cell this many columns east and rows north. The grid wraps around.
    fn neighbour(self, east: i32, north: i32) -> Cell {
        let mask = (1 << self.steps) - 1;
        let moved = |number: u32, by: i32| match by {
            0 => number,
            by => number.wrapping_add_signed(by) & mask,
        };
        Cell {
            column: moved(self.column, east),
            row: moved(self.row, north),
            ..self
        }
    }

    /// The scores of all places in it.
    fn scores(self) -> Range<f64> {
        let shift = 2 * (STEPS_MAX - self.steps);
        let score = |number: u64| (number << shift) as f64;
        score(self.number())..score(self.number() + 1)
    }
}

/// The neighbours of a cell by columns to the east and rows to the north, in the order in which
/// Redis looks through them.
const AROUND: [(i32, i32); 9] = [
    (0, 0),
    (0, 1),
    (0, -1),
    (1, 0),
    (-1, 0),
    (1, 1),
    (-1, 1),
    (1, -1),
    (-1, -1),
];

/// The finest grid in which a cell and its neighbours contain a circle.
fn steps_for(radius_m: f64, latitude: f64) -> u32 {
    if radius_m == 0.0 {
        return STEPS_MAX;
    }
    let (mut radius_m, mut steps) = (radius_m, -1);
    while radius_m < MERCATOR_MAX_M {
        radius_m *= 2.0;
        steps += 1;
    }
    // Towards the poles cells become narrow.
    steps -= i32::from(latitude.abs() > 66.0) + i32::from(latitude.abs() > 80.0);
    steps.clamp(1, STEPS_MAX as i32) as u32
}

/// The score ranges that contain all members near a point: within `width_m` and `height_m` to each
/// side, and `radius_m` to the corners. They are in the order in which Redis searches them, because
/// unsorted replies show that order.
pub(super) fn scores_around(
    place: Place,
    (width_m, height_m, radius_m): (f64, f64, f64),
) -> Vec<Range<f64>> {
    scores_near(place, Area::around(place, width_m, height_m), radius_m)
}

/// As [`scores_around`], for the bounding box of some places.
pub(super) fn scores_between(center: Place, places: &[Place]) -> Vec<Range<f64>> {
    let corner = |pick: fn(f64, f64) -> f64| {
        let both = |one: Place, other: Place| Place {
            longitude: pick(one.longitude, other.longitude),
            latitude: pick(one.latitude, other.latitude),
        };
        places.iter().copied().reduce(both).unwrap_or(center)
    };
    let (least, greatest) = (corner(f64::min), corner(f64::max));
    let corners = [least, greatest]
        .into_iter()
        .flat_map(|Place { latitude, .. }| {
            [least, greatest].map(|Place { longitude, .. }| Place {
                longitude,
                latitude,
            })
        });
    let radius_m = corners.map(|it| center.distance(it)).fold(0.0, f64::max);
    // The centroid of a polygon that spans half of the earth may be far outside of it.
    if greatest.longitude - least.longitude >= LONGITUDE_MAX || !center.is_valid() {
        let all = 0.0..f64::INFINITY;
        return vec![all];
    }
    scores_near(center, Area { least, greatest }, radius_m)
}

fn scores_near(place: Place, asked: Area, radius_m: f64) -> Vec<Range<f64>> {
    let mut steps = steps_for(radius_m, place.latitude);
    let at = |steps| Cell::at(place, steps, LATITUDE_MAX);
    let area = |east, north| at(steps).neighbour(east, north).area();
    let is_too_fine = area(0, 1).greatest.latitude < asked.greatest.latitude
        || area(0, -1).least.latitude > asked.least.latitude
        || area(1, 0).greatest.longitude < asked.greatest.longitude
        || area(-1, 0).least.longitude > asked.least.longitude;
    if steps > 1 && is_too_fine {
        steps -= 1;
    }
    let middle = at(steps);
    let within = middle.area();
    // Whether the search area crosses this side of the center cell.
    let is_reached = |(east, north): &(i32, i32)| {
        let is_beyond = match east {
            1 => within.greatest.longitude <= asked.greatest.longitude,
            -1 => within.least.longitude >= asked.least.longitude,
            _ => true,
        };
        is_beyond
            && match north {
                1 => within.greatest.latitude <= asked.greatest.latitude,
                -1 => within.least.latitude >= asked.least.latitude,
                _ => true,
            }
    };
    let mut cells: Vec<Cell> = Vec::new();
    for step in AROUND.iter().filter(|step| steps < 2 || is_reached(step)) {
        let cell = middle.neighbour(step.0, step.1);
        // In a coarse grid, neighbours can be the same cell. Redis skips consecutive duplicates,
        // except of the first cell.
        if cells.len() < 2 || cells.last() != Some(&cell) {
            cells.push(cell);
        }
    }
    cells.into_iter().map(Cell::scores).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn bits_are_spread_and_gathered(one: u32, other: u32) {
            let both = spread(one) << 1 | spread(other);
            prop_assert_eq!((gathered(both >> 1), gathered(both)), (one, other));
            prop_assert_eq!(spread(one) & !EVERY_OTHER[0], 0);
        }

        #[test]
        fn a_place_is_among_the_scores_around_it(
            longitude in -180.0..180.0,
            latitude in -85.0..85.0,
            radius_m in 0.0..1e7,
        ) {
            let place = Place { longitude, latitude };
            let score = place.score() as f64;
            let near = scores_around(place, (radius_m, radius_m, radius_m));
            prop_assert!(near[0].contains(&score));
            let middle = Place::of_score(score);
            prop_assert!(place.distance(middle) < 1.0);
        }
    }
}
