//! `run --cert`: keeps a certificate and its key in private files while the command runs, and points the command to
//! them.

use std::convert::Infallible;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use clap::ValueEnum;
use futures::future::pending;
use symbolon_cert::directory::{CERTIFICATE_FILE, CRLS_FILE, Directory, KEY_FILE, ROOTS_FILE};
use symbolon_cert::{Holder, Renewer, Update};
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::voucher::marked;
use symbolon_client::{Client, Rights};
use symbolon_wire::rights::RENEWAL_MARK;
use tokio::sync::Mutex;
use tokio::sync::mpsc::UnboundedSender;

use crate::Run;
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
}

impl Certificate {
    /// Gets the first certificate and writes its files, if the run has `--cert`.
    pub(super) async fn acquire(client: &Client, run: &Run, files: &mut TempFiles) -> Result<Option<Self>, Error> {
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
        let renewer = renewer.into_inner();
        Ok(Some(Self { renewer, mode }))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.renewer.directory().path().join(name)
    }

    /// Returns the file with the only CAs that PostgreSQL's certificate may come from, if the mode demands that.
    pub(super) fn postgres_roots(&self) -> Option<PathBuf> {
        (self.mode == CertificateMode::Mutual).then(|| self.path(ROOTS_FILE))
    }

    fn variables(&self) -> Vec<(&'static str, OsString)> {
        let mut variables = vec![
            ("SYMBOLON_CERT_DIR", self.renewer.directory().path().into()),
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
                .for_each(|(name, value)| set_variable(command, name, value))
        }
    }
}

/// Sets a variable, and tells the user if the command would have had another value.
fn set_variable(command: &mut Command, name: &str, value: &OsString) {
    let earlier_value = match command.get_envs().find(|(changed_name, _)| *changed_name == name) {
        Some((_, changed_value)) => changed_value.map(OsString::from),
        None => std::env::var_os(name),
    };
    if earlier_value.is_some_and(|earlier_value| earlier_value != *value) {
        say(&format!("note: --cert replaces the value of {name}"));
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
    let Some((Certificate { mut renewer, .. }, mut permissions)) = certificate.zip(permissions.cloned()) else {
        return pending().await;
    };
    let purpose = marked(purpose, RENEWAL_MARK);
    loop {
        renewer.wait(&mut permissions, None).await;
        if let (Some(Update::Certificate), Some(restarts)) = (renewer.update_and_report(&purpose).await, &restarts) {
            // Nobody listens once the command restarts for another reason.
            let _ = restarts.send(CERTIFICATE.to_owned());
        }
    }
}
