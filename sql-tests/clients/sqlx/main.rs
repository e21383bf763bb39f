//! Compiles only if sqlx infers the types that are written here. `../inference.rs` has the schema.

use sqlx::{Connection, PgConnection, query};

#[derive(Debug, PartialEq, sqlx::Type)]
#[sqlx(type_name = "mood", rename_all = "lowercase")]
enum Mood {
    Calm,
    Wild,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> sqlx::Result<()> {
    let mut connection = PgConnection::connect(env!("DATABASE_URL")).await?;

    let row = query!(
        r#"SELECT p.name, p.mood AS "mood: Mood", t.name AS team
           FROM people p LEFT JOIN teams t ON t.id = p.team WHERE p.id = $1"#,
        2
    )
    .fetch_one(&mut connection)
    .await?;
    let person: (String, Mood, Option<String>) = (row.name, row.mood, row.team);
    assert_eq!(person, ("bob".to_owned(), Mood::Wild, None));

    let rows = query!("SELECT p.id, t.id AS team FROM people p FULL JOIN teams t ON t.id = p.team")
        .fetch_all(&mut connection)
        .await?;
    let mut pairs: Vec<(Option<i32>, Option<i32>)> =
        rows.iter().map(|row| (row.id, row.team)).collect();
    pairs.sort();
    assert_eq!(pairs, [(Some(1), Some(1)), (Some(2), None)]);

    let row = query!(
        "INSERT INTO teams (id, name) VALUES ($1, $2) RETURNING id, motto",
        3,
        "blue"
    )
    .fetch_one(&mut *connection.begin().await?)
    .await?;
    let team: (i32, Option<String>) = (row.id, row.motto);
    assert_eq!(team, (3, None));

    // sqlx reads the fields of a row type from the catalog.
    let row = query!(r#"SELECT t AS "team!: (i32, String, String)" FROM teams t WHERE false"#);
    assert!(row.fetch_optional(&mut connection).await?.is_none());
    Ok(())
}
