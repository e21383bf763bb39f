//! Says what pyql will do to the other users of a database: jobs, subscribers and direct clients.
//!
//! What is known to stop working needs consent by name. What only may do so is a note.

use pyql_db_server::connection::Result;
use pyql_introspection::definitions::Report;

use super::connection::{SourceConnection, text};
use super::definitions::Chosen;
use super::publications::OWNERS;
use super::queries::COMMON;

/// The maximum number of names that one sentence lists.
const LISTED_MAX: usize = 20;

/// Whether the user may read pg_cron's jobs, and whether that includes those of other users.
const CRON_ACCESS: &str = "
    SELECT has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT'), NOT row_security_active(c.oid)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = 'cron' AND relname = 'job' AND relkind = 'r'";

/// The other database in which pg_cron may keep its jobs. Any client can take that name, so the
/// database may belong to an attacker.
const CRON_DATABASE: &str = "
    SELECT DISTINCT datname FROM pg_stat_activity WHERE application_name = 'pg_cron scheduler' AND datname <> current_database()";

/// Only a superuser can install the extension, so its table has no code of other roles.
const CRON_EXTENSION: &str = "SELECT 1 FROM pg_catalog.pg_extension WHERE extname = 'pg_cron'";

/// The rules for this database that check more than a password.
const HOST_RULES: &str = "
    SELECT format('line %s (%s)', line_number, auth_method) FROM pg_hba_file_rules
    WHERE database::text[] && ARRAY['all', 'sameuser', 'samerole', current_database()::text] AND type <> 'local'
        AND (auth_method NOT IN ('trust', 'password', 'md5', 'scram-sha-256', 'ident') OR options::text ~ 'clientcert=')
    ORDER BY line_number";

/// The other programs that are connected. Only a privileged user sees their addresses.
const SESSIONS: &str = "
    SELECT DISTINCT concat_ws(' ', usename, 'with ' || nullif(application_name, ''), 'from ' || host(client_addr))
    FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid() AND usename IS NOT NULL
        AND application_name !~ '^pyql' AND coalesce(backend_type, 'client backend') = 'client backend' ORDER BY 1";

const SHARED_STATE: &str = "advisory locks and LISTEN/NOTIFY are not shared with direct clients, and a direct nextval() can return \
    a number that pyql hands out too: programs that coordinate in these ways must all connect through pyql";

const DUMPS: &str = "pg_dump fails for roles that may not read pyql's own tables: unless your backups run as the URL's user or \
    as a superuser, add --exclude-schema='pyql*'";

const SUBSCRIBERS: &str = "get each transaction by itself, with its changes in their order. But TRUNCATE arrives as DELETE, \
    a new primary key as DELETE and INSERT, an UPDATE that changes no value not at all, and a transaction that changes the schema with its net changes. \
    Writes to published tables are slower, since they share no commit";

pub(super) async fn name(
    connection: &mut SourceConnection,
    chosen: Chosen<'_>,
    report: &mut Report,
) -> Result<()> {
    name_jobs(connection, report).await?;
    name_host_rules(connection, report).await?;
    name_partitions(connection, chosen, report).await?;
    let consumers = format!(
        "SELECT 'publication ' || pubname FROM {OWNERS} UNION ALL SELECT 'slot ' || slot_name FROM pg_replication_slots \
         WHERE database = current_database() AND plugin <> 'pgoutput' ORDER BY 1"
    );
    if let Some(names) = listed(&connection.list(&consumers).await?) {
        report.notes.push(format!(
            "once pyql takes over the writes, the subscribers of {names} {SUBSCRIBERS}"
        ));
    }
    let mut writers =
        "other programs can only read the tables once pyql takes over the writes, unless they connect through pyql".to_owned();
    if let Some(names) = listed(&connection.list(SESSIONS).await?) {
        writers += &format!(". These are connected now: {names}");
    }
    report
        .notes
        .extend([writers, SHARED_STATE.to_owned(), DUMPS.to_owned()]);
    Ok(())
}

/// `None` if there are no names.
fn listed(names: &[String]) -> Option<String> {
    let shown = names.get(..LISTED_MAX).unwrap_or(names).join(", ");
    match names.len() {
        0 => None,
        1..=LISTED_MAX => Some(shown),
        _ => Some(shown + ", and more"),
    }
}

async fn name_jobs(connection: &mut SourceConnection, report: &mut Report) -> Result<()> {
    let database = connection.list("SELECT current_database()").await?.concat();
    ask_for_jobs(connection, &database, report).await?;
    for other in connection.list(CRON_DATABASE).await? {
        let mut config = connection.config.clone();
        config.address.database.clone_from(&other);
        // The database's owner must not choose the functions that the first statements call.
        let options = config.address.options.get_or_insert_default();
        options.push_str(" -c search_path=pg_catalog");
        let runtime = connection.runtime.clone();
        let read = async {
            let mut elsewhere = SourceConnection::open(&config, &runtime).await?;
            if elsewhere.list(CRON_EXTENSION).await?.is_empty() {
                return Ok(());
            }
            ask_for_jobs(&mut elsewhere, &database, report).await
        };
        if read.await.is_err() {
            report.notes.push(format!(
                "pg_cron's jobs in database {other} cannot be read. They will fail if they write to this database's tables"
            ));
        }
    }
    Ok(())
}

/// Asks consent for the jobs that run in `database`. Their commands may have secrets, and are not shown.
async fn ask_for_jobs(
    connection: &mut SourceConnection,
    database: &str,
    report: &mut Report,
) -> Result<()> {
    let Some([may_read, sees_all]) = connection.texts(CRON_ACCESS).await?.pop() else {
        return Ok(());
    };
    if may_read != "t" || sees_all != "t" {
        let text = "pg_cron may have jobs that the user cannot see. They will fail if they write to the tables. \
            Look at cron.job as a superuser, and run such jobs through pyql";
        report.ask_consent("job", "unseen", text.to_owned());
    }
    if may_read != "t" {
        return Ok(());
    }
    let sql = format!(
        r"SELECT coalesce(j ->> 'jobname', j ->> 'jobid') FROM cron.job AS job, to_jsonb(job) AS j
        WHERE coalesce(j ->> 'database', current_database()) = {} AND j ->> 'active' IS DISTINCT FROM 'false'
            AND coalesce(j ->> 'command', '') !~* '^\s*(vacuum|analyze|reindex)\M[^;]*;?\s*$' ORDER BY 1",
        text(database)
    );
    connection
        .idle_session()
        .run("SET row_security = on")
        .await?;
    let jobs = connection.list(&sql).await;
    connection
        .idle_session()
        .run("SET row_security = off")
        .await?;
    for job in jobs? {
        let text = format!(
            "pg_cron's job {job} will fail if it writes to the tables, and can stop them all if it alters or drops one. Run it through pyql, with another scheduler"
        );
        report.ask_consent("job", &job, text);
    }
    Ok(())
}

async fn name_host_rules(connection: &mut SourceConnection, report: &mut Report) -> Result<()> {
    let general = "pg_hba.conf does not apply to the clients of pyql, which log in with a password from any host that reaches its port, unless pyql has --hba-file";
    let may_read = "SELECT has_table_privilege('pg_catalog.pg_hba_file_rules', 'SELECT') \
        AND has_function_privilege('pg_catalog.pg_hba_file_rules()', 'EXECUTE')";
    let mut rules = Vec::new();
    if connection.list(may_read).await? == ["t"] {
        rules = connection.list(HOST_RULES).await?;
    }
    match listed(&rules) {
        Some(rules) => {
            let text = format!("{general}. So these rules no longer protect the tables: {rules}");
            report.ask_consent("host-rules", "", text);
        }
        None => report.notes.push(general.to_owned()),
    }
    Ok(())
}

async fn name_partitions(
    connection: &mut SourceConnection,
    chosen: Chosen<'_>,
    report: &mut Report,
) -> Result<()> {
    let sql = format!(
        "{COMMON} SELECT DISTINCT root FROM relations c WHERE relkind = 'p' \
         OR relkind = 'r' AND EXISTS (SELECT FROM pg_inherits WHERE inhparent = c.oid) ORDER BY 1"
    );
    let mut tables = connection.list(&sql).await?;
    tables.retain(|table| chosen.has(table));
    let Some(tables) = listed(&tables) else {
        return Ok(());
    };
    let text = format!(
        "partitions that are created directly, as by pg_partman, refuse inserts through pyql, and one that is dropped directly can stop all tables until you import it again. \
         Stop such maintenance, and create and drop the partitions of these tables through pyql: {tables}"
    );
    let partman = "SELECT 1 FROM pg_class WHERE relname = 'part_config' AND relkind = 'r'";
    if connection.list(partman).await?.is_empty() {
        report.notes.push(text);
    } else {
        report.ask_consent("partitions", "", text);
    }
    Ok(())
}
