//! Reads the properties of a database on which [native mode](pyql_catalog::native) relies.

use pyql_catalog::native::ServerProfile;
use pyql_engine::StorageError;

use super::errors::RowFields;
use super::session::Session;

/// The provider, the locale, `LC_CTYPE`, the collation version with which the indexes were built,
/// and the versions of the C library and ICU. The columns of `pg_database` depend on the version.
const PROFILE: &str = r"
    SELECT CASE d ->> 'datlocprovider' WHEN 'i' THEN 'icu' WHEN 'b' THEN 'builtin' ELSE 'libc' END,
        concat_ws(' ', coalesce(d ->> 'datlocale', d ->> 'daticulocale', d ->> 'datcollate'), d ->> 'daticurules'),
        d ->> 'datctype', d ->> 'datcollversion',
        (SELECT pg_collation_actual_version(min(oid)) FROM pg_collation WHERE collprovider = 'c'
            AND collcollate::text LIKE split_part(d ->> 'datcollate', '.', 1) || '.%' AND collencoding = encoding),
        (SELECT pg_collation_actual_version(min(oid)) FROM pg_collation WHERE collname = 'und-x-icu')";

/// The first version that records the collation version of a database.
const VERSION_WITH_RECORD: i32 = 15;

pub(super) async fn read(session: &mut Session) -> Result<ServerProfile, StorageError> {
    let version = session.version();
    let actual = if version >= VERSION_WITH_RECORD {
        "pg_database_collation_actual_version(listed.oid)"
    } else {
        "NULL::text"
    };
    let sql = format!(
        "{PROFILE}, {actual} FROM pg_database AS listed, to_jsonb(listed) AS d \
         WHERE datname = current_database()"
    );
    let rows = session.fetch(&sql, Vec::new()).await?;
    let row = rows.first();
    let row = row.ok_or_else(|| StorageError::failed("PostgreSQL did not send its locale"))?;
    let optional = |position: usize| row.field::<Option<String>>(position);
    let libc = optional(4)?.unwrap_or_default();
    let icu = optional(5)?.unwrap_or_default();
    let actual = optional(6)?.unwrap_or_else(|| libc.clone());
    Ok(ServerProfile {
        version,
        provider: row.field(0)?,
        locale: normalized(row.field(1)?),
        ctype: normalized(row.field(2)?),
        collation_version: match optional(3)? {
            Some(built) if built != actual => format!("{actual}, with indexes of {built}"),
            _ => actual,
        },
        libraries: format!("libc {libc}, ICU {icu}"),
    })
}

/// Gives the same name to `en_US.UTF-8` and `en_US.utf8`.
fn normalized(locale: &str) -> String {
    match locale.split_once('.') {
        Some((language, encoding)) if encoding.replace('-', "").eq_ignore_ascii_case("utf8") => {
            format!("{language}.utf8")
        }
        _ => locale.to_owned(),
    }
}
