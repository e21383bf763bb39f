//! Starts a session on an open socket: the startup message, and authentication.

use std::io;

use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};
use postgres_protocol::message::backend::{AuthenticationSaslBody, Message};
use postgres_protocol::message::frontend;
use pyql_db_server::tls::Encryption;

use super::socket::Opened;
use super::wire::Wire;
use super::{ClientError, Result};
use crate::address::{Address, Host, Method, Mode, Wish};

/// A session that is ready for its first request.
pub(super) struct Admission {
    pub(super) wire: Wire,
    /// See [`Opened::encryption`].
    pub(super) encryption: Encryption,
    pub(super) process: i32,
    pub(super) secret: i32,
    /// `in_hot_standby` and `default_transaction_read_only`, if the server has reported them.
    pub(super) is_standby: Option<bool>,
    pub(super) is_read_only: Option<bool>,
}

struct Login<'a> {
    wire: Wire,
    address: &'a Address,
    host: &'a Host,
    certificate_hash: Option<Vec<u8>>,
}

pub(super) async fn log_in(opened: Opened, address: &Address, host: &Host) -> Result<Admission> {
    if address.security.client_certificate == Wish::Required && !opened.has_sent_certificate {
        return Err(unacceptable(
            "sslcertmode=require needs a client certificate, and a server that asks for it",
        ));
    }
    let mut login = Login {
        wire: Wire::new(opened.socket),
        address,
        host,
        certificate_hash: opened.certificate_hash,
    };
    login.send(|out| frontend::startup_message(startup_parameters(address), out))?;
    login.authenticate().await?;

    let mut admission = Admission {
        wire: login.wire,
        encryption: opened.encryption,
        process: 0,
        secret: 0,
        is_standby: None,
        is_read_only: None,
    };
    admission.wire.end_login();
    loop {
        match receive(&mut admission.wire).await? {
            Message::BackendKeyData(key) => {
                admission.process = key.process_id();
                admission.secret = key.secret_key();
            }
            Message::ParameterStatus(status) => {
                let is_on = status.value().ok().map(|value| value == "on");
                match status.name() {
                    Ok("in_hot_standby") => admission.is_standby = is_on,
                    Ok("default_transaction_read_only") => admission.is_read_only = is_on,
                    _ => {}
                }
            }
            Message::ReadyForQuery(_) => return Ok(admission),
            _ => return Err(ClientError::unexpected()),
        }
    }
}

/// The server applies these in order, after `options`. So it checks the URL's encoding, and uses UTF-8.
fn startup_parameters(address: &Address) -> impl Iterator<Item = (&str, &str)> {
    let replication = (address.mode == Mode::Replication).then_some("database");
    let parameters = [
        ("user", Some(address.user.as_str())),
        ("database", Some(address.database.as_str())),
        ("replication", replication),
        ("options", address.options.as_deref()),
        ("application_name", address.application_name.as_deref()),
        ("client_encoding", address.client_encoding.as_deref()),
        ("client_encoding", Some("UTF8")),
    ];
    let parameters = parameters.into_iter();
    parameters.filter_map(|(name, value)| Some((name, value?)))
}

/// Returns the next message that is neither an error nor a notice.
async fn receive(wire: &mut Wire) -> Result<Message> {
    loop {
        match wire.receive().await?.parse()? {
            Message::ErrorResponse(body) => return Err(ClientError::reported(body.fields())),
            Message::NoticeResponse(_) => {}
            message => return Ok(message),
        }
    }
}

impl Login<'_> {
    fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<()> {
        let mut messages = BytesMut::new();
        write(&mut messages).map_err(ClientError::of_message)?;
        self.wire.send(messages);
        Ok(())
    }

    async fn authenticate(&mut self) -> Result<()> {
        match receive(&mut self.wire).await? {
            Message::AuthenticationOk => return self.allow(Method::None),
            Message::AuthenticationCleartextPassword => {
                let password = self.password_for(Method::Password)?;
                self.send(|out| frontend::password_message(&password, out))?;
            }
            Message::AuthenticationMd5Password(body) => {
                let password = self.password_for(Method::Md5)?;
                let hash = md5_hash(self.address.user.as_bytes(), &password, body.salt());
                self.send(|out| frontend::password_message(hash.as_bytes(), out))?;
            }
            Message::AuthenticationSasl(offer) => self.scram(&offer).await?,
            Message::AuthenticationGss | Message::AuthenticationSspi => {
                return Err(unacceptable("the server asks for GSSAPI, which pyql lacks"));
            }
            _ => return Err(ClientError::unexpected()),
        }
        match receive(&mut self.wire).await? {
            Message::AuthenticationOk => Ok(()),
            _ => Err(ClientError::unexpected()),
        }
    }

    /// Fails if the URL does not allow the method that the server has chosen.
    fn allow(&self, method: Method) -> Result<()> {
        let security = &self.address.security;
        let parameter = if !security.methods.contains(&method) {
            "require_auth"
        } else if security.channel_binding == Wish::Required && method != Method::Scram {
            "channel_binding=require"
        } else {
            return Ok(());
        };
        Err(unacceptable(format!(
            "the server's method of authentication is {}, which {parameter} does not allow",
            method.name()
        )))
    }

    fn password_for(&self, method: Method) -> Result<Vec<u8>> {
        self.allow(method)?;
        let password = self.address.password(self.host);
        password.ok_or_else(|| unacceptable("the server asks for a password, and none is given"))
    }

    /// Succeeds only once the server has proved that it knows the password too.
    async fn scram(&mut self, offer: &AuthenticationSaslBody) -> Result<()> {
        let password = self.password_for(Method::Scram)?;
        let offered: Vec<_> = (offer.mechanisms().collect()).map_err(ClientError::of_message)?;
        let (mechanism, binding) = self.mechanism(&offered)?;
        let mut scram = ScramSha256::new(&password, binding);
        self.send(|out| frontend::sasl_initial_response(mechanism, scram.message(), out))?;

        let unproved = |error| unacceptable(format!("the server has failed SCRAM: {error}"));
        let Message::AuthenticationSaslContinue(challenge) = receive(&mut self.wire).await? else {
            return Err(ClientError::unexpected());
        };
        scram.update(challenge.data()).map_err(unproved)?;
        self.send(|out| frontend::sasl_response(scram.message(), out))?;
        let Message::AuthenticationSaslFinal(proof) = receive(&mut self.wire).await? else {
            return Err(ClientError::unexpected());
        };
        scram.finish(proof.data()).map_err(unproved)
    }

    fn mechanism(&mut self, offered: &[&str]) -> Result<(&'static str, ChannelBinding)> {
        let wish = self.address.security.channel_binding;
        let hash = self.certificate_hash.take();
        match if wish == Wish::Never { None } else { hash } {
            Some(hash) if offered.contains(&SCRAM_SHA_256_PLUS) => Ok((
                SCRAM_SHA_256_PLUS,
                ChannelBinding::tls_server_end_point(hash),
            )),
            _ if wish == Wish::Required => Err(unacceptable(
                "channel_binding=require needs TLS, and a server that offers SCRAM-SHA-256-PLUS",
            )),
            _ if !offered.contains(&SCRAM_SHA_256) => {
                Err(unacceptable("the server asks for an unknown kind of login"))
            }
            // This lets the server notice if somebody has removed its offer.
            Some(_) => Ok((SCRAM_SHA_256, ChannelBinding::unrequested())),
            None => Ok((SCRAM_SHA_256, ChannelBinding::unsupported())),
        }
    }
}

fn unacceptable(cause: impl Into<String>) -> ClientError {
    ClientError::Unacceptable(cause.into())
}
