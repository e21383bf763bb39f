//! The scenarios in which a right is taken away while nodes cannot hear of it.

use std::sync::Arc;

use futures::FutureExt;
use pyql_base::error::SqlState;
use pyql_base::runtime::Rule;
use pyql_catalog::budget::Limit;
use pyql_raft::command::CatalogCommand;
use pyql_types::id::NodeId;
use pyql_types::idempotency::Relayed;

use super::{ANSWER_MAX, needs, require, write};
use crate::client::{session, sql};
use crate::world::{CLUSTER, HEIR, USER, World};
use crate::{Verdict, simulate};

/// Gives the data cluster to another user, so that the clients' user loses its access.
fn revocation() -> CatalogCommand {
    CatalogCommand::SetOwner {
        clusters: vec![CLUSTER],
        owner: HEIR,
    }
}

/// Node 3 leads the data cluster, of which it is the only voter.
async fn found_on_the_third(world: &Arc<World>) -> Verdict {
    world.found_on(3, 1).await?;

    world.move_replica(1, 1, 3).await;
    world
        .until("the move", || {
            world.leaders() == [3] && world.serving(1).is_none()
        })
        .await?;
    write(world, 3).await
}

async fn revoke_and_read(world: &World, through: u64) -> Verdict {
    let revoked = world.change(through, revocation()).await;
    require(matches!(revoked, Some(Ok(()))), "not revoked")?;
    require(
        world.read_at(3, false).await.is_none(),
        "a revoked user is let in",
    )
}

#[test]
fn a_revocation_waits_for_the_lease_of_a_node_that_misses_it() {
    needs(Rule::CatalogLease, "a revoked user", |world| async move {
        found_on_the_third(&world).await?;
        world.process(3).pid.hold(Some("log-liveness"));
        world.cut(|message| message.touches(3));
        revoke_and_read(&world, 1).await
    });
}

/// The leader of the system group restarts, and knows nothing of the lease of node 3.
#[test]
fn it_also_waits_for_a_lease_from_an_earlier_leader() {
    needs(
        Rule::EarlierCatalogLeases,
        "a revoked user",
        |world| async move {
            found_on_the_third(&world).await?;
            world.process(3).pid.hold(Some("log-liveness"));
            world.network.lock().resets = true;
            world.cut(|message| message.touches(3));
            world.crash(1);
            world.start(1).await;
            revoke_and_read(&world, 2).await
        },
    );
}

/// The owner's statement to drop the data cluster is delayed until another user owns it.
#[test]
fn a_delayed_change_does_not_use_a_right_that_is_gone() {
    needs(Rule::CheckedRights, "a revoked user", |world| async move {
        found_on_the_third(&world).await?;
        let admin = world.services(3).unwrap().admin().on_behalf_of(vec![USER]);
        world.change(1, revocation()).await.unwrap().unwrap();
        let dropped = async move { admin.drop_cluster(CLUSTER).await };
        let dropped = world.process(3).run(dropped.boxed()).await.unwrap();
        require(
            dropped.is_err(),
            "a revoked user has dropped the data cluster",
        )
    });
}

/// The leader of the data cluster cannot forward a change until its successor has looked for it.
#[test]
fn a_change_that_was_not_found_never_takes_effect() {
    needs(
        Rule::BarredChanges,
        "refused but applied",
        |world| async move {
            world.found(3).await?;
            let move_lead = async |from, to| {
                world
                    .services(from)
                    .unwrap()
                    .group
                    .leave_to(Some(NodeId(to)));
                // Another voter takes over if the chosen voter does not.
                let has_moved = || matches!(world.leaders()[..], [leader] if leader != from);
                let moved = world.until("a successor", has_moved).await;
                moved.map(|()| world.leaders()[0])
            };
            let first = move_lead(1, 3).await?;
            world.network.lock().resets = true;
            world.cut(move |message| message.is_catalog && message.from == first);
            let request = Relayed {
                session: 1,
                request: 1,
                is_first: true,
            };
            let admin = world.services(first).unwrap().admin();
            let admin = admin.on_behalf_of(vec![USER]).for_request(Some(request));
            let process = world.process(first);
            let changed = async move { admin.change(revocation()).await };
            world.spawn(async move { drop(process.run(changed.boxed()).await) });
            world.sleep(50).await;
            let second = move_lead(first, 2).await?;
            let admin = world.services(second).unwrap().admin();
            let found = async move { admin.was_logged(request).await };
            let found = world.process(second).run(found.boxed()).await;
            require(matches!(found, Some(Ok(false))), "it was not delayed")?;
            world.calm().await;
            world.sleep(500).await;
            let catalog = world.groups(1).parts().logs.node.catalog();
            require(
                catalog.clusters[&CLUSTER].owner == USER,
                "refused but applied",
            )
        },
    );
}

/// Node 3 restarts, and applies a GRANT again after its catalog has lost the grantee.
#[test]
fn an_entry_has_the_same_effect_under_a_later_catalog() {
    needs(Rule::EntrySuffices, "schemas differ", |world| async move {
        world.found(3).await?;
        let services = world.services(1).unwrap();
        let process = world.process(1);
        let granted = process.run(async move {
            let session = &mut session(&services);
            sql(session, "GRANT SELECT ON lists TO heir").await?;
            sql(session, "REVOKE SELECT ON lists FROM heir").await
        });
        granted.await.unwrap().unwrap();
        let dropped = world.change(1, CatalogCommand::DropUser { id: HEIR });
        dropped.await.unwrap().unwrap();
        world.sleep(500).await;
        world.crash(3);
        world.start(3).await;
        write(&world, 1).await?;
        world.sleep(500).await;
        require(
            world.definition(3).schema == world.definition(1).schema,
            "schemas differ",
        )?;
        world.judge().await
    });
}

#[test]
fn a_change_over_a_quota_is_refused_without_retries() {
    let scenario = |world: Arc<World>| async move {
        found_on_the_third(&world).await?;
        let quota = CatalogCommand::SetLimit {
            limit: Limit::Databases,
            user: None,
            value: Some(1),
        };
        world.change(1, quota).await.unwrap().unwrap();
        let admin = world.services(3).unwrap().admin();
        let created = async move { admin.create_cluster("second", USER, None, None).await };
        let began = world.runtime.now();
        let created = world.process(3).run(created.boxed()).await.unwrap();
        require(
            created.is_err_and(|error| error.state() == SqlState::CONFIGURATION_LIMIT_EXCEEDED),
            "the quota is not reported",
        )?;
        require(
            world.runtime.now().since(began) < ANSWER_MAX,
            "the change was retried",
        )
    };
    assert_eq!(simulate(0, None, scenario).verdict, Ok(()));
}
