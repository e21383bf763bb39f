//! to_char for numbers.

use std::rc::Rc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_types::{Numeric, Type, Value};

use super::{PIECE_UNITS, Segment, ordinal};
use crate::function::Call;
use crate::function::definition::{Definition, scalar};
use crate::function::memo::Memo;

#[rustfmt::skip]
pub(in crate::function) const FUNCTIONS: &[Definition] = &[
    scalar!("to_char", fn(int4, text) -> raw<text>, |number, template| {
        print(&Numeric::from_i64(number), template)
    }).stable(),
    scalar!("to_char", fn(int8, text) -> raw<text>, |number, template| {
        print(&Numeric::from_i64(number), template)
    }).stable(),
    scalar!("to_char", fn(numeric, text) -> raw<text>, print).stable(),
    scalar!("to_char", fn(Call, float4, text) -> raw<text>, print_float).stable(),
    scalar!("to_char", fn(Call, float8, text) -> raw<text>, print_float).stable(),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Nine,
    Zero,
    Point,
    Comma,
    Group,
    Currency,
    Sign,
    Minus,
    Plus,
    PlusMinus,
    Brackets,
    /// Roman numerals; true for upper case.
    Roman(bool),
    Ordinal(bool),
    Shift,
    Exponent,
    Blank,
    Fill,
}

const FIELDS: [(&str, Field); 19] = [
    ("EEEE", Field::Exponent),
    ("FM", Field::Fill),
    ("MI", Field::Minus),
    ("PL", Field::Plus),
    ("PR", Field::Brackets),
    ("RN", Field::Roman(true)),
    ("SG", Field::PlusMinus),
    ("TH", Field::Ordinal(true)),
    ("rn", Field::Roman(false)),
    ("th", Field::Ordinal(false)),
    (",", Field::Comma),
    (".", Field::Point),
    ("0", Field::Zero),
    ("9", Field::Nine),
    ("B", Field::Blank),
    ("D", Field::Point),
    ("G", Field::Group),
    ("L", Field::Currency),
    ("S", Field::Sign),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SignPlace {
    Before,
    After,
}

/// A parsed template, with the properties that apply to it as a whole.
#[derive(Clone, Default)]
pub(super) struct Template {
    pub(super) segments: Vec<Segment<Field>>,
    /// The number of digits before the decimal point. `after` and `shift` are
    /// those after it and after V.
    pub(super) before: usize,
    pub(super) after: usize,
    pub(super) shift: usize,
    pub(super) point: bool,
    shifting: bool,
    fill: bool,
    pub(super) sign: Option<SignPlace>,
    /// The number of digits before the S.
    before_sign: usize,
    minus: bool,
    plus: bool,
    brackets: bool,
    roman: bool,
    exponent: bool,
    /// The number of digits before the first 0, if that is before the decimal
    /// point.
    zero_start: Option<usize>,
    /// The number of digits up to and including the last 0.
    zero_end: usize,
}

fn syntax(text: &str) -> Error {
    Error::new(SqlState::SYNTAX_ERROR, text)
}

thread_local! {
    static TEMPLATES: Memo<String, Template> = Memo::new();
}

impl Template {
    pub(super) fn of(text: &str) -> Result<Rc<Template>> {
        TEMPLATES.with(|known| known.get(text, text.len(), || Template::parse(text)))
    }

    fn parse(text: &str) -> Result<Template> {
        let segments = super::split(text, |rest| {
            let mut fields = FIELDS.iter();
            let exact = fields.find(|(name, _)| rest.starts_with(name));
            let found = exact.or_else(|| {
                FIELDS.iter().find(|(name, _)| {
                    let lower = name.bytes().map(|letter| letter.to_ascii_lowercase());
                    rest.bytes().take(name.len()).eq(lower)
                })
            });
            let shift = rest.starts_with(['V', 'v']).then_some((Field::Shift, 1));
            found.map(|(name, field)| (*field, name.len())).or(shift)
        })?;
        let mut template = Template {
            segments,
            ..Template::default()
        };
        for place in 0..template.segments.len() {
            if let Segment::Field(field) = template.segments[place] {
                template.add(field)?;
            }
        }
        Ok(template)
    }

    /// Whether the sign has its own position in the template.
    pub(super) fn has_sign(&self) -> bool {
        self.sign.is_some() || self.plus || self.minus || self.brackets
    }

    fn add(&mut self, field: Field) -> Result<()> {
        match field {
            Field::Nine | Field::Zero => {
                if self.brackets {
                    return Err(syntax("\"9\" must be ahead of \"PR\""));
                }
                if field == Field::Zero && !self.point && self.zero_start.is_none() {
                    self.zero_start = Some(self.before);
                }
                match (self.shifting, self.point) {
                    (true, _) => self.shift += 1,
                    (_, true) => self.after += 1,
                    _ => self.before += 1,
                }
                if field == Field::Zero {
                    self.zero_end = self.before + self.after;
                }
            }
            Field::Point if self.point => return Err(syntax("multiple decimal points")),
            Field::Point if self.shifting => {
                return Err(syntax("cannot use \"V\" and decimal point together"));
            }
            Field::Point => self.point = true,
            Field::Shift if self.point => {
                return Err(syntax("cannot use \"V\" and decimal point together"));
            }
            Field::Shift => self.shifting = true,
            Field::Fill => self.fill = true,
            Field::Sign => {
                if self.sign.is_some() {
                    return Err(syntax("cannot use \"S\" twice"));
                }
                if self.plus || self.minus || self.brackets {
                    return Err(syntax(
                        "cannot use \"S\" and \"PL\"/\"MI\"/\"SG\"/\"PR\" together",
                    ));
                }
                self.before_sign = self.before;
                self.sign = Some(if self.point {
                    SignPlace::After
                } else {
                    SignPlace::Before
                });
            }
            Field::Minus => self.minus = true,
            Field::Plus => self.plus = true,
            Field::PlusMinus => (self.minus, self.plus) = (true, true),
            Field::Brackets => self.brackets = true,
            Field::Roman(_) => self.roman = true,
            Field::Exponent => self.exponent = true,
            Field::Blank => return Err(Error::unsupported("B in a number template")),
            Field::Comma | Field::Group | Field::Currency | Field::Ordinal(_) => {}
        }
        Ok(())
    }
}

/// Formats a float. It has no more digits than the precision of its type.
fn print_float(call: &Call<'_>, value: f64, template: &str) -> Result<Value> {
    let mut template = Rc::unwrap_or_clone(Template::of(template)?);
    let (digits, exact) = match call.argument_type(0) {
        Type::Float4 => (6, Numeric::from_f32(value as f32)),
        _ => (15, Numeric::from_f64(value)),
    };
    let whole = format!("{:.0}", value.abs()).len();
    if !template.exponent {
        template.after = template.after.min(digits_left(digits, whole));
    }
    match rounded(value, &template) {
        // A negative float that is rounded to zero keeps its sign.
        Some(rounded) => {
            let negative = rounded.starts_with('-');
            print_with(&Numeric::parse(&rounded)?, template, negative)
        }
        None => print_with(&exact, template, false),
    }
}

/// Formats a float with the required number of digits. The binary value is
/// rounded, not its shortest decimal representation.
fn rounded(value: f64, template: &Template) -> Option<String> {
    let after = template.after;
    let plain = value.is_finite() && template.shift == 0 && !template.roman;
    plain.then(|| {
        if template.exponent {
            format!("{value:.after$e}")
        } else {
            format!("{value:.after$}")
        }
    })
}

fn digits_left(digits: usize, whole: usize) -> usize {
    digits.saturating_sub(whole)
}

fn print(value: &Numeric, template: &str) -> Result<Value> {
    print_with(value, Rc::unwrap_or_clone(Template::of(template)?), false)
}

fn print_with(value: &Numeric, mut template: Template, negative: bool) -> Result<Value> {
    if template.segments.is_empty() {
        return Ok(Value::text(""));
    }
    if template.roman {
        return roman(value, &template);
    }
    if template.exponent {
        return scientific(value, &template);
    }
    let mut value = value.clone();
    if template.shift > 0 {
        let ten = Numeric::from_i64(10);
        value = value.mul(
            &ten.power(&Numeric::from_i64(template.shift as i64))?
                .round(0)?,
        )?;
        template.before += template.shift;
    }
    let shown = value.round(template.after as i32)?.to_string();
    let negative = negative || shown.starts_with('-');
    let mut digits = shown.trim_start_matches('-').to_owned();
    let whole = digits.find('.').unwrap_or(digits.len());
    let blanks = template.before.saturating_sub(whole);
    if whole > template.before {
        digits = "#".repeat(template.before + template.after + 1);
        digits.replace_range(template.before..=template.before, ".");
    }
    let mut writer = Writer::new(&template, digits.into_bytes(), negative, blanks);
    for segment in &template.segments {
        spend(PIECE_UNITS)?;
        writer.segment(segment);
    }
    Ok(Value::text(writer.out))
}

/// Writes a number digit by digit as the template requires.
struct Writer<'a> {
    template: &'a Template,
    digits: Vec<u8>,
    negative: bool,
    /// The number of digit positions in the template before the first digit of
    /// the number.
    blanks: usize,
    /// With FM and a decimal point: the position of the last digit to be
    /// printed, or of the point.
    last_relevant: Option<usize>,
    /// The position of the sign. An S before the decimal point but after all
    /// digits counts as after the number.
    sign: Option<SignPlace>,
    brackets: bool,
    sign_written: bool,
    /// The number of digit positions of the template processed so far. `digit`
    /// is the same for the digits of the number.
    place: usize,
    digit: usize,
    places: usize,
    in_number: bool,
    out: String,
}

impl<'a> Writer<'a> {
    fn new(template: &'a Template, digits: Vec<u8>, negative: bool, blanks: usize) -> Writer<'a> {
        let own_sign = template.plus || template.minus;
        let sign_written = if own_sign {
            !template.plus || template.minus
        } else {
            !negative && template.fill && template.sign.is_none()
        };
        let sign = match template.sign {
            Some(SignPlace::Before) if template.before_sign == template.before => {
                Some(SignPlace::After)
            }
            other => other,
        };
        let point = digits.iter().position(|digit| *digit == b'.');
        let last_relevant = if template.fill && template.point {
            point.map(|point| {
                let last = digits.iter().rposition(|digit| *digit != b'0').unwrap_or(0);
                let last = last.max(point);
                match template.zero_end {
                    end if end > blanks => last.max((digits.len() - 1).min(end - blanks)),
                    _ => last,
                }
            })
        } else {
            None
        };
        let mut places =
            template.before + template.after - usize::from(template.before + template.after > 0);
        if !sign_written && blanks == 0 {
            places += 1;
        }
        Writer {
            template,
            digits,
            negative,
            blanks,
            last_relevant,
            sign,
            brackets: template.brackets && (negative || !template.fill),
            sign_written,
            place: 0,
            digit: 0,
            places,
            in_number: false,
            out: String::new(),
        }
    }

    fn segment(&mut self, segment: &Segment<Field>) {
        let field = match segment {
            Segment::Literal(c, _) => return self.out.push(*c),
            Segment::Field(field) => *field,
        };
        let fill = self.template.fill;
        match field {
            Field::Nine | Field::Zero | Field::Point => self.number_place(field),
            Field::Comma | Field::Group => match (self.in_number, fill) {
                (true, _) => self.out.push(','),
                (false, false) => self.out.push(' '),
                (false, true) => {}
            },
            Field::Currency => self.out.push(' '),
            Field::Ordinal(upper) => {
                let plain =
                    !self.negative && !self.template.point && self.digits.first() != Some(&b'#');
                if plain {
                    let last = &self.digits[self.digits.len().saturating_sub(2)..];
                    self.out
                        .push_str(ordinal(&String::from_utf8_lossy(last), upper));
                }
            }
            Field::Minus if self.negative => self.out.push('-'),
            Field::Plus if !self.negative => self.out.push('+'),
            Field::Minus | Field::Plus if !fill => self.out.push(' '),
            Field::PlusMinus => self.out.push(if self.negative { '-' } else { '+' }),
            _ => {}
        }
    }

    /// Whether the current digit is a single 0 before the decimal point, which
    /// the field 9 does not print.
    fn is_hidden_zero(&self) -> bool {
        self.template.zero_start.is_none()
            && self.digit == 0
            && self.digits.first() == Some(&b'0')
            && self.template.after != 0
    }

    fn ends_at_point(&self) -> bool {
        self.last_relevant
            .is_some_and(|last| self.digits.get(last) == Some(&b'.'))
    }

    fn number_place(&mut self, field: Field) {
        self.in_number = false;
        let fill = self.template.fill;
        let begins = self.place >= self.blanks || self.template.zero_start == Some(self.place);
        if !self.sign_written && begins && (!self.is_hidden_zero() || self.ends_at_point()) {
            self.leading_sign();
        }
        if self.place < self.blanks {
            if self
                .template
                .zero_start
                .is_some_and(|start| start <= self.place)
            {
                self.out.push('0');
                self.in_number = true;
            } else if !fill {
                self.out.push(' ');
            }
        } else {
            self.next_digit(field);
        }
        let mut end = self.places + usize::from(self.blanks > 0) + usize::from(self.template.point);
        if self.last_relevant == Some(self.digit) {
            end = self.place;
        }
        if self.place + 1 == end {
            self.trailing_sign();
        }
        self.place += 1;
    }

    fn leading_sign(&mut self) {
        match (self.sign, self.brackets) {
            (Some(SignPlace::Before), _) => {
                self.out.push(if self.negative { '-' } else { '+' });
                self.sign_written = true;
            }
            (Some(SignPlace::After), _) => {}
            (None, true) => {
                self.out.push(if self.negative { '<' } else { ' ' });
                self.sign_written = true;
            }
            (None, false) => {
                if self.negative {
                    self.out.push('-');
                } else if !self.template.fill {
                    self.out.push(' ');
                }
                self.sign_written = true;
            }
        }
    }

    fn trailing_sign(&mut self) {
        if self.sign_written && self.brackets {
            self.out.push(if self.negative { '>' } else { ' ' });
        } else if self.sign == Some(SignPlace::After) {
            self.out.push(if self.negative { '-' } else { '+' });
        }
    }

    fn next_digit(&mut self, field: Field) {
        let fill = self.template.fill;
        match self.digits.get(self.digit) {
            Some(b'.') => {
                if fill || !self.ends_at_point() {
                    self.out.push('.');
                }
            }
            Some(digit) => {
                let past = self.last_relevant.is_some_and(|last| self.digit > last);
                if past && field != Field::Zero {
                    // FM removes trailing zeros.
                } else if self.is_hidden_zero() {
                    if !fill {
                        self.out.push(' ');
                    } else if self.ends_at_point() {
                        self.out.push('0');
                    }
                } else {
                    self.out.push(char::from(*digit));
                    self.in_number = true;
                }
            }
            None => return,
        }
        self.digit += 1;
    }
}

/// The numbers that can be written as Roman numerals.
const ROMAN_RANGE: std::ops::Range<i64> = 1..4000;
/// The width to which Roman numerals are padded.
const ROMAN_WIDTH: usize = 15;

fn roman(value: &Numeric, template: &Template) -> Result<Value> {
    const PARTS: [(i64, &str); 13] = [
        (1000, "M"),
        (900, "CM"),
        (500, "D"),
        (400, "CD"),
        (100, "C"),
        (90, "XC"),
        (50, "L"),
        (40, "XL"),
        (10, "X"),
        (9, "IX"),
        (5, "V"),
        (4, "IV"),
        (1, "I"),
    ];
    let mut rest = value.round(0)?.to_i64().unwrap_or(0);
    let mut numeral = String::new();
    if ROMAN_RANGE.contains(&rest) {
        for (part, letters) in PARTS {
            while rest >= part {
                numeral.push_str(letters);
                rest -= part;
            }
        }
    } else {
        numeral = "#".repeat(ROMAN_WIDTH);
    }
    let mut out = String::new();
    for segment in &template.segments {
        spend(PIECE_UNITS)?;
        match segment {
            Segment::Literal(c, _) => out.push(*c),
            Segment::Field(Field::Roman(upper)) => {
                let numeral = if *upper {
                    numeral.clone()
                } else {
                    numeral.to_lowercase()
                };
                if template.fill {
                    out.push_str(&numeral)
                } else {
                    out.push_str(&format!("{numeral:>ROMAN_WIDTH$}"))
                }
            }
            Segment::Field(_) => {}
        }
    }
    Ok(Value::text(out))
}

/// Formats a number for `9.99EEEE`: one digit, the digits after the decimal
/// point, and a power of ten.
fn scientific(value: &Numeric, template: &Template) -> Result<Value> {
    if value.is_nan() || value.is_infinite() {
        return Ok(Value::text(format!(
            " #.{}",
            "#".repeat(template.after + 4)
        )));
    }
    let plain = value.abs().to_string();
    let digits: String = plain.chars().filter(char::is_ascii_digit).collect();
    let first = digits.find(|c| c != '0');
    let whole = plain.find('.').unwrap_or(plain.len()) as i64;
    let mut exponent = first.map_or(0, |first| whole - 1 - first as i64);
    let significant = Numeric::finite(
        digits
            .parse()
            .map_err(|_| Error::internal("digits are a number"))?,
        digits.len() as i64 - 1 - first.unwrap_or(0) as i64,
    )?;
    let mut rounded = significant.round(template.after as i32)?;
    if rounded.compare(&Numeric::from_i64(10)).is_ge() {
        rounded = Numeric::from_i64(1).round(template.after as i32)?;
        exponent += 1;
    }
    let sign = if value.signum() < 0 { '-' } else { ' ' };
    let power = if exponent < 0 { '-' } else { '+' };
    Ok(Value::text(format!(
        "{sign}{rounded}e{power}{:02}",
        exponent.abs()
    )))
}
