//! Tests of the translation of views and triggers, and of the comparison with the source.

use pyql_catalog::schema::Action;
use pyql_introspection::definitions::{Cascade, Importance, Report};
use pyql_introspection::outline::Outline;
use pyql_introspection::translate::Dialect;
use pyql_introspection::{Column, Existing, ForeignTrigger, ForeignView, Table};
use pyql_types::Type;

fn shop() -> Existing {
    let columns = [
        ("Id", Type::Int8),
        ("name", Type::Text),
        ("active", Type::Bool),
    ];
    let columns = columns.map(|(name, ty)| Column {
        name: name.to_owned(),
        ty: Some(ty),
        ..Column::default()
    });
    let table = Table {
        name: "Item".to_owned(),
        columns: columns.into(),
        ..Table::default()
    };
    Existing {
        tables: vec![table],
        ..Existing::default()
    }
}

/// The last definition, or why an object is not carried.
fn outcome(found: &Existing, dialect: Dialect) -> String {
    let examined = super::examine(found, dialect, pyql_planner::plan);
    let mut report = examined.definitions.forecast();
    assert_eq!(
        report
            .notes
            .extract_if(.., |note| *note == super::DIFFERENCES)
            .count(),
        1
    );
    let left_out = report.notes.pop().or(report.set_aside.pop());
    left_out.unwrap_or_else(|| examined.definitions.after_rows[0].create.clone())
}

#[test]
fn views_are_translated_or_reported() {
    let cases = [
        (
            Dialect::Mysql,
            "select if(`Item`.`active`,concat(`name`,_utf8mb4'!'),'') from `Item`",
            "CASE WHEN \"Item\".\"active\" THEN (\"Item\".\"name\" || '!')",
        ),
        (
            Dialect::Mysql,
            "select a.Id / 2 from (Item a join Item b) where b.active = 1",
            "round(div(\"a\".\"Id\" * 1e9, 2) * 1e-9, 4)",
        ),
        (
            Dialect::Mysql,
            "select group_concat(name order by Id separator '; ') from Item",
            "string_agg(\"Item\".\"name\", '; ' ORDER BY \"Item\".\"Id\" NULLS FIRST)",
        ),
        (
            Dialect::Sqlite,
            "select id from item where NAME like 'a%' and id is not 3",
            "ILIKE 'a%') AND (NOT (\"Item\".\"Id\" IS NOT DISTINCT FROM 3))",
        ),
        (
            Dialect::Mysql,
            "select soundex(name) from Item",
            "the function soundex may differ",
        ),
        (Dialect::Mysql, "select Id ^ 2 from Item", "^ may differ"),
        (
            Dialect::Sqlite,
            "select max(id, 2) from Item",
            "the function max may differ",
        ),
        (
            Dialect::Sqlite,
            "select name from Item group by active",
            "must appear in the GROUP BY",
        ),
    ];
    for (dialect, query, expected) in cases {
        let view = ForeignView {
            name: "v".to_owned(),
            columns: vec!["c".to_owned()],
            query: query.to_owned(),
            check_option: None,
        };
        let found = outcome(
            &Existing {
                views: vec![view],
                ..shop()
            },
            dialect,
        );
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn simple_triggers_are_translated_and_others_reported() {
    let cases = [
        (
            Dialect::Mysql,
            "BEGIN IF new.id < 0 THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'no'; ELSE SET NEW.name = ucase(NEW.name); END IF; END",
            "ELSE NEW.\"name\" := upper(NEW.\"name\"); END IF;",
        ),
        (
            Dialect::Sqlite,
            "SELECT RAISE(ABORT, 'no') WHERE new.name = ''; UPDATE item SET name = 'x' WHERE id = old.id;",
            "UPDATE public.\"Item\" AS \"Item\" SET",
        ),
        (
            Dialect::Mysql,
            "SET @count = @count + 1",
            "it sets a variable",
        ),
        (
            Dialect::Mysql,
            "CALL audit(NEW.Id)",
            "the statement CALL is not translated",
        ),
        (
            Dialect::Sqlite,
            "DELETE FROM missing WHERE id = old.id;",
            "does not exist",
        ),
    ];
    for (dialect, body, expected) in cases {
        let trigger = ForeignTrigger {
            name: "t".to_owned(),
            table: "Item".to_owned(),
            head: match dialect {
                Dialect::Mysql => "BEFORE UPDATE",
                Dialect::Sqlite => "AFTER UPDATE",
            }
            .to_owned(),
            body: body.to_owned(),
            ..ForeignTrigger::default()
        };
        let found = outcome(
            &Existing {
                triggers: vec![trigger],
                ..shop()
            },
            dialect,
        );
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn version_of_a_cascade_is_stable() {
    let cascade = Cascade {
        child: "größe".to_owned(),
        columns: vec!["a".to_owned(), "b\"".to_owned()],
        parent: "p".to_owned(),
        parent_columns: vec!["c".to_owned(), "d".to_owned()],
        on_delete: Action::SetNull,
        on_update: Action::Restrict,
    };
    assert_eq!(
        super::cascade_version(&cascade),
        r#"Cascade { child: "größe", columns: ["a", "b\""], parent: "p", parent_columns: ["c", "d"], on_delete: SetNull, on_update: Restrict }"#
    );
}

#[test]
fn only_unexplained_differences_from_an_outline_are_refused() {
    let examined = super::examine(&shop(), Dialect::Mysql, pyql_planner::plan);
    let mut report = examined.definitions.forecast();
    assert!(report.refusals.is_empty());
    let outlines = examined.definitions.outlines;
    let refusal = |change: fn(&mut Outline), report: &Report| {
        let mut outlines = outlines.clone();
        change(&mut outlines[0]);
        super::unexplained(&examined.schema, &outlines, report).concat()
    };
    let add_index = |outline: &mut Outline| outline.parts.push("index i".to_owned());
    for (found, expected) in [
        (
            refusal(|outline| outline.columns.swap(0, 1), &report),
            "(Id, name, active) instead of (name, Id, active)",
        ),
        (
            refusal(|outline| outline.columns.truncate(2), &report),
            "instead of (Id, name)",
        ),
        (
            refusal(|outline| outline.columns[1].1 = "box".to_owned(), &report),
            "column name is text instead of box",
        ),
        (
            refusal(|outline| outline.name.push('s'), &report),
            "it is missing",
        ),
        (refusal(add_index, &report), "index i is missing"),
    ] {
        assert!(found.contains(expected), "{found}");
    }
    report.leave_out("index i of table Item", Importance::Usable, "why", "");
    assert_eq!(refusal(add_index, &report), "");
}
