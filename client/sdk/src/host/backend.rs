//! Sends each call to the cluster, or to the fake that a test has installed.

use std::collections::BTreeMap;
use std::sync::Arc;

use symbolon_client::{Change, ChangeKind, Error, MetadataChange};
use symbolon_crypto::secret::SecretBytes;

use super::fake::{FakeCluster, FakeWatch};
use crate::client::without_protected;
use crate::{Access, Client, Lease, Metadata, ReadOptions, Secret, Watch, WriteOptions};

/// What answers a call. The methods are those of [`Client`].
pub(super) enum Backend {
    Cluster(Arc<Client>),
    Fake(FakeCluster),
}

impl Backend {
    pub(super) async fn read_many(
        &self,
        paths: &[String],
        options: &ReadOptions,
        skip_missing: bool,
    ) -> Result<Vec<Secret>, Error> {
        match self {
            // A `.env` file without references needs no connection.
            _ if paths.is_empty() => Ok(Vec::new()),
            Self::Cluster(client) => client.read_many(paths, options, skip_missing).await,
            Self::Fake(fake) => fake.read_many(paths, options, skip_missing),
        }
    }

    pub(super) async fn put(&self, path: &str, value: &[u8], options: &WriteOptions) -> Result<u64, Error> {
        match self {
            Self::Cluster(client) => client.put(path, value, options).await,
            Self::Fake(fake) => fake.put(path, value, options),
        }
    }

    pub(super) async fn delete(&self, path: &str, access: &Access) -> Result<(), Error> {
        match self {
            Self::Cluster(client) => client.delete(path, access).await,
            Self::Fake(fake) => fake.set_deleted(ChangeKind::Delete, path, &[], &access.purpose),
        }
    }

    pub(super) async fn undelete(&self, path: &str, versions: &[u64], access: &Access) -> Result<(), Error> {
        match self {
            Self::Cluster(client) => client.undelete(path, versions, access).await,
            Self::Fake(fake) => fake.set_deleted(ChangeKind::Undelete, path, versions, &access.purpose),
        }
    }

    pub(super) async fn metadata(&self, path: &str) -> Result<Metadata, Error> {
        match self {
            Self::Cluster(client) => client.metadata(path).await,
            Self::Fake(fake) => fake.metadata(path),
        }
    }

    pub(super) async fn set_metadata(&self, path: &str, change: &MetadataChange, access: &Access) -> Result<(), Error> {
        match self {
            Self::Cluster(client) => client.set_metadata(path, change, access).await,
            Self::Fake(fake) => fake.set_metadata(path, change, &access.purpose),
        }
    }

    pub(super) async fn list(&self, folder: &str, recursive: bool) -> Result<Vec<String>, Error> {
        match self {
            Self::Cluster(client) => client.list(folder, recursive).await,
            Self::Fake(fake) => fake.list(folder, recursive),
        }
    }

    pub(super) async fn variables(&self, folder: &str) -> Result<BTreeMap<String, String>, Error> {
        match self {
            Self::Cluster(client) => client.variables(folder).await,
            Self::Fake(fake) => fake.variables(folder),
        }
    }

    pub(super) async fn settable_variables(&self, folder: &str) -> Result<BTreeMap<String, String>, Error> {
        match self {
            Self::Cluster(client) => client.settable_variables(folder).await,
            Self::Fake(fake) => Ok(without_protected(fake.variables(folder)?, &fake.on_notice)),
        }
    }

    /// Returns a JWT, its subject, and its expiry in seconds since 1970.
    pub(super) async fn token(&self, audience: &str, access: &Access) -> Result<(SecretBytes, String, u64), Error> {
        match self {
            Self::Cluster(client) => {
                let token = client.token(audience, access).await?;
                Ok((token.jwt, token.subject, token.expires_s))
            }
            Self::Fake(fake) => fake.token(audience, &access.purpose),
        }
    }

    pub(super) async fn watch(&self, path: &str) -> Result<BackendWatch, Error> {
        match self {
            Self::Cluster(client) => Ok(BackendWatch::Cluster(Box::new(client.watch(path).await?))),
            Self::Fake(fake) => fake.watch(path).map(BackendWatch::Fake),
        }
    }

    pub(super) async fn lease(&self, role: &str, access: &Access) -> Result<Lease, Error> {
        match self {
            Self::Cluster(client) => client.lease(role, access).await,
            Self::Fake(fake) => fake.lease(role, &access.purpose),
        }
    }
}

/// A watch on either backend.
pub(super) enum BackendWatch {
    Cluster(Box<Watch>),
    Fake(FakeWatch),
}

impl BackendWatch {
    pub(super) async fn next(&mut self) -> Result<Change, Error> {
        match self {
            Self::Cluster(watch) => watch.next().await,
            Self::Fake(watch) => watch.next().await,
        }
    }
}
