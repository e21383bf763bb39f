//! Compares the searches of the role graph with plain definitions that ask each user for its roles.

use proptest::prelude::*;
use pyql_catalog::NameBinding;
use pyql_catalog::actor::memberships;
use pyql_catalog::privilege::Privileges;
use pyql_catalog::role::{Attributes, Granted, RoleChange};

use super::*;

const USERS: u128 = 8;

fn any_command() -> impl Strategy<Value = CatalogCommand> {
    let users = || prop::collection::vec((1..=USERS).prop_map(user), 1..4);
    let name = prop::sample::select(vec!["a", "b"]);
    let parts = (
        0..12,
        users(),
        users(),
        100..105u128,
        name,
        prop::bool::weighted(0.2),
    );
    parts.prop_map(|(kind, roles, users, number, name, is_revoke)| {
        let cluster = ClusterId(uuid::Uuid::from_u128(number));
        let one = users[0];
        let grant = |granted| {
            CatalogCommand::Roles(RoleChange {
                granted,
                grantees: users.clone(),
                is_revoke,
            })
        };
        match kind {
            0 | 1 => create_cluster(number, name, one),
            2 => CatalogCommand::DropCluster { id: cluster, at: 0 },
            3 => CatalogCommand::SetOwner {
                clusters: vec![cluster],
                owner: one,
            },
            4 => CatalogCommand::SetAccess {
                cluster,
                access: roles,
            },
            5 => CatalogCommand::BindName {
                cluster,
                users: roles,
            },
            6 => CatalogCommand::AlterUser {
                id: one,
                verifier: None,
                without_password: false,
                kind: None,
                attributes: Attributes {
                    inherit: Some(name == "a"),
                    ..Attributes::default()
                },
            },
            7 => grant(Granted::OnCluster(cluster, Privileges::CONNECT)),
            _ => grant(Granted::Roles(roles, false)),
        }
    })
}

/// The refusal of a GRANT whose memberships are added one at a time.
fn expected_cycle(catalog: &Catalog, roles: &[UserId], grantees: &[UserId]) -> Option<String> {
    let mut users = (*catalog.users).clone();
    for role in roles {
        for member in grantees {
            if memberships(&users, *role, false).contains(member) {
                let [role, member] = [role, member].map(|id| &users[id].name);
                return Some(format!("role \"{role}\" is a member of role \"{member}\""));
            }
            Arc::make_mut(users.get_mut(member)?)
                .options
                .member_of
                .insert(*role, false);
        }
    }
    None
}

fn expected_guests(catalog: &Catalog, cluster: &Cluster) -> BTreeSet<UserId> {
    let connects =
        |user: &UserId| cluster.granted.contains_key(user) || cluster.is_shared_with(*user);
    let inherits = |user: &&UserId| {
        memberships(&catalog.users, **user, true)[1..]
            .iter()
            .any(connects)
    };
    let heirs = catalog.users.keys().filter(inherits);
    heirs.chain(cluster.granted.keys()).copied().collect()
}

fn expected_names(catalog: &Catalog, mut names: Vec<NameBinding>) -> Vec<NameBinding> {
    let is_bound = |names: &[NameBinding], name: &str, user: &UserId| {
        names
            .iter()
            .any(|binding| binding.name == name && binding.users.contains(user))
    };
    for user in catalog.users.keys() {
        let roles = memberships(&catalog.users, *user, true);
        for at in 0..names.len() {
            if roles[1..].iter().any(|role| names[at].users.contains(role))
                && !is_bound(&names, &names[at].name, user)
            {
                names[at].users.insert(*user);
            }
        }
    }
    let mut clusters: Vec<_> = catalog.clusters.values().collect();
    clusters.sort_by_key(|cluster| cluster.created_at);
    for cluster in clusters {
        let name = cluster.name.clone();
        let owner = cluster.owner;
        let admitted = catalog
            .users
            .keys()
            .copied()
            .filter(|user| cluster.admits(*user));
        let users: BTreeSet<_> = admitted
            .filter(|user| !is_bound(&names, &name, user))
            .collect();
        match names
            .iter_mut()
            .find(|binding| binding.name == name && binding.owner == owner)
        {
            Some(binding) => binding.users.extend(users),
            None => names.push(NameBinding { name, owner, users }),
        }
    }
    names.retain(|binding| !binding.users.is_empty());
    names
}

proptest! {
    #[test]
    fn role_graph_searches_match_the_reference_model(
        commands in prop::collection::vec(any_command(), 1..50),
    ) {
        let mut run = Run::ready();
        for number in 2..=USERS {
            run.apply(&create_user(number, &format!("u{number}"), None));
        }
        let machine = &mut run.machine;
        for (index, command) in (100..).zip(&commands) {
            let before = machine.catalog.clone();
            let error = machine.change(Index(index), command).err();
            if let CatalogCommand::Roles(change) = command
                && let (Granted::Roles(roles, _), false) = (&change.granted, change.is_revoke)
            {
                let message = error.map(|error| error.message().to_owned());
                prop_assert_eq!(message, expected_cycle(&before, roles, &change.grantees));
            }
            let names = machine.catalog.names.to_vec();
            machine.update_derived();
            let catalog = &machine.catalog;
            for cluster in catalog.clusters.values() {
                prop_assert_eq!(&cluster.guests, &expected_guests(catalog, cluster));
            }
            prop_assert_eq!(&*catalog.names, &expected_names(catalog, names));
        }
    }
}
