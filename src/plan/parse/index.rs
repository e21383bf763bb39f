//! The columns and parameters of CREATE INDEX.

use super::Parser;
use crate::catalog::index_method::Parameters;
use crate::error::Result;
use crate::plan::syntax::{Path, SortItem};

impl Parser<'_> {
    /// Parses a column with its operator class.
    pub(super) fn index_column(&mut self) -> Result<(SortItem, Option<(Path, Parameters)>)> {
        let (by, mut class) = (self.expression()?, None);
        if self.is_name() && !self.is_keyword("nulls") {
            let path = self.path()?;
            let parameters = match self.is_mark("(") {
                true => self.parameters()?,
                false => Vec::new(),
            };
            class = Some((path, parameters));
        }
        let descending = self.take_one_of(&["asc", "desc"]) == Some("desc");
        let nulls_first = self.nulls_order()?;
        Ok((
            SortItem {
                by,
                descending,
                nulls_first,
            },
            class,
        ))
    }
}
