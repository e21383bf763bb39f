//! The tables or sequences of a schema, with an index, so that neither planning nor a schema
//! change has to look at all of them.

use std::fmt;
use std::hash::BuildHasher;
use std::ops::Deref;
use std::sync::Arc;

use foldhash::fast::FixedState;
use pyql_types::id::{ObjectId, TableId};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::shared_map::SharedMap;

/// A key by which an [`Indexed`] finds objects.
#[derive(Clone, Copy, Hash)]
pub enum SearchKey<'a> {
    /// The oid of a namespace, and the name of the object or of one of its indexes or
    /// constraints.
    Name(u32, &'a str),
    /// The object's flat name in lower case.
    FoldedName(&'a str),
    /// The id of one of the object's indexes or constraints.
    Part(ObjectId),
    /// A table that a foreign key of the object references, or the table that owns a sequence.
    Refers(TableId),
    /// A relation that a constant in one of the object's defaults names.
    DefaultNames(u32),
    /// Matches objects with a constant such as `'t'::regclass`, other than in the default of a
    /// serial column.
    NamesObjects,
}

/// An object that an [`Indexed`] holds.
pub trait Searchable {
    type Id: Copy + Ord;

    const FIRST_ID: Self::Id;

    fn search_keys(&self, add: &mut dyn FnMut(SearchKey<'_>));
}

/// A map of objects by id with a secondary index. It is serialized as the plain map.
#[derive(Clone)]
pub struct Indexed<T: Searchable> {
    objects: SharedMap<T::Id, Arc<T>>,
    /// The hash of each search key, with the id of each object that has it.
    index: SharedMap<(u64, T::Id), ()>,
}

impl SearchKey<'_> {
    fn hashed(self) -> u64 {
        FixedState::default().hash_one(self)
    }
}

/// The hashes of an object's keys, in order.
fn hashes<T: Searchable>(object: Option<&Arc<T>>) -> Vec<u64> {
    let mut hashes = Vec::new();
    if let Some(object) = object {
        object.search_keys(&mut |key| hashes.push(key.hashed()));
    }
    hashes.sort_unstable();
    hashes
}

impl<T: Searchable> Indexed<T> {
    /// The objects that may have a key, in the order of their ids. The caller has to check them.
    pub fn candidates(&self, key: SearchKey<'_>) -> impl Iterator<Item = &Arc<T>> + use<'_, T> {
        let hash = key.hashed();
        let entries = self.index.starting_at((hash, T::FIRST_ID));
        let entries = entries.take_while(move |((entry_hash, _), ())| *entry_hash == hash);
        entries.filter_map(|((_, id), ())| self.objects.get(id))
    }

    pub fn insert(&mut self, id: T::Id, object: Arc<T>) {
        self.reindex(id, Some(&object));
        self.objects.insert(id, object);
    }

    pub fn remove(&mut self, id: &T::Id) -> Option<Arc<T>> {
        let object = self.objects.get(id)?.clone();
        self.reindex(*id, None);
        self.objects.remove(id);
        Some(object)
    }

    /// Changes an object, if there is one with this id.
    pub fn update<R>(&mut self, id: T::Id, change: impl FnOnce(&mut T) -> R) -> Option<R>
    where
        T: Clone,
    {
        let mut object = self.objects.get(&id)?.clone();
        let before = hashes(Some(&object));
        // The object need not be copied if no other map has it.
        self.objects.remove(&id);
        let changed = change(Arc::make_mut(&mut object));
        self.exchange(id, &before, &hashes(Some(&object)));
        self.objects.insert(id, object);
        Some(changed)
    }

    pub fn retain(&mut self, keep: impl Fn(&T::Id) -> bool) {
        let ids = self.objects.keys().copied();
        for id in ids.filter(|id| !keep(id)).collect::<Vec<_>>() {
            self.remove(&id);
        }
    }

    /// Adds the objects of another map.
    pub fn add_all(&mut self, other: &Indexed<T>) {
        for (id, object) in other.iter() {
            self.insert(*id, object.clone());
        }
    }

    fn reindex(&mut self, id: T::Id, new: Option<&Arc<T>>) {
        self.exchange(id, &hashes(self.objects.get(&id)), &hashes(new));
    }

    fn exchange(&mut self, id: T::Id, old: &[u64], new: &[u64]) {
        for hash in old.iter().filter(|key| new.binary_search(key).is_err()) {
            self.index.remove(&(*hash, id));
        }
        for hash in new.iter().filter(|key| old.binary_search(key).is_err()) {
            self.index.insert((*hash, id), ());
        }
    }
}

impl<T: Searchable> Deref for Indexed<T> {
    type Target = SharedMap<T::Id, Arc<T>>;

    fn deref(&self) -> &Self::Target {
        &self.objects
    }
}

impl<T: Searchable> Default for Indexed<T> {
    fn default() -> Self {
        Indexed {
            objects: SharedMap::default(),
            index: SharedMap::default(),
        }
    }
}

impl<T: Searchable> FromIterator<(T::Id, Arc<T>)> for Indexed<T> {
    fn from_iter<I: IntoIterator<Item = (T::Id, Arc<T>)>>(objects: I) -> Self {
        let mut all = Indexed::default();
        objects
            .into_iter()
            .for_each(|(id, object)| all.insert(id, object));
        all
    }
}

impl<T: Searchable + PartialEq> PartialEq for Indexed<T> {
    fn eq(&self, other: &Self) -> bool {
        self.objects == other.objects
    }
}

impl<T: Searchable<Id: fmt::Debug> + fmt::Debug> fmt::Debug for Indexed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.objects.fmt(f)
    }
}

impl<T: Searchable<Id: Serialize> + Serialize> Serialize for Indexed<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.objects.serialize(serializer)
    }
}

impl<'de, T> Deserialize<'de> for Indexed<T>
where
    T: Searchable<Id: Deserialize<'de>> + Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let objects = std::collections::BTreeMap::deserialize(deserializer)?;
        Ok(objects.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use pyql_base::msgpack;
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Parts(Vec<u32>);

    impl Searchable for Parts {
        type Id = u8;

        const FIRST_ID: u8 = 0;

        fn search_keys(&self, add: &mut dyn FnMut(SearchKey<'_>)) {
            (self.0.iter()).for_each(|part| add(SearchKey::Part(ObjectId(*part))));
        }
    }

    fn assert_same(indexed: &Indexed<Parts>, plain: &BTreeMap<u8, Parts>) {
        for part in 0..6 {
            let found = indexed.candidates(SearchKey::Part(ObjectId(part)));
            let expected = plain.values().filter(|parts| parts.0.contains(&part));
            assert!(found.map(Arc::as_ref).eq(expected));
        }
        let encoded = msgpack::encode(plain).unwrap();
        assert_eq!(msgpack::encode(indexed).unwrap(), encoded);
        let decoded: Indexed<Parts> = msgpack::decode(&encoded).unwrap();
        assert_eq!((&decoded, &decoded.index), (indexed, &indexed.index));
    }

    proptest! {
        #[test]
        fn the_index_follows_changes_and_copies_stay_as_they_were(
            steps in prop::collection::vec((0..3, 0..5u8, prop::collection::vec(0..6u32, 0..4)), 0..30)
        ) {
            let mut indexed = Indexed::default();
            let mut plain = BTreeMap::new();
            for (kind, id, parts) in steps {
                let before = (indexed.clone(), plain.clone());
                let parts = Parts(parts);
                match kind {
                    0 => {
                        indexed.insert(id, Arc::new(parts.clone()));
                        plain.insert(id, parts);
                    }
                    1 => assert_eq!(indexed.remove(&id).as_deref(), plain.remove(&id).as_ref()),
                    _ => {
                        indexed.update(id, |object| object.clone_from(&parts));
                        plain.entry(id).and_modify(|object| *object = parts);
                    }
                }
                assert_same(&indexed, &plain);
                assert_same(&before.0, &before.1);
            }
        }
    }
}
