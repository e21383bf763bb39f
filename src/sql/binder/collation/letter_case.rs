//! Limits letters and their case to ASCII under "C" and "POSIX": in `lower`, `upper`, `initcap`,
//! ILIKE and regular expressions.

use pyql_base::error::Result;
use pyql_catalog::collation::Collation;
use pyql_expression::collated::{self, in_ascii};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::{CollationCall, FunctionRef, resolve};
use pyql_plan::point::is_fixed;
use pyql_types::{Type, Value};

use crate::Binder;
use crate::expression::node::boolean;

/// How a function depends on which characters are letters.
enum LetterUse {
    Maps(CollationCall),
    /// ILIKE, with the operator that does the same for texts in lower case.
    Ilike(&'static str),
    /// Its second argument is a regular expression.
    Regex,
}

impl Binder<'_> {
    /// Whether a collation has only the letters of ASCII. The default has those of Unicode,
    /// unless the servers of native mode lack them.
    pub(crate) fn knows_only_ascii(&self, collation: Collation) -> bool {
        if collation == Collation::Default {
            let profile = self.binding.schema.native.profile();
            return self.collations.has_ascii_default
                || profile.is_some_and(|profile| profile.knows_only_ascii())
                    && !self.is_in_definition();
        }
        let definition = self.binding.schema.collation_definition(collation);
        definition
            .is_some_and(|definition| matches!(definition.ctype.as_deref(), Some("C" | "POSIX")))
    }

    /// Rewrites the outermost operation of an expression, if it has such a collation.
    pub(crate) fn limit_to_ascii(&self, value: &mut Expression) -> Result<()> {
        let searchable = is_searchable_ilike(value).then(|| value.clone());
        let (function, mut operands) = match &mut value.kind {
            ExpressionKind::Call {
                function,
                arguments,
            } => (function, arguments.iter_mut().collect::<Vec<_>>()),
            ExpressionKind::AnyArray {
                operand,
                array,
                operator,
                ..
            } => (operator, vec![&mut **operand, &mut **array]),
            _ => return Ok(()),
        };
        let Some(usage) = letter_use(*function) else {
            return Ok(());
        };
        if !operands[0].ty.is_string() {
            return Ok(());
        }
        if !self.knows_only_ascii(
            self.common_derivation(operands.iter().map(|operand| &**operand))?
                .collation,
        ) {
            return Ok(());
        }
        match (usage, &mut operands[..]) {
            (LetterUse::Maps(kind), [text]) => {
                *value = Expression {
                    ty: Type::Text,
                    ..in_ascii(kind, text.clone())
                };
            }
            (LetterUse::Regex, [_, pattern, ..]) if may_name_letters(pattern) => {
                **pattern = in_ascii(CollationCall::AsciiPattern, pattern.clone());
            }
            (LetterUse::Ilike(symbol), [text, pattern]) => {
                *function = resolve::operator(symbol, &[text.ty.clone(), Type::Text])?.function;
                for operand in [text, pattern] {
                    **operand = in_ascii(CollationCall::AsciiLower, operand.clone());
                }
                // The plain ILIKE matches at least the same rows, and a trigram index can find them.
                if let Some(searchable) = searchable {
                    *value = boolean(ExpressionKind::And(vec![searchable, value.clone()]));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn letter_use(function: FunctionRef) -> Option<LetterUse> {
    Some(match (function.operator, function.sql_id.as_str()) {
        (Some("~~*"), _) => LetterUse::Ilike("~~"),
        (Some("!~~*"), _) => LetterUse::Ilike("!~~"),
        (Some("~" | "!~" | "~*" | "!~*"), _) | (_, "substring_text_text") => LetterUse::Regex,
        (_, "lower_text") => LetterUse::Maps(CollationCall::AsciiLower),
        (_, "upper_text") => LetterUse::Maps(CollationCall::AsciiUpper),
        (_, "initcap_text") => LetterUse::Maps(CollationCall::AsciiInitcap),
        _ if function.takes_regex => LetterUse::Regex,
        _ => return None,
    })
}

/// Whether this is an ILIKE of a column with a pattern that is the same for all rows.
fn is_searchable_ilike(value: &Expression) -> bool {
    value
        .as_binary_call()
        .is_some_and(|(function, text, pattern)| {
            let column = match &text.kind {
                ExpressionKind::Cast { operand, .. } => operand,
                _ => text,
            };
            function.operator == Some("~~*")
                && matches!(column.kind, ExpressionKind::Column { .. })
                && is_fixed(pattern)
        })
}

/// Whether a pattern may have a class, a word boundary or a character outside ASCII.
fn may_name_letters(pattern: &Expression) -> bool {
    let pattern = collated::as_clause(pattern).map_or(pattern, |clause| clause.0);
    match &pattern.kind {
        ExpressionKind::Constant(Value::Text(text)) => {
            !text.is_ascii() || text.contains('\\') || text.contains("[:")
        }
        _ => true,
    }
}
