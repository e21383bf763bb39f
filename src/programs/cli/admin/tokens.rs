//! The command `pyql tokens`.

use clap::Subcommand;
use pyql_auth::token::listed_id;
use pyql_base::error::Result;
use serde_json::json;
use uuid::Uuid;

use super::client::{Client, Confirmation};
use super::examples;
use crate::status::table::cell;

#[derive(Subcommand)]
pub(crate) enum Action {
    /// Lists the join tokens. Their text is not stored
    #[command(after_help = examples(&["tokens list"]))]
    List,
    /// Creates a join token and prints it
    ///
    /// Without --database, an admin's token also admits nodes, which receive all data and keys.
    #[command(after_help = examples(&["tokens create --database shop --valid-for 1h > join-token"]))]
    Create {
        /// Restricts the token to agents that join this database
        #[arg(long, value_name = "NAME")]
        database: Option<String>,
        /// The lifetime of the token, such as 1h [default: 30 days]
        #[arg(long, value_name = "TIME", value_parser = crate::quantities::duration)]
        valid_for: Option<std::time::Duration>,
    },
    /// Revokes a join token. Nodes and agents that have joined with it stay
    #[command(after_help = examples(&["tokens revoke 5ede9b4a-3973-48bd-9398-f597b567aa3d"]))]
    Revoke {
        /// The id that "pyql tokens list" shows
        id: Uuid,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Prints a token that replaces your password in REST requests for an hour
    #[command(after_help = examples(&["tokens login"]))]
    Login,
}

impl Action {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Action::List => {
                let columns = "id, owner, cluster AS database, expires::timestamptz(0) AS expires";
                client
                    .list(columns, "pyql.join_tokens ORDER BY created", json!([]))
                    .await
            }
            Action::Create {
                database,
                valid_for,
            } => {
                let scope = json!({"cluster": database, "seconds": valid_for.map(|duration| duration.as_secs())});
                let token = cell(&client.post("/auth/token/join", scope).await?, "join");
                client.show(&json!({"id": listed_id(&token), "token": token}), &token);
                Ok(())
            }
            Action::Revoke { id, confirmation } => {
                confirmation.ask(&format!("revokes join token {id}"))?;
                let sql = format!("CALL pyql.revoke_join_token('{id}')");
                client
                    .execute(&sql, &format!("Revoked join token {id}."))
                    .await
            }
            Action::Login => {
                let response = client.get("/auth/token/user").await?;
                client.show(&response, &cell(&response, "token"));
                Ok(())
            }
        }
    }
}
