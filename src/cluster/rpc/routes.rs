//! The IP addresses at which nodes were last seen, beside the host names that they advertise.
//!
//! DNS may answer with a node's old address for half a minute. A wrong address is harmless, because
//! the handshake checks the certificate.

use std::net::{IpAddr, SocketAddr};

use dashmap::DashMap;
use pyql_types::id::NodeId;

/// A way to reach a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Route {
    Advertised,
    Seen,
}

/// For each node where it was last seen, and the route that has last worked.
#[derive(Default)]
pub(super) struct Routes(DashMap<NodeId, (IpAddr, Route)>);

impl Routes {
    pub(super) fn note_seen(&self, node: NodeId, address: IpAddr) {
        self.0.entry(node).or_insert((address, Route::Advertised)).0 = address;
    }

    pub(super) fn note_success(&self, node: NodeId, route: Route) {
        self.0.alter(&node, |_, (address, _)| (address, route));
    }

    /// The one or two addresses to try, the more promising one first.
    pub(super) fn of(&self, node: NodeId, advertised: &str) -> Vec<(Route, String)> {
        let mut all = vec![(Route::Advertised, advertised.to_owned())];
        if advertised.parse::<SocketAddr>().is_err()
            && let Some(port) = advertised
                .rsplit(':')
                .next()
                .and_then(|port| port.parse().ok())
            && let Some((address, working)) = self.0.get(&node).map(|route| *route)
        {
            all.push((Route::Seen, SocketAddr::new(address, port).to_string()));
            all.sort_by_key(|(route, _)| *route != working);
        }
        all
    }
}
