//! Answers the calls of the leader to a replica in this process, except
//! deliveries.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_engine::copy::{copy_path, remove_leftovers};
use pyql_macros::boxed_async;
use pyql_types::id::Term;

use super::message::{CallResult, CopyHead, CopyId, EndpointAnswer, EndpointRequest, PART_BYTES};
use super::{CopyFile, CopyProgress, CopySource, Fault, LocalEndpoint};

/// Handles one call of the leader to a replica in this process.
pub struct CallHandler<'a> {
    /// Provides the disk, and the threads for file I/O.
    pub runtime: &'a Runtime,
    /// The replica that the call names.
    pub replica: &'a dyn LocalEndpoint,
    /// The path from which the names of copy files are derived.
    pub beside: &'a Path,
    /// Receives the progress of a copy.
    pub copy_progress: Arc<CopyProgress>,
    /// The term of the leader, which the replica has admitted.
    pub term: Option<Term>,
}

impl CallHandler<'_> {
    /// Fails if a later leader has called meanwhile, since the answer may show its work.
    #[boxed_async]
    pub async fn answer(&self, request: EndpointRequest) -> CallResult {
        let answer = self.execute_request(request).await?;
        if let Some(term) = self.term {
            self.replica.admit(term)?;
        }
        Ok(answer)
    }

    async fn execute_request(&self, request: EndpointRequest) -> CallResult {
        let replica = self.replica;
        match request {
            EndpointRequest::Position => replica.position().await.map(EndpointAnswer::Position),
            EndpointRequest::Alive => replica.alive().await.map(|()| EndpointAnswer::Done),
            EndpointRequest::Renew(grant) => replica.renew(grant).await.map(EndpointAnswer::Stamp),
            EndpointRequest::Revoke => replica.revoke().await.map(|()| EndpointAnswer::Done),
            EndpointRequest::Check => replica.check().await.map(|()| EndpointAnswer::Done),
            EndpointRequest::ForgetSamples => replica
                .forget_samples()
                .await
                .map(|()| EndpointAnswer::Done),
            EndpointRequest::Hash(request) => {
                replica.table_hash(request).await.map(EndpointAnswer::Hash)
            }
            EndpointRequest::Build(request) => {
                let state = replica.build_ahead(request).await;
                state.map(EndpointAnswer::Build)
            }
            EndpointRequest::SavedRows => Ok(self.saved_rows(0)),
            EndpointRequest::ConvertFile => replica
                .convert_file(self.copy_progress.clone())
                .await
                .map(|()| EndpointAnswer::Done),
            EndpointRequest::RestoreDeleted => replica
                .restore_deleted()
                .await
                .map(EndpointAnswer::Position),
            request => self.copy(request).await,
        }
    }

    /// Answers the requests that concern copies.
    async fn copy(&self, request: EndpointRequest) -> CallResult {
        let disk = self.runtime.disk();
        match request {
            EndpointRequest::CopyOut(copy) => {
                let made = self.replica.copy_out(self.copy_progress.clone()).await?;
                disk.rename(made.file.path(), &self.path(copy))
                    .map_err(failed)?;
                Ok(EndpointAnswer::Copy(CopyHead {
                    copy,
                    index: made.index,
                    checksum: made.checksum,
                    schema: made.schema,
                    length: disk.length(&self.path(copy)).map_err(failed)?,
                }))
            }
            EndpointRequest::ReadCopy { copy, offset } => {
                let path = self.path(copy);
                let read = move || disk.read_part(&path, offset, PART_BYTES);
                let part = self.runtime.blocking(read).await;
                part.map(EndpointAnswer::Part).map_err(failed)
            }
            EndpointRequest::WriteCopy {
                copy,
                offset,
                bytes,
            } => {
                let path = self.path(copy);
                let beside = self.beside.to_owned();
                let write = move || {
                    if offset == 0 {
                        // Copies that broke off would fill the disk.
                        remove_leftovers(&beside).map_err(std::io::Error::other)?;
                    }
                    disk.write_part(&path, offset, &bytes)
                };
                let written = self.runtime.blocking(write).await;
                written.map(|()| EndpointAnswer::Done).map_err(failed)
            }
            EndpointRequest::DropCopy(copy) => {
                let removed = disk.remove(&self.path(copy));
                removed.map(|()| EndpointAnswer::Done).map_err(failed)
            }
            EndpointRequest::KeepDifferences(head, written) => {
                // The copy is loaded by a later call.
                let source = self.source(head, CopyFile::borrowed);
                let added = self.replica.save_differences(&source, written).await?;
                Ok(self.saved_rows(added))
            }
            EndpointRequest::CopyIn(head) => {
                let copy_progress = self.copy_progress.clone();
                let source = self.source(head, CopyFile::owned);
                let position = self.replica.copy_in(source, copy_progress).await;
                position.map(EndpointAnswer::Position)
            }
            _ => Err(Fault::Failed(
                "this process does not answer that".to_owned(),
            )),
        }
    }

    fn saved_rows(&self, added: u64) -> EndpointAnswer {
        EndpointAnswer::SavedRows {
            rows: self.replica.saved_rows(),
            added,
        }
    }

    fn path(&self, CopyId(copy): CopyId) -> PathBuf {
        copy_path(self.beside, copy)
    }

    fn source(&self, head: CopyHead, file_at: fn(PathBuf) -> CopyFile) -> CopySource {
        CopySource {
            index: head.index,
            checksum: head.checksum,
            file: file_at(self.path(head.copy)),
            schema: head.schema,
            term: self.term,
        }
    }
}

fn failed(error: std::io::Error) -> Fault {
    Fault::Failed(format!("a copy: {error}"))
}
