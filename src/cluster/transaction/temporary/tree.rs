//! A copy-on-write B-tree. A clone is a snapshot, and a change copies only the nodes on its
//! path that a snapshot shares. Leaves can be moved to a file.
//!
//! Not handled: merging nodes. They are removed when they are empty.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_types::compare::compare;
use pyql_types::encode;
use pyql_types::value::{Value, row_bytes};

use super::store::{CountedMemory, Page, Store};

/// The maximum number of entries or children of a node.
const WIDTH_MAX: usize = 32;

/// The maximum size in memory of a leaf with several entries.
const LEAF_BYTES_MAX: usize = 32 << 10;

/// The approximate size of an entry in addition to its values.
const ENTRY_OVERHEAD: usize = 48;

/// The approximate size in memory of a leaf in the file, in addition to its key.
const PAGE_OVERHEAD: usize = 192;

/// The values of a key, followed by any others.
pub(super) type Entry = Arc<[Value]>;

#[derive(Clone)]
pub(super) struct Tree {
    root: Arc<Node>,
    key_length: usize,
    pub store: Arc<Store>,
}

#[derive(Clone)]
enum Node {
    /// An inner node with at least one child, each with its lowest possible key. The key of the
    /// first child is ignored.
    Inner(Vec<(Entry, Arc<Node>)>),
    Leaf(Vec<Entry>, CountedMemory),
    Spilled {
        page: Arc<Page>,
        _memory: CountedMemory,
    },
}

impl Tree {
    pub(super) fn new(key_length: usize, store: &Arc<Store>) -> Tree {
        Tree {
            root: Arc::new(Node::leaf(Vec::new(), store)),
            key_length,
            store: store.clone(),
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Tree::new(self.key_length, &self.store);
    }

    /// Replaces the entry with a key, and returns the old one. `None` removes it.
    pub(super) fn set(&mut self, key: &[Value], entry: Option<Entry>) -> Result<Option<Entry>> {
        let root = Arc::make_mut(&mut self.root);
        let old = root.set(key, entry, &self.store)?;
        if let Some(right) = root.split(self.key_length, &self.store) {
            self.root = Arc::new(Node::Inner(vec![
                (Entry::default(), self.root.clone()),
                right,
            ]));
        } else if root.is_empty() {
            self.clear();
        }
        Ok(old)
    }

    pub(super) fn get(&self, key: &[Value]) -> Result<Option<Entry>> {
        self.root.get(key, &self.store)
    }

    /// The entries between two prefixes of keys, both included.
    pub(super) fn scan(&self, from: Vec<Value>, to: Vec<Value>, descending: bool) -> Scan {
        Scan {
            entering: Some(self.root.clone()),
            path: Vec::new(),
            from,
            to,
            descending,
            store: self.store.clone(),
        }
    }

    /// Moves all leaves to the file.
    pub(super) fn spill(&mut self) -> Result<()> {
        Node::spill(&mut self.root, self.key_length, &self.store)
    }
}

impl Node {
    fn leaf(entries: Vec<Entry>, store: &Arc<Store>) -> Node {
        let memory = CountedMemory::new(store, entries.iter().map(size).sum());
        Node::Leaf(entries, memory)
    }

    fn load(page: &Page, store: &Arc<Store>) -> Result<Node> {
        let bytes = page.read()?;
        let mut rest = &bytes[..];
        let mut entries = Vec::new();
        while !rest.is_empty() {
            entries.push(encode::take_row(&mut rest)?.into());
        }
        Ok(Node::leaf(entries, store))
    }

    fn is_empty(&self) -> bool {
        match self {
            Node::Inner(children) => children.is_empty(),
            Node::Leaf(entries, _) => entries.is_empty(),
            Node::Spilled { .. } => false,
        }
    }

    fn get(&self, key: &[Value], store: &Arc<Store>) -> Result<Option<Entry>> {
        match self {
            Node::Inner(children) => children[last_with(children, key)].1.get(key, store),
            Node::Leaf(entries, _) => {
                let position = entries.binary_search_by(|entry| order(entry, key)).ok();
                Ok(position.map(|position| entries[position].clone()))
            }
            Node::Spilled { page, .. } => Node::load(page, store)?.get(key, store),
        }
    }

    fn set(
        &mut self,
        key: &[Value],
        entry: Option<Entry>,
        store: &Arc<Store>,
    ) -> Result<Option<Entry>> {
        match self {
            Node::Inner(children) => {
                let position = last_with(children, key);
                let child = Arc::make_mut(&mut children[position].1);
                let old = child.set(key, entry, store)?;
                if let Some(right) = child.split(key.len(), store) {
                    children.insert(position + 1, right);
                } else if child.is_empty() {
                    children.remove(position);
                }
                Ok(old)
            }
            Node::Leaf(entries, memory) => {
                let (position, old) = match entries.binary_search_by(|entry| order(entry, key)) {
                    Ok(position) => (position, Some(entries.remove(position))),
                    Err(position) => (position, None),
                };
                let others = memory.bytes() - old.as_ref().map_or(0, size);
                *memory = CountedMemory::new(store, others + entry.as_ref().map_or(0, size));
                if let Some(entry) = entry {
                    entries.insert(position, entry);
                }
                Ok(old)
            }
            Node::Spilled { page, .. } => {
                *self = Node::load(page, store)?;
                self.set(key, entry, store)
            }
        }
    }

    /// Removes and returns the right half of a node that is too large.
    fn split(&mut self, key_length: usize, store: &Arc<Store>) -> Option<(Entry, Arc<Node>)> {
        match self {
            Node::Inner(children) if children.len() > WIDTH_MAX => {
                let right = children.split_off(children.len() / 2);
                Some((right[0].0.clone(), Arc::new(Node::Inner(right))))
            }
            Node::Leaf(entries, memory)
                if entries.len() > WIDTH_MAX
                    || (entries.len() > 1 && memory.bytes() > LEAF_BYTES_MAX) =>
            {
                let right = entries.split_off(entries.len() / 2);
                entries.shrink_to_fit();
                *self = Node::leaf(std::mem::take(entries), store);
                Some((
                    right[0][..key_length].into(),
                    Arc::new(Node::leaf(right, store)),
                ))
            }
            _ => None,
        }
    }

    fn spill(node: &mut Arc<Node>, key_length: usize, store: &Arc<Store>) -> Result<()> {
        if let Node::Leaf(entries, _) = &**node
            && let Some(first) = entries.first()
        {
            let mut bytes = Vec::new();
            entries
                .iter()
                .for_each(|entry| encode::encode_row(entry, &mut bytes));
            let memory = CountedMemory::new(store, PAGE_OVERHEAD + row_bytes(&first[..key_length]));
            *node = Arc::new(Node::Spilled {
                page: Arc::new(store.write(&bytes)?),
                _memory: memory,
            });
        } else if matches!(**node, Node::Inner(_))
            && let Node::Inner(children) = Arc::make_mut(node)
        {
            for (_, child) in children {
                Node::spill(child, key_length, store)?;
            }
        }
        Ok(())
    }
}

/// Entries of a snapshot, in the order of their keys.
pub(super) struct Scan {
    entering: Option<Arc<Node>>,
    /// The nodes from the root on, with the positions that are still to be visited.
    path: Vec<(Arc<Node>, Range<usize>)>,
    from: Vec<Value>,
    to: Vec<Value>,
    descending: bool,
    store: Arc<Store>,
}

impl Scan {
    fn enter(&mut self, node: Arc<Node>) -> Result<()> {
        let is_before = |entry: &Entry| order(entry, &self.from).is_lt();
        let positions = match &*node {
            Node::Inner(children) => {
                children[1..].partition_point(|(key, _)| is_before(key))
                    ..last_with(children, &self.to) + 1
            }
            Node::Leaf(entries, _) => {
                entries.partition_point(is_before)
                    ..entries.partition_point(|entry| order(entry, &self.to).is_le())
            }
            Node::Spilled { page, .. } => {
                return self.enter(Arc::new(Node::load(page, &self.store)?));
            }
        };
        self.path.push((node, positions));
        Ok(())
    }
}

impl Iterator for Scan {
    type Item = Result<Entry>;

    fn next(&mut self) -> Option<Result<Entry>> {
        loop {
            if let Some(node) = self.entering.take()
                && let Err(error) = self.enter(node)
            {
                return Some(Err(error));
            }
            let (node, positions) = self.path.last_mut()?;
            let position = if self.descending {
                positions.next_back()
            } else {
                positions.next()
            };
            match (&**node, position) {
                (Node::Inner(children), Some(position)) => {
                    self.entering = Some(children[position].1.clone())
                }
                (Node::Leaf(entries, _), Some(position)) => {
                    return Some(Ok(entries[position].clone()));
                }
                _ => drop(self.path.pop()),
            }
        }
    }
}

/// The position of the last child that may have keys with a prefix.
fn last_with(children: &[(Entry, Arc<Node>)], prefix: &[Value]) -> usize {
    children[1..].partition_point(|(key, _)| order(key, prefix).is_le())
}

/// Compares the start of an entry with a prefix. NULL comes last.
fn order(entry: &[Value], prefix: &[Value]) -> Ordering {
    let mut parts = entry.iter().zip(prefix).map(|(a, b)| compare(a, b));
    parts
        .find(|ordering| ordering.is_ne())
        .unwrap_or(Ordering::Equal)
}

fn size(entry: &Entry) -> usize {
    ENTRY_OVERHEAD + row_bytes(entry)
}
