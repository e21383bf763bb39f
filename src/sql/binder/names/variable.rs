//! The variables of a script, which its statements get as parameters.

use std::borrow::Cow;
use std::sync::Arc;

use pyql_base::error::{Result, SqlState};
use pyql_catalog::collation::Collation;
use pyql_catalog::routine::Routine;
use pyql_expression::binding::Binding;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_parser::parse::Parsed;
use pyql_parser::script::{Conflict, TRANSITION, VisibleVariable};
use pyql_parser::syntax::{Alias, Call, Expr, Location, Name, Node, Path, Statement};
use pyql_plan::Plan;
use pyql_types::Type;

use super::scope::{ItemColumn, Scope};
use crate::{Binder, PlanDdl, dotted, plan};

/// Plans a statement of a script. As in PostgreSQL, only queries, writes and CALL see its
/// variables.
pub fn plan_in_script(
    parsed: &Parsed,
    binding: &Binding<'_>,
    variables: &Arc<[VisibleVariable]>,
    ddl: Option<PlanDdl>,
) -> Result<Plan> {
    use Statement::{Call, CreateTableAs, Delete, Explain, Insert, Merge, Query, Update};
    if !matches!(
        parsed.statement,
        Query(_)
            | Insert(_)
            | Update(_)
            | Delete(_)
            | Merge(_)
            | CreateTableAs(_)
            | Explain { .. }
            | Call(..)
    ) {
        return plan(parsed, binding, &[], ddl);
    }
    let types: Vec<_> = variables
        .iter()
        .map(|variable| Some(variable.ty.clone()))
        .collect();
    let mut binder = Binder::new(binding, &parsed.text, &types);
    binder.ddl = ddl;
    binder.declare(variables.clone());
    binder.stored = (variables.first()).is_some_and(|named| named.conflict == Conflict::Bound);
    let (statement, columns) = binder.statement(&parsed.statement)?;
    binder.finish(statement, columns)
}

impl Binder<'_> {
    /// Gives the parameters their names and collations.
    pub(crate) fn declare(&mut self, variables: Arc<[VisibleVariable]>) {
        if variables
            .iter()
            .any(|variable| variable.collation != Collation::Default)
        {
            self.collations.note_other();
        }
        variables
            .iter()
            .for_each(|variable| self.note_collations_of(&variable.ty));
        self.variables = Some(variables);
    }

    /// Binds a name in an expression. One that is both a column and a variable is an error.
    pub(crate) fn column_or_variable(
        &mut self,
        path: &Path,
        location: Location,
    ) -> Result<Expression> {
        let value = self.named_value(path, location)?;
        if let (Some(notes), ExpressionKind::Parameter(_)) = (&mut self.notes, &value.kind) {
            notes.columns.insert(location, value.clone());
        }
        Ok(value)
    }

    fn named_value(&mut self, path: &Path, location: Location) -> Result<Expression> {
        let column = match self.column(path, location) {
            Err(error) if error.state() == SqlState::UNDEFINED_COLUMN => {
                self.computed_column(path, location)?.ok_or(error)
            }
            column => column,
        };
        let Some(VisibleVariable { conflict, .. }) = self.visible_variables().first() else {
            return column;
        };
        let conflict = *conflict;
        let names: Vec<&str> = path.iter().map(|name| name.text.as_str()).collect();
        let is_missing = |state| {
            matches!(
                state,
                SqlState::UNDEFINED_COLUMN | SqlState::UNDEFINED_TABLE
            )
        };
        match (self.variable(&names), column) {
            (Some(variable), Err(error)) if is_missing(error.state()) => Ok(variable),
            (Some(variable), _) if conflict == Conflict::Variable => Ok(variable),
            (Some(_), Ok(_)) if conflict == Conflict::Error => {
                let message = format!("column reference \"{}\" is ambiguous", dotted(path));
                let error = self.error(SqlState::AMBIGUOUS_COLUMN, location, message);
                Err(error.detail("It could refer to either a PL/pgSQL variable or a table column."))
            }
            (None, Err(error)) if error.state() == SqlState::UNDEFINED_TABLE => {
                let [record, field] = names[..] else {
                    return Err(error);
                };
                Err(match self.variable(&[record]).map(|variable| variable.ty) {
                    Some(Type::Record) => pyql_parser::script::not_assigned(record),
                    Some(ty) if ty.is_record() => pyql_parser::script::no_field(record, field),
                    _ => error,
                })
            }
            (_, column) => column,
        }
    }

    /// The fields that `record.*` stands for, if a variable has this name and no table.
    pub(crate) fn variable_fields(&self, path: &Path) -> Option<Vec<ItemColumn>> {
        let names: Vec<&str> = path.iter().map(|name| name.text.as_str()).collect();
        let record = self.variable(&names)?;
        if self.qualified_item(path, path).is_ok() {
            return None;
        }
        let fields = record.ty.fields()?.iter().map(|(name, _)| {
            Some(ItemColumn {
                name: name.clone(),
                expression: self.variable(&[&names[..], &[name.as_str()]].concat())?,
                origin: None,
                domain: None,
                collation: Default::default(),
                hidden: false,
            })
        });
        fields.collect()
    }

    /// The rows of VALUES, with the fields in the place of `variable.*` and `(record).*`.
    pub(crate) fn expanded_rows<'r>(
        &mut self,
        rows: &'r [Vec<Expr>],
    ) -> Result<Cow<'r, [Vec<Expr>]>> {
        let is_star =
            |expr: &Expr| matches!(expr.node, Node::Star(_) | Node::Field { field: None, .. });
        let Some(star) = rows.iter().flatten().find(|expr| is_star(expr)) else {
            return Ok(Cow::Borrowed(rows));
        };
        if self.notes.is_some() {
            return self.unsupported("* in VALUES in a definition", star.location);
        }
        let mut expanded = Vec::with_capacity(rows.len());
        for row in rows {
            let items = row.iter().map(|expr| self.expanded_item(expr));
            expanded.push(items.collect::<Result<Vec<_>>>()?.concat());
        }
        Ok(Cow::Owned(expanded))
    }

    fn expanded_item(&mut self, item: &Expr) -> Result<Vec<Expr>> {
        let location = item.location;
        let nodes: Vec<Node> = match &item.node {
            Node::Star(path) if !self.stored => {
                self.scopes.push(Scope::default());
                let columns = self.star(path, location);
                self.scopes.pop();
                let names = columns?.into_iter().map(|column| Name {
                    text: column.name,
                    location,
                });
                names
                    .map(|name| Node::Column([path.clone(), vec![name]].concat()))
                    .collect()
            }
            Node::Field {
                operand,
                field: None,
            } => {
                self.scopes.push(Scope::default());
                let fields = self.all_fields(operand);
                self.scopes.pop();
                let field = |(text, _)| Node::Field {
                    operand: operand.clone(),
                    field: Some(Name { text, location }),
                };
                fields?.into_iter().map(field).collect()
            }
            other => vec![other.clone()],
        };
        Ok(nodes
            .into_iter()
            .map(|node| Expr { node, location })
            .collect())
    }

    /// The call that returns the rows of the transition table with this name, and its alias.
    pub(crate) fn transition_table(&self, path: &Path) -> Option<(Expr, Alias)> {
        let ([name], [_, ..]) = (&path[..], self.visible_variables()) else {
            return None;
        };
        let variable = format!("{TRANSITION} {}", name.text);
        let location = name.location;
        self.variable(&[&variable])?;
        let named = |text: &str| Name {
            text: text.to_owned(),
            location,
        };
        let rows = Expr {
            node: Node::Column(vec![named(&variable)]),
            location,
        };
        let call = Call::plain(vec![named("pg_catalog"), named("unnest")], vec![rows]);
        let alias = Alias {
            name: name.clone(),
            columns: Vec::new(),
            types: Vec::new(),
        };
        Some((
            Expr {
                node: Node::Call(Box::new(call)),
                location,
            },
            alias,
        ))
    }

    pub(crate) fn variable(&self, names: &[&str]) -> Option<Expression> {
        self.variable_among(self.visible_variables(), names)
    }

    /// Finds `$1` and the like. Of stored texts, only the body of the running routine has them.
    pub(crate) fn numbered_variable(&self, number: u32) -> Option<Expression> {
        self.variable_among(self.variables.as_deref()?, &[&format!("${number}")])
    }

    fn variable_among(&self, variables: &[VisibleVariable], names: &[&str]) -> Option<Expression> {
        let at = variables.iter().position(|named| named.path == names)?;
        Some(Expression {
            kind: ExpressionKind::Parameter(at),
            ty: self.parameters.get(at)?.clone()?,
        })
    }

    /// The variables that are visible here: none in the text of a view or default.
    fn visible_variables(&self) -> &[VisibleVariable] {
        match &self.variables {
            Some(variables) if !self.stored => variables,
            _ => &[],
        }
    }
}

/// The names by which a routine in SQL knows its inputs and their fields, each with the position
/// of the input.
pub fn parameter_names(
    routine: &Routine,
    types: &[Type],
    collation: Collation,
) -> Vec<(VisibleVariable, usize)> {
    let mut all = Vec::new();
    for (at, (input, ty)) in routine.inputs().zip(types).enumerate() {
        let mut paths = vec![vec![format!("${}", at + 1)]];
        if !input.name.is_empty() {
            paths.extend([
                vec![input.name.clone()],
                vec![routine.name.clone(), input.name.clone()],
            ]);
        }
        for path in paths {
            let fields = ty.fields().into_iter().flat_map(|field| field.iter());
            let fields =
                fields.map(|(name, ty)| ([&path[..], std::slice::from_ref(name)].concat(), ty));
            for (path, ty) in fields.chain([(path.clone(), ty)]) {
                all.push((
                    VisibleVariable {
                        path,
                        ty: ty.clone(),
                        collation,
                        conflict: Conflict::Column,
                    },
                    at,
                ));
            }
        }
    }
    all
}
