//! Credentials in the headers of a request.
//!
//! The original API uses the header `Authentication`. The standard header
//! `Authorization` is read if it is missing.

use std::fmt;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};

/// The maximum length of a header value; longer ones are refused.
const MAX_HEADER_BYTES: usize = 8192;

/// Accepts base64 with or without padding.
const OPTIONAL_PADDING: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The credentials of a request, not yet verified.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    /// A user's name and password, from the scheme `Basic`.
    Password {
        /// The text before the first colon.
        user: String,
        /// The password in clear text.
        password: String,
    },
    /// A [token](crate::token) or an [API key](crate::api_key).
    Token(String),
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Credentials::Password { user, .. } => write!(f, "Password({user:?}, …)"),
            Credentials::Token(_) => f.write_str("Token(…)"),
        }
    }
}

/// The reason why a header contains no credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderError {
    /// The request has no header with credentials.
    Missing,
    /// Neither Basic nor Token, or nothing after the scheme.
    Scheme,
    /// Basic, but not followed by `user:password` in base64.
    Malformed,
}

impl HeaderError {
    /// The text of the error for the client. It never quotes the header.
    pub fn message(self) -> &'static str {
        match self {
            HeaderError::Missing => "missing Authentication",
            HeaderError::Scheme => {
                "unsupported Authentication, expected Basic <base64> or Token <jwt>"
            }
            HeaderError::Malformed => {
                "malformed Basic Authentication, expected base64 of user:password"
            }
        }
    }
}

/// Reads the credentials from the two headers that may contain them.
pub fn credentials(
    authentication: Option<&[u8]>,
    authorization: Option<&[u8]>,
) -> Result<Credentials, HeaderError> {
    let value = authentication
        .or(authorization)
        .ok_or(HeaderError::Missing)?;
    if value.len() > MAX_HEADER_BYTES {
        return Err(HeaderError::Scheme);
    }
    let value = std::str::from_utf8(value).map_err(|_| HeaderError::Scheme)?;
    let (scheme, rest) = value.trim().split_once(' ').ok_or(HeaderError::Scheme)?;
    let rest = rest.trim();
    match scheme {
        _ if scheme.eq_ignore_ascii_case("basic") => basic(rest),
        _ if scheme.eq_ignore_ascii_case("token") => Ok(Credentials::Token(rest.to_owned())),
        _ => Err(HeaderError::Scheme),
    }
}

fn basic(encoded: &str) -> Result<Credentials, HeaderError> {
    let decoded = OPTIONAL_PADDING
        .decode(encoded)
        .map_err(|_| HeaderError::Malformed)?;
    let text = String::from_utf8(decoded).map_err(|_| HeaderError::Malformed)?;
    // `echo user:password | base64` leaves one newline at the end; blanks
    // before it may belong to the password.
    let text = text
        .strip_suffix("\r\n")
        .or_else(|| text.strip_suffix('\n'))
        .unwrap_or(&text);
    let (user, password) = text.split_once(':').ok_or(HeaderError::Malformed)?;
    Ok(Credentials::Password {
        user: user.to_owned(),
        password: password.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn password(user: &str, password: &str) -> Result<Credentials, HeaderError> {
        Ok(Credentials::Password {
            user: user.to_owned(),
            password: password.to_owned(),
        })
    }

    #[test]
    fn credentials_are_parsed_from_headers() {
        let encode = |text: &str| format!("Basic {}", OPTIONAL_PADDING.encode(text));
        let cases = [
            (encode("admin:abcd1234\n"), password("admin", "abcd1234")),
            (encode("admin:abcd1234"), password("admin", "abcd1234")),
            (encode("admin:abcd \r\n"), password("admin", "abcd ")),
            (encode("a:b:c\n\n"), password("a", "b:c\n")),
            (encode("a:"), password("a", "")),
            (encode("a"), Err(HeaderError::Malformed)),
            ("Basic YTpi".to_owned(), password("a", "b")),
            ("basic YTpiYw".to_owned(), password("a", "bc")),
            ("Basic %%%".to_owned(), Err(HeaderError::Malformed)),
            ("Basic /w==".to_owned(), Err(HeaderError::Malformed)),
            ("Basic".to_owned(), Err(HeaderError::Scheme)),
            ("Basic ".to_owned(), Err(HeaderError::Scheme)),
            ("Bearer x".to_owned(), Err(HeaderError::Scheme)),
            (String::new(), Err(HeaderError::Scheme)),
            (
                "Token a.b.c \n".to_owned(),
                Ok(Credentials::Token("a.b.c".to_owned())),
            ),
        ];
        for (header, expected) in cases {
            let header = header.as_bytes();
            assert_eq!(credentials(Some(header), None), expected, "{header:?}");
            assert_eq!(credentials(None, Some(header)), expected, "{header:?}");
        }
        assert_eq!(credentials(None, None), Err(HeaderError::Missing));
    }

    #[test]
    fn debug_does_not_print_secrets() {
        let shown = format!("{:?}", password("a", "secret"));
        assert!(!shown.contains("secret"), "{shown}");
        let shown = format!("{:?}", Credentials::Token("secret".to_owned()));
        assert!(!shown.contains("secret"), "{shown}");
    }
}
