//! Tables as the server defines them, and what was found in their rows.

use std::collections::{BTreeMap, HashMap};

use pyql_existing::{Refusal, advice_with_statement};
use pyql_types::name::joined;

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
    pub(super) tables: BTreeMap<String, ListedTable>,
}

/// A table, a view or one of MariaDB's sequences.
#[derive(Default)]
pub(super) struct ListedTable {
    pub(super) name: String,
    /// The table type, such as `base table` or `view`.
    pub(super) kind: String,
    pub(super) engine: String,
    pub(super) is_partitioned: bool,
    /// The next value of AUTO_INCREMENT.
    pub(super) next_number: u64,
    pub(super) comment: String,
    pub(super) fields: Vec<ListedColumn>,
    pub(super) keys: BTreeMap<String, ListedKey>,
    pub(super) references: BTreeMap<String, ListedForeignKey>,
    pub(super) checks: Vec<ListedCheck>,
    pub(super) triggers: Vec<String>,
}

/// A column as `information_schema` describes it.
pub(super) struct ListedColumn {
    pub(super) name: String,
    /// The type without modifiers, such as `int`.
    pub(super) base: String,
    /// The full type, such as `int(5) unsigned`.
    pub(super) declared: String,
    pub(super) is_nullable: bool,
    pub(super) default: Option<ListedDefault>,
    /// The extra attributes in lower case, such as `auto_increment`.
    pub(super) extra: String,
    pub(super) generated: Option<String>,
    /// The collation; empty unless the column holds text.
    pub(super) collation: String,
    /// The number of characters, bytes, bits or digits.
    pub(super) size: u64,
    /// The number of digits after the point.
    pub(super) scale: u8,
    pub(super) comment: String,
    /// Whether the column is at either end of a foreign key, where the types must agree.
    pub(super) is_linked: bool,
}

/// A column's default.
pub(super) enum ListedDefault {
    Constant(Vec<u8>),
    Expression(String),
}

/// An index as `information_schema` describes it. The primary key is named [`PRIMARY`].
#[derive(Default)]
pub(super) struct ListedKey {
    pub(super) is_unique: bool,
    /// The index type, such as `BTREE` or `FULLTEXT`.
    pub(super) method: String,
    pub(super) parts: Vec<ListedKeyPart>,
}

pub(super) const PRIMARY: &str = "PRIMARY";

pub(super) struct ListedKeyPart {
    /// The indexed column; empty for an expression.
    pub(super) column: String,
    pub(super) prefix: Option<u32>,
    pub(super) descends: bool,
}

/// A foreign key as `information_schema` describes it.
#[derive(Default)]
pub(super) struct ListedForeignKey {
    pub(super) columns: Vec<String>,
    /// The referenced table; `None` if it is in another database.
    pub(super) parent: Option<String>,
    pub(super) parent_columns: Vec<String>,
    pub(super) on_delete: String,
    pub(super) on_update: String,
}

pub(super) struct ListedCheck {
    pub(super) name: String,
    pub(super) condition: String,
    pub(super) is_enforced: bool,
    /// Whether MariaDB keeps the check in the definition of the column with its name.
    pub(super) is_of_column: bool,
}

/// The names of a table and of its column.
type ColumnName = (String, String);

/// The results of scanning the rows, which the catalog cannot provide.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) columns: HashMap<ColumnName, ColumnFindings>,
    pub(super) refusals: Vec<Refusal>,
    pub(super) notes: Vec<String>,
}

#[derive(Clone, Default)]
pub(super) struct ColumnFindings {
    /// Whether a value needs a wider type than usual.
    pub(super) is_wide: bool,
    pub(super) has_zero_date: bool,
    /// The default, where the catalog may not show it exactly.
    pub(super) default: Option<Vec<u8>>,
}

impl Findings {
    /// Gives the wider type to both sides of each foreign key, if one side needs it.
    pub(super) fn widen_linked(&mut self, catalog: &ServerCatalog) {
        let links = catalog.links();
        while let Some((_, narrow)) = links.iter().find(|(one, other)| {
            let is_wide = |column: &ColumnName| self.columns.get(column).map(|it| it.is_wide);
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
                    let parent = key.parent.as_deref().and_then(|it| column(it, other));
                    if let Some((child, parent)) = column(&table.name, own).zip(parent) {
                        links.extend([(child.clone(), parent.clone()), (parent, child)]);
                    }
                }
            }
        }
        links
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.tables
            .keys()
            .filter(|it| !it.starts_with(OWN))
            .cloned()
            .collect()
    }

    pub(super) fn chosen(&self, names: &[String]) -> impl Iterator<Item = &ListedTable> {
        names.iter().filter_map(|name| self.tables.get(name))
    }

    /// The query for all rows of a table. Without an index they come in the order in which they
    /// are stored, which needs neither a key nor a sort.
    pub(crate) fn select(&self, table: &str) -> String {
        let fields = self.tables.get(table).into_iter().flat_map(|it| &it.fields);
        let selected = fields.map(|field| match field.base.as_str() {
            "bit" | "year" => format!("{} + 0", backquoted(&field.name)),
            "float" | "double" => format!("CAST({} AS DOUBLE) + 0e0", backquoted(&field.name)),
            _ => backquoted(&field.name),
        });
        format!(
            "SELECT {} FROM {} USE INDEX ()",
            joined(selected),
            backquoted(table)
        )
    }
}

impl ListedTable {
    pub(super) fn is_table(&self) -> bool {
        matches!(self.kind.as_str(), "base table" | "system versioned")
    }

    pub(super) fn is_stored(&self) -> bool {
        self.is_table() && STORING.contains(&self.engine.as_str())
    }

    pub(super) fn field(&self, name: &str) -> Option<&ListedColumn> {
        let exact = self.fields.iter().find(|it| it.name == name);
        exact.or_else(|| {
            self.fields
                .iter()
                .find(|it| folded(&it.name) == folded(name))
        })
    }

    pub(super) fn is_in_primary_key(&self, field: &ListedColumn) -> bool {
        self.keys
            .get(PRIMARY)
            .is_some_and(|key| key.parts.iter().any(|it| it.column == field.name))
    }

    /// A part of the table as reports call it.
    pub(super) fn object(&self, kind: &str, name: &str) -> String {
        format!("{kind} {name} of table {}", self.name)
    }

    /// Advice that ends with an ALTER TABLE.
    pub(super) fn altering(&self, advice: &str, change: &str) -> String {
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

    /// The change that removes a check.
    pub(super) fn without_check(&self, check: &ListedCheck) -> String {
        // The check keeps its name when the column is renamed.
        let used = || {
            self.fields
                .iter()
                .find(|it| check.condition.contains(&format!("\"{}\"", it.name)))
        };
        match self
            .field(&check.name)
            .or_else(used)
            .filter(|_| check.is_of_column)
        {
            Some(field) => field.modified(&field.declared),
            None => format!("DROP CONSTRAINT {}", backquoted(&check.name)),
        }
    }
}

impl ListedColumn {
    pub(super) fn is_date(&self) -> bool {
        matches!(self.base.as_str(), "date" | "datetime" | "timestamp")
    }

    pub(super) fn is_unsigned(&self) -> bool {
        self.declared
            .trim_end_matches(" zerofill")
            .ends_with(" unsigned")
    }

    pub(super) fn is_numbered(&self) -> bool {
        self.extra.contains("auto_increment")
    }

    pub(super) fn has_on_update(&self) -> bool {
        self.extra.contains("on update")
    }

    /// Whether the column's default depends on the time zone of the session.
    pub(super) fn has_local_time_default(&self) -> bool {
        let Some(ListedDefault::Expression(sql)) = &self.default else {
            return false;
        };
        let sql = sql.to_lowercase();
        self.base != "timestamp" && LOCAL_CLOCKS.iter().any(|it| sql.contains(it))
    }

    pub(super) fn is_bytes(&self) -> bool {
        self.base.ends_with("binary") || self.base.ends_with("blob")
    }

    /// Whether texts may be equal although their code points differ.
    pub(super) fn compares_loosely(&self) -> bool {
        let is_exact = ["nopad_bin", "0900_bin"]
            .iter()
            .any(|it| self.collation.ends_with(it));
        !self.collation.is_empty() && !is_exact && self.base != "json"
    }

    pub(super) fn constant(&self) -> Option<&[u8]> {
        match &self.default {
            Some(ListedDefault::Constant(bytes)) => Some(bytes),
            _ => None,
        }
    }

    pub(super) fn has_zero_default(&self) -> bool {
        self.is_date()
            && self
                .constant()
                .is_some_and(|it| it.starts_with(b"0000-00-00"))
    }

    /// Whether the catalog may show another constant than the default is. It has `?` for what
    /// is not in utf8mb3. MySQL ends bytes at a zero, and shows a timestamp in its creator's zone.
    pub(super) fn has_doubtful_default(&self) -> bool {
        let is_doubtful =
            |it: &[u8]| it.contains(&b'?') || self.is_bytes() || self.base == "timestamp";
        self.constant().is_some_and(is_doubtful) && !self.has_zero_default()
    }

    /// The clause that changes the column to this type, without generation, AUTO_INCREMENT or
    /// check.
    pub(super) fn modified(&self, declared: &str) -> String {
        let text = |text: &str| format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"));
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
            Some(ListedDefault::Constant(it)) if self.base == "bit" => {
                format!(" DEFAULT {}", String::from_utf8_lossy(it))
            }
            Some(ListedDefault::Constant(it)) => {
                format!(" DEFAULT {}", text(&String::from_utf8_lossy(it)))
            }
            Some(ListedDefault::Expression(sql)) => format!(" DEFAULT ({sql})"),
            None => String::new(),
        };
        if !self.comment.is_empty() {
            change += &format!(" COMMENT {}", text(&self.comment));
        }
        change
    }

    /// The advice for a generated column that cannot be imported, and the clause that follows it.
    pub(super) fn without_generation(&self) -> (&'static str, String) {
        if self.extra.contains("virtual") {
            (
                "Drop it, and compute it in a view later.",
                format!("DROP COLUMN {}", backquoted(&self.name)),
            )
        } else {
            ("Make it an ordinary column.", self.modified(&self.declared))
        }
    }
}
