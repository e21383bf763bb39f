//! Encodes the definitions of tables for a [`Fingerprint`]. The hashes are stored in the source, so
//! a change here needs a new version of the encoding.

use pyql_source::fingerprint::Fingerprint;

use crate::existing::listed::{ListedColumn, ListedDefault, ListedTable};

/// The [shape](pyql_source::layout::Layout::shape) of a table with these columns.
pub(super) fn shape(columns: &[ListedColumn]) -> u64 {
    let mut hash = Fingerprint::default();
    for column in columns {
        hash.add([&column.name, &column.declared, &column.collation]);
    }
    hash.finish()
}

/// Adds the definition of a table, without the estimates of its size.
pub(super) fn add_table(hash: &mut Fingerprint, table: &ListedTable) {
    hash.add([&table.kind, &table.engine, &table.comment]);
    hash.add_number(table.fields.len() as u64);
    for column in &table.fields {
        add_column(hash, column);
    }
    hash.add_number(table.keys.len() as u64);
    for (name, key) in &table.keys {
        hash.add([name, &key.method]);
        hash.add_number(key.is_unique.into());
        hash.add_number(key.parts.len() as u64);
        for part in &key.parts {
            hash.add([&part.column]);
            hash.add_number(part.prefix.unwrap_or(0).into());
            hash.add_number(part.descends.into());
        }
    }
    hash.add_number(table.references.len() as u64);
    for (name, key) in &table.references {
        hash.add([name, &key.on_delete, &key.on_update]);
        hash.add_list(&key.columns);
        hash.add_list(key.parent.as_slice());
        hash.add_list(&key.parent_columns);
    }
    hash.add_number(table.checks.len() as u64);
    for check in &table.checks {
        hash.add([&check.name, &check.condition]);
        hash.add_number(check.is_enforced.into());
    }
}

/// The base type, the size and the scale follow from the declared type.
fn add_column(hash: &mut Fingerprint, column: &ListedColumn) {
    hash.add([
        &column.name,
        &column.declared,
        &column.collation,
        &column.extra,
        &column.comment,
    ]);
    hash.add_number(column.is_nullable.into());
    hash.add_number(column.is_linked.into());
    hash.add_list(column.generated.as_slice());
    match &column.default {
        None => hash.add(["none"]),
        Some(ListedDefault::Constant(bytes)) => {
            hash.add([b"constant".as_slice(), bytes.as_slice()])
        }
        Some(ListedDefault::Expression(sql)) => hash.add(["expression", sql.as_str()]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::existing::listed::{ListedCheck, ListedForeignKey, ListedKey, ListedKeyPart};

    #[test]
    fn stored_hashes_are_stable() {
        let column = ListedColumn {
            name: "id".to_owned(),
            base: "int".to_owned(),
            declared: "int(11)".to_owned(),
            is_nullable: true,
            default: Some(ListedDefault::Constant(b"7".to_vec())),
            extra: String::new(),
            generated: None,
            collation: String::new(),
            size: 10,
            scale: 0,
            comment: String::new(),
            is_linked: false,
        };
        let part = ListedKeyPart {
            column: "id".to_owned(),
            prefix: None,
            descends: true,
        };
        let key = ListedKey {
            parts: vec![part],
            ..ListedKey::default()
        };
        let check = ListedCheck {
            name: "c".to_owned(),
            condition: "id > 0".to_owned(),
            is_enforced: true,
        };
        let table = ListedTable {
            engine: "InnoDB".to_owned(),
            fields: vec![column],
            keys: [("k".to_owned(), key)].into(),
            references: [("f".to_owned(), ListedForeignKey::default())].into(),
            checks: vec![check],
            ..ListedTable::default()
        };
        assert_eq!(shape(&table.fields), 0x6420_b915_3b6e_4dd2);
        let mut hash = Fingerprint::default();
        add_table(&mut hash, &table);
        assert_eq!(hash.finish(), 0xb9c8_db8c_37d0_7a9b);
    }
}
