//! A loaded PKCS#11 module: one per file and process, initialised once, called by one thread at a time.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use cryptoki::{
    context::{CInitializeArgs, CInitializeFlags, Pkcs11},
    session::Session,
    slot::Slot,
};
use parking_lot::{Mutex, MutexGuard};

use crate::error::RootError;

/// The loaded modules, by path. C_Initialize works once per process (PKCS#11 v2.40, 5.4), so they are kept until the
/// process exits.
static MODULES: Mutex<BTreeMap<PathBuf, Arc<Module>>> = Mutex::new(BTreeMap::new());

/// A loaded PKCS#11 module, behind the lock that serialises calls into it.
pub(super) struct Module(Mutex<ModuleAccess>);

/// Access to the module's functions; the lock grants it to one thread at a time.
pub(super) struct ModuleAccess {
    pkcs11: Pkcs11,
    /// The PKCS#11 session of each open HSM token, by slot number. A token's slot number does not change within one
    /// process.
    sessions: BTreeMap<u64, Session>,
}

impl Module {
    /// Loads and initialises the module, unless this process has already done so.
    pub(super) fn load(path: &Path) -> Result<Arc<Self>, RootError> {
        let load_error = |reason| RootError::ModuleLoad {
            path: path.to_owned(),
            reason,
        };
        // Two paths to the same file are the same module. If a path cannot be resolved, the loader reports the error.
        let key = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let mut modules = MODULES.lock();
        if let Some(module) = modules.get(&key) {
            return Ok(Arc::clone(module));
        }
        let pkcs11 = Pkcs11::new(&key).map_err(load_error)?;
        pkcs11
            .initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK))
            .map_err(load_error)?;
        let module = Arc::new(Self(Mutex::new(ModuleAccess {
            pkcs11,
            sessions: BTreeMap::new(),
        })));
        modules.insert(key, Arc::clone(&module));
        Ok(module)
    }

    /// Locks the module for exclusive access. This works even after a thread panicked with the lock, because a panic
    /// cannot leave the data behind the lock half changed.
    pub(super) fn lock(&self) -> MutexGuard<'_, ModuleAccess> {
        self.0.lock()
    }
}

impl ModuleAccess {
    pub(super) fn pkcs11(&self) -> &Pkcs11 {
        &self.pkcs11
    }

    pub(super) fn session(&self, slot: Slot) -> Option<&Session> {
        self.sessions.get(&slot.id())
    }

    pub(super) fn store_session(&mut self, slot: Slot, session: Session) {
        self.sessions.insert(slot.id(), session);
    }

    pub(super) fn close(&mut self, slot: Slot) {
        self.sessions.remove(&slot.id());
    }
}
