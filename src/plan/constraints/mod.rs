//! The constraints of a table, compiled once per schema version.
//!
//! These are NOT NULL, CHECK, unique keys and foreign keys, and the queries
//! that look up keys on a replica. [`violation`] has their errors.

pub(crate) mod entry_size;
pub mod generated;
pub mod outdated;
pub mod triggers;
pub mod violation;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::catalog::routine::has_calls;
use crate::catalog::schema::{Action, ForeignKey, IndexKey, PrimaryKey, Schema, Table};
use crate::error::{Error, Result};
use crate::plan::bind::{self, Binding};
use crate::plan::context::Context;
use crate::plan::evaluate::{RowScope, evaluate};
use crate::plan::evaluation::{from_table, of_select, plain, whole_row};
use crate::plan::expression::{Expression, ExpressionKind, Guard};
use crate::plan::function::resolve;
use crate::plan::partition::tree::{Fence, Leaf, Partitions};
use crate::plan::pin::is_quick;
use crate::plan::query::{Query, RelationId};
use crate::types::claim::{ClaimKey, PRIMARY_KEY};
use crate::types::id::ObjectId;
use crate::types::{Numeric, Row, Type, Value};
use entry_size::EntrySizes;
use generated::Generated;
use triggers::Armed;
use violation::columns_text;

/// The relation id of the table in lookup queries.
const LOOKUP: RelationId = RelationId(0);

/// The compiled constraints of a table.
pub struct Rules {
    pub table: Arc<Table>,
    /// The positions of the primary key's columns.
    pub key: Vec<usize>,
    /// All unique keys. The first is the primary key, with the id
    /// [`PRIMARY_KEY`].
    pub uniques: Vec<Unique>,
    pub checks: Vec<Arc<CompiledCheck>>,
    /// Whether the CHECK constraints are cheap enough for replicas to evaluate
    /// while all other writes wait.
    pub has_quick_checks: bool,
    pub generated: Generated,
    pub parents: Vec<Arc<Reference>>,
    pub children: Vec<Arc<Reference>>,
    /// The constraints of domains, by the positions of their columns.
    pub guards: Vec<(usize, Guard)>,
    pub triggers: Vec<Arc<Armed>>,
    pub fence: Fence,
    /// `None` unless the table is partitioned.
    pub partitions: Option<Arc<Partitions>>,
    sizes: EntrySizes,
    context: Arc<Context>,
}

/// A unique key: a primary key, unique constraint or unique index.
pub struct Unique {
    /// The id used in claims; [`PRIMARY_KEY`] for the primary key.
    pub id: ObjectId,
    /// The id of the constraint or index, which ON CONFLICT uses.
    pub object: ObjectId,
    pub name: String,
    pub parts: Vec<KeyPart>,
    pub predicate: Option<(Expression, RelationId)>,
    pub nulls_not_distinct: bool,
    /// Checked at the end of the statement or, if `initially_deferred`, of the
    /// transaction.
    pub deferrable: bool,
    pub initially_deferred: bool,
    /// Returns the committed rows with the key that is given as parameters.
    pub lookup: Arc<Query>,
}

/// The values of a row in one of its table's unique keys.
#[derive(Clone)]
pub struct UniqueKey {
    /// The position of the unique key in [`Rules::uniques`]; 0 is the primary
    /// key.
    pub place: usize,
    pub claim: ClaimKey,
    pub values: Vec<Value>,
}

impl UniqueKey {
    pub fn is_primary(&self) -> bool {
        self.place == 0
    }

    fn is(&self, other: &UniqueKey) -> bool {
        self.place == other.place && self.claim == other.claim
    }

    /// Whether the same key is in this list.
    pub fn is_among(&self, others: &[UniqueKey]) -> bool {
        others.iter().any(|other| self.is(other))
    }
}

/// Whether two lists have the same keys in the same order.
pub fn same_keys(a: &[UniqueKey], b: &[UniqueKey]) -> bool {
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.is(b))
}

pub enum KeyPart {
    Column(usize),
    /// An expression, the relation id that it uses for the table, and its SQL
    /// text.
    Expression(Expression, RelationId, String),
}

pub struct CompiledCheck {
    pub name: String,
    /// The SQL text of the condition.
    text: String,
    is_quick: bool,
    pub expression: Expression,
    pub relation: RelationId,
}

/// A foreign key with both of its tables.
pub struct Reference {
    pub key: ForeignKey,
    pub child: Arc<Table>,
    pub child_places: Vec<usize>,
    pub parent: Arc<Table>,
    pub parent_places: Vec<usize>,
    /// The referenced unique key, as used in claims, and the order of its
    /// columns as positions in `parent_places`.
    pub unique: ObjectId,
    pub unique_order: Vec<usize>,
    /// Returns the referencing rows for values of the foreign key.
    pub children: Arc<Query>,
    /// Returns the referenced row for values of the foreign key.
    pub parents: Arc<Query>,
}

/// Whether an expression may contain names of objects as constants of types such
/// as regclass, or calls of routines. These depend on the schema.
fn names_objects(expression: &str) -> bool {
    expression.contains("::reg") || has_calls(expression)
}

impl Rules {
    /// Compiles the constraints of a table. Takes over unchanged CHECK constraints
    /// from the `earlier` ones of the same table, so that adding many one after
    /// another takes time proportional to their number.
    pub fn compile(
        schema: &Arc<Schema>,
        table: &Arc<Table>,
        context: &Arc<Context>,
        earlier: Option<&Rules>,
        has_entry_limit: &Arc<AtomicBool>,
    ) -> Result<Rules> {
        let binding = Binding {
            schema,
            system: &context.system,
            context,
        };
        let earlier = earlier.filter(|rules| {
            rules.table.columns == table.columns && rules.context.schema.types == schema.types
        });
        let known = earlier.map_or(&[][..], |rules| &rules.checks);
        let known: HashMap<&str, &Arc<CompiledCheck>> =
            known.iter().map(|check| (&*check.text, check)).collect();
        // As in PostgreSQL, the first one by name is reported if several fail.
        let mut by_name: Vec<_> = table.checks.iter().collect();
        by_name.sort_by(|one, other| one.name.cmp(&other.name));
        let checks = by_name.into_iter().map(|check| {
            if let Some(known) = known.get(&*check.expression)
                && known.name == check.name
                && !names_objects(&check.expression)
            {
                return Ok((*known).clone());
            }
            let (expression, relation) =
                bind::table_expression(&check.expression, table, &binding)?;
            Ok(Arc::new(CompiledCheck {
                name: check.name.clone(),
                text: check.expression.clone(),
                is_quick: is_quick(&expression),
                expression,
                relation,
            }))
        });
        let parents = table.foreign_keys.iter().map(|key| {
            let parent = schema.table(key.parent).ok_or_else(|| missing(key))?;
            reference(&in_effect(key, table, schema), table, parent)
        });
        let children = schema
            .children_of(table.id)
            .map(|(child, key)| reference(&in_effect(key, child, schema), child, table));
        // Other sessions use these constraints as well, so a cancel request of
        // this session must not affect them.
        let for_keys = Arc::new(Context {
            limits: Arc::new(context.limits.for_keys()),
            effects: None,
            calling: Default::default(),
            ..context.over(schema)
        });
        let checks = checks.collect::<Result<Vec<_>>>()?;
        Ok(Rules {
            has_quick_checks: checks.iter().all(|check| check.is_quick),
            table: table.clone(),
            key: table.key_positions(),
            uniques: uniques(table, &binding)?,
            generated: Generated::of(table, &binding)?,
            guards: binding.guards(table)?,
            triggers: Armed::all(table, &binding)?,
            fence: Fence::of(table, &binding)?,
            partitions: Partitions::of(table, &binding)?,
            checks,
            parents: parents.collect::<Result<_>>()?,
            children: children.collect::<Result<_>>()?,
            sizes: EntrySizes::new(table, has_entry_limit.clone()),
            context: for_keys,
        })
    }

    /// Returns the row's primary key.
    pub fn key_of(&self, row: &Row) -> Vec<Value> {
        self.key.iter().map(|place| row[*place].clone()).collect()
    }

    /// Checks NOT NULL, CHECK and the bounds of a partition, and the sizes of index entries.
    pub fn check(&self, row: &Row, context: &Context) -> Result<()> {
        for (place, guard) in &self.guards {
            guard.check(&row[*place], context)?;
        }
        for (column, value) in self.table.columns.iter().zip(row) {
            outdated::check(value, &column.ty)?;
            if column.not_null && value.is_null() {
                return Err(violation::not_null(&self.table, column, row, context.io()));
            }
        }
        for check in &self.checks {
            let scope = RowScope {
                relation: check.relation,
                row,
                parameters: &[],
            };
            if evaluate(&check.expression, &scope, context)? == Value::Bool(false) {
                return Err(violation::check(
                    &self.table,
                    &check.name,
                    row,
                    context.io(),
                ));
            }
        }
        self.check_bounds(row, context)?;
        self.sizes.check(row)
    }

    /// Fails if the table is a partition to which the row does not belong.
    pub fn check_bounds(&self, row: &Row, context: &Context) -> Result<()> {
        match self.fence.encloses(row, context)? {
            true => Ok(()),
            false => Err(violation::partition(&self.table, row, context.io())),
        }
    }

    /// The partition to which a new row belongs. `None` if the table is not partitioned.
    pub fn route(&self, row: &Row, context: &Context) -> Result<Option<&Arc<Leaf>>> {
        let Some(partitions) = &self.partitions else {
            return Ok(None);
        };
        self.check_bounds(row, context)?;
        partitions.route(row, context).map(Some)
    }

    /// Whether an index entry with this part may be too large for a replica.
    pub fn limits_entries(&self, key: &IndexKey) -> bool {
        let place = match key {
            IndexKey::Column(id) => self.table.position(*id),
            IndexKey::Expression(..) => None,
        };
        let mut parts = self.uniques.iter().flat_map(|it| &it.parts);
        self.sizes.applies()
            && (place.is_some_and(|it| self.sizes.covers(it))
                || parts.any(|it| matches!(it, KeyPart::Expression(..))))
    }

    /// Checks only the sizes of a row's index entries.
    pub fn check_entries(&self, row: &Row) -> Result<()> {
        self.sizes.check(row)?;
        self.unique_keys(row).map(drop)
    }

    /// Whether a unique key depends on the column at this position.
    pub fn is_in_unique(&self, place: usize) -> bool {
        self.uniques.iter().any(|unique| {
            unique.predicate.is_some()
                || unique.parts.iter().any(|part| match part {
                    KeyPart::Column(column) => *column == place,
                    KeyPart::Expression(..) => true,
                })
        })
    }

    /// Returns the values of a row in a unique key. Returns `None` if the key
    /// does not apply to the row, because of a null or the condition of a
    /// partial index.
    fn unique_values(&self, unique: &Unique, row: &Row) -> Result<Option<Vec<Value>>> {
        if let Some((predicate, relation)) = &unique.predicate {
            let scope = RowScope {
                relation: *relation,
                row,
                parameters: &[],
            };
            if evaluate(predicate, &scope, &self.context)? != Value::Bool(true) {
                return Ok(None);
            }
        }
        let mut values = Vec::with_capacity(unique.parts.len());
        for part in &unique.parts {
            let value = match part {
                KeyPart::Column(place) => row[*place].clone(),
                KeyPart::Expression(expression, relation, _) => {
                    let scope = RowScope {
                        relation: *relation,
                        row,
                        parameters: &[],
                    };
                    evaluate(expression, &scope, &self.context)?
                }
            };
            if value.is_null() && !unique.nulls_not_distinct {
                return Ok(None);
            }
            values.push(value);
        }
        Ok(Some(values))
    }

    /// Returns the unique keys that apply to a row, with its values.
    pub fn unique_keys(&self, row: &Row) -> Result<Vec<UniqueKey>> {
        let mut keys = Vec::with_capacity(self.uniques.len());
        for (place, unique) in self.uniques.iter().enumerate() {
            if let Some(values) = self.unique_values(unique, row)? {
                // Keys of columns alone were checked with the whole row.
                let is_computed = |part: &KeyPart| matches!(part, KeyPart::Expression(..));
                if unique.parts.iter().any(is_computed) {
                    self.sizes.check_values(&unique.name, &values)?;
                }
                let claim = ClaimKey::of(self.table.id, unique.id, &values);
                keys.push(UniqueKey {
                    place,
                    claim,
                    values,
                });
            }
        }
        Ok(keys)
    }

    /// Returns the definition of a unique key.
    pub fn unique(&self, key: &UniqueKey) -> &Unique {
        &self.uniques[key.place]
    }

    pub fn has_deferrable(&self) -> bool {
        self.uniques.iter().any(|unique| unique.deferrable)
    }

    /// Returns the columns with unique keys if every unique key has exactly one
    /// column.
    pub fn single_places(&self) -> Option<Vec<usize>> {
        let place = |unique: &Unique| match &unique.parts[..] {
            [KeyPart::Column(place)] if unique.predicate.is_none() && !unique.deferrable => {
                // There are no arrays of arrays, in which the values could be passed.
                let is_array = matches!(self.table.columns[*place].ty, Type::Array(_));
                (!unique.nulls_not_distinct && !is_array).then_some(*place)
            }
            _ => None,
        };
        self.uniques.iter().map(place).collect()
    }

    /// Returns the error for a row whose unique key already exists.
    pub fn duplicate(&self, key: &UniqueKey, context: &Context) -> Error {
        let unique = self.unique(key);
        let parts = unique.parts.iter().map(|part| match part {
            KeyPart::Column(place) => {
                let column = &self.table.columns[*place];
                (&*column.name, &column.ty)
            }
            KeyPart::Expression(expression, _, text) => (&**text, &expression.ty),
        });
        let parts = parts.zip(&key.values);
        let parts = parts.map(|((name, ty), value)| (name, ty, value));
        let text = violation::key_text(parts, context.io());
        violation::duplicate(&self.table, &unique.name, &text)
    }
}

impl Reference {
    /// Returns the values of a referencing row in the foreign key. Returns
    /// `None` if the row references nothing because of a null.
    pub fn child_values(&self, row: &Row) -> Result<Option<Vec<Value>>> {
        let values: Vec<Value> = self
            .child_places
            .iter()
            .map(|place| row[*place].clone())
            .collect();
        let nulls = values.iter().filter(|value| value.is_null()).count();
        if nulls == 0 {
            return Ok(Some(values));
        }
        if self.key.match_full && nulls < values.len() {
            return Err(violation::mixed_nulls(&self.child, &self.key.name));
        }
        Ok(None)
    }

    pub fn parent_values(&self, row: &Row) -> Vec<Value> {
        self.parent_places
            .iter()
            .map(|place| row[*place].clone())
            .collect()
    }

    /// Returns the claim key of the referenced row with these values.
    pub fn parent_claim(&self, values: &[Value]) -> ClaimKey {
        ClaimKey::of(self.parent.id, self.unique, &self.ordered(values))
    }

    /// Returns the referenced values with the order and the types of the unique key's columns.
    pub fn ordered(&self, values: &[Value]) -> Vec<Value> {
        let converted = self.unique_order.iter().map(|place| {
            let ty = &self.parent.columns[self.parent_places[*place]].ty;
            as_key_of(ty, &values[*place])
        });
        converted.collect()
    }

    /// Returns the error 23503 for a row that references a missing row.
    pub fn no_parent(&self, values: &[Value], context: &Context) -> Error {
        let key = columns_text(&self.child, &self.child_places, values, context.io());
        violation::no_parent(&self.child, &self.key.name, &self.parent, &key)
    }

    /// Returns the error 23503 for a referenced row that is changed or deleted.
    pub fn still_referenced(&self, values: &[Value], context: &Context) -> Error {
        let key = columns_text(&self.parent, &self.parent_places, values, context.io());
        let (child, declared) = context.schema.declared_key(&self.child, &self.key);
        violation::still_referenced(&self.parent, child, &declared.name, &key)
    }
}

/// Returns the equal value of a type, if there is one. A foreign key may link an integer and a
/// numeric, whose keys are encoded differently.
fn as_key_of(ty: &Type, value: &Value) -> Value {
    match (value, ty) {
        (Value::Int(number), Type::Numeric(_)) => Value::Numeric(Numeric::from_i64(*number)),
        (Value::Numeric(number), _) if ty.is_integer() => {
            let integer = number.trimmed().to_string().parse();
            integer.map_or_else(|_| value.clone(), Value::Int)
        }
        _ => value.clone(),
    }
}

/// Returns a foreign key as DISABLE TRIGGER ALL leaves it. Replicas rely on every row having
/// its parent, so it is deferred where PostgreSQL would not check it at all.
fn in_effect(key: &ForeignKey, child: &Table, schema: &Schema) -> ForeignKey {
    let mut key = key.clone();
    let [of_child, of_parent] =
        [child.id, key.parent].map(|it| schema.disabled_triggers.contains(&it));
    if of_child || of_parent {
        (key.deferrable, key.initially_deferred) = (true, true);
    }
    if of_parent {
        (key.on_delete, key.on_update) = (Action::NoAction, Action::NoAction);
    }
    key
}

fn missing(key: &ForeignKey) -> Error {
    Error::internal(format!("foreign key \"{}\" refers to no table", key.name))
}

fn reference(key: &ForeignKey, child: &Arc<Table>, parent: &Arc<Table>) -> Result<Arc<Reference>> {
    let place = |table: &Table, id| table.position(id).ok_or_else(|| missing(key));
    let child_places: Vec<usize> = key
        .columns
        .iter()
        .map(|id| place(child, *id))
        .collect::<Result<_>>()?;
    let parent_places: Vec<usize> = key
        .parent_columns
        .iter()
        .map(|id| place(parent, *id))
        .collect::<Result<_>>()?;
    let (unique, order) = referenced(parent, &parent_places).ok_or_else(|| missing(key))?;
    let unique_order = order
        .iter()
        .filter_map(|place| parent_places.iter().position(|other| other == place))
        .collect();
    Ok(Arc::new(Reference {
        key: key.clone(),
        child: child.clone(),
        parent: parent.clone(),
        children: lookup(child, &child_places)?,
        parents: lookup(parent, &parent_places)?,
        child_places,
        parent_places,
        unique,
        unique_order,
    }))
}

/// Returns the unique key that has exactly these columns, and its columns in
/// their own order.
fn referenced(parent: &Table, places: &[usize]) -> Option<(ObjectId, Vec<usize>)> {
    let same = |columns: &[usize]| {
        columns.len() == places.len() && columns.iter().all(|column| places.contains(column))
    };
    let key = parent.key_positions();
    if matches!(parent.key, PrimaryKey::Declared { .. }) && same(&key) {
        return Some((PRIMARY_KEY, key));
    }
    parent
        .indexes
        .iter()
        .filter(|index| index.unique && index.predicate.is_none() && !index.options.deferrable)
        .find_map(|index| {
            let columns: Option<Vec<usize>> = index
                .columns
                .iter()
                .map(|column| match &column.key {
                    IndexKey::Column(id) => parent.position(*id),
                    IndexKey::Expression(..) => None,
                })
                .collect();
            columns
                .filter(|columns| same(columns))
                .map(|columns| (index.id, columns))
        })
}

fn uniques(table: &Arc<Table>, binding: &Binding<'_>) -> Result<Vec<Unique>> {
    let key = table.key_positions();
    let (object, name) = match &table.key {
        PrimaryKey::Declared { id, name, .. } => (*id, name.clone()),
        _ => (ObjectId(0), format!("{}_pkey", table.name)),
    };
    let mut uniques = Vec::with_capacity(1 + table.indexes.len());
    uniques.push(Unique {
        id: PRIMARY_KEY,
        object,
        name,
        lookup: lookup(table, &key)?,
        parts: key.into_iter().map(KeyPart::Column).collect(),
        predicate: None,
        nulls_not_distinct: false,
        deferrable: false,
        initially_deferred: false,
    });
    for index in table.indexes.iter().filter(|index| index.unique) {
        let mut parts = Vec::with_capacity(index.columns.len());
        let mut sides = Vec::with_capacity(index.columns.len());
        for column in &index.columns {
            match &column.key {
                IndexKey::Column(id) => {
                    let place = table
                        .position(*id)
                        .ok_or_else(|| Error::internal("index column"))?;
                    sides.push(Expression::column(
                        LOOKUP,
                        place,
                        table.columns[place].ty.clone(),
                    ));
                    parts.push(KeyPart::Column(place));
                }
                IndexKey::Expression(text, _) => {
                    let (expression, relation) = bind::table_expression(text, table, binding)?;
                    sides.push(over_lookup(&expression, relation)?);
                    parts.push(KeyPart::Expression(expression, relation, text.clone()));
                }
            }
        }
        let predicate = match &index.predicate {
            Some(text) => Some(bind::table_expression(text, table, binding)?),
            None => None,
        };
        let condition = match &predicate {
            Some((condition, relation)) => Some(over_lookup(condition, *relation)?),
            None => None,
        };
        uniques.push(Unique {
            id: index.id,
            object: index.id,
            name: index.name.clone(),
            lookup: lookup_by(table, sides, condition, index.nulls_not_distinct)?,
            parts,
            predicate,
            nulls_not_distinct: index.nulls_not_distinct,
            deferrable: index.options.deferrable,
            initially_deferred: index.options.initially_deferred,
        });
    }
    Ok(uniques)
}

/// Checks that a stored expression uses the relation id of lookup queries.
fn over_lookup(expression: &Expression, relation: RelationId) -> Result<Expression> {
    match relation == LOOKUP {
        true => Ok(expression.clone()),
        false => Err(Error::internal(
            "a stored expression is bound over another relation",
        )),
    }
}

/// Returns a query for the rows whose columns at these positions equal the
/// parameters.
pub fn lookup(table: &Arc<Table>, places: &[usize]) -> Result<Arc<Query>> {
    let sides = places
        .iter()
        .map(|place| Expression::column(LOOKUP, *place, table.columns[*place].ty.clone()))
        .collect();
    lookup_by(table, sides, None, false)
}

/// Returns a query for the rows whose column is in the array that is passed as
/// the parameter.
pub fn lookup_any(table: &Arc<Table>, place: usize) -> Result<Arc<Query>> {
    let column = Expression::column(LOOKUP, place, table.columns[place].ty.clone());
    let ty = column.ty.without_modifier();
    let array = Expression {
        kind: ExpressionKind::Parameter(0),
        ty: Type::Array(Box::new(ty.clone())),
    };
    let filter = Expression {
        kind: ExpressionKind::AnyArray {
            operand: Box::new(column),
            array: Box::new(array),
            operator: resolve::operator("=", &[ty.clone(), ty])?.function,
            all: false,
        },
        ty: Type::Bool,
    };
    let from = from_table(table, LOOKUP);
    let select = plain(whole_row(table, LOOKUP), vec![from], Some(filter));
    Ok(Arc::new(of_select(select)))
}

fn lookup_by(
    table: &Arc<Table>,
    sides: Vec<Expression>,
    condition: Option<Expression>,
    nulls_equal: bool,
) -> Result<Arc<Query>> {
    let mut conditions = Vec::with_capacity(sides.len() + 1);
    for (number, side) in sides.into_iter().enumerate() {
        let ty = side.ty.without_modifier();
        let parameter = Expression {
            kind: ExpressionKind::Parameter(number),
            ty: side.ty.clone(),
        };
        let kind = if nulls_equal {
            ExpressionKind::IsDistinct {
                left: Box::new(side),
                right: Box::new(parameter),
                negated: true,
            }
        } else {
            let equal = resolve::operator("=", &[ty.clone(), ty])?.function;
            ExpressionKind::Call {
                function: equal,
                arguments: vec![side, parameter],
            }
        };
        conditions.push(Expression {
            kind,
            ty: Type::Bool,
        });
    }
    conditions.extend(condition);
    let filter = Expression {
        kind: ExpressionKind::And(conditions),
        ty: Type::Bool,
    };
    let from = from_table(table, LOOKUP);
    Ok(Arc::new(of_select(plain(
        whole_row(table, LOOKUP),
        vec![from],
        Some(filter),
    ))))
}
