//! Fields of composite values, `(record).field`, and system columns.
//!
//! The fields of a record are known where it is created: by ROW, by a function
//! with several columns or from a table. They remain known through subqueries
//! in FROM.
//!
//! A whole row used as a value is represented as a cast of a ROW with its
//! columns. The type has the names of the columns. Such rows are compared as
//! values, not column by column.
//!
//! An outer join may leave a whole row null. A relation without a NOT NULL
//! column gets an additional column that shows this.
//!
//! Not handled: records with unknown fields in CTEs.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::{Namespace, Table};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::{FunctionRef, Intrinsic, Parameter, Returns};
use pyql_expression::query::{Body, Distinct, From, OutputColumn, Query, RelationId, Select};
use pyql_parser::syntax::{Expr, Location, Name, Node, Path};
use pyql_types::{Type, Value};

use crate::Binder;
use crate::names::scope::{Item, ItemColumn};
use crate::types::record_type::{Fields, row_type};

impl Binder<'_> {
    /// Records which columns of a subquery are records, and their fields.
    pub(crate) fn note_fields(&mut self, relation: RelationId, query: &Query) {
        let Body::Select(select) = &query.body else {
            return;
        };
        for (position, column) in select.projection.iter().enumerate() {
            if let Some(fields) = self.fields_of(column) {
                self.records.insert((relation, position), fields);
            }
        }
    }

    fn fields_of(&self, expression: &Expression) -> Option<Fields> {
        match &expression.ty {
            Type::Row(fields) => return Some(fields.clone()),
            Type::Defined(_) => return expression.ty.fields().cloned(),
            Type::Record => {}
            _ => return None,
        }
        match &expression.kind {
            ExpressionKind::Call { function, .. } => match &function.result {
                Returns::Columns(columns) => Some(columns.as_slice().into()),
                _ => None,
            },
            ExpressionKind::Column { relation, column } => {
                self.records.get(&(*relation, *column)).cloned()
            }
            _ => None,
        }
    }

    /// Binds `(operand).field`.
    pub(crate) fn field(&mut self, operand: &Expr, name: &Name) -> Result<Expression> {
        if let Some(path) = self.whole_row(operand)? {
            let mut path = path.clone();
            path.push(name.clone());
            return self.column(&path, operand.location);
        }
        let record = self.expression(operand)?;
        let fields = self.known_fields(&record, operand, &name.text)?;
        let position = fields.iter().position(|(field, _)| *field == name.text);
        if position.is_none() && record.ty.is_composite() {
            let message = format!(
                "column \"{}\" not found in data type {}",
                name.text, record.ty
            );
            return Err(self.error(SqlState::UNDEFINED_COLUMN, operand.location, message));
        }
        let Some(position) = position else {
            return Err(self.error(
                SqlState::UNDEFINED_COLUMN,
                operand.location,
                format!(
                    "could not identify column \"{}\" in record data type",
                    name.text
                ),
            ));
        };
        self.field_at(
            record,
            position,
            fields[position].1.clone(),
            operand.location,
        )
    }

    /// Binds `(operand).*` in a select list.
    pub(crate) fn all_fields(&mut self, operand: &Expr) -> Result<Vec<(String, Expression)>> {
        if let Some(path) = self.whole_row(operand)? {
            let columns = self.star(path, operand.location)?;
            let named = columns.into_iter().map(|c| (c.name, c.expression));
            return Ok(named.collect());
        }
        let record = self.expression(operand)?;
        let fields = self.known_fields(&record, operand, "*")?;
        let mut all = Vec::with_capacity(fields.len());
        for (position, (name, ty)) in fields.iter().cloned().enumerate() {
            let record = self.copy_of(&record)?;
            all.push((name, self.field_at(record, position, ty, operand.location)?));
        }
        self.note_star(
            crate::names::output::start(operand),
            all.iter().map(|(name, field)| (name, field)),
        );
        Ok(all)
    }

    /// The oid of a value's domain, or of the row type of the table whose whole rows it has.
    pub(crate) fn declared_oid(&self, value: &Expression) -> Option<u32> {
        let declared = self.whole_rows.declared(&value.ty);
        Some(declared.or_else(|| self.domain_of(value))?.oid())
    }

    /// Returns the path if it names a visible relation and no column.
    fn whole_row<'e>(&self, operand: &'e Expr) -> Result<Option<&'e Path>> {
        let Node::Column(path) = &operand.node else {
            return Ok(None);
        };
        let [name] = path.as_slice() else {
            return Ok(None);
        };
        if self.find_bare(name)?.is_some() {
            return Ok(None);
        }
        let mut items = self.scopes.iter().flat_map(|scope| &scope.items);
        let is_row = |item: &Item| item.named && !item.scalar && item.alias == name.text;
        Ok(items.any(is_row).then_some(path))
    }

    fn known_fields(&self, record: &Expression, operand: &Expr, name: &str) -> Result<Fields> {
        if !record.ty.is_record() {
            return Err(self.error(
                SqlState::WRONG_OBJECT_TYPE,
                operand.location,
                format!(
                    "column notation .{name} applied to type {}, which is not a composite type",
                    record.ty
                ),
            ));
        }
        match self.fields_of(record) {
            Some(fields) => Ok(fields),
            None => self.unsupported(
                "selecting a field of this composite value",
                operand.location,
            ),
        }
    }

    /// Returns the type of a row with these fields.
    pub(crate) fn row_type(&self, fields: Fields, location: Location) -> Result<Type> {
        row_type(fields).map_err(|error| self.error(error.state(), location, error.message()))
    }

    pub(crate) fn field_at(
        &mut self,
        record: Expression,
        position: usize,
        ty: Type,
        written_at: Location,
    ) -> Result<Expression> {
        if let (Some(notes), Type::Defined(of)) = (&mut self.notes, &record.ty) {
            notes.attributes.extend(
                of.attributes()
                    .nth(position)
                    .map(|attribute| (of.oid, attribute.0)),
            );
        }
        if let ExpressionKind::Record(mut items) = record.kind {
            return Ok(items.swap_remove(position));
        }
        let number = Expression::constant(Value::Int(position as i64), Type::Int4);
        let mut field = self.builtin("pyql_field", vec![record, number], written_at)?;
        field.ty = ty;
        Ok(field)
    }

    /// Returns the row of the relation that a path names, as a single value.
    pub(crate) fn whole_row_of(&mut self, path: &Path, location: Location) -> Result<Expression> {
        let (level, item) = self.qualified_item(path, path)?;
        let item = item.clone();
        if let (Some(notes), Some(relation)) = (&mut self.notes, item.relation) {
            notes.whole_rows.insert(location, relation);
        }
        let columns: Vec<ItemColumn> = item.listed().cloned().collect();
        for column in &columns {
            self.note_use(column, level, location, Some(item.alias.clone()))?;
        }
        if let (true, [value]) = (item.scalar, columns.as_slice()) {
            return Ok(value.expression.clone());
        }
        let present = self.row_exists(&item, level, location)?;
        // The row of a table has the table's type, whatever aliases its columns have.
        let table = item.table.as_deref();
        let table = table.filter(|table| table.visible().count() == columns.len());
        let names: Vec<&String> = match table {
            Some(table) => table.visible().map(|(_, column)| &column.name).collect(),
            None => columns.iter().map(|column| &column.name).collect(),
        };
        let fields = names.into_iter().zip(&columns);
        let fields = fields.map(|(name, column)| (name.clone(), column.expression.ty.clone()));
        let mut fields: Fields = fields.collect();
        if let Some(declared) = table.and_then(Table::row_type) {
            fields = self.whole_rows.fields(fields, declared);
        }
        let ty = self.row_type(fields, location)?;
        let items = columns.into_iter().map(|column| column.expression);
        let row = Expression {
            kind: ExpressionKind::Record(items.collect()),
            ty: ty.clone(),
        };
        let value = Expression {
            kind: ExpressionKind::Cast {
                operand: Box::new(row),
                explicit: false,
            },
            ty: ty.clone(),
        };
        Ok(match present {
            None => value,
            Some(present) => Expression {
                kind: ExpressionKind::Case {
                    operand: None,
                    branches: vec![(present, value)],
                    otherwise: None,
                },
                ty,
            },
        })
    }

    /// Returns an expression for whether an outer join has found a row of the
    /// item, or `None` if it always has one.
    fn row_exists(
        &mut self,
        item: &Item,
        level: usize,
        location: Location,
    ) -> Result<Option<Expression>> {
        let nullable = item.relation.filter(|relation| {
            let scope = self.scopes.get(level);
            scope.is_some_and(|scope| scope.nullable.contains(relation))
        });
        let Some(relation) = nullable else {
            return Ok(None);
        };
        let stored = item.table.as_deref();
        match stored.and_then(|table| presence_in(table, relation)) {
            Some(present) => Ok(Some(present)),
            None => self
                .marked_presence(item, relation, level, location)
                .map(Some),
        }
    }

    /// Returns the marker column that `mark_rows` adds to a relation.
    fn marked_presence(
        &mut self,
        item: &Item,
        relation: RelationId,
        level: usize,
        location: Location,
    ) -> Result<Expression> {
        let scope = self.scopes.get_mut(level);
        let Some(scope) = scope.filter(|scope| scope.markable) else {
            return self.unsupported("a whole row that an outer join may leave out", location);
        };
        let columns = item.columns.iter().map(|column| OutputColumn {
            name: column.name.clone(),
            ty: column.expression.ty.clone(),
            collation: Default::default(),
            origin: None,
            domain: None,
        });
        scope.marked.insert(relation, columns.collect());
        let mark = Expression::column(relation, item.columns.len(), Type::Bool);
        Ok(Expression {
            kind: ExpressionKind::IsNull {
                operand: Box::new(mark),
                negated: true,
            },
            ty: Type::Bool,
        })
    }

    /// Adds a column to those relations that need a marker. It is true in all
    /// their rows.
    pub(crate) fn mark_rows(&mut self, from: &mut From) {
        if self
            .scopes
            .last()
            .is_none_or(|scope| scope.marked.is_empty())
        {
            return;
        }
        if let From::Join { left, right, .. } = from {
            self.mark_rows(left);
            self.mark_rows(right);
            return;
        }
        let within = self.relation();
        let mut inner = from.clone();
        let (relation, alias, is_lateral) = match &mut inner {
            From::Table {
                relation, alias, ..
            }
            | From::Common {
                relation, alias, ..
            } => (relation, alias, false),
            From::Subquery {
                relation,
                alias,
                lateral,
                ..
            } => (relation, alias, std::mem::take(lateral)),
            From::Function {
                relation, alias, ..
            } => (relation, alias, true),
            From::Join { .. } => return,
        };
        let scope = self.scopes.last();
        let columns = scope.and_then(|scope| scope.marked.get(relation));
        let Some(columns) = columns.cloned() else {
            return;
        };
        let outer = std::mem::replace(relation, within);
        let alias = alias.clone();
        *from = From::Subquery {
            relation: outer,
            query: Box::new(marked(inner, within, columns)),
            alias,
            lateral: is_lateral,
        };
    }

    /// Fails if rows or arrays are compared that have a part without an equality.
    pub(crate) fn comparable_rows(
        &self,
        function: FunctionRef,
        arguments: &[Expression],
        locations: &[Location],
    ) -> Result<()> {
        let compares = function.operator.is_some_and(|operator| operator != "||")
            || function.is(Intrinsic::ArraySearch);
        if compares
            && function.extension.is_none()
            && let (Some(Type::Array(element)), Some(location)) = (
                arguments.first().map(|argument| &argument.ty),
                locations.first(),
            )
        {
            return self
                .groupable(element, *location)
                .map_err(Error::without_position);
        }
        if function.operator.is_none()
            || function.arguments.first() != Some(&Parameter::Of(Type::Record))
        {
            return Ok(());
        }
        for (argument, location) in arguments.iter().zip(locations) {
            if let Some(fields) = argument.ty.fields() {
                fields
                    .iter()
                    .try_for_each(|(_, ty)| self.groupable(ty, *location))?;
            }
        }
        Ok(())
    }

    /// Returns the result type of a polymorphic call with rows as arguments, so
    /// that their fields stay known.
    pub(crate) fn with_fields(
        &self,
        function: FunctionRef,
        arguments: &[Expression],
        result: Type,
    ) -> Type {
        let row = arguments.iter().find_map(|argument| match &argument.ty {
            row @ Type::Row(_) => Some(row.clone()),
            Type::Array(element) if matches!(**element, Type::Row(_)) => Some((**element).clone()),
            _ => None,
        });
        let follows = !matches!(function.result, Returns::Of(_) | Returns::Columns(_));
        match (row, &result) {
            (Some(row), Type::Record) if follows => row,
            (Some(row), Type::Array(element)) if follows && **element == Type::Record => {
                Type::Array(Box::new(row))
            }
            _ => result,
        }
    }

    /// Returns a system column of a stored table. Only `tableoid` is supported, `ctid`,
    /// `xmax` of an inserted row, and `xmin` of a catalog. They are null where an outer join found
    /// no row.
    pub(crate) fn system_column(&self, item: &Item, name: &Name) -> Result<Option<ItemColumn>> {
        let (Some(table), Some(relation)) = (&item.table, item.relation) else {
            return Ok(None);
        };
        if name.text == "xmax"
            && let Some(expression) = self.xmax(relation)
        {
            return Ok(Some(ItemColumn {
                name: name.text.clone(),
                expression,
                origin: None,
                domain: None,
                collation: Default::default(),
                hidden: false,
            }));
        }
        if name.text == "ctid" {
            return self.row_identity(item, table, relation, name).map(Some);
        }
        let (value, ty) = match name.text.as_str() {
            // The stored text would have the oid, which a dump or a restore changes.
            "tableoid" if self.as_written => {
                return self.unsupported(
                    "tableoid in the definition of a table or trigger",
                    name.location,
                );
            }
            "tableoid" => (i64::from(table.id.0), Type::Oid),
            // Like the number of a transaction, it changes whenever the row does.
            "xmin" if describes_schema(table) => (self.binding.schema.version.0 as i64, Type::Int8),
            "xmin" | "xmax" | "cmin" | "cmax" => {
                return self
                    .unsupported(&format!("the system column {}", name.text), name.location);
            }
            _ => return Ok(None),
        };
        if table.includes_partitions() {
            return Ok(item.columns.last().cloned());
        }
        let Some(there) = presence_in(table, relation) else {
            return self.unsupported(&format!("{} of this relation", name.text), name.location);
        };
        let value = Expression::constant(Value::Int(value), ty.clone());
        Ok(Some(ItemColumn {
            name: name.text.clone(),
            expression: Expression {
                kind: ExpressionKind::Case {
                    operand: None,
                    branches: vec![(there, value)],
                    otherwise: None,
                },
                ty,
            },
            origin: None,
            domain: None,
            collation: Default::default(),
            hidden: false,
        }))
    }

    /// Finds the system column with an unqualified name.
    pub(crate) fn bare_system_column(&self, name: &Name) -> Result<Option<(ItemColumn, usize)>> {
        for (level, scope) in self.scopes.iter().enumerate().rev() {
            let mut found = None;
            for item in scope.items.iter().filter(|item| item.bare) {
                let Some(column) = self.system_column(item, name)? else {
                    continue;
                };
                if found.is_some() {
                    let message = format!("column reference \"{}\" is ambiguous", name.text);
                    let error: Error =
                        self.error(SqlState::AMBIGUOUS_COLUMN, name.location, message);
                    return Err(error);
                }
                found = Some(column);
            }
            if let Some(column) = found {
                return Ok(Some((column, level)));
            }
        }
        Ok(None)
    }
}

/// Builds a query with the columns of an item and the marker column.
fn marked(item: From, relation: RelationId, mut columns: Vec<OutputColumn>) -> Query {
    let positions = columns.iter().enumerate();
    let output_columns =
        positions.map(|(at, column)| Expression::column(relation, at, column.ty.clone()));
    let mut projection: Vec<Expression> = output_columns.collect();
    projection.push(Expression::constant(Value::Bool(true), Type::Bool));
    columns.push(OutputColumn {
        name: "mark".to_owned(),
        ty: Type::Bool,
        collation: Default::default(),
        origin: None,
        domain: None,
    });
    Query {
        body: Body::Select(Box::new(Select {
            distinct: Distinct::No,
            projection,
            from: vec![item],
            filter: None,
            group_by: Vec::new(),
            grouped: false,
            having: None,
        })),
        columns,
        ..Query::nothing()
    }
}

/// Whether a relation is a catalog whose rows change only with the schema.
fn describes_schema(table: &Table) -> bool {
    const SHARED: [&str; 4] = ["pg_auth_members", "pg_authid", "pg_database", "pg_shdepend"];
    table.namespace == Namespace::PgCatalog && !SHARED.contains(&table.name.as_str())
}

/// Returns a condition that is true if the table has a row here: one of its NOT
/// NULL columns is not null.
pub(crate) fn presence_in(table: &Table, relation: RelationId) -> Option<Expression> {
    let key = table.key_positions().first().copied();
    let position = key.or_else(|| table.columns.iter().position(|column| column.not_null))?;
    let column = Expression::column(relation, position, table.columns[position].ty.clone());
    Some(Expression {
        kind: ExpressionKind::IsNull {
            operand: Box::new(column),
            negated: true,
        },
        ty: Type::Bool,
    })
}
