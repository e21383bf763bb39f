//! Portals: Bind and Execute messages, row limits and pipelines.
//!
//! If Sync directly follows a statement, the statement is a transaction of its
//! own. Otherwise it opens an implicit transaction, which Sync ends.

use std::sync::Arc;

use pgwire::messages::extendedquery::PortalSuspended;
use pgwire::messages::response::EmptyQueryResponse;
use pyql_base::error::{Error, ErrorCause, Result, SqlState};
use pyql_expression::context::Context;
use pyql_expression::evaluate::cast;
use pyql_parser::command::TransactionStatement;
use pyql_plan::Plan;
use pyql_plan::fetch_calls::writes_for_each_row;
use pyql_plan::statement::Statement;
use pyql_session::{Reply, Tag, TransactionStatus};
use pyql_types::packed::Kind;
use pyql_types::settings::Io;
use pyql_types::{Type, Value, binary, row_bytes};

use super::connection::{Connection, cancel_on_disconnect};
use super::describe::returns_rows;
use super::encode::{Format, FormatSubject, Formats};
use super::error::{Stop, protocol_violation};
use super::frame::{put, put_empty};
use super::message::{Bind, Execute, text_value, with_utf8};
use super::objects::{Portal, PortalState, duplicate_name, no_portal, refuse_if_full};
use super::prepared::refuse_if_failed;
use super::row_source::RowSource;

impl Connection {
    /// Begins an implicit transaction, which lasts until Sync or the end of a
    /// simple query.
    pub(super) fn begin_implicit(&mut self) {
        self.session.begin_implicit();
        self.implicit = true;
    }

    /// Handles Bind.
    pub(super) fn bind(&mut self, body: &[u8]) -> Result<(), Stop> {
        let body = with_utf8(body, 2, self.encoding())?;
        let message = Bind::decode(&body)?;
        let prepared = self.current(message.statement)?;
        self.is_unnamed_used |= message.statement.is_empty();
        let plan = prepared.plan.clone();
        refuse_if_failed(&self.session, &plan)?;
        let known = self.portals.get(message.portal).is_some()
            || self.session.cursors().plan_of(message.portal).is_some();
        if !message.portal.is_empty() && known {
            return Err(Stop::Statement(duplicate_name(message.portal)));
        }
        refuse_if_full(self.portals.len(), "portals")?;
        let mut parameters = self.parameters(&message, prepared.parameters())?;
        self.look_ahead(message.statement, &prepared, &parameters);
        if parameters.is_empty() {
            parameters.clone_from(&prepared.literals);
        }
        let described = self.described(&plan)?;
        let formats = Formats::from_codes(
            message.result_formats.iter(),
            described.columns.len(),
            FormatSubject::Columns,
        )?;
        if returns_rows(&described) {
            formats.check_columns(&described.columns)?;
        }
        let portal = Portal {
            sql: prepared.sql.clone(),
            reservation: self.session.control().reserve(row_bytes(&parameters))?,
            plan,
            described,
            formats,
            state: PortalState::Bound(parameters),
            mark: self.session.block().mark(),
        };
        self.portals.insert(message.portal, portal);
        put_empty(&mut self.wire.out, b'2');
        Ok(())
    }

    pub(super) fn parameters(&self, message: &Bind<'_>, types: &[Type]) -> Result<Vec<Value>> {
        let given = message.parameters.len();
        let formats = Formats::from_codes(
            message.parameter_formats.iter(),
            given,
            FormatSubject::Parameters,
        )?;
        let wanted = types.len();
        if given != wanted {
            return Err(protocol_violation(format!(
                "bind message supplies {given} parameters, but prepared statement \"{}\" requires {wanted}",
                message.statement
            )));
        }
        let names = self.session.env().naming(&mut types.iter())?;
        let io = self.session.env().io_for(types);
        self.session.env().read_values(types, || {
            message
                .parameters
                .clone()
                .zip(types)
                .enumerate()
                .map(|(position, (bytes, ty))| match bytes {
                    None => Ok(Value::Null),
                    Some(bytes) => parameter(bytes, ty, formats.of(position), io, names.as_deref())
                        .map_err(|error| {
                            of_parameter(error, message.portal, position, formats.of(position))
                        }),
                })
                .collect()
        })
    }

    /// Handles Execute.
    pub(super) async fn execute(&mut self, body: &[u8]) -> Result<(), Stop> {
        let body = with_utf8(body, 1, self.encoding())?;
        let Execute {
            portal: name,
            limit,
        } = Execute::decode(&body)?;
        let portal = self.portals.get_mut(name).ok_or_else(|| no_portal(name))?;
        let plan = portal.plan.clone();
        let described = portal.described.clone();
        let formats = portal.formats.clone();
        if matches!(portal.state, PortalState::Bound(_)) {
            self.session.activity().log_statement(&portal.sql, None);
            portal.mark = self.session.block().mark();
        }
        self.session.activity().show_statement(&portal.sql, &plan);
        refuse_if_failed(&self.session, &plan)?;
        match std::mem::replace(&mut portal.state, PortalState::Spent) {
            PortalState::Bound(parameters) => {
                self.is_last_of_query = None;
                self.join_pipeline().await?;
                // COPY cannot be suspended.
                let limit = if plan.is_copy() { None } else { limit };
                let may_write_ahead = limit.is_some() && writes_for_each_row(&plan);
                // Sync is about to close the portal, so nobody can fetch the other rows.
                let plan = match limit {
                    Some(rows) if !self.implicit && (may_write_ahead || plan.has_effects()) => {
                        plan.limited(rows).unwrap_or(plan)
                    }
                    _ => plan,
                };
                if may_write_ahead {
                    // The writes must not commit before it is known whether all rows are fetched.
                    self.begin_implicit();
                    self.session.note_pipeline();
                }
                let written = self.session.block().write_mark();
                let reply = self.run_plan(&plan, parameters).await?;
                let has_written_ahead =
                    may_write_ahead && self.session.block().write_mark() != written;
                self.extended_reply(name, &described, &formats, reply, limit, has_written_ahead)
                    .await
            }
            PortalState::Rows { source, tag } => {
                self.session.check_access()?;
                self.session.request().note_other_statement();
                self.portal_rows(name, &described, &formats, source, tag, limit)
                    .await
            }
            PortalState::Finished { tag } => {
                self.session.request().note_other_statement();
                self.put_tag(&tag, 0);
                self.finish(name, PortalState::Finished { tag });
                Ok(())
            }
            PortalState::Spent => Err(Stop::Statement(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                format!("portal \"{name}\" cannot be run"),
            ))),
        }
    }

    /// Opens an implicit transaction unless the statement is directly followed
    /// by Sync. In that case it is committed on its own.
    async fn join_pipeline(&mut self) -> Result<(), Stop> {
        let alone = self.session.status() == TransactionStatus::Idle
            && !self.implicit
            && self.wire.sync_follows().await?;
        if !alone {
            self.begin_implicit();
            self.session.note_pipeline();
        }
        Ok(())
    }

    /// Runs a plan, and cancels it if the client disconnects.
    pub(super) async fn run_plan(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Vec<Value>,
    ) -> Result<Reply, Stop> {
        if let Some(attempt) = &mut self.attempt {
            attempt.admit(&self.session, plan)?;
        }
        // A write must not commit unless its rows can be sent: they may be the only copy.
        if plan.copy_to.is_some() && !matches!(plan.statement, Statement::Query(_)) {
            self.begin_implicit();
        }
        if self.wire.delivery.is_some() {
            Box::pin(self.before_statement(plan)).await?;
        }
        if let Some(reply) = self.session.read_now(plan, &parameters) {
            return Ok(reply);
        }
        if let Some(reply) = self.on_portal(plan).await? {
            return Ok(reply);
        }
        let canceller = self.session.canceller();
        let execute = self.session.execute(plan, parameters);
        let reply = cancel_on_disconnect(&mut self.wire, &canceller, execute).await;
        self.forget_deallocated();
        let reply = reply?;
        if self.attempt.is_some() {
            self.session.note_step(plan)?;
        }
        self.close_ended_portals(plan);
        Ok(reply)
    }

    /// Closes the portals whose transaction or savepoint a statement has ended.
    fn close_ended_portals(&mut self, plan: &Plan) {
        use TransactionStatement::{Commit, Prepare, Rollback, RollbackTo};
        match plan.statement {
            Statement::Transaction(Commit { .. } | Rollback { .. } | Prepare(_)) => {
                self.portals.clear();
            }
            Statement::Transaction(RollbackTo(_)) => {
                let block = self.session.block();
                let is_older = |portal: &Portal| block.depth_of(portal.mark) < block.depth();
                self.portals.retain(is_older);
            }
            _ => {}
        }
    }

    async fn extended_reply(
        &mut self,
        name: &str,
        plan: &Arc<Plan>,
        formats: &Formats,
        reply: Reply,
        limit: Option<usize>,
        has_written_ahead: bool,
    ) -> Result<(), Stop> {
        match reply {
            Reply::Rows { rows, .. } if let Some(options) = &plan.copy_to => {
                let rows = Box::pin(self.copy_out(options, &plan.columns, rows)).await?;
                self.put_tag(&Tag::Counted("COPY"), rows);
            }
            Reply::Rows { rows, tag } => {
                let mut source = RowSource::from(rows);
                if has_written_ahead && !source.is_exhausted() {
                    source.is_fetched = Some(self.session.require_all_rows());
                }
                return self
                    .portal_rows(name, plan, formats, source, tag, limit)
                    .await;
            }
            Reply::Done { tag } => self.put_tag(&tag, 0),
            Reply::CopyIn(copy) => {
                let rows = Box::pin(self.copy_in(copy)).await?;
                self.put_tag(&Tag::Counted("COPY"), rows);
            }
            Reply::Empty => put(&mut self.wire.out, &EmptyQueryResponse::new()),
        }
        Ok(())
    }

    /// Sends a portal's rows up to the limit and keeps the others.
    async fn portal_rows(
        &mut self,
        name: &str,
        plan: &Arc<Plan>,
        formats: &Formats,
        mut source: RowSource,
        tag: Tag,
        limit: Option<usize>,
    ) -> Result<(), Stop> {
        let sent = self.send_rows(&mut source, plan, formats, limit).await?;
        if sent.stopped {
            if let Some(portal) = self.portals.get_mut(name) {
                portal.reservation.resize(source.ready_bytes())?;
            }
            self.session.activity().end_trace(|| sent.rows);
            put(&mut self.wire.out, &PortalSuspended::new());
            self.finish(name, PortalState::Rows { source, tag });
        } else {
            self.put_tag(&tag, sent.rows);
            self.finish(name, PortalState::Finished { tag });
        }
        Ok(())
    }

    /// Sets the state of a portal after a run. If its statement returns no
    /// rows, it stays [`PortalState::Spent`].
    pub(super) fn finish(&mut self, name: &str, state: PortalState) {
        if let Some(portal) = self.portals.get_mut(name)
            && returns_rows(&portal.described)
        {
            if !matches!(state, PortalState::Rows { .. }) {
                portal.reservation.clear();
            }
            portal.state = state;
        }
    }
}

/// Adds the parameter's number to an error about its value, as PostgreSQL does.
/// The value itself is hidden, because it may be confidential.
fn of_parameter(error: Error, portal: &str, position: usize, format: Format) -> Error {
    let decoded = format == Format::Text
        && error.state() != SqlState::CHARACTER_NOT_IN_REPERTOIRE
        && error.state() != SqlState::UNTRANSLATABLE_CHARACTER;
    let value = if decoded { " = '...'" } else { "" };
    let number = position + 1;
    let error = if error.is_caused_by(ErrorCause::TrailingBytes) {
        Error::new(
            error.state(),
            format!("{} in bind parameter {number}", error.message()),
        )
    } else {
        error
    };
    error.context(match portal {
        "" => format!("unnamed portal parameter ${number}{value}"),
        portal => format!("portal \"{portal}\" parameter ${number}{value}"),
    })
}

fn parameter(
    bytes: &[u8],
    ty: &Type,
    format: Format,
    io: Io<'_>,
    names: Option<&Context>,
) -> Result<Value> {
    let encoding = &io.settings.encoding;
    match (format, names) {
        (Format::Text, _) => {
            let bytes = encoding.decode(bytes)?;
            cast::read_parameter(ty, (io, names), |ty, io| text_value(&bytes, ty, io))
        }
        (Format::Binary, Some(names)) if ty.kind() == Some(Kind::Regconfig) => {
            let oid = binary::receive(bytes, &Type::Oid)?;
            cast::cast(oid, &Type::Oid, ty, true, names)
        }
        (Format::Binary, _) => binary::receive(&encoding.decode_binary(bytes, ty)?, ty),
    }
}
