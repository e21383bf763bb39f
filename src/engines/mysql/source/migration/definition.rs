//! A table as SHOW CREATE TABLE prints it, split into the pieces that ALTER TABLE can replace.
//!
//! Each piece keeps the server's own tokens, so that what a migration does not change stays as it is.

use std::collections::BTreeMap;
use std::fmt;

use pyql_db_server::connection::Result;
use pyql_db_server::index_builder::PROVISIONAL_PREFIX;
use pyql_engine::StorageError;
use pyql_types::name::{joined, quote};
use serde::{Deserialize, Serialize};

use crate::existing::printed::is_complete;
use crate::names::{backquoted, folded, unquoted};
use crate::session::Session;
use crate::source::statement::tokens;

/// New names of columns, by their [`folded`] old names.
pub(super) type Renames = BTreeMap<String, String>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Definition {
    pub(super) name: String,
    /// The [`Attribute::Collation`] of the texts that declare none.
    pub(super) collation: String,
    pub(super) fields: Vec<Field>,
    pub(super) parts: Vec<Part>,
    pub(super) references: Vec<Reference>,
    /// The names in the partitioning and the periods, whose columns the server renames but does not drop.
    pub(super) pinned: Vec<String>,
}

/// A column on the server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Field {
    /// Identifies the column in all definitions of one migration, whatever its name is.
    pub(super) slot: usize,
    pub(super) name: String,
    /// Each with its keywords, as in `DEFAULT 5`.
    pub(super) attributes: BTreeMap<Attribute, String>,
}

/// The pieces of a column's definition, in the order in which they are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Attribute {
    Type,
    Collation,
    Generated,
    NotNull,
    Default,
    OnUpdate,
    AutoIncrement,
    Invisible,
    /// A comment, and options of the storage.
    Other,
    /// Only MariaDB keeps a check with its column.
    Check,
}

/// An index or a check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) kind: PartKind,
    pub(super) name: String,
    /// The columns or the condition in parentheses, and the options after them.
    pub(super) body: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum PartKind {
    Primary,
    Unique,
    Index,
    /// An index with a keyword such as FULLTEXT.
    Special(String),
    Check,
}

/// A foreign key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Reference {
    pub(super) name: String,
    pub(super) columns: Vec<String>,
    /// The name of the table, after that of its database if that is another.
    pub(super) parent: Vec<String>,
    pub(super) parent_columns: Vec<String>,
    pub(super) actions: String,
}

impl Definition {
    pub(super) async fn read(session: &mut Session, name: &str) -> Result<Definition> {
        let shown = session.shown("TABLE", name).await?;
        let parsed = shown.first().and_then(|row| Self::parse(&row.string(1)));
        parsed.ok_or_else(|| {
            StorageError::failed(format!("the definition of table {name} cannot be read"))
        })
    }

    pub(super) fn parse(sql: &str) -> Option<Definition> {
        let words = grouped(sql);
        let ["CREATE", "TABLE", name, list, options @ ..] = &words[..] else {
            return None;
        };
        let option = |name| options.windows(3).find(|own| own[..2] == [name, "="]);
        let mut table = Definition {
            name: unquoted(name)?,
            collation: match option("COLLATE") {
                Some(own) => format!("COLLATE {}", own[2]),
                None => format!("CHARACTER SET {}", option("CHARSET")?[2]),
            },
            pinned: names(&text(options)),
            ..Definition::default()
        };
        let words = grouped(list.get(1..list.len() - 1)?);
        for item in words.split(|word| *word == ",") {
            table.add(item)?;
        }
        // An index that is built ahead of its migration is not yet a part of the table.
        table
            .parts
            .retain(|part| !part.name.starts_with(PROVISIONAL_PREFIX));
        Some(table)
    }

    fn add(&mut self, item: &[&str]) -> Option<()> {
        let (kind, name, body) = match item {
            ["PRIMARY", "KEY", body @ ..] => (PartKind::Primary, "``", body),
            ["UNIQUE", "KEY", name, body @ ..] => (PartKind::Unique, *name, body),
            ["KEY", name, body @ ..] => (PartKind::Index, *name, body),
            [kind, "KEY", name, body @ ..] => (PartKind::Special((*kind).to_owned()), *name, body),
            ["CONSTRAINT", name, "CHECK", body @ ..] => (PartKind::Check, *name, body),
            [
                "CONSTRAINT",
                name,
                "FOREIGN",
                "KEY",
                columns,
                "REFERENCES",
                rest @ ..,
            ] => {
                let list = rest.iter().position(|word| word.starts_with('('))?;
                self.references.push(Reference {
                    name: unquoted(name)?,
                    columns: names(columns),
                    parent: names(&rest[..list].concat()),
                    parent_columns: names(rest[list]),
                    actions: text(&rest[list + 1..]),
                });
                return Some(());
            }
            ["PERIOD", .., columns] => {
                self.pinned.extend(names(columns));
                return Some(());
            }
            _ => {
                let mut field = Field::parse(self.fields.len(), item)?;
                // MySQL would print a collation that a statement names in another way.
                if field.get(Attribute::Collation) == self.collation {
                    field.set(Attribute::Collation, None);
                }
                self.fields.push(field);
                return Some(());
            }
        };
        self.parts.push(Part {
            kind,
            name: unquoted(name)?,
            body: text(body),
        });
        Some(())
    }

    pub(super) fn position(&self, name: &str) -> Option<usize> {
        let name = folded(name);
        self.fields.iter().position(|own| folded(&own.name) == name)
    }

    pub(super) fn field(&self, name: &str) -> Option<&Field> {
        self.fields.get(self.position(name)?)
    }

    pub(super) fn in_slot(&self, slot: usize) -> Option<&Field> {
        self.fields.iter().find(|field| field.slot == slot)
    }

    /// The [`Attribute::Collation`] that applies to a text.
    pub(super) fn collation_of<'a>(&'a self, field: &'a Field) -> &'a str {
        field
            .attributes
            .get(&Attribute::Collation)
            .unwrap_or(&self.collation)
    }

    /// Adds an index for each foreign key that has lost its own, since the server needs one.
    pub(super) fn index_references(&mut self) {
        for key in &self.references {
            if !self.parts.iter().any(|part| part.begins_with(&key.columns)) {
                self.parts.push(Part {
                    kind: PartKind::Index,
                    name: key.name.clone(),
                    body: list(&key.columns),
                });
            }
        }
    }
}

impl Field {
    fn parse(slot: usize, item: &[&str]) -> Option<Field> {
        let mut pieces: BTreeMap<Attribute, Vec<&str>> = BTreeMap::new();
        let mut current = Attribute::Type;
        for pair in item.windows(2) {
            current = match pair[1] {
                _ if pair[0] == "DEFAULT" => current,
                "CHARACTER" | "COLLATE" => Attribute::Collation,
                "GENERATED" => Attribute::Generated,
                "NOT" | "NULL" => Attribute::NotNull,
                "DEFAULT" => Attribute::Default,
                "ON" => Attribute::OnUpdate,
                "AUTO_INCREMENT" => Attribute::AutoIncrement,
                "INVISIBLE" => Attribute::Invisible,
                "COMMENT" | "SRID" | "STORAGE" | "COLUMN_FORMAT" | "ENGINE_ATTRIBUTE" => {
                    Attribute::Other
                }
                "CHECK" => Attribute::Check,
                _ => current,
            };
            pieces.entry(current).or_default().push(pair[1]);
        }
        pieces.retain(|_, words| !matches!(words[..], ["NULL"] | ["DEFAULT", "NULL"]));
        Some(Field {
            slot,
            name: unquoted(item.first()?)?,
            attributes: pieces
                .into_iter()
                .map(|(own, words)| (own, text(&words)))
                .collect(),
        })
    }

    /// The text of an attribute, which is empty if the column lacks it.
    pub(super) fn get(&self, attribute: Attribute) -> &str {
        self.attributes.get(&attribute).map_or("", String::as_str)
    }

    pub(super) fn has(&self, attribute: Attribute) -> bool {
        self.attributes.contains_key(&attribute)
    }

    pub(super) fn set(&mut self, attribute: Attribute, text: Option<&str>) {
        match text {
            Some(text) => self.attributes.insert(attribute, text.to_owned()),
            None => self.attributes.remove(&attribute),
        };
    }

    /// The type without modifiers, in lower case.
    pub(super) fn base(&self) -> String {
        let base = self.get(Attribute::Type).split(['(', ' ']).next();
        base.unwrap_or_default().to_lowercase()
    }

    /// The number after the name of the type.
    pub(super) fn length(&self) -> Option<u32> {
        tokens(self.get(Attribute::Type)).get(2)?.parse().ok()
    }

    pub(super) fn is_text(&self) -> bool {
        self.base().ends_with("char") || self.base().ends_with("text")
    }

    /// Whether an index can only cover the beginning of a value.
    pub(super) fn is_long(&self) -> bool {
        ["text", "blob", "json"]
            .iter()
            .any(|end| self.base().ends_with(end))
    }

    /// Whether both columns store their values alike.
    pub(super) fn has_type_of(&self, other: &Field) -> bool {
        [Attribute::Type, Attribute::Collation]
            .iter()
            .all(|own| self.get(*own) == other.get(*own))
    }
}

impl Part {
    /// Whether the server can use this index to search for values of these columns.
    pub(super) fn begins_with(&self, columns: &[String]) -> bool {
        let words = tokens(&self.body);
        let parts = words[1..].split(|word| matches!(*word, "," | ")"));
        let whole = parts.map_while(|part| match part {
            [name] | [name, "DESC"] => Some(folded(&unquoted(name)?)),
            _ => None,
        });
        self.kind <= PartKind::Index
            && whole
                .take(columns.len())
                .eq(columns.iter().map(|name| folded(name)))
    }

    /// Replaces the columns of an index. `edit` gets the name and the length of the prefix of each, and
    /// returns the new prefix, or `None` to leave the column out.
    pub(super) fn edit_columns(&mut self, edit: impl Fn(&str, Option<u32>) -> Option<Option<u32>>) {
        let words = grouped(&self.body);
        let (Some(list), false) = (words.first(), self.has_expression()) else {
            return;
        };
        let inner = grouped(list.get(1..list.len() - 1).unwrap_or_default());
        let columns = inner.split(|word| *word == ",").filter_map(|words| {
            let old = words
                .get(1)
                .and_then(|word| word.trim_matches(['(', ')']).parse().ok());
            let prefix = edit(&unquoted(words.first()?)?, old)?;
            let prefix = prefix.map_or_else(String::new, |length| format!("({length})"));
            let order = if words.contains(&"DESC") { " DESC" } else { "" };
            Some(format!("{}{prefix}{order}", words[0]))
        });
        let columns = columns.collect::<Vec<_>>().join(",");
        self.body = format!("({columns}){}", &self.body[list.len()..]);
    }

    pub(super) fn has_expression(&self) -> bool {
        let words = tokens(&self.body);
        self.kind == PartKind::Check
            || words
                .windows(2)
                .any(|pair| matches!(pair, ["(" | ",", "("]))
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&quote(&self.name))?;
        self.attributes
            .values()
            .try_for_each(|text| write!(f, " {text}"))
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = quote(&self.name);
        let body = &self.body;
        match &self.kind {
            PartKind::Primary => write!(f, "PRIMARY KEY {body}"),
            PartKind::Unique => write!(f, "UNIQUE {name} {body}"),
            PartKind::Index => write!(f, "INDEX {name} {body}"),
            PartKind::Special(kind) => write!(f, "{kind} INDEX {name} {body}"),
            PartKind::Check => write!(f, "CONSTRAINT {name} CHECK {body}"),
        }
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parent: Vec<_> = self.parent.iter().map(|name| quote(name)).collect();
        write!(
            f,
            "CONSTRAINT {} FOREIGN KEY {} REFERENCES {} {} {}",
            quote(&self.name),
            list(&self.columns),
            parent.join("."),
            list(&self.parent_columns),
            self.actions
        )
    }
}

/// Whether the server may have printed `?` for a character, in an expression or in the labels of an enum.
pub(super) fn is_garbled(sql: &str) -> bool {
    let has_mark = |pair: &[&str], is_doubtful: fn(&str) -> bool| {
        is_doubtful(pair[0]) && pair[1].contains('?')
    };
    let is_charset = |word: &str| word.starts_with('_') && !word.starts_with("_utf8");
    !is_complete(sql)
        || tokens(sql)
            .windows(2)
            .any(|pair| has_mark(pair, is_charset))
        || grouped(sql)
            .windows(2)
            .any(|pair| has_mark(pair, |word| matches!(word, "enum" | "set")))
}

/// Names in parentheses.
pub(super) fn list(names: &[String]) -> String {
    format!("({})", joined(names.iter().map(|name| backquoted(name))))
}

/// The quoted names in a piece of SQL.
pub(super) fn names(sql: &str) -> Vec<String> {
    tokens(sql).into_iter().filter_map(unquoted).collect()
}

/// A piece of SQL with the new names of its columns.
pub(super) fn renamed(sql: &str, renames: &Renames) -> String {
    let mut result = sql.to_owned();
    for token in tokens(sql).into_iter().rev() {
        if let Some(new) = unquoted(token).and_then(|name| renames.get(&folded(&name))) {
            let start = offset(sql, token);
            result.replace_range(start..start + token.len(), &backquoted(new));
        }
    }
    result
}

pub(super) fn offset(sql: &str, token: &str) -> usize {
    token.as_ptr().addr() - sql.as_ptr().addr()
}

/// The tokens outside of parentheses, and each pair of parentheses with its content as one word.
pub(super) fn grouped(sql: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut open = Vec::new();
    for token in tokens(sql) {
        let start = match token {
            "(" => {
                open.push(offset(sql, token));
                continue;
            }
            ")" => open.pop().unwrap_or_default(),
            // The end of an executable comment. Expressions are in parentheses.
            "*" | "/" => continue,
            _ => offset(sql, token),
        };
        if open.is_empty() {
            words.push(&sql[start..offset(sql, token) + token.len()]);
        }
    }
    words
}

/// Joins words of one statement, with a blank where the statement has a gap.
fn text(words: &[&str]) -> String {
    let mut text = words.first().copied().unwrap_or_default().to_owned();
    for pair in words.windows(2) {
        if pair[0].as_bytes().as_ptr_range().end != pair[1].as_ptr() {
            text.push(' ');
        }
        text += pair[1];
    }
    text
}

#[test]
fn keywords_in_texts_and_names_stay_in_their_pieces() {
    let sql = r"CREATE TABLE `t` (
      `KEY` enum('a, NOT NULL','b') COLLATE x NOT NULL DEFAULT 'b' /*!80023 INVISIBLE */ COMMENT 'DEFAULT (',
      `a``b` varbinary(9) DEFAULT x'00', `at` timestamp NULL DEFAULT NULL ON UPDATE current_timestamp(),
      CONSTRAINT `c` CHECK (`at` <> '`at` \') \\') /*!80016 NOT ENFORCED */
    ) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=x";
    let table = Definition::parse(sql).unwrap();
    assert_eq!(
        table
            .fields
            .iter()
            .map(Field::to_string)
            .collect::<Vec<_>>(),
        [
            r#""KEY" enum('a, NOT NULL','b') NOT NULL DEFAULT 'b' INVISIBLE COMMENT 'DEFAULT ('"#,
            r#""a`b" varbinary(9) DEFAULT x'00'"#,
            r#""at" timestamp ON UPDATE current_timestamp()"#
        ]
    );
    let renames = [("at".to_owned(), "on".to_owned())].into();
    assert_eq!(
        renamed(&table.parts[0].body, &renames),
        r"(`on` <> '`at` \') \\') NOT ENFORCED"
    );
}
