//! Finds the locale that has the order and the equality of a collation of the server.

use std::collections::BTreeSet;

use pyql_catalog::schema::Namespace;
use pyql_engine::source::message::Scope;
use pyql_introspection::{Collation, Existing, Table};
use pyql_types::collation::MysqlRules;

use super::listed::ListedTable;

/// The languages as the names of collations had them before MySQL 8, and still have them in MariaDB.
#[rustfmt::skip]
const LANGUAGES: [(&str, &str); 22] = [
    ("croatian", "hr"), ("czech", "cs"), ("danish", "da"), ("esperanto", "eo"), ("estonian", "et"),
    ("german2", "de-u-co-phonebk"), ("hungarian", "hu"), ("icelandic", "is"), ("latvian", "lv"),
    ("lithuanian", "lt"), ("persian", "fa"), ("polish", "pl"), ("romanian", "ro"), ("sinhala", "si"),
    ("slovak", "sk"), ("slovenian", "sl"), ("spanish", "es"), ("spanish2", "es-u-co-trad"),
    ("swedish", "sv"), ("turkish", "tr"), ("unicode", "und"), ("vietnamese", "vi"),
];

/// Gives the columns of a table the collations of their fields.
pub(super) fn carry(listed: &ListedTable, scope: &Scope, table: &mut Table) {
    let known = scope.known.table_named(Namespace::Public, &listed.name);
    for (column, field) in table.columns.iter_mut().zip(&listed.fields) {
        // Another definition would make the leader copy the table again.
        let is_carried = known
            .and_then(|known| known.column_named(&field.name))
            .is_none_or(|(_, column)| column.collation.is_some());
        let is_text = field.base.ends_with("char") || field.base.ends_with("text");
        if is_text && is_carried {
            column.collation = locale(&field.collation).map(|locale| Collation {
                name: field.collation.clone(),
                locale,
            });
        }
        // As citext, a unique column would take İ for i, or I for i, which these do not.
        let has_own_case = |collation: &Collation| {
            collation.name.ends_with("_as_ci") || collation.locale.starts_with("tr-")
        };
        column.ignores_case &= !column.collation.as_ref().is_some_and(has_own_case);
    }
}

/// Names the collations that pyql reproduces with another version of Unicode's data than the server.
pub(super) fn report_differences(found: &mut Existing) {
    let columns = found.tables.iter().flat_map(|table| &table.columns);
    let names = columns.filter_map(|column| Some(column.collation.as_ref()?.name.clone()));
    for name in names.collect::<BTreeSet<_>>() {
        if !has_single_weights(&name) {
            let how = "rare characters can compare differently than in the server";
            found.note(&format!("the collation {name}"), "limited", how);
        }
    }
}

fn has_single_weights(collation: &str) -> bool {
    collation.contains("_general_") || collation.starts_with("latin1_")
}

/// `None` for binary collations, and for those of other character sets than Unicode's, except for the
/// default of latin1.
pub(crate) fn locale(collation: &str) -> Option<String> {
    let is_latin1 = matches!(collation, "latin1_swedish_ci" | "latin1_swedish_nopad_ci");
    let (charset, rest) = collation.split_once('_')?;
    if !is_latin1 && !charset.starts_with("utf") && !["ascii", "ucs2"].contains(&charset) {
        return None;
    }
    let words: Vec<_> = rest.split('_').collect();
    let has = |word| words.contains(&word);
    let rules = MysqlRules {
        is_general: has_single_weights(collation),
        is_latin1,
        is_uca4: !is_latin1 && !["general", "520", "0900", "uca1400"].into_iter().any(has),
        pads: !has("nopad") && !has("0900"),
    };
    let is_option = |word: &&str| {
        [
            "0900", "520", "ai", "as", "ci", "cs", "general", "nopad", "uca1400",
        ]
        .contains(word)
    };
    // MySQL 8 begins with the code of a language, and `cs` there is Czech.
    let version = words.iter().position(|word| *word == "0900");
    let language = match version {
        Some(end) => words[..end].to_vec(),
        None => words
            .iter()
            .copied()
            .filter(|word| !is_option(word))
            .collect(),
    };
    let strength = match (has("as"), rest.ends_with("_cs")) {
        (false, false) => "ks-level1",
        // ICU has no strength that makes the same distinctions.
        (false, true) => return None,
        (true, false) => "ks-level2",
        (true, true) => "ks-level3",
    };
    let language = match language[..] {
        _ if has("bin") => return None,
        [] => "und",
        ["de", "pb"] => "de-u-co-phonebk",
        ["es", "trad"] => "es-u-co-trad",
        [code] if code.len() == 2 => code,
        [name] => LANGUAGES.iter().find(|language| language.0 == name)?.1,
        _ => return None,
    };
    let extension = if language.contains("-u-") { "" } else { "-u" };
    Some(format!(
        "{language}{extension}-{strength}{}",
        rules.subtags()
    ))
}

#[cfg(test)]
mod tests {
    use pyql_types::collation::Locale;

    use super::*;

    #[test]
    fn names_become_locales() {
        for (name, expected) in [
            ("utf8mb3_general_ci", "und-u-ks-level1-x-mysql-general-pad"),
            ("utf8mb4_unicode_520_ci", "und-u-ks-level1-x-mysql-pad"),
            ("utf8mb4_0900_as_ci", "und-u-ks-level2-x-mysql"),
            ("utf8mb4_cs_0900_ai_ci", "cs-u-ks-level1-x-mysql"),
            (
                "utf8mb4_de_pb_0900_as_cs",
                "de-u-co-phonebk-ks-level3-x-mysql",
            ),
            (
                "latin1_swedish_ci",
                "sv-u-ks-level1-x-mysql-general-latin1-pad",
            ),
            ("utf8mb4_swedish_ci", "sv-u-ks-level1-x-mysql-uca4-pad"),
        ] {
            assert_eq!(locale(name).as_deref(), Some(expected));
            assert_eq!(Locale::of_icu(expected).unwrap().tag(), expected);
        }
        for name in [
            "",
            "utf8mb4_bin",
            "utf8mb4_0900_bin",
            "latin1_german2_ci",
            "utf8mb4_roman_ci",
        ] {
            assert_eq!(locale(name), None, "{name}");
        }
    }
}
