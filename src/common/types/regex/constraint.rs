//! Translates back references and lookaround.

use pyql_base::error::Result;

use super::{Constraint, OpenLookaround, Translator, invalid, push_literal};

/// The maximum depth of lookaround within lookaround.
const DEPTH_MAX: usize = 16;

impl Translator {
    pub(super) fn is_in_lookaround(&self) -> bool {
        self.open.iter().any(|level| level.around.is_some())
    }

    pub(super) fn open_lookaround(&mut self, is_behind: bool, is_negated: bool) -> Result<()> {
        if self
            .open
            .iter()
            .filter(|level| level.around.is_some())
            .count()
            >= DEPTH_MAX
        {
            return Err(invalid("regular expression is too complex"));
        }
        let outer = std::mem::take(&mut self.out);
        self.open_level(None);
        if let Some(level) = self.open.last_mut() {
            level.around = Some(OpenLookaround {
                is_behind,
                is_negated,
                outer,
            });
        }
        Ok(())
    }

    pub(super) fn close_lookaround(&mut self, around: OpenLookaround) {
        let OpenLookaround {
            is_behind,
            is_negated,
            outer,
        } = around;
        let expression = std::mem::replace(&mut self.out, outer);
        self.push_constraint(Constraint::Lookaround {
            is_behind,
            is_negated,
            expression,
        });
    }

    /// Translates an escape whose first digit was just read. One of several digits is a back
    /// reference only if there are so many groups.
    pub(super) fn reference_or_octal(&mut self) -> Result<()> {
        self.offset -= 1;
        let digits = self.characters[self.offset..]
            .iter()
            .take_while(|c| c.is_ascii_digit());
        let digits: String = digits.into_iter().collect();
        let number = digits.parse().unwrap_or(usize::MAX);
        if digits.len() > 1 && number > self.out.groups {
            let literal = self.octal()?;
            push_literal(&mut self.out.text, literal);
            return Ok(());
        }
        let is_open = self.open.iter().any(|level| level.number == Some(number));
        if number > self.out.groups || is_open || self.is_in_lookaround() {
            return Err(invalid("invalid backreference number"));
        }
        self.offset += digits.len();
        self.push_constraint(Constraint::Reference(number));
        Ok(())
    }

    /// Reads up to three octal digits, as long as they fit in a byte.
    pub(super) fn octal(&mut self) -> Result<char> {
        let start = self.offset;
        let mut code = 0_u8;
        while self.offset < start + 3
            && let Some(digit) = self.peek().and_then(|c| c.to_digit(8))
            && let Ok(longer) = u8::try_from(u32::from(code) * 8 + digit)
        {
            (code, self.offset) = (longer, self.offset + 1);
        }
        if self.offset == start {
            return Err(invalid("invalid escape \\ sequence"));
        }
        Ok(code.into())
    }

    /// The group may match a NUL, which no text has. If it could only be empty, its repetitions
    /// would be simplified away.
    fn push_constraint(&mut self, constraint: Constraint) {
        let number = self.out.constraints.len();
        self.out.text.push_str(&format!("(?P<c{number}>\\x00?)"));
        self.out.constraints.push(constraint);
    }
}
