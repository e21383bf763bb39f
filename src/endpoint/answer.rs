//! Answers the calls of the leader to a replica in this process, except
//! deliveries.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_sqlite::copy::{copy_path, remove_leftovers};
use pyql_types::id::Term;

use super::message::{Answer, CopyHead, CopyId, Outcome, PART_BYTES, Request};
use super::{Copied, CopySource, Endpoint, Fault};

/// A replica that the leader calls.
pub struct Called<'a> {
    pub runtime: &'a Runtime,
    pub replica: &'a dyn Endpoint,
    /// The files of copies are named after this one.
    pub beside: &'a Path,
    /// Counts the rows of a copy.
    pub told: Arc<Copied>,
    /// The term of the leader, which the replica has admitted.
    pub term: Option<Term>,
}

impl Called<'_> {
    /// Fails if a later leader has called meanwhile, since the answer may show its work.
    pub async fn answer(&self, request: Request) -> Outcome {
        let answer = self.carry_out(request).await?;
        if let Some(term) = self.term {
            self.replica.admit(term)?;
        }
        Ok(answer)
    }

    async fn carry_out(&self, request: Request) -> Outcome {
        let replica = self.replica;
        match request {
            Request::Position => replica.position().await.map(Answer::Position),
            Request::Alive => replica.alive().await.map(|()| Answer::Done),
            Request::Renew(grant) => replica.renew(grant).await.map(Answer::Stamp),
            Request::Revoke => replica.revoke().await.map(|()| Answer::Done),
            Request::Check => replica.check().await.map(|()| Answer::Done),
            Request::Hash(request) => replica.table_hash(request).await.map(Answer::Hash),
            Request::Kept => Ok(self.kept(0)),
            Request::RestoreDeleted => replica.restore_deleted().await.map(Answer::Position),
            request => self.copy(request).await,
        }
    }

    /// Answers the requests that concern copies.
    async fn copy(&self, request: Request) -> Outcome {
        let disk = self.runtime.disk();
        match request {
            Request::CopyOut(copy) => {
                let made = self.replica.copy_out(self.told.clone()).await?;
                disk.rename(&made.path, &self.path(copy)).map_err(failed)?;
                Ok(Answer::Copy(CopyHead {
                    copy,
                    index: made.index,
                    chain: made.chain,
                    schema: made.schema,
                    length: disk.length(&self.path(copy)).map_err(failed)?,
                }))
            }
            Request::ReadCopy { copy, offset } => {
                let path = self.path(copy);
                let read = move || disk.read_part(&path, offset, PART_BYTES);
                let part = self.runtime.blocking(read).await;
                part.map(Answer::Part).map_err(failed)
            }
            Request::WriteCopy {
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
                written.map(|()| Answer::Done).map_err(failed)
            }
            Request::DropCopy(copy) => {
                let removed = disk.remove(&self.path(copy));
                removed.map(|()| Answer::Done).map_err(failed)
            }
            Request::KeepDifferences(head, written) => {
                let source = self.source(head);
                let added = self.replica.keep_differences(&source, written).await?;
                Ok(self.kept(added))
            }
            Request::CopyIn(head) => {
                let told = self.told.clone();
                let position = self.replica.copy_in(self.source(head), told).await;
                position.map(Answer::Position)
            }
            _ => Err(Fault::Failed(
                "this process does not answer that".to_owned(),
            )),
        }
    }

    fn kept(&self, added: u64) -> Answer {
        Answer::Kept {
            rows: self.replica.kept(),
            added,
        }
    }

    fn path(&self, CopyId(copy): CopyId) -> PathBuf {
        copy_path(self.beside, copy)
    }

    fn source(&self, head: CopyHead) -> CopySource {
        CopySource {
            index: head.index,
            chain: head.chain,
            path: self.path(head.copy),
            schema: head.schema,
            term: self.term,
        }
    }
}

fn failed(error: std::io::Error) -> Fault {
    Fault::Failed(format!("a copy: {error}"))
}
