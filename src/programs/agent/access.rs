//! Who may use the agent: one local user with a password, and the holders of
//! tokens that this agent has signed. Once the agent has joined, neither has access unless the
//! operator has asked for a local user, because nothing that changes in the cluster reaches them.
//!
//! The key that signs tokens never leaves the data directory. Without the file,
//! a new key is made, and all earlier tokens are invalid.

use std::net::SocketAddr;
use std::path::Path;

use axum::http::StatusCode;
use pyql_auth::header::Credentials;
use pyql_auth::password::SALT_BYTES;
use pyql_auth::token::{KEY_BYTES, Purpose, TokenError};
use pyql_auth::{password, same_secret, token};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_catalog::ScramVerifier;
use pyql_endpoint::directory::{failed, keep};
use pyql_http::credentials::Passwords;
use pyql_http::error::Failure;
use pyql_http::now;
use pyql_listener::logins::Logins;
use pyql_rpc::keys::{Key, TOKEN_SUFFIX_SEPARATOR};
use pyql_types::id::UserId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::config::{Config, LocalLogin};
use super::identity::ENDPOINTS_FILE;
use super::pairing::{PAIRING_FILE, Pairing};

/// The file in the data directory with the key that signs tokens.
const KEY_FILE: &str = "token_key";
const USER_FILE: &str = "user";

/// The id in the tokens of this agent's own service account.
const SERVICE: UserId = UserId(Uuid::nil());

pub(super) struct Access {
    key: [u8; KEY_BYTES],
    user: Option<User>,
    /// Whether the user keeps its access after a join.
    is_requested: bool,
    passwords: Passwords,
    pub(super) logins: Logins,
    pub(super) pairing: Pairing,
}

/// The local user, as it is stored.
#[derive(Serialize, Deserialize)]
struct User {
    id: UserId,
    name: String,
    verifier: ScramVerifier,
    /// Whether the user is from [`LocalLogin::Requested`], which each start must repeat.
    #[serde(default)]
    is_requested: bool,
}

impl Access {
    /// Reads the key and the user, and stores them if they are new.
    pub(super) fn load(config: &Config, runtime: &Runtime) -> Result<Access> {
        let key_file = config.data.join(KEY_FILE);
        let key = match read(runtime, &key_file)? {
            Some(key) => <[u8; KEY_BYTES]>::try_from(key).map_err(|_| damaged(&key_file))?,
            None => {
                // The key of the nodes belongs to the earlier token.
                let paired = config.data.join(PAIRING_FILE);
                let removed = runtime.disk().remove(&paired);
                removed.map_err(|error| failed("remove", &paired, &error))?;
                let mut key = [0; KEY_BYTES];
                runtime.random_bytes(&mut key);
                keep(runtime, &key_file, &key)?;
                key
            }
        };
        let token = token_of(&key).ok_or_else(|| Error::internal("the token cannot be signed"))?;
        let pairing = Pairing::load(&config.data, &key, &token, runtime)?;
        Ok(Access {
            user: load_user(config, &pairing, runtime)?,
            is_requested: matches!(config.login, LocalLogin::Requested(..)),
            pairing,
            key,
            logins: Logins::default(),
            passwords: Passwords::new(rand::random()),
        })
    }

    /// The name of the local user.
    pub(super) fn user_name(&self) -> Option<String> {
        self.user().map(|user| user.name.clone())
    }

    /// A token that only opens the REST API. The nodes' key derives from the token that names the
    /// agent's public key, and this one lacks it. Both end with the same key rotation.
    pub(super) fn rest_token(&self) -> Option<String> {
        let signed = token::service_token(&self.key, SERVICE)?;
        Some(match split_suffix(&self.pairing.token()).1 {
            "" => signed,
            suffix => format!("{signed}{TOKEN_SUFFIX_SEPARATOR}{suffix}"),
        })
    }

    /// The user who can log in now.
    fn user(&self) -> Option<&User> {
        let has_access = self.is_requested || !self.pairing.has_been_paired();
        if has_access { self.user.as_ref() } else { None }
    }

    pub(super) async fn check(
        &self,
        client: Option<SocketAddr>,
        credentials: Credentials,
    ) -> Result<(), Failure> {
        let Some(own) = self.user() else {
            let text = "this agent has no local user: send the request to a node, or start the agent with --local-user";
            return Err(Failure::error(StatusCode::UNAUTHORIZED, text));
        };
        match credentials {
            Credentials::Password { user, password } => {
                let known = (own.name == user).then_some((own.id, &own.verifier));
                let attempt = self.logins.attempt(client, &user);
                self.passwords.check(attempt, known, password).await
            }
            Credentials::Token(text) => {
                let refused = |text: String| Failure::error(StatusCode::UNAUTHORIZED, text);
                let (signed, suffix) = split_suffix(&text);
                if !same_secret(
                    suffix.as_bytes(),
                    split_suffix(&self.pairing.token()).1.as_bytes(),
                ) {
                    return Err(refused(TokenError::Invalid.to_string()));
                }
                let checked = token::check(&self.key, signed, now());
                let checked = checked.map_err(|error| refused(error.to_string()))?;
                match (checked.purpose, checked.id) {
                    (Purpose::Use, SERVICE) => Ok(()),
                    _ => Err(refused("un-authorized access".to_owned())),
                }
            }
        }
    }
}

/// Returns the user that the configuration asks for, and stores it. If that ends an earlier login,
/// the token that the login could fetch ends too.
fn load_user(config: &Config, pairing: &Pairing, runtime: &Runtime) -> Result<Option<User>> {
    let file = config.data.join(USER_FILE);
    let stored = read(runtime, &file)?.map(|bytes| serde_json::from_slice::<User>(&bytes));
    let stored = stored.transpose().map_err(|_| damaged(&file))?;
    let wanted = match &config.login {
        LocalLogin::Requested(name, password) => Some((name, password, true)),
        LocalLogin::Refused => None,
        LocalLogin::UntilJoined(_) if pairing.has_been_paired() => None,
        LocalLogin::UntilJoined(Some((name, password))) => Some((name, password, false)),
        // Version 0.5.0 has stored the login with which an agent joined.
        LocalLogin::UntilJoined(None)
            if runtime.disk().exists(&config.data.join(ENDPOINTS_FILE))
                || stored.as_ref().is_some_and(|user| user.is_requested) =>
        {
            None
        }
        LocalLogin::UntilJoined(None) => return Ok(stored),
    };
    let user = wanted
        .map(|(name, password, is_requested)| new_user(name, password, is_requested, runtime))
        .transpose()?;
    if let Some(stored) = stored {
        let is_same = wanted.is_some_and(|(name, password, _)| {
            *name == stored.name && password::check(password, &stored.verifier)
        });
        if !is_same {
            pairing.renew_token(&config.data, runtime)?;
            tracing::warn!(
                user = stored.name,
                "the agent's earlier login and its token have ended; after a join, only --local-user gives a login"
            );
        }
    }
    match &user {
        Some(user) => {
            let bytes = serde_json::to_vec(user);
            let bytes = bytes.map_err(|error| Error::internal(error.to_string()))?;
            keep(runtime, &file, &bytes)?;
        }
        None => {
            let removed = runtime.disk().remove(&file);
            removed.map_err(|error| failed("remove", &file, &error))?;
        }
    }
    Ok(user)
}

fn split_suffix(token: &str) -> (&str, &str) {
    token
        .split_once(TOKEN_SUFFIX_SEPARATOR)
        .unwrap_or((token, ""))
}

fn token_of(key: &[u8; KEY_BYTES]) -> Option<String> {
    let public = Key::of_server(key).ok()?.public();
    token::with_public_key(key, &token::service_token(key, SERVICE)?, public)
}

fn read(runtime: &Runtime, path: &Path) -> Result<Option<Vec<u8>>> {
    let disk = runtime.disk();
    if !disk.exists(path) {
        return Ok(None);
    }
    let bytes = disk.read(path);
    bytes
        .map(Some)
        .map_err(|error| failed("read", path, &error))
}

fn damaged(path: &Path) -> Error {
    let message = format!("{} is damaged", path.display());
    let hint = "Remove it: it is made again, and earlier tokens and passwords are invalid.";
    Error::new(SqlState::DATA_CORRUPTED, message).hint(hint)
}

fn new_user(name: &str, password: &str, is_requested: bool, runtime: &Runtime) -> Result<User> {
    let wrong = |message| Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    if name.is_empty() || name.contains(':') {
        return wrong("the user's name must not be empty or contain ':'");
    }
    if password.is_empty() || password.len() > password::MAX_PASSWORD_BYTES {
        return wrong("the user's password is empty or too long");
    }
    let mut salt = [0; SALT_BYTES];
    runtime.random_bytes(&mut salt);
    Ok(User {
        id: UserId(runtime.random_uuid()),
        name: name.to_owned(),
        verifier: password::verifier(password, &salt),
        is_requested,
    })
}
