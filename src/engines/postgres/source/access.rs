//! Reads the roles, owners and grants of a source. Only an authentication query reads passwords.

use std::collections::BTreeMap;

use pyql_catalog::privilege::{Kind, Privileges};
use pyql_catalog::role::predefined_named;
use pyql_db_server::connection::Result;
use pyql_engine::source::message::Scope;
use pyql_introspection::access::{
    Access, Logins, ObjectAccess, SourceGrant, SourceRole, Target, WITHOUT_AUTH_QUERY,
};
use pyql_introspection::definitions::{Importance, Report};
use pyql_source::engine::Queries;

use super::connection::SourceConnection;
use super::queries::COMMON;
use crate::errors::RowFields;
use crate::values::Parameter;

/// The query for all roles. The second value says whether the database mentions the role, or a role of
/// which it is a member. `with_logins`, it also counts each role that can log in to the database, and
/// its groups.
fn roles_query(with_logins: bool) -> String {
    format!("
    WITH RECURSIVE here AS (SELECT oid FROM pg_database WHERE datname = current_database()),
    logins (id) AS (
        SELECT r.oid FROM pg_roles r, here WHERE {with_logins} AND rolcanlogin AND has_database_privilege(r.oid, here.oid, 'CONNECT')
        UNION SELECT roleid FROM pg_auth_members JOIN logins ON id = member AND roleid >= 16384),
    used (id) AS (
        SELECT refobjid FROM pg_shdepend, here WHERE refclassid = 'pg_authid'::regclass
            AND (dbid = here.oid OR classid = 'pg_database'::regclass AND objid = here.oid)
        UNION SELECT setrole FROM pg_db_role_setting, here WHERE setdatabase = here.oid
        UNION SELECT relowner FROM pg_class WHERE oid >= 16384
        UNION SELECT oid FROM pg_roles WHERE rolname = session_user
        UNION SELECT roleid FROM pg_auth_members WHERE pg_get_userbyid(member) = session_user AND roleid >= 16384
        UNION TABLE logins
        UNION SELECT member FROM pg_auth_members, here WHERE member >= 16384 AND has_database_privilege(member, here.oid, 'CONNECT')
            AND pg_get_userbyid(roleid) IN ('pg_read_all_data', 'pg_write_all_data', 'pg_monitor', 'pg_maintain')
        UNION SELECT member FROM pg_auth_members JOIN used ON id = roleid)
    SELECT rolname, oid IN (TABLE used), rolsuper, pg_has_role(session_user, oid, 'MEMBER'), rolcanlogin, rolinherit, rolconnlimit,
        CASE WHEN rolvaliduntil < '9999-01-01' THEN ((extract(epoch FROM greatest(rolvaliduntil, 'epoch')) - 946684800) * 1000000)::int8 END,
        rolbypassrls, concat_ws(' ', CASE WHEN rolcreatedb THEN 'CREATEDB' END,
            CASE WHEN rolcreaterole THEN 'CREATEROLE' END, CASE WHEN rolreplication AND rolname <> session_user THEN 'REPLICATION' END),
        (SELECT string_agg(word, ' ') FROM unnest(ARRAY['CONNECT', 'CREATE']) AS word WHERE has_database_privilege(oid, current_database(), word))
    FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY rolname <> session_user, rolname")
}

/// The last value is false for the options of version 16, which pyql's memberships do not have.
const MEMBERSHIPS: &str = "
    SELECT rolname, pg_get_userbyid(roleid), bool_or(admin_option),
        coalesce(bool_or((j ->> 'set_option')::bool) AND bool_or((j ->> 'inherit_option')::bool) = rolinherit, true)
    FROM pg_auth_members m JOIN pg_roles r ON r.oid = member, to_jsonb(m) AS j GROUP BY rolname, rolinherit, roleid ORDER BY 1, 2";

/// A row for each grant, or one row for an object without grants. Before version 17, seven
/// privileges are all that a table has.
const GRANTS: &str = ",
    names (id, role) AS (
        SELECT r.oid, CASE rolname WHEN 'pg_database_owner' THEN pg_get_userbyid(datdba) ELSE rolname END
        FROM pg_roles r, pg_database WHERE datname = current_database()),
    others (class, id, space, word, owner, list) AS (
        SELECT tableoid, oid, oid, 'SCHEMA', nspowner, nspacl FROM pg_namespace
        UNION ALL SELECT tableoid, oid, pronamespace, 'ROUTINE', proowner, proacl FROM pg_proc
        UNION ALL SELECT tableoid, oid, typnamespace, 'TYPE', typowner, NULL FROM pg_type
            WHERE typtype IN ('e', 'd', 'r') OR typrelid IN (SELECT oid FROM named WHERE relkind = 'c')
        UNION ALL SELECT tableoid, oid, collnamespace, 'COLLATION', collowner, NULL FROM pg_collation
        UNION ALL SELECT tableoid, oid, oprnamespace, 'OPERATOR', oprowner, NULL FROM pg_operator WHERE oprcode::oid <> 0
        UNION ALL SELECT tableoid, oid, dictnamespace, 'TEXT SEARCH DICTIONARY', dictowner, NULL FROM pg_ts_dict
        UNION ALL SELECT tableoid, oid, cfgnamespace, 'TEXT SEARCH CONFIGURATION', cfgowner, NULL FROM pg_ts_config
        UNION ALL SELECT tableoid, oid, stxnamespace, 'STATISTICS', stxowner, NULL FROM pg_statistic_ext),
    objects (kind, space, name, owner, list, relation) AS (
        SELECT 'relation', nspname::text, relname::text, relowner, relacl, oid FROM named WHERE relkind IN ('r', 'p', 'v', 'm', 'S')
        UNION ALL SELECT 'other', '', word || ' ' || (pg_identify_object(class, id, 0)).identity, owner, list, 0
            FROM others WHERE space IN (SELECT oid FROM spaces) AND (class, id) NOT IN (TABLE members)
        UNION ALL SELECT defaclobjtype::text, nspname, '', defaclrole, defaclacl, 0
            FROM pg_default_acl LEFT JOIN pg_namespace n ON n.oid = defaclnamespace)
    SELECT kind, space, name, o.role, list IS NULL, part, e.role, r.role, words, is_grantable
    FROM objects LEFT JOIN LATERAL (
        SELECT part, grantee, grantor, is_grantable, min(ordinality) AS place, string_agg(privilege_type, ' ')
            || CASE WHEN count(*) = 7 AND current_setting('server_version_num')::int < 170000 THEN ' MAINTAIN' ELSE '' END AS words
        FROM (SELECT NULL, list UNION ALL SELECT attname::text, attacl FROM pg_attribute WHERE attrelid = relation AND NOT attisdropped) AS l (part, items),
            aclexplode(CASE WHEN cardinality(items) > 0 THEN items END) WITH ORDINALITY
        GROUP BY 1, 2, 3, 4) AS g ON true
    JOIN names o ON o.id = owner LEFT JOIN names e ON e.id = grantee LEFT JOIN names r ON r.id = grantor
    WHERE grantee IS NULL OR grantee = 0 OR e.id IS NOT NULL
    ORDER BY 1, 2, 3, 4, part, place";

/// The maximum number of roles that one note lists.
const LISTED_MAX: usize = 50;

/// The maximum number of roles on a server whose unused groups an import lists.
const SERVER_ROLES_MAX: usize = 300;

/// A query for a hash of the roles that the database uses. The roles of other databases may come and go.
pub(super) fn fingerprint() -> String {
    format!(
        "SELECT coalesce(sum(hashtextextended(concat(r, m), 0)::numeric), 0)::text \
         FROM ({}) AS r (name, is_used) LEFT JOIN ({MEMBERSHIPS}) AS m (name) USING (name) WHERE is_used",
        roles_query(false)
    )
}

pub(super) async fn read(
    connection: &mut SourceConnection,
    scope: &Scope,
    report: &mut Report,
) -> Result<Access> {
    let rows = connection.texts(&roles_query(false)).await?;
    // Behind a proxy, a later migration may name any group of the server.
    let takes_groups = scope.lacks_embedded && rows.len() <= SERVER_ROLES_MAX;
    let mut listed = roles(rows, takes_groups, report);
    listed.retain(|role| !role.is_unused || takes_groups && !role.can_login);
    let mut access = with_memberships(connection, listed, report).await?;
    for row in connection.texts(&format!("{COMMON}{GRANTS}")).await? {
        add_grant(row, &mut access, report);
    }
    report.notes.dedup();
    Ok(access)
}

/// Reads all roles of the server, and runs the operator's query for each. As for PgBouncer, the query
/// takes the role's name as `$1`, and returns at most one row: the name and the password's hash.
pub(super) async fn logins(
    connection: &mut SourceConnection,
    query: Option<&str>,
) -> Result<Logins> {
    // Whoever can create functions must not replace those of the catalog queries.
    connection
        .run("BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY; SET LOCAL search_path = pg_catalog")
        .await?;
    let report = &mut Report::default();
    let listed = roles(connection.texts(&roles_query(true)).await?, true, report);
    let access = with_memberships(connection, listed, report).await?;
    let settings = super::settings::of_roles(connection).await?;
    let session = connection.idle_session();
    let names: Vec<_> = access.roles.iter().map(|role| &role.name).collect();
    if let Some(query) = query {
        for name in &names {
            session.queue(query, vec![Parameter::bytes(name.as_bytes().to_vec())]);
        }
    }
    let mut passwords = BTreeMap::new();
    for (name, rows) in names.into_iter().zip(session.send().await?) {
        let found = rows.first().map(|row| row.field::<Option<String>>(1));
        passwords.extend(
            found
                .transpose()?
                .flatten()
                .map(|hash| (name.clone(), hash)),
        );
    }
    connection.run("COMMIT").await?;
    Ok(Logins {
        access,
        settings,
        passwords,
    })
}

async fn with_memberships(
    connection: &mut SourceConnection,
    roles: Vec<SourceRole>,
    report: &mut Report,
) -> Result<Access> {
    let mut access = Access {
        login: connection.list("SELECT session_user").await?.concat(),
        roles,
        objects: Vec::new(),
    };
    for [member, name, option, is_plain] in connection.texts(MEMBERSHIPS).await? {
        let group = access.roles.iter().find(|role| role.name == name);
        let is_superuser = group.map(|role| role.is_superuser);
        let mut roles = access.roles.iter_mut();
        let Some(role) = roles.find(|role| role.name == member && !role.is_superuser) else {
            continue;
        };
        let reason = match is_superuser {
            None if predefined_named(&name).is_none() => {
                "pyql lacks that role, or this database does not use it"
            }
            _ if is_plain != "t" => "pyql has no INHERIT or SET option for a membership",
            Some(false) => {
                role.member_of.insert(name, option == "t");
                continue;
            }
            Some(true) | None => {
                role.privileged_member_of.push(name);
                continue;
            }
        };
        let object = format!("the membership of role {member} in role {name}");
        report.leave_out(&object, Importance::Usable, reason, "");
    }
    Ok(access)
}

fn privileges(words: &str) -> Privileges {
    let known = words.split(' ').filter_map(Privileges::named);
    known.fold(Privileges::NONE, |all, privilege| all | privilege)
}

fn roles(rows: Vec<[String; 11]>, takes_groups: bool, report: &mut Report) -> Vec<SourceRole> {
    let mut roles = Vec::new();
    let mut logins = Vec::new();
    let mut unused = Vec::new();
    for [
        name,
        is_used,
        is_super,
        is_held,
        login,
        inherits,
        limit,
        until,
        bypasses,
        withheld,
        words,
    ] in rows
    {
        match (is_super == "t", is_used == "t") {
            (false, false) if login == "t" || !takes_groups => unused.push(name.clone()),
            (false, true) => {
                // The first role is the agent's, which a proxy makes the owner of the database.
                let is_other = !roles.is_empty();
                logins.extend((login == "t" && is_other).then(|| name.clone()));
                report.notes.extend((!withheld.is_empty()).then(|| {
                    format!("role {name} is limited: an import does not give it {withheld}")
                }));
            }
            (true, true) => report.notes.push(format!(
                "role {name} is altered: it is a superuser, so the owner of the pyql database takes its place"
            )),
            (_, false) => {}
        }
        roles.push(SourceRole {
            name,
            is_superuser: is_super == "t",
            is_held: is_held == "t",
            can_login: login == "t",
            inherits: inherits == "t",
            connection_limit: limit.parse().unwrap_or(-1),
            valid_until: until.parse().ok(),
            on_database: privileges(&words),
            bypasses_row_security: bypasses == "t",
            is_unused: is_super != "t" && is_used != "t",
            ..SourceRole::default()
        });
    }
    note_logins(logins, unused, report);
    roles
}

/// Names the roles that can log in to the source, but not to pyql.
fn note_logins(logins: Vec<String>, unused: Vec<String>, report: &mut Report) {
    let notes = [
        (
            logins.clone(),
            "after the cutover, ALTER ROLE applies only where you run it, so run it both in pyql and in the source for these roles",
        ),
        (
            logins,
            "roles that the import creates cannot log in until ALTER ROLE gives them a password",
        ),
        (
            unused,
            "roles without privileges of their own in this database are left out",
        ),
    ];
    for (names, note) in notes.into_iter().filter(|note| !note.0.is_empty()) {
        let more = if names.len() > LISTED_MAX {
            ", and more"
        } else {
            ""
        };
        let names = names[..names.len().min(LISTED_MAX)].join(", ");
        report
            .notes
            .push(format!("{WITHOUT_AUTH_QUERY}{note}: {names}{more}"));
    }
}

fn add_grant(row: [String; 10], access: &mut Access, report: &mut Report) {
    let [
        kind,
        namespace,
        name,
        owner,
        is_usual,
        column,
        grantee,
        grantor,
        words,
        option,
    ] = row;
    let given = |text: String| Some(text).filter(|text| !text.is_empty());
    let unknown = words.split_whitespace().filter(|word| {
        let lacks_role = grantee.starts_with("pg_") && predefined_named(&grantee).is_none();
        grantee != owner && (Privileges::named(word).is_none() || lacks_role)
    });
    for word in unknown {
        let object = format!("the grant of {word} to role {grantee}");
        report.leave_out(
            &object,
            Importance::Usable,
            "pyql lacks the privilege or the role",
            "",
        );
    }
    let kinds = [Kind::Table, Kind::Sequence, Kind::Routine, Kind::Namespace];
    let future = kinds
        .into_iter()
        .find(|candidate| kind.as_bytes() == [*candidate as u8]);
    let is_carried = || {
        owner == access.login
            || access
                .roles
                .iter()
                .any(|role| role.name == owner && !role.is_superuser)
    };
    let target = match (kind.as_str(), future) {
        ("relation", _) => Target::Relation(namespace, name),
        ("other", _) => Target::Other(name),
        (_, Some(kind)) if is_carried() => Target::Future(given(namespace), kind),
        _ => {
            let object = format!("ALTER DEFAULT PRIVILEGES FOR ROLE {owner}");
            let reason =
                "the role is a superuser, or pyql has no privileges on that kind of object";
            return report.leave_out(&object, Importance::Usable, reason, "");
        }
    };
    let grant = (!words.is_empty()).then(|| SourceGrant {
        column: given(column),
        grantee: given(grantee),
        grantor,
        privileges: privileges(&words),
        is_grantable: option == "t",
    });
    match access.objects.last_mut() {
        Some(last) if last.target == target && last.owner == owner => last.grants.extend(grant),
        _ => access.objects.push(ObjectAccess {
            target,
            owner,
            is_usual: is_usual == "t",
            grants: grant.into_iter().collect(),
        }),
    }
}
