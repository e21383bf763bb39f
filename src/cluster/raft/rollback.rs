//! The part of the system group's leader in dealing with nodes that were started from an older copy
//! of their directory; see [`super::witness`].

use pyql_base::error::Result;
use pyql_catalog::placement::MemberId;
use pyql_types::id::NodeId;

use super::Log;
use super::command::CatalogCommand;

impl Log {
    /// The other members that report being rolled back.
    pub fn rolled_back(&self) -> Vec<NodeId> {
        let waiting = self.node.witness.rolled_back();
        let members = self.members().into_keys().map(|member| member.node);
        members
            .filter(|node| waiting.contains_key(&node.0))
            .collect()
    }

    /// Takes rolled-back nodes out of the system group, so that they can be added again as
    /// learners, and bars their members of all other groups.
    pub async fn readmit_rolled_back(&self) -> Result<()> {
        let members = self.members();
        for (node, boot) in self.node.witness.rolled_back() {
            let member = MemberId::of_system(NodeId(node));
            if members.contains_key(&member) {
                let bar = CatalogCommand::BarMembers(member.node);
                self.propose(bar.into()).await?.answer.check()?;
                let catalog = self.node.catalog();
                let barred_below = catalog
                    .nodes
                    .get(&member.node)
                    .map_or(0, |node| node.barred_below);
                self.demote(&[member]).await?;
                // Otherwise openraft would rely on the entries that the node has acknowledged.
                self.remove_learner(member).await?;
                self.node.witness.readmit(node, boot, barred_below);
            }
        }
        Ok(())
    }
}
