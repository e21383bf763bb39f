//! Moves copies of a replica from and to another process, in parts.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::limits::{Limits, NodeLimits};
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_endpoint::message::{
    CallResult, CopyHead, CopyId, EndpointAnswer, EndpointRequest, PART_BYTES,
};
use pyql_endpoint::{CopyFile, CopyProgress, CopySource, Fault, ReplicaPosition};
use pyql_engine::transfer::CopyBounds;
use pyql_sqlite::transfer::{self, TransferSource};
use pyql_sqlite::untrusted;

use crate::calls::{ReplicaClient, SHORT_MAX, unexpected};

/// The disk space that a fetched copy must leave free, above all for the log.
const COPY_RESERVE_BYTES: u64 = 48 << 20;

/// The catalog's constraints on the copies that an agent may send.
pub struct ExpectedCopy {
    /// The catalog's schema, which is used in place of the schema that the agent sends.
    pub schema: Arc<Schema>,
    /// The maximum size in bytes, which follows from the owner's storage limit.
    pub bytes_max: u64,
}

/// Returns the current constraints on copies; `None` if the data cluster was dropped.
pub type Expectation = Box<dyn Fn() -> Option<ExpectedCopy> + Send + Sync>;

pub(super) struct RemoteCopies {
    /// Set unless the process is a node, whose copies are used as they are.
    pub(super) expectation: Option<Expectation>,
    calls: Arc<ReplicaClient>,
    engine: EngineKind,
    /// Where copies from the process are stored until another replica has read them.
    directory: PathBuf,
    limits: Arc<NodeLimits>,
    /// The copy that was last sent to the process, by its path here.
    sent: Mutex<Option<(PathBuf, CopyHead)>>,
}

impl RemoteCopies {
    pub(super) fn new(
        calls: &Arc<ReplicaClient>,
        engine: EngineKind,
        directory: PathBuf,
        limits: &Arc<NodeLimits>,
    ) -> RemoteCopies {
        RemoteCopies {
            expectation: None,
            calls: calls.clone(),
            engine,
            directory,
            limits: limits.clone(),
            sent: Mutex::default(),
        }
    }

    pub(super) async fn copy_out(&self, copy_progress: &CopyProgress) -> Result<CopySource, Fault> {
        let copy = CopyId(self.calls.runtime.random_u64());
        let before = self.expected();
        let head = match self
            .calls
            .ask(EndpointRequest::CopyOut(copy), copy_progress)
            .await?
        {
            EndpointAnswer::Copy(head) => head,
            _ => return unexpected(),
        };
        let made = self.calls.runtime.disk().create_directory(&self.directory);
        made.map_err(|error| Fault::Failed(format!("no place for a copy: {error}")))?;
        let fetched = if self.expectation.is_some() {
            self.fetch_untrusted(&head, before).await
        } else {
            let fetched = self.fetch(&head).await;
            fetched.map(|file| (file, head.schema.clone()))
        };
        // If this fails, the node deletes the copy at its next start.
        let _ = self
            .calls
            .ask_within(SHORT_MAX.get(), EndpointRequest::DropCopy(head.copy))
            .await;
        let (file, schema) = fetched?;
        Ok(CopySource {
            index: head.index,
            checksum: head.checksum,
            schema,
            file,
            term: None,
        })
    }

    pub(super) async fn copy_in(
        &self,
        source: CopySource,
        copy_progress: &CopyProgress,
    ) -> Result<ReplicaPosition, Fault> {
        let sent = self.send(&source).await;
        *self.sent.lock() = None;
        drop(source);
        match self
            .calls
            .ask(EndpointRequest::CopyIn(sent?), copy_progress)
            .await?
        {
            EndpointAnswer::Position(position) => Ok(position),
            _ => unexpected(),
        }
    }

    /// Sends a copy to the node, unless it has received it already.
    pub(super) async fn send(&self, source: &CopySource) -> Result<CopyHead, Fault> {
        let known = self.sent.lock().clone();
        if let Some((_, head)) = known.filter(|(path, _)| path == source.file.path()) {
            return Ok(head);
        }
        let copy = CopyId(self.calls.runtime.random_u64());
        let portable = self.portable_copy(source.file.path()).await?;
        let path = portable.as_ref().unwrap_or(&source.file).path();
        let mut offset = 0;
        loop {
            let bytes = self.part(path, offset).await?;
            if bytes.is_empty() {
                break;
            }
            let length = bytes.len() as u64;
            let request = EndpointRequest::WriteCopy {
                copy,
                offset,
                bytes,
            };
            self.ask(request).await?;
            offset += length;
        }
        let head = CopyHead {
            copy,
            index: source.index,
            checksum: source.checksum,
            schema: source.schema.clone(),
            length: offset,
        };
        *self.sent.lock() = Some((source.file.path().to_owned(), head.clone()));
        Ok(head)
    }

    /// Writes a copy again without heaps, if it has some and the receiver needs that. A user's SQLite
    /// file takes over the definitions of the copy.
    async fn portable_copy(&self, copy: &Path) -> Result<Option<CopyFile>, Fault> {
        let failed = |error: &dyn std::fmt::Display| Fault::Failed(format!("a copy: {error}"));
        let runtime = &self.calls.runtime;
        let path = copy.to_owned();
        let has_heaps = move || TransferSource::open(&path)?.has_heaps();
        if self.expectation.is_none()
            || self.engine != EngineKind::Sqlite
            || !runtime
                .blocking(has_heaps)
                .await
                .map_err(|error| failed(&error))?
        {
            return Ok(None);
        }
        let disk = runtime.disk();
        disk.create_directory(&self.directory)
            .map_err(|error| failed(&error))?;
        self.check_room(disk.length(copy).map_err(|error| failed(&error))?)?;
        let path = copy.to_owned();
        let target = self.new_file();
        let write =
            move || transfer::copy_out(&path, target.path(), &|_, _| {}).map(|_| Some(target));
        runtime
            .blocking(write)
            .await
            .map_err(|error| failed(&error))
    }

    async fn part(&self, path: &Path, offset: u64) -> Result<Vec<u8>, Fault> {
        let disk = self.calls.runtime.disk();
        let path = path.to_owned();
        let read = move || disk.read_part(&path, offset, PART_BYTES);
        let read = self.calls.runtime.blocking(read).await;
        read.map_err(|error| Fault::Failed(format!("a copy cannot be read: {error}")))
    }

    /// Fetches a copy from an agent, and writes its rows to a new file. Returns that with the
    /// catalog's schema. `before` is what was expected when the copy was asked for.
    async fn fetch_untrusted(
        &self,
        head: &CopyHead,
        before: Option<ExpectedCopy>,
    ) -> Result<(CopyFile, Arc<Schema>), Fault> {
        let refused = |reason: &str| Fault::Failed(format!("a copy is not used: {reason}"));
        let mut candidates = before.into_iter().chain(self.expected());
        let Some(expected) =
            candidates.find(|candidate| candidate.schema.version == head.schema.version)
        else {
            return Err(refused("it has another schema than the pyql database"));
        };
        if head.length > expected.bytes_max {
            return Err(refused("it is larger than storage_bytes_per_user permits"));
        }
        // The disk must take both files.
        self.check_room(head.length.saturating_mul(2))?;
        let received = self.fetch(head).await?;
        let target = self.new_file();
        let applied = head.index;
        // The indexes are built here, and may be much larger than the rows.
        let bounds = CopyBounds {
            bytes_max: expected.bytes_max.min(self.room()),
            limits: Limits::shared(&self.limits),
        };
        let rewritten = self.calls.runtime.blocking(move || {
            let schema = &expected.schema;
            let rewritten =
                untrusted::rewrite(received.path(), target.path(), schema, applied, bounds);
            rewritten.map(|()| (target, expected.schema))
        });
        rewritten.await.map_err(|error| refused(&error.to_string()))
    }

    fn new_file(&self) -> CopyFile {
        let random = self.calls.runtime.random_u64();
        let name = format!("{}.fetched-{random:016x}", self.calls.replica);
        CopyFile::owned(self.directory.join(name))
    }

    /// The disk space that a copy may take, in bytes.
    fn room(&self) -> u64 {
        let free = self.calls.runtime.disk().available(&self.directory);
        free.map_or(u64::MAX, |free| free.saturating_sub(COPY_RESERVE_BYTES))
    }

    fn check_room(&self, bytes: u64) -> Result<(), Fault> {
        if bytes > self.room() {
            return Err(Fault::Failed("the disk has no room for a copy".to_owned()));
        }
        Ok(())
    }

    /// Fetches a copy without validating it.
    async fn fetch(&self, head: &CopyHead) -> Result<CopyFile, Fault> {
        self.check_room(head.length)?;
        let mut file = self.new_file();
        let mut offset = 0;
        while offset < head.length {
            let copy = head.copy;
            let part = match self.ask(EndpointRequest::ReadCopy { copy, offset }).await? {
                EndpointAnswer::Part(part) if !part.is_empty() => part,
                _ => return Err(Fault::Failed("a copy broke off".to_owned())),
            };
            let disk = self.calls.runtime.disk();
            let from = offset;
            offset += part.len() as u64;
            // The write owns the file, since it goes on after a cancellation.
            let write = move || disk.write_part(file.path(), from, &part).map(|()| file);
            let stored = self.calls.runtime.blocking(write).await;
            file = stored
                .map_err(|error| Fault::Failed(format!("a copy cannot be stored: {error}")))?;
        }
        Ok(file)
    }

    pub(super) fn expected(&self) -> Option<ExpectedCopy> {
        self.expectation
            .as_ref()
            .and_then(|expectation| expectation())
    }

    async fn ask(&self, request: EndpointRequest) -> CallResult {
        self.calls.ask(request, &CopyProgress::default()).await
    }
}
