//! A cluster in memory, for the tests of programs that use the libraries. It has versions, metadata and watches like a
//! real one, but no policies: every call succeeds, unless the test has asked for a failure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value as Json, json};
use symbolon_client::{Change, ChangeKind, Code, Error, MetadataChange};
use symbolon_crypto::limits::VALUE_BYTES_MAX;
use symbolon_crypto::secret::SecretBytes;
use symbolon_leases::roles::RoleName;
use symbolon_settings::errors::usage;
use symbolon_values::folder::variables_for;
use symbolon_values::versions::version_state;
use symbolon_wire::limits::{TEXT_BYTES_MAX, TTL_MS_MAX};
use symbolon_wire::v1;
use tokio::sync::watch;

use crate::advice::explain;
use crate::metadata::now_ms;
use crate::secret::{Reference, parse_folder, parse_path};
use crate::{Lease, Metadata, NoticeHandler, ReadOptions, Secret, WriteOptions};

/// The name of the identity that makes all calls.
const IDENTITY: &str = "spiffe://test/agent/test";
/// The lifetime of a JWT.
const TOKEN_SECONDS: u64 = 300;

#[derive(Default)]
struct StoredSecret {
    versions: Vec<(v1::VersionInfo, Arc<SecretBytes>)>,
    entries: BTreeMap<String, String>,
    metadata_version: u64,
}

#[derive(Default)]
struct State {
    secrets: BTreeMap<String, StoredSecret>,
    changes: Vec<Change>,
    /// The URL that the leases of each role get.
    roles: BTreeMap<String, SecretBytes>,
    /// The errors of the calls for a path, for the paths below a folder with a trailing slash, or for all.
    failures: BTreeMap<String, Code>,
    calls: Vec<Json>,
}

/// Returns whether `target` is `path`, or a folder above it.
fn covers(target: &str, path: &str) -> bool {
    target == path || ["", "/"].contains(&target) || target.ends_with('/') && path.starts_with(target)
}

impl State {
    fn check(&self, path: &str) -> Result<(), Error> {
        match self.failures.iter().rfind(|(target, _)| covers(target, path)) {
            Some((_, code)) => Err(Error::new(*code, format!("the test makes calls for {path} fail"))
                .next("call recover() on the fake cluster")),
            None => Ok(()),
        }
    }

    fn secret_mut(&mut self, path: &str) -> Result<&mut StoredSecret, Error> {
        self.secrets
            .get_mut(parse_path(path)?.as_str())
            .ok_or_else(|| not_found(path))
    }

    fn record_change(&mut self, path: &str, kind: ChangeKind, versions: Vec<u64>) {
        let (index, path) = (self.changes.len() as u64 + 1, path.to_owned());
        self.changes.push(Change {
            index,
            path,
            kind,
            versions,
            destroyed: Vec::new(),
        });
    }

    fn read(&mut self, reference: &Reference<'_>, version: Option<u64>) -> Result<Secret, Error> {
        if version == Some(0) {
            return Err(Error::new(Code::Malformed, "versions begin at 1"));
        }
        let path = reference.path.as_str();
        let mut versions = self.secret_mut(path)?.versions.iter();
        let found = versions.rfind(|(info, _)| version.is_none_or(|version| version == info.version));
        let (info, value) = found
            .filter(|(info, _)| version_state(info, now_ms()) == "live")
            .ok_or_else(|| not_found(path))?;
        reference.select(info.version, Arc::clone(value))
    }

    fn write(&mut self, path: &str, value: &[u8], options: &WriteOptions) -> Result<u64, Error> {
        let (ttl_ms, created_ms) = (options.ttl_ms()?, now_ms());
        if value.len() > VALUE_BYTES_MAX {
            return Err(Error::new(
                Code::TooLarge,
                format!("a value has at most {VALUE_BYTES_MAX} bytes"),
            ));
        }
        if ttl_ms > TTL_MS_MAX {
            return Err(Error::new(
                Code::Malformed,
                format!("a time to live is at most {TTL_MS_MAX} ms"),
            ));
        }
        let latest = self
            .secrets
            .get(parse_path(path)?.as_str())
            .map_or(0, |secret| secret.versions.len() as u64);
        if let Some(expected) = options.cas.filter(|expected| *expected != latest) {
            return Err(Error::new(
                Code::Conflict,
                format!("{path} is at version {latest}, not {expected}"),
            ));
        }
        let info = v1::VersionInfo {
            version: latest + 1,
            created_ms,
            expires_ms: if ttl_ms == 0 {
                0
            } else {
                created_ms.saturating_add(ttl_ms)
            },
            author_name: IDENTITY.to_owned(),
            ..v1::VersionInfo::default()
        };
        let versions = &mut self.secrets.entry(path.to_owned()).or_default().versions;
        versions.push((info, Arc::new(SecretBytes::copy_from(value))));
        self.record_change(path, ChangeKind::Put, vec![latest + 1]);
        Ok(latest + 1)
    }

    /// Returns the paths in the folder with this `prefix`, as [`crate::Client::list`] does.
    fn list(&self, prefix: &str, recursive: bool) -> Vec<String> {
        let names = self.secrets.keys().filter_map(|path| path.strip_prefix(prefix));
        let first_step = |name| {
            str::split_inclusive(name, '/')
                .next()
                .filter(|_| !recursive)
                .unwrap_or(name)
        };
        let names: BTreeSet<&str> = names.map(first_step).collect();
        names.into_iter().map(|name| format!("{prefix}{name}")).collect()
    }
}

fn not_found(path: &str) -> Error {
    Error::new(
        Code::NotFound,
        format!("there is no secret at {path}, or not in that version"),
    )
    .next("put it into the fake cluster first")
}

/// A fake cluster. Clones share its state.
#[derive(Clone)]
pub(super) struct FakeCluster {
    state: watch::Sender<State>,
    pub(super) on_notice: NoticeHandler,
}

/// What a test does to prepare and inspect the cluster. No failure applies to it, and it is not recorded as a call.
impl FakeCluster {
    pub(super) fn new(on_notice: NoticeHandler) -> Self {
        Self {
            state: watch::Sender::default(),
            on_notice,
        }
    }

    pub(super) fn is(&self, other: &Self) -> bool {
        self.state.same_channel(&other.state)
    }

    pub(super) fn store(&self, path: &str, value: &[u8]) -> Result<u64, Error> {
        self.modify(|state| state.write(path, value, &WriteOptions::default()))
    }

    pub(super) fn add_role(&self, role: &str, url: &[u8]) -> Result<(), Error> {
        let role = parse_role(role)?.path();
        self.state
            .send_modify(|state| drop(state.roles.insert(role, SecretBytes::copy_from(url))));
        Ok(())
    }

    pub(super) fn fail(&self, target: &str, code: Code) -> Result<(), Error> {
        parse_folder(target).map_err(explain)?;
        self.state
            .send_modify(|state| state.failures.extend([(target.to_owned(), code)]));
        Ok(())
    }

    pub(super) fn recover(&self) {
        self.state.send_modify(|state| state.failures.clear());
    }

    pub(super) fn calls(&self) -> Vec<Json> {
        self.state.borrow().calls.clone()
    }

    fn modify<T>(&self, change: impl FnOnce(&mut State) -> Result<T, Error>) -> Result<T, Error> {
        let mut result = Err(Error::new(Code::Internal, "the fake cluster did not run the call"));
        self.state.send_modify(|state| result = change(state));
        result.map_err(explain)
    }
}

/// The calls of the program under test.
impl FakeCluster {
    /// Records a call, and runs it unless it is to fail.
    fn call<T>(
        &self,
        (operation, path, purpose): (&str, &str, &str),
        run: impl FnOnce(&mut State) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.modify(|state| {
            state
                .calls
                .push(json!({"operation": operation, "path": path, "purpose": purpose}));
            if purpose.len() > TEXT_BYTES_MAX {
                return Err(Error::new(
                    Code::TooLarge,
                    format!("a purpose has at most {TEXT_BYTES_MAX} bytes"),
                ));
            }
            state.check(path)?;
            run(state)
        })
    }

    pub(super) fn read_many(
        &self,
        paths: &[String],
        options: &ReadOptions,
        skip_missing: bool,
    ) -> Result<Vec<Secret>, Error> {
        let mut secrets = Vec::new();
        for path in paths {
            let reference = Reference::parse(path).map_err(explain)?;
            let call = ("get", reference.path.as_str(), &*options.access.purpose);
            match self.call(call, |state| state.read(&reference, options.version)) {
                Err(error) if skip_missing && error.code == Code::NotFound => {
                    (self.on_notice)(&format!("a secret is skipped: {}", error.message));
                }
                secret => secrets.push(secret?),
            }
        }
        Ok(secrets)
    }

    pub(super) fn put(&self, path: &str, value: &[u8], options: &WriteOptions) -> Result<u64, Error> {
        self.call(("put", path, &options.access.purpose), |state| {
            state.write(path, value, options)
        })
    }

    /// Hides or restores these versions, or all.
    pub(super) fn set_deleted(
        &self,
        kind: ChangeKind,
        path: &str,
        versions: &[u64],
        purpose: &str,
    ) -> Result<(), Error> {
        self.call((kind.name(), path, purpose), |state| {
            let stored = &mut state.secret_mut(path)?.versions;
            if versions
                .iter()
                .any(|version| !(1..=stored.len() as u64).contains(version))
            {
                return Err(not_found(path));
            }
            let mut changed = Vec::new();
            for (info, _) in stored
                .iter_mut()
                .filter(|(info, _)| versions.is_empty() || versions.contains(&info.version))
            {
                info.deleted = kind == ChangeKind::Delete;
                changed.push(info.version);
            }
            state.record_change(path, kind, changed);
            Ok(())
        })
    }

    pub(super) fn metadata(&self, path: &str) -> Result<Metadata, Error> {
        self.call(("metadata", path, ""), |state| {
            let secret = state.secret_mut(path)?;
            let entries = secret.entries.clone().into_iter();
            Ok(Metadata::from_reply(&v1::MetadataReply {
                latest: secret.versions.len() as u64,
                versions: secret.versions.iter().map(|(info, _)| info.clone()).collect(),
                custom: entries.map(|(key, text)| v1::MetadataEntry { key, text }).collect(),
                ..v1::MetadataReply::default()
            }))
        })
    }

    pub(super) fn set_metadata(&self, path: &str, change: &MetadataChange, purpose: &str) -> Result<(), Error> {
        self.call(("set_metadata", path, purpose), |state| {
            let secret = state.secret_mut(path)?;
            secret.entries.retain(|key, _| !change.remove.contains(key));
            secret.entries.extend(change.set.clone());
            secret.metadata_version += 1;
            let versions = vec![secret.metadata_version];
            state.record_change(path, ChangeKind::Metadata, versions);
            Ok(())
        })
    }

    pub(super) fn list(&self, folder: &str, recursive: bool) -> Result<Vec<String>, Error> {
        let prefix = parse_folder(folder).map_err(explain)?;
        self.call(("list", &prefix, ""), |state| Ok(state.list(&prefix, recursive)))
    }

    pub(super) fn variables(&self, folder: &str) -> Result<BTreeMap<String, String>, Error> {
        let folder = parse_path(folder.trim_end_matches('/')).map_err(explain)?;
        let paths = self.list(folder.as_str(), false)?;
        let names = paths
            .iter()
            .filter_map(|path| path.rsplit('/').next().filter(|name| !name.is_empty()));
        let variables = variables_for(&folder, names).map_err(explain)?.into_iter();
        Ok(variables.map(|(name, path)| (name, path.to_string())).collect())
    }

    /// Returns an unsigned JWT, its subject, and its expiry in seconds since 1970.
    pub(super) fn token(&self, audience: &str, purpose: &str) -> Result<(SecretBytes, String, u64), Error> {
        let path = parse_path(&format!("tokens/{audience}")).map_err(explain)?;
        self.call(("token", path.as_str(), purpose), |_| {
            let issued_s = now_ms() / 1000;
            let claims = json!({"sub": IDENTITY, "aud": audience, "iat": issued_s, "exp": issued_s + TOKEN_SECONDS});
            let [header, claims] =
                [json!({"alg": "none", "typ": "JWT"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
            let jwt = SecretBytes::from_vec(format!("{header}.{claims}.").into_bytes());
            Ok((jwt, IDENTITY.to_owned(), issued_s + TOKEN_SECONDS))
        })
    }

    pub(super) fn watch(&self, target: &str) -> Result<FakeWatch, Error> {
        if target != "/" {
            parse_path(target.strip_suffix('/').unwrap_or(target)).map_err(explain)?;
        }
        let position = self.call(("watch", target, ""), |state| Ok(state.changes.len()))?;
        Ok(FakeWatch {
            state: self.state.subscribe(),
            target: target.to_owned(),
            position,
        })
    }

    pub(super) fn lease(&self, role: &str, purpose: &str) -> Result<Lease, Error> {
        let (role, mut updates) = (parse_role(role)?, self.state.subscribe());
        let path = role.path();
        self.call(("lease", &path.clone(), purpose), |state| {
            let unknown = || {
                Error::new(Code::NotFound, format!("there is no role {role}")).next("add it to the fake cluster first")
            };
            let url = state.roles.get(&path).ok_or_else(unknown)?;
            Ok(Lease::from_url(&role, url, async move {
                loop {
                    if let Err(error) = denial(&updates.borrow_and_update(), &path) {
                        return error;
                    }
                    if updates.changed().await.is_err() {
                        return removed();
                    }
                }
            }))
        })
    }
}

fn parse_role(role: &str) -> Result<RoleName, Error> {
    role.parse()
        .map_err(|reason| usage(reason).next("write it like main/orders"))
}

/// Fails if calls for `path` are denied. Watches and leases continue across other failures.
fn denial(state: &State, path: &str) -> Result<(), Error> {
    state.check(path).err().filter(Error::is_denial).map_or(Ok(()), Err)
}

fn removed() -> Error {
    usage("the fake cluster was uninstalled").next("end watches and leases before the test ends")
}

/// A watch on a fake cluster.
pub(super) struct FakeWatch {
    state: watch::Receiver<State>,
    target: String,
    /// The number of changes that the watch has passed.
    position: usize,
}

impl FakeWatch {
    pub(super) async fn next(&mut self) -> Result<Change, Error> {
        loop {
            if let Some(change) = self.take_change()? {
                return Ok(change);
            }
            self.state.changed().await.map_err(|_| removed())?;
        }
    }

    fn take_change(&mut self) -> Result<Option<Change>, Error> {
        let state = self.state.borrow_and_update();
        denial(&state, &self.target)?;
        let mut changes = state.changes.iter().skip(self.position).inspect(|_| self.position += 1);
        Ok(changes.find(|change| covers(&self.target, &change.path)).cloned())
    }
}
