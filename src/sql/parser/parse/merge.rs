//! MERGE.

use pyql_base::error::Result;

use super::Parser;
use crate::syntax::{
    Delete, Insert, Merge, MergeAction, MergeClause, MergeMatch, Query, QueryBody, Statement,
    Update, With,
};

impl Parser<'_> {
    pub(super) fn merge(&mut self, with: Option<With>) -> Result<Statement> {
        self.expect_keywords(&["merge", "into"])?;
        // Only a partitioned table has others below it, and MERGE refuses that.
        self.take_keyword("only");
        let (table, alias) = self.written_table("using")?;
        self.expect_keyword("using")?;
        let source = self.relation_item()?;
        self.expect_keyword("on")?;
        let mut merge = Merge {
            with,
            table,
            alias,
            source,
            on: self.expression()?,
            clauses: Vec::new(),
            returning: Vec::new(),
        };
        while merge.clauses.is_empty() || self.is_keyword("when") {
            let clause = self.merge_clause(&merge)?;
            merge.clauses.push(clause);
        }
        merge.returning = self.returning()?;
        Ok(Statement::Merge(Box::new(merge)))
    }

    fn merge_clause(&mut self, merge: &Merge) -> Result<MergeClause> {
        self.expect_keyword("when")?;
        let is_matched = !self.take_keyword("not");
        self.expect_keyword("matched")?;
        let sides = if is_matched {
            MergeMatch::Both
        } else if self.take_keywords(&["by", "source"]) {
            MergeMatch::TargetOnly
        } else {
            self.take_keywords(&["by", "target"]);
            MergeMatch::SourceOnly
        };
        let has_row = sides != MergeMatch::SourceOnly;
        let condition = if self.take_keyword("and") {
            Some(self.expression()?)
        } else {
            None
        };
        self.expect_keyword("then")?;
        let table = merge.table.clone();
        let alias = merge.alias.clone();
        let action = if has_row && self.take_keyword("update") {
            self.expect_keyword("set")?;
            MergeAction::Update(Box::new(Update {
                with: None,
                table,
                only: false,
                alias,
                set: self.assignments()?,
                from: Vec::new(),
                filter: None,
                cursor: None,
                returning: Vec::new(),
            }))
        } else if has_row && self.take_keyword("delete") {
            MergeAction::Delete(Box::new(Delete {
                with: None,
                table,
                only: false,
                alias,
                using: Vec::new(),
                filter: None,
                cursor: None,
                returning: Vec::new(),
            }))
        } else if !has_row && self.take_keyword("insert") {
            let insert = self.insert_into(table, alias)?;
            MergeAction::Insert(Box::new(self.merge_values(insert)?))
        } else {
            self.expect_keywords(&["do", "nothing"])?;
            MergeAction::Nothing
        };
        Ok(MergeClause {
            sides,
            condition,
            action,
        })
    }

    /// Parses the single row that a WHEN clause inserts.
    fn merge_values(&mut self, mut insert: Insert) -> Result<Insert> {
        if insert.columns.is_none() && insert.overriding.is_none() && self.take_keyword("default") {
            self.expect_keyword("values")?;
            return Ok(insert);
        }
        let location = self.location();
        self.expect_keyword("values")?;
        let row = self.parenthesized(Self::expression)?;
        insert.source = Some(Query::of(location, QueryBody::Values(vec![row])));
        Ok(insert)
    }
}
