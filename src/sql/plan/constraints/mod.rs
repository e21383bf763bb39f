//! The constraints of a table, compiled once per schema version.
//!
//! These are NOT NULL, CHECK, unique keys and foreign keys, and the queries
//! that look up keys on a replica. [`violation`] has their errors.

mod datum;
pub mod entry_size;
pub mod exclusion;
mod footprint;
pub mod generated;
pub mod lookup;
pub mod outdated;
mod reference;
pub mod row_size;
mod source_keys;
pub mod triggers;
pub mod violation;

use std::collections::HashMap;
use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::{Index, IndexKey, PrimaryKey, Schema, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_expression::binding::{self, Binding};
use pyql_expression::context::Context;
use pyql_expression::entry_table::EntryTable;
use pyql_expression::evaluate::{RowScope, evaluate};
use pyql_expression::expression::{Expression, TypeConstraints};
use pyql_expression::query::{Query, RelationId};
use pyql_expression::{apply_cost, collated, server, stored};
use pyql_types::collation::Collator;
use pyql_types::id::ObjectId;
use pyql_types::lock::{LockKey, PRIMARY_KEY};
use pyql_types::{Row, Type, Value, compare};

use crate::partition::tree::{Leaf, PartitionConstraint, Partitions};
use crate::routine_effects::RoutineEffects;
use entry_size::{EntryLimit, EntrySizes};
use exclusion::Exclusion;
use generated::Generated;
use lookup::{LOOKUP, lookup, lookup_by, over_lookup};
use source_keys::SourceKey;
use triggers::EnabledTrigger;

pub use reference::Reference;

/// The compiled constraints of a table.
pub struct Rules {
    /// The version of the table for which the constraints were compiled.
    pub table: Arc<Table>,
    /// The positions of the primary key's columns.
    pub key: Vec<usize>,
    /// All unique keys. The first is the primary key, with the id
    /// [`PRIMARY_KEY`].
    pub uniques: Vec<Unique>,
    /// The CHECK constraints.
    pub checks: Vec<Arc<CompiledCheck>>,
    /// The [`apply_cost`] of all CHECK constraints.
    pub checks_cost: usize,
    /// Whether checks or generated columns call routines that need the session.
    pub needs_session: bool,
    /// Whether checks or generated columns call [functions that only a server has](server).
    pub calls_server: bool,
    /// Computes the stored generated columns.
    pub generated: Generated,
    /// The foreign keys of this table.
    pub parents: Vec<Arc<Reference>>,
    /// The foreign keys that reference this table.
    pub children: Vec<Arc<Reference>>,
    /// The constraints of domains, by the positions of their columns.
    pub guards: Vec<(usize, TypeConstraints)>,
    /// The enabled triggers, for all events.
    pub triggers: Vec<Arc<EnabledTrigger>>,
    /// The bounds that rows must satisfy if the table is a partition.
    pub partition_constraint: PartitionConstraint,
    /// `None` unless the table is partitioned.
    pub partitions: Option<Arc<Partitions>>,
    entry_tables: Vec<EntryTable>,
    source_keys: Vec<SourceKey>,
    sizes: EntrySizes,
    /// For each index, the positions of the values in its entries.
    indexed: Vec<Vec<usize>>,
    context: Arc<Context>,
}

/// A unique key: a primary key, unique constraint or unique index, or an exclusion constraint.
pub struct Unique {
    /// The id used in locks; [`PRIMARY_KEY`] for the primary key.
    pub id: ObjectId,
    /// The id of the constraint or index, which ON CONFLICT uses.
    pub object: ObjectId,
    /// The name that the error for a violation reports.
    pub name: String,
    /// The columns and expressions of the key, in order.
    pub parts: Vec<KeyPart>,
    /// The WHERE of a partial index, and the relation by which it refers to the row.
    pub predicate: Option<(Expression, RelationId)>,
    /// Whether NULLs count as equal, so that they can be duplicates.
    pub nulls_not_distinct: bool,
    /// Whether the key is checked at the end of the statement or, if `initially_deferred`, of the
    /// transaction.
    pub deferrable: bool,
    /// Whether the check waits for COMMIT, unless SET CONSTRAINTS says otherwise.
    pub initially_deferred: bool,
    /// The query for the committed rows that conflict with the [key](UniqueKey::parameters) in its
    /// parameters.
    pub lookup: Arc<Query>,
    /// For a key with expressions, a query that needs no optimizer to use the index. It may return
    /// other rows too, and only runs on a replica's own file.
    pub entry_lookup: Option<Arc<Query>>,
    /// The test for conflicts, if this is an exclusion constraint.
    pub exclusion: Option<Exclusion>,
}

impl Unique {
    /// Whether two rows of a transaction may have the same lock key.
    pub fn may_be_shared(&self) -> bool {
        self.deferrable || self.exclusion.is_some()
    }
}

/// The values of a row in one of its table's unique keys.
#[derive(Clone)]
pub struct UniqueKey {
    /// The position of the unique key in [`Rules::uniques`]; 0 is the primary
    /// key.
    pub position: usize,
    /// The lock that serializes the writers of this key value.
    pub lock: LockKey,
    /// The hash of all values. It is `lock` unless the key is an exclusion constraint.
    identity: LockKey,
    /// One value for each part of the key.
    pub values: Vec<Value>,
    /// The values for error messages, if some of the others are keys of a collation.
    texts: Option<Vec<Value>>,
}

impl UniqueKey {
    /// Whether this is a value of the table's primary key.
    pub fn is_primary(&self) -> bool {
        self.position == 0
    }

    /// The parameters of [`Unique::lookup`]: the values, with texts in place of their keys.
    pub fn parameters(&self) -> &[Value] {
        self.texts.as_deref().unwrap_or(&self.values)
    }

    fn is(&self, other: &UniqueKey) -> bool {
        self.position == other.position && self.identity == other.identity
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

/// Whether two keys have the same values. Nulls are equal to each other.
pub fn same_values(a: &[Value], b: &[Value]) -> bool {
    a.iter()
        .zip(b)
        .all(|(a, b)| match (a.is_null(), b.is_null()) {
            (true, true) => true,
            (false, false) => compare::is_equal(a, b),
            _ => false,
        })
}

/// One column or expression of a unique key.
pub enum KeyPart {
    /// The column at this position in the table.
    Column(usize),
    /// An expression, the relation id that it uses for the table, and its SQL
    /// text.
    Expression(Expression, RelationId, String),
}

impl KeyPart {
    fn name<'a>(&'a self, table: &'a Table) -> &'a str {
        match self {
            KeyPart::Column(position) => &table.columns[*position].name,
            KeyPart::Expression(_, _, text) => text,
        }
    }
}

/// A bound CHECK constraint.
pub struct CompiledCheck {
    /// The name that the error for a violation reports.
    pub name: String,
    sql: StoredSql,
    cost: usize,
    /// The condition. A row violates it only if it is false, not if it is NULL.
    pub expression: Expression,
    /// The id by which expressions refer to the columns of the row.
    pub relation: RelationId,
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
        entry_limit: &Arc<EntryLimit>,
    ) -> Result<Rules> {
        let binding = Binding {
            schema,
            system: &context.system,
            context,
        };
        let earlier = earlier.filter(|rules| {
            rules.table.columns == table.columns
                && rules.context.schema.types == schema.types
                && rules.context.schema.native == schema.native
        });
        let known = earlier.map_or(&[][..], |rules| &rules.checks);
        let known: HashMap<&StoredSql, &Arc<CompiledCheck>> =
            known.iter().map(|check| (&check.sql, check)).collect();
        // As in PostgreSQL, the first one by name is reported if several fail.
        let mut by_name: Vec<_> = table.checks.iter().collect();
        by_name.sort_by(|one, other| one.name.cmp(&other.name));
        let checks = by_name.into_iter().map(|check| {
            // A routine may have been replaced.
            if let Some(known) = known.get(&check.expression)
                && known.name == check.name
                && !check.expression.has_calls()
            {
                return Ok((*known).clone());
            }
            let (expression, relation) =
                binding::table_expression(&check.expression, table, &binding)?;
            Ok(Arc::new(CompiledCheck {
                name: check.name.clone(),
                sql: check.expression.clone(),
                cost: apply_cost::cost(&expression, &[]),
                expression,
                relation,
            }))
        });
        // Other sessions use these constraints as well, so a cancel request of
        // this session must not affect them.
        let for_keys = Arc::new(Context {
            limits: Arc::new(context.limits.for_keys()),
            effects: None,
            calling: Default::default(),
            ..context.over(schema)
        });
        let checks = checks.collect::<Result<Vec<_>>>()?;
        let uniques = uniques(table, &binding)?;
        let generated = Generated::of(table, &binding)?;
        Ok(Rules {
            calls_server: generated.calls_server()
                || checks
                    .iter()
                    .any(|check| server::has_call(&check.expression)),
            needs_session: RoutineEffects::of_constraints(table.id, schema).needs_session,
            checks_cost: checks.iter().map(|check| check.cost).sum(),
            table: table.clone(),
            key: table.key_positions(),
            source_keys: SourceKey::all(table, &uniques, &binding)?,
            uniques,
            generated,
            guards: binding.guards(table)?,
            triggers: EnabledTrigger::all(table, &binding)?,
            partition_constraint: PartitionConstraint::of(table, &binding)?,
            partitions: Partitions::of(table, &binding)?,
            checks,
            parents: Reference::all_from(table, schema)?,
            children: Reference::all_to(table, schema)?,
            entry_tables: EntryTable::all(table, schema, binding.context.binder)?,
            sizes: EntrySizes::new(table, schema, entry_limit.clone()),
            indexed: footprint::indexed_positions(table),
            context: for_keys,
        })
    }

    /// Returns the row's primary key.
    pub fn key_of(&self, row: &Row) -> Vec<Value> {
        self.key
            .iter()
            .map(|position| row[*position].clone())
            .collect()
    }

    /// Checks NOT NULL, CHECK and the bounds of a partition, the expressions of indexes, and the sizes of
    /// their entries.
    pub fn check(&self, row: &Row, context: &Context) -> Result<()> {
        for (position, guard) in &self.guards {
            guard.check(&row[*position], context)?;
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
        for entries in &self.entry_tables {
            entries.values(row, context)?;
        }
        self.sizes.check(row, context)
    }

    /// Fails if the table is a partition to which the row does not belong.
    pub fn check_bounds(&self, row: &Row, context: &Context) -> Result<()> {
        if self.partition_constraint.encloses(row, context)? {
            Ok(())
        } else {
            Err(violation::partition(&self.table, row, context.io()))
        }
    }

    /// The partition to which a new row belongs. `None` if the table is not partitioned.
    pub fn route(&self, row: &Row, context: &Context) -> Result<Option<&Arc<Leaf>>> {
        let Some(partitions) = self
            .partitions
            .as_ref()
            .filter(|partitions| partitions.routes_rows())
        else {
            return Ok(None);
        };
        self.check_bounds(row, context)?;
        partitions.route(row, context).map(Some)
    }

    /// Whether an index entry with this part may be too large for a replica.
    pub fn limits_entries(&self, key: &IndexKey) -> bool {
        let position = match key {
            IndexKey::Column(id) => self.table.position(*id),
            IndexKey::Expression(..) => None,
        };
        let mut parts = self.uniques.iter().flat_map(|unique| &unique.parts);
        position.is_some_and(|position| self.limits_size_at(position))
            || self.sizes.applies() && parts.any(|part| matches!(part, KeyPart::Expression(..)))
    }

    /// Whether a new value in the column at this position may make an index entry too large.
    pub fn limits_size_at(&self, position: usize) -> bool {
        self.sizes.applies() && self.sizes.covers(position)
    }

    /// Checks only the sizes of a row's index entries.
    pub fn check_entries(&self, row: &Row, context: &Context) -> Result<()> {
        self.sizes.check(row, context)?;
        self.unique_keys(row).map(drop)
    }

    /// Whether a unique key depends on the column at this position.
    pub fn is_in_unique(&self, position: usize) -> bool {
        self.uniques.iter().any(|unique| {
            unique.predicate.is_some()
                || unique.parts.iter().any(|part| match part {
                    KeyPart::Column(column) => *column == position,
                    KeyPart::Expression(..) => true,
                })
        })
    }

    /// Whether the entries of an index over expressions or of an inverted one depend on the column.
    pub fn is_in_entry_table(&self, position: usize) -> bool {
        self.entry_tables
            .iter()
            .any(|table| table.used.contains(&position))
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
                KeyPart::Column(position) => row[*position].clone(),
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
        for (position, unique) in self.uniques.iter().enumerate() {
            if let Some(values) = self.unique_values(unique, row)? {
                let texts = self.texts(unique, &values, row)?;
                // Keys of columns alone were checked with the whole row.
                let is_computed = |part: &KeyPart| matches!(part, KeyPart::Expression(..));
                if unique.parts.iter().any(is_computed) {
                    let texts = texts.as_ref().unwrap_or(&values);
                    self.sizes.check_values(unique, &values, texts)?;
                }
                let hash = |values: &[Value]| LockKey::of(self.table.id, unique.id, values);
                let identity = hash(&values);
                let exclusion = unique.exclusion.as_ref();
                keys.push(UniqueKey {
                    position,
                    lock: exclusion
                        .map_or(identity, |exclusion| hash(&exclusion.equal_values(&values))),
                    identity,
                    texts,
                    values,
                });
            }
        }
        Ok(keys)
    }

    /// See [`UniqueKey::texts`].
    fn texts(&self, unique: &Unique, values: &[Value], row: &Row) -> Result<Option<Vec<Value>>> {
        let mut texts = None;
        for (at, part) in unique.parts.iter().enumerate() {
            if let KeyPart::Expression(key, relation, _) = part
                && let Some(text) = collated::as_key(key)
            {
                let scope = RowScope {
                    relation: *relation,
                    row,
                    parameters: &[],
                };
                texts.get_or_insert_with(|| values.to_vec())[at] =
                    evaluate(text, &scope, &self.context)?;
            }
        }
        Ok(texts)
    }

    /// Returns the definition of a unique key.
    pub fn unique(&self, key: &UniqueKey) -> &Unique {
        &self.uniques[key.position]
    }

    /// Whether several rows may have the same value in any of [`Rules::uniques`].
    pub fn may_share_keys(&self) -> bool {
        self.uniques.iter().any(Unique::may_be_shared)
    }

    /// Returns the columns with unique keys if every unique key has exactly one
    /// column.
    pub fn single_positions(&self) -> Option<Vec<usize>> {
        let position = |unique: &Unique| match &unique.parts[..] {
            [KeyPart::Column(position)]
                if unique.predicate.is_none() && !unique.may_be_shared() =>
            {
                // There are no arrays of arrays, in which the values could be passed.
                let is_array = matches!(self.table.columns[*position].ty, Type::Array(_));
                (!unique.nulls_not_distinct && !is_array).then_some(*position)
            }
            _ => None,
        };
        self.uniques.iter().map(position).collect()
    }

    /// Returns the error for a row whose unique key already exists.
    pub fn duplicate(&self, key: &UniqueKey, context: &Context) -> Error {
        let unique = self.unique(key);
        violation::duplicate(
            &self.table,
            &unique.name,
            &self.key_text(unique, key.parameters(), context),
        )
    }

    /// Returns the error for a key that conflicts with an existing row.
    pub fn conflict(&self, key: &UniqueKey, existing: &Row, context: &Context) -> Error {
        let unique = self.unique(key);
        if unique.exclusion.is_none() {
            return self.duplicate(key, context);
        }
        let other = self.unique_values(unique, existing).ok().flatten();
        let keys = [&key.values, &other.unwrap_or_default()]
            .map(|values| self.key_text(unique, values, context));
        violation::excluded(&self.table, &unique.name, &keys)
    }

    /// Formats the values of a key for an error.
    pub fn key_text(&self, unique: &Unique, values: &[Value], context: &Context) -> String {
        let parts = unique.parts.iter().map(|part| match part {
            KeyPart::Column(position) => {
                let column = &self.table.columns[*position];
                (&*column.name, &column.ty)
            }
            KeyPart::Expression(expression, _, text) => (&**text, &expression.ty),
        });
        let parts = parts.zip(values);
        let parts = parts.map(|((name, ty), value)| (name, ty, value));
        violation::key_text(parts, context.io())
    }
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
        entry_lookup: None,
        parts: key.into_iter().map(KeyPart::Column).collect(),
        predicate: None,
        nulls_not_distinct: false,
        deferrable: false,
        initially_deferred: false,
        exclusion: None,
    });
    for index in table
        .indexes
        .iter()
        .filter(|index| index.unique || index.is_exclusion())
    {
        let unique = unique_of(index, &index.options.collators, table, binding)?;
        if index.is_nondeterministic() && index.plain_columns().is_some() && !unique.deferrable {
            // Most foreign keys lock and find their row by the bytes, as replicas check them.
            let id = collated_id(index);
            uniques.push(Unique { id, ..unique });
            uniques.push(unique_of(index, &[], table, binding)?);
        } else {
            uniques.push(unique);
        }
    }
    Ok(uniques)
}

/// The id in the locks on the collation keys of an index.
fn collated_id(index: &Index) -> ObjectId {
    ObjectId(u32::MAX - index.id.0)
}

fn unique_of(
    index: &Index,
    collators: &[Option<Collator>],
    table: &Arc<Table>,
    binding: &Binding<'_>,
) -> Result<Unique> {
    let mut parts = Vec::with_capacity(index.columns.len());
    let mut sides = Vec::with_capacity(index.columns.len());
    for (at, column) in index.columns.iter().enumerate() {
        match &column.key {
            IndexKey::Column(id) => {
                let position = table
                    .position(*id)
                    .ok_or_else(|| Error::internal("index column"))?;
                sides.push(Expression::column(
                    LOOKUP,
                    position,
                    table.columns[position].ty.clone(),
                ));
                parts.push(KeyPart::Column(position));
            }
            IndexKey::Expression(text, _) => {
                let (expression, relation) = binding::table_expression(text, table, binding)?;
                sides.push(over_lookup(&expression, relation)?);
                let text = stored::text(text, Some(table), binding.schema);
                parts.push(KeyPart::Expression(expression, relation, text));
            }
        }
        if let Some(Some(collator)) = collators.get(at)
            && !collator.is_deterministic
        {
            sides[at] = collated::key(sides[at].clone(), collator);
            let name = parts[at].name(table).to_owned();
            parts[at] = KeyPart::Expression(sides[at].clone(), LOOKUP, name);
        }
    }
    let predicate = match &index.predicate {
        Some(text) => Some(binding::table_expression(text, table, binding)?),
        None => None,
    };
    let condition = match &predicate {
        Some((condition, relation)) => Some(over_lookup(condition, *relation)?),
        None => None,
    };
    let entry_lookup = EntryTable::of(index, table, binding.schema, binding.context.binder)?
        .filter(|entries| {
            entries.classes.is_none() && !entries.has_plain_tree && !index.nulls_not_distinct
        })
        .filter(|entries| entries.keys == sides && entries.predicate == condition)
        .and_then(|entries| lookup::lookup_in_entries(table, &entries).ok());
    let (lookup, exclusion) = if index.is_exclusion() {
        let exclusion = Exclusion::new(&index.options.operators, sides, condition)?;
        let conflict = Some(exclusion.conflict.clone());
        (
            lookup_by(table, Vec::new(), conflict, false)?,
            Some(exclusion),
        )
    } else {
        (
            lookup_by(table, sides, condition, index.nulls_not_distinct)?,
            None,
        )
    };
    Ok(Unique {
        id: index.id,
        object: index.id,
        name: index.name.clone(),
        lookup,
        entry_lookup,
        exclusion,
        parts,
        predicate,
        nulls_not_distinct: index.nulls_not_distinct,
        deferrable: index.options.deferrable,
        initially_deferred: index.options.initially_deferred,
    })
}
