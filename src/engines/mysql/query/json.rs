//! Translates `->>` with the keys of objects.

use pyql_expression::expression::Expression;
use pyql_expression::function::Function;
use pyql_types::{Type, Value};
use pyql_unparser::{Result, refuse};

use super::exact::Class;
use super::translator::{Term, Translator};

/// The values that the server prints as pyql does: strings, and the simplest others.
const PRINTED_ALIKE: &str = r#"\A("|(null|true|false|0|-?[1-9][0-9]{0,17})\z)"#;

/// The escapes of NUL and of the characters that a key below may have, and `-0`, whose sign MySQL drops.
const MISREAD: &str = r"\x{5c}u00(00|2[dD]|3[0-9]|[4-7])|:\s*-0[^.]";

impl Translator<'_> {
    pub(super) fn json_field(
        &mut self,
        function: &Function,
        arguments: &[Expression],
        _: &Type,
    ) -> Result<Option<Term>> {
        let (Some("->>"), [document, key]) = (function.operator, arguments) else {
            return Ok(None);
        };
        let mut document = document;
        let mut keys = vec![self.word(key)?];
        while let Some((step, outer, key)) = document.as_binary_call()
            && step.operator == Some("->")
        {
            document = outer;
            keys.insert(0, self.word(key)?);
        }
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
        let are_plain = keys
            .iter()
            .all(|key| !key.is_empty() && key.bytes().all(is_plain));
        if !are_plain || !matches!(document.ty, Type::Json | Type::Jsonb) {
            return refuse("operator ->> of this form");
        }
        let document = self.term(document)?;
        let document = Term::new(self.converted(&document.sql), Class::Text);
        // MariaDB compares keys as they are spelled, and takes the first of two equal keys.
        let twice = keys
            .iter()
            .map(|key| format!(r#"|"{key}"\s*:[\s\S]*"{key}"\s*:"#));
        let is_ambiguous =
            self.matches(&document, MISREAD.to_owned() + &twice.collect::<String>())?;
        let path: String = keys.iter().flat_map(|key| [".\"", key, "\""]).collect();
        let path = self.value(Value::text(format!("${path}")), &Type::Text)?;
        let field = format!("JSON_EXTRACT({}, {})", document.sql, path.sql);
        let printed = Term::new(self.converted(&field), Class::Text);
        let is_alike = self.matches(&printed, PRINTED_ALIKE.to_owned())?;
        let unquoted = self.converted(&format!("JSON_UNQUOTE({field})"));
        let sql = self.failing_if(
            &format!("{is_ambiguous} OR {is_alike} IS FALSE"),
            &format!("IF({} = 'null', NULL, {unquoted})", printed.sql),
        );
        Ok(Some(Term::new(sql, Class::Text)))
    }
}
