//! The options of COPY, and the plan of COPY FROM.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::schema::{Column, Table};
use pyql_expression::expression::Expression;
use pyql_expression::query::RelationId;
use pyql_parser::keywords::{CopyForce, CopyFormat, CopyHeader, CopyOnError, CopyVerbosity};
use pyql_types::encoding::Encoding;

/// The options of a COPY, with defaults for those that it omits.
#[derive(Clone, Debug)]
pub struct CopyOptions {
    /// Text, CSV or binary.
    pub format: CopyFormat,
    /// The ASCII character between two fields.
    pub delimiter: u8,
    /// The text that stands for NULL, such as `\N`.
    pub null: String,
    /// The text that stands for the default of a column.
    pub default: Option<String>,
    /// Whether the first line has the column names.
    pub header: CopyHeader,
    /// The ASCII character that encloses a field in CSV.
    pub quote: u8,
    /// The ASCII character that precedes a quote inside a quoted field in CSV.
    pub escape: u8,
    /// The encoding of the data; `None` stands for the client's.
    pub encoding: Option<Encoding>,
    /// The FORCE options, each with a position among the copied columns.
    pub forced: BTreeSet<(CopyForce, usize)>,
    /// Whether rows with invalid values are skipped.
    pub on_error: CopyOnError,
    /// Whether each skipped row is reported.
    pub verbosity: CopyVerbosity,
}

impl CopyOptions {
    /// The options of a COPY that names only its format.
    pub fn new(format: CopyFormat) -> CopyOptions {
        let is_csv = format == CopyFormat::Csv;
        CopyOptions {
            format,
            delimiter: if is_csv { b',' } else { b'\t' },
            null: if is_csv { "" } else { "\\N" }.to_owned(),
            default: None,
            header: CopyHeader::No,
            quote: b'"',
            escape: b'"',
            encoding: None,
            forced: BTreeSet::new(),
            on_error: CopyOnError::Stop,
            verbosity: CopyVerbosity::Default,
        }
    }
}

/// COPY FROM STDIN.
#[derive(Clone, Debug)]
pub struct CopyFrom {
    /// The table that gets the rows, which may be partitioned.
    pub table: Arc<Table>,
    /// For each field of the input, the position of its column.
    pub columns: Vec<usize>,
    /// The positions and defaults of the columns that the input omits.
    pub defaults: Vec<(usize, Expression)>,
    /// For each field, the value that [`CopyOptions::default`] stands for. `None` without that
    /// option, or if the column has no default.
    pub field_defaults: Vec<Option<Expression>>,
    /// The WHERE condition, and the relation that is the complete new row.
    pub filter: Option<(Expression, RelationId)>,
    /// How the input is read.
    pub options: CopyOptions,
}

impl CopyFrom {
    /// The column of the field at this position of a line.
    pub fn column_of(&self, field: usize) -> &Column {
        &self.table.columns[self.columns[field]]
    }

    /// The defaults and the condition, which are evaluated for the rows.
    pub fn expressions(&self) -> impl Iterator<Item = &Expression> {
        let omitted = self.defaults.iter().map(|(_, default)| default);
        let filter = self.filter.iter().map(|(condition, _)| condition);
        omitted
            .chain(self.field_defaults.iter().flatten())
            .chain(filter)
    }
}
