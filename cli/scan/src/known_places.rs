//! Where tools keep logins in a home folder.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::verbs::mcp::client::IN_HOMES;

/// Files, and folders whose own files count.
const PLACES: &str = "\
    .aws .aws/sso/cache .aws/cli/cache .azure .config/gcloud .boto .s3cfg .oci .config/doctl .config/hcloud .config/rclone .fly \
    .databrickscfg .terraformrc .terraform.d .pulumi .vault-token .docker .dockercfg .config/containers .kube .config/helm .ssh \
    .git-credentials .gitconfig .config/git .config/gh .config/hub .config/glab-cli .netrc .npmrc .yarnrc.yml .pypirc .config/pip \
    .cargo/credentials .cargo/credentials.toml .gem/credentials .m2/settings.xml .gradle/gradle.properties .config/composer/auth.json \
    .pgpass .pg_service.conf .my.cnf .dbt .config/stripe .kaggle .cache/huggingface/token \
    .claude .codex .gemini .config/github-copilot .continue .aider.conf.yml .local/share/opencode/auth.json \
    .env .profile .bashrc .bash_profile .zshrc .zshenv .zprofile .config/fish/config.fish \
    .bash_history .zsh_history .local/share/fish/fish_history .psql_history .mysql_history .python_history .node_repl_history";

/// Those that exist.
pub(super) fn within(home: &Path) -> BTreeSet<PathBuf> {
    let all = PLACES.split(' ').chain(IN_HOMES).map(|name| home.join(name));
    all.filter(|path| path.symlink_metadata().is_ok()).collect()
}
