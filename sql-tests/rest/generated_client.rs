//! A client that is generated from a database's OpenAPI document runs a shop with an API key.

use serde_json::json;

use super::application::{Api, OTHER_RELATIONS, SHOP, proxied_shop};
use crate::clients::drivers::run_generated_client;
use crate::harness::group::Group;
use crate::harness::query::run;
use crate::harness::sampling::rotate;
use crate::harness::tests;
use crate::transparency::case_file::Engine;
use crate::transparency::case_servers::Servers;

/// Has the types that a generated client converts, as far as every engine stores them.
const ORDERS: &str = "CREATE TABLE orders (cart varchar(20) PRIMARY KEY, due date NOT NULL,
    total numeric(8, 2), is_paid boolean NOT NULL DEFAULT false)";

/// The other types, and names that are no identifiers or that differ only in punctuation.
pub(super) const ODD_TABLES: &str = r#"
    CREATE TYPE state AS ENUM ('new', 'on hold');
    CREATE TYPE size AS (width int, unit text);
    CREATE TABLE parcels (id uuid PRIMARY KEY, state state, size size, sent timestamptz, due date,
        weight float8, fee numeric(8, 2), is_paid bool, label bytea, stops int[], notes jsonb,
        transit interval, "class" text, "Zip Code" int);
    CREATE TABLE sales_products (id int PRIMARY KEY);
    CREATE TABLE "Größe 2" (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, "select" int)"#;

async fn run_shop(owner: &Api) -> Vec<String> {
    let database = owner.url.rsplit('/').next();
    let wanted = json!({"name": "shop", "database": database});
    let created = owner.create_key(wanted).await;
    let key = created["key"].as_str().expect("it has a key");
    Vec::from_iter(run_generated_client(&owner.url, key).err())
}

async fn through_a_follower() -> Vec<String> {
    let group = Group::start(2).await;
    let client = group.nodes[0].client().await;
    for tables in [SHOP, ORDERS, OTHER_RELATIONS, ODD_TABLES] {
        run(&client, tables).await;
    }
    let url = group.nodes[1].url();
    run_shop(&Api::new(&url, "company", "demo", "demo1234")).await
}

async fn through_the_proxy(engine: Engine) -> Vec<String> {
    let servers = Servers::default();
    let (proxy, owner) = proxied_shop(&servers, engine).await;
    let client = proxy.client().await;
    run(&client, ORDERS).await;
    if matches!(engine, Engine::Postgres) {
        run(&client, OTHER_RELATIONS).await;
        run(&client, ODD_TABLES).await;
    }
    run_shop(&owner).await
}

tests! {
    #![ignore = "run by ./test"]
    shop_runs_on_embedded_replicas: through_a_follower().await,
    shop_runs_through_the_proxy:
        rotate(&[Engine::Postgres, Engine::MariaDb, Engine::Sqlite], through_the_proxy),
}

tests! {
    #![ignore = "run by ./test all"]
    shop_runs_through_the_proxy_on_mysql_8_nightly: through_the_proxy(Engine::Mysql).await,
}
