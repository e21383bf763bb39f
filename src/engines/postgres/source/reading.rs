//! Lets a session of a source run queries as the session of a mirror does.

use std::sync::LazyLock;

use pyql_db_server::connection::Result;
use pyql_db_server::query::Pushdown;
use pyql_macros::boxed_async;
use pyql_source::engine::Reading;
use pyql_source::layout::Layouts;
use pyql_source::shard::Shard;

use super::connection::SourceConnection;

/// The query for the applied index. It has no row unless the write fence has refused all writes.
static APPLIED: LazyLock<[String; Shard::COUNT]> = LazyLock::new(|| {
    Shard::each(|shard| {
        let [source, edits, guard] = ["source", "edits", "guard"].map(|it| shard.name(it));
        format!(
            "SELECT number FROM pyql.{source} WHERE name = 'position' \
             AND NOT EXISTS (SELECT FROM pyql.{edits}) AND EXISTS (SELECT FROM pyql.{guard} WHERE is_closed AND refuses)"
        )
    })
});

#[boxed_async]
impl Reading for SourceConnection {
    async fn become_reader(&mut self) -> Result<()> {
        self.session.reader.is_source = true;
        let applied = APPLIED[self.config.shard.number()].as_str();
        self.idle_session().become_reader(applied).await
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
