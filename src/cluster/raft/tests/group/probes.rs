//! Links that lose large calls, although polls pass.

use super::*;

/// The second limit lets the usual probes pass, so only the lost entry reveals it.
#[test]
fn a_leader_whose_large_calls_are_lost_finds_a_successor_that_can_write() {
    for limit in [1400, 30_000] {
        simulate(1, move |group| async move {
            let old = group.leader().await;
            group.links.lock().size_limit = Some((old.node().0, limit));
            let lost = old.propose(large(1, 50_000));
            assert!(
                group
                    .runtime
                    .timeout(Duration::from_secs(6), lost)
                    .await
                    .is_err()
            );
            let (successor, weakness) = old.healthier_voters()[0];
            assert_eq!(weakness, Weakness::BrokenLinks);
            old.transfer_leadership(Some(successor)).await;
            let new = group.leader().await;
            assert_ne!(new.node(), old.node());
            new.propose(large(2, 50_000)).await.expect("it leads");
            assert!(new.is_healthier_than(old.node()));
            group.links.lock().size_limit = None;
            group.runtime.sleep(Duration::from_secs(2)).await;
            assert_eq!(old.node.weakness_of(old.node()), None);
            drop((old, new));
            group.end().await;
        });
    }
}
