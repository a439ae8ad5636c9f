//! The check of the order in which threads take locks.

use std::ops::{Deref, DerefMut};

#[cfg(debug_assertions)]
pub(crate) use checked::{Class, Held};
#[cfg(not(debug_assertions))]
pub(crate) use unchecked::{Class, Held};

/// The guard of a lock, which counts as held by this thread until it is dropped.
#[derive(Debug)]
pub struct Guard<G> {
    pub(crate) inner: G,
    pub(crate) held: Held,
}

impl<G: Deref> Deref for Guard<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.inner
    }
}

impl<G: DerefMut> DerefMut for Guard<G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.inner
    }
}

#[cfg(not(debug_assertions))]
mod unchecked {
    #[derive(Clone, Copy, Debug)]
    pub(crate) struct Class;

    #[derive(Debug)]
    pub(crate) struct Held;

    impl Class {
        pub(crate) const fn of<T>() -> Self {
            Self
        }

        #[inline]
        pub(crate) fn acquire(self) -> Held {
            Held
        }

        #[inline]
        pub(crate) fn acquired_without_waiting(self) -> Held {
            Held
        }
    }
}

#[cfg(debug_assertions)]
mod checked {
    use std::cell::RefCell;
    use std::collections::{BTreeMap, BTreeSet};
    use std::fmt;
    use std::panic::Location;
    use std::sync::{Mutex, PoisonError};

    type Site = &'static Location<'static>;

    /// All locks that one line creates for one type of value.
    #[derive(Clone, Copy, Debug)]
    pub(crate) struct Class {
        created: Site,
        /// Tells apart the locks that generic code creates, such as `Arc::default`. `type_name` is not a `const fn`.
        value: fn() -> &'static str,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    struct Name(Site, &'static str);

    impl fmt::Display for Name {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "the lock of {} (created at {})", self.1, self.0)
        }
    }

    /// Proof that a lock is listed as held by this thread.
    #[derive(Debug)]
    pub(crate) struct Held(Name);

    thread_local! {
        /// The locks that this thread holds, and where it took them.
        static HELD: RefCell<Vec<(Name, Site)>> = const { RefCell::new(Vec::new()) };
    }

    /// For each lock, those that were taken while it was held, and where that first happened. It has no cycle.
    type Order = BTreeMap<Name, BTreeMap<Name, Site>>;
    static ORDER: Mutex<Order> = Mutex::new(BTreeMap::new());

    impl Class {
        #[track_caller]
        pub(crate) const fn of<T>() -> Self {
            Self { created: Location::caller(), value: std::any::type_name::<T> }
        }

        fn name(self) -> Name {
            Name(self.created, (self.value)())
        }

        /// Records that this thread is about to wait for a lock of this class.
        ///
        /// # Panics
        /// If that wait could be part of a deadlock.
        #[track_caller]
        pub(crate) fn acquire(self) -> Held {
            let site = Location::caller();
            // The list is gone while the thread's other locals are destroyed.
            let checked = HELD.try_with(|held| check(&held.borrow(), self.name(), site));
            if let Ok(Some(violation)) = checked
                && !std::thread::panicking()
            {
                panic!("possible deadlock: {violation}");
            }
            self.acquired_without_waiting()
        }

        #[track_caller]
        pub(crate) fn acquired_without_waiting(self) -> Held {
            let (name, site) = (self.name(), Location::caller());
            let _ = HELD.try_with(|held| held.borrow_mut().push((name, site)));
            Held(name)
        }
    }

    impl Drop for Held {
        fn drop(&mut self) {
            let _ = HELD.try_with(|held| {
                let mut held = held.borrow_mut();
                if let Some(position) = held.iter().rposition(|(name, _)| *name == self.0) {
                    held.remove(position);
                }
            });
        }
    }

    /// Adds `wanted` to the order after all held locks, or describes why it can't be there.
    fn check(held: &[(Name, Site)], wanted: Name, site: Site) -> Option<String> {
        for &(outer, taken) in held {
            if outer == wanted {
                // Even two read locks deadlock when a writer queues between them.
                return Some(format!("{wanted} is taken again; it is held since {taken}"));
            }
            let mut order = ORDER.lock().unwrap_or_else(PoisonError::into_inner);
            if order.get(&outer).is_some_and(|later| later.contains_key(&wanted)) {
                continue;
            }
            if let Some(opposite) = taken_after(&order, wanted, outer) {
                return Some(format!(
                    "{wanted} is taken while {outer} is held since {taken}; {opposite} has taken them in the opposite order"
                ));
            }
            order.entry(outer).or_default().insert(wanted, site);
        }
        None
    }

    /// Returns where `last` was taken after `first`, directly or through other locks.
    fn taken_after(order: &Order, first: Name, last: Name) -> Option<Site> {
        let (mut pending, mut seen) = (vec![first], BTreeSet::new());
        while let Some(name) = pending.pop() {
            let Some(later) = order.get(&name) else { continue };
            if let Some(site) = later.get(&last) {
                return Some(site);
            }
            pending.extend(later.keys().filter(|name| seen.insert(**name)));
        }
        None
    }
}
