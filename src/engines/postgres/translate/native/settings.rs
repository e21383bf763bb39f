//! The settings of the client that the server needs in native mode, each as `name = value`.

use pyql_expression::function::string::quote_literal;
use pyql_expression::function::vector::{APPROXIMATE_SEARCH, INDEX_SETTINGS};
use pyql_expression::function::{Function, Volatility};
use pyql_types::Type;
use pyql_types::packed::Kind;
use pyql_types::settings::{DateFormat, DateOrder, IntervalStyle, Settings};

use crate::translate::Translator;
use crate::translate::types::{Translated, refuse};

/// The settings of `pg_trgm`, with their defaults.
const THRESHOLDS: [(&str, &str); 3] = [
    ("pg_trgm.similarity_threshold", "0.3"),
    ("pg_trgm.word_similarity_threshold", "0.6"),
    ("pg_trgm.strict_word_similarity_threshold", "0.5"),
];

/// The formats of a client that differ from the [usual formats](crate::settings::usual_formats).
pub(in crate::translate) fn formats(settings: &Settings) -> Vec<String> {
    let mut all = Vec::new();
    if settings.time_zone != "UTC" {
        all.push(format!("timezone = {}", quote_literal(&settings.time_zone)));
    }
    let format = settings.date_style.format;
    let order = settings.date_style.order;
    if (format, order) != (DateFormat::Iso, DateOrder::Mdy) {
        let format = match format {
            DateFormat::Iso => "ISO",
            DateFormat::Sql => "SQL",
            DateFormat::Postgres => "Postgres",
            DateFormat::German => "German",
        };
        let order = match order {
            DateOrder::Mdy => "MDY",
            DateOrder::Dmy => "DMY",
            DateOrder::Ymd => "YMD",
        };
        all.push(format!("datestyle = '{format}, {order}'"));
    }
    let interval_style = match settings.interval_style {
        IntervalStyle::Postgres => None,
        IntervalStyle::PostgresVerbose => Some("postgres_verbose"),
        IntervalStyle::SqlStandard => Some("sql_standard"),
        IntervalStyle::Iso8601 => Some("iso_8601"),
    };
    all.extend(interval_style.map(|style| format!("intervalstyle = {style}")));
    if settings.extra_float_digits <= 0 {
        all.push(format!(
            "extra_float_digits = {}",
            settings.extra_float_digits
        ));
    }
    if !settings.bytea_hex {
        all.push("bytea_output = 'escape'".to_owned());
    }
    all
}

/// Whether any value that the server prints with these settings is read back unchanged.
pub(in crate::translate) fn print_exactly(settings: &Settings) -> bool {
    settings.date_style.format == DateFormat::Iso
        && settings.interval_style != IntervalStyle::SqlStandard
        && settings.extra_float_digits > 0
}

impl Translator<'_> {
    /// Gives the server the client's time zone, which it has anyway in native mode.
    pub(in crate::translate) fn add_time_zone(&mut self) {
        let mut all = formats(self.target.settings);
        all.retain(|own| own.starts_with("timezone") && !self.settings.contains(own));
        self.settings.extend(all);
    }

    /// Whether the server may use pgvector's indexes. If so, adds their settings.
    pub(super) fn allows_approximation(&mut self) -> bool {
        let variables = &self.call.context.variables;
        if variables.get(APPROXIMATE_SEARCH).as_deref() != Some("on") {
            return false;
        }
        for name in INDEX_SETTINGS {
            let setting = variables
                .get(name)
                .map(|value| format!("{name} = {}", quote_literal(&value)));
            let setting = setting.filter(|setting| !self.settings.contains(setting));
            self.settings.extend(setting);
        }
        true
    }

    /// Adds the settings that only this kind of function reads, so that nothing needs to undo them.
    pub(super) fn add_settings_of(
        &mut self,
        function: &Function,
        types: &[&Type],
    ) -> Translated<()> {
        if function.volatility == Volatility::Immutable {
            return Ok(());
        }
        let context = self.call.context;
        let mut needed = Vec::new();
        let is_searched = |ty: &&Type| matches!(ty.kind(), Some(Kind::Tsvector | Kind::Tsquery));
        if function.operator == Some("@@") || types.iter().any(is_searched) {
            if context.settings.own_text_search.is_some() {
                return refuse("a user's text search configuration");
            }
            let name = context.settings.text_search.name();
            needed.push(format!("default_text_search_config = 'pg_catalog.{name}'"));
        }
        if function.extension == Some("pg_trgm") {
            for (name, default) in THRESHOLDS {
                let value = context.variables.get(name);
                needed.push(format!(
                    "{name} = {}",
                    quote_literal(value.as_deref().unwrap_or(default))
                ));
            }
        }
        needed.retain(|setting| !self.settings.contains(setting));
        self.settings.extend(needed);
        Ok(())
    }
}
