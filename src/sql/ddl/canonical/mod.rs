//! Rewrites the query of a view so that it keeps its meaning: relations get their schemas,
//! columns their relations and literals their types, and `*` is expanded.
//!
//! The names are taken from another version of the schema than the one that the query was
//! bound with, which is how views follow added columns and changed types.

mod definition;
mod expression;
mod from;
mod operator;
mod query;
pub(crate) mod statement;
mod write;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_binder::Binder;
use pyql_binder::names::notes::Notes;
use pyql_catalog::schema::{Relation, Schema};
use pyql_catalog::stored_sql::StoredSql;
use pyql_expression::binding::Binding;
use pyql_expression::equivalence::normalize;
use pyql_expression::expression::Expression;
use pyql_expression::function::deparse_stored;
use pyql_expression::query::{Query as Bound, RelationId};
use pyql_expression::stored::{self, resolve};
use pyql_expression::visit;
use pyql_parser::parse;
use pyql_parser::syntax::{Expr, Location, Name, Node, Query};

/// A query with what it was resolved to. The views in it are bound like tables.
pub(crate) struct Analysed {
    text: String,
    pub(crate) syntax: Query,
    pub(crate) bound: Bound,
    pub(crate) notes: Box<Notes>,
}

#[derive(Clone, Copy, PartialEq)]
enum Style {
    /// Only the changes that preserve the meaning.
    Plain,
    /// Like `Plain`, with ON instead of USING, since a new column may make a name in USING
    /// ambiguous.
    WithoutUsing,
    /// Like `Plain`, and adds what PostgreSQL prints, such as implicit casts.
    Complete,
}

struct Rewriter<'a> {
    notes: &'a Notes,
    /// The schema from which the rewritten query takes its names.
    binding: Binding<'a>,
    style: Style,
    /// The alias and the column names of each relation.
    relations: HashMap<RelationId, (String, Vec<String>)>,
    /// The aliases in the current query and in those around it.
    aliases: HashSet<String>,
    /// The values that are reached through the alias of a join, with their references. `None` if joins
    /// lose their aliases.
    joined: Option<Vec<(Expression, Expr)>>,
}

impl Analysed {
    /// Binds a query that is part of the text of a statement.
    pub(crate) fn written(text: &str, query: &Query, binding: &Binding<'_>) -> Result<Analysed> {
        Analysed::by(Binder::new(binding, text, &[]), query.clone())
    }

    pub(crate) fn stored(sql: &StoredSql, binding: &Binding<'_>) -> Result<Analysed> {
        Analysed::parsed(&stored::text(sql, None, binding.schema), binding)
    }

    /// Returns the form in which a [canonical](Analysed::canonical) query is stored.
    pub(crate) fn resolved(
        &self,
        schema: &Arc<Schema>,
        binding: &Binding<'_>,
    ) -> Result<StoredSql> {
        resolve::query(&self.text, &binding.context.over(schema))
    }

    fn parsed(text: &str, binding: &Binding<'_>) -> Result<Analysed> {
        let mut binder = Binder::new(binding, text, &[]);
        binder.stored = true;
        Analysed::by(binder, parse::parse_query(text)?)
    }

    fn by(mut binder: Binder<'_>, syntax: Query) -> Result<Analysed> {
        binder.notes = Some(Notes::new(binder.stored));
        let bound = binder.query(&syntax, true)?;
        if !binder.parameters.is_empty() {
            let message = format!("there is no parameter ${}", binder.parameters.len());
            return Err(Error::new(SqlState::UNDEFINED_PARAMETER, message));
        }
        Ok(Analysed {
            text: binder.text.to_owned(),
            syntax,
            bound,
            notes: binder.notes.unwrap_or_default(),
        })
    }

    /// Returns the canonical form for a schema, with these names for the result columns.
    pub(crate) fn canonical(
        &self,
        names: &[String],
        schema: &Arc<Schema>,
        binding: &Binding<'_>,
    ) -> Result<Analysed> {
        let context = &binding.context.over(schema);
        let binding = Binding {
            schema,
            context,
            ..*binding
        };
        let mut plain = self
            .rewritten(names, binding, Style::Plain, false)
            .or_else(|_| self.rewritten(names, binding, Style::WithoutUsing, false))?;
        // What is kept or added for display must not change the plan.
        if !self.notes.joins.is_empty()
            && let Ok(aliased) = self.rewritten(names, binding, Style::Plain, true)
            && aliased.meaning() == plain.meaning()
        {
            plain = aliased;
        }
        Ok(
            match plain.rewritten(names, binding, Style::Complete, true) {
                Ok(complete) if complete.meaning() == plain.meaning() => complete,
                _ => plain,
            },
        )
    }

    fn rewritten(
        &self,
        names: &[String],
        binding: Binding<'_>,
        style: Style,
        keeps_join_aliases: bool,
    ) -> Result<Analysed> {
        let mut query = self.syntax.clone();
        let mut rewriter = Rewriter::new(&self.notes, binding, style);
        rewriter.joined = keeps_join_aliases.then(Vec::new);
        rewriter.query(&mut query, names, true)?;
        let result = Analysed::parsed(
            &deparse_stored::stored_query(&query, binding.context)?,
            &binding,
        )?;
        let [old, new] = [self, &result]
            .map(|analysed| analysed.bound.columns.iter().map(|column| column.ty.oid()));
        if old.eq(new) {
            Ok(result)
        } else {
            Err(Error::new(
                SqlState::DATATYPE_MISMATCH,
                "the types of the columns would change",
            ))
        }
    }

    /// The plan, normalized so that equivalent queries compare equal.
    fn meaning(&self) -> Bound {
        let mut bound = self.bound.clone();
        visit::each_expression_mut(&mut bound, &mut normalize);
        bound
    }
}

impl<'a> Rewriter<'a> {
    fn new(notes: &'a Notes, binding: Binding<'a>, style: Style) -> Rewriter<'a> {
        Rewriter {
            notes,
            binding,
            style,
            relations: HashMap::new(),
            aliases: HashSet::new(),
            joined: None,
        }
    }

    fn relation(&self, oid: u32) -> Option<Relation<'a>> {
        let Binding { schema, system, .. } = self.binding;
        schema
            .relations()
            .chain(system.relations())
            .find(|relation| relation.oid == oid)
    }
}

fn name(text: &str) -> Name {
    Name {
        text: text.to_owned(),
        location: Location(0),
    }
}

fn node(node: Node) -> Expr {
    Expr {
        location: Location(0),
        node,
    }
}

fn binary(left: Expr, symbol: &str, right: Expr) -> Expr {
    node(Node::Operator {
        schema: None,
        symbol: symbol.to_owned(),
        left: Some(Box::new(left)),
        right: Box::new(right),
    })
}

fn unresolved() -> Error {
    Error::new(
        SqlState::UNDEFINED_OBJECT,
        "a name in the query cannot be kept",
    )
}
