//! A queue that stores its first item inline. Most actors have no request most of the time, or one
//! for a moment. One item needs no allocation and no pointer chase. Further items take memory only
//! while they exist, since there are many actors.

use std::collections::{VecDeque, vec_deque};
use std::iter::Chain;
use std::option;

/// The queue.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Queue<T> {
    /// None if the queue is empty.
    first: Option<T>,
    /// The items behind the first; none if there are none.
    #[expect(clippy::box_collection, reason = "mostly it is not there")]
    tail: Option<Box<VecDeque<T>>>,
}

impl<T> Queue<T> {
    /// Whether the queue has no item.
    pub fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    /// The number of items.
    pub fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.tail.as_ref().map_or(0, |tail| tail.len())
    }

    /// The oldest item.
    pub fn front(&self) -> Option<&T> {
        self.first.as_ref()
    }

    /// Appends an item.
    pub fn push_back(&mut self, item: T) {
        if self.first.is_none() {
            debug_assert!(self.tail.is_none(), "an empty queue has no tail");
            self.first = Some(item);
        } else {
            self.tail.get_or_insert_default().push_back(item);
        }
    }

    /// Removes the oldest item.
    pub fn pop_front(&mut self) -> Option<T> {
        // Items are large, and the usual case copies the first one only once.
        if self.tail.is_none() {
            return self.first.take();
        }
        let next = self.take_from_tail(VecDeque::pop_front);
        std::mem::replace(&mut self.first, next)
    }

    pub(crate) fn pop_front_if(&mut self, wanted: impl FnOnce(&T) -> bool) -> Option<T> {
        if self.front().is_some_and(wanted) {
            return self.pop_front();
        }
        None
    }

    pub(crate) fn pop_back(&mut self) -> Option<T> {
        self.take_from_tail(VecDeque::pop_back)
            .or_else(|| self.first.take())
    }

    /// Removes the item at this index.
    pub fn remove(&mut self, at: usize) -> Option<T> {
        match at.checked_sub(1) {
            None => self.pop_front(),
            Some(at) => self.take_from_tail(|tail| tail.remove(at)),
        }
    }

    /// Moves the item at this index to the front.
    pub(crate) fn promote(&mut self, at: usize) {
        if let Some(item) = self.remove(at)
            && let Some(second) = self.first.replace(item)
        {
            self.tail.get_or_insert_default().push_front(second);
        }
    }

    /// The items, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        let tail = self.tail.iter().flat_map(|tail| tail.iter());
        self.first.iter().chain(tail)
    }

    /// The items, the oldest first, for changes.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        let tail = self.tail.iter_mut().flat_map(|tail| tail.iter_mut());
        self.first.iter_mut().chain(tail)
    }

    /// Takes an item out of `tail`, if there is one, and frees `tail` when it becomes empty.
    fn take_from_tail(&mut self, take: impl FnOnce(&mut VecDeque<T>) -> Option<T>) -> Option<T> {
        let tail = self.tail.as_mut()?;
        debug_assert!(!tail.is_empty(), "an empty tail is freed");
        let item = take(tail);
        if tail.is_empty() {
            self.tail = None;
        }
        item
    }
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self {
            first: None,
            tail: None,
        }
    }
}

impl<T> IntoIterator for Queue<T> {
    type Item = T;
    type IntoIter = Chain<option::IntoIter<T>, vec_deque::IntoIter<T>>;

    fn into_iter(self) -> Self::IntoIter {
        let tail = self.tail.map(|tail| *tail).unwrap_or_default();
        self.first.into_iter().chain(tail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_in_order_whatever_is_taken_out() {
        let mut queue = Queue::default();
        assert_eq!((queue.pop_front(), queue.pop_back()), (None, None::<i32>));
        (1..=6).for_each(|n| queue.push_back(n));
        assert_eq!(queue.pop_front_if(|n| *n == 2), None);
        assert_eq!(queue.pop_front_if(|n| *n == 1), Some(1));
        assert_eq!((queue.front(), queue.len()), (Some(&2), 5));
        assert_eq!((queue.remove(2), queue.remove(4)), (Some(4), None));
        assert_eq!((queue.remove(0), queue.pop_back()), (Some(2), Some(6)));
        queue.iter_mut().for_each(|n| *n *= 10);
        assert!(queue.iter().eq(&[30, 50]));
        assert!(queue.clone().into_iter().eq([30, 50]));
        assert_eq!((queue.pop_back(), queue.pop_back()), (Some(50), Some(30)));
        assert!(queue.is_empty());
        assert_eq!(queue, Queue::default());
    }

    #[test]
    fn it_takes_memory_only_while_several_wait() {
        let mut queue = Queue::default();
        queue.push_back(1);
        assert!(queue.tail.is_none());
        queue.push_back(2);
        assert!(queue.tail.is_some());
        queue.pop_front();
        assert!(queue.tail.is_none());
        queue.push_back(3);
        assert_eq!((queue.pop_back(), queue.tail.is_none()), (Some(3), true));
    }
}
