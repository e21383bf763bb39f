//! The procedures of the schema `pyql`, which CALL runs: they change where a data
//! cluster has replicas.

use pyql_types::{Type, Value};

use super::function::names::type_name;

/// A built-in procedure, as in `CALL pyql.cutover()`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Procedure {
    /// Makes a database a replica.
    Join,
    /// Removes the replica in a database.
    Remove,
    /// Sets whether nodes keep replicas.
    SetEmbedded,
    /// Removes a node from the cluster.
    RemoveNode,
    /// Sets a limit on the resources that users can occupy on the nodes.
    SetLimit,
    /// Sets the users who may join databases.
    SetJoinUsers,
    /// Sets the networks in which nodes may call endpoints.
    SetJoinNetworks,
    /// Invalidates a join token before it expires.
    RevokeJoinToken,
    /// Sets a replica's share of the reads.
    SetReplicaWeight,
    /// Sets the number of voters and read replicas, and the labels of their nodes.
    SetPlacement,
    /// Transfers the leadership of a data cluster to another of its voters.
    MoveLeader,
    /// Moves the member of a data cluster from one node to another.
    MoveReplica,
    /// Pauses or resumes the balancer.
    PauseBalancer,
    /// Makes the data cluster accept the writes instead of its source.
    Cutover,
    /// Makes the source accept the writes again.
    Cutback,
    /// Compares all rows with those of the source.
    Verify,
    /// Waits for all that the source has committed.
    CatchUp,
    /// Imports tables of the source again.
    Reimport,
    /// Overwrites the rows in which the source differs.
    RepairSource,
    /// Leaves the tables to an external replica for good.
    HandOver,
    /// Confirms that the cluster is no longer archived.
    EndArchiving,
    /// Confirms that the nodes' store is the right one.
    AcceptArchive,
    /// Begins or ends native mode.
    SetNativeMode,
    /// Sets the number of voters of new data clusters.
    SetDefaultVoters,
    /// Names the role of a PostgreSQL source that gets the privileges of a role of pyql.
    MapRole,
    /// Makes a mirror decide first in the place of the source.
    Promote,
}

/// A parameter of a procedure.
pub struct Parameter {
    /// The name for `name => value`.
    pub name: &'static str,
    /// The type to which the argument is converted.
    pub ty: Type,
    /// The value of an omitted argument; `None` if the argument is required.
    pub default: Option<Value>,
}

/// The oid of the first procedure. PostgreSQL does not use those after it.
const FIRST_OID: u32 = 14_001;

impl Procedure {
    /// Every procedure of the schema `pyql`.
    pub const ALL: [Procedure; 26] = [
        Procedure::Join,
        Procedure::Remove,
        Procedure::SetEmbedded,
        Procedure::RemoveNode,
        Procedure::SetLimit,
        Procedure::SetJoinUsers,
        Procedure::SetJoinNetworks,
        Procedure::RevokeJoinToken,
        Procedure::SetReplicaWeight,
        Procedure::SetPlacement,
        Procedure::MoveLeader,
        Procedure::MoveReplica,
        Procedure::PauseBalancer,
        Procedure::Cutover,
        Procedure::Cutback,
        Procedure::Verify,
        Procedure::CatchUp,
        Procedure::Reimport,
        Procedure::RepairSource,
        Procedure::HandOver,
        Procedure::EndArchiving,
        Procedure::AcceptArchive,
        Procedure::SetNativeMode,
        Procedure::SetDefaultVoters,
        Procedure::MapRole,
        Procedure::Promote,
    ];

    /// The name without the schema, such as `set_limit`.
    pub fn name(self) -> &'static str {
        match self {
            Procedure::Join => "join",
            Procedure::Remove => "remove",
            Procedure::SetEmbedded => "set_embedded",
            Procedure::RemoveNode => "remove_node",
            Procedure::SetLimit => "set_limit",
            Procedure::SetJoinUsers => "set_join_users",
            Procedure::SetJoinNetworks => "set_join_networks",
            Procedure::RevokeJoinToken => "revoke_join_token",
            Procedure::SetReplicaWeight => "set_replica_weight",
            Procedure::SetPlacement => "set_placement",
            Procedure::SetDefaultVoters => "set_default_voters",
            Procedure::MoveLeader => "move_leader",
            Procedure::MoveReplica => "move_replica",
            Procedure::PauseBalancer => "pause_balancer",
            Procedure::Cutover => "cutover",
            Procedure::Cutback => "cutback",
            Procedure::Verify => "verify",
            Procedure::CatchUp => "catch_up",
            Procedure::Reimport => "reimport",
            Procedure::RepairSource => "repair_source",
            Procedure::HandOver => "hand_over",
            Procedure::EndArchiving => "end_archiving",
            Procedure::AcceptArchive => "accept_archive",
            Procedure::SetNativeMode => "set_native_mode",
            Procedure::MapRole => "map_role",
            Procedure::Promote => "promote",
        }
    }

    /// The inverse of [`Procedure::name`].
    pub fn named(name: &str) -> Option<Procedure> {
        let mut all = Procedure::ALL.into_iter();
        all.find(|procedure| procedure.name() == name)
    }

    /// The oid in `pg_proc`.
    pub fn oid(self) -> u32 {
        FIRST_OID + self as u32
    }

    /// The parameters, in the order of positional arguments.
    pub fn parameters(self) -> Vec<Parameter> {
        let parameter = |name, ty, default| Parameter { name, ty, default };
        let texts = Type::Array(Box::new(Type::Text));
        let option = |name| parameter(name, Type::Bool, Some(Value::Bool(false)));
        let accept = parameter("accept", texts.clone(), Some(Value::Null));
        let endpoint = parameter("endpoint", Type::Uuid, None);
        let database = parameter("database", Type::Text, Some(Value::Null));
        match self {
            Procedure::SetJoinUsers => vec![parameter("users", texts, None)],
            Procedure::SetJoinNetworks => vec![parameter("networks", texts, None)],
            Procedure::RevokeJoinToken => vec![parameter("id", Type::Uuid, None)],
            Procedure::Join => {
                vec![
                    parameter("address", Type::Text, None),
                    parameter("token", Type::Text, None),
                    parameter("tables", texts, Some(Value::Null)),
                    option("replace"),
                    parameter("embedded", Type::Bool, Some(Value::Null)),
                    option("follow"),
                    accept,
                ]
            }
            Procedure::SetLimit => vec![
                parameter("name", Type::Text, None),
                parameter("value", Type::Int8, None),
                parameter("owner", Type::Text, Some(Value::Null)),
            ],
            Procedure::Promote => vec![parameter("id", Type::Int8, None)],
            Procedure::SetReplicaWeight => vec![
                parameter("id", Type::Int8, None),
                parameter("weight", Type::Int4, None),
            ],
            Procedure::SetPlacement => vec![
                parameter("voters", Type::Int4, Some(Value::Null)),
                parameter("read_replicas", Type::Int4, Some(Value::Null)),
                parameter("labels", texts, Some(Value::Null)),
                database,
                parameter("max_read_replicas", Type::Int4, Some(Value::Null)),
            ],
            Procedure::SetDefaultVoters => {
                vec![parameter("voters", Type::Int4, None), option("existing")]
            }
            Procedure::MoveLeader => vec![parameter("node", Type::Int8, None), database],
            Procedure::MoveReplica => vec![
                parameter("from_node", Type::Int8, None),
                parameter("to_node", Type::Int8, None),
                database,
            ],
            Procedure::PauseBalancer => {
                vec![parameter("paused", Type::Bool, Some(Value::Bool(true)))]
            }
            Procedure::EndArchiving | Procedure::AcceptArchive => Vec::new(),
            Procedure::Cutover => vec![accept],
            Procedure::Cutback => vec![option("discard")],
            Procedure::Verify | Procedure::CatchUp | Procedure::RepairSource => Vec::new(),
            Procedure::Reimport => vec![parameter("tables", texts, Some(Value::Null))],
            Procedure::Remove => vec![endpoint],
            Procedure::HandOver => vec![endpoint, accept],
            Procedure::SetNativeMode => vec![parameter("enabled", Type::Bool, None)],
            Procedure::MapRole => vec![
                parameter("name", Type::Text, None),
                parameter("source_name", Type::Text, Some(Value::Null)),
            ],
            Procedure::RemoveNode => vec![parameter("id", Type::Int8, None)],
            Procedure::SetEmbedded => vec![parameter("embedded", Type::Bool, None)],
        }
    }

    /// Returns the parameters as text, as in the output of psql's `\df`.
    pub(crate) fn format_parameters(self, with_defaults: bool) -> String {
        let parameters = self.parameters().into_iter().map(|parameter| {
            let Parameter { name, ty, default } = parameter;
            let ty = type_name(&ty);
            match default {
                Some(Value::Bool(value)) if with_defaults => {
                    format!("IN {name} {ty} DEFAULT {value}")
                }
                Some(_) if with_defaults => format!("IN {name} {ty} DEFAULT NULL::{ty}"),
                _ => format!("IN {name} {ty}"),
            }
        });
        parameters.collect::<Vec<_>>().join(", ")
    }
}
