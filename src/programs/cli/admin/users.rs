//! The command `pyql users`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use clap::builder::PossibleValuesParser;
use pyql_auth::password::random_verifier;
use pyql_base::error::Result;
use pyql_catalog::budget::Limit;
use serde_json::json;

use super::client::{Client, Confirmation, identifier};
use super::examples;
use crate::secret::NewPassword;

#[derive(Subcommand)]
pub(crate) enum Action {
    /// Lists the users. Only an admin sees other users
    #[command(after_help = examples(&["users list --json"]))]
    List,
    /// Creates a user
    #[command(after_help = examples(&["users create ann --new-password-file ann-password"]))]
    Create {
        /// The name of the new user
        name: String,
        /// Makes the user an admin (SUPERUSER)
        #[arg(long)]
        admin: bool,
        #[command(flatten)]
        new_password: NewPassword,
    },
    /// Changes a user's password, which invalidates the user's tokens
    #[command(after_help = examples(&["users set-password ann"]))]
    SetPassword {
        /// The name of the user
        name: String,
        #[command(flatten)]
        new_password: NewPassword,
    },
    /// Drops a user who owns nothing
    #[command(after_help = examples(&["users drop ann"]))]
    Drop {
        /// The name of the user
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Lists the resource limits, and how much of each is used
    #[command(after_help = examples(&["users limits"]))]
    Limits,
    /// Sets a resource limit
    #[command(after_help = examples(&["users set-limit databases_per_user 10 --for ann"]))]
    SetLimit {
        /// The name of the limit
        #[arg(value_parser = PossibleValuesParser::new(Limit::ALL.map(|limit| limit.name())))]
        limit: String,
        /// A count, or a size such as 10GB
        #[arg(required_unless_present = "reset", value_parser = crate::quantities::count_or_bytes)]
        value: Option<u64>,
        /// Returns to the default
        #[arg(long, conflicts_with = "value")]
        reset: bool,
        /// Sets the limit only for this user
        #[arg(long = "for", value_name = "NAME")]
        owner: Option<String>,
    },
}

impl Action {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Action::List => {
                let columns = "name, kind, email";
                client
                    .list(columns, "pyql.users ORDER BY name", json!([]))
                    .await
            }
            Action::Create {
                name,
                admin,
                new_password,
            } => {
                let password = password_clause(client, &new_password.read(&name)?);
                let kind = if admin { "SUPERUSER" } else { "" };
                let sql = format!("CREATE USER {} {kind} {password}", identifier(&name)?);
                client.execute(&sql, &format!("Created user {name}.")).await
            }
            Action::SetPassword { name, new_password } => {
                let password = password_clause(client, &new_password.read(&name)?);
                let sql = format!("ALTER USER {} {password}", identifier(&name)?);
                client
                    .execute(&sql, &format!("Changed the password of {name}."))
                    .await
            }
            Action::Drop { name, confirmation } => {
                confirmation.ask(&format!("drops user {name}"))?;
                let sql = format!("DROP USER {}", identifier(&name)?);
                client.execute(&sql, &format!("Dropped user {name}.")).await
            }
            Action::Limits => {
                let columns = "name, owner, value, used";
                client
                    .list(columns, "pyql.limits ORDER BY name, owner", json!([]))
                    .await
            }
            Action::SetLimit {
                limit,
                value,
                reset,
                owner,
            } => {
                let set = client.sql(
                    "CALL pyql.set_limit($1, $2, $3)",
                    json!([limit, value, owner]),
                );
                let verb = if reset { "Reset" } else { "Set" };
                client.report(&format!("{verb} the limit {limit}."), set.await)
            }
        }
    }
}

/// Hashes a new password here, so that it reaches neither the network nor a log.
fn password_clause(client: &Client, password: &str) -> String {
    let verifier = random_verifier(password, &client.runtime);
    let [salt, stored, server] = [&verifier.salt, &verifier.stored_key, &verifier.server_key]
        .map(|bytes| STANDARD.encode(bytes));
    format!(
        "PASSWORD 'SCRAM-SHA-256${}:{salt}${stored}:{server}'",
        verifier.iterations
    )
}
