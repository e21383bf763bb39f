//! A repair and a restore in place keep what the owner has added to a mirror, and give a source the
//! details of its objects back, or ask.

use super::Tool;
use super::archive::ARCHIVE;
use super::own_dump::{assert_dump, own_dump};
use super::proxy::Archived;
use crate::harness::group::PASSWORD;
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::testbed::{self, Testbed};
use crate::harness::tests;
use crate::harness::wait::eventually;
use crate::moves::direct::Direct;
use crate::transparency::case_file::Engine;
use crate::transparency::case_servers::Servers;

const ITEMS: &str = "CREATE TABLE items (id int PRIMARY KEY, name varchar(20), n int); CREATE INDEX by_n ON items (n);
    INSERT INTO items VALUES (1, 'a', 1), (2, 'b', 1)";

/// The indexes of `items` in a mirror, as its server prints them.
async fn indexes(bed: &Testbed, engine: testbed::Engine) -> Vec<Vec<String>> {
    let sql = match engine {
        testbed::Engine::Postgres => {
            "SELECT indexdef, obj_description(indexname::text::regclass) FROM pg_indexes \
             WHERE schemaname = 'public' AND tablename = 'items' ORDER BY 1"
        }
        testbed::Engine::Mysql => {
            "SELECT index_name, column_name, non_unique, sub_part FROM information_schema.statistics \
             WHERE table_schema = database() AND table_name = 'items' ORDER BY 1, 2"
        }
    };
    bed.directly("shop", sql).await.expect("it has a catalog")
}

async fn mirror(engine: testbed::Engine) {
    let is_postgres = engine == testbed::Engine::Postgres;
    let bed = Testbed::with(engine).await;
    let _agent = bed.fill("shop", ITEMS).await;
    let client = bed.client("shop").await;
    let directly = async |sql: &str| bed.directly("shop", sql).await.expect(sql).concat();
    directly(if is_postgres {
        "CREATE INDEX mine ON items (lower(name)) WHERE n > 0; COMMENT ON INDEX mine IS 'for reports';
         ALTER TABLE items ADD CONSTRAINT once UNIQUE (name)"
    } else {
        "CREATE INDEX mine ON items (name(5), n); CREATE UNIQUE INDEX once ON items (name)"
    })
    .await;
    let before = indexes(&bed, engine).await;
    let has_rows = async |count: &str| {
        eventually("the mirror has the rows", async || {
            let found = bed.directly("shop", "SELECT count(*) FROM items").await;
            found.is_ok_and(|rows| rows.concat() == [count])
        })
        .await;
        bed.is_in_sync("shop").await.expect("it is repaired");
    };

    bed.accept_direct_writes("shop").await;
    directly("DELETE FROM items WHERE id = 2").await;
    has_rows("2").await;
    assert_eq!(indexes(&bed, engine).await, before);

    let tool = Tool::new(&bed.node, "admin", PASSWORD);
    let restore = "restore --from here --database shop --replace";
    tool.says("backup --database shop --to here", "backed up");
    directly("CREATE VIEW report AS SELECT count(*) AS n FROM items").await;
    if is_postgres {
        directly("CREATE ROLE reader; GRANT SELECT ON items TO reader").await;
    }
    run(&client, "INSERT INTO items VALUES (3, 'c', 3)").await;
    tool.says(restore, "has the state");
    assert_eq!(directly("SELECT n FROM report").await, ["2"]);
    assert_eq!(indexes(&bed, engine).await, before);
    if is_postgres {
        let may_read = "SELECT has_table_privilege('reader', 'items', 'SELECT')";
        assert_eq!(directly(may_read).await, ["t"]);
        run(&client, "ALTER TABLE items ADD later int").await;
        tool.says(restore, "table items is new in the mirrors");
        assert_eq!(indexes(&bed, engine).await, before);
    }

    // An index that refuses pyql's rows does not keep the mirror out of sync.
    run(&client, "INSERT INTO items VALUES (3, 'a', 3)").await;
    has_rows("3").await;
    let left = indexes(&bed, engine).await.concat().join(" ");
    assert!(left.contains("mine") && !left.contains("once"), "{left}");
}

const DETAILS: &str = "
    CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1), (2);
    CREATE SEQUENCE tickets OWNED BY items.id;
    CREATE UNLOGGED TABLE cache (id serial PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY);
    CREATE MATERIALIZED VIEW known AS SELECT id FROM items";

async fn postgres_details() {
    let servers = Servers::default();
    let source = servers.create(Engine::Postgres, Engine::Postgres).await;
    let archived = Archived::start(&source, &[], DETAILS).await;
    let client = archived.proxy.client().await;
    let dump = own_dump(&source).await;
    let at = archived.moment().await;
    let command = archived.restore(&format!("--replace --accept overwrite {at}"));
    run(&client, "DROP SEQUENCE tickets; DROP TABLE cache").await;
    archived.tool.says(&command, "has the state");
    assert_dump(&source, &dump).await;
    let mut direct = Direct::open(&source).await.expect("it serves");
    let unlogged = "SELECT count(*) FROM pg_class WHERE relkind = 'S' AND relpersistence = 'u'";
    assert_eq!(direct.run(unlogged).await, "2");

    let refresh = "INSERT INTO items VALUES (3); REFRESH MATERIALIZED VIEW known";
    run(&client, refresh).await;
    archived.tool.fails(&command, "add: --accept refresh:known");
    let accepted = format!("{command} --accept refresh:known");
    archived.tool.says(&accepted, "has the state");
    assert_eq!(direct.run("SELECT count(*) FROM known").await, "2");
}

async fn missed_refresh() {
    const STATE: &str = "SELECT state FROM pyql.replicas JOIN pyql.source USING (endpoint)";
    let servers = Servers::default();
    let source = servers.create(Engine::Postgres, Engine::Postgres).await;
    let copy = servers.create(Engine::Postgres, Engine::Postgres).await;
    let mut direct = Direct::open(&source).await.expect("it serves");
    let view = "CREATE MATERIALIZED VIEW known AS SELECT id FROM items";
    direct.run(&format!("{ITEMS}; {view}")).await;
    let proxy = Proxied::start(&source, &[&copy]).await;
    let client = proxy.client().await;
    direct
        .run("UPDATE pyql.guard SET refuses = false; DELETE FROM items")
        .await;
    becomes(&client, STATE, "quarantined").await;
    let refresh = "INSERT INTO items VALUES (3); REFRESH MATERIALIZED VIEW known";
    run(&client, refresh).await;
    run(&client, "CALL pyql.repair_source()").await;
    proxy.await_sync().await;
    let sum = "SELECT sum(id) FROM known";
    assert_eq!(answer(&client, sum).await, "6");
    assert_eq!(direct.run(sum).await, "6");
}

async fn rebuilt_source(engine: Engine) {
    let mut objects = format!("{ITEMS}; CREATE VIEW names AS SELECT name FROM items");
    let mut needed = "--accept lose:names".to_owned();
    if engine == Engine::MariaDb {
        objects += "; CREATE TRIGGER counted BEFORE INSERT ON items FOR EACH ROW SET NEW.n = 1";
        needed = format!("--accept lose:items.counted {needed}");
    }
    let servers = Servers::default();
    let lost = Archived::start(&servers.create(engine, engine).await, &[], &objects).await;
    let at = lost.moment().await;
    let name = lost.name.clone();
    let directory = lost.directory.clone();
    drop(lost);

    let source = servers.create(engine, engine).await;
    let mut direct = Direct::open(&source).await.expect("a file is created");
    let new = Archived::in_directory(directory, &source, &[]).await;
    let database = new.name.split_once('/').expect("it has an owner").1;
    let command = format!(
        "archive restore {ARCHIVE} --database {name} --as {database} --replace --accept storage {at}"
    );
    new.tool.fails(&command, &format!("add: {needed}"));
    assert!(direct.answer("SELECT 1 FROM items").await.is_err());
    new.tool
        .says(&format!("{command} {needed}"), "has the state");
    let names = "SELECT count(*) FROM names";
    assert_eq!(answer(&new.proxy.client().await, names).await, "2");
}

tests! {
    #![ignore = "run by ./test"]
    mirror_keeps_what_its_owner_has_added: rotate(&[testbed::Engine::Postgres, testbed::Engine::Mysql], mirror),
    postgres_source_gets_details_back_or_asks: postgres_details().await,
    repaired_source_makes_up_for_a_refresh: missed_refresh().await,
    rebuilt_source_asks_for_views_and_triggers: rotate(&[Engine::MariaDb, Engine::Sqlite], rebuilt_source),
}
