//! Changes the tables that other programs see, after the transaction that decided it.
//!
//! A [`Switch`] is committed together with the new schema and position, and deleted when it is
//! done. In between the replica answers no reads. Each of its statements is atomic, and shows
//! in the comment of a table, so that a switch can be continued from any point:
//!
//! 1. Tables are altered, each by one statement that also sets its comment.
//! 2. All tables get their names by one statement.
//! 3. Tables that are no longer needed are dropped.

use std::collections::{HashMap, HashSet};

use pyql_db_server::connection::Result;
use pyql_engine::ownership::{Inventory, LABEL, ObjectName};
use pyql_types::name::{joined, quote};
use serde::{Deserialize, Serialize};
use tokio::sync::RwLockWriteGuard;

use super::column_types::Literal;
use super::errors::is_among;
use super::index_build::adopting;
use super::layout::Layout;
use super::names::folded;
use super::position::SchemaRow;
use super::session::Session;
use super::{name_conflicts, ownership};

/// The beginning of the names of tables that are not in use yet, or not any more.
pub(super) const SPARE: &str = "_pyql_spare_";

/// The server's errors for dropping a table to which a foreign key refers.
const REFERRED_TO: [u16; 3] = [1217, 1451, 3730];

/// The server's errors for too many columns, and for rows that are too large.
const TOO_WIDE: [u16; 2] = [1117, 1118];

/// The server's errors for a full disk, table or temporary file.
const NO_ROOM: [u16; 3] = [1021, 1114, 1878];

/// The pending DDL steps that make the tables match the stored schema.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Switch {
    pub(super) moves: Vec<Move>,
    /// The tables that are dropped or replaced.
    pub(super) dropped: Vec<String>,
}

/// A table that gets another name or definition.
#[derive(Serialize, Deserialize)]
pub(super) struct Move {
    from: String,
    to: String,
    /// The clauses of ALTER TABLE.
    clauses: Vec<String>,
    /// The comment of the altered table, which no other one has.
    comment: String,
}

impl Move {
    pub(super) fn new(session: &Session, from: &str, to: &str, clauses: Vec<String>) -> Move {
        let comment = if from.starts_with(SPARE) && clauses.is_empty() {
            comment(from)
        } else {
            comment(&spare_name(session))
        };
        Move {
            from: from.to_owned(),
            to: to.to_owned(),
            clauses,
            comment,
        }
    }

    /// Alters the table. The schema change is already committed, so this works around errors that
    /// the trial on an empty copy did not show.
    async fn alter(&self, session: &mut Session) -> Result<()> {
        let statement = |clauses: &[String]| {
            let all = clauses
                .iter()
                .cloned()
                .chain([format!("COMMENT '{}'", self.comment)]);
            format!("ALTER TABLE {} {}", quote(&self.from), joined(all))
        };
        let mut clauses = Vec::new();
        for clause in &self.clauses {
            clauses.push(adopting(session, &self.from, clause).await?);
        }
        match session.run(&statement(&clauses)).await {
            // Dropped columns count towards the limits until the table is rebuilt.
            Err(error) if is_among(&error, &TOO_WIDE) => clauses.push("FORCE".to_owned()),
            Err(error) if is_among(&error, &NO_ROOM) => {
                tracing::error!(%error, table = self.to, "new indexes are left out; no answer depends on them");
                clauses.retain(|clause| !clause.starts_with("ADD INDEX"));
            }
            done => return done,
        }
        session.run(&statement(&clauses)).await
    }
}

impl Switch {
    pub(super) fn is_empty(&self) -> bool {
        self.moves.is_empty() && self.dropped.is_empty()
    }

    /// Commits the open transaction together with the record of the switch, and then executes the
    /// switch's DDL.
    pub(super) async fn commit(&self, session: &mut Session) -> Result<()> {
        SchemaRow::Switch.store(session, self).await?;
        let shared = session.config.shared.clone();
        let exclusive = shared.tables.write().await;
        session.run("COMMIT").await?;
        self.run(session, exclusive).await
    }

    /// Carries out what is left of a stored switch, and drops the tables of one that was not
    /// committed.
    pub(super) async fn resume(session: &mut Session) -> Result<()> {
        let shared = session.config.shared.clone();
        match SchemaRow::Switch.load::<Switch>(session).await? {
            Some(switch) => switch.run(session, shared.tables.write().await).await,
            None => drop_spares(session).await,
        }
    }

    /// Carries out a committed switch. No snapshot can be opened while `exclusive` is held.
    async fn run(&self, session: &mut Session, exclusive: RwLockWriteGuard<'_, ()>) -> Result<()> {
        if !self.dropped.is_empty()
            || self
                .moves
                .iter()
                .any(|table_move| !table_move.from.starts_with(SPARE))
        {
            end_snapshots(session).await?;
        }
        let comments = self.comments(session).await?;
        let has = |name: &String, comment: &String| comments.get(name) == Some(comment);
        if !self.renamed().any(|table_move| {
            has(&table_move.to, &table_move.comment) && !has(&table_move.from, &table_move.comment)
        }) {
            let found = self.check_ownership(session).await?;
            for moved in &self.moves {
                if !has(&moved.from, &moved.comment) {
                    moved.alter(session).await?;
                }
            }
            self.rename(session, &comments, &found).await?;
        }
        SchemaRow::Switch.delete(session).await?;
        drop(exclusive);
        drop_spares(session).await
    }

    /// Checks the names again, since a long copy or a crash may lie between the first check and the
    /// switch. After a conflict the switch stays pending, until the owner has renamed their table.
    async fn check_ownership(&self, session: &mut Session) -> Result<Inventory> {
        let altered = self
            .moves
            .iter()
            .filter(|table_move| !table_move.from.starts_with(SPARE));
        let altered: Vec<_> = altered
            .map(|table_move| ObjectName::flat(&table_move.from))
            .collect();
        let needed: Vec<_> = self
            .renamed()
            .map(|table_move| ObjectName::flat(&table_move.to))
            .collect();
        let dropped: Vec<_> = self
            .dropped
            .iter()
            .map(|name| ObjectName::flat(name))
            .collect();
        let found =
            ownership::inventory(session, &[&altered[..], &needed, &dropped].concat()).await?;
        altered
            .iter()
            .try_for_each(|name| found.check_table(name))?;
        found.check_copy(&dropped, &needed)?;
        Ok(found)
    }

    fn renamed(&self) -> impl Iterator<Item = &Move> {
        self.moves
            .iter()
            .filter(|table_move| table_move.from != table_move.to)
    }

    /// The comments of the tables that the switch names, as far as they exist.
    async fn comments(&self, session: &mut Session) -> Result<HashMap<String, String>> {
        let names: Vec<&String> = self
            .moves
            .iter()
            .flat_map(|table_move| [&table_move.from, &table_move.to])
            .chain(&self.dropped)
            .collect();
        // With a list of names, MariaDB would look at all tables.
        for name in &names {
            let sql = format!(
                "SELECT table_comment FROM information_schema.tables \
                               WHERE table_schema = database() AND table_name = {}",
                Literal::text(name)
            );
            session.queue(&sql).await?;
        }
        let found = session.send().await?.into_iter().zip(names);
        Ok(found
            .filter_map(|(rows, name)| Some((name.clone(), rows.first()?.text(0)?.to_owned())))
            .collect())
    }

    /// Gives all tables their names.
    async fn rename(
        &self,
        session: &mut Session,
        existing: &HashMap<String, String>,
        found: &Inventory,
    ) -> Result<()> {
        // A table that is to be dropped first gets a spare name, so that one statement frees and
        // takes all names.
        let mut taken = name_conflicts::tables(session).await?;
        let dropped: Vec<_> = self
            .dropped
            .iter()
            .filter(|name| found.owns(&ObjectName::flat(name)))
            .cloned()
            .collect();
        let mut pairs: Vec<(String, String)> = dropped
            .iter()
            .map(|name| (name.clone(), spare_name(session)))
            .collect();

        // The server may ignore the case of names. Then both spellings have the same comment.
        let identity = |name: &String| existing.get(name).map(|comment| (folded(name), comment));
        let leaving: HashSet<_> = self
            .renamed()
            .map(|table_move| &table_move.from)
            .chain(&dropped)
            .filter_map(identity)
            .collect();

        // Tables may exchange their names, which needs a spare name in between.
        let wanted: HashSet<String> = self
            .renamed()
            .map(|table_move| folded(&table_move.to))
            .collect();
        let mut last = Vec::new();
        for Move { from, to, .. } in self.renamed() {
            if identity(to).is_some_and(|identity| !leaving.contains(&identity)) {
                tracing::info!(name = to, "moved out of the way of a replica's table");
                pairs.push((to.clone(), name_conflicts::kept_name(to, &mut taken)));
            }
            let mut from = from.clone();
            if wanted.contains(&folded(&from)) {
                let between = spare_name(session);
                pairs.push((std::mem::replace(&mut from, between.clone()), between));
            }
            last.push((from, to.clone()));
        }
        pairs.extend(last);
        rename(session, &pairs).await
    }
}

/// Renames tables in this order, all or none.
pub(super) async fn rename(session: &mut Session, pairs: &[(String, String)]) -> Result<()> {
    if pairs.is_empty() {
        return Ok(());
    }
    let pairs = joined(
        pairs
            .iter()
            .map(|(from, to)| format!("{} TO {}", quote(from), quote(to))),
    );
    session.run(&format!("RENAME TABLE {pairs}")).await
}

/// Fails if other programs use one of these tables. Called before a change is committed, since a
/// committed change cannot be refused.
pub(super) async fn expect_unused(session: &mut Session, tables: &[String]) -> Result<()> {
    if tables.is_empty() {
        return Ok(());
    }
    let shared = session.config.shared.clone();
    let _exclusive = shared.tables.write().await;
    end_snapshots(session).await?;
    let tables = joined(tables.iter().map(|name| format!("{} WRITE", quote(name))));
    session
        .run(&format!("LOCK TABLES {tables}; UNLOCK TABLES"))
        .await
}

/// Ends the snapshots of this agent and the queries in them, for which DDL would wait.
pub(super) async fn end_snapshots(session: &mut Session) -> Result<()> {
    let snapshots = session.config.shared.snapshots.lock().clone();
    let abandoned = std::mem::take(&mut *session.config.shared.abandoned.lock());
    for name in snapshots.into_iter().chain(abandoned) {
        session.end(name, None).await?;
    }
    Ok(())
}

/// Creates an empty table under a spare name. It is dropped unless a switch renames it.
pub(super) async fn create_spare(session: &mut Session, layout: Layout) -> Result<Layout> {
    let name = spare_name(session);
    let options = session.table_options();
    let sql = format!(
        "CREATE TABLE {name} ({}) {options} COMMENT '{}'",
        layout.definition(),
        comment(&name)
    );
    session.run(&sql).await?;
    Ok(Layout { name, ..layout })
}

pub(super) fn spare_name(session: &Session) -> String {
    format!("{SPARE}{:016x}", session.runtime.random_u64())
}

fn comment(spare: &str) -> String {
    format!("{LABEL}, version {}", spare.trim_start_matches(SPARE))
}

/// Drops the spare tables. Those to which foreign keys of other programs refer are kept, and
/// those that are being read are left for the next time.
pub(super) async fn drop_spares(session: &mut Session) -> Result<()> {
    let mut taken = name_conflicts::tables(session).await?;
    for name in taken.clone() {
        let Some(number) = name.strip_prefix(SPARE) else {
            continue;
        };
        let dropped = session
            .run(&format!(
                "SET foreign_key_checks = 1; DROP TABLE {}",
                quote(&name)
            ))
            .await;
        session.run("SET foreign_key_checks = 0").await?;
        match dropped {
            Err(error) if is_among(&error, &REFERRED_TO) => {
                let kept = name_conflicts::kept_name(number, &mut taken);
                rename(session, &[(name, kept)]).await?;
            }
            Err(error) => tracing::warn!(%error, name, "a spare table was not dropped"),
            Ok(()) => {}
        }
    }
    Ok(())
}
