//! Reads the secrets of another cluster: the latest value of each, with its expiry, metadata and settings.

use symbolon_cli_common::bulk_write::{ImportItem, combine_failures};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{format_count, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::secret_path;
use symbolon_client::{Client, MetadataChange, v1};
use symbolon_wire::Code;
use symbolon_wire::path::Path;
use zeroize::Zeroizing;

/// Reads all secrets below `folder` from the cluster to import from. If `to` is given, it replaces `folder` in the
/// paths of the returned secrets.
pub(super) async fn read(client: &Client, folder: &str, to: Option<&str>) -> Result<Vec<ImportItem>, Error> {
    let folder = folder.trim_matches('/');
    let paths = while_waiting("listing", client.secrets_below(folder)).await?;
    let names: Vec<&str> = paths.iter().map(Path::as_str).collect();
    let results = while_waiting("reading", client.get_many(&names, "import into another cluster")).await;
    let mut items = Vec::new();
    let mut failures = Vec::new();
    let mut skipped = 0;
    for (path, result) in paths.iter().zip(results) {
        let secret = match result {
            Ok(secret) => secret,
            // Its latest version is deleted or expired.
            Err(error) if error.code == Code::NotFound => {
                skipped += 1;
                continue;
            }
            Err(error) => {
                failures.push((path, error));
                continue;
            }
        };
        let metadata = while_waiting("reading", client.metadata(path.as_str())).await?;
        let version = metadata
            .versions
            .iter()
            .find(|version| version.version == secret.version);
        let target = match to.map(|to| to.trim_end_matches('/')) {
            Some(to) => {
                let relative = path.as_str().strip_prefix(folder).unwrap_or(path.as_str());
                secret_path(&format!("{to}/{}", relative.trim_start_matches('/')))?
            }
            None => path.clone(),
        };
        items.push(ImportItem {
            path: target,
            value: Zeroizing::new(secret.value.expose().to_vec()),
            content_type: Some(secret.content_type),
            expires_ms: version.map_or(0, |version| version.expires_ms),
            metadata: Some(metadata_change(&metadata)),
        });
    }
    if let Some(error) = combine_failures(failures, paths.len()) {
        return Err(error);
    }
    if skipped > 0 {
        let secrets = format_count(skipped, "secret", "secrets");
        say(&format!(
            "note: skipped {secrets} whose latest version is deleted or expired"
        ));
    }
    Ok(items)
}

/// Returns the change that copies the custom metadata and the settings in `metadata` to a new secret.
fn metadata_change(metadata: &v1::MetadataReply) -> MetadataChange {
    let settings = metadata.settings.unwrap_or_default();
    let entries = metadata
        .custom
        .iter()
        .map(|entry| (entry.key.clone(), entry.text.clone()));
    MetadataChange {
        set: entries.collect(),
        replace: true,
        max_versions: Some(settings.max_versions),
        cas_required: Some(settings.cas_required),
        ..MetadataChange::default()
    }
}
