//! Collations: those that every data cluster has, those that users create, and the locale of a data
//! cluster, which the collation `default` stands for.

use std::sync::{Arc, LazyLock};

use pyql_base::error::{Error, Result, SqlState};
use pyql_macros::Msgpack;
use pyql_types::Type;
use pyql_types::collation::{Collator, KEY_VERSION, Locale};
use pyql_types::id::{ColumnId, ObjectId};
use serde::{Deserialize, Serialize};

use super::named::{NamedObject, ObjectKind};
use super::schema::{
    Column, CommentTarget, FIRST_USER_OID, ForeignKey, Index, Namespace, Schema, Table,
};

/// The oid of the first collation that is named after a locale.
const FIRST_OF_LOCALES: u32 = 12_400;

/// The locales for which there are collations. Oids follow this order, so it may only be extended.
const LOCALES: &str = "af_ZA am_ET ar_AE ar_EG ar_SA az_AZ be_BY bg_BG bn_BD bs_BA ca_ES cs_CZ cy_GB \
    da_DK de_AT de_CH de_DE el_GR en_AU en_CA en_GB en_IE en_IN en_NZ en_SG en_US en_ZA es_AR es_CL \
    es_CO es_ES es_MX es_US et_EE eu_ES fa_IR fi_FI fo_FO fr_BE fr_CA fr_CH fr_FR ga_IE gl_ES gu_IN \
    he_IL hi_IN hr_HR hu_HU hy_AM id_ID is_IS it_CH it_IT ja_JP ka_GE kk_KZ km_KH kn_IN ko_KR lt_LT \
    lv_LV mk_MK ml_IN mn_MN mr_IN ms_MY mt_MT my_MM nb_NO ne_NP nl_BE nl_NL nn_NO pa_IN pl_PL pt_BR \
    pt_PT ro_RO ru_RU si_LK sk_SK sl_SI sq_AL sr_RS sv_FI sv_SE sw_KE ta_IN te_IN th_TH tr_TR uk_UA \
    ur_PK uz_UZ vi_VN zh_CN zh_HK zh_TW";

/// The names that `initdb` gives to collations, each with its locale and whether that is of ICU.
static OF_LOCALES: LazyLock<Vec<(String, String, bool)>> = LazyLock::new(|| {
    let of_icu = |locale: &str| (format!("{locale}-x-icu"), locale.to_owned(), true);
    let of_libc = |name: &str, locale: &str| (name.to_owned(), locale.to_owned(), false);
    let mut all = vec![of_icu("und"), of_libc("C.utf8", "C.utf8")];
    for locale in LOCALES.split(' ') {
        let encoded = format!("{locale}.utf8");
        let language = of_icu(&locale[..2]);
        if !all.contains(&language) {
            all.push(language);
        }
        all.push(of_icu(&locale.replace('_', "-")));
        all.extend([of_libc(locale, &encoded), of_libc(&encoded, &encoded)]);
    }
    all
});

/// A reference to a collation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum Collation {
    /// The locale of the data cluster.
    #[default]
    Default,
    /// `"C"`, which compares bytes.
    C,
    /// `"POSIX"`, which behaves like `"C"`.
    Posix,
    /// `ucs_basic`, which compares code points.
    UcsBasic,
    /// The oid of one that is named after a locale, or that a user has created.
    Other(u32),
}

/// What a collation or the locale of a data cluster is. The names are kept as they were written.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Definition {
    /// `LC_COLLATE`, the locale for sorting.
    pub collate: Option<String>,
    /// `LC_CTYPE`, the locale for character classes.
    pub ctype: Option<String>,
    /// Set if the provider is ICU.
    pub icu_locale: Option<String>,
    /// `None` if texts are compared by their bytes.
    pub collator: Option<Collator>,
    /// The [`KEY_VERSION`] at the time of creation, if there is a collator.
    pub version: Option<String>,
    /// Whether `CREATE EXTENSION citext` makes a type in which only the letters of ASCII have a case.
    /// An import sets this in the locale of a data cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_ascii_citext: bool,
}

impl Collation {
    /// The collations that order by bytes in each data cluster of the locale `C`.
    const BASIC: [Collation; 4] = [Self::Default, Self::C, Self::Posix, Self::UcsBasic];

    /// The collations of `pg_catalog`.
    pub fn built_in() -> impl Iterator<Item = Collation> {
        let of_locales = (FIRST_OF_LOCALES..).take(OF_LOCALES.len());
        Self::BASIC.into_iter().chain(of_locales.map(Self::Other))
    }

    /// Finds a collation of `pg_catalog` by its name.
    pub fn built_in_named(name: &str) -> Option<Collation> {
        Self::built_in().find(|collation| collation.built_in_name() == Some(name))
    }

    /// The inverse of [`Collation::oid`]. It does not check that the collation exists.
    pub fn with_oid(oid: u32) -> Collation {
        let basic = Self::BASIC
            .into_iter()
            .find(|collation| collation.oid() == oid);
        basic.unwrap_or(Self::Other(oid))
    }

    /// The oid in `pg_collation`.
    pub fn oid(self) -> u32 {
        match self {
            Self::Default => 100,
            Self::C => 950,
            Self::Posix => 951,
            Self::UcsBasic => 12_342,
            Self::Other(oid) => oid,
        }
    }

    /// Whether it is `default`, `C`, `POSIX` or `ucs_basic`, which every database has.
    pub fn is_basic(self) -> bool {
        !matches!(self, Self::Other(_))
    }

    /// The name in `pg_catalog`; `None` if a user has created the collation.
    pub fn built_in_name(self) -> Option<&'static str> {
        Some(match self {
            Self::Default => "default",
            Self::C => "C",
            Self::Posix => "POSIX",
            Self::UcsBasic => "ucs_basic",
            Self::Other(oid) => &of_locale(oid)?.0,
        })
    }

    /// `None` for the default, and for a collation of a user.
    pub(super) fn built_in_definition(self) -> Option<Definition> {
        let definition = match self {
            Self::Default => return None,
            Self::C | Self::UcsBasic => Definition::of_libc("C", "C"),
            Self::Posix => Definition::of_libc("POSIX", "POSIX"),
            Self::Other(oid) => match of_locale(oid)? {
                (_, locale, true) => Definition::of_icu(locale, true),
                (_, locale, false) => Definition::of_libc(locale, locale),
            },
        };
        definition.ok()
    }
}

fn of_locale(oid: u32) -> Option<&'static (String, String, bool)> {
    OF_LOCALES.get(oid.checked_sub(FIRST_OF_LOCALES)? as usize)
}

impl Definition {
    /// Fails with 22023 if a name is no locale in UTF-8. Its order is that of ICU for the language.
    pub fn of_libc(collate: &str, ctype: &str) -> Result<Definition> {
        let has_own_case = Locale::of_libc(ctype)?.is_some_and(|locale| locale.has_own_case());
        let collator = Locale::of_libc(collate)?.map(|locale| Collator {
            maps_case: has_own_case && locale.has_own_case(),
            locale,
            is_deterministic: true,
        });
        Ok(Definition {
            collate: Some(collate.to_owned()),
            ctype: Some(ctype.to_owned()),
            icu_locale: None,
            version: collator.as_ref().map(|_| KEY_VERSION.to_owned()),
            has_ascii_citext: false,
            collator,
        })
    }

    /// Fails as [`Locale::of_icu`] does.
    pub fn of_icu(locale: &str, is_deterministic: bool) -> Result<Definition> {
        Ok(Definition {
            collate: None,
            ctype: None,
            icu_locale: Some(locale.to_owned()),
            collator: Some(Collator {
                locale: Locale::of_icu(locale)?,
                is_deterministic,
                maps_case: true,
            }),
            version: Some(KEY_VERSION.to_owned()),
            has_ascii_citext: false,
        })
    }

    /// The locale that the options of CREATE DATABASE ask for; `None` if that is `C`.
    pub fn of_database(options: &[(String, String)]) -> Result<Option<Definition>> {
        let option = |name: &str| {
            options
                .iter()
                .find(|option| option.0 == name)
                .map(|option| &*option.1)
        };
        let of_libc = |name| option(name).or(option("locale")).unwrap_or("C");
        let libc = Definition::of_libc(of_libc("lc_collate"), of_libc("lc_ctype"));
        let libc =
            libc.map_err(|error| Error::new(SqlState::WRONG_OBJECT_TYPE, error.message()))?;
        let invalid = |message| Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        match (is_icu(option("locale_provider"))?, option("icu_locale")) {
            (false, Some(_)) => {
                invalid("ICU locale cannot be specified unless locale provider is ICU")
            }
            (false, None) => {
                let names = [&libc.collate, &libc.ctype];
                let is_plain = names
                    .iter()
                    .all(|name| matches!(name.as_deref(), Some("C" | "POSIX")));
                Ok((!is_plain).then_some(libc))
            }
            (true, locale) => match locale.or(option("locale")) {
                None => invalid("ICU locale must be specified"),
                Some(locale) => Ok(Some(Definition {
                    collate: libc.collate,
                    ctype: libc.ctype,
                    ..Definition::of_icu(locale, true)?
                })),
            },
        }
    }

    /// `pg_collation.collprovider`.
    pub fn provider(&self) -> char {
        if self.icu_locale.is_some() { 'i' } else { 'c' }
    }

    /// Whether it has the [rules](pyql_types::collation::MysqlRules) of a collation of MySQL.
    pub fn is_of_mysql(&self) -> bool {
        let collator = self.collator.as_ref();
        collator.is_some_and(|collator| collator.locale.mysql_rules().is_some())
    }

    /// Whether only identical texts compare as equal.
    pub fn is_deterministic(&self) -> bool {
        self.collator
            .as_ref()
            .is_none_or(|collator| collator.is_deterministic)
    }
}

/// Whether a provider is `icu` and not `libc`, which is the default. Fails with 42P17 for others.
pub fn is_icu(provider: Option<&str>) -> Result<bool> {
    match provider.map(str::to_ascii_lowercase).as_deref() {
        None | Some("libc") => Ok(false),
        Some("icu") => Ok(true),
        Some(other) => {
            let message = format!("unrecognized collation provider: {other}");
            Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message))
        }
    }
}

impl Schema {
    /// Whether only the letters of ASCII have a case in `citext`, or would if it were created now.
    pub fn has_ascii_citext(&self) -> bool {
        if let Some(existing) = self
            .types
            .values()
            .find(|user_type| user_type.ty().is_citext())
        {
            return existing.ty().is_ascii_citext();
        }
        self.locale
            .as_ref()
            .is_some_and(|locale| locale.has_ascii_citext)
            || self
                .native
                .profile()
                .is_some_and(|profile| profile.knows_only_ascii())
    }

    /// Whether no object was ever created. The locale is then the one in the directory.
    pub fn is_new(&self) -> bool {
        self.next_object == FIRST_USER_OID && self.locale.is_none()
    }

    /// The built-in collations, followed by the collations of `CREATE COLLATION`.
    pub fn all_collations(&self) -> impl Iterator<Item = Collation> {
        let own = self.objects_of_kind(ObjectKind::Collation);
        Collation::built_in().chain(own.map(|object| Collation::Other(object.id.0)))
    }

    /// Finds a built-in or user-defined collation in one namespace.
    pub fn collation_named(&self, namespace: Namespace, name: &str) -> Option<Collation> {
        if namespace == Namespace::PgCatalog {
            return Collation::built_in_named(name);
        }
        let found = self.find_object(ObjectKind::Collation, &[namespace], name)?;
        Some(Collation::Other(found.id.0))
    }

    /// The object of a user-defined collation; `None` for a built-in collation.
    pub fn user_collation(&self, collation: Collation) -> Option<&Arc<NamedObject>> {
        self.object_with(ObjectKind::Collation, collation.oid().into())
    }

    /// The namespace and the name of a collation, if it exists.
    pub fn collation_path(&self, collation: Collation) -> Option<(Namespace, &str)> {
        match self.user_collation(collation) {
            Some(own) => Some((own.namespace, &own.name)),
            None => Some((Namespace::PgCatalog, collation.built_in_name()?)),
        }
    }

    /// `None` for the default, and if the collation does not exist.
    pub fn collation_definition(&self, collation: Collation) -> Option<Definition> {
        match self.user_collation(collation) {
            Some(own) => own.collation().cloned(),
            None => collation.built_in_definition(),
        }
    }

    /// The collation that a column or its domain was declared with.
    pub fn column_collation(&self, table: &Table, column: ColumnId) -> Option<Collation> {
        let column = table.column(column)?;
        column
            .collation
            .or_else(|| self.type_collation(column.declared()))
    }

    /// The collator of a column, if the column has a collation of MySQL.
    pub fn mysql_collator(&self, table: &Table, column: ColumnId) -> Option<Collator> {
        let definition = self.collation_definition(table.column(column)?.collation?)?;
        definition
            .collator
            .filter(|collator| collator.locale.mysql_rules().is_some())
    }

    /// Whether a column has one of MySQL's collations that ignore case.
    pub fn has_caseless_mysql_collation(&self, column: &Column) -> bool {
        let found = column.collation.and_then(|own| self.user_collation(own));
        found.is_some_and(|own| {
            own.name.ends_with("_ci") && own.collation().is_some_and(Definition::is_of_mysql)
        })
    }

    /// The collation that a domain declares, given the domain or an array of it.
    pub fn type_collation(&self, ty: &Type) -> Option<Collation> {
        self.properties_of(CommentTarget::Type(ObjectId(ty.element().oid())))
            .collation
    }
}

impl Table {
    /// The unique index over exactly these columns that takes some different texts as equal.
    pub fn collated_key(&self, columns: &[ColumnId]) -> Option<&Index> {
        let mut indexes = self.indexes.iter();
        indexes.find(|index| index.is_nondeterministic() && index.is_key_of(columns))
    }

    /// For each column of a foreign key to this table, the collator by which it finds its row. The
    /// list is empty unless the key [is collated](ForeignKey::is_collated).
    pub fn collators_of(&self, key: &ForeignKey) -> Vec<Option<Collator>> {
        let index = match self.collated_key(&key.parent_columns) {
            Some(index) if key.is_collated => index,
            _ => return Vec::new(),
        };
        let indexed = index.plain_columns().unwrap_or_default();
        let collator = |column: &ColumnId| {
            let collator = index.collator(indexed.iter().position(|id| id == column)?)?;
            (!collator.is_deterministic).then(|| collator.clone())
        };
        key.parent_columns.iter().map(collator).collect()
    }
}

impl Index {
    /// Whether the index keeps exactly these columns unique at all times, under their own collations.
    pub fn is_key_of(&self, columns: &[ColumnId]) -> bool {
        let is_same = |own: Vec<ColumnId>| {
            own.len() == columns.len() && columns.iter().all(|column| own.contains(column))
        };
        self.unique
            && self.predicate.is_none()
            && !self.options.deferrable
            && self.options.collations.iter().all(Option::is_none)
            && self.plain_columns().is_some_and(is_same)
    }

    /// Whether a file needs a table of entries to search the index, or to follow its order.
    pub fn needs_entries(&self) -> bool {
        !self.is_plain_tree() || self.is_collated()
    }

    /// How the column at a position is compared, unless by bytes.
    pub fn collator(&self, position: usize) -> Option<&Collator> {
        self.options.collators.get(position)?.as_ref()
    }

    /// Whether the index has the keys of a collation.
    pub fn is_collated(&self) -> bool {
        !self.options.collators.is_empty()
    }

    /// Whether the index takes some different texts as equal.
    pub fn is_nondeterministic(&self) -> bool {
        let mut collators = self.options.collators.iter().flatten();
        collators.any(|collator| !collator.is_deterministic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_collations_keep_their_oids_and_have_definitions() {
        let oid = |name| Collation::built_in_named(name).map(Collation::oid);
        assert_eq!(oid("und-x-icu"), Some(12_400));
        assert_eq!(oid("af_ZA.utf8"), Some(12_405));
        for collation in Collation::built_in().skip(1) {
            assert!(collation.built_in_definition().is_some(), "{collation:?}");
        }
    }
}
