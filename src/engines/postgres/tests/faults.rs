//! Lost connections, repeated deliveries and competing writers.

use pyql_sqlite::apply::partial_replica;

use super::*;

const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY, name text UNIQUE)";

/// The server ends the connection right before a commit. Nothing is applied, and
/// the delivery can be repeated.
#[tokio::test]
#[ignore = "run by ./test"]
async fn a_lost_connection_loses_a_whole_delivery() {
    let mut pair = Pair::new(TABLES).await;
    let table = pair.table("t");
    let first = [pair.transaction(vec![insert(&table, &["1", "one"])])];
    pair.apply(&first).await;
    let second = [
        pair.transaction(vec![insert(&table, &["2", "two"])]),
        pair.transaction(vec![insert(&table, &["3", "one"])]),
    ];
    let contents = [pair.batch(&second)];
    let before = pair.writer.log_position();
    let batch = batch_of(before.applied, &contents);
    let server = pair.server.clone();
    let config = pair.config.clone();
    let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
               WHERE application_name = 'pyql' AND datname = current_database()";
    let mut ended = 0;
    let mut end_session = |_: &pyql_engine::apply::PendingChange<'_>| {
        ended += 1;
        // The callback is not asynchronous.
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let runtime = tokio::runtime::Builder::new_current_thread();
                let runtime = { runtime }.enable_all().build().unwrap();
                runtime.block_on(server.run(&config, end));
            });
        });
    };
    let failed = pair.writer.apply(&batch, &mut end_session).await;
    assert!(failed.is_err(), "{failed:?}");
    assert_eq!(ended, 1);
    assert!(pair.writer.is_closed());
    let mut pair = pair.reopen().await;
    assert_eq!(pair.writer.log_position(), before);
    pair.compare("the failure").await;
    let outcomes = pair.apply(&second).await;
    assert!(outcomes[0].result.is_ok() && outcomes[1].result.is_err());
    assert_eq!(pair.compare("the repetition").await, 2);
}

/// A caller may stop waiting at any time. The next delivery first finds out what
/// the abandoned one has done.
#[tokio::test]
#[ignore = "run by ./test"]
async fn an_abandoned_delivery_is_settled() {
    let mut pair = Pair::new(TABLES).await;
    let table = pair.table("t");
    for polls in 0..12 {
        let key = polls.to_string();
        let name = format!("n{polls}");
        let transactions = [pair.transaction(vec![insert(&table, &[&key, &name])])];
        let contents = [pair.batch(&transactions)];
        let new = batch_of(pair.embedded.log_position().applied, &contents);
        {
            let mut ignored = |_: &pyql_engine::apply::PendingChange<'_>| {};
            let mut applying = std::pin::pin!(pair.writer.apply(&new, &mut ignored));
            for _ in 0..polls {
                if futures::poll!(applying.as_mut()).is_ready() {
                    break;
                }
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
        }
        pair.apply(&transactions).await;
    }
    assert_eq!(pair.compare("all").await, 12);
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn only_one_endpoint_writes() {
    let pair = Pair::new(TABLES).await;
    let other = Writer::open(&pair.config, &Runtime::real(), Index(0), partial_replica).await;
    let message = other.err().map(|error| error.to_string());
    assert_eq!(
        message.as_deref(),
        Some("another endpoint writes to the database")
    );
}

/// The owner of the database needs no other privileges.
#[tokio::test]
#[ignore = "run by ./test"]
async fn an_ordinary_user_is_enough() {
    let pair = Pair::new("").await;
    let name = pair.config.database();
    let sql = format!("CREATE ROLE plain LOGIN; ALTER DATABASE {name} OWNER TO plain");
    pair.server
        .run(&pair.config, "DROP SCHEMA pyql CASCADE")
        .await;
    pair.server.run(&pair.config, &sql).await;
    let mut config = pair.config.clone();
    config.address.user = "plain".to_owned();
    let writer = {
        drop(pair.writer);
        open(&config).await
    };
    let mut pair = Pair {
        writer,
        config,
        ..pair
    };
    pair.define(TABLES).await;
    let table = pair.table("t");
    let emptied = Write::Truncate {
        tables: vec![table.id],
    };
    let writes = vec![insert(&table, &["1", "one"]), emptied];
    let transactions = [
        pair.transaction(writes),
        pair.transaction(vec![insert(&table, &["2", "two"])]),
    ];
    pair.apply(&transactions).await;
    assert_eq!(pair.compare("two transactions").await, 1);
}

/// Another program that moves the position, as a restored backup does, is
/// noticed.
#[tokio::test]
#[ignore = "run by ./test"]
async fn a_moved_position_is_found() {
    let mut pair = Pair::new(TABLES).await;
    assert_eq!(pair.writer.check().await, Ok(()));
    let moved = "DELETE FROM pyql.source WHERE name = 'position'";
    pair.server.run(&pair.config, moved).await;
    let found = pair.writer.check().await;
    assert!(matches!(found, Err(StorageError::Tampered(_))), "{found:?}");
}
