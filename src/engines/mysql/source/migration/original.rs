//! Reads the [originals](pyql_catalog::original) of tables, and plans new tables from them.

use std::collections::BTreeMap;

use pyql_catalog::EngineKind;
use pyql_catalog::consent::Finding;
use pyql_catalog::original::{Original, Storage};
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_introspection::tokens::is_letter;
use pyql_source::engine::Translation;
use pyql_source::restore::{Restore, loss};
use pyql_types::id::TableId;

use super::DROPPED_COLUMN;
use super::definition::{Definition, Part, PartKind, Reference, grouped, is_garbled, offset};
use super::parts::NUMBERING_INDEX;
use super::plan::Draft;
use crate::source::connection::SourceConnection;
use crate::source::fence;
use crate::source::statement::tokens;

/// The words with which a forged definition could do more than create an empty table.
const FORBIDDEN: [&str; 5] = ["SELECT", "DIRECTORY", "CONNECTION", "UNION", "LOAD_FILE"];

/// The storage engines that keep their rows in the database's own directory. Others, such as CONNECT,
/// FEDERATED, SPIDER and MERGE, reach files, servers or other tables.
const ENGINES: [&str; 7] = [
    "INNODB", "MYISAM", "ARIA", "MEMORY", "ARCHIVE", "CSV", "ROCKSDB",
];

/// The definition from which a restore creates a table.
pub(super) struct Saved {
    pub(super) definition: Definition,
    /// What follows the list of the columns: the engine, the comment, the partitions and the like.
    pub(super) options: String,
}

/// Reads the tables of a schema that the database has.
pub(crate) async fn read(
    connection: &mut SourceConnection,
    schema: &Schema,
) -> Result<BTreeMap<TableId, Original>> {
    let present = connection.records("SHOW TABLES").await?;
    let present: Vec<_> = present.iter().map(|row| row.string(0)).collect();
    let triggers = fence::triggers_aside(connection).await?;
    let mut originals = BTreeMap::new();
    let tables = schema.tables.values();
    for table in tables.filter(|table| present.contains(&table.name)) {
        let shown = connection
            .session()
            .await?
            .shown("TABLE", &table.name)
            .await?;
        let own = triggers.iter().filter(|own| own.table == table.name);
        let original = Original {
            engine: EngineKind::Mysql,
            statements: shown.iter().map(|row| row.string(1)).collect(),
            lacking_triggers: own.map(|trigger| trigger.name.clone()).collect(),
            storage: Storage::default(),
        };
        originals.insert(table.id, original);
    }
    Ok(originals)
}

/// Names the indexes and checks of the dropped tables that neither pyql nor the backup has.
pub(crate) async fn losses(
    connection: &mut SourceConnection,
    restore: Restore<'_>,
) -> Result<Vec<Finding>> {
    let originals = restore.originals(EngineKind::Mysql).into_iter();
    let saved: Vec<Part> = originals
        .filter_map(|(_, original)| Definition::parse(original.statements.first()?))
        .flat_map(|definition| definition.parts)
        .collect();
    let mut findings = Vec::new();
    for table in restore.dropped() {
        let found = Definition::read(connection.session().await?, &table.name).await?;
        for part in &found.parts {
            if !saved.contains(part) && !is_known(part, table) {
                let kind = match part.kind {
                    PartKind::Check => "check",
                    _ => "index",
                };
                findings.push(loss(table, kind, &part.name, &part.to_string()));
            }
        }
    }
    Ok(findings)
}

/// Whether the data cluster has a part, or needs it for a key. An import may have put the table's name
/// before that of an index.
fn is_known(part: &Part, table: &Table) -> bool {
    let indexes = table.indexes.iter().map(|own| &own.name);
    let checks = table.checks.iter().map(|own| &own.name);
    let keys = table.foreign_keys.iter().map(|own| &own.name);
    let imported = format!("_{}", part.name);
    let mut names = indexes.chain(checks).chain(keys);
    part.kind == PartKind::Primary
        || part.name == NUMBERING_INDEX
        || names.any(|name| *name == part.name || name.ends_with(&imported))
}

impl Saved {
    /// Parses an original. It comes from a backup, which anybody may have written.
    pub(super) fn parse(table: &Table, original: &Original) -> Translation<Saved> {
        let unusable = || format!("the saved definition of table {}", table.name);
        let sql = original.statements.first().ok_or_else(unusable)?;
        let words = grouped(sql);
        let list = words
            .get(3)
            .filter(|list| list.len() > 1 && list.starts_with('('));
        let list = list.ok_or_else(unusable)?;
        if !only_creates_a_table(sql) {
            return Err(format!(
                "{}, which could run other statements, or reach files or other servers,",
                unusable()
            ));
        }
        if is_garbled(sql) {
            return Err(format!(
                "{}, in which the server has printed ? for some characters,",
                unusable()
            ));
        }
        let mut definition = Definition::parse(sql).ok_or_else(unusable)?;
        // The original may have been read before its migration had dropped them.
        definition
            .fields
            .retain(|field| !field.name.starts_with(DROPPED_COLUMN));
        let mut columns = table.visible();
        if !columns.all(|(_, column)| definition.field(&column.name).is_some()) {
            return Err(unusable());
        }
        let options = sql[offset(sql, list) + list.len()..].to_owned();
        Ok(Saved {
            definition,
            options,
        })
    }

    /// The foreign keys, which name their parents as these are named during the migration.
    pub(super) fn references(&self, all: &[Draft<'_>]) -> Vec<Reference> {
        let mut references = self.definition.references.clone();
        for key in &mut references {
            let mut kept = all.iter().filter(|own| !own.is_dropped);
            if let Some(parent) = kept.find(|own| key.parent == [&*own.new.name]) {
                key.parent = vec![parent.before.name.clone()];
            }
        }
        references
    }
}

/// Whether a text is one statement, which fills the table from no query and names no file.
fn only_creates_a_table(sql: &str) -> bool {
    let Some(text) = unquoted(sql).map(|text| text.to_ascii_uppercase()) else {
        return false;
    };
    let words = text.split(|own: char| !own.is_ascii_alphabetic() && own != '_');
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    let is_forbidden = |position: usize| match words[position..] {
        // The bounds of a partition.
        ["VALUES", "LESS" | "IN", ..] => false,
        ["VALUES", ..] => true,
        ["TABLE", ..] => position != 1,
        _ => FORBIDDEN.contains(&words[position]),
    };
    // The new statement is put together from tokens, so each must be complete.
    let is_complete = tokens(sql).iter().all(|own| unquoted(own).is_some());
    is_complete && !(0..words.len()).any(is_forbidden) && has_only_local_engines(&text)
}

/// Whether each ENGINE of a table or a partition is followed by one of [`ENGINES`], as the server
/// prints it. A comment in between could hide the name that the server reads.
fn has_only_local_engines(text: &str) -> bool {
    const KEYWORD: &str = "ENGINE";
    text.match_indices(KEYWORD).all(|(start, _)| {
        let rest = &text[start + KEYWORD.len()..];
        let is_in_word = rest.starts_with(is_letter)
            || text[..start].ends_with(|own: char| own.is_ascii_alphabetic() || own == '_');
        let value = rest.strip_prefix('=').or(rest.strip_prefix(" = "));
        let name = value.and_then(|value| value.split(|own| !is_letter(own)).next());
        is_in_word || name.is_some_and(|name| ENGINES.contains(&name))
    })
}

/// Replaces each string and quoted name by a question mark.
///
/// Returns `None` for a second statement, and for quotes or comments that SHOW CREATE TABLE does
/// not print. Where those end depends on the server's version or on its `sql_mode`.
fn unquoted(sql: &str) -> Option<String> {
    let mut text = String::new();
    let mut quote = None;
    let mut is_escaped = false;
    let mut is_comment = false;
    for (start, character) in sql.char_indices() {
        let rest = &sql[start..];
        let opens = rest.starts_with("/*");
        if (opens || rest.starts_with("*/")) && (quote.is_none() || is_comment) {
            if quote.is_some() || opens == is_comment || rest.starts_with("/*/") {
                return None;
            }
            is_comment = opens;
        }
        match (quote, character) {
            (_, '\0') | (None, ';' | '"' | '#' | '\\') => return None,
            (None, '-') if rest.starts_with("--") => return None,
            (None, '\'' | '`') => {
                quote = Some(character);
                text.push('?');
            }
            (None, _) => text.push(character),
            (Some(_), _) if is_escaped => is_escaped = false,
            (Some('\''), '\\') => is_escaped = true,
            (Some(_), _) => quote = quote.filter(|open| *open != character),
        }
    }
    (quote.is_none() && !is_comment).then_some(text)
}

#[test]
fn forged_definitions_run_no_query_and_no_second_statement() {
    let accepts = |rest: &str| only_creates_a_table(&format!("CREATE TABLE `t` (`a` int) {rest}"));
    let printed = [
        r#"ENGINE=InnoDB TABLE_CHECKSUM=1 COMMENT='it''s; "SELECT" \\ \' /* -- # */'"#,
        "/* mariadb-5.3 */ COMMENT='*/'",
        "/*!50100 PARTITION BY RANGE (`a`) (PARTITION p VALUES LESS THAN (-1) COMMENT = 'a;') */",
        r"PARTITION BY LIST (`a`) (PARTITION `select;\` VALUES IN (1))",
        "ENGINE=Aria PARTITION BY HASH (`a`) (PARTITION engine1 ENGINE = Aria) COMMENT='ENGINE=S3'",
    ];
    for rest in printed {
        assert!(accepts(rest), "{rest}");
    }
    let forged = [
        "; DROP TABLE x",
        "AS TABLE other.secrets",
        "ENGINE=CONNECT TABLE_TYPE=DOS FILE_NAME='/etc/passwd'",
        "ENGINE=InnoDB engine federated",
        "ENGINE ='CONNECT'MEMORY=1",
        "ENGINE = /*!99999 InnoDB */ CONNECT",
        "/*!50000ENGINE=SPIDER */",
        "ENGINE=InnoDB PARTITION BY HASH (`a`) (PARTITION p ENGINE = CONNECT)",
        "ENGINE=MyISAM DATA DIRECTORY='/var/www'",
        "VALUES ROW(1)",
        "/*!50000SELECT 1 */",
        r#"TABLESPACE "a\"; DROP TABLE x; ""#,
        r"COMMENT '\' '; DROP TABLE x; '",
        "/*!99999 ' */; DROP TABLE x; '",
        "/*!99999 '/*' */ '*/; DROP TABLE x; '",
        "/*/ ' */; DROP TABLE x; '",
        "# '\n; DROP TABLE x; '",
    ];
    for rest in forged {
        assert!(!accepts(rest), "{rest}");
    }
}
