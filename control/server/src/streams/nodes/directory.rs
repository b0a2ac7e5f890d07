//! Records which other control nodes have links to each node.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The agent at the other end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Agent {
    /// Random for each run of an agent, and 0 if it has not sent one.
    pub(super) id: u64,
    pub(super) from: SocketAddr,
}

/// One line of a directory stream: all responsive links of a node to the sender.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Announcement {
    pub(super) node: String,
    pub(super) agents: Vec<Agent>,
}

/// For each node, the announcements by the ID of their stream, the latest last.
#[derive(Default)]
pub(super) struct Directory(BTreeMap<String, Vec<(u64, Vec<Agent>)>>);

impl Directory {
    pub(super) fn set(&mut self, peer: u64, node: &str, agents: Vec<Agent>) {
        let all = self.0.entry(node.to_owned()).or_default();
        all.retain(|(other, _)| *other != peer);
        if !agents.is_empty() {
            all.push((peer, agents));
        } else if all.is_empty() {
            self.0.remove(node);
        }
    }

    /// Returns the peer with the newest link to a node.
    pub(super) fn peer(&self, node: &str) -> Option<u64> {
        self.0.get(node)?.last().map(|(peer, _)| *peer)
    }

    pub(super) fn agents(&self, node: &str) -> Vec<Agent> {
        self.0.get(node).into_iter().flatten().flat_map(|(_, agents)| agents).copied().collect()
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_announcement_of_a_link_wins() {
        let linked = r#"{"node":"n","agents":[{"id":7,"from":"192.0.2.1:9"}],"later":true}"#;
        let gone = r#"{"node":"n","agents":[]}"#;
        let mut directory = Directory::default();
        for (peer, line, expected) in [
            (1, linked, (Some(1), 1)),
            (2, linked, (Some(2), 2)),
            (1, linked, (Some(1), 2)),
            (1, gone, (Some(2), 1)),
            (3, gone, (Some(2), 1)),
            (2, gone, (None, 0)),
        ] {
            let Announcement { node, agents } = serde_json::from_str(line).unwrap();
            directory.set(peer, &node, agents);
            assert_eq!((directory.peer("n"), directory.agents("n").len()), expected, "{peer} {line}");
        }
        assert!(directory.names().is_empty());
    }
}
