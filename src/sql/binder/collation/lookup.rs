//! Finds collations by name, and combines the collations of operands.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::collation::Collation;
use pyql_catalog::routine::Routine;
use pyql_expression::coerce::Strength;
use pyql_expression::collated::{self, Comparer, has_texts, is_collatable};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::collation::{display_name, find, stored_collation};
use pyql_expression::query::Derivation;
use pyql_parser::syntax::{Expr, Location, Name};
use pyql_types::{Type, Value};

use crate::names::scope::Clause;
use crate::{Binder, dotted};

impl Binder<'_> {
    /// Finds a collation. Fails with 42704 if there is none with this name.
    pub fn collation_named(&self, path: &[Name]) -> Result<Collation> {
        let schema = self.binding.schema;
        let found = match path.split_last() {
            Some((name, [])) if self.stored => Collation::built_in_named(&name.text)
                .or_else(|| stored_collation(&name.text, schema)),
            Some((name, qualifiers)) => find(&name.text, &self.searched(qualifiers)?, schema),
            None => None,
        };
        let Some(found) = found else {
            let name = dotted(&path.to_vec());
            let message = format!("collation \"{name}\" for encoding \"UTF8\" does not exist");
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
        };
        Ok(found)
    }

    /// Finds the collation that COLLATE names for a value of this type.
    pub fn collation_for(&self, path: &[Name], ty: &Type) -> Result<Collation> {
        let found = self.collation_named(path)?;
        if !is_collatable(ty) {
            let message = format!(
                "collations are not supported by type {}",
                ty.without_modifier()
            );
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        Ok(found)
    }

    pub(crate) fn collate(
        &mut self,
        operand: &Expr,
        path: &[Name],
        location: Location,
    ) -> Result<Expression> {
        let bound = self.expression(operand)?;
        // An untyped operand gets its type from its use, in `coerce_under_clause`.
        let ty = Some(&bound.ty).filter(|ty| **ty != Type::Unknown);
        let collation = self.collation_for(path, ty.unwrap_or(&Type::Text));
        let collation = collation.map_err(|error| error.with_position(self.position(location)))?;
        if let Some(notes) = &mut self.notes {
            notes.collations.insert(location, collation);
        }
        Ok(self.with_clause(bound, collation))
    }

    /// Gives a type to an untyped literal or parameter under COLLATE. Returns `None` for other values.
    pub(crate) fn coerce_under_clause(
        &mut self,
        value: &Expression,
        to: &Type,
        strength: Strength,
        location: Location,
    ) -> Result<Option<Expression>> {
        if value.ty != Type::Unknown || *to == Type::Unknown {
            return Ok(None);
        }
        let Some((operand, collation)) = collated::as_clause(value) else {
            return Ok(None);
        };
        let typed = self.coerce(operand.clone(), to, strength, location)?;
        Ok(Some(if is_collatable(to) {
            collated::clause(typed, collation)
        } else {
            typed
        }))
    }

    pub(crate) fn with_clause(&mut self, value: Expression, collation: Collation) -> Expression {
        self.collations.note_clause();
        collated::clause(value, collation)
    }

    /// The result of `pg_collation_for`.
    pub(crate) fn collation_name(&self, value: &Expression) -> Result<Expression> {
        if value.ty != Type::Unknown && !is_collatable(&value.ty) {
            let message = format!(
                "collations are not supported by type {}",
                value.ty.without_modifier()
            );
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        let name = match self.derive(value)? {
            derived
                if derived == Derivation::CONFLICT
                    || value.ty == Type::Unknown && !derived.is_explicit =>
            {
                Value::Null
            }
            derived => Value::text(display_name(derived.collation, self.binding.context)),
        };
        Ok(Expression::constant(name, Type::Text))
    }

    /// The collation of a value. Fails with 42P21 if its parts have different explicit ones.
    pub(crate) fn derivation(&self, value: &Expression) -> Result<Derivation> {
        if self.collations.matter() {
            self.derive(value)
        } else {
            Ok(Derivation::default())
        }
    }

    /// The collation of an operation on these values.
    pub(crate) fn common_derivation<'e>(
        &self,
        values: impl IntoIterator<Item = &'e Expression>,
    ) -> Result<Derivation> {
        let mut values = values.into_iter();
        values.try_fold(Derivation::default(), |all, value| {
            self.combined(all, self.derivation(value)?)
        })
    }

    pub(crate) fn combined(&self, one: Derivation, other: Derivation) -> Result<Derivation> {
        match (&one.fields, &other.fields) {
            (Some(left), Some(right)) => {
                let pairs = left.iter().cloned().zip(right.iter().cloned());
                let fields = pairs.map(|(left, right)| self.combined(left, right));
                return Ok(Derivation::of_row(fields.collect::<Result<Vec<_>>>()?));
            }
            (Some(_), None) => return Ok(one),
            (None, Some(_)) => return Ok(other),
            (None, None) => {}
        }
        Ok(match (one.is_explicit, other.is_explicit) {
            (true, true) if one.collation != other.collation => {
                return Err(self.mismatch("explicit", &one, &other));
            }
            (true, _) => one,
            (_, true) => other,
            _ if one.collation == Collation::Default => other,
            _ if other.collation == Collation::Default || one == other => one,
            _ => self
                .preferred_of_mysql(one, other)
                .unwrap_or(Derivation::CONFLICT),
        })
    }

    /// MySQL compares columns of two character sets by the collation of the larger one. Only latin1
    /// is known to be smaller here, so one with the weights of CLDR is preferred, and then the older one.
    fn preferred_of_mysql(&self, one: Derivation, other: Derivation) -> Option<Derivation> {
        let rank = |derivation: &Derivation| {
            let definition = self
                .binding
                .schema
                .collation_definition(derivation.collation)?;
            let rules = definition.collator?.locale.mysql_rules()?;
            Some((
                rules.is_latin1,
                rules.is_general,
                derivation.collation.oid(),
            ))
        };
        Some(if rank(&one)? < rank(&other)? {
            one
        } else {
            other
        })
    }

    /// The collation that the parameters and variables of a routine have in a call with these arguments.
    /// A body in standard SQL was bound when it was created.
    pub(crate) fn input_collation(
        &self,
        routine: &Routine,
        arguments: &[Expression],
    ) -> Result<Collation> {
        let schema = self.binding.schema;
        let domains = routine
            .inputs()
            .filter_map(|input| schema.type_collation(&schema.type_with(input.ty)?));
        let texts = arguments
            .iter()
            .filter(|argument| is_collatable(&argument.ty));
        let derived = domains
            .map(Derivation::implicit)
            .try_fold(self.common_derivation(texts)?, |all, derivation| {
                self.combined(all, derivation)
            })?;
        let collator = |collation| self.binding.collator(collation);
        let differs = routine.sql_body.is_none()
            && derived != Derivation::CONFLICT
            && (collator(derived.collation)? != collator(Collation::Default)?
                || self.knows_only_ascii(derived.collation));
        Ok(if differs {
            derived.collation
        } else {
            Collation::Default
        })
    }

    /// The error 42P21 for two `explicit` or `implicit` collations.
    pub(crate) fn mismatch(&self, how: &str, one: &Derivation, other: &Derivation) -> Error {
        let schema = self.binding.schema;
        let [one, other] = [one, other].map(|derivation| {
            schema
                .collation_path(derivation.collation)
                .map_or("", |path| path.1)
        });
        let message =
            format!("collation mismatch between {how} collations \"{one}\" and \"{other}\"");
        Error::new(SqlState::COLLATION_MISMATCH, message)
    }

    /// How values of this type and collation are compared, unless by their bytes. Fails with 42P22
    /// after a conflict of collations.
    pub(crate) fn collator(&self, derived: &Derivation, ty: &Type) -> Result<Option<Comparer>> {
        if !self.collations.matter() || !has_texts(ty) {
            return Ok(None);
        }
        if let Some(fields) = &derived.fields {
            let mut comparers = Vec::with_capacity(fields.len());
            for (at, field) in fields.iter().enumerate() {
                // A field of a plain `record` may have any type.
                let ty = ty.element().field(at).map_or(&Type::Record, |(_, ty)| ty);
                comparers.push(self.collator(field, ty)?);
            }
            return Ok(comparers
                .iter()
                .any(Option::is_some)
                .then_some(Comparer::Fields(comparers)));
        }
        if *derived == Derivation::CONFLICT {
            let message = "could not determine which collation to use for string comparison";
            return Err(Error::new(SqlState::INDETERMINATE_COLLATION, message)
                .hint("Use the COLLATE clause to set the collation explicitly."));
        }
        Ok(self.binding.collator(derived.collation)?.map(|collator| {
            if self.binding.schema.native.is_on() && collator.is_deterministic {
                Comparer::Server(collator, derived.collation)
            } else {
                Comparer::Texts(collator)
            }
        }))
    }

    /// Whether this may be a check or a key of an index, whose meaning must not change under its rows.
    pub(crate) fn is_in_definition(&self) -> bool {
        self.as_written
            || self.collations.is_inlined_in_definition
            || self.scopes.iter().any(|scope| {
                matches!(
                    scope.clause,
                    Clause::Check | Clause::Index | Clause::Predicate
                )
            })
    }

    /// How the strings in a value are sorted if it is jsonb: always by the default collation.
    pub(crate) fn json_collator(&self, ty: &Type) -> Result<Option<Comparer>> {
        if *ty != Type::Jsonb || self.is_in_definition() {
            return Ok(None);
        }
        self.collator(&Derivation::default(), &Type::Text)
    }

    /// How an operation compares these values, which have one type.
    pub(crate) fn collator_of(&self, values: &[&Expression]) -> Result<Option<Comparer>> {
        match values.first() {
            Some(first) if self.collations.matter() && has_texts(&first.ty) => {
                self.collator(&self.common_derivation(values.iter().copied())?, &first.ty)
            }
            // The order of strings cannot matter beside a number.
            Some(first) if !values.iter().any(|value| {
                matches!(&value.kind, ExpressionKind::Constant(Value::Jsonb(json)) if !json.contains('"'))
            }) => self.json_collator(&first.ty),
            _ => Ok(None),
        }
    }
}
