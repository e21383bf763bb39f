//! PostgreSQL's protocol at the level of messages, for tests that need details
//! that drivers do not expose.

use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

const VERSION_3_0: u32 = 196_608;

/// The user, password and database of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Login {
    pub(crate) user: &'static str,
    pub(crate) password: &'static str,
    pub(crate) database: String,
}

impl Login {
    /// The superuser of a [`pyql_fixtures::Postgres`].
    pub(crate) fn postgres() -> Login {
        Login {
            user: "test",
            password: "",
            database: "postgres".to_owned(),
        }
    }

    /// Returns the login of the sandbox's user for its data cluster.
    pub(crate) fn demo() -> Login {
        Login {
            user: "demo",
            password: "demo1234",
            database: "company".to_owned(),
        }
    }
}

pub(crate) async fn connect(port: u16) -> Result<TcpStream, String> {
    let connecting = TcpStream::connect(("127.0.0.1", port));
    connecting
        .await
        .map_err(|error| format!("no connection: {error}"))
}

pub(crate) fn packet(body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

pub(crate) fn message(tag: u8, body: &[u8]) -> Vec<u8> {
    [vec![tag], packet(body)].concat()
}

pub(crate) fn startup(login: &Login) -> Vec<u8> {
    let parameters = format!(
        "user\0{}\0database\0{}\0application_name\0tests\0\0",
        login.user, login.database
    );
    packet(&[&VERSION_3_0.to_be_bytes()[..], parameters.as_bytes()].concat())
}

/// Logs in and reads the messages up to the first ReadyForQuery.
pub(crate) async fn authenticate(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    login: &Login,
) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("authentication: {error}");
    stream.write_all(&startup(login)).await.map_err(failed)?;
    stream.flush().await.map_err(failed)?;
    finish_login(stream, login).await
}

/// The part of [`authenticate`] after the startup message.
pub(crate) async fn finish_login(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    login: &Login,
) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("authentication: {error}");
    let mut scram = ScramSha256::new(login.password.as_bytes(), ChannelBinding::unsupported());
    let mut ready = false;
    while !ready {
        let (tag, body) = read_message(stream).await.map_err(failed)?;
        let kind = body.first_chunk().map(|kind| u32::from_be_bytes(*kind));
        let answer = match (tag, kind) {
            (b'R', Some(10)) => {
                let first = scram.message();
                let length = (first.len() as u32).to_be_bytes();
                let name = [SCRAM_SHA_256.as_bytes(), b"\0"].concat();
                Some([&name, &length[..], first].concat())
            }
            (b'R', Some(11)) => {
                scram.update(&body[4..]).map_err(failed)?;
                Some(scram.message().to_vec())
            }
            (b'R', Some(12)) => {
                scram.finish(&body[4..]).map_err(failed)?;
                None
            }
            (b'E', _) => return Err(format!("refused: {}", String::from_utf8_lossy(&body))),
            (tag, _) => {
                ready = tag == b'Z';
                None
            }
        };
        if let Some(answer) = answer {
            let answer = message(b'p', &answer);
            stream.write_all(&answer).await.map_err(failed)?;
            stream.flush().await.map_err(failed)?;
        }
    }
    Ok(())
}

pub(crate) async fn read_message(
    stream: &mut (impl AsyncRead + Unpin),
) -> std::io::Result<(u8, Vec<u8>)> {
    let tag = stream.read_u8().await?;
    let length = stream.read_u32().await? as usize;
    let mut body = vec![0; length.saturating_sub(4)];
    stream.read_exact(&mut body).await?;
    Ok((tag, body))
}
