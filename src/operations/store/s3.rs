//! Files in a bucket of S3 or of a compatible server, through `object_store`.
//!
//! Error messages never contain credentials.

use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{BackoffConfig, ObjectStoreExt, RetryConfig};
use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use reqwest::Url;
use reqwest::header::HeaderValue;

use crate::http::{self, Http, Limits};
use crate::transport::invalid_argument;
use crate::{Listed, credentials};

/// The timeouts for a connection and for one attempt of a request.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

/// How a request is retried after a network error or a transient refusal. The pauses are random, and
/// add up to about ten seconds. Retries reuse the signature, which S3 accepts for 15 minutes.
const RETRY: RetryConfig = RetryConfig {
    max_retries: 6,
    retry_timeout: Duration::from_secs(840),
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(400),
        max_backoff: Duration::from_secs(6),
        base: 3.0,
    },
};

/// The maximum number of pages in a listing. Each has up to 1000 names.
const PAGES_MAX: usize = 10_000;

/// The server that has a bucket.
#[derive(Clone, Debug)]
pub struct S3Server {
    /// The server's URL, such as `http://minio:9000`; `None` for Amazon S3.
    pub endpoint: Option<String>,
    /// The bucket's region, such as `us-east-1`. It is part of every signature.
    pub region: String,
}

pub(crate) struct S3 {
    bucket: String,
    region: String,
    /// The prefix of all keys: empty, or ending with a slash.
    prefix: String,
    /// The client's configuration, without credentials.
    builder: AmazonS3Builder,
    /// `None` at first and after a refused request, since a profile may have new credentials.
    client: Mutex<Option<AmazonS3>>,
}

impl S3 {
    /// Opens a bucket. `location` is `BUCKET` or `BUCKET/PREFIX`.
    pub(crate) fn open(location: &str, server: &S3Server, file_bytes_max: usize) -> Result<S3> {
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        let is_plain =
            |character: char| character.is_ascii_alphanumeric() || "-._".contains(character);
        if bucket.is_empty() || !bucket.chars().all(is_plain) {
            return Err(invalid_argument(
                "expected s3://BUCKET/PREFIX, without credentials",
            ));
        }
        if !server.region.chars().all(is_plain) {
            return Err(invalid_argument(
                "--s3-region must be a name such as us-east-1",
            ));
        }
        let prefix = prefix.trim_matches('/');
        if Path::parse(prefix).is_err() {
            return Err(invalid_argument(
                "a prefix in S3 cannot have the parts \".\" or \"..\", empty parts or control characters",
            ));
        }
        let limits = Limits {
            connect_timeout: CONNECT_TIMEOUT,
            request_timeout: REQUEST_TIMEOUT,
            response_bytes_max: file_bytes_max,
        };
        let builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(&server.region)
            .with_retry(RETRY)
            // A bucket with Object Lock refuses an upload without a checksum.
            .with_checksum_algorithm(Checksum::SHA256)
            // Not every compatible server has `DeleteObjects`.
            .with_disable_bulk_delete(true)
            .with_http_connector(Http::new(format!("s3://{bucket}"), limits)?);
        let builder = match server.endpoint.as_deref().map(Url::parse) {
            // Amazon's certificates do not cover the host names of buckets with dots.
            None => builder.with_virtual_hosted_style_request(!bucket.contains('.')),
            Some(Ok(url)) if matches!(url.scheme(), "http" | "https") => builder.with_endpoint(url),
            Some(_) => {
                return Err(invalid_argument(
                    "--s3-endpoint must be a URL with http or https",
                ));
            }
        };
        Ok(S3 {
            bucket: bucket.to_owned(),
            region: server.region.clone(),
            prefix: as_prefix(prefix),
            builder,
            client: Mutex::default(),
        })
    }

    /// Returns a client that has credentials.
    async fn client(&self) -> Result<AmazonS3> {
        let cached = self.client.lock().clone();
        let client = match cached {
            Some(client) => client,
            None => {
                let provider = credentials::provider(&self.region)?;
                let built = self.builder.clone().with_credentials(provider).build();
                built.map_err(|_| self.failed("its configuration is invalid"))?
            }
        };
        // These are sent in headers, so they cannot have a line break.
        let is_valid = |text: &str| HeaderValue::from_str(text).is_ok();
        let keys = client.credentials().get_credential().await;
        let has_keys = keys
            .is_ok_and(|keys| is_valid(&keys.key_id) && keys.token.as_deref().is_none_or(is_valid));
        let client = has_keys.then_some(client);
        self.client.lock().clone_from(&client);
        client.ok_or_else(credentials::missing)
    }

    fn key(&self, folder: &str, file: &str) -> String {
        format!("{}{}{file}", self.prefix, as_prefix(folder))
    }

    fn path(&self, folder: &str, file: &str) -> Result<Path> {
        // `Path::from` would percent-encode some characters, and so name another key.
        Path::parse(self.key(folder, file)).map_err(|error| self.failed(&error.to_string()))
    }

    pub(crate) async fn list(
        &self,
        folder: &str,
        prefix: &str,
        listed: Listed,
    ) -> Result<Vec<String>> {
        let prefix = self.key(folder, prefix);
        let folder = self.key(folder, "");
        let mut names = Vec::new();
        let mut page_token = None;
        for _ in 0..PAGES_MAX {
            let options = PaginatedListOptions {
                delimiter: Some("/".into()),
                page_token,
                ..PaginatedListOptions::default()
            };
            let client = self.client().await?;
            let page = client.list_paginated(Some(&prefix), options).await;
            let page = page.map_err(|error| self.convert(&error))?;
            let paths = match listed {
                Listed::Folders => page.result.common_prefixes,
                Listed::Files => page
                    .result
                    .objects
                    .into_iter()
                    .map(|object| object.location)
                    .collect(),
            };
            let inside = paths
                .iter()
                .filter_map(|path| path.as_ref().strip_prefix(&folder));
            names.extend(inside.filter(|name| !name.is_empty()).map(str::to_owned));
            page_token = page.page_token.filter(|token| !token.is_empty());
            if page_token.is_none() {
                return Ok(names);
            }
        }
        Err(self.failed("its listing is too long"))
    }

    pub(crate) async fn read(&self, folder: &str, file: &str) -> Result<Option<Vec<u8>>> {
        let path = self.path(folder, file)?;
        let bytes = match self.client().await?.get(&path).await {
            Ok(found) => found.bytes().await,
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            Err(error) => Err(error),
        };
        Ok(Some(bytes.map_err(|error| self.convert(&error))?.into()))
    }

    pub(crate) async fn write(&self, folder: &str, file: &str, bytes: Vec<u8>) -> Result<()> {
        let path = self.path(folder, file)?;
        let written = self.client().await?.put(&path, bytes.into()).await;
        written.map(drop).map_err(|error| self.convert(&error))
    }

    pub(crate) async fn delete(&self, folder: &str, file: &str) -> Result<()> {
        let path = self.path(folder, file)?;
        match self.client().await?.delete(&path).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.convert(&error)),
        }
    }

    /// Converts an error of the library, whose own message may quote a response.
    fn convert(&self, error: &object_store::Error) -> Error {
        let error =
            http::cause(error).unwrap_or_else(|| self.failed("its response cannot be read"));
        if !error.kind().is_retryable() {
            *self.client.lock() = None;
        }
        error
    }

    fn failed(&self, reason: &str) -> Error {
        Error::new(
            SqlState::IO_ERROR,
            format!("s3://{}: {reason}", self.bucket),
        )
    }
}

fn as_prefix(folder: &str) -> String {
    match folder {
        "" => String::new(),
        folder => format!("{folder}/"),
    }
}
