//! Runs clients in a simulation, with seeded randomness, a simulated wall clock and a simulated network. It exists only
//! with the feature `simulation`, which no release has, and applies only to threads that [`install`] a world.

use crate::client::Client;
use crate::dial::DialError;
use crate::error::Error;
use crate::link::{Link, UnverifiedLink};
use bytes::Bytes;
use futures::future::BoxFuture;
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use rand::{SeedableRng, TryCryptoRng, TryRng};
use rand_chacha::ChaCha8Rng;
use std::cell::RefCell;
use std::convert::Infallible;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_wire::path::Path;
use symbolon_wire::{Code, v1};

/// The simulated clock and network of the clients on one thread.
pub trait World: 'static {
    /// Returns the simulated time in milliseconds since 1970.
    fn wall_ms(&self) -> u64;

    /// Connects the client with `client_key` to the node at `host`. Returns `None` if no node answers.
    fn connect(&self, host: &str, client_key: &Hash) -> BoxFuture<'static, Option<(Arc<dyn Line>, v1::Hello)>>;
}

/// An open connection in the simulated network.
pub trait Line: Send + Sync + 'static {
    /// Sends a request, and returns the answer.
    fn exchange(&self, request: Bytes) -> BoxFuture<'_, Result<Vec<u8>, Lost>>;

    /// Returns whether the connection is open, as far as the client can know.
    fn is_open(&self) -> bool;

    /// Returns a counter that increases whenever anything is received from the node.
    fn received(&self) -> u64;

    /// Returns the round-trip time.
    fn rtt(&self) -> Duration;
}

/// The reason why a simulated request got no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lost {
    /// The request was not sent.
    NotSent,
    /// The request got no answer, but may have reached the node.
    Perhaps,
}

#[derive(Clone)]
struct ThreadSimulation {
    world: Rc<dyn World>,
    rng: Rc<RefCell<ChaCha8Rng>>,
}

thread_local! {
    static INSTALLED: RefCell<Option<ThreadSimulation>> = const { RefCell::new(None) };
}

/// Makes the clients on this thread use the simulated clock and network of `world`, and randomness from `seed`. This
/// lasts until the returned guard is dropped.
#[must_use = "the world lasts only while the guard lives"]
pub fn install(seed: u64, world: impl World) -> Guard {
    let installed = ThreadSimulation {
        world: Rc::new(world),
        rng: Rc::new(RefCell::new(ChaCha8Rng::seed_from_u64(seed))),
    };
    Guard {
        previous: INSTALLED.replace(Some(installed)),
    }
}

/// A guard that restores the thread's previous simulated world when it is dropped.
pub struct Guard {
    previous: Option<ThreadSimulation>,
}

impl Drop for Guard {
    fn drop(&mut self) {
        INSTALLED.replace(self.previous.take());
    }
}

fn installed() -> Option<ThreadSimulation> {
    INSTALLED.with_borrow(Clone::clone)
}

/// Returns whether this thread runs a simulation. Signatures are then deterministic.
pub(crate) fn is_active() -> bool {
    INSTALLED.with_borrow(Option::is_some)
}

pub(crate) fn wall_ms() -> Option<u64> {
    Some(installed()?.world.wall_ms())
}

/// Connects to `host` over this thread's simulated network. Returns `None` if the thread runs no simulation.
pub(crate) fn connect(
    host: &str,
    client_key: &Hash,
    timeout: Duration,
) -> Option<impl Future<Output = Result<UnverifiedLink, DialError>> + Send + 'static> {
    let connecting = installed()?.world.connect(host, client_key);
    let host = host.to_owned();
    Some(async move {
        let connected = tokio::time::timeout(timeout, connecting).await;
        let Ok(Some((line, hello))) = connected else {
            let timeout_ms = timeout.as_millis();
            return Err(DialError::Timeout { host, timeout_ms });
        };
        let boot = hello.boot.as_ref();
        let tls_key = boot.and_then(|boot| VerifyingKey::parse(&boot.tls_key).ok());
        let tls_key = tls_key.ok_or_else(|| DialError::Hello {
            host,
            reason: "shows no TLS key".to_owned(),
        })?;
        Ok(UnverifiedLink {
            link: Link::Simulated(line),
            tls_key,
            hello,
        })
    })
}

impl Client {
    /// Returns the latest version number of the secret at `path`, or 0 if there is none. Like a write, it asks only one
    /// node.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn latest_version(&self, path: &str) -> Result<u64, Error> {
        let path = Path::parse(path).map_err(|error| Error::new(Code::BadPath, error.to_string()))?;
        Ok(self.inner().resolve_at_one_node(&path).await?.latest)
    }
}

/// A random generator that uses the simulation's seed, or the operating system on threads without a simulation.
pub(crate) struct ThreadRandom;

impl ThreadRandom {
    fn draw<T>(
        seeded: impl FnOnce(&mut ChaCha8Rng) -> Result<T, Infallible>,
        system: impl FnOnce(&mut UnwrapErr<SysRng>) -> Result<T, Infallible>,
    ) -> Result<T, Infallible> {
        match installed() {
            Some(installed) => seeded(&mut installed.rng.borrow_mut()),
            None => system(&mut UnwrapErr(SysRng)),
        }
    }
}

impl TryRng for ThreadRandom {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Self::draw(TryRng::try_next_u32, TryRng::try_next_u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Self::draw(TryRng::try_next_u64, TryRng::try_next_u64)
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        match installed() {
            Some(installed) => installed.rng.borrow_mut().try_fill_bytes(bytes),
            None => UnwrapErr(SysRng).try_fill_bytes(bytes),
        }
    }
}

impl TryCryptoRng for ThreadRandom {}
