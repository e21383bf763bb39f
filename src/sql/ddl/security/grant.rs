//! GRANT and REVOKE on the objects of a data cluster, and ALTER DEFAULT PRIVILEGES.

use std::collections::BTreeSet;

use pyql_base::error::{Error, Result, SqlState, StatementNotice};
use pyql_binder::names::scope::Clause;
use pyql_catalog::actor::denied;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::object_privileges::{DefaultGrants, ObjectPrivileges, PrivilegeChange};
use pyql_catalog::privilege::{self, Grants, Kind, Privileges, Role};
use pyql_catalog::schema::Namespace;
use pyql_expression::function::names;
use pyql_parser::syntax::{Grant, Objects, Path, TypeName};
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId, TableId};

use crate::planner::DdlPlanner;

/// What a statement grants or revokes on an object as a whole, or on one of its columns.
#[derive(Clone, Copy)]
struct GrantItem {
    column: Option<ColumnId>,
    privileges: Privileges,
    /// Whether the privileges were given as ALL, or follow from those on the table.
    is_implied: bool,
}

impl DdlPlanner<'_> {
    pub(crate) fn grant(&mut self, objects: &Objects, grant: &Grant) -> Result<&'static str> {
        let oids = self.granted_objects(objects)?;
        let grantees = self.grantees(grant)?;
        if let (Objects::Types(names, _), true) = (objects, grant.is_revoke) {
            // pyql lets everybody use all types, and does not import the grants on them.
            let is_granted = |oid: &u32| {
                let holders: Vec<_> = self.schema.privileges_of(*oid).holders().collect();
                (grantees.iter()).all(|role| *role != Role::Public && holders.contains(role))
            };
            if oids.len() < names.len() || !oids.iter().all(is_granted) {
                return Err(Error::unsupported("REVOKE on this kind of object"));
            }
        }
        let mut sources = oids.iter().filter_map(|oid| {
            let adopter = self.schema.adopter(*oid)?;
            self.schema.source_in(adopter)
        });
        // MySQL and SQLite have no roles that pyql knows, and neither has an import by 0.5.0.
        if grant.is_revoke && sources.any(|source| source.carried.role_names.is_empty()) {
            let message = "REVOKE does not reach the source; repeat it there for roles that connect to the source directly";
            self.notices.push(StatementNotice::Warning(
                SqlState::WARNING,
                message.to_owned(),
            ));
        }
        for oid in oids {
            let kind = self.schema.privilege_kind(oid).unwrap_or(Kind::Table);
            let owner = self.owner_role(oid);
            let mut privileges = self.schema.privileges_of(oid).clone();
            privileges.map_grants(|grants| grants.replacing(owner, Role::Owner));
            for part in self.parts(oid, kind, grant)? {
                let (grantor, allowed) = self.grantor((oid, kind), &privileges, part, grant)?;
                let grants = match part.column {
                    Some(column) => privileges.columns.entry(column).or_default(),
                    None => privileges.grants.get_or_insert_with(|| kind.usual_grants()),
                };
                apply(grants, grant, (grantor, allowed), &grantees, owner);
            }
            self.revoke_dependent(&mut privileges, grant.cascade)?;
            self.put_privileges(oid, privileges)?;
        }
        Ok(grant.tag())
    }

    /// Removes the grants that have lost their grant option. Without CASCADE, they are an error.
    pub(crate) fn revoke_dependent(
        &self,
        privileges: &mut ObjectPrivileges,
        cascade: bool,
    ) -> Result<()> {
        privileges.map_grants(Grants::clone);
        let before = privileges.clone();
        let none = Grants::default();
        let above = privileges
            .grants
            .as_ref()
            .map(|grants| grants.supported(&none));
        privileges.map_grants(|grants| grants.supported(above.as_ref().unwrap_or(&none)));
        privileges.grants = above;
        if cascade || *privileges == before {
            return Ok(());
        }
        let message = "dependent privileges exist";
        Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .hint("Use CASCADE to revoke them too."))
    }

    fn granted_objects(&self, objects: &Objects) -> Result<Vec<u32>> {
        match objects {
            Objects::Relations(paths) => {
                paths.iter().map(|path| self.granted(path, false)).collect()
            }
            Objects::Sequences(paths) => {
                paths.iter().map(|path| self.granted(path, true)).collect()
            }
            Objects::Routines(all) => all
                .iter()
                .map(|signature| Ok(self.routine(signature)?.id.0))
                .collect(),
            Objects::Schemas(names) => names.iter().map(|name| self.granted_schema(name)).collect(),
            Objects::Types(names, is_domain) => names
                .iter()
                .filter_map(|name| self.granted_type(name, *is_domain).transpose())
                .collect(),
            Objects::AllIn(kind, routines, names) => {
                let schemas = names.iter().map(|name| self.granted_schema(name));
                let schemas = schemas.collect::<Result<Vec<_>>>()?;
                let schema = &self.schema;
                let relations = schema.tables.values().chain(schema.view_headings());
                let sequences = schema
                    .sequences
                    .values()
                    .filter(|sequence| !sequence.hidden);
                let all = (relations.map(|relation| (relation.id.0, relation.namespace)))
                    .chain(sequences.map(|sequence| (sequence.id.0, sequence.namespace)))
                    .chain(
                        schema
                            .routines
                            .values()
                            .filter(|routine| routines.includes(routine))
                            .map(|routine| (routine.id.0, routine.namespace)),
                    );
                let all = all
                    .filter(|object| schemas.contains(&object.1.oid()))
                    .map(|object| object.0);
                Ok(all
                    .filter(|oid| schema.privilege_kind(*oid) == Some(*kind))
                    .collect())
            }
        }
    }

    fn granted(&self, path: &Path, is_sequence: bool) -> Result<u32> {
        let wrong = |message| Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
        match (self.find_sequence(path), self.locate(path)) {
            (Some(sequence), _) => Ok(sequence.id.0),
            (_, Some((namespace, _))) if namespace.is_system() => Err(of_system()),
            (_, Some((_, name))) if is_sequence => wrong(format!("\"{name}\" is not a sequence")),
            (_, Some((_, name))) if self.find_index(path).is_some() => {
                wrong(format!("\"{name}\" is an index"))
            }
            _ => (self.heading(path)?.map(|heading| heading.id.0))
                .ok_or_else(|| self.unknown_relation(path)),
        }
    }

    /// `None` for a built-in type and for the row type of a table, which record no grants.
    fn granted_type(&self, name: &TypeName, is_domain: bool) -> Result<Option<u32>> {
        let ty = self.binder(None, Clause::Default, |binder| binder.declared_type(name))?;
        if matches!(ty, Type::Array(_)) {
            let error = invalid("cannot set privileges of array types".to_owned());
            return Err(error.hint("Set the privileges of the element type instead."));
        }
        if is_domain && !ty.is_domain() {
            let message = format!("\"{}\" is not a domain", name.path.join("."));
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        Ok(self.schema.user_type(&ty).map(|own| own.id().0))
    }

    fn granted_schema(&self, name: &str) -> Result<u32> {
        match self.schema.namespace_named(name) {
            Some(namespace) if namespace.is_system() || namespace == Namespace::Temporary => {
                Err(of_system())
            }
            found => {
                (found.map(|namespace| namespace.oid())).ok_or_else(|| names::unknown_schema(name))
            }
        }
    }

    fn grantees(&self, grant: &Grant) -> Result<Vec<Role>> {
        if let Some(name) = &grant.granted_by
            && Some(self.role(name)?) != self.actor().role()
        {
            let message = "grantor must be current user";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let grantees = self.roles_or_public(&grant.grantees, grant.is_revoke)?;
        if grant.is_option && !grant.is_revoke && grantees.contains(&Role::Public) {
            Err(invalid(
                "grant options can only be granted to roles".to_owned(),
            ))
        } else {
            Ok(grantees)
        }
    }

    pub(crate) fn roles_or_public(&self, names: &[String], is_revoke: bool) -> Result<Vec<Role>> {
        let role = |name: &String| match name.as_str() {
            "public" => Ok(Role::Public),
            name if is_revoke => self.role(name),
            name => self.recipient(name),
        };
        let mut seen = BTreeSet::new();
        let distinct = names.iter().filter(|name| seen.insert(*name));
        distinct.map(role).collect()
    }

    /// Splits a grant into the privileges on the object, followed by those on each column.
    fn parts(&self, oid: u32, kind: Kind, grant: &Grant) -> Result<Vec<GrantItem>> {
        let heading = self.schema.heading(TableId(oid));
        let mut parts = Vec::<GrantItem>::new();
        let mut add = |column, privileges, is_implied| match parts
            .iter_mut()
            .find(|part| part.column == column)
        {
            Some(part) => part.privileges |= privileges,
            None => parts.push(GrantItem {
                column,
                privileges,
                is_implied,
            }),
        };
        for (word, names) in &grant.privileges {
            for name in names {
                let message = "column privileges are only valid for relations";
                let table = heading.ok_or_else(|| invalid(message.to_owned()))?;
                let privileges = named(word, Privileges::OF_COLUMN, "column")?;
                add(
                    Some(self.column(table, name)?.id),
                    privileges,
                    word == "all",
                );
            }
            if !names.is_empty() {
                continue;
            }
            let privileges = named(word, kind.privileges(), kind.word())?;
            add(None, privileges, word == "all");
            let columns = self.schema.privileges_of(oid).columns.keys();
            if grant.is_revoke {
                for column in columns {
                    add(Some(*column), privileges & Privileges::OF_COLUMN, true);
                }
            }
        }
        parts.retain(|part| !part.privileges.is_empty());
        parts.sort_by_key(|part| part.column);
        Ok(parts)
    }

    /// Finds the grantor: the role as which the user can grant most of the privileges. Also
    /// returns these.
    fn grantor(
        &mut self,
        (oid, kind): (u32, Kind),
        privileges: &ObjectPrivileges,
        part: GrantItem,
        grant: &Grant,
    ) -> Result<(Role, Privileges)> {
        let actor = self.actor();
        let schema = &*self.schema;
        if actor.owns(schema, oid) {
            return Ok((Role::Owner, part.privileges));
        }
        let lists = (privileges.grants.iter()).chain(
            part.column
                .and_then(|column| privileges.columns.get(&column)),
        );
        let options = |role: &Role| {
            let own = lists
                .clone()
                .map(|grants| grants.held_by(|grantee| grantee == *role).1);
            (
                *role,
                own.fold(Privileges::NONE, |all, held| all | held) & part.privileges,
            )
        };
        let best = actor.held().iter().rev().map(options);
        let best = best.max_by_key(|candidate| candidate.1.each().count());
        let held = match part.column {
            Some(column) => actor.on_column(schema, TableId(oid), column).0,
            None => actor.privileges(schema, oid, kind).0,
        };
        let (grantor, allowed) = match best {
            Some(best) if !held.is_empty() => best,
            _ => return Err(denied(schema, oid)),
        };
        if allowed.is_empty() || allowed != part.privileges && !part.is_implied {
            let column = part
                .column
                .and_then(|id| schema.heading(TableId(oid))?.column(id));
            let state = if grant.is_revoke {
                SqlState::PRIVILEGE_NOT_REVOKED
            } else {
                SqlState::PRIVILEGE_NOT_GRANTED
            };
            let message = format!(
                "{} privileges {} for {}\"{}\"",
                if allowed.is_empty() { "no" } else { "not all" },
                if grant.is_revoke {
                    "could be revoked"
                } else {
                    "were granted"
                },
                column.map_or(String::new(), |column| format!(
                    "column \"{}\" of relation ",
                    column.name
                )),
                schema.describe(oid).1,
            );
            self.notices.push(StatementNotice::Warning(state, message));
        }
        Ok((grantor, allowed))
    }

    pub(crate) fn alter_defaults(
        &mut self,
        (owners, schemas, kind): (&[String], &[String], Kind),
        grant: &Grant,
    ) -> Result<&'static str> {
        let grantees = self.grantees(grant)?;
        let mut privileges = Privileges::NONE;
        for (word, columns) in &grant.privileges {
            if !columns.is_empty() {
                return Err(invalid(
                    "default privileges cannot be set for columns".to_owned(),
                ));
            }
            privileges |= named(word, kind.privileges(), kind.word())?;
        }
        if kind == Kind::Namespace && !schemas.is_empty() {
            let message = "cannot use IN SCHEMA clause when using GRANT/REVOKE ON SCHEMAS";
            return Err(invalid(message.to_owned()));
        }
        let namespaces = schemas
            .iter()
            .map(|name| self.granted_schema(name).map(Some));
        let mut namespaces = namespaces.collect::<Result<Vec<_>>>()?;
        namespaces.extend(schemas.is_empty().then_some(None));
        let own = ["current_user".to_owned()];
        for name in if owners.is_empty() { &own } else { owners } {
            let roles = &self.actor().roles;
            self.role(name)?;
            let denied = |error: Error| {
                Error::new(
                    error.state(),
                    "permission denied to change default privileges",
                )
            };
            let owner = roles.creator(self.own_role(name).map_err(denied)?);
            for namespace in namespaces.iter().copied() {
                let found = self
                    .defaults(owner, namespace, kind)
                    .map(|entry| (*entry.0, entry.1.clone()));
                let (id, mut defaults) = found.unwrap_or_else(|| {
                    (
                        self.object(),
                        DefaultGrants::initial(owner, namespace, kind),
                    )
                });
                let given = (Role::Owner, privileges);
                apply(
                    &mut defaults.grants,
                    grant,
                    given,
                    &grantees,
                    roles.owning(owner),
                );
                defaults.grants.put_public_first();
                self.put_defaults(id, Some(defaults))?;
            }
        }
        Ok("ALTER DEFAULT PRIVILEGES")
    }

    fn defaults(
        &self,
        owner: Option<Role>,
        namespace: Option<u32>,
        kind: Kind,
    ) -> Option<(&ObjectId, &DefaultGrants)> {
        let mut all = self.schema.default_grants.iter();
        all.find(|(_, defaults)| {
            (defaults.owner, defaults.namespace, defaults.kind) == (owner, namespace, kind)
        })
    }

    /// Stores default privileges, or removes the entry if they equal the built-in defaults.
    pub(crate) fn put_defaults(&mut self, id: ObjectId, new: Option<DefaultGrants>) -> Result<()> {
        let initial = |defaults: &DefaultGrants| {
            DefaultGrants::initial(defaults.owner, defaults.namespace, defaults.kind)
        };
        let new = new.filter(|defaults| !defaults.grants.is_like(&initial(defaults).grants));
        if self.schema.default_grants.get(&id) == new.as_ref() {
            Ok(())
        } else {
            self.change(SchemaChange::Privileges(PrivilegeChange::Defaults(id, new)))
        }
    }

    /// The privileges on a new object. `oid` is given unless it is a namespace.
    pub(crate) fn new_privileges(
        &self,
        owner: Option<Role>,
        oid: Option<u32>,
        kind: Option<Kind>,
    ) -> ObjectPrivileges {
        let kind = if self.schema.default_grants.is_empty() {
            None
        } else {
            kind
        };
        let grants = kind.and_then(|kind| {
            let of = |namespace| {
                self.defaults(owner, namespace, kind)
                    .map(|entry| &entry.1.grants)
            };
            let mut grants = of(None).cloned().unwrap_or_else(|| kind.usual_grants());
            let namespace = oid.and_then(|oid| self.schema.describe(oid).2);
            let added = namespace.and_then(|namespace| of(Some(namespace.oid())));
            added
                .iter()
                .flat_map(|grants| &grants.0)
                .for_each(|grant| grants.add(*grant));
            grants.put_public_first();
            Some(grants).filter(|grants| !grants.is_like(&kind.usual_grants()))
        });
        ObjectPrivileges {
            owner,
            grants,
            ..ObjectPrivileges::default()
        }
    }
}

/// Changes the grants of an object or column for each grantee.
fn apply(
    grants: &mut Grants,
    statement: &Grant,
    (grantor, given): (Role, Privileges),
    grantees: &[Role],
    owner: Role,
) {
    let only_if = |is_meant| if is_meant { given } else { Privileges::NONE };
    for grantee in grantees {
        let grant = privilege::Grant {
            grantee: if *grantee == owner {
                Role::Owner
            } else {
                *grantee
            },
            grantor,
            privileges: only_if(!(statement.is_revoke && statement.is_option)),
            options: only_if(statement.is_option),
        };
        if statement.is_revoke {
            grants.remove(grant)
        } else {
            grants.add(grant)
        }
    }
}

/// The privileges that a keyword means for an object that can have those in `all`.
fn named(word: &str, all: Privileges, object: &str) -> Result<Privileges> {
    match Privileges::named(word) {
        None if word == "all" => Ok(all),
        Some(privilege) if all.contains(privilege) => Ok(privilege),
        Some(_) => Err(invalid(format!(
            "invalid privilege type {} for {object}",
            word.to_uppercase()
        ))),
        None => {
            let message = format!("unrecognized privilege type \"{word}\"");
            Err(Error::new(SqlState::SYNTAX_ERROR, message))
        }
    }
}

fn invalid(message: String) -> Error {
    Error::new(SqlState::INVALID_GRANT_OPERATION, message)
}

fn of_system() -> Error {
    Error::unsupported("changing the privileges on an object of the system")
}
