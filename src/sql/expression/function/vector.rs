//! The functions and operators of the extension pgvector.
//!
//! Not handled: `sparsevec`, and the functions that only implement casts, aggregates and indexes.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_types::compare::compare;
use pyql_types::packed::Kind;
use pyql_types::packed::bits::Bits;
use pyql_types::packed::vector::{Metric, Target, Vector, overflows, pack, rounds_to_zero};
use pyql_types::{Type, Value};

use super::definition::{Definition, aggregate, scalar};
use super::{Accumulator, Intrinsic, reduce};
use crate::context::Context;

/// The setting that lets a server use its approximate indexes in native mode.
pub const APPROXIMATE_SEARCH: &str = "pyql.approximate_search";

/// The settings of those indexes.
pub const INDEX_SETTINGS: [&str; 7] = [
    "hnsw.ef_search",
    "hnsw.iterative_scan",
    "hnsw.max_scan_tuples",
    "hnsw.scan_mem_multiplier",
    "ivfflat.iterative_scan",
    "ivfflat.max_probes",
    "ivfflat.probes",
];

/// Whether the owner has turned on [`APPROXIMATE_SEARCH`] for the database. The defaults of roles do
/// not count, since each role can change its own.
pub fn owner_allows_approximation(context: &Context) -> bool {
    let is_on = |value: &str| {
        let read = pyql_types::text::input(value, &Type::Bool, context.io());
        matches!(read, Ok(Value::Bool(true)))
    };
    let all = context.catalog.defaults.iter();
    all.filter(|defaults| defaults.of.user.is_none())
        .filter(|defaults| {
            defaults
                .of
                .cluster
                .is_some_and(|id| id.oid() == context.database_oid)
        })
        .flat_map(|defaults| &defaults.settings)
        .any(|(name, value)| name == APPROXIMATE_SEARCH && is_on(value))
}

macro_rules! metric {
    ($name:expr, $ty:ident, $metric:ident) => {
        scalar!($name, fn($ty, $ty) -> float8, |left, right| distance(
            Metric::$metric,
            left,
            right
        ))
        .intrinsic(Intrinsic::Distance(Metric::$metric))
    };
}

#[rustfmt::skip]
macro_rules! table {
    ($ty:ident, $prefix:literal, $norm:literal) => {&[
        metric!("l2_distance", $ty, Euclidean).operator("<->"),
        metric!(concat!($prefix, "negative_inner_product"), $ty, NegativeProduct).operator("<#>"),
        metric!("cosine_distance", $ty, Cosine).operator("<=>"),
        metric!("l1_distance", $ty, Taxicab).operator("<+>"),
        scalar!("inner_product", fn($ty, $ty) -> float8, |left, right| {
            Ok(-distance(Metric::NegativeProduct, left, right)?)
        }),
        scalar!("vector_dims", fn($ty) -> int4, |vector| Ok(Vector::of(vector).dimensions() as i64)),
        scalar!($norm, fn($ty) -> float8, |vector| Ok(norm(Vector::of(vector)))),
        scalar!("l2_normalize", fn($ty) -> $ty, normalize),
        scalar!("binary_quantize", fn($ty) -> bit, quantize),
        scalar!("subvector", fn($ty, int4, int4) -> $ty, subvector),
        scalar!(concat!($prefix, "add"), fn($ty, $ty) -> $ty, add).operator("+"),
        scalar!(concat!($prefix, "sub"), fn($ty, $ty) -> $ty, subtract).operator("-"),
        scalar!(concat!($prefix, "mul"), fn($ty, $ty) -> $ty, multiply).operator("*"),
        scalar!(concat!($prefix, "concat"), fn($ty, $ty) -> $ty, concatenate).operator("||"),
        scalar!(concat!($prefix, "cmp"), fn($ty, $ty) -> int4, |a, b| Ok(compare(a, b) as i64)),
        aggregate!("sum", fn($ty) -> $ty, |_| reduce::by(add)),
        aggregate!("avg", fn($ty) -> $ty, |_| Box::new(Average::default())),
    ]};
}

pub(super) const VECTOR: &[Definition] = table!(vector, "vector_", "vector_norm");
pub(super) const HALFVEC: &[Definition] = table!(halfvec, "halfvec_", "l2_norm");

#[rustfmt::skip]
pub(super) const BITS: &[Definition] = &[
    scalar!("hamming_distance", fn(bit, bit) -> float8, |left, right| {
        count_bits(left, right, |a, b| a != b)
    }).operator("<~>"),
    scalar!("jaccard_distance", fn(bit, bit) -> float8, |left, right| {
        let shared = count_bits(left, right, |a, b| a && b)?;
        Ok(1.0 - shared / count_bits(left, right, |a, b| a || b)?.max(1.0))
    }).operator("<%>"),
];

fn distance(metric: Metric, left: &Value, right: &Value) -> Result<f64> {
    Target::new(Vector::of(right)).distance(metric, Vector::of(left))
}

fn norm(vector: Vector<'_>) -> f64 {
    let squares = vector
        .elements()
        .map(f64::from)
        .map(|element| element * element);
    squares.sum::<f64>().sqrt()
}

fn normalize(value: &Value) -> Result<Value> {
    let vector = Vector::of(value);
    let norm = norm(vector);
    if norm == 0.0 {
        return Ok(value.clone());
    }
    let scaled = vector
        .elements()
        .map(|element| (f64::from(element) / norm) as f32);
    pack(vector.kind, scaled.map(Ok))
}

fn quantize(value: &Value) -> Result<Value> {
    let vector = Vector::of(value);
    let signs = vector.elements().map(|element| element > 0.0);
    Ok(Bits::new(vector.dimensions(), signs)?.pack(Kind::Bit))
}

fn subvector(value: &Value, start: i64, count: i64) -> Result<Value> {
    let vector = Vector::of(value);
    let numbered = vector.elements().zip(1_i64..);
    let chosen = numbered.filter(|entry| (start..start + count).contains(&entry.1));
    pack(vector.kind, chosen.map(|entry| Ok(entry.0)))
}

fn concatenate(left: &Value, right: &Value) -> Result<Value> {
    let left = Vector::of(left);
    let right = Vector::of(right);
    pack(left.kind, left.elements().chain(right.elements()).map(Ok))
}

fn add(left: &Value, right: &Value) -> Result<Value> {
    by_elements(left, right, &|a, b| Ok(a + b))
}

fn subtract(left: &Value, right: &Value) -> Result<Value> {
    by_elements(left, right, &|a, b| Ok(a - b))
}

fn multiply(left: &Value, right: &Value) -> Result<Value> {
    let kind = Vector::of(left).kind;
    by_elements(left, right, &|a, b| {
        if a != 0.0 && b != 0.0 && rounds_to_zero(a * b, kind) {
            return Err(out_of_range("underflow"));
        }
        Ok(a * b)
    })
}

fn by_elements(
    left: &Value,
    right: &Value,
    combine: &dyn Fn(f32, f32) -> Result<f32>,
) -> Result<Value> {
    let left = Vector::of(left);
    let right = Vector::of(right);
    left.expect_same_dimensions(right.dimensions())?;
    let pairs = left.elements().zip(right.elements());
    let results = pairs.map(|(a, b)| match combine(a, b)? {
        result if overflows(result, left.kind) => Err(out_of_range("overflow")),
        result => Ok(result),
    });
    pack(left.kind, results)
}

fn out_of_range(what: &str) -> Error {
    let message = format!("value out of range: {what}");
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
}

/// The number of positions whose two bits pass a test.
fn count_bits(left: &Value, right: &Value, test: fn(bool, bool) -> bool) -> Result<f64> {
    let left = Bits::of(left);
    let right = Bits::of(right);
    let one = left.length();
    let other = right.length();
    if one != other {
        let message = format!("different bit lengths {one} and {other}");
        return Err(Error::new(SqlState::DATA_EXCEPTION, message));
    }
    spend(one)?;
    let pairs = left.iter().zip(right.iter());
    Ok(pairs.filter(|pair| test(pair.0, pair.1)).count() as f64)
}

#[derive(Default)]
struct Average {
    /// `None` before the first row.
    kind: Option<Kind>,
    sums: Vec<f64>,
    count: f64,
}

impl Accumulator for Average {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        let vector = Vector::of(&arguments[0]);
        if self.kind.replace(vector.kind).is_none() {
            self.sums = vec![0.0; vector.dimensions()];
        }
        vector.expect_dimensions(self.sums.len())?;
        for (sum, element) in self.sums.iter_mut().zip(vector.elements()) {
            *sum += f64::from(element);
        }
        self.count += 1.0;
        Ok(())
    }

    fn finish(&mut self) -> Result<Value> {
        let means = self.sums.iter().map(|sum| Ok((sum / self.count) as f32));
        self.kind.map_or(Ok(Value::Null), |kind| pack(kind, means))
    }
}
