//! The files in which other tools store credentials.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The files in which MCP clients list their servers, relative to a project.
pub const MCP_CONFIGS_IN_PROJECT: [&str; 10] = [
    ".mcp.json",
    ".cursor/mcp.json",
    ".vscode/mcp.json",
    ".gemini/settings.json",
    ".codex/config.toml",
    ".github/mcp.json",
    ".roo/mcp.json",
    ".zed/settings.json",
    "opencode.json",
    "opencode.jsonc",
];
/// The files in which MCP clients list their servers, relative to the home directory.
pub const MCP_CONFIGS_IN_HOME: [&str; 19] = [
    ".claude.json",
    ".cursor/mcp.json",
    ".config/Code/User/mcp.json",
    ".config/Code/User/settings.json",
    ".config/Code - Insiders/User/mcp.json",
    ".config/VSCodium/User/mcp.json",
    ".vscode-server/data/User/mcp.json",
    ".config/Claude/claude_desktop_config.json",
    ".gemini/settings.json",
    ANTIGRAVITY,
    ".codeium/windsurf/mcp_config.json",
    ".copilot/mcp-config.json",
    ".codex/config.toml",
    CLINE,
    ROO_CODE,
    ".config/zed/settings.json",
    ".config/opencode/opencode.json",
    ".config/opencode/opencode.jsonc",
    ".config/opencode/config.json",
];
/// The path of Antigravity's MCP configuration, relative to the home directory.
pub const ANTIGRAVITY: &str = ".gemini/config/mcp_config.json";
/// The path of Cline's MCP configuration, relative to the home directory.
pub const CLINE: &str = ".config/Code/User/globalStorage/saoudrizwan.claude-dev/settings/cline_mcp_settings.json";
/// The path of Roo Code's MCP configuration, relative to the home directory.
pub const ROO_CODE: &str = ".config/Code/User/globalStorage/rooveterinaryinc.roo-cline/settings/mcp_settings.json";

/// The credential files and directories of common tools, relative to the home directory. Only a directory's direct
/// children are scanned.
const CREDENTIAL_PATHS: &str = "\
    .aws .aws/sso/cache .aws/cli/cache .azure .config/gcloud .boto .s3cfg .oci .config/doctl .config/hcloud .config/rclone .fly \
    .databrickscfg .terraformrc .terraform.d .pulumi .vault-token .docker .dockercfg .config/containers .kube .config/helm .ssh \
    .git-credentials .gitconfig .config/git .config/gh .config/hub .config/glab-cli .netrc .npmrc .yarnrc.yml .pypirc .config/pip \
    .cargo/credentials .cargo/credentials.toml .gem/credentials .m2/settings.xml .gradle/gradle.properties .config/composer/auth.json \
    .pgpass .pg_service.conf .my.cnf .dbt .config/stripe .kaggle .cache/huggingface/token \
    .claude .codex .gemini .config/github-copilot .continue .aider.conf.yml .local/share/opencode/auth.json \
    .env .profile .bashrc .bash_profile .zshrc .zshenv .zprofile .config/fish/config.fish \
    .bash_history .zsh_history .local/share/fish/fish_history .psql_history .mysql_history .python_history .node_repl_history";

/// Returns the known credential files and directories that exist in this home directory.
pub(super) fn existing_in(home: &Path) -> BTreeSet<PathBuf> {
    let paths = CREDENTIAL_PATHS
        .split(' ')
        .chain(MCP_CONFIGS_IN_HOME)
        .map(|name| home.join(name));
    paths.filter(|path| path.symlink_metadata().is_ok()).collect()
}
