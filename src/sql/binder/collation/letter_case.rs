//! Limits letters and their case to ASCII under "C" and "POSIX": in `lower`, `upper`, `initcap`,
//! ILIKE and regular expressions. In native mode, names any other collation of these to the replicas.

use pyql_base::error::Result;
use pyql_catalog::collation::Collation;
use pyql_expression::collated::{self, in_ascii, is_collatable, server_letters};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::{CollationCall, FunctionRef, resolve};
use pyql_expression::query::Query;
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
        let Some((usage, function, mut operands)) = letter_operation(value) else {
            return Ok(());
        };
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
                // That does not hold on a server whose language has its own case, as Turkish does.
                if let Some(searchable) = searchable
                    && !(self.has_server_letters() && self.has_default_with_own_case()?)
                {
                    *value = boolean(ExpressionKind::And(vec![searchable, value.clone()]));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Names the collation of the outermost operation to the replicas, unless they can assume it.
    pub(crate) fn name_letters(&self, value: &mut Expression) -> Result<()> {
        if !self.has_server_letters() {
            return Ok(());
        }
        let Some((_, _, operands)) = letter_operation(value) else {
            return Ok(());
        };
        let derived = self.common_derivation(operands.iter().map(|operand| &**operand))?;
        if derived.collation != Collation::Default && !self.knows_only_ascii(derived.collation) {
            for operand in operands {
                if is_collatable(&operand.ty) {
                    *operand = server_letters(operand.clone(), derived.collation);
                }
            }
        }
        Ok(())
    }

    /// Applies a collation to `operand ILIKE ANY (query)` and the like.
    pub(crate) fn match_with_column(
        &mut self,
        operator: &mut FunctionRef,
        (operand, query): (&mut Expression, &mut Query),
        collation: Collation,
    ) -> Result<()> {
        if !operand.ty.is_string() {
            return Ok(());
        }
        let Some(usage) = letter_use(*operator) else {
            return Ok(());
        };
        let in_ascii_as = match usage {
            _ if !self.knows_only_ascii(collation) => None,
            LetterUse::Ilike(symbol) => {
                *operator = resolve::operator(symbol, &[operand.ty.clone(), Type::Text])?.function;
                *operand = in_ascii(CollationCall::AsciiLower, operand.clone());
                Some(CollationCall::AsciiLower)
            }
            LetterUse::Regex | LetterUse::Maps(_) => Some(CollationCall::AsciiPattern),
        };
        if in_ascii_as.is_some() || self.has_server_letters() && collation != Collation::Default {
            self.select_from(query, |select| {
                for pattern in &mut select.projection {
                    *pattern = match in_ascii_as {
                        Some(kind) => in_ascii(kind, pattern.clone()),
                        None => server_letters(pattern.clone(), collation),
                    };
                }
            });
        }
        Ok(())
    }

    fn has_default_with_own_case(&self) -> Result<bool> {
        let collator = self.binding.collator(Collation::Default)?;
        Ok(collator.is_some_and(|collator| collator.locale.has_own_case()))
    }

    /// Whether the replicas may decide what a letter is. They never do in a definition.
    fn has_server_letters(&self) -> bool {
        self.binding.schema.native.is_on() && !self.is_in_definition()
    }
}

/// The function and the operands of the outermost operation, if it asks which characters of a text
/// are letters.
fn letter_operation(
    value: &mut Expression,
) -> Option<(LetterUse, &mut FunctionRef, Vec<&mut Expression>)> {
    let (function, operands): (_, Vec<_>) = match &mut value.kind {
        ExpressionKind::Call {
            function,
            arguments,
        } => (function, arguments.iter_mut().collect()),
        ExpressionKind::AnyArray {
            operand,
            array,
            operator,
            ..
        } => (operator, vec![&mut **operand, &mut **array]),
        _ => return None,
    };
    let usage = letter_use(*function)?;
    let is_of_text = operands.first()?.ty.is_string();
    is_of_text.then_some((usage, function, operands))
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
