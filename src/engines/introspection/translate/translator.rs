//! Knows the tables of a source, and translates its views in the order in which they need each other.

use pyql_types::name::{joined, public, quote};

use super::Translated;
use super::parse::{Dialect, Language, unparsed};
use super::scope::{Job, Place, Relation};
use crate::definitions::Definition;
use crate::{Existing, ForeignView};

/// Translates the views and triggers of a source.
pub struct Translator<'a> {
    pub(super) found: &'a Existing,
    pub(super) dialect: Dialect,
    /// The tables, and the views that are translated.
    pub(super) relations: Vec<Relation>,
}

impl<'a> Translator<'a> {
    /// Creates a translator that knows the tables in `found`.
    pub fn new(found: &'a Existing, dialect: Dialect) -> Translator<'a> {
        let relations = found
            .tables
            .iter()
            .map(|table| Relation::of_table(table, dialect))
            .collect();
        Translator {
            found,
            dialect,
            relations,
        }
    }

    pub(super) fn job<'j>(&'j self, language: Language<'j>, place: Place) -> Job<'j> {
        let database = match self.dialect {
            Dialect::Mysql => self.found.database.as_str(),
            Dialect::Sqlite => "main",
        };
        Job {
            database,
            rounds_quotients: self.found.rounds_quotients,
            relations: &self.relations,
            ..Job::new(language, place)
        }
    }

    /// Returns the translated views, and the others with their reasons.
    pub fn views(&mut self) -> (Vec<Definition>, Vec<(&'a ForeignView, String)>) {
        let mut definitions = Vec::new();
        let mut refused: Vec<_> = self
            .found
            .views
            .iter()
            .map(|view| (view, String::new()))
            .collect();
        loop {
            let before = definitions.len();
            for (view, _) in std::mem::take(&mut refused) {
                match self.view(view) {
                    Ok((definition, relation)) => {
                        definitions.push(definition);
                        self.relations.push(relation);
                    }
                    Err(reason) => refused.push((view, reason)),
                }
            }
            if definitions.len() == before {
                return (definitions, refused);
            }
        }
    }

    fn view(&self, view: &ForeignView) -> Translated<(Definition, Relation)> {
        let job = self.job(Language::of_catalog(self.dialect), Place::View);
        let query = job
            .language
            .parse(&view.query, |parser| parser.parse_query().map_err(unparsed))?;
        let rows = job.scope(&[]).query(&query)?;
        rows.columns(view.columns.len())?;
        let name = public(&view.name);
        let columns = joined(view.columns.iter().map(|column| quote(column)));
        let mut create = format!("CREATE VIEW {name} ({columns}) AS {}", rows.sql);
        if let Some(level) = &view.check_option {
            create += &format!(" WITH {level} CHECK OPTION");
        }
        let definition = Definition {
            original: Some(view.query.clone()),
            ..Definition::new(
                format!("view {}", view.name),
                create,
                format!("DROP VIEW {name} CASCADE"),
            )
        };
        let fields = rows
            .outputs
            .iter()
            .zip(&view.columns)
            .map(|(output, name)| output.field(name, quote(name), self.dialect));
        let relation = Relation {
            name: view.name.clone(),
            sql: name,
            fields: fields.collect(),
            bases: job.read.take(),
            key: None,
        };
        Ok((definition, relation))
    }
}
