//! `Shards`: a hash table that grows in small steps.
//!
//! One table moves all its entries when it doubles. With half a million files that took half a second, in which the mount answered nobody.

use std::borrow::Borrow;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasher, Hash};

use foldhash::HashMap;
use foldhash::quality::RandomState;

/// How many tables there are.
const COUNT: usize = 128;

/// The tables. Its methods are those of a [`HashMap`].
#[derive(Debug)]
pub(super) struct Shards<K, V> {
    tables: Box<[HashMap<K, V>; COUNT]>,
    /// Chooses among them. Not that of any: all its keys would have some bits in common.
    hasher: RandomState,
}

// === impl Shards ===

impl<K, V> Default for Shards<K, V> {
    fn default() -> Self {
        let tables = Box::new(std::array::from_fn(|_| HashMap::default()));
        Self { tables, hasher: RandomState::default() }
    }
}

impl<K: Hash + Eq, V> Shards<K, V> {
    pub(super) fn get<Q: Hash + Eq>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.tables[self.index(key)].get(key)
    }

    pub(super) fn contains_key<Q: Hash + Eq>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.table(key).get_mut(key)
    }

    pub(super) fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        self.table(&key).entry(key)
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        self.table(&key).insert(key, value);
    }

    pub(super) fn remove(&mut self, key: &K) {
        self.table(key).remove(key);
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.tables.iter_mut().flat_map(HashMap::values_mut)
    }

    pub(super) fn len(&self) -> usize {
        self.tables.iter().map(HashMap::len).sum()
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.tables.iter_mut().for_each(HashMap::shrink_to_fit);
    }

    fn table(&mut self, key: &K) -> &mut HashMap<K, V> {
        let index = self.index(key);
        &mut self.tables[index]
    }

    fn index(&self, key: &impl Hash) -> usize {
        (self.hasher.hash_one(key) % COUNT as u64) as usize
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn no_table_has_much_more_than_its_share_and_all_is_found() {
        let (mut shards, numbers) = (Shards::default(), 0..500 * COUNT);
        numbers.clone().for_each(|number| shards.insert(Arc::new(number), number));
        assert!(shards.tables.iter().all(|table| table.len() < 1_000));
        assert_eq!(shards.len(), numbers.len());
        assert!(numbers.into_iter().all(|number| shards.get(&number) == Some(&number)));
    }
}
