//! Polygons. Their edges are straight lines in the plane of longitude and latitude.

use std::ops::Range;

use super::grid::{Place, scores_between};
use super::place_at;
use crate::call::Call;
use crate::{Refusal, integer};

/// The most vertices. Every member near the polygon is tested against all of its edges.
const VERTICES_MAX: usize = 10_000;

pub(super) struct Polygon(Vec<Place>);

impl Polygon {
    /// Parses the number of vertices at this position, and the vertices after it.
    pub(super) fn parse(call: &Call<'_>, at: usize) -> Result<Polygon, Refusal> {
        let count = integer(call.word(at)).ok_or("ERR invalid number of vertices")?;
        let count = usize::try_from(count).ok();
        let count = count.filter(|count| (3..=call.rest(at + 1).len() / 2).contains(count));
        let count = count.ok_or("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")?;
        if count > VERTICES_MAX {
            let why = format!("ERR a polygon can have at most {VERTICES_MAX} vertices");
            return Err(call.db.over_limit(why));
        }
        let vertices = (0..count).map(|index| place_at(call, at + 1 + 2 * index));
        vertices.collect::<Result<_, _>>().map(Polygon)
    }

    /// The point of the earth's surface above the mean of its vertices. Distances count from there.
    pub(super) fn center(&self) -> Place {
        let (mut x, mut y, mut z) = (0.0, 0.0, 0.0);
        for vertex in &self.0 {
            let (longitude, latitude) =
                (vertex.longitude.to_radians(), vertex.latitude.to_radians());
            x += latitude.cos() * longitude.cos();
            y += latitude.cos() * longitude.sin();
            z += latitude.sin();
        }
        Place {
            longitude: f64::atan2(y, x).to_degrees(),
            latitude: f64::atan2(z, f64::hypot(x, y)).to_degrees(),
        }
    }

    /// The score ranges that contain all members inside it.
    pub(super) fn scores(&self) -> Vec<Range<f64>> {
        scores_between(self.center(), &self.0)
    }

    /// Whether a ray to the east crosses an odd number of its edges.
    pub(super) fn contains(&self, place: Place) -> bool {
        let previous = self.0.last().into_iter().chain(&self.0);
        let crossed = self.0.iter().zip(previous).filter(|(one, other)| {
            let (east, north) = (
                other.longitude - one.longitude,
                other.latitude - one.latitude,
            );
            (one.latitude > place.latitude) != (other.latitude > place.latitude)
                && place.longitude < east * (place.latitude - one.latitude) / north + one.longitude
        });
        crossed.count() % 2 == 1
    }
}
