//! Distances between vectors, with the same bits on every CPU.
//!
//! Replicas evaluate checks and indexes themselves, so they must agree. The terms are always summed
//! in 16 lanes, and then the lanes in their order. Fused multiply-add and the library's own
//! reductions are avoided, because their rounding depends on the instruction set.

use pyql_base::error::Result;
use wide::bytemuck::cast;
use wide::{f32x16, i32x16, u16x16, u16x32, u32x16};

use super::{HALF_SCALE, SIGN, Vector, width};
use crate::packed::Kind;

const LANES: usize = 16;

#[cfg(target_endian = "big")]
compile_error!("the elements of vectors are decoded for a little-endian CPU");

/// A measure of how far apart two vectors are.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Metric {
    /// The operator `<->`.
    Euclidean,
    /// The operator `<#>`.
    NegativeProduct,
    /// The operator `<=>`.
    Cosine,
    /// The operator `<+>`.
    Taxicab,
}

impl Metric {
    /// All metrics, in the order of their declaration.
    pub const ALL: [Metric; 4] = [
        Metric::Euclidean,
        Metric::NegativeProduct,
        Metric::Cosine,
        Metric::Taxicab,
    ];
}

/// A vector that is decoded once, to be compared with many others.
pub struct Target {
    blocks: Vec<f32x16>,
    dimensions: usize,
    squared_norm: f64,
}

impl Target {
    /// Decodes a vector.
    pub fn new(vector: Vector<'_>) -> Target {
        let dimensions = vector.dimensions();
        let mut blocks = Vec::with_capacity(dimensions.div_ceil(LANES));
        let mut squares = f32x16::splat(0.0);
        for bytes in vector.bytes.chunks(LANES * width(vector.kind)) {
            let block = decode(vector.kind, bytes);
            squares += block * block;
            blocks.push(block);
        }
        Target {
            blocks,
            dimensions,
            squared_norm: total(squares),
        }
    }

    /// The distance from a vector. Fails if it has another number of elements.
    pub fn distance(&self, metric: Metric, from: Vector<'_>) -> Result<f64> {
        from.expect_same_dimensions(self.dimensions)?;
        Ok(match metric {
            Metric::Euclidean => self.sum(from, |a, b| (a - b) * (a - b)).sqrt(),
            Metric::NegativeProduct => -self.sum(from, |a, b| a * b),
            Metric::Taxicab => self.sum(from, |a, b| (a - b).abs()),
            Metric::Cosine => {
                let mut squares = f32x16::splat(0.0);
                let product = self.sum(from, |a, b| {
                    squares += a * a;
                    a * b
                });
                1.0 - (product / (total(squares) * self.squared_norm).sqrt()).clamp(-1.0, 1.0)
            }
        })
    }

    #[inline(always)]
    fn sum(&self, from: Vector<'_>, mut term: impl FnMut(f32x16, f32x16) -> f32x16) -> f64 {
        let mut sums = f32x16::splat(0.0);
        let blocks = from.bytes.chunks(LANES * width(from.kind));
        for (bytes, own) in blocks.zip(&self.blocks) {
            sums += term(decode(from.kind, bytes), *own);
        }
        total(sums)
    }
}

fn total(lanes: f32x16) -> f64 {
    lanes.to_array().into_iter().sum::<f32>().into()
}

/// Does what [`Vector::elements`] does, for all lanes at once.
#[inline(always)]
fn decode(kind: Kind, bytes: &[u8]) -> f32x16 {
    if let Ok(bytes) = <[u8; 4 * LANES]>::try_from(bytes) {
        let pairs: u16x32 = cast(bytes);
        let keys: u32x16 = cast((pairs << 8_u32) | (pairs >> 8_u32));
        cast(words((keys << 16_u32) | (keys >> 16_u32)))
    } else if let (Kind::Halfvec, Ok(bytes)) = (kind, <[u8; 2 * LANES]>::try_from(bytes)) {
        let pairs: u16x16 = cast(bytes);
        let keys = ((pairs << 8_u32) | (pairs >> 8_u32)).to_array();
        let words = words(u32x16::from_array(keys.map(u32::from)) << 16_u32);
        let magnitudes = (words & u32x16::splat(0x7fff_0000)) >> 3_u32;
        let unscaled: f32x16 = cast((words & u32x16::splat(SIGN)) | magnitudes);
        unscaled * f32x16::splat(HALF_SCALE)
    } else {
        padded(Vector { kind, bytes })
    }
}

#[inline(always)]
fn words(keys: u32x16) -> u32x16 {
    let inverted: i32x16 = cast(!keys);
    let is_negative: u32x16 = cast(inverted >> 31_u32);
    keys ^ (is_negative | u32x16::splat(SIGN))
}

/// Fills the lanes after the last elements with zeros.
#[cold]
fn padded(rest: Vector<'_>) -> f32x16 {
    let mut elements = rest.elements();
    f32x16::from_array(std::array::from_fn(|_| elements.next().unwrap_or(0.0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packed::vector::pack;

    fn scalar_sum(one: Vector<'_>, other: Vector<'_>, term: fn(f32, f32) -> f32) -> f64 {
        let mut lanes = [0.0_f32; LANES];
        for (at, (a, b)) in one.elements().zip(other.elements()).enumerate() {
            lanes[at % LANES] += term(a, b);
        }
        lanes.into_iter().sum::<f32>().into()
    }

    #[test]
    fn simd_has_the_bits_of_scalar_arithmetic() {
        for kind in [Kind::Vector, Kind::Halfvec] {
            for count in [1_i16, 8, 15, 16, 17, 40, 384] {
                let values = [7, 11].map(|step| {
                    let element = |at: i16| Ok(f32::from(at * step % 101 - 50) / 37.0);
                    pack(kind, (0..count).map(element)).unwrap()
                });
                let one = Vector::of(&values[0]);
                let other = Vector::of(&values[1]);
                let product = |left, right| scalar_sum(left, right, |a, b| a * b);
                let norms = (product(one, one) * product(other, other)).sqrt();
                let expected = [
                    scalar_sum(one, other, |a, b| (a - b) * (a - b)).sqrt(),
                    -product(one, other),
                    1.0 - (product(one, other) / norms).min(1.0),
                    scalar_sum(one, other, |a, b| (a - b).abs()),
                ];
                let found =
                    Metric::ALL.map(|metric| Target::new(other).distance(metric, one).unwrap());
                assert_eq!(found, expected, "{kind:?}({count})");
            }
        }
    }
}
