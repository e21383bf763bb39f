//! CALL of the procedures of the schema `pyql`, which change where the session's data
//! cluster has replicas.

use std::sync::Arc;

use pyql_auth::account;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::archive::ArchiveChange;
use pyql_catalog::budget::Limit;
use pyql_catalog::consent::Consent;
use pyql_catalog::joins::{JoinChange, Network};
use pyql_catalog::{Catalog, ClusterState, SYSTEM_CLUSTER, User};
use pyql_expression::evaluate::evaluate;
use pyql_expression::procedure::Procedure;
use pyql_manager::budget;
use pyql_manager::joining::{Applicant, Intent};
use pyql_manager::source::Order;
use pyql_plan::statement::ProcedureCall;
use pyql_raft::command::CatalogCommand;
use pyql_transaction::error::cancelled;
use pyql_types::Value;
use pyql_types::id::{NodeId, ReplicaId};

use super::Administration;
use super::arguments::{names, null_argument, text};
use super::ownership::not_owner;
use crate::joining::{JoinOptions, join, remove};

/// The consent that the argument `accept` gives.
fn consent(accept: &Value) -> Result<Consent> {
    Ok(Consent::new(names(accept)?.unwrap_or_default()))
}

impl Administration<'_> {
    /// Runs CALL of a built-in procedure.
    pub(crate) async fn call(mut self, call: &ProcedureCall, parameters: &[Value]) -> Result<()> {
        let name = call.procedure.name();
        if self.env.block.is_open() {
            let message = format!("CALL pyql.{name} cannot run inside a transaction block");
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        self.env.check_access()?;
        match call.procedure {
            Procedure::SetPlacement
            | Procedure::SetDefaultVoters
            | Procedure::MoveLeader
            | Procedure::MoveReplica
            | Procedure::PauseBalancer => {
                self.place(call.procedure, &self.arguments(call, parameters)?)
                    .await
            }
            Procedure::SetLimit => self.set_limit(&self.arguments(call, parameters)?).await,
            Procedure::EndArchiving => self.confirm_archive(false).await,
            Procedure::AcceptArchive => self.confirm_archive(true).await,
            Procedure::RemoveNode => self.remove_node(&self.arguments(call, parameters)?).await,
            Procedure::SetJoinUsers | Procedure::SetJoinNetworks | Procedure::RevokeJoinToken => {
                self.change_joins(call.procedure, &self.arguments(call, parameters)?)
                    .await
            }
            Procedure::Join
            | Procedure::Remove
            | Procedure::SetEmbedded
            | Procedure::Promote
            | Procedure::SetReplicaWeight => self.change_replicas(call, parameters).await,
            procedure => {
                self.command_source(procedure, &self.arguments(call, parameters)?)
                    .await
            }
        }
    }

    async fn command_source(&mut self, procedure: Procedure, values: &[Value]) -> Result<()> {
        // Any reader may wait for the source's writes.
        if procedure != Procedure::CatchUp {
            self.own_cluster()?;
        }
        let order = match (procedure, values) {
            (Procedure::Cutover, [accept]) => Order::Cutover(consent(accept)?),
            (Procedure::Cutback, [Value::Bool(discards)]) => Order::Cutback {
                discards: *discards,
            },
            (Procedure::SetNativeMode, [Value::Bool(is_on)]) => Order::SetNativeMode(*is_on),
            (Procedure::MapRole, [Value::Text(name), source_name]) => {
                // The server's role gets whatever the database's owner grants.
                self.need_admin()?;
                let source_name = match source_name {
                    Value::Text(own) => own,
                    _ => name,
                };
                Order::MapRole(self.user_id(name)?, source_name.to_string())
            }
            (Procedure::Verify, []) => Order::Verify,
            (Procedure::CatchUp, []) => Order::CatchUp,
            (Procedure::Reimport, [tables]) => Order::Reimport(names(tables)?.unwrap_or_default()),
            (Procedure::RepairSource, []) => Order::Repair,
            (Procedure::HandOver, [Value::Uuid(endpoint), accept]) => Order::Release {
                database: uuid::Uuid::from_bytes(*endpoint),
                consent: consent(accept)?,
            },
            _ => return Err(null_argument()),
        };
        let manager = self.env.services.manager()?.clone();
        let _lead = self.env.services.group.pin_leadership();
        let cancel = self.env.control.token();
        let notes = cancel
            .run_until_cancelled(manager.source.order(order))
            .await;
        for note in notes.ok_or_else(cancelled)?? {
            self.env.notice(note);
        }
        self.env.database.see_stable();
        Ok(())
    }

    async fn change_replicas(&mut self, call: &ProcedureCall, parameters: &[Value]) -> Result<()> {
        let cluster = self.own_cluster()?;
        let values = self.arguments(call, parameters)?;
        self.admin.note_request().await?;
        match (call.procedure, values.as_slice()) {
            (Procedure::Join, [address, token, tables, replace, embedded, follow, accept]) => {
                self.require_named_owner()?;
                let joining = JoinOptions {
                    imports_empty: false,
                    applicant: Applicant {
                        address: text(address)?,
                        token: text(token)?,
                        database: None,
                        by_admin: self.need_admin().is_ok(),
                        replace: *replace == Value::Bool(true),
                        // Without a list of tables, the call is also meant for mirrors.
                        intent: Intent::of_tables(Some(&names(tables)?.unwrap_or_default())),
                    },
                    tables: names(tables)?,
                    embedded: boolean(embedded),
                    follow: *follow == Value::Bool(true),
                    consent: consent(accept)?,
                    cancel: self.env.control.token(),
                    start: None,
                };
                for note in join(
                    &self.env.services,
                    self.env.identity.user(),
                    &cluster,
                    joining,
                )
                .await?
                {
                    self.env.notice(note);
                }
            }
            (Procedure::Remove, [Value::Uuid(endpoint)]) => {
                let endpoint = uuid::Uuid::from_bytes(*endpoint);
                for note in remove(&self.env.services, &cluster, endpoint).await? {
                    self.env.notice(note);
                }
            }
            (Procedure::SetEmbedded, [Value::Bool(embedded)]) => {
                let manager = self.env.services.manager()?;
                manager.set_embedded(&cluster, *embedded).await?;
            }
            (Procedure::SetReplicaWeight, [Value::Int(id), Value::Int(weight)]) => {
                let joins = &self.env.services.manager()?.joins;
                joins.set_weight(&cluster, replica_id(*id), *weight).await?;
            }
            (Procedure::Promote, [Value::Int(id)]) => {
                let joins = &self.env.services.manager()?.joins;
                joins.promote(&cluster, replica_id(*id)).await?;
            }
            _ => return Err(null_argument()),
        }
        Ok(())
    }

    async fn change_joins(&mut self, procedure: Procedure, values: &[Value]) -> Result<()> {
        let user = self.env.identity.current_user()?;
        let change = join_change(&self.env.services.catalog(), user, procedure, values)?;
        self.check_authors(|author| author.id == user.id || account::is_admin(author))?;
        self.admin.change(CatalogCommand::Joins(change)).await
    }

    async fn set_limit(&mut self, values: &[Value]) -> Result<()> {
        self.need_admin()?;
        let invalid = |message: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
        let [Value::Text(name), value, owner] = values else {
            return Err(null_argument());
        };
        let limit = Limit::ALL.into_iter().find(|limit| limit.name() == &**name);
        let limit = limit.ok_or_else(|| invalid(format!("there is no limit \"{name}\"")))?;
        let value = match value {
            Value::Int(..0) => return Err(invalid("a limit cannot be negative".to_owned())),
            Value::Int(value) => Some(value.unsigned_abs()),
            _ => None,
        };
        let owner = match owner {
            Value::Text(owner) if limit.is_per_user() => Some(self.user_id(owner)?),
            Value::Text(_) => {
                return Err(invalid(format!(
                    "the limit {name} is for all users together"
                )));
            }
            _ => None,
        };
        self.admin
            .change(CatalogCommand::SetLimit {
                limit,
                user: owner,
                value,
            })
            .await?;
        budget::measure_storage(&self.env.services.group.parts).await;
        Ok(())
    }

    /// Makes the cluster forget the store that it expects. If its leader has `--archive`, that store
    /// is expected next.
    async fn confirm_archive(&mut self, wants_archive: bool) -> Result<()> {
        self.need_admin()?;
        let services = &self.env.services;
        if services.group.parts.log_retention.is_archived != wants_archive {
            let (has, needs) = if wants_archive {
                ("without", "with")
            } else {
                ("with", "without")
            };
            let node = services.catalog().node_label(services.node());
            let message = format!("{node} runs {has} --archive");
            return Err(
                Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .hint(format!("Restart all nodes {needs} --archive first.")),
            );
        }
        self.admin
            .change(CatalogCommand::Archive(ArchiveChange::Forget))
            .await
    }

    async fn remove_node(&mut self, values: &[Value]) -> Result<()> {
        if !account::is_admin(self.env.identity.current_user()?) {
            return Err(Error::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                "only an admin can remove a node",
            ));
        }
        self.check_authors(account::is_admin)?;
        let [Value::Int(id)] = values else {
            return Err(null_argument());
        };
        let unknown = |_| {
            Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!("node {id} does not exist"),
            )
        };
        let id = NodeId(u64::try_from(*id).map_err(unknown)?);
        self.admin.note_request().await?;
        if let Some(note) = self.admin.remove_node(id).await? {
            self.env.notice(note);
        }
        Ok(())
    }

    fn arguments(&self, call: &ProcedureCall, parameters: &[Value]) -> Result<Vec<Value>> {
        let schema = self.env.schema()?;
        let context = self.env.context(&schema);
        let arguments = call.arguments.iter();
        let values = arguments.map(|argument| evaluate(argument, parameters, &context));
        values.collect()
    }

    /// Fails if the client has reached another user's data cluster without naming that user.
    fn require_named_owner(&self) -> Result<()> {
        let database = &self.env.database;
        let cluster = database.entry()?;
        let user = self.env.identity.user().id;
        let catalog = self.env.services.catalog();
        catalog.require_named_owner(&database.requested_name, &cluster, user)
    }

    /// Returns the session's data cluster. Fails if the user may not change its
    /// replicas: every write waits for them.
    fn own_cluster(&self) -> Result<Arc<ClusterState>> {
        let cluster = self.env.database.entry()?;
        if cluster.name == SYSTEM_CLUSTER {
            let message = "the database pyql has no replicas";
            let error = Error::new(SqlState::WRONG_OBJECT_TYPE, message);
            return Err(error.hint("Connect to the database whose replicas are to change."));
        }
        self.check_authors(|author| cluster.is_administered_by(author))?;
        if cluster.is_administered_by(self.env.identity.current_user()?) {
            self.env.database.definition()
        } else {
            Err(not_owner(&cluster.name))
        }
    }
}

/// Returns the change that a procedure makes to the rules or tokens for joins, if the user may
/// make it.
fn join_change(
    catalog: &Catalog,
    user: &User,
    procedure: Procedure,
    values: &[Value],
) -> Result<JoinChange> {
    let undefined =
        |what: String| Error::new(SqlState::UNDEFINED_OBJECT, format!("{what} does not exist"));
    match (procedure, values) {
        (Procedure::RevokeJoinToken, [Value::Uuid(id)]) => {
            let id = uuid::Uuid::from_bytes(*id);
            match catalog.joins.tokens.get(&id) {
                Some(token) if token.user == user.id || account::is_admin(user) => {
                    Ok(JoinChange::RevokeToken(id))
                }
                _ => Err(undefined(format!("join token {id}"))),
            }
        }
        (Procedure::SetJoinUsers | Procedure::SetJoinNetworks, _) if !account::is_admin(user) => {
            let message = "only an admin can change the rules for joins";
            Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
        }
        (Procedure::SetJoinUsers, [users]) => {
            let id = |name: &String| match catalog.user_named(name) {
                Some(user) => Ok(user.id),
                None => Err(undefined(format!("role \"{name}\""))),
            };
            let ids = names(users)?.map(|all| all.iter().map(id).collect::<Result<_>>());
            ids.transpose().map(JoinChange::SetUsers)
        }
        (Procedure::SetJoinNetworks, [networks]) => {
            let parse = |text: &String| Network::parse(text);
            let parsed = names(networks)?.map(|all| all.iter().map(parse).collect::<Result<_>>());
            parsed.transpose().map(JoinChange::SetNetworks)
        }
        _ => Err(null_argument()),
    }
}

fn boolean(value: &Value) -> Option<bool> {
    match value {
        Value::Bool(value) => Some(*value),
        _ => None,
    }
}

/// No replica has the id 0.
fn replica_id(id: i64) -> ReplicaId {
    ReplicaId(u64::try_from(id).unwrap_or(0))
}
