//! Keeps account of the parts of the schema that a mirror lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_catalog::adoption::Share;
use pyql_catalog::collation::Definition;
use pyql_catalog::schema::{Namespace, Schema};
use pyql_db_server::connection::{Result, unless_damaged};
use pyql_source::engine::Queries;
use pyql_source::layout::Syntax;
use pyql_source::mirror::as_tables;
use pyql_source::state;
use pyql_types::id::UserId;
use pyql_types::name::joined;
use serde::{Deserialize, Serialize};

use super::pieces::Pieces;
use crate::ddl::creation::describe;
use crate::ddl::parts::{self, Part};
use crate::ddl::roles::ServerRoles;
use crate::locale;
use crate::source::connection::{SourceConnection, text};

/// The entry of [`Stored`] in pyql's own tables.
const ENTRY: &str = "pending";

/// What a mirror knows of its definitions in a transaction. It has every part that is neither due
/// nor pending.
#[derive(Clone)]
pub(crate) struct Account {
    stored: Stored,
    /// As the transaction has found it.
    original: Stored,
    due: BTreeSet<Part>,
    /// The pending parts that the transaction tries again.
    retried: BTreeMap<Part, Retry>,
    /// The statements that drop schemas and extensions whose objects have not all gone yet.
    pub(super) leftovers: Vec<String>,
    pub(super) server: Server,
    /// Whether the cluster's answers are those of a PostgreSQL server with its own collations.
    pub(super) follows_server: bool,
    /// Whether the mirror ends, so that nothing has to wait any more.
    pub(super) is_released: bool,
    /// The uuid of a source, with the objects that it has adopted.
    source: Option<(uuid::Uuid, Share)>,
    /// Exists while a mirror takes a copy.
    pub(super) pieces: Option<Pieces>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Stored {
    /// Each with its reason.
    pending: BTreeMap<Part, String>,
    /// The schemas and extensions that the database had already. pyql uses them, and leaves them as they are.
    borrowed: BTreeSet<Part>,
    /// The server's names of the roles. They outlive the source, since revocations must go on.
    role_names: BTreeMap<UserId, String>,
    /// The parts that an unfinished copy has dropped, or has not created yet.
    #[serde(default)]
    due: BTreeSet<Part>,
}

/// What the server and its owner permit.
#[derive(Clone)]
pub(super) struct Server {
    pub(super) roles: ServerRoles,
    /// The locale of the database; `None` if a data cluster could not have it.
    pub(super) locale: Option<Definition>,
    /// Whether no trigger or foreign key fires for the writer.
    pub(super) is_silent: bool,
    /// Whether objects of the database's owner may be moved aside.
    pub(super) may_replace: bool,
}

/// When a part that could not be created is tried again.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Retry {
    /// Whenever another part was created, which it may need.
    Soon,
    /// Once, when the transaction has written all its rows.
    AtEnd,
    /// When the part changes, and at the release.
    Never,
}

impl Account {
    pub(super) async fn read(connection: &mut SourceConnection) -> Result<Account> {
        let stored = unless_damaged(state::get::<Stored>(connection, ENTRY).await)?;
        let mut stored = stored.flatten().unwrap_or_default().1;
        let sql = "SELECT current_setting('session_replication_role'), to_regclass('pyql.may_replace') IS NOT NULL";
        let [role, may_replace] = connection.texts(sql).await?.pop().unwrap_or_default();
        let mut roles = ServerRoles::read(connection).await?;
        roles.of_mirror = Some(stored.role_names.clone());
        Ok(Account {
            server: Server {
                roles,
                locale: locale::read(connection).await?,
                is_silent: role == "replica",
                may_replace: may_replace == "t",
            },
            original: stored.clone(),
            due: std::mem::take(&mut stored.due),
            stored,
            pieces: None,
            retried: BTreeMap::new(),
            leftovers: Vec::new(),
            follows_server: false,
            is_released: false,
            source: connection
                .source
                .map(|database| (database, Share::default())),
        })
    }

    /// Takes from the log's schema what its form in the mirror lacks. Returns whether it maps new roles.
    pub(super) fn learn(&mut self, schema: &Schema) -> bool {
        if let Some((database, share)) = &mut self.source
            && let Some(source) = schema.source_in(*database)
        {
            share.clone_from(&source.share);
        }
        // Sources may have different names for a role. The database's own name counts, or else the first.
        let own = self.source.as_ref().and_then(|own| schema.source_in(own.0));
        let sources: Vec<_> = own.into_iter().chain(schema.sources()).collect();
        let mut names = self.stored.role_names.clone();
        for source in sources.into_iter().rev() {
            names.extend(source.carried.role_names.clone());
        }
        let is_new = names != self.stored.role_names;
        if is_new {
            self.server.roles.of_mirror = Some(names.clone());
        }
        // Only a PostgreSQL source brings roles.
        self.follows_server = schema.native.is_on() || !names.is_empty();
        self.stored.role_names = names;
        is_new
    }

    /// The log's schema as the database has it; see [`as_tables`].
    pub(super) fn view(&self, logged: &Arc<Schema>) -> Arc<Schema> {
        let Some((database, share)) = &self.source else {
            return as_tables(logged, None);
        };
        let source = logged.source_in(*database);
        as_tables(logged, Some(source.map_or(share, |own| &own.share)))
    }

    pub(super) fn is_source(&self) -> bool {
        self.source.is_some()
    }

    /// Whether the database is a source whose first tables have not arrived.
    pub(super) fn is_joining(&self) -> bool {
        let arrival = self.source.as_ref().and_then(|own| own.1.arrival.as_ref());
        arrival.is_some_and(|arrival| arrival.is_joining)
    }

    /// Whether the database is a source that has adopted an object.
    pub(super) fn has_adopted(&self, oid: u32) -> bool {
        self.source.as_ref().is_some_and(|own| own.1.has(oid))
    }

    pub(super) fn is_adopted(&self, part: Part, schema: &Schema) -> bool {
        self.is_source() && part.object(schema).is_some_and(|oid| self.has_adopted(oid))
    }

    /// Whether an object gets its definition as it is, without what a mirror adds or holds back.
    pub(super) fn is_final(&self, part: Part, schema: &Schema) -> bool {
        self.is_released || self.is_adopted(part, schema)
    }

    /// Whether the server has a part.
    pub(super) fn has(&self, part: Part) -> bool {
        !self.due.contains(&part) && !self.stored.pending.contains_key(&part)
    }

    /// Whether pyql has created a part that the server has.
    pub(super) fn owns(&self, part: Part) -> bool {
        self.has(part) && !self.is_borrowed(part)
    }

    pub(super) fn is_borrowed(&self, part: Part) -> bool {
        part == Part::Namespace(Namespace::Public.oid()) || self.stored.borrowed.contains(&part)
    }

    pub(super) fn is_due(&self, part: Part) -> bool {
        self.due.contains(&part)
    }

    pub(super) fn pending(&self) -> impl Iterator<Item = (Part, &str)> {
        let all = self.stored.pending.iter();
        all.map(|(part, reason)| (*part, reason.as_str()))
    }

    /// The parts that are due or pending.
    pub(super) fn lacking(&self) -> impl Iterator<Item = Part> {
        self.due.iter().chain(self.stored.pending.keys()).copied()
    }

    pub(super) fn set_created(&mut self, part: Part) {
        self.due.remove(&part);
        self.retried.remove(&part);
        self.stored.pending.remove(&part);
        self.stored.borrowed.remove(&part);
    }

    pub(super) fn set_borrowed(&mut self, part: Part) {
        self.set_created(part);
        self.stored.borrowed.insert(part);
    }

    pub(super) fn set_due(&mut self, part: Part) {
        self.set_created(part);
        self.due.insert(part);
    }

    pub(super) fn set_pending(&mut self, part: Part, reason: String, retry: Retry) {
        self.set_created(part);
        self.stored.pending.insert(part, reason);
        if retry != Retry::Never {
            self.retried.insert(part, retry);
        }
    }

    /// Makes the pending parts due whose time has come.
    pub(super) fn resume(&mut self, time: Retry) {
        let retried = self.retried.iter().filter(|entry| *entry.1 <= time);
        let parts: Vec<_> = retried.map(|entry| *entry.0).collect();
        for part in parts {
            self.set_due(part);
        }
    }

    /// Forgets all parts, since the mirror has dropped them.
    pub(super) fn clear(&mut self) {
        self.due.clear();
        self.retried.clear();
        self.stored.pending.clear();
        self.stored.borrowed.clear();
    }

    /// The due parts that the schema has, in the order of their creation. The others are forgotten.
    pub(super) fn due_parts(&mut self, schema: &Schema) -> Vec<Part> {
        self.due = existing(self.due.iter().copied(), schema);
        let mut due: Vec<_> = self.due.iter().copied().collect();
        parts::sort(&mut due, schema);
        due
    }

    /// Forgets the pending parts that the schema does not have any more.
    pub(super) fn prune(&mut self, schema: &Schema) {
        let stored = &mut self.stored;
        let kept = existing(
            stored.pending.keys().chain(&stored.borrowed).copied(),
            schema,
        );
        stored.pending.retain(|part, _| kept.contains(part));
        stored.borrowed.retain(|part| kept.contains(part));
    }

    /// The statements that store the account in the middle of a copy.
    pub(super) fn storing_with_due(&self, syntax: &Syntax) -> Result<String> {
        let stored = Stored {
            due: self.due.clone(),
            ..self.stored.clone()
        };
        state::put_statements(syntax, ENTRY, 0, &stored)
    }

    /// Writes the account, and the list for operators, in the open transaction.
    pub(super) async fn store(
        mut self: Box<Self>,
        connection: &mut SourceConnection,
        schema: &Schema,
    ) -> Result<()> {
        self.prune(schema);
        if self.stored == self.original && self.stored.pending.is_empty() && self.pieces.is_none() {
            return Ok(());
        }
        let mut rows = Vec::new();
        for (part, reason) in self.pending() {
            let object = describe(part, schema);
            // All text columns of a database may lack their collation, and nobody has to act on that.
            if !self.original.pending.contains_key(&part) && !matches!(part, Part::Collation(..)) {
                tracing::info!(object, reason, "pending in the mirror until its release");
            }
            rows.push(format!(
                "({}, {}, {})",
                rows.len() + 1,
                text(&object),
                text(reason)
            ));
        }
        let mut sql = state::put_statements(connection.syntax(), ENTRY, 0, &self.stored)?;
        let list = connection.syntax().own("pending");
        sql += &format!("; DELETE FROM {list}");
        if !rows.is_empty() {
            sql += &format!("; INSERT INTO {list} VALUES {}", joined(rows.into_iter()));
        }
        connection.run(&sql).await.map(drop)
    }
}

/// The parts among some that a schema has.
fn existing(some: impl Iterator<Item = Part>, schema: &Schema) -> BTreeSet<Part> {
    let mut by_object = BTreeMap::new();
    some.filter(|part| {
        part.object(schema).is_some_and(|oid| {
            let of_object = || BTreeSet::from_iter(parts::of_object(oid, schema));
            by_object
                .entry(oid)
                .or_insert_with(of_object)
                .contains(part)
        })
    })
    .collect()
}
