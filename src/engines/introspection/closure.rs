//! Finds the triggers that connect imported tables with tables that are not imported.
//!
//! pyql's writes fire no trigger in the source, and the write fence refuses the writes of the other
//! tables' triggers. So both ends of a trigger must be imported, or neither. No engine records what a
//! trigger writes to, and the bodies can be in any language, so this module searches their words.

use std::collections::BTreeSet;

use crate::ForeignTrigger;

/// Words that can stand between the verb of a write and its table.
const MODIFIERS: &str = "into from only table or ignore replace abort fail rollback low_priority high_priority delayed quick";

/// Returns a refusal for each trigger that writes across the border of the imported tables.
/// `tables` has the flat name of each table and whether it is imported, and `routines` has the name
/// and the body of each routine.
pub fn crossing_triggers(
    tables: &[(String, bool)],
    triggers: &[ForeignTrigger],
    routines: &[[String; 2]],
) -> Vec<String> {
    let mut refusals = Vec::new();
    for trigger in triggers {
        let Some((_, side)) = named(tables, &trigger.table).first().copied() else {
            continue;
        };
        for written in written_tables(&trigger.body, routines) {
            let meant = named(tables, &written);
            if let Some((other, _)) = meant.first()
                && meant.iter().all(|table| table.1 != *side)
            {
                refusals.push(format!(
                    "trigger {} of table {}: it writes to table {other}, and only one of the two tables is imported. Import both, or drop the trigger.",
                    trigger.name, trigger.table
                ));
            }
        }
    }
    refusals
}

/// The tables that a name can stand for under some search path, the exact match first.
fn named<'a>(tables: &'a [(String, bool)], name: &str) -> Vec<&'a (String, bool)> {
    let is_meant = |flat: &str| {
        [flat, unqualified(flat), &format!("public.{flat}")]
            .iter()
            .any(|spelling| spelling.eq_ignore_ascii_case(name))
    };
    let mut found: Vec<_> = tables.iter().filter(|table| is_meant(&table.0)).collect();
    found.sort_by_key(|table| table.0 != name);
    found
}

fn unqualified(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

/// The names of the tables to which a body writes, also through the routines that it calls.
fn written_tables<'a>(body: &'a str, routines: &'a [[String; 2]]) -> BTreeSet<String> {
    let mut due = vec![body];
    let mut called = BTreeSet::new();
    let mut written = BTreeSet::new();
    while let Some(body) = due.pop() {
        // Whether a backslash escapes a quote depends on the engine and its settings, and only
        // MySQL has `#` comments. A write counts if any of these readings finds it.
        let unescaped = body.replace(r"\\", "").replace(r"\'", "");
        let words = [
            words(body),
            words(&unescaped),
            words(&unescaped.replace('#', "--")),
        ]
        .concat();
        for (at, word) in words.iter().enumerate() {
            let before = at
                .checked_sub(1)
                .map_or("", |position| words[position].as_str());
            let mut rest = words[at + 1..].iter();
            let is_write = ["insert", "update", "delete", "replace", "merge", "truncate"]
                .contains(&word.as_str());
            if is_write && !["for", "key", "do"].contains(&before) {
                written.extend(
                    rest.find(|word| MODIFIERS.split(' ').all(|own| own != word.as_str()))
                        .cloned(),
                );
            } else if (before == "call" || rest.next().is_some_and(|word| word == "("))
                && called.insert(word.clone())
            {
                let meant = routines
                    .iter()
                    .filter(|routine| routine[0].eq_ignore_ascii_case(unqualified(word)));
                due.extend(meant.map(|routine| routine[1].as_str()));
            }
        }
    }
    written
}

/// The dotted names in lower case, and the opening parentheses. Strings only count after EXECUTE.
fn words(mut text: &str) -> Vec<String> {
    fn until<'a>(text: &'a str, end: &str) -> (&'a str, &'a str) {
        text.split_once(end).unwrap_or((text, ""))
    }
    let mut found = Vec::new();
    let mut word = String::new();
    let mut is_dynamic = false;
    while let Some(first) = text.chars().next() {
        text = &text[first.len_utf8()..];
        if first.is_alphanumeric() || matches!(first, '_' | '.') {
            word.push(first.to_ascii_lowercase());
            continue;
        }
        if matches!(first, '"' | '`') {
            let (name, rest) = until(text, &first.to_string());
            word += &name.to_ascii_lowercase();
            text = rest;
            continue;
        }
        is_dynamic |= word == "execute";
        found.extend((!word.is_empty()).then(|| std::mem::take(&mut word)));
        match first {
            '\'' if !is_dynamic => text = until(text, "'").1,
            '-' if text.starts_with('-') => text = until(text, "\n").1,
            '/' if text.starts_with('*') => text = until(text, "*/").1,
            '(' => found.push("(".to_owned()),
            ';' => is_dynamic = false,
            _ => {}
        }
    }
    found.push(word);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_found_but_not_comments_or_messages() {
        let routines = [["note", "DELETE FROM ONLY s.\"Log\"; CALL note"].map(str::to_owned)];
        let body = "-- update a\n RAISE 'cannot delete from b'; SELECT 1 FROM c FOR UPDATE; \
            EXECUTE 'TRUNCATE d'; PERFORM public.note(); INSERT OR REPLACE INTO `e` VALUES (1)";
        assert_eq!(
            written_tables(body, &routines)
                .into_iter()
                .collect::<Vec<_>>(),
            ["d", "e", "s.log"]
        );
    }

    #[test]
    fn stray_quote_does_not_hide_a_write() {
        for start in [r"SET @a = 'can\'t';", r"SET @a = 'C:\';", "# can't\n"] {
            let written = written_tables(&format!("{start} DELETE FROM t"), &[]);
            assert_eq!(written.into_iter().collect::<Vec<_>>(), ["t"], "{start}");
        }
    }
}
