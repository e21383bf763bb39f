//! An admin's command does not put rows into a stranger's database of the same name.

use super::agent_logins::Served;
use crate::backup::Tool;
use crate::engines::files::value;
use crate::harness::group::PASSWORD;
use crate::harness::query::{answer, run};
use crate::harness::testbed::Testbed;

const REFUSED: &str = "belongs to another user; if you mean that database, name it eve/shop";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn bare_name_never_selects_the_database_of_another_user() {
    let bed = Testbed::start().await;
    let admin = bed.client("pyql").await;
    run(&admin, "CREATE USER eve PASSWORD 'eve-12345'").await;
    let eve = bed
        .node
        .client_as("eve", "eve-12345", "pyql")
        .await
        .unwrap();
    run(&eve, "CREATE DATABASE shop").await;
    let tables = "CREATE TABLE a (id INTEGER PRIMARY KEY); CREATE TABLE b (id INTEGER PRIMARY KEY)";
    drop(bed.create_file("own", tables));
    let url = format!("sqlite:{}", bed.file("own").display());
    let join = async |name, tables| {
        bed.join_at(&url, "own", name, &["--action=init", tables])
            .await
    };

    // Sharing her database with the admin does not help Eve.
    for statement in ["", "GRANT SHARE ON DATABASE shop TO admin"] {
        run(&eve, statement).await;
        let refusal = join("shop", "--tables=a")
            .await
            .err()
            .expect("it is refused");
        assert!(refusal.contains(REFUSED), "{refusal}");
    }
    let triggers = "SELECT count(*) FROM sqlite_schema WHERE type = 'trigger'";
    assert_eq!(value(&bed.file("own"), triggers), "0");
    drop(bed.create_file("called", ""));
    let served = Served::start(&bed, "called", &["--user=demo", "--password=demo1234"]).await;
    let call = served.join_statement(("demo", "demo1234")).await;
    assert_eq!(answer(&bed.client("shop").await, &call).await, "42501");
    assert_eq!(
        answer(&admin, "CREATE DATABASE copy TEMPLATE shop").await,
        "42501"
    );
    let tool = Tool::new(&bed.node, "admin", PASSWORD);
    tool.run("backup --database shop --to here").unwrap();
    tool.fails("restore --from here --database shop --replace", REFUSED);

    // With the owner in the name, the admin means Eve's database.
    run(&admin, "CREATE DATABASE copy TEMPLATE \"eve/shop\"").await;
    drop(join("eve/shop", "--tables=a").await.unwrap());
    run(&bed.client("eve/shop").await, &call).await;

    // An agent that has joined returns under the bare name, but brings no more tables.
    drop(join("shop", "--tables=a").await.unwrap());
    let refusal = join("shop", "--tables=a,b")
        .await
        .err()
        .expect("it is refused");
    assert!(refusal.contains(REFUSED), "{refusal}");

    // Once two users have the name, no step of a move guesses which is meant.
    run(&admin, "CREATE USER ann PASSWORD 'ann-12345'").await;
    let ann = bed
        .node
        .client_as("ann", "ann-12345", "pyql")
        .await
        .unwrap();
    run(&ann, "CREATE DATABASE shop").await;
    tool.fails("move repair --database shop", REFUSED);
}
