//! Lets a session run the queries of clients.

use pyql_db_server::connection::Result;
use pyql_db_server::query::Pushdown;
use pyql_macros::boxed_async;
use pyql_source::engine::{Queries, Reading};
use pyql_source::layout::Layouts;
use pyql_source::state::position_query;

use super::connection::SourceConnection;

#[boxed_async]
impl Reading for SourceConnection {
    async fn become_reader(&mut self) -> Result<()> {
        let applied = position_query(self.syntax(), "number");
        self.idle_session().become_reader(&applied).await
    }

    async fn begin_snapshot(&mut self, exported: Option<&str>) -> Result<()> {
        let session = self.idle_session();
        if let Some(name) = exported {
            return session.import_snapshot(name).await;
        }
        session.open_snapshot().await?;
        session.send().await.map(drop)
    }

    async fn share_snapshot(&mut self) -> Result<Option<String>> {
        self.idle_session().export_snapshot().await
    }

    async fn end_snapshot(&mut self) -> Result<()> {
        self.idle_session().close_snapshot().await
    }

    /// The session reads more details from the catalog when a query needs them.
    fn use_layouts(&mut self, _: Layouts) {
        self.session.forget_tables();
    }

    fn pushdown(&mut self) -> &mut dyn Pushdown {
        self.idle_session()
    }
}
