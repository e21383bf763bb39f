//! Reads the change stream, and brings whole transactions of the source into the data cluster's.

use std::collections::BTreeSet;

use pyql_engine::source::message::{Following, Landmark, Page, PageRequest, Position, SourceError};
use pyql_introspection::definitions::Definitions;
use pyql_source::layout::stores_rows;

use crate::agent::Agent;
use crate::apply::{KeylessLog, Link, apply};
use crate::failure::{Failure, Result};
use crate::work::ImportTransaction;

/// An open change stream. After a failure it must be dropped.
pub(crate) struct Follower {
    agent: Agent,
    stream: u64,
    pages: u64,
    links: Vec<Link>,
    /// The position after the last page. No change lies between it and the one that was last stored.
    pub(crate) reached: Position,
    /// The last transaction before that position.
    pub(crate) landmark: Option<Landmark>,
    /// See [`ImportTransaction::logged_offset`].
    pub(crate) logged: u64,
    /// Whether definitions may have changed.
    pub(crate) saw_definitions: bool,
    pub(crate) keyless: KeylessLog,
}

impl Follower {
    /// Opens the stream for the loaded tables, from their position. Fails if the server has another
    /// history than they have.
    pub(crate) async fn open(
        agent: &Agent,
        work: &ImportTransaction,
        definitions: &Definitions,
    ) -> Result<Follower> {
        let from = work.progress.position.clone();
        let from = from.ok_or_else(|| {
            SourceError::Lost("the position in the change stream is unknown".to_owned())
        })?;
        let schema = work.schema();
        let loaded = schema
            .tables
            .keys()
            .filter(|id| stores_rows(&schema, **id) && !work.progress.unloaded.contains(id));
        let tables: BTreeSet<_> = loaded.copied().collect();
        let mut links = Link::all(&schema, &definitions.cascades);
        links.retain(|link| tables.contains(&link.child));
        let landmark = work.progress.landmark;
        let mut follower = Follower {
            agent: agent.clone(),
            stream: agent
                .follow(Following {
                    schema,
                    tables,
                    from: from.clone(),
                    landmark,
                })
                .await?,
            pages: 0,
            links,
            reached: from.clone(),
            landmark,
            logged: work.logged_offset(),
            saw_definitions: false,
            keyless: None,
        };
        while follower.read(Some(&from)).await?.end.is_none() {}
        Ok(follower)
    }

    /// Records that the log has all that was read.
    pub(crate) fn mark_logged(&mut self) {
        self.logged = self
            .landmark
            .map_or(self.reached.offset, |landmark| landmark.offset);
    }

    /// Fails if the stream has brought a transaction that a snapshot at this position lacks. A server can
    /// send a transaction just before it becomes visible.
    pub(crate) fn check_snapshot(&self, position: &Position) -> Result<()> {
        if self
            .landmark
            .is_some_and(|landmark| landmark.offset >= position.offset)
        {
            let reason = "the snapshot is older than the change stream";
            return Err(SourceError::Outdated(Vec::new(), reason.to_owned()).into());
        }
        Ok(())
    }

    /// Whether the stream has passed a position. Fails if that is one of another server.
    pub(crate) fn has_reached(&self, position: &Position) -> Result<bool> {
        if position.origin != self.reached.origin {
            return Err(SourceError::Lost(
                "the source is another server than the one that was followed".to_owned(),
            )
            .into());
        }
        Ok(self.reached.offset >= position.offset)
    }

    /// Waits shortly for the next page. Returns `None` if it has no changes.
    pub(crate) async fn next(&mut self, until: Option<&Position>) -> Result<Option<Page>> {
        let page = self.read(until).await?;
        match page.end {
            Some(end) if page.changes.is_empty() => self.reach(end, page.landmark).map(|()| None),
            _ => Ok(Some(page)),
        }
    }

    /// Writes a page, and the remaining pages of its last transaction.
    pub(crate) async fn write(
        &mut self,
        work: &mut ImportTransaction,
        mut page: Page,
        until: Option<&Position>,
    ) -> Result<()> {
        loop {
            apply(work, page.changes, &self.links, &mut self.keyless).await?;
            if let Some(end) = page.end {
                self.reach(end, page.landmark)?;
                work.advance_to(&self.reached, self.landmark)?;
                return Ok(());
            }
            page = self.read(until).await?;
        }
    }

    /// Writes all changes before a position, and no others.
    pub(crate) async fn catch_up(
        &mut self,
        mut work: ImportTransaction,
        until: &Position,
    ) -> Result<ImportTransaction> {
        while !self.has_reached(until)? {
            if let Some(page) = self.next(Some(until)).await? {
                self.write(&mut work, page, Some(until)).await?;
                work = work.checkpoint().await?;
                self.logged = work.logged_offset();
            }
        }
        work.advance_to(&self.reached, self.landmark)?;
        Ok(work)
    }

    async fn read(&mut self, until: Option<&Position>) -> Result<Page> {
        let request = PageRequest {
            stream: self.stream,
            number: self.pages,
            logged: self.logged,
            until: until.map(|landmark| landmark.offset),
        };
        self.pages += 1;
        let page = self.agent.changes(request).await?;
        self.saw_definitions |= page.saw_definitions;
        Ok(page)
    }

    fn reach(&mut self, offset: u64, landmark: Option<Landmark>) -> Result<()> {
        if offset < self.reached.offset {
            return Err(Failure::refused("the change stream goes backwards"));
        }
        (self.reached.offset, self.landmark) = (offset, landmark);
        Ok(())
    }
}
