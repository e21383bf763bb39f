//! Derives the collation of an expression from its COLLATE clauses, columns and types, by the rules
//! of PostgreSQL's manual, section "Collation Support". A row has a collation for each field.

use pyql_base::error::Result;
use pyql_catalog::collation::Collation;
use pyql_catalog::routine::Routine;
use pyql_expression::collated::{self, is_collatable};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Derivation, OutputColumn};
use pyql_expression::visit;
use pyql_types::{Type, Value};

use crate::Binder;

impl Binder<'_> {
    /// Like [`Binder::derivation`], even if the statement has used no collation so far.
    pub(crate) fn derive(&self, value: &Expression) -> Result<Derivation> {
        if let Some((_, collation)) = collated::as_clause(value) {
            return Ok(Derivation {
                is_explicit: true,
                ..Derivation::implicit(collation)
            });
        }
        let element = value.ty.element();
        if element.is_composite() {
            return Ok(self.type_derivation(element));
        }
        if !element.is_record() && !is_collatable(&value.ty) {
            return Ok(Derivation::default());
        }
        Ok(match self.derive_from_parts(value)? {
            derived if *element == Type::Name && derived.is_default() => {
                Derivation::implicit(Collation::C)
            }
            derived => derived,
        })
    }

    fn derive_from_parts(&self, value: &Expression) -> Result<Derivation> {
        use ExpressionKind as K;
        let mut parts = Vec::new();
        match &value.kind {
            K::Column { relation, column } => {
                return Ok(self.collations.of_column(*relation, *column));
            }
            K::Parameter(at) => return Ok(self.variable_derivation(*at).unwrap_or_default()),
            K::CaseOperand if value.ty.element().is_record() => {
                return Ok(self.collations.case_operand.clone());
            }
            K::Scalar(query) | K::ArrayQuery(query) => {
                let column = query.columns.first();
                return Ok(column
                    .map(|column| column.collation.to_implicit())
                    .unwrap_or_default());
            }
            K::Checked { operand, guard } => {
                let own = self.derive(operand)?;
                let of_domain = self.binding.schema.type_collation(&guard.declared);
                return Ok(match of_domain {
                    Some(collation) if !own.is_explicit => Derivation::implicit(collation),
                    _ => own,
                });
            }
            K::Record(fields) => {
                let fields = fields.iter().map(|field| self.derive(field));
                return Ok(Derivation::of_row(fields.collect::<Result<Vec<_>>>()?));
            }
            K::Call {
                function,
                arguments,
            } => {
                if let (true, [row, position]) = (function.is(Intrinsic::Field), &arguments[..])
                    && let K::Constant(Value::Int(position)) = position.kind
                {
                    return Ok(self.derive(row)?.field(position as usize));
                }
                if let Some(declared) = self.declared_result(value)? {
                    return Ok(declared);
                }
                parts.extend(arguments);
            }
            K::Case {
                branches,
                otherwise,
                ..
            } => parts.extend(
                branches
                    .iter()
                    .map(|branch| &branch.1)
                    .chain(otherwise.as_deref()),
            ),
            K::Aggregate(aggregate) => parts.extend(&aggregate.arguments),
            K::Window(window) => parts.extend(&window.arguments),
            _ => visit::children(value, &mut |part| parts.push(part)),
        }
        // A text gets no collation from a row, nor a row from a text.
        parts.retain(|part| part.ty.element().is_record() == value.ty.element().is_record());
        self.common_derivation(parts)
    }

    /// The collation of a domain, or those of the fields of a composite type.
    pub(crate) fn type_derivation(&self, declared: &Type) -> Derivation {
        let schema = self.binding.schema;
        let element = declared.element();
        if !matches!(element, Type::Defined(_)) {
            return Derivation::default();
        }
        if let Some(table) = schema.table_of_type(element.oid()) {
            return Derivation::of_row(table.visible().map(|(_, column)| match column.collation {
                Some(own) => Derivation::implicit(own),
                None => self.type_derivation(column.declared()),
            }));
        }
        if let Some(collation) = schema.type_collation(element) {
            return Derivation::implicit(collation);
        }
        // The types of expressions have lost the domains of their fields.
        let defined = schema.type_with(element.oid());
        let mut parts = defined
            .iter()
            .flat_map(Type::parts)
            .map(|part| self.type_derivation(part));
        if element.is_domain() {
            parts.next().unwrap_or_default()
        } else if element.is_composite() {
            Derivation::of_row(parts)
        } else {
            Derivation::default()
        }
    }

    /// Makes the binder derive collations if a type has any.
    pub(crate) fn note_collations_of(&mut self, declared: &Type) {
        if !self.collations.matter() && !self.type_derivation(declared).is_default() {
            self.collations.note_other();
        }
    }

    pub(crate) fn note_result_collations(&mut self, routine: &Routine) {
        let schema = self.binding.schema;
        for ty in routine.types().filter_map(|oid| schema.type_with(oid)) {
            self.note_collations_of(&ty);
        }
    }

    /// Gives the columns of a function in FROM their collations.
    pub(crate) fn with_result_collations(
        &self,
        call: &Expression,
        mut columns: Vec<OutputColumn>,
    ) -> Result<Vec<OutputColumn>> {
        let derived = self.derive(call)?;
        let is_spread = call.is_spread() || columns.len() > 1;
        for (at, column) in columns.iter_mut().enumerate() {
            column.collation = if is_spread {
                derived.field(at)
            } else {
                derived.clone()
            };
        }
        Ok(columns)
    }

    /// Whether the body of a routine has the collation that a call gets from these arguments.
    pub(crate) fn has_collation_of(&self, body: &Expression, arguments: &[Expression]) -> bool {
        let texts = arguments
            .iter()
            .filter(|argument| is_collatable(&argument.ty));
        let wanted = self.common_derivation(texts).unwrap_or_default();
        wanted.is_default()
            || !is_collatable(&body.ty)
            || self
                .derive(body)
                .is_ok_and(|derivation| derivation == wanted)
    }

    /// The collation of a routine's result, if its declaration decides that and not its arguments.
    fn declared_result(&self, call: &Expression) -> Result<Option<Derivation>> {
        let schema = self.binding.schema;
        let called = call
            .called_routine()
            .and_then(|(oid, arguments)| Some((schema.routine_with(oid)?, arguments)));
        let Some((routine, arguments)) = called else {
            return Ok(None);
        };
        let declared = |oid| schema.type_with(oid).map(|ty| self.type_derivation(&ty));
        let mut texts = arguments
            .iter()
            .filter(|argument| is_collatable(&argument.ty));
        if routine.outputs().count() > 1 {
            // A polymorphic output has the collation of the arguments.
            let of_arguments = self.common_derivation(texts)?;
            let outputs = routine
                .outputs()
                .map(|output| declared(output.ty).unwrap_or_else(|| of_arguments.clone()));
            return Ok(Some(Derivation::of_row(outputs)));
        }
        let Some(derivation) = declared(routine.result) else {
            return Ok(None);
        };
        Ok((call.ty.is_record() || texts.next().is_none()).then_some(derivation))
    }

    /// Each field of a variable is a variable of its own, whose path has one more name.
    fn variable_derivation(&self, position: usize) -> Option<Derivation> {
        let all = self.variables.as_deref()?;
        let variable = all.get(position)?;
        if variable.ty.element().is_record() {
            let fields = all.iter().filter(|field| {
                field
                    .path
                    .split_last()
                    .is_some_and(|parts| parts.1 == variable.path)
            });
            return Some(Derivation::of_row(
                fields.map(|field| Derivation::implicit(field.collation)),
            ));
        }
        let (name, path) = variable.path.split_last()?;
        let row = all
            .iter()
            .find(|variable| variable.path == path && variable.ty.is_composite());
        let of_field = row.and_then(|row| {
            let at = row.ty.fields()?.iter().position(|field| field.0 == *name)?;
            Some(self.type_derivation(&row.ty).field(at))
        });
        of_field.or(Some(Derivation::implicit(variable.collation)))
    }
}
