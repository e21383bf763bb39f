//! Type names.

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::function::information_schema;
use pyql_parser::syntax::{Name, TypeName};
use pyql_types::Type;
use pyql_types::interval::IntervalModifier;
use pyql_types::opaque::Opaque;
use pyql_types::packed::{Kind, bits, vector};

use crate::Binder;

/// The maximum length of varchar and char, as in PostgreSQL.
const MAX_CHARACTERS: i64 = 10_485_760;

/// The types of PostgreSQL that are not supported.
const UNBUILT: &[&str] = &[
    "aclitem",
    "box",
    "cid",
    "circle",
    "line",
    "lseg",
    "path",
    "polygon",
    "pg_lsn",
    "pg_node_tree",
    "pg_snapshot",
    "regcollation",
    "regoper",
    "txid_snapshot",
    "xid",
    "xid8",
    "any",
    "anyarray",
    "anyelement",
    "anynonarray",
    "anyenum",
    "anyrange",
    "anymultirange",
    "anycompatible",
    "anycompatiblearray",
    "anycompatiblerange",
    "anycompatiblemultirange",
    "cstring",
    "internal",
    "trigger",
    "event_trigger",
    "language_handler",
    "fdw_handler",
    "index_am_handler",
    "tsm_handler",
    "table_am_handler",
    "pg_ddl_command",
];

impl Binder<'_> {
    /// Returns the type of the values of a named type: for a domain its base.
    pub(crate) fn type_name(&self, name: &TypeName) -> Result<Type> {
        Ok(self.declared_type(name)?.base())
    }

    /// Resolves a type name such as `varchar(10)[]`. A domain is not replaced by its base type.
    pub fn declared_type(&self, name: &TypeName) -> Result<Type> {
        let mut ty = match self.defined_type(&name.path, name.location)? {
            Some(Type::Packed(kind, _)) if kind.is_vector() => Type::Packed(
                kind,
                self.length(name, kind.name(), vector::DIMENSIONS_MAX as i64)?,
            ),
            Some(ty) if ty.is_opaque() => {
                let ty = ty.with_opaque_modifier(name.modifier_text().as_deref());
                if !ty.opaque().is_some_and(Opaque::is_valid) {
                    return Err(self.invalid(name, format!("invalid type modifier in {ty}")));
                }
                ty
            }
            Some(ty) if !name.modifiers.is_empty() => {
                let message = format!("type modifier is not allowed for type \"{ty}\"");
                return Err(self.error(SqlState::SYNTAX_ERROR, name.location, message));
            }
            Some(ty) => ty,
            None => match self.element_type(name) {
                Err(error) if error.state() == SqlState::UNDEFINED_OBJECT => {
                    self.table_type(name)?.ok_or(error)?
                }
                found => found?,
            },
        };
        if !name.words.is_empty() && !ty.is_opaque() {
            let message = "type modifiers must be numbers";
            return Err(self.error(SqlState::SYNTAX_ERROR, name.location, message));
        }
        if name.dimensions > 0 {
            if ty.array_oid() == 0 {
                return self.unsupported(&format!("an array of {ty}"), name.location);
            }
            ty = Type::Array(Box::new(ty));
        }
        Ok(ty)
    }

    /// Finds the row type of a table or view.
    fn table_type(&self, name: &TypeName) -> Result<Option<Type>> {
        let schema = self.binding.schema;
        let location = name.location;
        let path: Vec<_> = name
            .path
            .iter()
            .cloned()
            .map(|text| Name { text, location })
            .collect();
        let found = self
            .locate(&path)?
            .and_then(|(namespace, name)| schema.row_type_named(namespace, name));
        // Definitions would not follow changes of the table.
        if found.is_some() && (self.as_written || self.notes.is_some()) {
            return self.unsupported("the row type of a table in a definition", location);
        }
        Ok(found)
    }

    fn element_type(&self, name: &TypeName) -> Result<Type> {
        let unknown = || {
            if let [.., word] = name.path.as_slice()
                && UNBUILT.contains(&word.trim_start_matches('_'))
            {
                let position = self.position(name.location);
                return Error::unsupported(format!("type {word}")).with_position(position);
            }
            self.error(
                SqlState::UNDEFINED_OBJECT,
                name.location,
                format!("type \"{}\" does not exist", name.path.join(".")),
            )
        };
        let word = match name.path.as_slice() {
            [word] => word.as_str(),
            [schema, word] if schema == "pg_catalog" => word.as_str(),
            path => {
                if !name.modifiers.is_empty() {
                    return Err(unknown());
                }
                let found = information_schema::domain(path);
                return found.map(|domain| domain.0).ok_or_else(unknown);
            }
        };
        if let Some(element) = word.strip_prefix('_')
            && let Some(element) = Type::named(element)
            && element.array_oid() != 0
        {
            return Ok(Type::Array(Box::new(element)));
        }
        let modifiers = name.modifiers.as_slice();
        let ty = match word {
            "varchar" => Type::Varchar(self.length(name, "varchar", MAX_CHARACTERS)?),
            "bpchar" => Type::Char(self.length(name, "char", MAX_CHARACTERS)?),
            "bit" => Type::Packed(Kind::Bit, self.length(name, word, bits::LENGTH_MAX as i64)?),
            "varbit" => Type::Packed(
                Kind::Varbit,
                self.length(name, word, bits::LENGTH_MAX as i64)?,
            ),
            "numeric" => Type::Numeric(self.numeric(name)?),
            "timetz" => Type::Timetz(self.precision(name, "TIME")?),
            "time" => Type::Time(self.precision(name, "TIME")?),
            "timestamp" => Type::Timestamp(self.precision(name, "TIMESTAMP")?),
            "timestamptz" => Type::Timestamptz(self.precision(name, "TIMESTAMP")?),
            "interval" => Type::Interval(self.interval_modifier(name)?),
            word => {
                let ty = Type::named(word).ok_or_else(unknown)?;
                if !modifiers.is_empty() {
                    return Err(self.error(
                        SqlState::SYNTAX_ERROR,
                        name.location,
                        format!("type modifier is not allowed for type \"{word}\""),
                    ));
                }
                ty
            }
        };
        Ok(ty)
    }

    fn invalid(&self, name: &TypeName, message: String) -> pyql_base::error::Error {
        self.error(SqlState::INVALID_PARAMETER_VALUE, name.location, message)
    }

    fn length(&self, name: &TypeName, word: &str, most: i64) -> Result<Option<u32>> {
        let what = match word {
            "vector" | "halfvec" => "dimensions",
            _ => "length",
        };
        match name.modifiers.as_slice() {
            [] => Ok(None),
            [length] if *length < 1 => {
                Err(self.invalid(name, format!("{what} for type {word} must be at least 1")))
            }
            [length] if *length > most => {
                Err(self.invalid(name, format!("{what} for type {word} cannot exceed {most}")))
            }
            [length] => Ok(u32::try_from(*length).ok()),
            _ => Err(self.invalid(name, "invalid type modifier".to_owned())),
        }
    }

    fn numeric(&self, name: &TypeName) -> Result<Option<(u16, i16)>> {
        let (precision, scale) = match name.modifiers.as_slice() {
            [] => return Ok(None),
            [precision] => (*precision, 0),
            [precision, scale] => (*precision, *scale),
            _ => return Err(self.invalid(name, "invalid NUMERIC type modifier".to_owned())),
        };
        if !(1..=1000).contains(&precision) {
            return Err(self.invalid(
                name,
                format!("NUMERIC precision {precision} must be between 1 and 1000"),
            ));
        }
        if !(-1000..=1000).contains(&scale) {
            return Err(self.invalid(
                name,
                format!("NUMERIC scale {scale} must be between -1000 and 1000"),
            ));
        }
        Ok(Some((precision as u16, scale as i16)))
    }

    fn precision(&self, name: &TypeName, word: &str) -> Result<Option<u8>> {
        match name.modifiers.as_slice() {
            [] => Ok(None),
            [digits] if *digits < 0 => Err(self.invalid(
                name,
                format!("{word}({digits}) precision must not be negative"),
            )),
            [digits] => Ok(Some((*digits).min(6) as u8)),
            _ => Err(self.invalid(name, "invalid type modifier".to_owned())),
        }
    }

    pub(crate) fn interval_modifier(&self, name: &TypeName) -> Result<Option<IntervalModifier>> {
        let digits = self.precision(name, "INTERVAL")?;
        let Some(fields) = &name.fields else {
            return Ok(digits.map(IntervalModifier::of_precision));
        };
        let modifier = IntervalModifier::of_fields(fields, digits).ok_or_else(|| {
            let message = format!("syntax error in the fields \"{fields}\" of an interval");
            self.error(SqlState::SYNTAX_ERROR, name.location, message)
        });
        modifier.map(Some)
    }
}
