//! Finds searches for texts under the collations of MySQL, which only a source in MySQL can make.

use pyql_catalog::schema::Schema;
use pyql_expression::collated::{as_equality, texts_in};
use pyql_expression::expression::Expression;
use pyql_types::fetch::RowFilter;
use pyql_types::{Row, Value};

use super::Analyzer;
use super::table_use::{TableUse, VALUES_MAX, indexes, is_unique};
use crate::point::{is_fixed, own_column};

impl Analyzer<'_> {
    /// Returns a search by the collations of columns, if it is likely to find the fewest rows.
    /// `search` is the search by an index, and `has_others` tells whether conditions or a limit apply.
    pub(super) fn collated_search(
        &self,
        table_use: &TableUse<'_>,
        search: Option<&RowFilter>,
        has_others: bool,
    ) -> Option<RowFilter> {
        let table = table_use.table;
        let terms = table_use.terms.iter();
        let lists: Vec<_> = terms
            .filter_map(|term| self.texts(table_use, term))
            .collect();
        let indexed = indexes(table).concat();
        let (position, texts) = match lists.iter().find(|list| indexed.contains(&list.0)) {
            Some(list) => list,
            None if has_others => return None,
            None => lists.first()?,
        };

        // The server needs the columns before the text in an index, such as the id of a tenant.
        let (mut positions, mut first): (Vec<usize>, Row) = match search {
            None => Default::default(),
            Some(RowFilter::With { positions, values }) => match &values[..] {
                [values] if !is_unique(table, positions) => (positions.clone(), values.clone()),
                _ => return None,
            },
            Some(_) => return None,
        };
        for (other, texts) in lists.iter().filter(|list| list.0 != *position) {
            if let [text] = &texts[..] {
                positions.push(*other);
                first.push(text.clone());
            }
        }
        positions.push(*position);
        let values = texts
            .iter()
            .map(|text| [&first[..], std::slice::from_ref(text)].concat());
        Some(RowFilter::Collated {
            positions,
            values: values.collect(),
        })
    }

    /// Matches the equality of a column with texts. Returns the column and the texts.
    fn texts(&self, table_use: &TableUse<'_>, term: &Expression) -> Option<(usize, Vec<Value>)> {
        let equality = as_equality(term).filter(|equality| !equality.is_negated)?;
        let position = column(table_use, equality.text, equality.tag, &self.context.schema)?;
        let mut texts = Vec::new();
        for other in equality.others {
            texts.extend(texts_in(is_fixed(other).then(|| self.value(other))??));
        }
        texts.retain(|text| !text.is_null());
        (1..=VALUES_MAX)
            .contains(&texts.len())
            .then_some((position, texts))
    }
}

/// The position of the column that a text is, if its own collation is of MySQL and has this locale.
pub(super) fn column(
    table_use: &TableUse<'_>,
    text: &Expression,
    tag: &str,
    schema: &Schema,
) -> Option<usize> {
    let position = own_column(text, table_use.relation)?;
    let table = table_use.table;
    let collator = schema.mysql_collator(table, table.columns[position].id)?;
    (collator.locale.tag() == tag).then_some(position)
}
