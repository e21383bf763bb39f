//! Drivers, ORMs, applications and tools that must work unmodified, and the web console.

pub(crate) mod drivers;
pub(crate) mod dump;
mod inference;

use crate::harness::group::Group;
use crate::harness::sandbox::Sandbox;
use crate::harness::{directory, seed, tests};

tests! {
    #![ignore = "run by ./test"]
    console_works_in_browser: drivers::run_browser(),
    console_routes_work: drivers::run_console("test_routes.py"),
    java_javascript_and_ruby_drivers_work:
        drivers::on_both(&["Jdbc.java", "node_pg.js", "active_record.rb"]).await,
    drivers_infer_the_types_of_postgresql: inference::types_match().await,
    administration_through_the_system_database: dump::administration(&Sandbox::start()),
    dumps_can_be_restored: dump::round_trips(&Sandbox::start(), directory().path()),
    accepted_definitions_survive_a_dump:
        dump::random_definitions(&Sandbox::start(), directory().path(), seed()),
}

tests! {
    #![ignore = "run by ./test all"]
    php_and_perl_drivers_work_nightly: drivers::on_both(&["pdo.php", "dbd_pg.pl"]).await,
    sqlx_program_compiles_nightly: inference::sqlx_program_compiles().await,
    published_applications_work_unmodified_nightly: drivers::applications_work().await,
    published_netbox_works_unmodified_nightly: drivers::netbox_works().await,
    published_applications_work_through_the_proxy_nightly: drivers::applications_work_through_proxy(),
    published_davical_works_through_the_proxy_nightly: drivers::davical_works_through_proxy(),
    published_migrations_survive_a_lost_source_nightly: drivers::migrations_survive_lost_source(),
    published_migrations_reach_a_mysql_source_nightly: {
        let server = pyql_fixtures::Mysql::version_8();
        drivers::migrations_reach_source(|name| {
            server.create(name, "CREATE USER IF NOT EXISTS app IDENTIFIED BY 'secret'; GRANT ALL ON *.* TO app");
            format!("mysql://app:secret@127.0.0.1:{}/{name}", server.port)
        })
    },
    published_migrations_reach_a_sqlite_source_nightly: {
        let files = directory();
        drivers::migrations_reach_source(|name| {
            let path = files.path().join(format!("{name}.db"));
            std::fs::write(&path, "").expect("an empty database is created");
            format!("sqlite:{}", path.display())
        })
    },
}

/// The drivers are clients of a follower.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn python_drivers_work_unmodified() {
    let group = Group::start(3).await;
    let scripts = [
        "test_psycopg.py",
        "test_asyncpg.py",
        "test_sqlalchemy.py",
        "test_django.py",
        "test_alembic.py",
    ];
    let failed = scripts.map(|script| drivers::run(&group.nodes[1], script).err());
    let failed: Vec<String> = failed.into_iter().flatten().collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}
