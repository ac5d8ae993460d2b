//! Puts the shims between a process and its disk or its clock, and between a node and its token.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A disk fault to inject, and the operation at which it happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// The process is killed before its disk change number `at`.
    Stop {
        /// The number of the disk change, counted from 0.
        at: u64,
    },
    /// Disk change number `at` fails with EIO, once. A sync that fails loses the changes that it should have made
    /// durable.
    Fails {
        /// The number of the disk change, counted from 0.
        at: u64,
    },
    /// Disk change number `at`, and each later one that needs space, fails with ENOSPC.
    Full {
        /// The number of the disk change, counted from 0.
        at: u64,
    },
    /// One bit is flipped in the data that read number `at` returns.
    Flips {
        /// The number of the read, counted from 0.
        at: u64,
        /// The seed that chooses which bit is flipped.
        seed: u64,
    },
}

/// A shim that records a process's changes to one directory in a journal, and can inject a disk fault.
#[derive(Debug, Clone)]
pub struct DiskShim {
    root: PathBuf,
    journal: PathBuf,
}

impl DiskShim {
    /// Creates a shim that watches `root`, which must exist, and writes every change to `journal`, which must be
    /// outside `root`.
    #[must_use]
    pub fn new(root: &Path, journal: &Path) -> Self {
        Self {
            root: root.to_owned(),
            journal: journal.to_owned(),
        }
    }

    /// Returns the path of the file to which the process writes notes. Each write to it becomes a
    /// [`crate::Event::Note`], in order with the changes, and does not count as a change. The file must exist.
    #[must_use]
    pub fn notes(&self) -> PathBuf {
        self.root.join(".notes")
    }

    /// Configures `command` to preload the shim, and to inject `fault` if one is given.
    pub fn attach<'a>(&self, command: &'a mut Command, fault: Option<DiskFault>) -> &'a mut Command {
        command
            .env("LD_PRELOAD", env!("SYMBOLON_SHIM_DISK"))
            .env("SYMBOLON_DISK_ROOT", &self.root)
            .env("SYMBOLON_DISK_JOURNAL", &self.journal)
            .env("SYMBOLON_DISK_NOTES", self.notes());
        let (kind, at, seed) = match fault {
            None => return command,
            Some(DiskFault::Stop { at }) => ("stop", at, 0),
            Some(DiskFault::Fails { at }) => ("eio", at, 0),
            Some(DiskFault::Full { at }) => ("enospc", at, 0),
            Some(DiskFault::Flips { at, seed }) => ("flip", at, seed),
        };
        command
            .env("SYMBOLON_DISK_FAULT", kind)
            .env("SYMBOLON_DISK_AT", at.to_string())
            .env("SYMBOLON_DISK_SEED", seed.to_string())
    }
}

/// A fault to inject into an HSM token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenFault {
    /// The token does not answer, for at most 30 s per call.
    Stalls,
    /// The token reports that it was removed.
    Gone,
    /// The token flips one bit in each signature and each wrapped key.
    Lies,
    /// The token returns a wrong key from one unwrap operation: the one with this number in the process, counted from
    /// 0.
    Swaps(u32),
}

/// A fault-injecting PKCS#11 module in front of SoftHSM's, for the process whose `SOFTHSM2_CONF` is `conf`.
#[derive(Debug, Clone)]
pub struct TokenShim {
    conf: PathBuf,
}

impl TokenShim {
    /// Sets up the shim to forward calls to `real_module`, initially without a fault.
    ///
    /// # Errors
    /// Fails if the file next to `conf` that names `real_module` cannot be written.
    pub fn new(conf: &Path, real_module: &Path) -> std::io::Result<Self> {
        let shim = Self { conf: conf.to_owned() };
        std::fs::write(shim.control_file("module"), real_module.as_os_str().as_encoded_bytes())?;
        Ok(shim)
    }

    /// Returns the path of the shim's PKCS#11 module, which the process must load.
    #[must_use]
    pub fn module() -> &'static Path {
        Path::new(env!("SYMBOLON_SHIM_TOKEN"))
    }

    fn control_file(&self, suffix: &str) -> PathBuf {
        let mut name = self.conf.clone().into_os_string();
        name.push(".");
        name.push(suffix);
        name.into()
    }

    /// Sets the token's fault from the next call on. `None` clears it.
    ///
    /// # Errors
    /// Fails if the control file for the fault cannot be replaced.
    pub fn set(&self, fault: Option<TokenFault>) -> std::io::Result<()> {
        let word = match fault {
            None => "well".to_owned(),
            Some(TokenFault::Stalls) => "stall".to_owned(),
            Some(TokenFault::Gone) => "gone".to_owned(),
            Some(TokenFault::Lies) => "lie".to_owned(),
            Some(TokenFault::Swaps(key_number)) => format!("swap {key_number}"),
        };
        // Replace the file atomically, so that the module never reads a partial word.
        std::fs::write(self.control_file("fault.new"), word)?;
        std::fs::rename(self.control_file("fault.new"), self.control_file("fault"))
    }
}

/// A shim that shifts a process's wall clock by an adjustable offset.
#[derive(Debug, Clone)]
pub struct ClockShim {
    file: PathBuf,
}

impl ClockShim {
    /// Creates a shim that reads its offset from `file`. The clock is correct until an offset is written there.
    #[must_use]
    pub fn new(file: &Path) -> Self {
        Self { file: file.to_owned() }
    }

    /// Returns the environment variables that make a process use the shim.
    #[must_use]
    pub fn variables(&self) -> [(&'static str, PathBuf); 2] {
        [
            ("LD_PRELOAD", PathBuf::from(env!("SYMBOLON_SHIM_CLOCK"))),
            ("SYMBOLON_CLOCK", self.file.clone()),
        ]
    }

    /// Sets the offset of the clock from now on, in milliseconds.
    ///
    /// # Errors
    /// Fails if the file that holds the offset cannot be replaced.
    pub fn set_offset_ms(&self, offset_ms: i64) -> std::io::Result<()> {
        let temporary = self.file.with_extension("new");
        std::fs::write(&temporary, offset_ms.to_string())?;
        std::fs::rename(temporary, &self.file)
    }
}
