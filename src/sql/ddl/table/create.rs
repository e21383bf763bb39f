//! CREATE TABLE and CREATE TABLE AS.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_binder::collation::ordering::stored_collation;
use pyql_binder::expression::literal::for_literals;
use pyql_binder::names::scope::Clause;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::collation::Collation;
use pyql_catalog::schema::{Check, Column, CommentTarget, Identity, PrimaryKey, Sequence, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_expression::coerce::Strength;
use pyql_expression::query::Query;
use pyql_parser::syntax::{
    ColumnConstraintKind, ColumnDefinition, CreateTable, CreateTableAs, Expr, KeyOptions,
    LikeOption, Location, Name, Path, SequenceOption, TableConstraint, TableConstraintKind,
    TableElement,
};
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId, TableId};

use super::sequence::{HIDDEN_KEY, new_sequence};
use crate::planner::DdlPlanner;

/// The maximum number of columns of a table, as in PostgreSQL.
pub(crate) const MAX_COLUMNS: usize = 1600;

/// A table to be created, while its definition is converted.
pub(crate) struct Draft {
    pub(crate) table: Arc<Table>,
    pub(crate) sequences: Vec<Sequence>,
    /// The columns with a default, which is bound when all sequences are known.
    pub(crate) defaults: Vec<(ColumnId, Expr)>,
    /// Constraints that are added when all columns are known.
    pub(crate) constraints: Vec<TableConstraint>,
    /// Indexes copied by LIKE … INCLUDING INDEXES.
    pub(crate) copied: Vec<pyql_catalog::schema::Index>,
    /// The primary key whose comment LIKE copies.
    pub(crate) commented_key: Option<ObjectId>,
    /// Whether the table is being created with PARTITION BY.
    pub(crate) is_partitioned: bool,
    /// The columns from the tables after INHERITS that the statement has not declared so far.
    pub(crate) inherited: BTreeSet<ColumnId>,
    /// Whether the columns of all those tables have been added.
    pub(crate) has_all_parents: bool,
    /// See [`CreateTable::dropped_numbers`].
    pub(crate) dropped_numbers: Vec<i64>,
}

impl Draft {
    /// Returns the table for modification. It is not copied unless a bound
    /// expression still refers to it.
    pub(crate) fn edit(&mut self) -> &mut Table {
        Arc::make_mut(&mut self.table)
    }

    /// Goes on to the next number that a column can have.
    fn advance_number(&mut self) {
        let mut later = self.table.next_column + 1..Table::FIRST_INTERNAL_COLUMN;
        let end = later.end.max(later.start);
        let next = later.find(|number| !self.dropped_numbers.contains(&i64::from(*number)));
        let next = next.unwrap_or(end);
        self.edit().next_column = next;
    }
}

impl DdlPlanner<'_> {
    pub(crate) fn create_table(&mut self, create: &CreateTable) -> Result<&'static str> {
        const TAG: &str = "CREATE TABLE";
        let name = self.new_name(&create.path)?;
        if self.is_taken(&name.text) {
            return self.report_existing(name, create.if_not_exists, TAG);
        }
        let mut draft = self.draft(&name.text);
        draft.is_partitioned = create.partition_by.is_some();
        if !create.dropped_numbers.is_empty() && !self.actor().is_system() {
            return Err(Error::unsupported("DROPPED in CREATE TABLE"));
        }
        draft.dropped_numbers.clone_from(&create.dropped_numbers);
        if create.dropped_numbers.contains(&1) {
            draft.advance_number();
        }
        self.set_table_options(draft.table.id, &create.options)?;
        if let Some((parent, _)) = &create.partition_of {
            self.draft_partition(&mut draft, parent, &create.column_order)?;
        }
        let parents = self.draft_inheritor(&mut draft, create)?;
        expect_distinct_columns(&create.elements)?;
        for element in &create.elements {
            match element {
                TableElement::Column(definition) if create.partition_of.is_some() => {
                    self.draft_partition_column(&mut draft, definition)?
                }
                TableElement::Column(definition) if !parents.is_empty() => {
                    self.draft_inheritor_column(&mut draft, definition)?
                }
                TableElement::Column(definition) => self.draft_column(&mut draft, definition)?,
                TableElement::Constraint(constraint) => {
                    draft.constraints.push(constraint.clone());
                }
                TableElement::Like(path, options) => self.like(&mut draft, path, options)?,
            }
        }
        self.draft_defaults(&mut draft)?;
        let id = draft.table.id;
        let inherited = std::mem::take(&mut draft.inherited);
        self.finish_table(draft)?;
        self.link_inheritor(id, &parents, &inherited, create)?;
        self.partition_new_table(id, create)?;
        Ok(TAG)
    }

    fn draft(&mut self, name: &str) -> Draft {
        self.names().take_relation(name);
        Draft {
            table: Arc::new(Table {
                id: TableId(self.object().0),
                namespace: self.namespace,
                name: name.to_owned(),
                columns: Vec::new(),
                next_column: 1,
                key: PrimaryKey::None,
                indexes: Vec::new(),
                foreign_keys: Vec::new(),
                checks: Vec::new(),
                is_stored_by_id: false,
            }),
            sequences: Vec::new(),
            defaults: Vec::new(),
            constraints: Vec::new(),
            copied: Vec::new(),
            commented_key: None,
            is_partitioned: false,
            inherited: BTreeSet::new(),
            has_all_parents: false,
            dropped_numbers: Vec::new(),
        }
    }

    /// Adds a column to the draft, and its constraints to those of the table.
    pub(crate) fn draft_column(
        &mut self,
        draft: &mut Draft,
        definition: &ColumnDefinition,
    ) -> Result<()> {
        let name = &definition.name;
        self.check_column_name(name)?;
        if draft.table.column_named(&name.text).is_some() {
            return Err(Error::new(
                SqlState::DUPLICATE_COLUMN,
                format!("column \"{}\" specified more than once", name.text),
            ));
        }
        let serial = serial_type(&definition.ty.path);
        let ty = match &serial {
            Some(_) if definition.ty.dimensions > 0 => {
                return Err(Error::unsupported("an array of serial"));
            }
            Some(ty) => ty.clone(),
            None => self.declared_type(&definition.ty)?,
        };
        if draft.table.columns.len() >= MAX_COLUMNS
            || draft.table.next_column >= Table::FIRST_INTERNAL_COLUMN
        {
            return Err(Error::new(
                SqlState::TOO_MANY_COLUMNS,
                format!("tables can have at most {MAX_COLUMNS} columns"),
            ));
        }
        let mut column = Column {
            not_null: serial.is_some(),
            domain: ty.as_domain(),
            collation: self.declared_collation(&ty, definition.collation())?,
            ..Column::new(
                ColumnId(draft.table.next_column),
                name.text.clone(),
                ty.base(),
            )
        };
        draft.advance_number();
        if serial.is_some() {
            let sequence = self.own_sequence(draft, &column, &[])?;
            column.default = Some(StoredSql::next_value(sequence.id));
            draft.sequences.push(sequence);
        }
        if let Some(expr) = self.generation(definition, &draft.table, &column)? {
            // The text follows when all columns are known.
            column.generated = Some(StoredSql::default());
            draft.defaults.push((column.id, expr.clone()));
        }
        self.column_constraints(draft, &mut column, definition)?;
        self.set_column_properties(
            CommentTarget::Column(draft.table.id, column.id),
            &column.ty,
            definition,
        )?;
        draft.edit().columns.push(column);
        Ok(())
    }

    /// Runs `bind` with the draft's table and sequences in the schema, so that an expression can
    /// name them, as in `'t'::regclass`. Changes that `bind` makes to the schema are discarded.
    pub(crate) fn seeing_draft<T>(
        &mut self,
        draft: &mut Draft,
        bind: impl FnOnce(&mut Self, &mut Draft) -> T,
    ) -> T {
        let before = Arc::clone(&self.schema);
        let schema = Arc::make_mut(&mut self.schema);
        for sequence in &draft.sequences {
            schema
                .sequences
                .insert(sequence.id, Arc::new(sequence.clone()));
        }
        if schema.table(draft.table.id).is_none() {
            schema
                .tables
                .insert(draft.table.id, Arc::clone(&draft.table));
        }
        let bound = bind(self, draft);
        self.schema = before;
        bound
    }

    /// Converts the defaults and generation expressions of the draft's columns.
    pub(crate) fn draft_defaults(&mut self, draft: &mut Draft) -> Result<()> {
        let defaults = std::mem::take(&mut draft.defaults);
        if defaults.is_empty() {
            return Ok(());
        }
        self.seeing_draft(draft, |planner, draft| {
            defaults.iter().try_for_each(|(id, expr)| {
                let at = draft
                    .table
                    .position(*id)
                    .ok_or_else(|| Error::internal("a column was not drafted"))?;
                let mut column = draft.table.columns[at].clone();
                match column.generated {
                    Some(_) => {
                        column.generated =
                            Some(planner.generation_text(expr, &draft.table, &column)?)
                    }
                    None => column.default = planner.default_text(expr, &column)?,
                }
                draft.edit().columns[at] = column;
                Ok(())
            })
        })
    }

    pub(crate) fn column_constraints(
        &mut self,
        draft: &mut Draft,
        column: &mut Column,
        definition: &ColumnDefinition,
    ) -> Result<()> {
        let mut null = false;
        let mut not_null = column.not_null;
        let mut has_default = column.default.is_some();
        let clash = |what: &str, location: Location, planner: &Self, table: &str| {
            let name = &definition.name.text;
            let message = format!("{what} for column \"{name}\" of table \"{table}\"");
            planner.error(SqlState::SYNTAX_ERROR, location, message)
        };
        for constraint in &definition.constraints {
            null |= constraint.kind == ColumnConstraintKind::Null;
            not_null |= constraint.kind == ColumnConstraintKind::NotNull;
            let kind = match &constraint.kind {
                ColumnConstraintKind::NotNull => {
                    let on = CommentTarget::Column(draft.table.id, column.id);
                    let name = constraint.name.as_ref().map(|name| name.text.clone());
                    self.properties(on).not_null_name = name;
                    None
                }
                ColumnConstraintKind::Default(expr) => {
                    if has_default || column.identity.is_some() {
                        let what = "multiple default values specified";
                        return Err(clash(what, constraint.location, self, &draft.table.name));
                    }
                    has_default = true;
                    draft.defaults.push((column.id, expr.clone()));
                    None
                }
                ColumnConstraintKind::Identity { always, options } => {
                    if has_default || column.identity.is_some() {
                        let what = "both default and identity specified";
                        return Err(clash(what, constraint.location, self, &draft.table.name));
                    }
                    self.draft_identity(draft, column, *always, options)?;
                    not_null = true;
                    None
                }
                other => of_table(other, &definition.name),
            };
            if null && not_null {
                let what = "conflicting NULL/NOT NULL declarations";
                return Err(clash(what, constraint.location, self, &draft.table.name));
            }
            if let Some(kind) = kind {
                draft.constraints.push(TableConstraint {
                    name: constraint.name.clone(),
                    location: constraint.location,
                    kind,
                    not_valid: false,
                    no_inherit: constraint.no_inherit,
                });
            }
        }
        column.not_null = not_null;
        Ok(())
    }

    fn draft_identity(
        &mut self,
        draft: &mut Draft,
        column: &mut Column,
        always: bool,
        options: &[SequenceOption],
    ) -> Result<()> {
        if !column.ty.is_integer() {
            return Err(Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                "identity column type must be smallint, integer, or bigint",
            ));
        }
        let sequence = self.own_sequence(draft, column, options)?;
        column.identity = Some(Identity {
            always,
            sequence: sequence.id,
        });
        draft.sequences.push(sequence);
        Ok(())
    }

    /// Returns the sequence of a serial or identity column.
    fn own_sequence(
        &mut self,
        draft: &Draft,
        column: &Column,
        options: &[SequenceOption],
    ) -> Result<Sequence> {
        let id = self.object();
        let name = self.identity_name(options, &draft.table.name, &column.name)?;
        let mut sequence = new_sequence(id, self.namespace, &name, column.ty.clone());
        sequence.owner = Some((draft.table.id, column.id));
        self.relation_properties(id.0).is_unlogged =
            self.relation_properties(draft.table.id.0).is_unlogged;
        self.set_options(&mut sequence, options, true)?;
        Ok(sequence)
    }

    /// Returns the stored form of a default, or `None` if it is NULL.
    pub(crate) fn default_text(&self, expr: &Expr, column: &Column) -> Result<Option<StoredSql>> {
        let value = self.binder(None, Clause::Default, |binder| {
            let value = binder.expression(expr).map_err(|error| {
                match error.state() {
                    // No columns are visible here. PostgreSQL has its own error
                    // message for this.
                    SqlState::UNDEFINED_COLUMN => Error::new(
                        SqlState::FEATURE_NOT_SUPPORTED,
                        "cannot use column reference in DEFAULT expression",
                    )
                    .with_position(error.report().position),
                    _ => error,
                }
            })?;
            if !binder.can_coerce(&value.ty, &column.ty, Strength::Assignment) {
                return Err(Error::new(
                    SqlState::DATATYPE_MISMATCH,
                    format!(
                        "column \"{}\" is of type {} but default expression is of type {}",
                        column.name,
                        column.ty.without_modifier(),
                        value.ty.without_modifier()
                    ),
                )
                .hint("You will need to rewrite or cast the expression."));
            }
            // The length is checked when the default is used, as in PostgreSQL.
            let base = match value.ty {
                Type::Unknown => for_literals(&column.ty),
                _ => column.ty.without_modifier(),
            };
            binder.coerce(value, &base, Strength::Assignment, expr.location)
        })?;

        // NULL overrides the default of a domain.
        if value.is_null_constant() && column.ty.modifier() == -1 && !column.declared().is_domain()
        {
            return Ok(None);
        }
        self.text_of(expr, &value, None).map(Some)
    }

    /// Handles LIKE: copies the columns of another table, and the parts that
    /// INCLUDING specifies.
    pub(crate) fn like(
        &mut self,
        draft: &mut Draft,
        path: &Path,
        options: &[LikeOption],
    ) -> Result<()> {
        let Some(source) = self.heading(path)? else {
            let location = path.first().map_or(Location(0), |name| name.location);
            let position = pyql_parser::parse::position(self.text, location);
            return Err(self.unknown_relation(path).with_position(Some(position)));
        };
        self.like_table(draft, &source, options)
    }

    /// Like [`Self::like`], for a table that was found.
    pub(crate) fn like_table(
        &mut self,
        draft: &mut Draft,
        source: &Table,
        options: &[LikeOption],
    ) -> Result<()> {
        let first = draft.table.columns.len();
        for (_, original) in source.visible() {
            if draft.table.column_named(&original.name).is_some() {
                self.merge_copied_column(draft, (source, original), options)?;
                continue;
            }
            let mut column = Column {
                id: ColumnId(draft.table.next_column),
                default: None,
                identity: None,
                generated: if options.contains(&LikeOption::Generated) {
                    original.generated.clone()
                } else {
                    None
                },
                ..original.clone()
            };
            draft.advance_number();

            let from = CommentTarget::Column(source.id, original.id);
            self.copy_properties_and_comment(
                from,
                CommentTarget::Column(draft.table.id, column.id),
                options,
            );
            if options.contains(&LikeOption::Defaults) {
                column.default.clone_from(&original.default);
            }
            if let Some(identity) = &original.identity
                && options.contains(&LikeOption::Identity)
            {
                let mut sequence = self.own_sequence(draft, &column, &[])?;
                if let Some(model) = self.schema.sequences.get(&identity.sequence) {
                    sequence = Sequence {
                        id: sequence.id,
                        name: sequence.name,
                        namespace: sequence.namespace,
                        owner: sequence.owner,
                        ..model.as_ref().clone()
                    };
                }
                column.identity = Some(Identity {
                    always: identity.always,
                    sequence: sequence.id,
                });
                draft.sequences.push(sequence);
            }
            draft.edit().columns.push(column);
        }
        // A generated column may use those that follow it.
        for at in first..draft.table.columns.len() {
            let generated = draft.table.columns[at].generated.as_ref();
            let generated = generated.map(|sql| draft.table.expression_like(sql, source));
            draft.edit().columns[at].generated = generated;
        }
        if options.contains(&LikeOption::Constraints) {
            self.like_checks(draft, source, options);
        }
        if options.contains(&LikeOption::Indexes) {
            self.like_indexes(draft, source, options);
        }
        Ok(())
    }

    fn like_checks(&mut self, draft: &mut Draft, source: &Table, options: &[LikeOption]) {
        for check in &source.checks {
            let id = self.object();
            self.names().take_constraint(&check.name);
            let [from, to] = [check.id, id].map(CommentTarget::Constraint);
            self.copy_properties_and_comment(from, to, options);
            let expression = draft.table.expression_like(&check.expression, source);
            // The new table has no rows that could violate it.
            draft.edit().checks.push(Check {
                id,
                expression,
                not_valid: false,
                ..check.clone()
            });
        }
    }

    fn like_indexes(&mut self, draft: &mut Draft, source: &Table, options: &[LikeOption]) {
        if let PrimaryKey::Declared {
            id,
            columns,
            include,
            ..
        } = &source.key
        {
            draft.commented_key = options.contains(&LikeOption::Comments).then_some(*id);
            let names = |ids: &[ColumnId]| {
                let columns = ids.iter().filter_map(|id| source.column(*id));
                let names = columns.map(|column| Name {
                    text: column.name.clone(),
                    location: Location(0),
                });
                names.collect()
            };
            draft.constraints.push(TableConstraint {
                name: None,
                location: Location(0),
                kind: TableConstraintKind::PrimaryKey {
                    columns: names(columns),
                    options: KeyOptions {
                        include: names(include),
                        parameters: self.schema.relation_properties(id.0).parameters,
                        ..KeyOptions::default()
                    },
                },
                not_valid: false,
                no_inherit: false,
            });
        }
        for index in &source.indexes {
            let mut copy = draft.table.index_like(index, source);
            copy.id = self.object();
            let [from, to] = [index.id, copy.id].map(CommentTarget::Relation);
            self.copy_properties_and_comment(from, to, options);
            draft.copied.push(copy);
        }
    }

    /// Adds the constraints, a hidden key if the table has no primary key, and
    /// the schema changes.
    fn finish_table(&mut self, mut draft: Draft) -> Result<()> {
        let constraints = in_order(std::mem::take(&mut draft.constraints));
        for constraint in &constraints {
            for (_, column) in self.like_parents(&draft.table, constraint) {
                let at = draft.table.position(column.id).unwrap_or_default();
                draft.edit().columns[at] = column;
            }
        }
        for constraint in constraints {
            self.draft_constraint(&mut draft, &constraint)?;
        }
        if let (Some(model), PrimaryKey::Declared { id, .. }) =
            (draft.commented_key, &draft.table.key)
        {
            self.copy_comment(CommentTarget::Relation(model), CommentTarget::Relation(*id));
        }
        for mut index in std::mem::take(&mut draft.copied) {
            let names = crate::index::create::key_names(&draft.table, &index, &self.schema);
            let (names, label) = match (index.options.primary, index.constraint) {
                (true, _) => (String::new(), "pkey"),
                _ if index.is_exclusion() => (names, "excl"),
                (_, true) => (names, "key"),
                _ => (names, "idx"),
            };
            index.name = self.names().new_relation(&draft.table.name, &names, label);
            draft.edit().indexes.push(index);
        }
        if draft.table.key == PrimaryKey::None {
            let (column, sequence) = self.hidden_key(&draft.table);
            let id = column.id;
            draft.edit().use_column_id(id);
            draft.edit().key = PrimaryKey::Hidden {
                column: id,
                sequence: sequence.id,
            };
            draft.edit().columns.push(column);
            draft.sequences.push(sequence);
        }
        if let Some(column) = draft
            .table
            .columns
            .iter()
            .find(|column| !self.can_store(&column.ty))
        {
            return Err(Error::unsupported(format!(
                "a column of type {}",
                column.ty
            )));
        }
        for sequence in draft.sequences {
            self.change(SchemaChange::CreateSequence(sequence))?;
        }
        let table = Arc::unwrap_or_clone(draft.table);
        self.change(SchemaChange::CreateTable(table))
    }

    pub(crate) fn create_table_as(
        &mut self,
        create: &CreateTableAs,
        query: Query,
    ) -> Result<&'static str> {
        const TAG: &str = "CREATE TABLE AS";
        let name = self.new_name(&create.path)?;
        if self.is_taken(&name.text) {
            return self.report_existing(name, create.if_not_exists, TAG);
        }
        if create.columns.len() > query.columns.len() {
            return Err(Error::new(
                SqlState::SYNTAX_ERROR,
                "too many column names were specified",
            ));
        }
        let mut draft = self.draft(&name.text);
        self.set_table_options(draft.table.id, &create.options)?;
        for (at, output) in query.columns.iter().enumerate() {
            let given = create.columns.get(at).map(|name| name.text.clone());
            let column = given.unwrap_or_else(|| output.name.clone());
            if draft.table.column_named(&column).is_some() || column == HIDDEN_KEY {
                return Err(Error::new(
                    SqlState::DUPLICATE_COLUMN,
                    format!("column \"{column}\" specified more than once"),
                ));
            }
            self.not_system_column(&column)?;
            let table = draft.edit();
            table.columns.push(Column {
                domain: output.domain.clone(),
                // "C" is the default of the type `name`.
                collation: stored_collation(output, &column)?
                    .filter(|own| (*own, output.ty.element()) != (Collation::C, &Type::Name)),
                ..Column::new(ColumnId(table.next_column), column, output.ty.clone())
            });
            table.next_column += 1;
        }
        self.finish_table(draft)?;
        if !create.with_data {
            return Ok(TAG);
        }
        self.fill = Some(Box::new(query));
        Ok("SELECT")
    }
}

/// Fails if a column is listed twice, which for a partition is no second column.
fn expect_distinct_columns(elements: &[TableElement]) -> Result<()> {
    let mut names = HashSet::new();
    for element in elements {
        if let TableElement::Column(column) = element
            && !names.insert(&column.name.text)
        {
            let message = format!("column \"{}\" specified more than once", column.name.text);
            return Err(Error::new(SqlState::DUPLICATE_COLUMN, message));
        }
    }
    Ok(())
}

/// Returns the integer type of `serial` and similar types.
pub(crate) fn serial_type(path: &[String]) -> Option<Type> {
    let [name] = path else {
        return None;
    };
    match name.as_str() {
        "serial" | "serial4" => Some(Type::Int4),
        "bigserial" | "serial8" => Some(Type::Int8),
        "smallserial" | "serial2" => Some(Type::Int2),
        _ => None,
    }
}

/// Returns the constraints of a new table or column as PostgreSQL creates them: foreign keys
/// come last, and a unique constraint that repeats a key only gives it its name.
pub(crate) fn in_order(mut written: Vec<TableConstraint>) -> Vec<TableConstraint> {
    use TableConstraintKind::{Check, ForeignKey, PrimaryKey, Unique};
    written.sort_by_key(|constraint| match constraint.kind {
        Check(_) => 0,
        PrimaryKey { .. } => 1,
        ForeignKey { .. } => 3,
        _ => 2,
    });
    let mut kept = Vec::<TableConstraint>::new();
    let mut positions = HashMap::new();
    for constraint in written {
        if let PrimaryKey { columns, options } | Unique { columns, options } = &constraint.kind {
            let names = [columns, &options.include]
                .map(|all| all.iter().map(|name| name.text.clone()).collect::<Vec<_>>());
            let flags = [
                options.nulls_not_distinct,
                options.deferrable,
                options.initially_deferred,
            ];
            let position = *positions.entry((names, flags)).or_insert(kept.len());
            if let (Some(first), Unique { .. }) = (kept.get_mut(position), &constraint.kind) {
                first.name = first.name.take().or(constraint.name);
                continue;
            }
        }
        kept.push(constraint);
    }
    kept
}

/// The table constraint for which a check, key or reference of a column stands.
fn of_table(kind: &ColumnConstraintKind, column: &Name) -> Option<TableConstraintKind> {
    let own = vec![column.clone()];
    match kind {
        ColumnConstraintKind::Check(expr) => Some(TableConstraintKind::Check(expr.clone())),
        ColumnConstraintKind::Unique(options) => Some(TableConstraintKind::Unique {
            columns: own,
            options: options.clone(),
        }),
        ColumnConstraintKind::PrimaryKey(options) => Some(TableConstraintKind::PrimaryKey {
            columns: own,
            options: options.clone(),
        }),
        ColumnConstraintKind::References(reference) => Some(TableConstraintKind::ForeignKey {
            columns: own,
            reference: reference.clone(),
        }),
        ColumnConstraintKind::NotNull
        | ColumnConstraintKind::Null
        | ColumnConstraintKind::Default(_)
        | ColumnConstraintKind::Generated(_)
        | ColumnConstraintKind::Identity { .. }
        | ColumnConstraintKind::Collate(_)
        | ColumnConstraintKind::Storage(_) => None,
    }
}
