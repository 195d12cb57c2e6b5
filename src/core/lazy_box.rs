//! A lazily allocated box, for fields that few connections or sessions use. An unused field costs
//! one pointer.

use std::collections::{BTreeSet, VecDeque};

/// A value that is allocated on first mutable use. Until then it counts as `T::default()`.
#[derive(Debug, Clone)]
pub struct LazyBox<T>(Option<Box<T>>);

/// An unallocated value equals an allocated default, because an emptied value keeps its allocation.
impl<T: Default + PartialEq> PartialEq for LazyBox<T> {
    fn eq(&self, other: &Self) -> bool {
        match (self.get(), other.get()) {
            (None, None) => true,
            (Some(one), Some(other)) => one == other,
            (Some(one), None) | (None, Some(one)) => *one == T::default(),
        }
    }
}

impl<T: Default + Eq> Eq for LazyBox<T> {}

/// The default takes no allocation.
impl<T: Default + PartialEq> From<T> for LazyBox<T> {
    fn from(value: T) -> Self {
        Self((value != T::default()).then(|| Box::new(value)))
    }
}

impl<T> Default for LazyBox<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: Default> LazyBox<T> {
    pub fn get(&self) -> Option<&T> {
        self.0.as_deref()
    }

    /// Returns the value only if it is already allocated.
    pub fn existing(&mut self) -> Option<&mut T> {
        self.0.as_deref_mut()
    }

    pub fn get_mut(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }

    /// Takes the value and frees its allocation.
    pub fn take(&mut self) -> T {
        self.0.take().map(|value| *value).unwrap_or_default()
    }

    pub fn clear(&mut self) {
        self.0 = None;
    }
}

impl<T> LazyBox<VecDeque<T>> {
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.len())
    }

    pub fn front(&self) -> Option<&T> {
        self.0.as_ref().and_then(|queue| queue.front())
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().flat_map(|queue| queue.iter())
    }

    pub fn push_back(&mut self, value: T) {
        self.get_mut().push_back(value);
    }
}

impl<T: Ord> LazyBox<BTreeSet<T>> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|set| set.is_empty())
    }

    pub fn contains(&self, value: &T) -> bool {
        self.0.as_ref().is_some_and(|set| set.contains(value))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().flat_map(|set| set.iter())
    }

    pub(crate) fn insert(&mut self, value: T) -> bool {
        self.get_mut().insert(value)
    }

    pub(crate) fn remove(&mut self, value: &T) -> bool {
        self.existing().is_some_and(|set| set.remove(value))
    }
}

impl<T: Ord> FromIterator<T> for LazyBox<BTreeSet<T>> {
    fn from_iter<I: IntoIterator<Item = T>>(values: I) -> Self {
        Self(Some(Box::new(values.into_iter().collect())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_that_becomes_empty_equals_the_default() {
        let mut set = LazyBox::<BTreeSet<u16>>::default();
        assert!(!set.remove(&1) && set.get().is_none());
        assert!(set.insert(1) && set != LazyBox::default());
        assert!(set.remove(&1) && set.is_empty());
        assert_eq!(
            (&set, LazyBox::default()),
            (&LazyBox::default(), set.clone())
        );
        assert_eq!(LazyBox::from_iter([1]), {
            set.insert(1);
            set
        });
    }
}
