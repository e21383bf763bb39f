//! The schema `pg_catalog`: PostgreSQL 17's relations.
//!
//! Not included: relations that hold secrets (pg_shadow, pg_user_mapping), and those
//! whose rows would have to be invented. Queries of them fail with 42P01 instead of
//! returning no rows.

mod activity;
mod aggregate;
mod catalog_oid;
mod class;
mod cluster;
mod constraint;
mod dependency;
mod extension;
mod function;
mod listing;
mod operator_class;
mod packed;
mod partition;
mod privileges;
mod routine;
mod session;
mod shared_dependency;
pub(super) mod statistics;
mod support;
mod user_type;
mod view;

use pyql_catalog::schema::Namespace;

use super::description::described;
use super::pg_type;
use super::relation::{Relation, RowsFn};

/// The source of each relation's rows. Relations that are in
/// `columns/pg_catalog.txt` but not in this list are empty, because they
/// describe objects that do not exist here: publications…
const SOURCES: &[(&str, RowsFn)] = &[
    ("pg_aggregate", aggregate::aggregates),
    ("pg_am", support::access_methods),
    ("pg_amop", operator_class::operators),
    ("pg_amproc", operator_class::functions),
    ("pg_attrdef", class::defaults),
    ("pg_attribute", class::attributes),
    ("pg_auth_members", cluster::memberships),
    ("pg_authid", cluster::identities),
    ("pg_available_extension_versions", extension::versions),
    ("pg_available_extensions", extension::available),
    ("pg_cast", support::casts),
    ("pg_class", class::classes),
    ("pg_collation", support::collations),
    ("pg_constraint", constraint::constraints),
    ("pg_conversion", support::conversions),
    ("pg_cursors", session::cursors),
    ("pg_database", cluster::databases),
    ("pg_db_role_setting", cluster::defaults),
    ("pg_default_acl", privileges::default_privileges),
    ("pg_depend", dependency::dependencies),
    ("pg_description", listing::descriptions),
    ("pg_enum", user_type::labels),
    ("pg_extension", extension::extensions),
    ("pg_index", class::indexes),
    ("pg_indexes", listing::indexes),
    ("pg_inherits", partition::inherits),
    ("pg_language", support::languages),
    ("pg_locks", activity::locks),
    ("pg_matviews", view::materialized),
    ("pg_namespace", class::namespaces),
    ("pg_opclass", operator_class::classes),
    ("pg_operator", function::operators),
    ("pg_opfamily", operator_class::families),
    ("pg_partitioned_table", partition::tables),
    ("pg_policies", privileges::listed_policies),
    ("pg_policy", privileges::policies),
    ("pg_prepared_statements", session::prepared_statements),
    ("pg_prepared_xacts", activity::prepared_transactions),
    ("pg_proc", function::functions),
    ("pg_range", packed::ranges),
    ("pg_rewrite", view::rules),
    ("pg_roles", cluster::roles),
    ("pg_sequence", class::sequences),
    ("pg_sequences", listing::sequences),
    ("pg_settings", cluster::settings),
    ("pg_shdepend", shared_dependency::dependencies),
    ("pg_shdescription", listing::shared_descriptions),
    ("pg_stat_activity", activity::sessions),
    ("pg_statistic_ext", statistics::objects),
    ("pg_stat_archiver", statistics::archiver),
    ("pg_stat_bgwriter", statistics::background_writer),
    ("pg_stat_checkpointer", statistics::checkpointer),
    ("pg_stat_database", statistics::databases),
    ("pg_stat_database_conflicts", statistics::conflicts),
    ("pg_stat_gssapi", activity::gssapi),
    ("pg_stat_ssl", activity::ssl),
    ("pg_stat_sys_tables", statistics::system_tables),
    ("pg_stat_all_indexes", listing::user_indexes),
    ("pg_stat_all_tables", statistics::all_tables),
    ("pg_stat_user_indexes", listing::user_indexes),
    ("pg_stat_user_tables", statistics::user_tables),
    ("pg_stat_wal", statistics::log),
    ("pg_statio_all_indexes", listing::user_indexes),
    ("pg_statio_all_sequences", statistics::sequences),
    ("pg_statio_user_indexes", listing::user_indexes),
    ("pg_statio_user_sequences", statistics::sequences),
    ("pg_statio_all_tables", listing::all_tables),
    ("pg_statio_user_tables", listing::user_tables),
    ("pg_tables", listing::tables),
    ("pg_tablespace", support::tablespaces),
    ("pg_timezone_abbrevs", statistics::zone_abbreviations),
    ("pg_timezone_names", statistics::zone_names),
    ("pg_trigger", routine::triggers),
    ("pg_ts_config", packed::configurations),
    ("pg_ts_config_map", packed::mappings),
    ("pg_ts_dict", packed::dictionaries),
    ("pg_ts_parser", packed::parsers),
    ("pg_ts_template", packed::templates),
    ("pg_type", pg_type::types),
    ("pg_user", cluster::users),
    ("pg_views", view::views),
];

pub(crate) fn relations() -> Vec<Relation> {
    let text = include_str!("../columns/pg_catalog.txt");
    described(text, Namespace::PgCatalog, SOURCES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_source_belongs_to_a_relation() {
        let relations = relations();
        for (name, _) in SOURCES {
            let found = relations
                .iter()
                .any(|relation| relation.table.name == *name);
            assert!(found, "{name}");
        }
    }
}
