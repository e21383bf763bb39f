//! `pyql doctor` reports the fault tolerance of the weakest database.

use super::changes::shows;
use super::doctor::{follow_advice, reports};
use super::labelled::Nodes;
use super::values;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn doctor_names_the_weakest_database_and_its_advice_works() {
    let mut nodes = Nodes::start(5, &["a"]).await;
    let url = nodes.all[0].url();
    reports(
        &url,
        &[
            "the cluster survives the loss of 1",
            "database a survives the loss of only 1",
        ],
    );
    for statement in [
        "CREATE USER \"o'neil\"",
        "CREATE DATABASE a OWNER \"o'neil\"",
        "GRANT SHARE ON DATABASE \"o'neil/a\" TO admin",
        "CALL pyql.set_placement(voters => 1, labels => '{id=2}', database => 'o''neil/a')",
    ] {
        nodes.admin(statement).await;
    }
    let advice = [
        r"pyql databases set-placement 'o'\''neil/a' --voters 5 --labels",
        "pyql databases set-placement admin/a --voters 5",
    ];
    let weakest = [
        "the cluster survives the loss of 0",
        "WARNING tolerance database o'neil/a",
    ];
    reports(&url, &[weakest, advice].concat());
    for command in advice {
        follow_advice(&url, command, "");
    }
    reports(&url, &["the cluster survives the loss of 2"]);

    let moves = "SELECT count(*) FROM pyql.jobs WHERE kind = 'move'";
    shows(&nodes.all[0], moves, "0").await;
    nodes.all[1..3].iter_mut().for_each(|node| node.kill());
    let led = "SELECT count(*) FROM pyql.members WHERE state = 'leader'";
    shows(&nodes.all[0], led, "2").await;
    for database in ["admin/a", "o'neil/a"] {
        let client = nodes.client(1, database).await;
        assert_eq!(values(&client, "CREATE TABLE later (a int)").await, "");
    }
}
