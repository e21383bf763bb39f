//! The scenarios in which a right is taken away while nodes cannot hear of it.

use std::sync::Arc;

use futures::FutureExt;
use pyql_base::runtime::Rule;
use pyql_log::command::CatalogCommand;
use pyql_log::testing::create_user;
use pyql_types::id::UserId;
use uuid::Uuid;

use super::{needs, require, write};
use crate::Verdict;
use crate::world::{CLUSTER, USER, World};

const HEIR: UserId = UserId(Uuid::from_u128(7));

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
    world
        .change(1, create_user(HEIR.0.as_u128(), "heir", None))
        .await
        .unwrap()
        .unwrap();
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
        world.cut(|it| it.touches(3));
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
            world.cut(|it| it.touches(3));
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
        let admin = world.dispatch(3).unwrap().admin().on_behalf_of(vec![USER]);
        world.change(1, revocation()).await.unwrap().unwrap();
        let dropped = async move { admin.drop_cluster(CLUSTER).await };
        let dropped = world.process(3).run(dropped.boxed()).await.unwrap();
        require(
            dropped.is_err(),
            "a revoked user has dropped the data cluster",
        )
    });
}
