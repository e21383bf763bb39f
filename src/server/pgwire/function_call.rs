//! FunctionCall, the "fast path". Drivers use it for large objects, and it calls nothing else.

use pyql_base::error::Error;
use pyql_expression::function::{Intrinsic, oids};
use pyql_session::Reply;
use pyql_types::settings::Io;
use pyql_types::{Type, Value, binary, text};

use super::connection::{Connection, cancel_on_disconnect};
use super::error::Stop;
use super::frame::put_message;
use super::message::FunctionCall;
use super::prepared::refuse_if_failed;
use super::row_source::RowSource;

impl Connection {
    pub(super) async fn function_call(&mut self, body: &[u8]) -> Result<(), Stop> {
        let done = self.call_function(body).await;
        self.end_request(done).await
    }

    async fn call_function(&mut self, body: &[u8]) -> Result<(), Stop> {
        let FunctionCall { oid, bind } = FunctionCall::decode(body)?;
        let function =
            oids::function(oid.into()).filter(|function| function.is(Intrinsic::LargeObject));
        let function =
            function.ok_or_else(|| Error::unsupported("function call over the fast path"))?;
        let places: Vec<_> = (1..=bind.parameters.len())
            .map(|number| format!("${number}"))
            .collect();
        let sql = format!("SELECT pg_catalog.{}({})", function.name, places.join(", "));
        let plan = self.session.plan(&sql, &[])?;
        refuse_if_failed(&self.session, &plan)?;
        let arguments = self.parameters(&bind, &plan.parameters)?;
        self.is_last_of_query = Some(true);
        let (Reply::Rows { rows, .. }, [column]) =
            (self.run_plan(&plan, arguments).await?, &plan.columns[..])
        else {
            return Err(Error::internal("a function without a result").into());
        };
        let mut rows = RowSource::from(rows);
        let canceller = self.session.canceller();
        let mut result = Value::Null;
        loop {
            if let Some(value) = rows.ready().and_then(|mut row| row.pop()) {
                result = value;
            }
            if !cancel_on_disconnect(&mut self.wire, &canceller, rows.wait(&canceller)).await? {
                break;
            }
        }
        let is_binary = bind.result_formats.iter().any(|code| code == 1);
        let put = |out: &mut Vec<u8>| {
            put_message(out, b'V', |out| {
                if is_binary || result.is_null() {
                    return binary::send_sized(&result, &column.ty, out);
                }
                let text = text::to_text(&result, &column.ty, Io::stored());
                binary::send_sized(&Value::text(text), &Type::Text, out);
            });
        };
        if self.session.block().is_implicit() && self.session.failover().needs_answer_ahead() {
            self.send_ahead(put, Some(0)).await?;
        }
        self.end_implicit().await?;
        put(&mut self.wire.out);
        Ok(())
    }
}
