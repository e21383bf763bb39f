//! Keeps definitions out of the schema while a node of an older version could not read them.

use pyql_base::error::Result;
use pyql_catalog::Catalog;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::extension::MODDATETIME;
use pyql_catalog::group::{
    FORMAT_AGGREGATES, FORMAT_CLAUSES, FORMAT_EXCLUSION, FORMAT_FOREIGN_KEYS, FORMAT_JSONPATH,
    FORMAT_MODDATETIME, FORMAT_PACKED_TYPES, FORMAT_PARTITIONS, FORMAT_PROCEDURES, FORMAT_RIGHTS,
    FORMAT_ROUTINES,
};
use pyql_catalog::rights::RightsChange;
use pyql_catalog::schema::{Column, ForeignKey, Index, IndexKey, Schema, Table};
use pyql_catalog::trigger::SUPPRESS_REDUNDANT;
use pyql_expression::function::{Returns, registry};
use pyql_parser::parse::uses::Uses;
use pyql_types::Type;
use pyql_types::packed::Kind;

const EXCLUSION: (u32, &str) = (FORMAT_EXCLUSION, "exclusion constraints");

pub fn check_format(changes: &[SchemaChange], schema: &Schema, catalog: &Catalog) -> Result<()> {
    let mut contents = Contents::default();
    for change in changes.iter().filter(|it| !it.is_temporary()) {
        if let Some((format, feature)) = feature_of(change, schema) {
            catalog.expect_format(format, feature)?;
        }
        if !catalog.all_nodes_know(FORMAT_JSONPATH) {
            contents.add(change);
        }
    }
    if let Some(clause) = contents.texts.rare_clause {
        catalog.expect_format(FORMAT_CLAUSES, &format!("views with {clause}"))?;
    }
    if contents.has_jsonpath() {
        catalog.expect_format(FORMAT_JSONPATH, "the type jsonpath")?;
    }
    contents.packed_type().map_or(Ok(()), |kind| {
        catalog.expect_format(FORMAT_PACKED_TYPES, &format!("the type {}", kind.name()))
    })
}

/// The format that the kind of a change needs, and what messages call it.
fn feature_of(change: &SchemaChange, schema: &Schema) -> Option<(u32, &'static str)> {
    Some(match change {
        SchemaChange::Rights(_) => (FORMAT_RIGHTS, "privileges and policies"),
        SchemaChange::PutRoutine(it) if it.aggregate.is_some() => (FORMAT_AGGREGATES, "aggregates"),
        SchemaChange::PutRoutine(it) if it.is_procedure => (FORMAT_PROCEDURES, "procedures"),
        SchemaChange::PutRoutine(_) => (FORMAT_ROUTINES, "functions"),
        SchemaChange::PutTriggers { triggers, .. }
            if triggers
                .iter()
                .any(|it| !it.options.is_usual() || it.routine == SUPPRESS_REDUNDANT) =>
        {
            (FORMAT_PROCEDURES, "triggers of this kind")
        }
        SchemaChange::PutTriggers { table, triggers }
            if !triggers.is_empty() && schema.views.contains_key(table) =>
        {
            (FORMAT_PROCEDURES, "triggers on views")
        }
        SchemaChange::PutPartitioning { .. } => (FORMAT_PARTITIONS, "partitioned tables"),
        SchemaChange::Extension { name, .. } if name == MODDATETIME => {
            (FORMAT_MODDATETIME, "this extension")
        }
        SchemaChange::AddIndex { index, .. } if index.is_exclusion() => EXCLUSION,
        SchemaChange::CreateTable(table) if table.has_exclusion() => EXCLUSION,
        SchemaChange::AddForeignKey { key, .. } => return feature_of_key(key),
        SchemaChange::CreateTable(table) => {
            return table.foreign_keys.iter().find_map(feature_of_key);
        }
        _ => return None,
    })
}

fn feature_of_key(key: &ForeignKey) -> Option<(u32, &'static str)> {
    let is_new = key.to_partitions || !key.delete_columns.is_empty();
    is_new.then_some((FORMAT_FOREIGN_KEYS, "foreign keys of this kind"))
}

/// The types and stored expressions of changes, except for those of partition keys.
#[derive(Default)]
struct Contents {
    types: Vec<Type>,
    texts: Uses,
}

impl Contents {
    fn add(&mut self, change: &SchemaChange) {
        use SchemaChange as C;
        match change {
            C::CreateTable(table) => self.add_table(table),
            C::PutView(view) => {
                self.add_texts([&view.query]);
                view.heading().into_iter().for_each(|it| self.add_table(it));
            }
            C::AddColumn { column, .. } => self.add_column(column),
            C::SetType { ty, using, .. } => {
                self.types.push(ty.clone());
                self.texts.add_statement(using);
            }
            C::SetDefault { default: text, .. }
            | C::SetGenerated {
                generated: text, ..
            } => self.add_texts(text),
            C::AddIndex { index, .. } => self.add_index(index),
            C::AddCheck { check, .. } => self.add_texts([&check.expression]),
            C::PutTypes(types) => {
                for it in types {
                    self.types.push(it.ty());
                    self.add_texts(it.checks.iter().map(|it| &it.expression).chain(&it.default));
                }
            }
            C::PutRoutine(routine) => {
                self.types
                    .extend(routine.types().filter_map(Type::from_oid));
                self.add_texts(routine.parameters.iter().flat_map(|it| &it.default));
            }
            C::Rights(RightsChange::Put(_, rights)) => {
                let conditions = rights
                    .policies
                    .iter()
                    .flat_map(|it| it.using.iter().chain(&it.check));
                self.add_texts(conditions.map(|it| &it.query));
            }
            C::PutTriggers { triggers, .. } => {
                self.add_texts(triggers.iter().flat_map(|it| &it.condition))
            }
            _ => {}
        }
    }

    fn add_table(&mut self, table: &Table) {
        table.columns.iter().for_each(|it| self.add_column(it));
        table.indexes.iter().for_each(|it| self.add_index(it));
        self.add_texts(table.checks.iter().map(|it| &it.expression));
    }

    fn add_column(&mut self, column: &Column) {
        self.types.push(column.ty.clone());
        self.add_texts(column.default.iter().chain(&column.generated));
    }

    fn add_index(&mut self, index: &Index) {
        let expressions = index.columns.iter().filter_map(|it| match &it.key {
            IndexKey::Expression(text, _) => Some(text),
            IndexKey::Column(_) => None,
        });
        self.add_texts(expressions.chain(&index.predicate));
    }

    fn add_texts<'a>(
        &mut self,
        texts: impl IntoIterator<Item = &'a pyql_catalog::stored_sql::StoredSql>,
    ) {
        for sql in texts {
            self.texts.add_statement(&pyql_expression::stored::text(
                sql,
                None,
                &Default::default(),
            ));
        }
    }

    fn has_jsonpath(&self) -> bool {
        let mut declared = self.types.iter().filter_map(packed_in);
        self.texts.casts.contains(Kind::Jsonpath.name()) || declared.any(|it| it == Kind::Jsonpath)
    }

    /// In an expression, each value of a packed type comes from a column, a cast or a call.
    fn packed_type(&self) -> Option<Kind> {
        let called = self.texts.calls.iter().flat_map(|it| registry::named(it));
        let results = called.filter_map(|it| match &it.result {
            Returns::Of(ty) => ty.kind(),
            _ => None,
        });
        let casts = self.texts.casts.iter().filter_map(|it| Kind::named(it));
        let declared = self.types.iter().filter_map(packed_in);
        declared.chain(casts).chain(results).next()
    }
}

fn packed_in(ty: &Type) -> Option<Kind> {
    ty.kind()
        .or_else(|| ty.parts().into_iter().find_map(packed_in))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_text(text: &str) -> Contents {
        let mut contents = Contents::default();
        contents.add_texts([&text.to_owned()]);
        contents
    }

    #[test]
    fn packed_types_are_found() {
        let found = |text| of_text(text).packed_type().map(Kind::name);
        assert_eq!(found("(a <> '1.2.3.4'::inet)"), Some("inet"));
        assert_eq!(found("(NOT isempty(int4range(a, b)))"), Some("int4range"));
        assert_eq!(found("((point > money) AND (a = 'b::inet'::text))"), None);
        let array = Type::Array(Box::new(Type::packed(Kind::Money)));
        assert_eq!(packed_in(&array), Some(Kind::Money));
    }

    #[test]
    fn rare_clauses_are_found() {
        let found = |text| of_text(text).texts.rare_clause;
        assert_eq!(
            found("SELECT 1 FETCH FIRST 1 ROWS WITH TIES"),
            Some("WITH TIES")
        );
        assert_eq!(
            found("WITH t AS (SELECT 1) CYCLE a SET b USING c"),
            Some("CYCLE")
        );
        assert_eq!(found("SELECT t.cycle, ' WITH TIES' AS search FROM t"), None);
    }
}
