//! Carries what a source has besides its definitions and the rows of its tables.
//!
//! Each item is only applied when it has changed in the source; see
//! [`Carried`]. All steps can be repeated, because changes of the
//! cluster's catalog do not commit together with the import.

mod grants;
mod large_objects;
mod logins;
mod roles;
mod settings;
mod views;

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result as ErrorResult};
use pyql_base::msgpack;
use pyql_catalog::source::Carried;
use pyql_catalog::{Catalog, Cluster, User, UserKind};
use pyql_introspection::access::Target;
use pyql_introspection::definitions::{Definitions, Importance, Report};
use pyql_manager::admin::CatalogAdmin;
use pyql_source::import::catalog_of_roles;
use pyql_types::id::UserId;
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::agent::Agent;
use crate::define;
use crate::failure::{Failure, Result};
use crate::work::{ImportTransaction, MoveContext};

pub(crate) use self::large_objects::stage_large_objects;
pub(crate) use self::logins::follow_logins;
pub use self::roles::role_id;
use self::views::recompute_views;

/// The maximum number of memberships and settings that a source adds to the cluster's catalog, and the
/// size of the settings. No quota applies if an admin has joined the source.
const ENTRIES_MAX: usize = 10_000;
const SETTING_BYTES_MAX: usize = 1 << 20;

fn check_size(definitions: &Definitions) -> Result<()> {
    let roles = definitions.access.iter().flat_map(|access| &access.roles);
    let settings = &definitions.settings;
    let entries = settings.len() + roles.map(|role| role.member_of.len()).sum::<usize>();
    let bytes: usize = settings
        .iter()
        .map(|setting| setting.name.len() + setting.value.len())
        .sum();
    if entries > ENTRIES_MAX || bytes > SETTING_BYTES_MAX {
        return Err(Failure::refused(format!(
            "a source can have {ENTRIES_MAX} role memberships and settings, and {SETTING_BYTES_MAX} bytes of settings: remove some"
        )));
    }
    Ok(())
}

/// Completes an import whose tables have their rows.
pub(crate) async fn complete(
    mut work: ImportTransaction,
    (site, agent): (&MoveContext, &Agent),
    definitions: &Definitions,
    report: &mut Report,
) -> Result<ImportTransaction> {
    check_size(definitions)?;
    let mut carried = work.source.carried.clone();
    note_old_versions(&carried, report);
    let importer = Importer::new(site, carried.admin)?;
    carried.server_version = definitions.server_version;
    let mut roles = roles::RoleIds::new();
    if let Some(access) = &definitions.access {
        let source = work.source.database;
        // The import lacks the roles that only log in, and would take their access away.
        roles = if importer.trusts_source && !carried.passwords.is_empty() {
            importer
                .create_roles(access, source, &mut carried, report)
                .await?
        } else {
            importer.leave_to_others(access, &mut carried).await?;
            importer
                .carry_roles(access, source, &mut carried, report)
                .await?
        };
        importer.note_names(access, &roles, &mut carried);
    }
    work.statements.roles = catalog_of_roles(roles.clone());
    let before = work.schema();
    work = define::create(work, &definitions.after_rows, report).await?;
    if let Some(access) = &definitions.access {
        grants::carry(
            &mut work,
            (definitions, access),
            (&roles, importer.cluster.owner),
            &mut carried,
            report,
        )
        .await?;
    }
    importer
        .carry_settings(definitions, &roles, &mut carried, report)
        .await?;
    let has_copied = views::copy(&mut work, agent, definitions, &mut carried).await?;
    let has_new = work
        .schema()
        .tables
        .keys()
        .any(|id| before.table(*id).is_none());
    let copies_nothing = work
        .source
        .automatic
        .is_some_and(|options| options.copies_nothing);
    if (has_copied || has_new || work.source.hides_all()) && !copies_nothing {
        recompute_views(&mut work, definitions, report).await?;
    }
    if work.source.carried != carried {
        work.source_mut().carried = carried;
    }
    Ok(work)
}

/// Leaves out what would change the objects and settings of a data cluster that serves other tables.
pub(crate) fn keep_new(
    work: &ImportTransaction,
    definitions: &mut Definitions,
    report: &mut Report,
) {
    if let Some(access) = &mut definitions.access {
        access.objects.retain(|object| {
            !matches!(object.target, Target::Future(..))
                && grants::find(work, &object.target).is_none()
        });
    }
    for setting in std::mem::take(&mut definitions.settings) {
        if work.source.carried.settings.is_empty() {
            report.leave_out(
                &setting.object(),
                Importance::Usable,
                "the pyql database keeps its own settings",
                "",
            );
        }
    }
}

/// Like [`complete`], after [`keep_new`]. What earlier imports have carried stays.
pub(crate) async fn complete_more(
    mut work: ImportTransaction,
    both: (&MoveContext, &Agent),
    definitions: &Definitions,
    report: &mut Report,
) -> Result<ImportTransaction> {
    let carried = &mut work.source_mut().carried;
    let earlier = carried.clone();
    (carried.privileges, carried.settings) = Default::default();
    work = complete(work, both, definitions, report).await?;
    let carried = &mut work.source_mut().carried;
    carried.privileges.extend(earlier.privileges);
    carried.views.extend(earlier.views);
    carried.settings = earlier.settings;
    Ok(work)
}

/// Changes the cluster's catalog with no more privileges than the user who has joined the source.
struct Importer<'a> {
    site: &'a MoveContext,
    admin: CatalogAdmin,
    user: Arc<User>,
    owner: Arc<User>,
    cluster: Arc<Cluster>,
    /// Whether the source is the own server of a proxy's operator, whose roles keep their privileges.
    trusts_source: bool,
    /// The owners of the proxy's other databases.
    other_owners: BTreeSet<UserId>,
}

impl Importer<'_> {
    fn new(site: &MoveContext, admin: Option<UserId>) -> ErrorResult<Importer<'_>> {
        let id = site.cluster.definition()?.id;
        let catalog = site.cluster.log.node.catalog();
        let gone = || Error::unavailable("the database or its owner was dropped");
        let cluster = catalog.clusters.get(&id).ok_or_else(gone)?;
        let owner = catalog.users.get(&cluster.owner).ok_or_else(gone)?;
        let admin = admin.and_then(|id| catalog.users.get(&id));
        let user = admin
            .filter(|user| user.kind == UserKind::Admin)
            .unwrap_or(owner);
        let admin = CatalogAdmin::new(&site.group).on_behalf_of(vec![user.id]);
        // The changes depend on the privileges in the catalog that the line above has read.
        if !Arc::ptr_eq(&catalog.users, &site.cluster.log.node.catalog().users) {
            return Err(Error::unavailable("roles have changed during the import"));
        }
        let proxied = &site.group.parts.proxied;
        let others = catalog.clusters.values();
        let others = others.filter(|other| other.id != id && proxied.has(other.id));
        Ok(Importer {
            site,
            admin,
            user: user.clone(),
            owner: owner.clone(),
            cluster: cluster.clone(),
            trusts_source: user.kind == UserKind::Admin && proxied.has(id),
            other_owners: others.map(|other| other.owner).collect(),
        })
    }

    fn catalog(&self) -> Arc<Catalog> {
        self.site.cluster.log.node.catalog()
    }
}

/// Returns why the catalog has refused a change, or fails if another attempt could succeed.
fn refusal(changed: ErrorResult<()>) -> Result<Option<String>> {
    match changed.map_err(Failure::from) {
        Err(failure) if failure.is_lasting() => Ok(Some(failure.reason())),
        other => other.map(|()| None),
    }
}

/// A hash for which a source cannot choose a text that gives a certain value.
fn hash(bytes: impl AsRef<[u8]>) -> u128 {
    let digest = Sha256::digest(bytes);
    digest
        .iter()
        .take(16)
        .fold(0, |all, byte| (all << 8) | u128::from(*byte))
}

/// The highest [`version`]. pyql 0.5.0 has hashed another encoding to 64 bits, so nearly all its versions
/// are higher.
const VERSION_MAX: u64 = (1 << 48) - 1;

/// A number that changes when an item does. It is stored, so it hashes the item as the log encodes it.
fn version(item: &impl Serialize) -> ErrorResult<u64> {
    let encoded = msgpack::encode(item).map_err(|error| Error::internal(error.to_string()))?;
    Ok(hash(encoded) as u64 & VERSION_MAX)
}

/// Whether an item was carried as it is now. A version of 0.5.0 cannot tell. Its item counts as
/// carried, because applying it again could undo a REVOKE that was run in pyql.
fn is_carried(earlier: Option<&u64>, version: u64) -> bool {
    earlier.is_some_and(|earlier| *earlier == version || *earlier > VERSION_MAX)
}

/// Tells the owner if [`is_carried`] has to assume that items are unchanged.
fn note_old_versions(carried: &Carried, report: &mut Report) {
    let settings = carried.settings.iter().map(|setting| &setting.2);
    let mut versions = carried
        .roles
        .values()
        .chain(carried.privileges.values())
        .chain(settings);
    if versions.any(|version| *version > VERSION_MAX) {
        let note = "the roles, grants and settings that pyql 0.5.0 has carried stay as they are: \
            if you have changed them in the source since its last import, repeat that in pyql";
        report.notes.push(note.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use pyql_introspection::access::Setting;

    use super::*;

    #[test]
    fn source_cannot_fill_the_catalog() {
        for (count, bytes, fits) in [
            (100, 100, true),
            (ENTRIES_MAX + 1, 1, false),
            (200, 8000, false),
        ] {
            let setting = Setting {
                role: None,
                name: "a.b".to_owned(),
                value: "x".repeat(bytes),
                is_global: false,
            };
            let definitions = Definitions {
                settings: vec![setting; count],
                ..Definitions::default()
            };
            assert_eq!(check_size(&definitions).is_ok(), fits);
        }
    }

    #[test]
    fn stored_version_is_stable() {
        assert_eq!(
            version(&("UTC", true, None::<i64>)).unwrap(),
            0x7373_c5a1_f172
        );
    }

    #[test]
    fn item_is_applied_if_it_is_new_or_known_to_differ() {
        assert!(is_carried(Some(&7), 7) && is_carried(Some(&0x9e37_79b9_7f4a_7c15), 7));
        assert!(!is_carried(None, 7) && !is_carried(Some(&0), 7) && !is_carried(Some(&8), 7));
    }
}
