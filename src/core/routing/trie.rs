//! The trie of wildcard filters, with one node per level.
//!
//! Nodes are stored in one vector and refer to each other by index. A filter can have tens of
//! thousands of levels, so matching, removing and dropping must not recurse. Freed nodes are
//! reused, and the vector is rebuilt when most are free.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use smallvec::SmallVec;

use super::filter_node::FilterNode;
use super::footprint::level_bytes;
use super::small_set::SmallSet;

const ROOT: u32 = 0;
/// No node.
const NIL: u32 = u32::MAX;

/// Filters, each with a `T`.
#[derive(Debug)]
pub(super) struct Trie<T = FilterNode> {
    nodes: Vec<Node<T>>,
    free: Vec<u32>,
    filters: usize,
    /// The price of the nodes in use.
    footprint: u64,
}

/// A filter with its subscriptions.
#[derive(Debug)]
pub(super) struct Terminal<T> {
    pub(super) filter: Arc<str>,
    pub(super) node: T,
}

#[derive(Debug)]
struct Node<T> {
    children: SmallSet<Edge>,
    /// The child for the level `+`.
    plus: u32,
    /// The filter that ends here.
    here: Option<Box<Terminal<T>>>,
    /// The filter that ends here with `#`.
    hash: Option<Box<Terminal<T>>>,
}

/// An edge to a child, keyed by its level.
#[derive(Debug)]
struct Edge {
    level: Box<str>,
    child: u32,
}

impl PartialEq for Edge {
    fn eq(&self, other: &Self) -> bool {
        self.level == other.level
    }
}

impl Eq for Edge {}

impl Hash for Edge {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.level.hash(state);
    }
}

impl Borrow<str> for Edge {
    fn borrow(&self) -> &str {
        &self.level
    }
}

impl<T> Default for Trie<T> {
    fn default() -> Self {
        Self {
            nodes: vec![Node::default()],
            free: Vec::new(),
            filters: 0,
            footprint: 0,
        }
    }
}

impl<T: Default> Trie<T> {
    /// Up to this many free nodes never trigger a rebuild.
    const FREE_KEPT: usize = 1024;

    /// Number of filters.
    pub(super) fn len(&self) -> usize {
        self.filters
    }

    /// The memory of the levels, without the filters.
    pub(super) fn footprint(&self) -> u64 {
        self.footprint
    }

    /// Adds to `found` every filter that matches `topic`.
    pub(super) fn matching<'a>(&'a self, topic: &str, found: &mut SmallVec<&'a T, 8>) {
        let is_reserved = topic.starts_with('$');
        let end = topic.len() + 1;
        // Nodes to visit, each with the offset of the topic's next level. A node has a fixed depth,
        // so it is visited at most once.
        let mut stack: SmallVec<(u32, usize), 32> = SmallVec::new();
        stack.push((ROOT, 0));
        while let Some((at, from)) = stack.pop() {
            let node = self.node(at);
            // [MQTT-4.7.2-1]
            let wildcards = !(at == ROOT && is_reserved);
            // `#` stands for the parent level too (MQTT 5 section 4.7.1.2).
            if wildcards && let Some(terminal) = &node.hash {
                found.push(&terminal.node);
            }
            let Some(rest) = topic.get(from..) else {
                found.extend(node.here.as_ref().map(|terminal| &terminal.node));
                continue;
            };
            if wildcards && node.plus == NIL && node.children.is_empty() {
                continue;
            }
            let (level, next) = match rest.find('/') {
                Some(slash) => (&rest[..slash], from + slash + 1),
                None => (rest, end),
            };
            if wildcards && node.plus != NIL {
                stack.push((node.plus, next));
            }
            if let Some(edge) = node.children.get(level) {
                stack.push((edge.child, next));
            }
        }
    }

    /// Adds to `found` at least the filters that share a topic with the filter `asked`, some of
    /// them repeatedly. A stored `+` stands for any number of levels that is in `widths`.
    pub(super) fn overlapping<'a>(
        &'a self,
        asked: &str,
        widths: &[usize],
        found: &mut SmallVec<&'a T, 8>,
    ) {
        let (path, is_hash) = levels(asked);
        let path: SmallVec<&str, 16> = path.collect();
        // Nodes to visit, each with the number of the levels of `path` that lead to it.
        let mut stack: SmallVec<(u32, usize), 32> = SmallVec::new();
        let mut visited = BTreeSet::new();
        stack.push((ROOT, 0));
        while let Some((at, depth)) = stack.pop() {
            if (depth > path.len() && !is_hash) || !visited.insert((at, depth.min(path.len()))) {
                continue;
            }
            let node = self.node(at);
            found.extend(node.hash.as_ref().map(|terminal| &terminal.node));
            if depth >= path.len() {
                found.extend(node.here.as_ref().map(|terminal| &terminal.node));
            }
            let next = |edge: &Edge| (edge.child, depth + 1);
            match path.get(depth).copied() {
                None if !is_hash => continue,
                None | Some("+") => stack.extend(node.children.iter().map(next)),
                Some(level) => stack.extend(node.children.get(level).map(next)),
            }
            if node.plus != NIL {
                stack.extend(widths.iter().map(|width| (node.plus, depth + width)));
            }
        }
    }

    pub(super) fn get(&self, filter: &str) -> Option<&Terminal<T>> {
        let (levels, is_hash) = levels(filter);
        let mut at = ROOT;
        for level in levels {
            at = self.child(at, level)?;
        }
        let node = self.node(at);
        if is_hash {
            node.hash.as_deref()
        } else {
            node.here.as_deref()
        }
    }

    /// Returns a filter's entry, creating it if needed.
    pub(super) fn entry(&mut self, filter: &str) -> &mut Terminal<T> {
        let at = self.path_to(filter);
        let made = &mut self.filters;
        self.nodes[at as usize].slot(filter).get_or_insert_with(|| {
            *made += 1;
            Box::new(Terminal {
                filter: filter.into(),
                node: T::default(),
            })
        })
    }

    /// Nodes in use, the root not counted.
    #[cfg(test)]
    pub(super) fn node_count(&self) -> usize {
        self.nodes.len() - 1 - self.free.len()
    }

    #[cfg(test)]
    pub(super) fn allocated(&self) -> usize {
        self.nodes.capacity()
    }

    /// Moves the filters into a new vector without free nodes.
    fn rebuild(&mut self) {
        let old = std::mem::take(self);
        self.filters = old.filters;
        for terminal in old
            .nodes
            .into_iter()
            .flat_map(|node| [node.here, node.hash])
            .flatten()
        {
            let filter = Arc::clone(&terminal.filter);
            let at = self.path_to(&filter);
            *self.nodes[at as usize].slot(&filter) = Some(terminal);
        }
    }

    /// Returns the node that holds a filter, creating the path to it if needed.
    fn path_to(&mut self, filter: &str) -> u32 {
        let mut at = ROOT;
        for level in levels(filter).0 {
            at = self.child_or_new(at, level);
        }
        at
    }

    fn node(&self, at: u32) -> &Node<T> {
        &self.nodes[at as usize]
    }

    fn child(&self, at: u32, level: &str) -> Option<u32> {
        let node = self.node(at);
        if level == "+" {
            (node.plus != NIL).then_some(node.plus)
        } else {
            node.children.get(level).map(|edge| edge.child)
        }
    }

    fn child_or_new(&mut self, at: u32, level: &str) -> u32 {
        if let Some(child) = self.child(at, level) {
            return child;
        }
        let child = self.allocate();
        self.footprint += level_bytes(level);
        let node = &mut self.nodes[at as usize];
        if level == "+" {
            node.plus = child;
        } else {
            node.children.insert(Edge {
                level: level.into(),
                child,
            });
        }
        child
    }

    fn allocate(&mut self) -> u32 {
        if let Some(reused) = self.free.pop() {
            return reused;
        }
        #[expect(
            clippy::cast_possible_truncation,
            reason = "four billion nodes would be over 200 GB"
        )]
        let at = self.nodes.len() as u32;
        self.nodes.push(Node::default());
        at
    }

    fn unlink(&mut self, parent: u32, level: &str) {
        self.footprint -= level_bytes(level);
        let node = &mut self.nodes[parent as usize];
        if level == "+" {
            node.plus = NIL;
        } else {
            node.children.remove(level);
        }
    }
}

impl Trie {
    /// Changes a filter's subscriptions. If none remain, removes the filter and the nodes that only
    /// it used.
    pub(super) fn change<R>(
        &mut self,
        filter: &str,
        change: impl FnOnce(&mut FilterNode) -> R,
    ) -> Option<R> {
        let mut path: SmallVec<(u32, &str), 32> = SmallVec::new();
        let mut at = ROOT;
        for level in levels(filter).0 {
            path.push((at, level));
            at = self.child(at, level)?;
        }
        let slot = self.nodes[at as usize].slot(filter);
        let terminal = slot.as_mut()?;
        let result = change(&mut terminal.node);
        if !terminal.node.is_empty() {
            return Some(result);
        }
        *slot = None;
        self.filters -= 1;
        while let Some((parent, level)) = path.pop()
            && self.node(at).is_bare()
        {
            self.unlink(parent, level);
            self.nodes[at as usize] = Node::default();
            self.free.push(at);
            at = parent;
        }
        let most_are_free =
            self.free.len() > Self::FREE_KEPT && self.free.len() / 4 * 5 > self.nodes.len();
        if most_are_free || self.filters == 0 {
            self.rebuild();
        }
        Some(result)
    }
}

impl<T> Default for Node<T> {
    fn default() -> Self {
        Self {
            children: SmallSet::Empty,
            plus: NIL,
            here: None,
            hash: None,
        }
    }
}

impl<T> Node<T> {
    /// The field that holds a filter whose levels, without a trailing `#`, lead to this node.
    fn slot(&mut self, filter: &str) -> &mut Option<Box<Terminal<T>>> {
        if levels(filter).1 {
            &mut self.hash
        } else {
            &mut self.here
        }
    }

    fn is_bare(&self) -> bool {
        self.children.is_empty() && self.plus == NIL && self.here.is_none() && self.hash.is_none()
    }
}

/// The levels of a filter without a trailing `#`, and whether it has one.
pub(super) fn levels(filter: &str) -> (impl Iterator<Item = &str>, bool) {
    let (path, is_hash) = match filter.strip_suffix('#') {
        Some("") => (None, true),
        Some(before) if before.ends_with('/') => (before.strip_suffix('/'), true),
        _ => (Some(filter), false),
    };
    (path.into_iter().flat_map(|path| path.split('/')), is_hash)
}
