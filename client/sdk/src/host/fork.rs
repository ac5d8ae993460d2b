//! State that belongs to one process. A fork copies it, but not the thread that serves it.

use std::sync::{Arc, Mutex};

use crate::connection::lock;

/// A value that a forked child neither uses nor drops. Dropping it there could close the parent's connections, or
/// delete its files.
pub(super) struct ProcessLocal<T>(Mutex<Option<(u32, Arc<T>)>>);

impl<T> ProcessLocal<T> {
    pub(super) const fn empty() -> Self {
        Self(Mutex::new(None))
    }

    /// Returns the value of this process. If there is none yet, `create` makes it.
    pub(super) fn get_or_create<E>(&self, create: impl FnOnce() -> Result<T, E>) -> Result<Arc<T>, E> {
        if let Some(value) = self.get() {
            return Ok(value);
        }
        let mut slot = lock(&self.0);
        // Another thread may have been faster.
        if let Some((_, value)) = &*slot {
            return Ok(Arc::clone(value));
        }
        let (_, value) = slot.insert((std::process::id(), Arc::new(create()?)));
        Ok(Arc::clone(value))
    }

    /// Returns the value of this process, if it has one.
    pub(super) fn get(&self) -> Option<Arc<T>> {
        let mut slot = lock(&self.0);
        std::mem::forget(slot.take_if(|(owner, _)| *owner != std::process::id()));
        slot.as_ref().map(|(_, value)| Arc::clone(value))
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        // This forgets a value from the parent.
        self.get();
    }
}
