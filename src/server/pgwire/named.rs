//! The prepared statements and portals of a connection, by name.

use std::collections::{BTreeSet, HashMap};

/// A map by name. The unnamed entry has a field of its own for fast access.
pub(super) struct NamedMap<T> {
    unnamed: Option<T>,
    named: HashMap<String, T>,
    /// The names that were added or removed; `None` until changes are first requested.
    changed: Option<BTreeSet<String>>,
}

impl<T> NamedMap<T> {
    pub(super) fn get(&self, name: &str) -> Option<&T> {
        match name {
            "" => self.unnamed.as_ref(),
            name => self.named.get(name),
        }
    }

    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut T> {
        match name {
            "" => self.unnamed.as_mut(),
            name => self.named.get_mut(name),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &T)> {
        let named = self
            .named
            .iter()
            .map(|(name, named)| (name.as_str(), named));
        self.unnamed
            .iter()
            .map(|unnamed| ("", unnamed))
            .chain(named)
    }

    pub(super) fn insert(&mut self, name: &str, thing: T) {
        self.note(name);
        match name {
            "" => self.unnamed = Some(thing),
            name => drop(self.named.insert(name.to_owned(), thing)),
        }
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<T> {
        let removed = match name {
            "" => self.unnamed.take(),
            name => self.named.remove(name),
        };
        removed.inspect(|_| self.note(name))
    }

    pub(super) fn remove_named(&mut self, name: &str) -> Option<T> {
        self.named.remove(name)
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&T) -> bool) {
        self.unnamed.take_if(|unnamed| !keeps(unnamed));
        self.named.retain(|_, named| keeps(named));
    }

    pub(super) fn clear(&mut self) {
        self.unnamed = None;
        self.named.clear();
    }

    pub(super) fn clear_named(&mut self) {
        self.named.clear();
    }

    fn note(&mut self, name: &str) {
        if let Some(changed) = &mut self.changed {
            changed.insert(name.to_owned());
        }
    }

    /// Returns [`NamedMap::changed`], and resets it.
    pub(super) fn take_changed(&mut self) -> BTreeSet<String> {
        let changed = self.changed();
        self.changed = Some(BTreeSet::new());
        changed
    }

    /// Returns the names that have changed since they were last taken; at first all.
    pub(super) fn changed(&self) -> BTreeSet<String> {
        let changed = self.changed.clone();
        changed.unwrap_or_else(|| self.named.keys().cloned().chain([String::new()]).collect())
    }

    /// Returns the number of named entries.
    pub(super) fn len(&self) -> usize {
        self.named.len()
    }
}

impl<T> Default for NamedMap<T> {
    fn default() -> NamedMap<T> {
        NamedMap {
            unnamed: None,
            named: HashMap::new(),
            changed: None,
        }
    }
}
