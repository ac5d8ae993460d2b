//! The key formats of vendors, in addition to those in `apis.toml`, which also shape the proxy's placeholders.

use BodyFormat::{AtLeast, Exactly, Groups, Hex};

/// The format of the part of an API key that follows its vendor's prefix. A short prefix also occurs at the start of
/// names in source code, so the rest of such a key must match an exact format.
#[derive(Debug, Clone, Copy)]
pub(super) enum BodyFormat {
    /// The API key has at least this many characters after its vendor's prefix.
    AtLeast(usize),
    /// The API key has exactly this many characters after its vendor's prefix.
    Exactly(usize),
    /// The API key has exactly this many hexadecimal digits after its vendor's prefix.
    Hex(usize),
    /// After its prefix, the API key has groups of letters and digits with these lengths, separated by `_`.
    Groups(&'static [usize]),
}

impl BodyFormat {
    /// Returns the minimum number of characters that an API key of this format has after its prefix.
    pub(super) fn len(self) -> usize {
        match self {
            AtLeast(length) | Exactly(length) | Hex(length) => length,
            Groups(lengths) => lengths.iter().sum::<usize>() + lengths.len() - 1,
        }
    }

    pub(super) fn matches(self, text: &str) -> bool {
        match self {
            AtLeast(length) => text.len() >= length,
            Exactly(length) => text.len() == length,
            Hex(length) => text.len() == length && text.bytes().all(|byte| byte.is_ascii_hexdigit()),
            Groups(lengths) => !text.contains('-') && text.split('_').map(str::len).eq(lengths.iter().copied()),
        }
    }
}

/// The known formats of API keys. Each has the vendor's name, the key's prefix, and the format of the rest of the key.
pub(super) const VENDORS: &[(&str, &str, BodyFormat)] = &[
    ("1password", "ops_eyJ", AtLeast(200)),
    ("age", "AGE-SECRET-KEY-", AtLeast(59)),
    ("anthropic", "sk-ant-", AtLeast(80)),
    ("anyscale", "esecret_", AtLeast(26)),
    ("apify", "apify_api_", AtLeast(36)),
    ("atlassian", "ATATT3", AtLeast(150)),
    ("aws", "ASIA", AtLeast(16)),
    ("aws-bedrock", "ABSKQmVkcm9ja0FQSUtleS", AtLeast(40)),
    ("aws-bedrock", "bedrock-api-key-YmVkcm9jay", AtLeast(40)),
    ("azure-storage", "AccountKey=", AtLeast(86)),
    ("brevo", "xkeysib-", AtLeast(64)),
    ("browserbase", "bb_live_", AtLeast(24)),
    ("cartesia", "sk_car_", AtLeast(20)),
    ("cerebras", "csk-", Groups(&[48])),
    ("cloudflare", "cfat_", AtLeast(40)),
    ("cloudflare", "cfk_", AtLeast(40)),
    ("cloudflare", "cfut_", AtLeast(40)),
    ("cursor", "crsr_", AtLeast(40)),
    ("databricks", "dapi", AtLeast(32)),
    ("datadog", "ddpat_", AtLeast(32)),
    ("datadog-app", "ddapp_", AtLeast(32)),
    ("digitalocean", "doo_v1_", AtLeast(64)),
    ("digitalocean", "dop_v1_", AtLeast(64)),
    ("digitalocean", "dor_v1_", AtLeast(64)),
    ("discord", "discord.com/api/webhooks/", AtLeast(80)),
    ("docker", "dckr_pat_", AtLeast(27)),
    ("doppler", "dp.ct.", AtLeast(40)),
    ("doppler", "dp.pt.", AtLeast(40)),
    ("doppler", "dp.sa.", AtLeast(40)),
    ("doppler", "dp.st.", AtLeast(40)),
    ("e2b", "e2b_", Hex(40)),
    ("elevenlabs", "sk_", Hex(48)),
    ("figma", "figd_", AtLeast(40)),
    ("firecrawl", "fc-", Hex(32)),
    ("fireworks", "fw_", Groups(&[22])),
    ("fireworks", "fw_", Groups(&[24])),
    ("fly", "fo1_", AtLeast(43)),
    ("github", "ghr_", AtLeast(36)),
    ("gitlab", "gldt-", AtLeast(20)),
    ("gitlab", "gloas-", AtLeast(64)),
    ("gitlab", "glptt-", AtLeast(40)),
    ("gitlab", "glrt-", AtLeast(20)),
    ("google", "AQ.Ab8", AtLeast(40)),
    ("google-oauth", "GOCSPX-", AtLeast(28)),
    ("google-oauth", "ya29.", AtLeast(100)),
    ("grafana", "glc_", AtLeast(60)),
    ("grafana", "glsa_", AtLeast(41)),
    ("heroku", "HRKU-", AtLeast(58)),
    ("huggingface", "api_org_", AtLeast(34)),
    ("inngest", "signkey-prod-", AtLeast(64)),
    ("jina", "jina_", AtLeast(60)),
    ("langfuse", "sk-lf-", AtLeast(36)),
    ("langsmith", "lsv2_", AtLeast(40)),
    ("linear", "lin_oauth_", AtLeast(40)),
    ("llamacloud", "llx-", Groups(&[48])),
    ("luma", "luma-", AtLeast(72)),
    ("mailgun", "key-", Hex(32)),
    ("mem0", "m0-", Groups(&[40])),
    ("neon", "napi_", Groups(&[64])),
    ("netlify", "nfp_", AtLeast(36)),
    ("newrelic", "NRAK-", AtLeast(27)),
    ("nvidia", "nvapi-", AtLeast(60)),
    ("openai", "sk-admin-", AtLeast(48)),
    ("perplexity", "pplx-", AtLeast(48)),
    ("pinecone", "pcsk_", AtLeast(60)),
    ("planetscale", "pscale_", AtLeast(40)),
    ("posthog", "phx_", AtLeast(40)),
    ("postman", "PMAK-", AtLeast(59)),
    ("pulumi", "pul-", AtLeast(40)),
    ("render", "rnd_", Groups(&[28])),
    ("resend", "re_", Groups(&[8, 24])),
    ("rubygems", "rubygems_", AtLeast(48)),
    ("runpod", "rpa_", AtLeast(40)),
    ("runway", "key_", Hex(128)),
    ("sentry", "sntrys_", AtLeast(100)),
    ("shopify", "shpat_", AtLeast(32)),
    ("shopify", "shpca_", AtLeast(32)),
    ("shopify", "shppa_", AtLeast(32)),
    ("shopify", "shpss_", AtLeast(32)),
    ("slack", "hooks.slack.com/services/", AtLeast(40)),
    ("slack", "xoxa-", AtLeast(24)),
    ("slack", "xoxe-", AtLeast(24)),
    ("sourcegraph", "sgp_", AtLeast(40)),
    ("square", "sq0atp-", AtLeast(22)),
    ("square", "sq0csp-", AtLeast(43)),
    ("stripe", "whsec_", AtLeast(32)),
    ("supabase", "sb_secret_", AtLeast(30)),
    ("supabase", "sbp_", Hex(40)),
    ("tailscale", "tskey-", AtLeast(40)),
    ("together", "tgp_v1_", AtLeast(40)),
    ("trigger", "tr_prod_", AtLeast(20)),
    ("vault", "hvs.", AtLeast(24)),
    ("vercel", "vca_", AtLeast(50)),
    ("vercel", "vci_", AtLeast(50)),
    ("vercel", "vck_", AtLeast(50)),
    ("vercel", "vcp_", AtLeast(50)),
    ("vercel", "vcr_", AtLeast(50)),
    ("vercel", "vercel_blob_rw_", AtLeast(40)),
    ("voyage", "pa-", Exactly(43)),
    ("wandb", "wandb_v1_", AtLeast(70)),
];
