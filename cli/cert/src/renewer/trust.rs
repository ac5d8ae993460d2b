//! Follows the CA's roots and revocation lists.

use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::printable;
use symbolon_client::{Client, Code};
use symbolon_token::faulty_node_warnings;
use symbolon_wire::jwt::format_key_id;
use symbolon_wire::x509::Issuer;

use super::{Renewer, Update};
use crate::files::{Files, TrustBundle, TrustVersion};
use crate::{CaSettings, pem_blocks, to_pem};

/// The age in seconds at which revocation lists are replaced, even if their entries are the same.
const CRL_AGE_S_MAX: u64 = 86_400;

fn cluster_id(client: &Client) -> String {
    hex::encode(client.roster().cluster.bytes())
}

impl Renewer {
    /// Removes the destroyed keys that a restore has brought back, because they may have leaked. Fails if one signs.
    pub(super) fn without_destroyed_keys(&self, mut ca: CaSettings) -> Result<CaSettings, Error> {
        let destroyed = &self.files.trust.version.destroyed_issuers;
        let was_set_up = ca.is_set_up();
        ca.authority
            .keys
            .retain(|key| Issuer::of(key).is_none_or(|issuer| !destroyed.contains(&issuer.name())));
        if was_set_up && !ca.is_set_up() {
            return Err(Error::new(
                Code::Conflict,
                "the CA signs with a key that was destroyed, so its root is not installed",
            )
            .because("the cluster was probably restored from an earlier backup")
            .next("an operator must run: symbolon ca rekey --leaked"));
        }
        Ok(ca)
    }

    /// Forgets the loaded files if they name another cluster.
    pub(super) fn check_cluster(&mut self) {
        let stored_id = self.files.trust.version.cluster.as_ref();
        if stored_id.is_some_and(|id| *id != cluster_id(&self.client)) {
            self.forget_foreign_files();
        }
    }

    /// Continues without a certificate. Nothing is written then, so a mistyped address cannot replace a server's roots.
    fn forget_foreign_files(&mut self) {
        self.files = Files::default();
        (self.print)(&printable(&format!(
            "warning: {} has the files of another cluster; they are replaced once this one issues a certificate",
            self.directory.path().display()
        )));
    }

    fn has_only_unknown_roots(&self, ca: &CaSettings) -> bool {
        let roots = pem_blocks(&self.files.trust.roots_pem).concat();
        let published = ca
            .authority
            .keys
            .iter()
            .filter_map(Issuer::of)
            .map(|issuer| issuer.name());
        let mut names = published.chain(ca.authority.destroyed_issuers.iter().map(|name| name.to_vec()));
        !roots.is_empty() && !names.any(|name| roots.windows(name.len().max(1)).any(|part| part == name))
    }

    pub(super) fn has_current_trust_bundle(&self, ca: &CaSettings) -> bool {
        let version = &self.files.trust.version;
        let needed_ids = ca
            .trusted_keys(self.now_s * 1000)
            .into_iter()
            .map(|key| format_key_id(&key.id));
        needed_ids.eq(version.key_ids.iter().cloned())
            && ca
                .chains_pem(self.now_s * 1000)
                .is_ok_and(|chains| chains == version.chains)
            && version.cluster.is_some()
            && version.crl_revision == ca.crl_revision
            && self.now_s.abs_diff(version.signed_s) < CRL_AGE_S_MAX
    }

    /// Fetches the roots and a revocation list for each, unless they are current. A root is never stored without its
    /// list, because servers would reject all of its certificates.
    pub(super) async fn fetch_trust_bundle(&mut self) -> Result<(), Error> {
        let ca = self.without_destroyed_keys(CaSettings::fetch_existing(&self.client).await?)?;
        // Earlier builds did not store the cluster's id.
        if self.files.trust.version.cluster.is_none() && self.has_only_unknown_roots(&ca) {
            self.forget_foreign_files();
        }
        let destroyed_issuers = ca.authority.destroyed_issuers.iter().map(|name| name.to_vec());
        self.files.trust.version.destroyed_issuers.extend(destroyed_issuers);
        let roots_pem = ca.roots_pem(self.now_s * 1000)?;
        if self.has_current_trust_bundle(&ca) && roots_pem == self.files.trust.roots_pem {
            return Ok(());
        }
        let version = &self.files.trust.version;
        let is_known = |id: &[u8]| version.key_ids.contains(&format_key_id(id));
        // Keeping the newer list would hide all later revocations, and it would expire.
        if ca.crl_revision < version.crl_revision && ca.needed_keys(self.now_s * 1000).any(|key| is_known(&key.id)) {
            (self.print)(
                "warning: the cluster's revocation list is older than the one that it replaces here, so revoked \
                 certificates may work again; if the cluster was restored, an operator must run: symbolon ca rekey --leaked",
            );
        }
        let mut key_ids = Vec::new();
        let mut crls_pem = String::new();
        for key in ca.trusted_keys(self.now_s * 1000) {
            let crl = self.client.issue_crl(&key.id, ca.crl_revision, self.now_s).await?;
            faulty_node_warnings(&crl.faulty_nodes).for_each(|warning| (self.print)(&warning));
            crls_pem += &to_pem("X509 CRL", &crl.der)?;
            key_ids.push(format_key_id(&key.id));
        }
        let version = TrustVersion {
            key_ids,
            chains: ca.chains_pem(self.now_s * 1000)?,
            crl_revision: ca.crl_revision,
            signed_s: self.now_s,
            cluster: Some(cluster_id(&self.client)),
            destroyed_issuers: version.destroyed_issuers.clone(),
        };
        self.files.trust = TrustBundle {
            version,
            roots_pem,
            crls_pem,
        };
        self.unwritten = self.unwritten.max(Update::TrustBundle);
        Ok(())
    }
}
