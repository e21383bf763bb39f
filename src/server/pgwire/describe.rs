//! ParameterDescription and RowDescription: the types of a statement's
//! parameters and columns.

use pgwire::messages::data::ParameterDescription;
use pyql_base::error::Result;
use pyql_expression::query::OutputColumn;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_types::Type;
use pyql_types::encoding::Encoding;

use super::encode::{Format, Formats};
use super::frame::{put, put_empty, put_string, try_message};

/// Whether the statement returns rows, possibly without columns. COPY has
/// columns but sends its rows in another way.
pub(super) fn returns_rows(plan: &Plan) -> bool {
    match plan.statement {
        _ if plan.is_copy() => false,
        Statement::Query(_) => true,
        Statement::Compound(ref compound) if compound.is_query() => true,
        _ => !plan.columns.is_empty(),
    }
}

/// Appends a ParameterDescription message.
pub(super) fn put_parameters(out: &mut Vec<u8>, types: &[Type]) {
    let oids = types.iter().map(Type::oid).collect();
    put(out, &ParameterDescription::new(oids));
}

/// Appends a RowDescription message, or NoData if the plan returns no rows.
pub(super) fn put_result(
    out: &mut Vec<u8>,
    plan: &Plan,
    formats: &Formats,
    encoding: Encoding,
) -> Result<()> {
    if returns_rows(plan) {
        return put_columns(out, &plan.columns, formats, encoding);
    }
    put_empty(out, b'n');
    Ok(())
}

/// Appends a RowDescription message.
///
/// pgwire's would copy each name for every simple query, and holds only UTF-8.
pub(super) fn put_columns(
    out: &mut Vec<u8>,
    columns: &[OutputColumn],
    formats: &Formats,
    encoding: Encoding,
) -> Result<()> {
    try_message(out, b'T', |out| {
        out.extend_from_slice(&(columns.len() as u16).to_be_bytes());
        for (position, column) in columns.iter().enumerate() {
            let start = out.len();
            put_string(out, &column.name);
            encoding.encode_from(out, start)?;
            put_column(out, column, formats.of(position));
        }
        Ok(())
    })
}

/// Appends what follows the name of a column.
fn put_column(out: &mut Vec<u8>, column: &OutputColumn, format: Format) {
    let (table, attribute) = column.origin.unwrap_or((0, 0));
    out.extend_from_slice(&table.to_be_bytes());
    out.extend_from_slice(&attribute.to_be_bytes());
    out.extend_from_slice(&column.ty.oid().to_be_bytes());
    out.extend_from_slice(&column.ty.length().to_be_bytes());
    out.extend_from_slice(&column.ty.modifier().to_be_bytes());
    out.extend_from_slice(&format.code().to_be_bytes());
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use pgwire::messages::data::RowDescription;
    use pgwire::messages::{DecodeContext, Message, ProtocolVersion};

    use super::*;

    #[test]
    fn columns_read_back() {
        let columns = [
            OutputColumn {
                name: "a".to_owned(),
                ty: Type::Varchar(Some(20)),
                collation: Default::default(),
                origin: Some((16384, 2)),
                domain: None,
            },
            OutputColumn {
                name: "?column?".to_owned(),
                ty: Type::Int8,
                collation: Default::default(),
                origin: None,
                domain: None,
            },
        ];
        let mut out = Vec::new();
        put_columns(
            &mut out,
            &columns,
            &Formats::All(Format::Binary),
            Encoding::UTF8,
        )
        .unwrap();
        let context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
        let mut bytes = BytesMut::from(&out[..]);
        let read = RowDescription::decode(&mut bytes, &context)
            .unwrap()
            .unwrap();
        assert!(bytes.is_empty());
        let [a, b] = &read.fields[..] else {
            panic!("two columns");
        };
        assert_eq!((a.name.as_str(), a.table_id, a.column_id), ("a", 16384, 2));
        assert_eq!((a.type_id, a.type_size, a.type_modifier), (1043, -1, 24));
        assert_eq!((b.type_id, b.type_size, b.type_modifier), (20, 8, -1));
        assert_eq!((b.table_id, b.column_id, b.format_code), (0, 0, 1));
    }
}
