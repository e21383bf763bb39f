//! Finds the items of a path. Each is passed on as it is found, so that no part of the document
//! is copied.

use std::cell::Cell;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{check_allocation, spend};
use pyql_types::json::Json;
use pyql_types::packed::jsonpath::{Condition, LAST_LEVEL, Method, Step, Term};
use pyql_types::settings::Io;
use pyql_types::{Numeric, Value};

use super::datetime::DateTime;
use super::item::{Item, OTHER_SCALAR};
use super::method::{self, is_of_data, misapplied};

/// The work that one step or comparison counts as.
const STEP_UNITS: usize = 32;

/// Takes the items of a sequence.
type Take<'t> = &'t mut dyn FnMut(&Item<'_>) -> Result<()>;

/// Takes the items of a step that finds only JSON.
type TakeJson<'t> = &'t mut dyn FnMut(&Json) -> Result<()>;

/// What a term can refer to at its place in the path.
#[derive(Clone, Copy)]
pub(super) struct Walk<'a> {
    root: &'a Json,
    variables: &'a Json,
    /// The names and values of PASSING, whose dates and times are only strings in `variables`.
    passed: &'a [(&'a str, &'a Value)],
    /// The item that a filter tests.
    current: Option<&'a Item<'a>>,
    /// Set if comparisons may use the session's time zone.
    session: Option<Io<'a>>,
    last: i64,
    is_strict: bool,
    /// Whether a step is an error for an item that lacks what it asks for.
    checks_structure: bool,
    /// The number of objects that `keyvalue` has taken apart.
    objects: &'a Cell<i64>,
}

/// Adds to the size of what is collected, and checks the limits whenever it has doubled.
pub(super) fn count(bytes: &mut usize, more: usize) -> Result<()> {
    let before = *bytes;
    *bytes += more;
    if bytes.leading_zeros() < before.leading_zeros() {
        check_allocation(2 * *bytes)
    } else {
        spend(more)
    }
}

impl<'a> Walk<'a> {
    pub(super) fn new(
        root: &'a Json,
        variables: &'a Json,
        passed: &'a [(&'a str, &'a Value)],
        is_strict: bool,
        objects: &'a Cell<i64>,
        session: Option<Io<'a>>,
    ) -> Walk<'a> {
        Walk {
            root,
            variables,
            passed,
            current: None,
            session,
            last: 0,
            is_strict,
            checks_structure: is_strict,
            objects,
        }
    }

    fn variable(self, name: &str) -> Result<Item<'a>> {
        let passed = self.passed.iter().find(|variable| variable.0 == name);
        if let Some(time) = passed.and_then(|variable| DateTime::of(variable.1)) {
            return Ok(Item::DateTime(time));
        }
        self.variables.get(name).map(Item::of).ok_or_else(|| {
            let message = format!("could not find jsonpath variable \"{name}\"");
            Error::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    pub(super) fn each(self, term: &Term, take: Take<'_>) -> Result<()> {
        spend(STEP_UNITS)?;
        match term {
            Term::Root => take(&Item::of(self.root)),
            Term::Current => take(self.current.unwrap_or(&Item::of(self.root))),
            Term::Last => take(&Item::owned(integer(self.last))),
            Term::Literal(json) => take(&Item::of(json)),
            Term::Variable(name) => take(&self.variable(name)?),
            Term::Steps(first, steps) => {
                self.each(first, &mut |current| self.steps(steps, current, true, take))
            }
            Term::Sign(sign, term) => {
                let items = self.operands(term, true)?;
                items
                    .iter()
                    .try_for_each(|operand| take(&number(method::signed(sign, operand.json())?)))
            }
            Term::Arithmetic(operator, both) => {
                let left = self.operands(&both[0], true)?;
                let right = self.operands(&both[1], true)?;
                take(&number(method::arithmetic(
                    operator,
                    [single(&left), single(&right)],
                )?))
            }
            Term::Condition(condition) => take(&Item::owned(
                self.test(condition)?.map_or(Json::Null, Json::Bool),
            )),
        }
    }

    /// Whether a term has any item. In lax mode, errors after the first item are ignored.
    pub(super) fn exists(self, term: &Term) -> Result<bool> {
        if let (Term::Sign(_, signed), false) = (term, self.is_strict) {
            // Items that are no numbers are skipped, since their values are not needed.
            let items = self.operands(signed, true)?;
            return Ok(items
                .iter()
                .any(|item| matches!(item.json(), Json::Number(_))));
        }
        let mut found = false;
        let walked = self.each(term, &mut |_| {
            found = true;
            Ok(())
        });
        match walked {
            Err(error) if self.is_strict || !found || !is_of_data(&error) => Err(error),
            _ => Ok(found),
        }
    }

    /// Collects items for an operator, which does not look into arrays and objects.
    fn operands(self, term: &Term, unwraps: bool) -> Result<Vec<Item<'static>>> {
        let mut all = Vec::new();
        let mut bytes = 0;
        self.each(term, &mut |item| {
            if let Item::DateTime(time) = item {
                all.push(Item::DateTime(time.clone()));
                return count(&mut bytes, size_of::<Item<'_>>());
            }
            let items = match item.json() {
                Json::Array(elements) if unwraps && !self.is_strict => elements,
                other => std::slice::from_ref(other),
            };
            for item in items {
                let (copy, size) = match item {
                    Json::Array(_) | Json::Object(_) => (Json::Array(Vec::new()), 0),
                    Json::String(text) => (item.clone(), text.len()),
                    Json::Number(number) => (item.clone(), number.heap_bytes()),
                    _ => (item.clone(), 0),
                };
                count(&mut bytes, size_of::<Json>() + size)?;
                all.push(Item::owned(copy));
            }
            Ok(())
        })?;
        Ok(all)
    }

    /// Applies steps to an item. With `unwraps`, lax mode may apply them to its elements instead.
    fn steps(self, steps: &[Step], item: &Item<'_>, unwraps: bool, take: Take<'_>) -> Result<()> {
        spend(STEP_UNITS)?;
        let Some((step, rest)) = steps.split_first() else {
            return take(item);
        };
        let takes_arrays = matches!(
            step,
            Step::AnyElement
                | Step::Elements(_)
                | Step::Descendants(..)
                | Step::Method(Method::Type | Method::Size)
        );
        if let (Json::Array(elements), true) =
            (item.json(), unwraps && !self.is_strict && !takes_arrays)
        {
            return elements
                .iter()
                .try_for_each(|element| self.steps(steps, &Item::of(element), false, take));
        }
        let mut after = self;
        after.checks_structure &= !matches!(step, Step::Descendants(..));
        self.step(step, item, &mut |next| after.steps(rest, next, true, take))
    }

    fn step(self, step: &Step, item: &Item<'_>, take: Take<'_>) -> Result<()> {
        match step {
            Step::Filter(condition) => {
                let current = Some(item);
                match (Walk { current, ..self }).test(condition)? {
                    Some(true) => take(item),
                    _ => Ok(()),
                }
            }
            Step::Method(Method::Type) => take(&Item::owned(Json::String(item.type_name()))),
            Step::DateTime(template) => take(&Item::DateTime(DateTime::read(
                item.json(),
                template.as_deref(),
            )?)),
            // In lax mode, an accessor of arrays passes a scalar on.
            _ => self.json_step(step, item.json(), &mut |found| {
                if std::ptr::eq(found, &OTHER_SCALAR) {
                    take(item)
                } else {
                    take(&Item::of(found))
                }
            }),
        }
    }

    fn json_step(self, step: &Step, item: &Json, take: TakeJson<'_>) -> Result<()> {
        let no_member = SqlState::SQL_JSON_MEMBER_NOT_FOUND;
        let no_array = SqlState::SQL_JSON_ARRAY_NOT_FOUND;
        match (step, item, self.elements(item)) {
            (Step::Key(key), Json::Object(_), _) => match item.get(key) {
                Some(value) => take(value),
                None if !self.checks_structure => Ok(()),
                None => Err(Error::new(
                    no_member,
                    format!("JSON object does not contain key \"{key}\""),
                )),
            },
            (Step::Key(_), ..) => self.unsuitable(no_member, "member accessor", "an object"),
            (Step::AnyKey, Json::Object(pairs), _) => {
                pairs.iter().try_for_each(|pair| take(&pair.1))
            }
            (Step::AnyKey, ..) => self.unsuitable(
                SqlState::SQL_JSON_OBJECT_NOT_FOUND,
                "wildcard member accessor",
                "an object",
            ),
            (Step::AnyElement, _, Some(elements)) => elements.iter().try_for_each(take),
            (Step::AnyElement, ..) => {
                self.unsuitable(no_array, "wildcard array accessor", "an array")
            }
            (Step::Elements(ranges), _, Some(elements)) => ranges
                .iter()
                .try_for_each(|range| self.range(range, elements)?.iter().try_for_each(&mut *take)),
            (Step::Elements(_), ..) => self.unsuitable(no_array, "array accessor", "an array"),
            (Step::Descendants(first, last), ..) => descendants(item, (*first, *last), take),
            (Step::Filter(_) | Step::DateTime(_), ..) => Ok(()),
            (Step::Method(Method::Size), _, Some(elements)) => {
                take(&integer(elements.len() as i64))
            }
            (Step::Method(Method::Size), ..) => {
                self.unsuitable(no_array, "item method .size()", "an array")
            }
            (Step::Method(Method::KeyValue), ..) => self.pairs(item, take),
            (Step::Method(other), ..) => take(&Json::Number(method::numeric(*other, item)?)),
        }
    }

    /// Returns the elements of an array. In lax mode, any other item is an array of one element.
    fn elements(self, item: &Json) -> Option<&[Json]> {
        match item {
            Json::Array(elements) => Some(elements),
            other => (!self.is_strict).then_some(std::slice::from_ref(other)),
        }
    }

    fn unsuitable(self, state: SqlState, what: &str, wanted: &str) -> Result<()> {
        if self.checks_structure {
            Err(misapplied(state, what, wanted))
        } else {
            Ok(())
        }
    }

    fn range<'e>(
        self,
        (from, to): &(Term, Option<Term>),
        elements: &'e [Json],
    ) -> Result<&'e [Json]> {
        let invalid = |what| {
            let message = format!("jsonpath array subscript is {what}");
            Error::new(SqlState::INVALID_SQL_JSON_SUBSCRIPT, message)
        };
        let last = elements.len() as i64 - 1;
        let subscript = |term: &Term| match single(&(Walk { last, ..self }).operands(term, false)?)
        {
            Some(Json::Number(number)) => {
                let whole = number
                    .trunc(0)?
                    .to_i64()
                    .ok()
                    .filter(|index| i32::try_from(*index).is_ok());
                whole.ok_or_else(|| invalid("out of integer range"))
            }
            _ => Err(invalid("not a single numeric value")),
        };
        let from = subscript(from)?;
        let to = to.as_ref().map_or(Ok(from), subscript)?;
        if self.checks_structure && (from < 0 || from > to || to > last) {
            return Err(invalid("out of bounds"));
        }
        let range = from.max(0) as usize..(to.min(last) + 1).max(0) as usize;
        Ok(elements.get(range).unwrap_or_default())
    }

    /// The method `keyvalue`.
    fn pairs(self, item: &Json, take: TakeJson<'_>) -> Result<()> {
        let Json::Object(pairs) = item else {
            let state = SqlState::SQL_JSON_OBJECT_NOT_FOUND;
            return Err(misapplied(state, "item method .keyvalue()", "an object"));
        };
        let id = self.objects.replace(self.objects.get() + 1);
        // The values are copied.
        check_allocation(item.to_text().len() * size_of::<Json>())?;
        pairs.iter().try_for_each(|(key, value)| {
            take(&Json::Object(vec![
                ("id".to_owned(), integer(id)),
                ("key".to_owned(), Json::String(key.clone())),
                ("value".to_owned(), value.clone()),
            ]))
        })
    }

    /// `None` stands for unknown, which is also the result of an error in the data.
    fn test(self, condition: &Condition) -> Result<Option<bool>> {
        match self.test_or_fail(condition) {
            Err(error) if is_of_data(&error) => Ok(None),
            other => other,
        }
    }

    fn test_or_fail(self, condition: &Condition) -> Result<Option<bool>> {
        Ok(match condition {
            Condition::Logic(operator, both) => {
                let deciding = Some(*operator == "||");
                let left = self.test(&both[0])?;
                if left == deciding {
                    return Ok(left);
                }
                let right = self.test(&both[1])?;
                if right == deciding {
                    right
                } else {
                    left.and(right)
                }
            }
            Condition::Not(condition) => self.test(condition)?.map(|holds| !holds),
            Condition::IsUnknown(condition) => Some(self.test(condition)?.is_none()),
            Condition::Exists(term) => Some(self.exists(term)?),
            Condition::Compare(operator, [left, right]) => {
                let left = self.operands(left, true)?;
                let right = self.operands(right, *operator != "starts with")?;
                let pairs = left.iter().flat_map(|a| right.iter().map(move |b| (a, b)));
                self.any(pairs.map(|(a, b)| a.compare(operator, b, self.session)))?
            }
            Condition::Like(term, pattern, flags) => {
                let items = self.operands(term, true)?;
                self.any(
                    items
                        .iter()
                        .map(|item| method::like(item.json(), pattern, flags)),
                )?
            }
        })
    }

    /// Whether a result is true. An unknown one overrides that in strict mode.
    fn any(self, results: impl Iterator<Item = Result<Option<bool>>>) -> Result<Option<bool>> {
        let deciding = (!self.is_strict).then_some(true);
        let mut all = Some(false);
        for result in results {
            spend(STEP_UNITS)?;
            match result? {
                result if result == deciding => return Ok(result),
                Some(false) => {}
                other => all = other,
            }
        }
        Ok(all)
    }
}

/// Passes on the parts of an item at these levels, each before its own parts.
fn descendants(item: &Json, (first, last): (u32, u32), take: TakeJson<'_>) -> Result<()> {
    let mut due = vec![(item, 0)];
    while let Some((item, level)) = due.pop() {
        spend(STEP_UNITS)?;
        let is_leaf = level > 0 && !matches!(item, Json::Array(_) | Json::Object(_));
        if level >= first || (first, last) == (LAST_LEVEL, LAST_LEVEL) && is_leaf {
            take(item)?;
        }
        match item {
            _ if level >= last => {}
            Json::Array(elements) => {
                due.extend(elements.iter().rev().map(|element| (element, level + 1)))
            }
            Json::Object(pairs) => due.extend(pairs.iter().rev().map(|pair| (&pair.1, level + 1))),
            _ => {}
        }
    }
    Ok(())
}

fn integer(number: i64) -> Json {
    Json::Number(Numeric::from_i64(number))
}

fn number(number: Numeric) -> Item<'static> {
    Item::owned(Json::Number(number))
}

fn single<'i>(items: &'i [Item<'_>]) -> Option<&'i Json> {
    match items {
        [only] => Some(only.json()),
        _ => None,
    }
}
