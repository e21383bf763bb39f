//! Tables as the server defines them, and what was found in their rows.

use std::collections::{BTreeMap, HashMap};

use pyql_engine::source::message::Scope;
use pyql_introspection::{Refusal, Table, advice_with_statement};

use crate::column_types::Literal;
use crate::names::{OWN, backquoted, folded};

/// The storage engines that keep the rows of a table themselves.
const STORING: [&str; 7] = [
    "InnoDB", "MyISAM", "Aria", "MEMORY", "CSV", "ARCHIVE", "ROCKSDB",
];

/// The calls for the local date and time, as the servers print them.
const LOCAL_CLOCKS: [&str; 4] = ["now(", "current_timestamp", "curdate(", "curtime("];

/// All tables and views of a database by their names, also pyql's own.
#[derive(Default)]
pub(crate) struct ServerCatalog {
    pub(crate) tables: BTreeMap<String, ListedTable>,
}

/// A table, a view or one of MariaDB's sequences.
#[derive(Debug, Default)]
pub(crate) struct ListedTable {
    pub(crate) name: String,
    /// The table type, such as `base table` or `view`.
    pub(crate) kind: String,
    pub(crate) engine: String,
    pub(crate) is_partitioned: bool,
    /// The collation of the columns that declare none.
    pub(crate) collation: String,
    pub(crate) comment: String,
    pub(crate) fields: Vec<ListedColumn>,
    pub(crate) keys: BTreeMap<String, ListedKey>,
    pub(crate) references: BTreeMap<String, ListedForeignKey>,
    pub(crate) checks: Vec<ListedCheck>,
    /// Estimates of the table's size.
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
}

/// A column as `information_schema` describes it.
#[derive(Debug)]
pub(crate) struct ListedColumn {
    pub(crate) name: String,
    /// The type without modifiers, such as `int`.
    pub(crate) base: String,
    /// The full type, such as `int(5) unsigned`.
    pub(crate) declared: String,
    pub(crate) is_nullable: bool,
    pub(crate) default: Option<ListedDefault>,
    /// The extra attributes in lower case, such as `auto_increment`.
    pub(crate) extra: String,
    pub(crate) generated: Option<String>,
    /// The collation; empty unless the column holds text.
    pub(crate) collation: String,
    /// The number of characters, bytes, bits or digits.
    pub(crate) size: u64,
    /// The number of digits after the point.
    pub(crate) scale: u8,
    pub(crate) comment: String,
    /// Whether the column is at either end of a foreign key, where the types must agree.
    pub(crate) is_linked: bool,
}

/// A column's default.
#[derive(Debug)]
pub(crate) enum ListedDefault {
    Constant(Vec<u8>),
    Expression(String),
}

/// An index as `information_schema` describes it. The primary key is named [`PRIMARY`].
#[derive(Debug, Default)]
pub(crate) struct ListedKey {
    pub(crate) is_unique: bool,
    /// The index type, such as `BTREE` or `FULLTEXT`.
    pub(crate) method: String,
    pub(crate) parts: Vec<ListedKeyPart>,
}

pub(crate) const PRIMARY: &str = "PRIMARY";

#[derive(Debug)]
pub(crate) struct ListedKeyPart {
    /// The indexed column; empty for an expression.
    pub(crate) column: String,
    pub(crate) prefix: Option<u32>,
    pub(crate) descends: bool,
}

/// A foreign key as `information_schema` describes it.
#[derive(Debug, Default)]
pub(crate) struct ListedForeignKey {
    pub(crate) columns: Vec<String>,
    /// The referenced table; `None` if it is in another database.
    pub(crate) parent: Option<String>,
    pub(crate) parent_columns: Vec<String>,
    pub(crate) on_delete: String,
    pub(crate) on_update: String,
}

#[derive(Debug)]
pub(crate) struct ListedCheck {
    pub(crate) name: String,
    pub(crate) condition: String,
    pub(crate) is_enforced: bool,
}

/// The names of a table and of its column.
type ColumnName = (String, String);

/// The results of scanning the rows, which the catalog cannot provide.
#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) columns: HashMap<ColumnName, ColumnFindings>,
    pub(crate) refusals: Vec<Refusal>,
    pub(crate) notes: Vec<String>,
    /// The import that the tables are described for, if any.
    pub(crate) scope: Option<Scope>,
    /// The names that indexes must not keep.
    pub(crate) taken: Vec<String>,
}

#[derive(Clone, Default)]
pub(crate) struct ColumnFindings {
    /// Whether a value needs a wider type than usual.
    pub(crate) is_wide: bool,
    pub(crate) has_zero_date: bool,
    /// The default, where the catalog may not show it exactly.
    pub(crate) default: Option<Vec<u8>>,
}

impl Findings {
    /// Gives the wider type to both sides of each foreign key, if one side needs it.
    pub(crate) fn widen_linked(&mut self, catalog: &ServerCatalog) {
        let links = catalog.links();
        while let Some((_, narrow)) = links.iter().find(|(one, other)| {
            let is_wide =
                |column: &ColumnName| self.columns.get(column).map(|column| column.is_wide);
            is_wide(one) == Some(true) && is_wide(other) == Some(false)
        }) {
            self.columns.entry(narrow.clone()).or_default().is_wide = true;
        }
    }
}

impl ServerCatalog {
    /// The pairs of columns that foreign keys link, in both directions. Those with
    /// AUTO_INCREMENT are left out, since they must stay integers.
    fn links(&self) -> Vec<(ColumnName, ColumnName)> {
        let column = |table: &str, name: &str| {
            let field = self.tables.get(table)?.field(name)?;
            (!field.is_numbered()).then(|| (table.to_owned(), field.name.clone()))
        };
        let mut links = Vec::new();
        for table in self.tables.values() {
            for key in table.references.values() {
                for (own, other) in key.columns.iter().zip(&key.parent_columns) {
                    let parent = key
                        .parent
                        .as_deref()
                        .and_then(|parent| column(parent, other));
                    if let Some((child, parent)) = column(&table.name, own).zip(parent) {
                        links.extend([(child.clone(), parent.clone()), (parent, child)]);
                    }
                }
            }
        }
        links
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.tables
            .keys()
            .filter(|name| !name.starts_with(OWN))
            .cloned()
            .collect()
    }

    pub(crate) fn chosen(&self, names: &[String]) -> impl Iterator<Item = &ListedTable> {
        names.iter().filter_map(|name| self.tables.get(name))
    }
}

impl ListedTable {
    pub(crate) fn is_table(&self) -> bool {
        matches!(self.kind.as_str(), "base table" | "system versioned")
    }

    pub(crate) fn is_stored(&self) -> bool {
        self.is_table() && STORING.contains(&self.engine.as_str())
    }

    pub(crate) fn is_transactional(&self) -> bool {
        matches!(self.engine.as_str(), "InnoDB" | "ROCKSDB")
    }

    pub(crate) fn field(&self, name: &str) -> Option<&ListedColumn> {
        let exact = self.fields.iter().find(|field| field.name == name);
        exact.or_else(|| {
            self.fields
                .iter()
                .find(|field| folded(&field.name) == folded(name))
        })
    }

    pub(crate) fn is_in_primary_key(&self, field: &ListedColumn) -> bool {
        self.keys
            .get(PRIMARY)
            .is_some_and(|key| key.parts.iter().any(|part| part.column == field.name))
    }

    /// A part of the table as reports call it.
    pub(crate) fn object(&self, kind: &str, name: &str) -> String {
        format!("{kind} {name} of table {}", self.name)
    }

    /// Advice that ends with an ALTER TABLE.
    pub(crate) fn altering(&self, advice: &str, change: &str) -> String {
        // In its usual mode, MySQL changes no table with invalid dates in rows or defaults.
        let mode = if self.fields.iter().any(ListedColumn::is_date) {
            "SET sql_mode = 'STRICT_ALL_TABLES,ALLOW_INVALID_DATES'; "
        } else {
            ""
        };
        advice_with_statement(
            advice,
            &format!("{mode}ALTER TABLE {} {change}", backquoted(&self.name)),
        )
    }
}

/// The [`Table::version`] of a table with these columns.
pub(crate) fn storage_version(fields: &[ListedColumn]) -> String {
    let each = fields
        .iter()
        .map(|field| format!("{} {} {}", field.name, field.declared, field.collation));
    each.into_iter().collect::<Vec<_>>().join(",")
}

impl ListedColumn {
    pub(crate) fn is_date(&self) -> bool {
        matches!(self.base.as_str(), "date" | "datetime" | "timestamp")
    }

    pub(crate) fn is_unsigned(&self) -> bool {
        self.declared
            .trim_end_matches(" zerofill")
            .ends_with(" unsigned")
    }

    pub(crate) fn is_numbered(&self) -> bool {
        self.extra.contains("auto_increment")
    }

    pub(crate) fn has_on_update(&self) -> bool {
        self.extra.contains("on update")
    }

    /// Whether the column's default depends on the time zone of the session.
    pub(crate) fn has_local_time_default(&self) -> bool {
        let Some(ListedDefault::Expression(sql)) = &self.default else {
            return false;
        };
        let sql = sql.to_lowercase();
        self.base != "timestamp" && LOCAL_CLOCKS.iter().any(|clock| sql.contains(clock))
    }

    pub(crate) fn is_bytes(&self) -> bool {
        self.base.ends_with("binary") || self.base.ends_with("blob")
    }

    /// Whether texts may be equal although their code points differ.
    pub(crate) fn compares_loosely(&self) -> bool {
        let is_exact = ["nopad_bin", "0900_bin"]
            .iter()
            .any(|suffix| self.collation.ends_with(suffix));
        !self.collation.is_empty() && !is_exact && self.base != "json"
    }

    /// Whether the column that stands for this one takes fewer texts as equal.
    pub(crate) fn lacks_collation(&self, table: &Table) -> bool {
        let mut columns = table.columns.iter();
        self.compares_loosely()
            && !matches!(self.base.as_str(), "enum" | "set")
            && !columns.any(|column| column.name == self.name && column.collation.is_some())
    }

    pub(crate) fn ignores_case(&self) -> bool {
        self.collation.ends_with("_ci")
            && (self.base.ends_with("char") || self.base.ends_with("text"))
    }

    pub(crate) fn constant(&self) -> Option<&[u8]> {
        match &self.default {
            Some(ListedDefault::Constant(bytes)) => Some(bytes),
            _ => None,
        }
    }

    pub(crate) fn has_zero_default(&self) -> bool {
        self.is_date()
            && self
                .constant()
                .is_some_and(|constant| constant.starts_with(b"0000-00-00"))
    }

    /// Whether the catalog may show another constant than the default is. It has `?` for what
    /// is not in utf8mb3. MySQL ends bytes at a zero, and shows a timestamp in its creator's zone.
    pub(crate) fn has_doubtful_default(&self) -> bool {
        let is_doubtful = |constant: &[u8]| {
            constant.contains(&b'?') || self.is_bytes() || self.base == "timestamp"
        };
        self.constant().is_some_and(is_doubtful) && !self.has_zero_default()
    }

    /// The clause that changes the column to this type, without generation, AUTO_INCREMENT or
    /// check.
    pub(crate) fn modified(&self, declared: &str) -> String {
        let text = |text: &str| Literal::text(text).to_string();
        let mut change = format!("MODIFY {} {declared}", backquoted(&self.name));
        if !self.collation.is_empty() {
            change += &format!(" COLLATE {}", self.collation);
        }
        change += if self.is_nullable {
            " NULL"
        } else {
            " NOT NULL"
        };
        change += &match &self.default {
            Some(ListedDefault::Constant(constant)) if self.base == "bit" => {
                format!(" DEFAULT {}", String::from_utf8_lossy(constant))
            }
            Some(ListedDefault::Constant(constant)) => {
                format!(" DEFAULT {}", text(&String::from_utf8_lossy(constant)))
            }
            Some(ListedDefault::Expression(sql)) => format!(" DEFAULT ({sql})"),
            None => String::new(),
        };
        if !self.comment.is_empty() {
            change += &format!(" COMMENT {}", text(&self.comment));
        }
        change
    }
}
