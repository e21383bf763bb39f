//! The credentials for S3, from the first source in AWS's usual chain that is configured:
//! environment variables, a profile, a web identity as in Kubernetes, a container's endpoint, or
//! the instance metadata service.
//!
//! `object_store` fetches and renews temporary credentials. It does not read profiles.
//!
//! Not handled: profiles that run a program, or that sign in and assume roles by themselves.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider};
use object_store::{RetryConfig, StaticCredentialProvider};
use pyql_base::error::{Error, Result};
use pyql_base::text_file::{TextFile, TextFileError};

use crate::http::{Http, Limits};
use crate::transport::invalid_argument;

/// The bounds of a request for temporary credentials. Most machines have no metadata service, so
/// the connect timeout is short.
const LIMITS: Limits = Limits {
    connect_timeout: Duration::from_secs(2),
    request_timeout: Duration::from_secs(10),
    response_bytes_max: 1 << 20,
};

/// The environment variables that configure a source of temporary credentials.
#[rustfmt::skip]
const ROLE_VARIABLES: [(&str, AmazonS3ConfigKey); 8] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", AmazonS3ConfigKey::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", AmazonS3ConfigKey::RoleArn),
    ("AWS_ROLE_SESSION_NAME", AmazonS3ConfigKey::RoleSessionName),
    ("AWS_ENDPOINT_URL_STS", AmazonS3ConfigKey::StsEndpoint),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", AmazonS3ConfigKey::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", AmazonS3ConfigKey::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", AmazonS3ConfigKey::ContainerAuthorizationTokenFile),
    ("AWS_EC2_METADATA_SERVICE_ENDPOINT", AmazonS3ConfigKey::MetadataEndpoint),
];

/// Chooses the source of credentials. This sends no request.
pub(crate) fn provider(region: &str) -> Result<AwsCredentialProvider> {
    let keys = match keys(|name| variable(&name.to_uppercase())) {
        None => from_profile()?,
        keys => keys,
    };
    match keys {
        Some(keys) => Ok(Arc::new(StaticCredentialProvider::new(keys))),
        None => from_role(region),
    }
}

/// The error if no source has credentials. A source's own error could quote its response.
pub(crate) fn missing() -> Error {
    invalid_argument(
        "S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a profile, or a role that can be assumed",
    )
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn keys(lookup: impl Fn(&str) -> Option<String>) -> Option<AwsCredential> {
    Some(AwsCredential {
        key_id: lookup("aws_access_key_id")?,
        secret_key: lookup("aws_secret_access_key")?,
        token: lookup("aws_session_token"),
    })
}

fn from_profile() -> Result<Option<AwsCredential>> {
    let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
    for (name, default) in [
        ("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials"),
        ("AWS_CONFIG_FILE", "~/.aws/config"),
    ] {
        let path = variable(name).unwrap_or_else(|| default.to_owned());
        let path = match (path.strip_prefix("~/"), std::env::home_dir()) {
            (Some(rest), Some(home)) => home.join(rest),
            _ => PathBuf::from(&path),
        };
        let file = match TextFile::read(&path) {
            // The next source of the chain may have credentials.
            Err(TextFileError::Unreadable { .. }) => continue,
            read => read?,
        };
        // Comments and other profiles may be in any encoding.
        let entries = profile_entries(file.lossy_text(), &profile);
        let found = keys(|key| entries.get(key).map(|(_, value)| (*value).to_owned()));
        if found.is_some() {
            for (index, _) in entries.values() {
                file.check_line(*index)?;
            }
            return Ok(found);
        }
    }
    Ok(None)
}

/// Returns the keys that begin with `aws_` in the section `[NAME]` or `[profile NAME]` of an INI file,
/// each with the index of its line and its value.
fn profile_entries<'a>(text: &'a str, profile: &str) -> BTreeMap<&'a str, (usize, &'a str)> {
    let mut entries = BTreeMap::new();
    let mut section = "";
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            section = name.strip_prefix("profile ").unwrap_or(name).trim();
        } else if let Some((name, value)) = line.split_once('=')
            && section == profile
            && name.starts_with("aws_")
        {
            let value = value.trim().trim_matches(['"', '\'']);
            entries.entry(name.trim()).or_insert((index, value));
        }
    }
    entries
}

fn from_role(region: &str) -> Result<AwsCredentialProvider> {
    let is_set = |name| variable(name).is_some();
    let has_role = is_set("AWS_WEB_IDENTITY_TOKEN_FILE") && is_set("AWS_ROLE_ARN")
        || is_set("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
        || is_set("AWS_CONTAINER_CREDENTIALS_FULL_URI");
    let disabled = variable("AWS_EC2_METADATA_DISABLED");
    if !has_role && disabled.is_some_and(|disabled| disabled.eq_ignore_ascii_case("true")) {
        return Err(missing());
    }
    let mut http = Http::new("a source of credentials".to_owned(), LIMITS)?;
    http.authorization =
        variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").and_then(|token| token.parse().ok());
    // The library offers its sources only as part of a client for a bucket.
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name("unused")
        .with_region(region)
        .with_http_connector(http)
        .with_retry(RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        })
        // The library ignores a container's full URI without a token file, which is optional.
        .with_config(
            AmazonS3ConfigKey::ContainerAuthorizationTokenFile,
            "/dev/null",
        );
    if region.starts_with("cn-") {
        let endpoint = format!("https://sts.{region}.amazonaws.com.cn");
        builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, endpoint);
    }
    let mode = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE");
    if mode.is_some_and(|mode| mode.eq_ignore_ascii_case("ipv6")) {
        builder = builder.with_metadata_endpoint("http://[fd00:ec2::254]");
    }
    for (name, key) in ROLE_VARIABLES {
        if let Some(value) = variable(name) {
            builder = builder.with_config(key, value);
        }
    }
    Ok(builder
        .build()
        .map_err(|_| missing())?
        .credentials()
        .clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profiles_have_only_their_own_keys() {
        let text = "[default]\n# aws_key = old\naws_key = a==\r\n[empty]\n[profile work] ; b\naws_key=\"b\"";
        let value = |profile| Some(profile_entries(text, profile).get("aws_key")?.1);
        assert_eq!(value("default"), Some("a=="));
        assert_eq!(value("work"), Some("b"));
        assert_eq!((value("empty"), value("other")), (None, None));
    }
}
