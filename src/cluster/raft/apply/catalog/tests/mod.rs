//! The effect of the commands of the system group.

mod role_model;

use pyql_catalog::placement::{GroupReport, MemberRole};
use pyql_catalog::role::Sharing;
use pyql_types::id::NodeId;

use super::*;
use crate::testing::{self, add_node, create_user};

const CLUSTER: ClusterId = ClusterId(uuid::Uuid::from_u128(100));
const OWNER: UserId = user(1);

const fn user(number: u128) -> UserId {
    UserId(uuid::Uuid::from_u128(number))
}

fn create_cluster(number: u128, name: &str, owner: UserId) -> CatalogCommand {
    testing::create_cluster(
        ClusterId(uuid::Uuid::from_u128(number)),
        name,
        owner,
        &[(1, 1)],
    )
}

/// A state machine that numbers its entries.
#[derive(Default)]
struct Run {
    machine: CatalogMachine,
    applied: u64,
}

impl Run {
    /// Creates two nodes, a user, and a data cluster on the first node.
    fn ready() -> Run {
        let mut run = Run::default();
        for command in [
            add_node(1, "one", "a:1"),
            add_node(2, "two", "b:1"),
            create_user(1, "owner", None),
            create_cluster(100, "company", OWNER),
        ] {
            assert_eq!(run.apply(&command), Answer::default());
        }
        run
    }

    fn change(
        &mut self,
        id: Option<u64>,
        checked_at: Option<u64>,
        command: &CatalogCommand,
    ) -> Answer {
        self.applied += 1;
        let checked_at = checked_at.map(Index);
        let command = command.clone();
        self.machine.apply(
            Index(self.applied),
            &CatalogChange {
                id,
                checked_at,
                ..CatalogChange::new(command)
            },
        )
    }

    fn apply(&mut self, command: &CatalogCommand) -> Answer {
        self.change(None, None, command)
    }

    fn refusal(&mut self, command: &CatalogCommand) -> String {
        let before = self.machine.catalog.clone();
        let answer = self.apply(command);
        assert_eq!(self.machine.catalog, before, "a refusal changes nothing");
        answer
            .check()
            .expect_err("it is refused")
            .state()
            .to_string()
    }

    fn cluster(&self) -> Arc<Cluster> {
        self.machine.catalog.clusters[&CLUSTER].clone()
    }

    fn assign(&self, node: u64) -> CatalogCommand {
        CatalogCommand::Assign {
            cluster: CLUSTER,
            replaces: self.cluster().group.assignment.version,
            roles: [(NodeId(node), MemberRole::Voter)].into(),
            reason: String::new(),
        }
    }

    fn report(&mut self, fencing_index: u64) {
        let report = GroupReport {
            leader: Some(NodeId(1)),
            fencing_index: Index(fencing_index),
            fulfilled: self.cluster().group.assignment.version,
            ..GroupReport::default()
        };
        self.apply(&CatalogCommand::Report {
            cluster: CLUSTER,
            report,
        });
    }
}

#[test]
fn names_of_users_and_clusters_are_unique() {
    let mut run = Run::ready();
    let taken = create_user(2, "owner", None);
    assert_eq!(run.refusal(&taken), "42710");
    let other = create_user(2, "other", Some("a@b"));
    assert_eq!(run.apply(&other), Answer::default());
    assert_eq!(run.refusal(&create_user(3, "third", Some("a@b"))), "42710");
    assert_eq!(run.refusal(&create_user(1, "fourth", None)), "42710");
    assert_eq!(run.refusal(&create_cluster(101, "company", OWNER)), "42P04");
    assert_eq!(run.refusal(&create_cluster(101, "pyql", OWNER)), "42P04");
    assert_eq!(run.refusal(&create_cluster(101, "x", user(9))), "42704");
    let theirs = create_cluster(101, "company", user(2));
    assert_eq!(run.apply(&theirs), Answer::default());
    let services = run.machine.catalog.users.values();
    let parents: Vec<_> = services.filter_map(|user| user.parent).collect();
    assert_eq!(parents, [user(1), user(2)]);
    assert_eq!(
        run.refusal(&CatalogCommand::DropUser { id: user(2) }),
        "2BP01"
    );
    let gone = CatalogCommand::DropCluster {
        id: ClusterId(uuid::Uuid::from_u128(101)),
        at: 0,
    };
    assert_eq!(run.apply(&gone), Answer::default());
    assert_eq!(run.refusal(&gone), "3D000");
    let shared = CatalogCommand::SetAccess {
        cluster: CLUSTER,
        access: vec![user(2)],
    };
    run.apply(&shared);
    assert_eq!(run.cluster().access, [user(2)]);
    run.apply(&CatalogCommand::DropUser { id: user(2) });
    assert_eq!(run.cluster().access, []);
    assert_eq!(run.machine.catalog.users.len(), 2);
}

#[test]
fn clusters_change_their_owners_and_names() {
    let mut run = Run::ready();
    run.apply(&create_user(2, "other", None));
    run.apply(&create_cluster(101, "shop", OWNER));
    run.apply(&create_cluster(102, "shop", user(2)));
    let other = ClusterId(uuid::Uuid::from_u128(101));
    let rename = |id, name: &str| CatalogCommand::RenameCluster {
        id,
        name: name.to_owned(),
    };
    let give = |clusters: &[ClusterId], owner| CatalogCommand::SetOwner {
        clusters: clusters.to_vec(),
        owner,
    };
    assert_eq!(run.refusal(&rename(other, "company")), "42P04");
    assert_eq!(run.refusal(&rename(other, "pyql")), "42P04");
    // The first could move, the second clashes: neither does.
    assert_eq!(run.refusal(&give(&[CLUSTER, other], user(2))), "42P04");
    assert_eq!(run.refusal(&give(&[CLUSTER], user(9))), "42704");
    assert_eq!(run.apply(&rename(other, "store")), Answer::default());
    let access = vec![user(2)];
    run.apply(&CatalogCommand::SetAccess {
        cluster: CLUSTER,
        access,
    });
    let moved = run.apply(&give(&[CLUSTER, other], user(2)));
    assert_eq!(moved, Answer::default());
    assert_eq!(run.cluster().owner, user(2));
    assert_eq!(run.cluster().access, []);
    let rename = |name: &str| CatalogCommand::RenameUser {
        id: OWNER,
        name: name.to_owned(),
    };
    assert_eq!(run.refusal(&rename("other")), "42710");
    assert_eq!(run.apply(&rename("new")), Answer::default());
    assert_eq!(run.machine.catalog.users[&OWNER].name, "new");
}

#[test]
fn node_ids_and_names_are_unique() {
    let mut run = Run::ready();
    assert_eq!(run.refusal(&add_node(1, "three", "a:1")), "42710");
    assert_eq!(run.refusal(&add_node(3, "one", "a:1")), "42710");
    assert_eq!(run.apply(&add_node(1, "one", "a:2")), Answer::default());
    assert_eq!(run.machine.catalog.nodes[&NodeId(1)].address, "a:2");
}

#[test]
fn member_gets_a_tombstone_only_after_the_leader_reports_its_removal() {
    let mut run = Run::ready();
    let tombstones = |run: &Run| run.machine.catalog.nodes[&NodeId(1)].tombstones.len();
    run.report(7);
    let away = run.assign(2);
    assert_eq!(run.apply(&away), Answer::default());
    assert_eq!(run.refusal(&away), "40001");
    assert_eq!(run.refusal(&CatalogCommand::RemoveNode(NodeId(1))), "55000");
    run.report(6);
    assert_eq!(tombstones(&run), 0, "a former leader is not believed");
    run.report(7);
    assert_eq!(tombstones(&run), 1);
    assert_eq!(run.apply(&run.assign(1)), Answer::default());
    let numbers: Vec<_> = run
        .cluster()
        .group
        .members()
        .map(|member| member.number)
        .collect();
    assert_eq!(numbers, [3, 2], "the node returns under a new number");
}

#[test]
fn catalog_change_applies_once_and_not_after_a_revocation() {
    let mut run = Run::ready();
    let create = create_user(2, "other", None);
    let checked_at = Some(run.applied);
    assert_eq!(run.change(Some(5), checked_at, &create), Answer::default());
    run.apply(&CatalogCommand::DropUser { id: user(2) });
    assert_eq!(run.change(Some(5), checked_at, &create), Answer::default());
    let late = run.change(Some(6), checked_at, &create).check();
    assert_eq!(
        late.map_err(|error| error.state()),
        Err(SqlState::SERIALIZATION_FAILURE)
    );
    assert!(!run.machine.catalog.users.contains_key(&user(2)));
}

#[test]
fn a_change_that_ignores_revocations_still_obeys_barriers_and_conditions() {
    let mut run = Run::ready();
    run.apply(&create_user(2, "other", None));
    let cluster = CLUSTER;
    let seen = run.machine.catalog.clone();
    let send = |run: &mut Run, command: &CatalogCommand, checked_at| {
        let checked = CheckedCommand::new(command.clone(), &seen, &[OWNER]);
        let change = CatalogChange {
            checked_at: Some(Index(checked_at)),
            conditions: checked.conditions,
            ignores_revocations: true,
            ..CatalogChange::new(checked.command)
        };
        run.applied += 1;
        let answer = run.machine.apply(Index(run.applied), &change);
        (answer.refused.is_some(), answer.is_outdated)
    };
    let share = CatalogCommand::Share {
        cluster,
        change: Sharing::Grant,
        users: vec![user(2)],
    };
    run.apply(&share);
    assert_eq!(send(&mut run, &share, 0), (false, false));
    let stale_list = CatalogCommand::SetAccess {
        cluster,
        access: Vec::new(),
    };
    assert_eq!(send(&mut run, &stale_list, 0), (true, false));
    run.apply(&CatalogCommand::BarChanges);
    assert_eq!(send(&mut run, &share, 0), (true, true));
    let after_barrier = run.applied;
    run.apply(&CatalogCommand::SetOwner {
        clusters: vec![cluster],
        owner: user(2),
    });
    assert_eq!(send(&mut run, &share, after_barrier), (true, false));
}

#[test]
fn tombstones_are_charged_to_the_owner() {
    let mut run = Run::ready();
    run.apply(&CatalogCommand::DropCluster { id: CLUSTER, at: 0 });
    let node = &run.machine.catalog.nodes[&NodeId(1)];
    assert_eq!(node.tombstones[0].charged_to, Some(OWNER));
}

#[test]
fn late_grant_does_not_undo_a_revoke_of_the_same_privilege() {
    let share = |cluster, change, number| CatalogCommand::Share {
        cluster,
        change,
        users: vec![user(number)],
    };
    let other = ClusterId(uuid::Uuid::from_u128(101));
    for (revoke, is_outdated) in [
        (share(CLUSTER, Sharing::Revoke, 2), true),
        (share(CLUSTER, Sharing::Replace, 3), true),
        (share(CLUSTER, Sharing::Revoke, 3), false),
        (share(other, Sharing::Revoke, 2), false),
    ] {
        let mut run = Run::ready();
        run.apply(&create_user(2, "two", None));
        run.apply(&create_user(3, "three", None));
        run.apply(&create_cluster(101, "other", OWNER));
        let late = CatalogChange {
            checked_at: Some(Index(run.applied)),
            ignores_revocations: true,
            ..CatalogChange::new(share(CLUSTER, Sharing::Grant, 2))
        };
        assert_eq!(run.apply(&revoke), Answer::default());
        let answer = run.machine.apply(Index(run.applied + 1), &late);
        assert_eq!(answer.is_outdated, is_outdated, "{revoke:?}");
    }
}
