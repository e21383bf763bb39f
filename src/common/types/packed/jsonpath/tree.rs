//! A parsed path.

use crate::json::Json;

/// Stands for `last` among the levels of `.**`.
pub const LAST_LEVEL: u32 = u32::MAX;

/// A whole SQL/JSON path.
pub struct Path {
    /// Whether a missing key or a wrong type is an error, and arrays are not unwrapped.
    pub is_strict: bool,
    /// The expression after `strict` or `lax`.
    pub term: Term,
}

/// An expression, whose result is a sequence of items.
pub enum Term {
    /// `$`.
    Root,
    /// `@`.
    Current,
    /// The last subscript of an array.
    Last,
    /// `$name`.
    Variable(String),
    /// A string, a number, a boolean or `null`.
    Literal(Json),
    /// A term followed by accessors, as in `$.a[0]`.
    Steps(Box<Term>, Vec<Step>),
    /// Unary `+` or `-`.
    Sign(&'static str, Box<Term>),
    /// `+`, `-`, `*`, `/` or `%`, with both operands.
    Arithmetic(&'static str, Box<[Term; 2]>),
    /// A predicate that is used as a value.
    Condition(Box<Condition>),
}

/// A predicate, whose result is true, false or unknown.
pub enum Condition {
    /// `&&` or `||`.
    Logic(&'static str, Box<[Condition; 2]>),
    /// `!(condition)`.
    Not(Box<Condition>),
    /// `(condition) is unknown`.
    IsUnknown(Box<Condition>),
    /// `exists (term)`.
    Exists(Term),
    /// A comparison, or `starts with`.
    Compare(&'static str, [Term; 2]),
    /// `like_regex`, with its pattern and flags.
    Like(Term, String, String),
}

/// An accessor, filter or method that is applied to each item.
pub enum Step {
    /// `.key`.
    Key(String),
    /// `.*`.
    AnyKey,
    /// `[*]`.
    AnyElement,
    /// Subscripts, each with the end of its range if it has one.
    Elements(Vec<(Term, Option<Term>)>),
    /// `.**` with its first and last level.
    Descendants(u32, u32),
    /// `? (condition)`.
    Filter(Condition),
    /// A call such as `.size()`.
    Method(Method),
    /// `.datetime()`, with its template if it has one.
    DateTime(Option<String>),
}

/// The item methods that take no argument.
#[derive(Clone, Copy, PartialEq)]
pub enum Method {
    /// `.type()`: the name of the item's JSON type.
    Type,
    /// `.size()`: the length of an array.
    Size,
    /// `.double()`: a number or string as a floating-point number.
    Double,
    /// `.abs()`: the absolute value.
    Abs,
    /// `.floor()`: rounds down.
    Floor,
    /// `.ceiling()`: rounds up.
    Ceiling,
    /// `.keyvalue()`: one object for each member of an object.
    KeyValue,
}

impl Method {
    const NAMES: [(Method, &str); 7] = [
        (Method::Type, "type"),
        (Method::Size, "size"),
        (Method::Double, "double"),
        (Method::Abs, "abs"),
        (Method::Floor, "floor"),
        (Method::Ceiling, "ceiling"),
        (Method::KeyValue, "keyvalue"),
    ];

    pub(super) fn named(name: &str) -> Option<Method> {
        let mut all = Method::NAMES.into_iter();
        all.find(|entry| entry.1.eq_ignore_ascii_case(name))
            .map(|entry| entry.0)
    }

    /// The name in a path, without the dot and the parentheses.
    pub fn name(self) -> &'static str {
        let mut all = Method::NAMES.into_iter();
        all.find(|entry| entry.0 == self)
            .map_or("", |entry| entry.1)
    }
}

/// How tightly an operator binds.
pub(super) fn priority(operator: &str) -> Option<u8> {
    Some(match operator {
        "||" => 0,
        "&&" => 1,
        "==" | "!=" | "<" | "<=" | ">" | ">=" | "starts with" => 2,
        "+" | "-" => 3,
        "*" | "/" | "%" => 4,
        _ => return None,
    })
}

/// The priority of a sign, which is above that of all operators.
pub(super) const SIGN: u8 = 5;
