//! point. The only part is its binary format, which keeps the sign of a zero.

use pyql_base::error::{Result, SqlState};

use super::kind::Kind;
use crate::reading::{invalid_syntax, take};
use crate::{Value, float};

/// A point in the plane.
#[derive(Clone, Copy, Debug, Default)]
pub struct Point {
    /// The horizontal coordinate.
    pub x: f64,
    /// The vertical coordinate.
    pub y: f64,
}

impl Point {
    /// Unpacks a `point` value.
    pub fn of(value: &Value) -> Point {
        Point::receive(&mut value.bytes_at(0)).unwrap_or_default()
    }

    /// Converts to a `point` value, with the same bits for NaN on all platforms.
    pub fn pack(self) -> Value {
        // The bits of a NaN depend on the platform.
        let bits = |coordinate: f64| {
            if coordinate.is_nan() {
                0x7ff8 << 48
            } else {
                coordinate.to_bits()
            }
        };
        let bytes = [self.x, self.y].map(|coordinate| bits(coordinate).to_be_bytes());
        Value::of_bytes(Kind::Point, bytes.as_flattened())
    }

    pub(super) fn parse(text: &str) -> Result<Point> {
        let wrong = || invalid_syntax("point", text);
        let pair = match text.trim_ascii().strip_prefix('(') {
            Some(rest) => rest.strip_suffix(')').ok_or_else(wrong)?,
            None => text,
        };
        let (x, y) = pair.split_once(',').ok_or_else(wrong)?;
        let read = |number: &str| {
            float::parse_f64(number.trim_ascii()).map_err(|error| {
                if error.state() == SqlState::INVALID_TEXT_REPRESENTATION {
                    wrong()
                } else {
                    error
                }
            })
        };
        Ok(Point {
            x: read(x)?,
            y: read(y)?,
        })
    }

    pub(super) fn write(self, extra_digits: i8, out: &mut String) {
        for (mark, number) in [('(', self.x), (',', self.y)] {
            out.push(mark);
            float::write_f64(number, extra_digits, out);
        }
        out.push(')');
    }

    pub(super) fn receive(input: &mut &[u8]) -> Result<Point> {
        let mut next = || take(input).map(f64::from_be_bytes);
        Ok(Point {
            x: next()?,
            y: next()?,
        })
    }
}
