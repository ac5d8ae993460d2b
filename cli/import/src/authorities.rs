//! Names the differences in operators, refusals, token settings and CAs, which are not migrated.

use std::collections::BTreeSet;

use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{printable, say};
use symbolon_cli_common::times::format_timestamp;
use symbolon_client::{Client, v1};

async fn token_warnings(old: &Client, new: &Client) -> Result<Vec<String>, Error> {
    let settings_of = async |client: &Client| {
        let reply = match client.authorities().await {
            // Nodes of an earlier build issue no tokens.
            Err(error) if error.is_unknown_request() => v1::AuthoritiesReply::default(),
            result => result?,
        };
        let (authority, stored) = (
            reply.tokens.unwrap_or_default(),
            reply.audiences.unwrap_or_default().audiences,
        );
        let audiences: Vec<v1::Audience> = stored.into_iter().filter_map(|stored| stored.audience).collect();
        Ok::<_, Error>(((authority.issuer, authority.trust_domain), audiences))
    };
    let ((theirs, their_audiences), (ours, our_audiences)) = (settings_of(old).await?, settings_of(new).await?);
    let (url, domain) = &theirs;
    let setup = (!url.is_empty() && theirs != ours).then(|| format!(
        "verifiers expect JWTs with the other cluster's issuer and trust domain: symbolon token setup {url} --trust-domain {domain}"
    ));
    Ok(setup
        .into_iter()
        .chain(audience_warnings(&their_audiences, &our_audiences))
        .collect())
}

/// Prints a warning for each difference.
pub(super) async fn warn_of_differences(old: &Client, new: &Client) -> Result<(), Error> {
    let mut warnings = token_warnings(old, new).await?;
    let (theirs, ours) = (old.operators().await?.list, new.operators().await?.list);
    for own in ours.iter().filter(|own| own.id != new.identity().principal()) {
        if theirs
            .iter()
            .all(|other| other.key.fingerprint() != own.key.fingerprint())
        {
            warnings.push(format!(
                "the operator {} has a key that the other cluster lacks; check that it was not revoked there",
                own.name
            ));
        }
    }
    warnings.extend(refusal_warnings(old, new).await?);
    for warning in warnings.into_iter().chain(ca_warning(old, new).await?) {
        say(&printable(&format!("warning: {warning}")));
    }
    Ok(())
}

/// Names the refusals that `new` lacks. Only their approvers can sign them.
async fn refusal_warnings(old: &Client, new: &Client) -> Result<Vec<String>, Error> {
    let refusals_in = async |client: &Client| {
        let holders = match client.holders("").await {
            // Nodes of an earlier build have no approvals.
            Err(error) if error.is_unknown_request() => Vec::new(),
            result => result?,
        };
        let refusals = holders.iter().flat_map(|holder| {
            let describe = |refusal: &v1::Approval| {
                format!(
                    "{} has refused to let {} {}",
                    refusal.approver_name,
                    holder.name,
                    v1::Approved::in_words(&refusal.what)
                )
            };
            holder
                .approvals
                .iter()
                .filter(|approval| approval.refused)
                .map(move |refusal| (describe(refusal), refusal.until_ms))
        });
        Ok::<BTreeSet<(String, u64)>, Error>(refusals.collect())
    };
    let (theirs, ours) = (refusals_in(old).await?, refusals_in(new).await?);
    let is_missing = |(refusal, until_ms): &&(String, u64)| {
        !ours
            .iter()
            .any(|(own, own_until_ms)| own == refusal && own_until_ms >= until_ms)
    };
    let advice = "that is not migrated, so they must repeat it here, for at least as long: symbolon approve --refuse. If they \
                  cannot, suspend the agent from those paths";
    Ok(theirs
        .iter()
        .filter(is_missing)
        .map(|(refusal, until_ms)| format!("{refusal} until {}; {advice}", format_timestamp(*until_ms)))
        .collect())
}

fn audience_warnings(theirs: &[v1::Audience], ours: &[v1::Audience]) -> Vec<String> {
    let has_name = |audiences: &[v1::Audience], name: &str| audiences.iter().any(|audience| audience.name == name);
    let missing = theirs
        .iter()
        .filter(|audience| !ours.contains(audience))
        .map(|audience| {
            let step = match has_name(ours, &audience.name) {
                true => "has other settings here; to take those of the other cluster",
                false => "is not migrated; after symbolon token setup",
            };
            format!(
                "the token audience {} {step}, add it again ({})",
                audience.name,
                audience.describe()
            )
        });
    let own = ours.iter().filter(|audience| !has_name(theirs, &audience.name)).map(|audience| {
        format!(
            "the token audience {0} exists only in this cluster; if the other one has removed it: symbolon token remove {0}",
            audience.name
        )
    });
    missing.chain(own).collect()
}

async fn ca_warning(old: &Client, new: &Client) -> Result<Option<String>, Error> {
    let ca_of = async |client: &Client| match client.ca().await {
        // Nodes of an earlier build issue no certificates.
        Err(error) if error.is_unknown_request() => Ok(None),
        result => result.map(|reply| reply.authority),
    };
    let (theirs, ours) = (
        ca_of(old).await?.unwrap_or_default(),
        ca_of(new).await?.unwrap_or_default(),
    );
    let Some(key) = theirs.signing_key() else {
        return Ok(None);
    };
    say(
        "note: the other cluster's certificates stay valid, so revoke agents there too, until no verifier trusts its CA",
    );
    let (domain, lifetime_s) = (&theirs.trust_domain, theirs.lifetime_s);
    let lacks_chain = !key.chain.is_empty() && ours.signing_key().is_none_or(|own| own.chain.is_empty());
    let chain = if lacks_chain {
        ", and get a new chain: symbolon ca csr"
    } else {
        ""
    };
    Ok(match ours.signing_key() {
        None => Some(format!(
            "the CA is not migrated; run symbolon ca setup {domain} --for {lifetime_s}s{chain}. Add each lease role \
             that trusts it again, with the ca.crt of both clusters until the move ends"
        )),
        Some(_) if ours.trust_domain == *domain && ours.lifetime_s == lifetime_s && !lacks_chain => None,
        Some(_) => Some(format!(
            "this cluster's CA differs; compare it with the other's trust domain {domain} and lifetime {lifetime_s}s{chain}"
        )),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_audience_that_differs_is_named() {
        let audience = |(name, lifetime_s): (&str, u32)| v1::Audience {
            name: name.to_owned(),
            lifetime_s,
            ..v1::Audience::default()
        };
        let theirs = [("same", 60), ("shortened", 60), ("added", 60)].map(audience);
        let warnings = audience_warnings(
            &theirs,
            &[("same", 60), ("shortened", 600), ("removed", 60)].map(audience),
        );
        let names: Vec<&str> = warnings
            .iter()
            .filter_map(|warning| warning.split(' ').nth(3))
            .collect();
        assert_eq!(names, ["shortened", "added", "removed"]);
    }
}
