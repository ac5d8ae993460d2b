//! `run --cert`: keeps a certificate and its key in private files while the command runs, and points the command to
//! them.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use arc_swap::ArcSwap;
use clap::ValueEnum;
use futures::future::pending;
use symbolon_cert::directory::{CERTIFICATE_FILE, CRLS_FILE, Directory, KEY_FILE, ROOTS_FILE};
use symbolon_cert::{Holder, Renewer, Snapshot, Update};
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::voucher::marked;
use symbolon_client::{Client, Rights};
use symbolon_proxy::mask::MaskedValues;
use symbolon_proxy::mutual_tls::{ClusterCertificate, MutualTls};
use symbolon_wire::rights::RENEWAL_MARK;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::{Mutex, watch};

use crate::Run;
use crate::child::masks::ReplaceableValues;
use crate::child::print_or_defer;
use crate::files::TempFiles;
use crate::restart::CERTIFICATE;

/// What the command does with the cluster's CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum CertificateMode {
    /// Present a client certificate
    Client,
    /// Also require that PostgreSQL has a certificate from the cluster's CA
    Mutual,
}

/// The certificate of a run.
pub(super) struct Certificate {
    renewer: Renewer,
    mode: CertificateMode,
    /// The certificate for the Workload API, or `None` while the nodes deny it.
    current: watch::Sender<Option<Arc<Snapshot>>>,
    /// The proxy's TLS settings, if the run has a proxy.
    proxy: Option<Arc<MutualTls>>,
    /// One certificate for each of the latest keys, which the command may still have.
    recent_keys: VecDeque<Arc<Snapshot>>,
    /// The private lines of those keys, to mask in the command's output.
    pub(super) masked: ReplaceableValues,
}

impl Certificate {
    /// Gets the first certificate and writes its files, if the run has `--cert`.
    pub(super) async fn acquire(
        client: &Client,
        run: &Run,
        files: &mut TempFiles,
        proxy: Option<Arc<MutualTls>>,
    ) -> Result<Option<Self>, Error> {
        let Some(mode) = run.given.cert else {
            return Ok(None);
        };
        // `--file` names its directories after variables, which have no hyphen.
        let directory = Directory::open(&files.secrets_dir()?.join("tls-certificate"), None)?;
        let renewer = Mutex::new(Renewer::new(
            client.clone(),
            directory,
            Holder::Command,
            print_or_defer,
        )?);
        let attempt =
            async || while_waiting("requesting a certificate", renewer.lock().await.update(&run.purpose)).await;
        run.waiting.until_approved(client, attempt).await?;
        let mut certificate = Self {
            renewer: renewer.into_inner(),
            mode,
            current: watch::Sender::new(None),
            proxy,
            recent_keys: VecDeque::new(),
            masked: Arc::new(ArcSwap::from_pointee(MaskedValues::new([]).0)),
        };
        certificate.publish()?;
        Ok(Some(certificate))
    }

    /// Returns a channel that always holds the current certificate.
    pub(super) fn subscribe(&self) -> watch::Receiver<Option<Arc<Snapshot>>> {
        self.current.subscribe()
    }

    /// Passes the certificate to the proxy and the Workload API. The proxy gets the revocation lists even while the nodes
    /// deny the certificate.
    fn publish(&mut self) -> Result<(), Error> {
        fn public_parts(snapshot: &Snapshot) -> [&Vec<Vec<u8>>; 3] {
            [&snapshot.chain, &snapshot.roots, &snapshot.crls]
        }
        let snapshot = self.renewer.snapshot()?.map(Arc::new);
        if self.current.borrow().as_deref().map(public_parts) != snapshot.as_deref().map(public_parts) {
            if let Some(snapshot) = &snapshot {
                self.mask_key(snapshot);
            }
            self.current.send_replace(snapshot.clone());
        }
        let Some(proxy) = &self.proxy else { return Ok(()) };
        let certificate = snapshot.as_deref().map(|snapshot| ClusterCertificate {
            key: snapshot.key.expose(),
            chain: &snapshot.chain,
        });
        let result = proxy.set(&self.renewer.trust(), certificate);
        result.map_err(|error| local(format!("the proxy cannot use the certificate: {error}")))
    }

    fn mask_key(&mut self, snapshot: &Arc<Snapshot>) {
        const KEYS_MAX: usize = 32;
        /// The rest of the file has only the public key, which the certificate has too.
        const PRIVATE_LINES: usize = 2;
        self.recent_keys
            .retain(|other| other.key.expose() != snapshot.key.expose());
        self.recent_keys.push_front(Arc::clone(snapshot));
        self.recent_keys.truncate(KEYS_MAX);
        let files = self.recent_keys.iter().map(|snapshot| snapshot.key_pem.expose());
        let lines = files.flat_map(|file| file.split(|byte| *byte == b'\n').skip(1).take(PRIVATE_LINES));
        self.masked.store(Arc::new(MaskedValues::new(lines).0));
    }

    /// Returns the directory with the certificate's files.
    pub(super) fn directory(&self) -> &Path {
        self.renewer.directory().path()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory().join(name)
    }

    /// Returns the file with the only CAs that PostgreSQL's certificate may come from, if the mode demands that.
    pub(super) fn postgres_roots(&self) -> Option<PathBuf> {
        (self.mode == CertificateMode::Mutual).then(|| self.path(ROOTS_FILE))
    }

    fn variables(&self) -> Vec<(&'static str, OsString)> {
        let mut variables = vec![
            ("SYMBOLON_CERT_DIR", self.directory().into()),
            ("PGSSLCERT", self.path(CERTIFICATE_FILE).into()),
            ("PGSSLKEY", self.path(KEY_FILE).into()),
        ];
        if let Some(roots) = self.postgres_roots() {
            variables.extend([
                ("PGSSLROOTCERT", roots.into()),
                ("PGSSLCRL", self.path(CRLS_FILE).into()),
                ("PGSSLMODE", "verify-full".into()),
            ]);
        }
        variables
    }

    /// Rejects the `names` of variables that other options set, if the certificate needs one of them.
    pub(super) fn check_conflicts<'a>(&self, mut names: impl Iterator<Item = &'a str>) -> Result<(), Error> {
        let variables = self.variables();
        match names.find(|name| variables.iter().any(|(own_name, _)| own_name == name)) {
            Some(name) => Err(usage(format!("both --cert and another option set {name}")).next("remove one of them")),
            None => Ok(()),
        }
    }

    /// Returns the function that sets the certificate's variables in the command's environment.
    pub(super) fn environment(&self) -> impl Fn(&mut Command) + use<> {
        let variables = self.variables();
        move |command| {
            variables
                .iter()
                .for_each(|(name, value)| set_variable(command, "--cert", name, value))
        }
    }
}

/// Sets a variable for `option`, and tells the user if the command would have had another value.
pub(super) fn set_variable(command: &mut Command, option: &str, name: &str, value: &OsString) {
    let earlier_value = match command.get_envs().find(|(changed_name, _)| *changed_name == name) {
        Some((_, changed_value)) => changed_value.map(OsString::from),
        None => std::env::var_os(name),
    };
    if earlier_value.is_some_and(|earlier_value| earlier_value != *value) {
        say(&format!("note: {option} replaces the value of {name}"));
    }
    command.env(name, value);
}

/// Renews the certificate for as long as the command runs, and reports each new one on `restarts`.
pub(super) async fn keep_renewed(
    certificate: Option<Certificate>,
    permissions: Option<&Rights>,
    purpose: &str,
    restarts: Option<UnboundedSender<String>>,
) -> Infallible {
    let Some((mut certificate, permissions)) = certificate.zip(permissions.cloned()) else {
        pending::<Infallible>().await
    };
    let purpose = marked(purpose, RENEWAL_MARK);
    let mut renewal = certificate.renewer.start_renewal(permissions, Ok(Update::Certificate));
    loop {
        certificate.renewer.wait(&mut renewal).await;
        let update = certificate.renewer.update_and_report(&mut renewal, &purpose).await;
        if let Err(error) = certificate.publish() {
            print_or_defer(&format!("symbolon: {}", error.message));
        }
        if let (Some(Update::Certificate), Some(restarts)) = (update, &restarts) {
            // Nobody listens once the command restarts for another reason.
            let _ = restarts.send(CERTIFICATE.to_owned());
        }
    }
}
