//! The platforms that exchange a token for their own credentials: how each is set up, and how its clients find a token.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use serde_json::json;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::settings::home;
use symbolon_wire::v1;

use crate::aws_config::AwsConfig;

/// The maximum length of `AWS_ROLE_SESSION_NAME`.
const AWS_SESSION_NAME_MAX: usize = 64;

/// A platform, and what a token is exchanged for there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Platform<'a> {
    /// An IAM role of Amazon Web Services.
    Aws {
        /// The role's ARN.
        role: &'a str,
        /// The partition in that ARN, usually `aws`.
        partition: &'a str,
        /// The 12-digit id of the AWS account that owns the role.
        account: &'a str,
    },
    /// A workload identity provider of Google Cloud.
    Google {
        /// The project's number.
        project: &'a str,
        /// The id of the workload identity pool.
        pool: &'a str,
        /// The id of the provider in that pool.
        provider: &'a str,
    },
    /// An application of Microsoft Entra ID.
    Azure {
        /// The id of the tenant.
        tenant: &'a str,
        /// The application's client id.
        client: &'a str,
    },
    /// A service account of Anthropic.
    Anthropic {
        /// The id of the organization.
        organization: &'a str,
        /// The id of the federation rule.
        rule: &'a str,
        /// The id of the service account.
        account: &'a str,
        /// The id of the workspace, which a rule for several workspaces requires.
        workspace: Option<&'a str>,
    },
    /// A service account of OpenAI.
    OpenAi {
        /// The id of the workload identity provider.
        provider: &'a str,
        /// The id of the service account.
        account: &'a str,
    },
}

/// The environment with which a platform's clients use a token file.
#[derive(Debug, Default)]
pub struct ClientSettings {
    /// The variables to set.
    pub variables: Vec<(&'static str, OsString)>,
    /// The path and the content of a further file that the variables refer to.
    pub settings_file: Option<(PathBuf, String)>,
    /// The variables to remove, because clients would prefer them to the token.
    pub overriding_variables: &'static [&'static str],
}

impl<'a> Platform<'a> {
    /// Returns the platform of `audience`, or `None` if it has none. Fails if its settings are invalid.
    pub fn of(audience: &'a v1::Audience) -> Result<Option<Self>, Error> {
        let target = audience.target.as_str();
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "+=,.@_-/:".contains(letter);
        let is_number = |text: &str| text.bytes().all(|digit| digit.is_ascii_digit());
        let separator = if audience.platform == "aws" { ':' } else { '/' };
        let fields: Vec<&str> = target.split(separator).filter(|field| !field.is_empty()).collect();
        let (platform, expected) = match audience.platform.as_str() {
            "" => return Ok(None),
            "aws" => (
                match fields[..] {
                    ["arn", partition, "iam", account, name]
                        if account.len() == 12 && is_number(account) && name.starts_with("role/") =>
                    {
                        Some(Self::Aws {
                            role: target,
                            partition,
                            account,
                        })
                    }
                    _ => None,
                },
                "arn:aws:iam::123456789012:role/NAME",
            ),
            "google" => (
                match fields[..] {
                    [
                        "projects",
                        project,
                        "locations",
                        "global",
                        "workloadIdentityPools",
                        pool,
                        "providers",
                        provider,
                    ] if is_number(project) => Some(Self::Google {
                        project,
                        pool,
                        provider,
                    }),
                    _ => None,
                },
                "projects/NUMBER/locations/global/workloadIdentityPools/POOL/providers/PROVIDER",
            ),
            "azure" => (
                match fields[..] {
                    [tenant, client] => Some(Self::Azure { tenant, client }),
                    _ => None,
                },
                "TENANT_ID/CLIENT_ID",
            ),
            "anthropic" => (
                match fields[..] {
                    [organization, rule, account] | [organization, rule, account, _] => Some(Self::Anthropic {
                        organization,
                        rule,
                        account,
                        workspace: fields.get(3).copied(),
                    }),
                    _ => None,
                },
                "ORGANIZATION_ID/RULE_ID/SERVICE_ACCOUNT_ID[/WORKSPACE_ID]",
            ),
            "openai" => (
                match fields[..] {
                    [provider, account] => Some(Self::OpenAi { provider, account }),
                    _ => None,
                },
                "IDENTITY_PROVIDER_ID/SERVICE_ACCOUNT_ID",
            ),
            unknown => {
                let message = format!("this build does not know the platform '{unknown}'");
                return Err(usage(message).next("update symbolon"));
            }
        };
        // The target is printed in shell commands, so it must not need quoting.
        match platform.filter(|_| target.chars().all(is_plain)) {
            Some(platform) => Ok(Some(platform)),
            None => Err(usage(format!("--{} expects {expected}", audience.platform))),
        }
    }

    /// Returns whether the platform fetches the keys from the issuer URL. On the others, an operator can upload them.
    pub fn fetches_keys(self) -> bool {
        matches!(self, Self::Aws { .. } | Self::Azure { .. })
    }

    /// Returns the environment with which the platform's clients use the token of `subject` in `token_file`.
    /// `is_hidden` says whether a file appears empty to those clients.
    pub fn client_settings(
        self,
        subject: &str,
        token_file: &Path,
        is_hidden: impl Fn(&Path) -> bool,
    ) -> Result<ClientSettings, Error> {
        let token_path = OsString::from(token_file);
        Ok(match self {
            Self::Aws { role, .. } => {
                let has_credentials_file = home().is_some_and(|home| home.join(".aws/credentials").exists());
                let (config_path, filtered_config) = match AwsConfig::read(is_hidden)? {
                    // With AWS_SDK_LOAD_CONFIG, a missing file is an error.
                    AwsConfig::Unchanged(path) if has_credentials_file && !path.exists() => {
                        (token_file.with_added_extension("config"), Some(String::new()))
                    }
                    AwsConfig::Unchanged(path) => (path, None),
                    AwsConfig::Filtered(text) => (token_file.with_added_extension("config"), Some(text)),
                };
                let mut variables = vec![
                    ("AWS_WEB_IDENTITY_TOKEN_FILE", token_path),
                    ("AWS_ROLE_ARN", role.into()),
                    ("AWS_ROLE_SESSION_NAME", aws_session_name(subject).into()),
                    // Some SDKs prefer the keys in ~/.aws/credentials to a token.
                    ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null".into()),
                    // This is always set, so that no other option can point to a file that was not checked.
                    ("AWS_CONFIG_FILE", config_path.clone().into()),
                ];
                // Without this, version 2 of the JavaScript SDK ignores both files, and reads ~/.aws/credentials.
                variables.extend(has_credentials_file.then(|| ("AWS_SDK_LOAD_CONFIG", "1".into())));
                ClientSettings {
                    variables,
                    settings_file: filtered_config.map(|text| (config_path, text)),
                    overriding_variables: &[
                        "AMAZON_ACCESS_KEY_ID",
                        "AMAZON_SECRET_ACCESS_KEY",
                        "AMAZON_SESSION_TOKEN",
                        "AWS_ACCESS_KEY",
                        "AWS_ACCESS_KEY_ID",
                        "AWS_SECRET_KEY",
                        "AWS_SECRET_ACCESS_KEY",
                        "AWS_SECURITY_TOKEN",
                        "AWS_SESSION_TOKEN",
                        "AWS_BEARER_TOKEN_BEDROCK",
                        "AWS_PROFILE",
                        "AWS_DEFAULT_PROFILE",
                    ],
                }
            }
            Self::Google {
                project,
                pool,
                provider,
            } => {
                let credentials = json!({
                    "type": "external_account",
                    "audience": format!("//iam.googleapis.com/{}/providers/{provider}", google_pool(project, pool)),
                    "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
                    "token_url": "https://sts.googleapis.com/v1/token",
                    "credential_source": { "file": token_file.to_string_lossy() },
                });
                let path = token_file.with_added_extension("json");
                ClientSettings {
                    variables: vec![
                        ("GOOGLE_APPLICATION_CREDENTIALS", path.clone().into()),
                        ("CLOUDSDK_AUTH_CREDENTIAL_FILE_OVERRIDE", path.clone().into()),
                    ],
                    settings_file: Some((path, credentials.to_string())),
                    overriding_variables: &[
                        "CLOUDSDK_AUTH_ACCESS_TOKEN",
                        "CLOUDSDK_AUTH_ACCESS_TOKEN_FILE",
                        "GCLOUD_KEYFILE_JSON",
                        "GOOGLE_BACKEND_CREDENTIALS",
                        "GOOGLE_CLOUD_KEYFILE_JSON",
                        "GOOGLE_CREDENTIALS",
                        "GOOGLE_OAUTH_ACCESS_TOKEN",
                    ],
                }
            }
            Self::Azure { tenant, client } => {
                let authority_host = std::env::var_os("AZURE_AUTHORITY_HOST");
                let authority_host = authority_host.unwrap_or_else(|| "https://login.microsoftonline.com/".into());
                ClientSettings {
                    variables: vec![
                        ("AZURE_FEDERATED_TOKEN_FILE", token_path),
                        ("AZURE_TENANT_ID", tenant.into()),
                        ("AZURE_CLIENT_ID", client.into()),
                        ("AZURE_AUTHORITY_HOST", authority_host),
                    ],
                    settings_file: None,
                    overriding_variables: &[
                        "AZURE_CLIENT_SECRET",
                        "AZURE_CLIENT_CERTIFICATE_PATH",
                        "AZURE_PASSWORD",
                        "AZURE_TOKEN_CREDENTIALS",
                    ],
                }
            }
            Self::Anthropic {
                organization,
                rule,
                account,
                workspace,
            } => ClientSettings {
                variables: [
                    ("ANTHROPIC_IDENTITY_TOKEN_FILE", token_path),
                    ("ANTHROPIC_ORGANIZATION_ID", organization.into()),
                    ("ANTHROPIC_FEDERATION_RULE_ID", rule.into()),
                    ("ANTHROPIC_SERVICE_ACCOUNT_ID", account.into()),
                ]
                .into_iter()
                .chain(workspace.map(|id| ("ANTHROPIC_WORKSPACE_ID", id.into())))
                .collect(),
                settings_file: None,
                overriding_variables: &["ANTHROPIC_API_KEY", "ANTHROPIC_AUTH_TOKEN", "ANTHROPIC_PROFILE"],
            },
            Self::OpenAi { .. } => {
                let next = "--proxy openai=token:AUDIENCE, or --token VARIABLE=AUDIENCE for your own code";
                return Err(usage("OpenAI's libraries read no variable for a token file").next(next));
            }
        })
    }

    /// Returns the steps that make the platform trust the tokens that `issuer` signs for `audience`.
    pub fn setup_steps(self, issuer: &str, audience: &v1::Audience) -> String {
        let (name, aud) = (&audience.name, &audience.aud);
        match self {
            Self::Aws {
                role,
                partition,
                account,
            } => {
                let provider = issuer.split_once("://").map_or(issuer, |(_, rest)| rest);
                let provider_arn = format!("arn:{partition}:iam::{account}:oidc-provider/{provider}");
                let trust_policy = json!({
                    "Version": "2012-10-17",
                    "Statement": [{
                        "Effect": "Allow",
                        "Principal": { "Federated": provider_arn },
                        "Action": "sts:AssumeRoleWithWebIdentity",
                        "Condition": {
                            "StringEquals": { format!("{provider}:aud"): aud, format!("{provider}:sub"): "SUBJECT" },
                        },
                    }],
                });
                let (prefix, role_name) = role.rsplit_once('/').unwrap_or_default();
                let path = prefix.split_once('/').map(|(_, path)| format!(" --path /{path}/"));
                let path = path.unwrap_or_default();
                format!(
                    "  aws iam create-open-id-connect-provider --url {issuer}   # once for each AWS account\n  \
                     aws iam add-client-id-to-open-id-connect-provider --open-id-connect-provider-arn {provider_arn} \
                     --client-id {aud}\n  \
                     aws iam create-role --role-name {role_name}{path} --max-session-duration 3600 \
                     --assume-role-policy-document '{trust_policy}'\n  \
                     (if the role exists, add that statement to its trust policy)"
                )
            }
            Self::Google {
                project,
                pool,
                provider,
            } => format!(
                "  gcloud iam workload-identity-pools create {pool} --project {project} --location global\n  \
                 gcloud iam workload-identity-pools providers create-oidc {provider} --project {project} --location global \
                 --workload-identity-pool {pool} --issuer-uri {issuer} --allowed-audiences {aud} \
                 --attribute-mapping google.subject=assertion.sub --jwk-json-path jwks.json\n  \
                 then grant roles to principal://iam.googleapis.com/{}/subject/SUBJECT",
                google_pool(project, pool)
            ),
            Self::Azure { client, .. } => {
                let credential = json!({
                    "name": format!("symbolon-{name}-AGENT"),
                    "issuer": issuer,
                    "subject": "SUBJECT",
                    "audiences": [aud],
                });
                format!(
                    "  az ad app federated-credential create --id {client} --parameters '{credential}'\n  \
                     (once for each agent, with its name for AGENT, because each credential needs its own name)"
                )
            }
            Self::Anthropic { rule, account, .. } => format!(
                "  in Anthropic's console, register the issuer {issuer} with the keys in jwks.json\n  \
                 let the rule {rule} match the audience {aud} and the subject SUBJECT, for the service account {account}"
            ),
            Self::OpenAi { provider, account } => format!(
                "  in OpenAI's console, give the provider {provider} the issuer {issuer}, the audience {aud}, and the keys \
                 in jwks.json\n  \
                 map the subject SUBJECT to the service account {account}"
            ),
        }
    }
}

fn google_pool(project: &str, pool: &str) -> String {
    format!("projects/{project}/locations/global/workloadIdentityPools/{pool}")
}

/// Returns the name under which CloudTrail shows `subject`. AWS allows 2 to 64 characters from a small set.
pub(crate) fn aws_session_name(subject: &str) -> String {
    let name = subject.rsplit('/').next().unwrap_or(subject);
    let letters = name.chars().map(
        |letter| match letter.is_ascii_alphanumeric() || "+=,.@_".contains(letter) {
            true => letter,
            false => '-',
        },
    );
    format!("{:-<2}", letters.take(AWS_SESSION_NAME_MAX).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn audience(platform: &str, target: &str) -> v1::Audience {
        v1::Audience {
            platform: platform.to_owned(),
            target: target.to_owned(),
            ..v1::Audience::default()
        }
    }

    #[test]
    fn a_target_of_the_wrong_form_is_rejected_with_the_expected_form() {
        for (platform, target) in [
            ("aws", "reports"),
            ("aws", "arn:aws:iam::123456789012:user/reports"),
            ("aws", "arn:aws:iam::1234:role/reports"),
            ("aws", "arn:aws:iam::123456789012:role/x;reboot"),
            (
                "google",
                "projects/shop/locations/global/workloadIdentityPools/a/providers/b",
            ),
            ("azure", "tenant"),
            ("anthropic", "organization/rule"),
        ] {
            let error = Platform::of(&audience(platform, target)).unwrap_err();
            assert!(error.message.starts_with(&format!("--{platform} expects ")), "{target}");
        }
    }

    #[test]
    fn the_trust_policy_of_an_aws_role_checks_audience_and_subject() {
        let role = v1::Audience {
            aud: "https://id.example/x/reports".to_owned(),
            ..audience("aws", "arn:aws-cn:iam::123456789012:role/team/reports")
        };
        let steps = Platform::of(&role)
            .unwrap()
            .unwrap()
            .setup_steps("https://id.example/x", &role);
        assert!(steps.contains("--role-name reports --path /team/ "), "{steps}");
        let policy: serde_json::Value = serde_json::from_str(steps.split('\'').nth(1).unwrap()).unwrap();
        let statement = &policy["Statement"][0];
        let conditions = json!({ "id.example/x:aud": role.aud, "id.example/x:sub": "SUBJECT" });
        assert_eq!(statement["Condition"]["StringEquals"], conditions);
        assert_eq!(
            statement["Principal"]["Federated"],
            "arn:aws-cn:iam::123456789012:oidc-provider/id.example/x"
        );
    }

    #[test]
    fn clients_get_their_workspace_and_no_other_credentials() {
        let settings = |platform, target| {
            let audience = audience(platform, target);
            let platform = Platform::of(&audience).unwrap().unwrap();
            platform.client_settings("bot", Path::new("token"), |_| false).unwrap()
        };
        let workspace = ("ANTHROPIC_WORKSPACE_ID", "w".into());
        assert!(settings("anthropic", "o/r/a/w").variables.contains(&workspace));
        assert!(!settings("anthropic", "o/r/a").variables.contains(&workspace));
        let google = settings(
            "google",
            "projects/1/locations/global/workloadIdentityPools/a/providers/b",
        );
        assert!(google.overriding_variables.contains(&"GOOGLE_OAUTH_ACCESS_TOKEN"));
        assert!(
            settings("azure", "t/c")
                .overriding_variables
                .contains(&"AZURE_TOKEN_CREDENTIALS")
        );
    }

    #[test]
    fn every_subject_gives_a_session_name_that_aws_accepts() {
        assert_eq!(aws_session_name("spiffe://acme/agent/report-bot"), "report-bot");
        assert_eq!(aws_session_name("spiffe://acme/x"), "x-");
        assert_eq!(
            aws_session_name(&format!("spiffe://acme/{}", "ü".repeat(70))),
            "-".repeat(64)
        );
    }
}
