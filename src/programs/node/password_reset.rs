//! Resets the password of an admin for someone who can write to a running node's data directory.
//!
//! The command leaves a file there, and the node logs the change like `ALTER USER`. No secret is
//! involved that a copy of the directory would reveal, and the leader refuses a removed node.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use pyql_auth::password::random_verifier;
use pyql_auth::{account, audit};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::platform;
use pyql_base::runtime::Runtime;
use pyql_catalog::ScramVerifier;
use pyql_catalog::role::Attributes;
use pyql_endpoint::directory::{failed, keep};
use pyql_manager::Groups;
use pyql_raft::command::CatalogCommand;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::directory::stored;
use super::group_file::GroupFile;

const REQUEST_FILE: &str = "password-reset";
const RESPONSE_FILE: &str = "password-reset-result";

/// The interval at which the node looks for a request, and the command for the response.
const POLL_PERIOD: Duration = Duration::from_secs(1);

/// The timeout for the node to take a request.
const PICKUP_MAX: Duration = Duration::from_secs(10);

/// The timeout for the node to log the change.
const CHANGE_MAX: Duration = Duration::from_secs(20);

#[derive(Serialize, Deserialize)]
struct Request {
    id: Uuid,
    user: String,
    verifier: ScramVerifier,
}

#[derive(Serialize, Deserialize)]
struct Response {
    id: Uuid,
    error: Option<String>,
}

/// Asks the node that runs on `data` to give an admin a new password, and waits for the outcome.
/// The admin can then log in even after `NOLOGIN` or `VALID UNTIL`.
pub async fn reset_password(
    data: &Path,
    user: &str,
    password: &str,
    runtime: &Runtime,
) -> Result<()> {
    check_directory(data, runtime)?;
    let disk = runtime.disk();
    let id = runtime.random_uuid();
    let request_file = data.join(REQUEST_FILE);
    let response_file = data.join(RESPONSE_FILE);
    let request = Request {
        id,
        user: user.to_owned(),
        verifier: random_verifier(password, runtime),
    };
    write(runtime, &request_file, &request)?;
    let began = runtime.now();
    while runtime.now().since(began) < PICKUP_MAX + CHANGE_MAX {
        runtime.sleep(POLL_PERIOD).await;
        if let Some(response) =
            stored::<Response>(&response_file, runtime)?.filter(|response| response.id == id)
        {
            let _ = disk.remove(&response_file);
            return response
                .error
                .map_or(Ok(()), |message| Err(refused(message)));
        }
        if runtime.now().since(began) > PICKUP_MAX && disk.exists(&request_file) {
            disk.remove(&request_file)
                .map_err(|error| failed("remove", &request_file, &error))?;
            let message = format!("no node of this version runs on {}", data.display());
            return Err(refused(message).hint("Start the node, or use another node's machine."));
        }
    }
    Err(unconfirmed())
}

/// Explains the usual mistakes early. Security does not depend on these checks.
fn check_directory(data: &Path, runtime: &Runtime) -> Result<()> {
    let log = data.join("log");
    let shown = data.display();
    let owner = match log.metadata() {
        Ok(metadata) => metadata.uid(),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(refused(format!(
                "{shown} is not the data directory of a node"
            )));
        }
        Err(error) => return Err(failed("read", &log, &error)),
    };
    if owner != platform::user_id() {
        // The node could not read the request.
        let hint = format!("Run this command as that user: sudo -u '#{owner}' …");
        return Err(refused(format!("{shown} belongs to another user")).hint(hint));
    }
    if GroupFile::read(runtime, data)?.is_some_and(|file| file.is_removed()) {
        let message = format!("the node of {shown} was removed from its cluster");
        return Err(refused(message).hint("Use the data directory of a current node."));
    }
    Ok(())
}

/// Answers requests. Never returns.
pub(super) async fn serve(groups: &Groups, data: &Path) {
    let runtime = &groups.parts().runtime;
    let file = data.join(REQUEST_FILE);
    // An interrupted command or a restored snapshot must not set a password later.
    let _ = runtime.disk().remove(&file);
    loop {
        runtime.tick(POLL_PERIOD).await;
        let disk = runtime.disk();
        let path = file.clone();
        let take = move || {
            disk.read(&path)
                .and_then(|bytes| disk.remove(&path).map(|()| bytes))
        };
        let taken = runtime.blocking(take).await.ok();
        let Some(request) = taken.and_then(|bytes| serde_json::from_slice::<Request>(&bytes).ok())
        else {
            continue;
        };
        let changed = runtime.timeout(CHANGE_MAX, change(groups, &request)).await;
        let error = changed.unwrap_or_else(|_| Err(unconfirmed())).err();
        let error = error.map(|error| error.message().to_owned());
        tracing::warn!(target: audit::TARGET, user = request.user, error, "password reset through the data directory");
        let response = Response {
            id: request.id,
            error,
        };
        if let Err(error) = write(runtime, &data.join(RESPONSE_FILE), &response) {
            tracing::warn!(%error, "the result of a password reset was not stored");
        }
    }
}

async fn change(groups: &Groups, request: &Request) -> Result<()> {
    let node = &groups.parts().logs.node;
    node.lease.confirm().await?;
    let catalog = node.catalog();
    let Some(user) = catalog
        .user_named(&request.user)
        .filter(|user| account::is_admin(user))
    else {
        let admins = catalog
            .users
            .values()
            .filter(|user| account::is_admin(user));
        let names = admins
            .map(|admin| admin.name.as_str())
            .collect::<Vec<_>>()
            .join(", ");
        return Err(refused(format!(
            "\"{}\" is not an admin; the admins are: {names}",
            request.user
        )));
    };
    let command = CatalogCommand::AlterUser {
        id: user.id,
        verifier: Some(request.verifier.clone()),
        without_password: false,
        kind: None,
        attributes: Attributes {
            login: Some(true),
            valid_until: user.options.valid_until.map(|_| i64::MAX),
            ..Attributes::default()
        },
    };
    groups.system.following().admin().change(command).await
}

fn write(runtime: &Runtime, path: &Path, value: &impl Serialize) -> Result<()> {
    let text = serde_json::to_vec(value).map_err(|error| Error::internal(error.to_string()))?;
    keep(runtime, path, &text)
}

fn refused(message: String) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

fn unconfirmed() -> Error {
    Error::unavailable(
        "the reset was not confirmed in time: make sure that most nodes run, and repeat it",
    )
}
