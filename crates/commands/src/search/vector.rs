//! Distances between vectors, and bounds on them from 8-bit codes.
//!
//! ```text
//! code       scale 8 | length 8 | length of the rounding error 8 | outliers, if the scale is
//!            negated | a signed byte for each dimension
//! outliers   count 1 | (dimension 2 | component 4) ...
//! ```
//!
//! Some embedding models give each vector a few large components, which would make the scale too
//! coarse for all others. These *outliers* are stored exactly, and their bytes are 0.
//!
//! By the Cauchy-Schwarz inequality, rounding one vector changes its dot product with another by
//! at most the length of the error times the length of the other.
//!
//! **Invariants**
//!
//! 1. [`Probe::distance`] is within [`Probe::bounds`] and [`Probe::close_bounds`] of
//!    the vector's code.
//! 2. An index may mix both [forms](CodeForm) of codes.

use bytes::{Buf, BufMut};

pub(super) const DIMENSIONS_MAX: usize = 4_096;

/// It stands for the codes of a field with too many vectors for the free memory, and bounds no
/// distance. It is shorter than any code.
pub(super) const WIDE: &[u8] = &[0];

const OUTLIER_BYTES: usize = size_of::<u16>() + size_of::<f32>();

/// A code has at most one outlier for so many dimensions, which makes it a tenth longer.
const DIMENSIONS_PER_OUTLIER: usize = 64;

/// A code has outliers only if that divides its scale by more than this.
const OUTLIER_GAIN_MIN: f32 = 2.0;

/// The greatest component of a code, and of a rounded query. Their dot product fits into an `i32`.
const CODE_MAX: f64 = 127.0;
const QUERY_MAX: f64 = 4_095.0;

/// An upper bound of the relative error of the arithmetic itself.
const SLACK: f64 = 1e-10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Metric {
    /// The square of the Euclidean distance.
    L2,
    /// One minus the dot product.
    InnerProduct,
    /// One minus the cosine. A zero vector has the distance 1 from all.
    Cosine,
}

impl Metric {
    pub(super) const ALL: [Metric; 3] = [Metric::L2, Metric::InnerProduct, Metric::Cosine];

    pub(super) fn named(name: &str) -> Option<Metric> {
        Metric::ALL.into_iter().find(|metric| metric.name() == name)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Metric::L2 => "L2",
            Metric::InnerProduct => "IP",
            Metric::Cosine => "COSINE",
        }
    }
}

/// The vectors of one field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Space {
    pub(super) dimensions: usize,
    pub(super) metric: Metric,
}

impl Space {
    /// Reads little-endian floats. The error says what is wrong with them.
    pub(super) fn decode(self, blob: &[u8]) -> Result<Vec<f32>, String> {
        let expected = self.dimensions * size_of::<f32>();
        if blob.len() != expected {
            let size = blob.len();
            return Err(format!(
                "vector blob size ({size}) does not match index's expected size ({expected})"
            ));
        }
        self.check(
            blob.as_chunks()
                .0
                .iter()
                .map(|bytes| f32::from_le_bytes(*bytes))
                .collect(),
        )
    }

    pub(super) fn check(self, vector: Vec<f32>) -> Result<Vec<f32>, String> {
        if vector.len() != self.dimensions {
            return Err(format!(
                "vector has {} dimensions instead of {}",
                vector.len(),
                self.dimensions
            ));
        }
        if !vector.iter().all(|component| component.is_finite()) {
            return Err("vector has a component that is not a finite number".to_owned());
        }
        Ok(vector)
    }
}

fn dot(left: &[f32], right: &[f32]) -> f64 {
    left.iter()
        .zip(right)
        .map(|(left, right)| f64::from(*left) * f64::from(*right))
        .sum()
}

fn length_of(vector: &[f32]) -> f64 {
    dot(vector, vector).sqrt()
}

/// A vector as `scale` times integers.
#[derive(Debug)]
struct Rounded {
    integers: Vec<i16>,
    scale: f64,
    error: f64,
}

impl Rounded {
    fn of(vector: &[f32], integer_max: f64) -> Rounded {
        let greatest = vector
            .iter()
            .map(|component| component.abs())
            .fold(f32::MIN_POSITIVE, f32::max);
        let scale = f64::from(greatest) / integer_max;
        let mut integers = Vec::with_capacity(vector.len());
        let mut squared_error = 0.0;
        for component in vector.iter().copied().map(f64::from) {
            let integer = (component / scale + 0.5_f64.copysign(component)) as i16;
            let error = component - scale * f64::from(integer);
            squared_error += error * error;
            integers.push(integer);
        }
        Rounded {
            integers,
            scale,
            error: squared_error.sqrt(),
        }
    }
}

/// The dimensions of the outliers of a vector.
fn outliers_of(vector: &[f32]) -> Vec<usize> {
    let count_max = vector.len().div_ceil(DIMENSIONS_PER_OUTLIER);
    if count_max == vector.len() {
        return Vec::new();
    }
    let mut sizes = Vec::from_iter(vector.iter().map(|component| component.abs()));
    let (largest, &mut limit, _) =
        sizes.select_nth_unstable_by(count_max, |left, right| right.total_cmp(left));
    if largest.iter().all(|size| *size <= OUTLIER_GAIN_MIN * limit) {
        return Vec::new();
    }
    Vec::from_iter((0..vector.len()).filter(|dimension| vector[*dimension].abs() > limit))
}

/// How a vector is encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum CodeForm {
    /// Its largest components are listed separately.
    #[default]
    WithOutliers,
    /// As release 0.5.0 has stored it.
    Plain,
}

pub(super) fn put_code(vector: &[f32], form: CodeForm, out: &mut Vec<u8>) {
    let outliers = match form {
        CodeForm::WithOutliers => outliers_of(vector),
        CodeForm::Plain => Vec::new(),
    };
    let mut others = vector.to_vec();
    for dimension in &outliers {
        others[*dimension] = 0.0;
    }
    let rounded = Rounded::of(&others, CODE_MAX);
    let sign = if outliers.is_empty() { 1.0 } else { -1.0 };
    out.put_f64_le(sign * rounded.scale);
    out.put_f64_le(length_of(vector));
    out.put_f64_le(rounded.error);
    if !outliers.is_empty() {
        out.put_u8(outliers.len() as u8);
    }
    for dimension in outliers {
        out.put_u16_le(dimension as u16);
        out.put_f32_le(vector[dimension]);
    }
    out.extend(rounded.integers.iter().map(|integer| *integer as u8));
}

/// The parts of a stored code.
struct Code<'a> {
    scale: f64,
    length: f64,
    error: f64,
    outliers: &'a [[u8; OUTLIER_BYTES]],
    integers: &'a [u8],
}

impl<'a> Code<'a> {
    fn read(bytes: &mut &'a [u8], dimensions: usize) -> Option<Code<'a>> {
        let scale = bytes.try_get_f64_le().ok()?;
        let length = bytes.try_get_f64_le().ok()?;
        let error = bytes.try_get_f64_le().ok()?;
        let count = if scale < 0.0 {
            bytes.try_get_u8().ok()?
        } else {
            0
        };
        let outliers = bytes.split_off(..OUTLIER_BYTES * usize::from(count))?;
        Some(Code {
            scale: scale.abs(),
            length,
            error,
            outliers: outliers.as_chunks().0,
            integers: bytes.split_off(..dimensions)?,
        })
    }

    /// The square of the length of the vector as it was rounded.
    fn rounded_square(&self) -> f64 {
        let square = |integer: &u8| i32::from(integer.cast_signed()).pow(2);
        let integers: i32 = self.integers.iter().map(square).sum();
        let outliers = self
            .outliers
            .iter()
            .map(|&[_, _, component @ ..]| f64::from(f32::from_le_bytes(component)).powi(2));
        self.scale.powi(2) * f64::from(integers) + outliers.sum::<f64>()
    }

    /// What the outliers add to the dot product with a vector.
    fn outlier_dot(&self, vector: &[f32]) -> f64 {
        let product = |&[low, high, ref component @ ..]: &[u8; OUTLIER_BYTES]| {
            let other = vector.get(usize::from(u16::from_le_bytes([low, high])))?;
            Some(f64::from(*other) * f64::from(f32::from_le_bytes(*component)))
        };
        self.outliers.iter().filter_map(product).sum()
    }
}

/// A dot product, and the most by which the true one can differ.
struct Estimate {
    dot: f64,
    error: f64,
}

/// The dot product with the signed bytes of a code. Separate sums let the additions overlap.
fn mixed_dot(vector: &[f32], integers: &[u8]) -> f64 {
    let product = |component: f32, integer: u8| f64::from(component) * f64::from(integer as i8);
    let mut sums = [0.0; 8];
    let (components, last_components) = vector.as_chunks::<8>();
    let (integers, last_integers) = integers.as_chunks::<8>();
    for (components, integers) in components.iter().zip(integers) {
        for lane in 0..sums.len() {
            sums[lane] += product(components[lane], integers[lane]);
        }
    }
    for (component, integer) in last_components.iter().zip(last_integers) {
        sums[0] += product(*component, *integer);
    }
    sums.iter().sum()
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) lower: f32,
    pub(super) upper: f32,
}

/// The vector of a query.
#[derive(Debug)]
pub(super) struct Probe {
    vector: Vec<f32>,
    length: f64,
    rounded: Rounded,
    metric: Metric,
}

impl Probe {
    pub(super) fn new(vector: Vec<f32>, metric: Metric) -> Probe {
        Probe {
            length: length_of(&vector),
            rounded: Rounded::of(&vector, QUERY_MAX),
            vector,
            metric,
        }
    }

    pub(super) fn distance(&self, other: &[f32]) -> f32 {
        let own = &self.vector;
        let distance = match self.metric {
            Metric::L2 => {
                let pairs = own.iter().zip(other);
                pairs
                    .map(|(own, other)| (f64::from(*own) - f64::from(*other)).powi(2))
                    .sum()
            }
            Metric::InnerProduct => 1.0 - dot(own, other),
            Metric::Cosine => {
                let lengths = (dot(own, own) * dot(other, other))
                    .sqrt()
                    .max(f64::MIN_POSITIVE);
                (1.0 - dot(own, other) / lengths).max(0.0)
            }
        };
        distance as f32
    }

    /// Bounds on the distance to the nearest of the vectors with these codes.
    pub(super) fn bounds(&self, codes: &[u8]) -> Bounds {
        let own = &self.rounded;
        self.bounds_by(codes, |code| {
            let integers = f64::from(integer_dot(&own.integers, code.integers));
            Estimate {
                dot: own.scale * code.scale * integers + code.outlier_dot(&self.vector),
                error: self.length * code.error + own.error * (code.length + code.error),
            }
        })
    }

    /// As [`Probe::bounds`], but closer and several times slower.
    ///
    /// The query is a multiple of the rounded vector, plus a rest at a right angle to it. The dot
    /// product of that multiple with the rounding error follows from the lengths in the code. So
    /// only the rest is uncertain, and it is short for the vectors that are near.
    pub(super) fn close_bounds(&self, codes: &[u8]) -> Bounds {
        self.bounds_by(codes, |code| {
            let query_dot = code.scale * mixed_dot(&self.vector, code.integers)
                + code.outlier_dot(&self.vector);
            let rounded_square = code.rounded_square();
            let error_dot = (code.length.powi(2) - rounded_square - code.error.powi(2)) / 2.0;
            let multiple = query_dot / rounded_square.max(f64::MIN_POSITIVE);
            let rest_square = (1.0 + SLACK) * self.length.powi(2) - multiple * query_dot;
            Estimate {
                dot: query_dot + multiple * error_dot,
                error: rest_square.max(0.0).sqrt() * code.error,
            }
        })
    }

    fn bounds_by(&self, mut codes: &[u8], estimate: impl Fn(&Code<'_>) -> Estimate) -> Bounds {
        let mut bounds = Bounds {
            lower: f32::INFINITY,
            upper: f32::INFINITY,
        };
        if codes == WIDE {
            bounds.lower = f32::NEG_INFINITY;
        }
        while let Some(code) = Code::read(&mut codes, self.vector.len()) {
            let length = code.length;
            let lengths = self.length * length;
            let Estimate { dot, error } = estimate(&code);
            let dot_error = error + SLACK * lengths;
            let (estimate, margin) = match self.metric {
                Metric::L2 => {
                    let squares = self.length * self.length + length * length;
                    (squares - 2.0 * dot, 2.0 * dot_error + SLACK * squares)
                }
                Metric::InnerProduct => (1.0 - dot, dot_error + SLACK),
                Metric::Cosine => {
                    let inverse = 1.0 / lengths.max(f64::MIN_POSITIVE);
                    (1.0 - dot * inverse, dot_error * inverse)
                }
            };
            bounds.lower = bounds.lower.min((estimate - margin) as f32);
            bounds.upper = bounds.upper.min((estimate + margin) as f32);
        }
        bounds
    }
}

pub(super) fn integer_dot(query: &[i16], code: &[u8]) -> i32 {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") {
        // SAFETY: the processor has AVX2.
        return unsafe { avx2_dot(query, code) };
    }
    portable_dot(query, code)
}

/// The compiler turns this into the vector instructions that all processors of the target have.
pub(super) fn portable_dot(query: &[i16], code: &[u8]) -> i32 {
    query
        .iter()
        .zip(code)
        .map(|(left, right)| i32::from(*left) * i32::from(right.cast_signed()))
        .sum()
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn avx2_dot(query: &[i16], code: &[u8]) -> i32 {
    use std::arch::x86_64::{
        __m128i, __m256i, _mm256_add_epi32, _mm256_cvtepi8_epi16, _mm256_madd_epi16,
        _mm256_setzero_si256,
    };
    use std::mem::transmute;

    let (query, query_rest) = query.as_chunks();
    let (code, code_rest) = code.as_chunks();
    let mut sums = _mm256_setzero_si256();
    // SAFETY: any bits are valid for arrays of integers and for vector registers.
    let sums = unsafe {
        for (query, code) in query.iter().zip(code) {
            let query = transmute::<[i16; 16], __m256i>(*query);
            let code = _mm256_cvtepi8_epi16(transmute::<[u8; 16], __m128i>(*code));
            sums = _mm256_add_epi32(sums, _mm256_madd_epi16(query, code));
        }
        transmute::<__m256i, [i32; 8]>(sums)
    };
    sums.iter().sum::<i32>() + portable_dot(query_rest, code_rest)
}
