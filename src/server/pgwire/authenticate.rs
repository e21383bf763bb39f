//! Authentication of clients with SCRAM-SHA-256.

use std::sync::Arc;

use bytes::Bytes;
use pgwire::error::PgWireError;
use pgwire::messages::startup::Authentication;
use pyql_base::error::{Error, SqlState};
use pyql_catalog::{Catalog, TokenKey, User};
use pyql_types::datetime::UNIX_EPOCH;

use super::Server;
use super::error::Stop;
use super::frame::put;
use super::introduction::Introduction;
use super::message::MessageReader;
use super::scram::{PLAIN, PLUS, mock_verifier, over_tls, secret};
use super::wire::{Frame, Wire, protocol_fatal};

/// Authenticates the client. If this fails, the error is 28P01 after the same
/// exchange of messages, whatever the reason. The caller sends
/// AuthenticationOk.
pub(super) async fn authenticate(
    server: &Server,
    catalog: &Catalog,
    wire: &mut Wire,
    name: &str,
    introduction: &Introduction,
) -> Result<Arc<User>, Stop> {
    let user = catalog.user_named(name).cloned();
    let certificate = introduction.certificate.as_ref();
    let scram = certificate.map(|der| over_tls(der)).unwrap_or_default();
    let mut mechanisms = vec![PLAIN.to_owned()];
    if scram.supports_channel_binding() {
        mechanisms.insert(0, PLUS.to_owned());
    }
    put(&mut wire.out, &Authentication::SASL(mechanisms));
    wire.flush().await?;

    let frame = password_message(wire).await?;
    let mut reader = MessageReader::new(&frame.body);
    let mechanism = reader.string()?;
    let first = reader.value()?.unwrap_or_default();
    reader.end()?;
    check_mechanism(mechanism, first, scram.supports_channel_binding())?;
    let mock_secret = oldest_key(catalog).map(|key| &*key.0);
    let verifier = user
        .as_ref()
        .and_then(|user| user.verifier.clone())
        .unwrap_or_else(|| mock_verifier(mock_secret.unwrap_or(&server.mock_secret), name));
    let refused = || {
        Stop::Fatal(Error::new(
            SqlState::INVALID_PASSWORD,
            format!("password authentication failed for user \"{name}\""),
        ))
    };
    let (answer, exchange) = scram
        .on_client_first_message_with_secret(first, secret(&verifier))
        .map_err(|_| malformed())?;
    put(
        &mut wire.out,
        &Authentication::SASLContinue(Bytes::from(answer)),
    );
    wire.flush().await?;

    let frame = password_message(wire).await?;
    let proof = match exchange.on_client_final_message(&frame.body) {
        Ok(proof) => Some(proof),
        Err(PgWireError::InvalidPassword(_)) => None,
        Err(_) => return Err(malformed()),
    };
    let client = introduction.client.address;
    let now = server.parts().runtime.unix_micros() + UNIX_EPOCH;
    let proof = if user
        .as_ref()
        .is_some_and(|user| !user.options.has_expired(now))
    {
        proof
    } else {
        None
    };
    let delayed = server.logins.delay(client, Some(name), proof.is_some());
    delayed.await.map_err(Stop::Fatal)?;
    let proof = proof.ok_or_else(refused)?;
    put(
        &mut wire.out,
        &Authentication::SASLFinal(Bytes::from(proof)),
    );
    match user.ok_or_else(refused)? {
        user if user.options.no_login => Err(Stop::Fatal(Error::new(
            SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
            format!("role \"{name}\" is not permitted to log in"),
        ))),
        user => Ok(user),
    }
}

/// Fails unless the chosen mechanism was offered and agrees with the first message.
fn check_mechanism(mechanism: &str, first: &[u8], can_bind: bool) -> Result<(), Stop> {
    let binds = first.starts_with(b"p=");
    let offered = mechanism == PLAIN || mechanism == PLUS && can_bind;
    if !offered {
        return Err(protocol_fatal(
            "client selected an invalid SASL authentication mechanism",
        ));
    }
    if binds != (mechanism == PLUS) {
        return Err(protocol_fatal("SCRAM channel binding check failed"));
    }
    Ok(())
}

/// The secret for the salts of unknown users, which like real salts should outlast a key rotation.
fn oldest_key(catalog: &Catalog) -> Option<&TokenKey> {
    let rotation = &catalog.key_rotation;
    let retired = if rotation.completed > 0 {
        rotation.other_keys().last()
    } else {
        None
    };
    retired.or(catalog.token_key.as_ref())
}

fn malformed() -> Stop {
    protocol_fatal("malformed SCRAM message")
}

async fn password_message(wire: &mut Wire) -> Result<Frame, Stop> {
    let frame = wire.frame().await?;
    if frame.tag != b'p' {
        return Err(protocol_fatal(format!(
            "expected SASL response, got message type {}",
            frame.tag
        )));
    }
    if frame.body.is_empty() {
        return Err(malformed());
    }
    Ok(frame)
}

#[cfg(test)]
mod tests {
    use pyql_catalog::key_rotation::RotationStep::{Activate, Prepare};

    use super::*;

    #[test]
    fn salts_of_unknown_users_outlast_rotations() {
        let key = |byte: u8| TokenKey(vec![byte]);
        let mut catalog = Catalog {
            token_key: Some(key(0)),
            ..Catalog::default()
        };
        for step in [
            Prepare(key(1)),
            Activate(key(1)),
            Prepare(key(2)),
            Activate(key(2)),
        ] {
            catalog.rotate_key(&step).unwrap();
            assert_eq!(oldest_key(&catalog), Some(&key(0)));
        }
    }
}
