//! The partitions below a table and the bounds above it, prepared once per schema version.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::{ForeignKey, PrimaryKey, Table};
use pyql_expression::binding::Binding;
use pyql_expression::context::Context;
use pyql_expression::visit;
use pyql_types::id::TableId;
use pyql_types::{Row, Value};

use super::router::Router;

/// All levels below a partitioned table, or a table with its inheritors. Its methods take rows of that table
/// [with its partitions](Table::with_partitions).
pub struct Partitions {
    /// `None` for inheritance.
    pub(super) top: Option<Level>,
    /// The table itself, which has no rows.
    pub(super) empty: Leaf,
    pub(super) leaves: BTreeMap<TableId, Arc<Leaf>>,
    /// Whether any of the tables has triggers.
    pub has_triggers: bool,
    /// Whether any of the tables has a constraint that replicas do not check immediately.
    pub has_late_keys: bool,
}

/// A level that has no partition for a key, and that key.
type Missed<'a> = (&'a Router, Vec<Value>);

pub(super) struct Level {
    pub(super) router: Router,
    /// The partition for each bound.
    pub(super) members: Vec<Member>,
}

pub(super) enum Member {
    Leaf(Arc<Leaf>),
    Level(Level),
}

/// A leaf partition. Its columns may have another order than those of the root table.
pub struct Leaf {
    /// The table that stores the partition's rows.
    pub table: Arc<Table>,
    /// For each column of the partition, its position in the root table. All columns that the
    /// root does not show have the position of its first hidden column.
    positions: Vec<usize>,
    /// The number of columns of the root table.
    pub(super) width: usize,
}

/// The partition constraint: the bounds that the rows of a partition must be within. It is empty
/// for other tables.
#[derive(Default)]
pub struct PartitionConstraint {
    /// The levels above the partition, each with the index of the bound that a row must match.
    levels: Vec<(Router, usize)>,
    /// The positions of the columns in the keys.
    involved: BTreeSet<usize>,
}

impl Partitions {
    /// Builds the tree below a table. Returns `None` if the table has nothing below it.
    pub fn of(table: &Arc<Table>, binding: &Binding<'_>) -> Result<Option<Arc<Partitions>>> {
        let schema = binding.schema;
        let mut leaves = BTreeMap::new();
        let top = if schema.is_partitioned(table.id) {
            Some(Level::new(table.id, table, binding, &mut leaves)?)
        } else if schema.has_inheritors(table.id) {
            for own in schema
                .table_tree(table.id)
                .into_iter()
                .filter_map(|id| schema.table(id))
            {
                leaves.insert(own.id, Arc::new(Leaf::new(own, table, true)?));
            }
            None
        } else {
            return Ok(None);
        };
        let is_late = |key: &ForeignKey| key.deferrable || !key.holds_on_replicas();
        let has_late_keys = !schema.disabled_triggers.is_empty()
            || leaves.values().any(|leaf| {
                leaf.table.foreign_keys.iter().any(is_late) || leaf.table.has_leader_conflicts()
            });
        let is_watched = |id: &TableId| schema.triggers.contains_key(id);
        let has_triggers = is_watched(&table.id) || leaves.keys().any(is_watched);
        Ok(Some(Arc::new(Partitions {
            top,
            empty: Leaf::new(table, table, false)?,
            leaves,
            has_triggers,
            has_late_keys,
        })))
    }

    /// Whether new rows go to partitions. A table with inheritors keeps its new rows.
    pub fn routes_rows(&self) -> bool {
        self.top.is_some()
    }

    /// The partition to which a new row belongs.
    pub fn route(&self, row: &[Value], context: &Context) -> Result<&Arc<Leaf>> {
        self.descend(row, context)?
            .map_err(|(router, key)| router.no_partition(&key, context))
    }

    /// The partition that would have a row, if there is one.
    pub fn find(&self, row: &[Value], context: &Context) -> Result<Option<&Arc<Leaf>>> {
        Ok(self.descend(row, context)?.ok())
    }

    fn descend(&self, row: &[Value], context: &Context) -> Result<Result<&Arc<Leaf>, Missed<'_>>> {
        let mut level = self
            .top
            .as_ref()
            .ok_or_else(|| Error::internal("a table without partitions"))?;
        loop {
            let key = level.router.key_of(row, context)?;
            match level
                .router
                .find(&key, context)?
                .map(|at| &level.members[at])
            {
                Some(Member::Leaf(leaf)) => return Ok(Ok(leaf)),
                Some(Member::Level(below)) => level = below,
                None => return Ok(Err((&level.router, key))),
            }
        }
    }

    /// The partition from which a row was read. Its oid is the last value.
    pub fn source_of(&self, row: &[Value]) -> Result<&Arc<Leaf>> {
        let leaf = match row.last() {
            Some(Value::Int(oid)) => self.leaves.get(&TableId(*oid as u32)),
            _ => None,
        };
        leaf.ok_or_else(|| Error::internal("a row of an unknown partition"))
    }
}

impl Level {
    fn new(
        id: TableId,
        whole: &Arc<Table>,
        binding: &Binding<'_>,
        leaves: &mut BTreeMap<TableId, Arc<Leaf>>,
    ) -> Result<Level> {
        let partitions = binding.schema.partitions_of(id);
        let mut members = Vec::with_capacity(partitions.len());
        for (id, _) in &partitions {
            members.push(match binding.schema.table(*id) {
                Some(table) if !binding.schema.is_partitioned(*id) => {
                    let leaf = Arc::new(Leaf::new(table, whole, false)?);
                    leaves.insert(*id, leaf.clone());
                    Member::Leaf(leaf)
                }
                _ => Member::Level(Level::new(*id, whole, binding, leaves)?),
            });
        }
        let router = Router::new(id, &partitions, whole, binding)?;
        Ok(Level { router, members })
    }
}

impl Leaf {
    fn new(table: &Arc<Table>, whole: &Table, may_have_more: bool) -> Result<Leaf> {
        let visible = whole.visible().count();
        let positions =
            table
                .columns
                .iter()
                .enumerate()
                .map(|(at, column)| match whole.columns.get(at) {
                    _ if column.hidden => Some(visible),
                    Some(same) if same.name == column.name => Some(at),
                    _ => whole
                        .column_named(&column.name)
                        .map(|entry| entry.0)
                        .or(may_have_more.then_some(visible)),
                });
        let positions = positions.collect::<Option<_>>();
        Ok(Leaf {
            table: table.clone(),
            positions: positions.ok_or_else(|| Error::internal("a partition has other columns"))?,
            width: visible + 2,
        })
    }

    /// The position in this partition of a column of the root table.
    pub fn position_of(&self, in_whole: usize) -> Option<usize> {
        match self.positions.get(in_whole) {
            Some(same) if *same == in_whole => Some(in_whole),
            _ => self
                .positions
                .iter()
                .position(|position| *position == in_whole),
        }
    }

    /// Whether the partition's visible columns have the same positions as in the root table.
    pub fn has_same_order(&self) -> bool {
        self.positions.is_sorted()
    }

    /// Converts a row of the root table to one of this partition.
    pub fn narrow(&self, row: &[Value]) -> Row {
        let mut own: Row = self.positions.iter().map(|at| row[*at].clone()).collect();
        if let Some(Value::Record(rest)) = row.get(self.width - 2) {
            for (at, value) in self.unshown().zip(rest.iter()) {
                own[at] = value.clone();
            }
        }
        own
    }

    /// The positions of the columns that the root table does not show.
    pub(super) fn unshown(&self) -> impl Iterator<Item = usize> {
        (0..self.positions.len()).filter(|at| self.positions[*at] == self.width - 2)
    }

    /// Converts a row of the root table to a new row of this partition, which may need a hidden
    /// key.
    pub fn admit(&self, row: &[Value], context: &Context) -> Result<Row> {
        let mut own = self.narrow(row);
        if let (PrimaryKey::Hidden { sequence, .. }, Some(key)) = (&self.table.key, own.last_mut())
        {
            let sequences = context.sequences.as_ref();
            let sequences =
                sequences.ok_or_else(|| Error::internal("a write without sequences"))?;
            *key = Value::Int(sequences.next(*sequence)?);
        }
        Ok(own)
    }

    /// Converts a row of this partition to one of the root table.
    pub fn widen(&self, own: &[Value]) -> Row {
        let mut row = vec![Value::Int(0); self.width];
        for (at, value) in self.positions.iter().zip(own) {
            row[*at] = value.clone();
        }
        row[self.width - 1] = Value::Int(self.table.id.0.into());
        row
    }
}

impl PartitionConstraint {
    /// Compiles the bounds of a table and its ancestors. A table that is no partition has none.
    pub fn of(table: &Arc<Table>, binding: &Binding<'_>) -> Result<PartitionConstraint> {
        let schema = binding.schema;
        let mut partition_constraint = PartitionConstraint::default();
        for (own, parent) in schema
            .lineage(table.id)
            .zip(schema.lineage(table.id).skip(1))
        {
            // Its own bound is the last one.
            let bounds = schema.deciding_bounds(own);
            let router = Router::new(parent, &bounds, table, binding)?;
            for part in &router.parts {
                visit::columns(part, &mut |_, at| {
                    partition_constraint.involved.extend([at])
                });
            }
            partition_constraint.levels.push((router, bounds.len() - 1));
        }
        Ok(partition_constraint)
    }

    /// Whether an assignment to a column may move a row out of the partition.
    pub fn involves(&self, position: usize) -> bool {
        self.involved.contains(&position)
    }

    /// Whether a row is within the bounds on all levels.
    pub fn encloses(&self, row: &[Value], context: &Context) -> Result<bool> {
        self.encloses_above(0, row, context)
    }

    /// Whether a row belongs to the ancestor that is the given number of levels above the
    /// partition.
    pub fn encloses_above(&self, levels: usize, row: &[Value], context: &Context) -> Result<bool> {
        for (router, own) in self.levels.iter().skip(levels) {
            if router.find(&router.key_of(row, context)?, context)? != Some(*own) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
