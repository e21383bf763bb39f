//! Large objects come from a PostgreSQL source, and go back to it and to its mirrors.

use super::proxy::{Server, directly};
use super::{FOLLOW, Kind, Move, refused};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, run};
use crate::harness::testbed::Engine;
use crate::harness::tests;

/// An empty object, a sparse one, one of several batches, and some that will be changed.
const OBJECTS: &str = "
    CREATE TABLE files (id int PRIMARY KEY, content oid);
    SELECT lo_create(1), lo_put(lo_from_bytea(2, 'start'), 50000000, 'end'),
        lo_from_bytea(3, decode(repeat('0102030000', 600000), 'hex')),
        lo_from_bytea(4, 'changed'), lo_from_bytea(5, 'unlinked'), lo_from_bytea(6, 'both'), lo_from_bytea(7, 'direct');
    COMMENT ON LARGE OBJECT 4 IS 'a comment'";

const CHANGES: &str = "
    SELECT lo_put(4, 3000, 'far'), lo_unlink(5), lo_put(6, 0, 'pyql'), lo_from_bytea(8, 'new'), lo_create(9);
    BEGIN; SELECT lo_truncate(lo_open(3, 131072), 4096); COMMIT";

/// The owner, the start and the end of each object that the application owns.
const CONTENTS: &str = "
    SELECT oid, lomowner::regrole, md5(lo_get(oid, 0, 7000000)), lo_get(oid, 49999999, 9)
    FROM pg_largeobject_metadata WHERE oid < 10 ORDER BY 1";

const TRACES: &str = "SELECT count(*) FROM pg_namespace WHERE nspname LIKE 'pyql%'";

/// Returns the URL of the same database for another user.
fn as_user(url: &str, user: &str) -> String {
    url.replacen("//app", &format!("//{user}"), 1)
}

async fn through_the_proxy() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let mirror = server.create("copy").await;
    let plain = server.create("plain").await;
    for url in [&source, &plain] {
        directly(url, OBJECTS).await;
    }
    let others = "CREATE ROLE other; SET ROLE other; SELECT lo_from_bytea(20, 'secret'), lo_from_bytea(21, 'shown');
        GRANT SELECT ON LARGE OBJECT 21 TO app";
    directly(&as_user(&source, "test"), others).await;
    let unconfirmed = Proxied::try_start(&source, &[], &[]).await;
    refused(
        unconfirmed.map(|_| String::new()),
        "large objects 20 are not carried",
    );

    let started = Proxied::try_start(&source, &[&mirror], &["--accept=source-rules"]).await;
    let mut proxy = started.expect("it starts");
    let client = proxy.client().await;
    assert_eq!(
        answer(&client, CONTENTS).await,
        directly(&plain, CONTENTS).await
    );
    for (sql, expected) in [
        ("SELECT lo_get(20)", "42501"),
        ("SELECT lo_create(20)", "23505"),
        ("SELECT encode(lo_get(21), 'escape')", "shown"),
        ("SELECT lo_put(21, 0, 'x')", "42501"),
        ("SELECT lo_unlink(21)", "42501"),
        (
            "SELECT lomowner::regrole FROM pg_largeobject_metadata WHERE oid = 21",
            "other",
        ),
    ] {
        assert_eq!(answer(&client, sql).await, expected, "{sql}");
    }

    // No fence stops a direct change, which must not disturb pyql.
    directly(&source, "SELECT lo_put(6, 0, 'mine'), lo_put(7, 0, 'D')").await;
    proxy.restart().await;
    run(&proxy.client().await, CHANGES).await;
    directly(&plain, CHANGES).await;
    proxy.await_sync().await;
    let said = proxy.release(&[]).expect("it is released");
    assert!(said.contains("large object 6 was changed both"), "{said}");
    assert_eq!(
        directly(&mirror, CONTENTS).await,
        directly(&plain, CONTENTS).await
    );
    directly(&plain, "SELECT lo_put(7, 0, 'D')").await;
    let expected = directly(&plain, CONTENTS).await;
    assert_eq!(directly(&source, CONTENTS).await, expected);
    let kept = "SELECT obj_description(oid, 'pg_largeobject'), encode(lo_get(oid, 0, 4), 'escape') \
        FROM pg_largeobject_metadata WHERE oid IN (4, 20) OR oid > 21 ORDER BY oid";
    assert_eq!(
        directly(&as_user(&source, "test"), kept).await,
        "a comment chan NULL secr large object 6 as it was written directly mine"
    );
    for url in [&source, &mirror] {
        assert_eq!(directly(url, TRACES).await, "0");
    }

    let again = Proxied::try_start(&source, &[], &["--accept=source-rules"]).await;
    let client = again.as_ref().expect("it starts again").client().await;
    assert_eq!(answer(&client, CONTENTS).await, expected);
}

/// The database has no large object when it joins.
async fn first_object_through_the_proxy() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let roles = "CREATE ROLE clerk; GRANT clerk TO app; GRANT SELECT ON items TO clerk";
    directly(&as_user(&source, "test"), roles).await;
    let mut proxy = Proxied::start(&source, &[]).await;
    let create = "SELECT lo_from_bytea(1, 'one'); SET ROLE clerk; SELECT lo_from_bytea(2, 'two')";
    run(&proxy.client().await, create).await;
    let expected = answer(&proxy.client().await, CONTENTS).await;
    assert!(expected.contains("2 clerk"), "{expected}");
    proxy.release(&[]).expect("it is released");
    assert_eq!(directly(&source, CONTENTS).await, expected);
    assert_eq!(directly(&source, TRACES).await, "0");
}

/// Neither default privileges nor a free oid give anybody the large objects of others.
async fn objects_of_others() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let reader = "CREATE ROLE reader; ALTER DEFAULT PRIVILEGES FOR ROLE app GRANT USAGE ON SCHEMAS TO reader;
        ALTER DEFAULT PRIVILEGES FOR ROLE app GRANT SELECT ON TABLES TO reader";
    directly(&as_user(&source, "test"), reader).await;
    directly(&source, "SELECT lo_from_bytea(1, 'imported')").await;
    let mut proxy = Proxied::start(&source, &[]).await;
    let readable = "SELECT count(*) > 0, count(*) FILTER (WHERE has_schema_privilege('reader', relnamespace, 'USAGE')
            AND has_table_privilege('reader', oid, 'SELECT'))
        FROM pg_class WHERE relnamespace = 'pyql_large_objects'::regnamespace AND relkind = 'r'";
    assert_eq!(directly(&source, readable).await, "t 0");

    directly(&source, "SELECT lo_from_bytea(2, 'direct')").await;
    run(&proxy.client().await, "SELECT lo_from_bytea(2, 'pyql')").await;
    let said = proxy.release(&[]).expect("it is released");
    assert!(said.contains("has another large object 2"), "{said}");
    let all = "SELECT encode(lo_get(oid), 'escape') FROM pg_largeobject_metadata ORDER BY oid";
    assert_eq!(directly(&source, all).await, "imported direct pyql");
}

async fn through_a_move() {
    // The objects of `app` have other owners in pyql and in the mirror.
    let contents = &CONTENTS.replace("lomowner::regrole, ", "");
    let mut moved = Move::new(Kind::Postgres, "shop", "CREATE TABLE t (id int)").await;
    moved.join(FOLLOW).await;
    let client = moved.client().await;
    let mut source = moved.direct().await;
    source.run(OBJECTS).await;
    run(&client, "CALL pyql.cutover()").await;
    assert_eq!(answer(&client, contents).await, source.run(contents).await);

    run(&client, CHANGES).await;
    let expected = answer(&client, contents).await;
    run(&client, "CALL pyql.cutback()").await;
    assert_eq!(source.run(contents).await, expected);

    source
        .run("SELECT lo_put(2, 9000, 'more'), lo_unlink(8), lo_from_bytea(5, 'again')")
        .await;
    run(&client, "CALL pyql.cutover()").await;
    assert_eq!(answer(&client, contents).await, source.run(contents).await);

    run(&client, "SELECT lo_put(1, 0, 'last')").await;
    let expected = answer(&client, contents).await;
    let bed = &moved.bed;
    let target = bed.join_new(Engine::Postgres, "target", "shop", &[]).await;
    let _target = target.expect("it joins");
    bed.is_in_sync("shop").await.expect("it is filled");
    moved.remove().await;
    assert_eq!(source.run(contents).await, expected);
    assert_eq!(source.run(TRACES).await, "0");

    let mirror = "SELECT endpoint FROM pyql.replicas WHERE engine = 'postgres'";
    let endpoint = answer(&client, mirror).await;
    let handed_over = moved.step(&["hand-over", &endpoint]);
    handed_over.expect("it is handed over");
    let target = bed.database("target").await;
    assert_eq!(answer(&target, contents).await, expected);
    assert_eq!(answer(&target, TRACES).await, "0");
}

tests! {
    #![ignore = "run by ./test"]
    proxy_carries_large_objects_both_ways: through_the_proxy().await,
    release_gives_back_the_first_large_objects: first_object_through_the_proxy().await,
    large_objects_of_others_stay_theirs: objects_of_others().await,
    move_carries_large_objects_both_ways: through_a_move().await,
}
