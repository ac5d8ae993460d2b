//! `allow`: writes a policy for an agent, or for the jobs of an OIDC issuer, into the team's policy directory, and
//! applies it.

mod approvals;
mod certificates;
mod expiry;
mod file_names;
mod policy_text;
mod scope;
mod suspension;
mod tokens;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use symbolon_cert::ca::parse_lifetime_s;
use symbolon_cert::parse_host;
use symbolon_cli_common::failure::{DONE, Error, usage};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, secret_path};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{Expiry, format_timestamp, parse_expiry, timestamp_json};
use symbolon_client::Client;
use symbolon_logins::job::group_name;
use symbolon_monitor::access::compile_active;
use symbolon_policy::{Action, PolicySet};
use symbolon_settings::text::shell_join;
use symbolon_token::audiences::parse_name;
use symbolon_wire::certificates::OWN_PATH;
use symbolon_wire::ids::{PrincipalId, PrincipalKind};
use symbolon_wire::rights::ACT_FOR;
use symbolon_wire::v1;
use symbolon_wire::{Code, LIMITED_PERMITS_LEVEL};

use super::agent::find_principal;
use super::forks;
use super::generated_policies::PolicyChange;
use super::issuer;
use crate::platforms::{GITHUB_REF_CLAIMS, Platform, SubjectClaims, resolve_subject};
use crate::upgrade::active_level;
use crate::verbs::command::{SaveOptions, SignedChange, submit_or_save};
use approvals::ApprovalReview;
use certificates::Lifetimes;
use policy_text::PolicyFile;
use scope::Scope;

/// The header that marks the files which this command generated and may replace.
const GENERATED_HEADER: &str = "// Made by: symbolon allow ";

#[derive(Debug, Clone, Args)]
#[command(
    group(ArgGroup::new("certificates").multiple(true).args(["cert", "hosts"])),
    after_help = "Example:\n  symbolon allow billing-bot --read prod/stripe --expires 90d\n  \
                  symbolon allow billing-bot --read prod/db --if-approved-by leads --expires 365d\n  \
                  symbolon allow report-bot --token reports --expires 90d\n  \
                  symbolon allow db-1 --cert --host db.acme.example --expires 365d\n  \
                  symbolon allow github:acme/shop --branch main --read prod/shop --expires 90d\n  \
                  symbolon allow prod-k8s:shop/web --read prod/shop --expires 2027-06-30\n\n\
                  The policy is saved as a file in --policies; commit it. Run the command again to renew it."
)]
pub(crate) struct Allow {
    /// An agent, or an issuer and job: github:acme/shop, gitlab:acme/shop, prod-k8s:NAMESPACE/ACCOUNT
    #[arg(value_name = "WHO")]
    whom: String,
    /// Secret or folder to grant read access to; a trailing / means the folder (repeatable)
    #[arg(long, required_unless_present_any = ["token", "cert", "hosts", "suspend"], value_name = "PATH")]
    read: Vec<String>,
    /// Audience for which it may get tokens (repeatable)
    #[arg(long, conflicts_with_all = ["read", "secret"], value_parser = parse_name, value_name = "AUDIENCE")]
    token: Vec<String>,
    /// With --token, let the people in this group consent to the agent acting for them
    #[arg(long, requires = "token", value_name = "GROUP")]
    for_people: Option<String>,
    /// Let it get certificates in its own name
    #[arg(long, conflicts_with_all = ["read", "secret", "token"])]
    cert: bool,
    /// DNS name or IPv4 address that its certificates may have; implies --cert (repeatable)
    #[arg(long = "host", conflicts_with_all = ["read", "secret", "token"], value_parser = parse_host, value_name = "NAME")]
    hosts: Vec<String>,
    /// Longest lifetime of its certificates [default: 1h without a host, or else that of the CA]
    #[arg(long = "for", requires = "certificates", value_parser = parse_lifetime_s, value_name = "TIME")]
    lifetime_s: Option<u32>,
    /// Let it suspend the agents in this group for up to an hour, as notify --suspend-as does
    #[arg(long, conflicts_with_all = ["read", "secret", "token", "cert", "hosts", "if_approved_by"], value_name = "GROUP")]
    suspend: Option<String>,
    /// Treat paths without a trailing / as secrets, even if they do not exist yet
    #[arg(long)]
    secret: bool,
    /// Expiry, as a duration such as 90d or a date such as 2027-06-30
    #[arg(long, value_parser = parse_expiry, value_name = "TIME", allow_hyphen_values = true)]
    expires: Expiry,
    /// Require approval by a person in this group, regardless of other policies
    #[arg(long, value_name = "GROUP")]
    if_approved_by: Option<String>,
    /// Allow only jobs on this branch, such as main or 'release/*'
    #[arg(long, conflicts_with = "tag")]
    branch: Option<String>,
    /// Allow only jobs on this tag, such as 'v*'
    #[arg(long)]
    tag: Option<String>,
    /// Allow only jobs in this deployment environment
    #[arg(long)]
    environment: Option<String>,
    /// Allow only jobs whose token has this claim, or a list claim that contains this value (repeatable)
    #[arg(long = "claim", value_name = "CLAIM=VALUE")]
    claims: Vec<String>,
    /// Also allow jobs that outside contributors can trigger, such as pull_request_target
    #[arg(long)]
    also_by_outsiders: bool,
    /// Directory with your team's policy files
    #[arg(long, default_value = "policies", value_name = "DIR")]
    policies: PathBuf,
    /// Print the policy without applying it
    #[arg(long, conflicts_with = "save")]
    dry_run: bool,
    #[command(flatten)]
    saving: SaveOptions,
}

/// The agent or job to which a policy applies.
struct Subject {
    /// The name for messages: an agent's name, or the issuer and the job.
    display_name: String,
    /// The text that stands for this agent or job at the start of the generated policy's file name.
    label: String,
    /// The name and the identifying claims of the agent or job.
    identity: SubjectClaims,
    /// The `principal` clause of the Cedar policy's scope. Together with `conditions`, it selects the agent or job.
    scope: String,
    conditions: Vec<String>,
    /// The principal id of a job. It is `None` for an agent, and if the policy covers jobs with different ids.
    job_id: Option<PrincipalId>,
    holder: Holder,
}

/// Who gets access, as other policies see them.
enum Holder {
    Agent(Box<v1::Principal>),
    Jobs { groups: Vec<String> },
}

/// Runs `symbolon allow`, which grants an agent, a CI job or a pod access through a policy. Returns the exit code.
pub(crate) async fn allow(allow: &Allow, settings: &Settings) -> Result<u8, Error> {
    let expires_ms = allow.expires.ms()?;
    let client = connect(settings).await?;
    let subject = match allow
        .whom
        .split_once(':')
        .filter(|_| !allow.whom.starts_with("spiffe://"))
    {
        Some((platform, job_name)) => job_subject(allow, &client, platform, job_name).await?,
        None => agent_subject(allow, &client).await?,
    };
    let current = while_waiting("fetching the current policies", client.policies()).await?;
    let (allow, copies) = &allow.in_active_order(&subject, &current.sources);
    let name = allow.file_name(&subject);
    let previous = current.sources.iter().find(|source| source.name.ends_with(&name));
    let previous = previous.map_or("", |source| source.text.as_str());
    let (mut scopes, notes) = match &allow.suspend {
        Some(group) => (Vec::new(), suspension::check(&client, &subject, group).await?),
        None if allow.is_for_certificates() => certificates::resolve(allow, &client, &subject).await?,
        None => tokens::resolve(allow, &client, &subject).await?,
    };
    for path in &allow.read {
        scopes.push(Scope::resolve(&client, path, allow.secret, previous).await?);
    }
    for group in allow.if_approved_by.iter().chain(&allow.for_people) {
        secret_path(group)?;
    }
    let needs_level = allow.is_for_certificates() || allow.if_approved_by.is_some() || allow.for_people.is_some();
    let is_outdated = needs_level && active_level(&client).await < LIMITED_PERMITS_LEVEL;
    let lifetimes = Lifetimes::choose(allow, previous);
    let holder_id = match &subject.holder {
        Holder::Agent(agent) if !is_outdated => Some(hex::encode(&agent.id)),
        _ => None,
    };
    let policy_file = PolicyFile {
        name: &name,
        subject: &subject,
        resources: &scopes,
        expires_ms,
        lifetimes,
        holder_id: holder_id.as_deref(),
    };
    let text = policy_file.text(allow)?;
    let mut files = vec![(name.clone(), text.clone())];
    for copy in copies {
        let name = &copy.file_name(&subject);
        files.push((name.clone(), PolicyFile { name, ..policy_file }.text(copy)?));
    }

    scopes.retain(|scope| allow.if_approved_by.is_none() || !allow.is_implied(scope));
    let is_replaced = |source: &v1::PolicySource| files.iter().any(|(name, _)| source.name.ends_with(name));
    let (replaced, sources): (Vec<_>, Vec<_>) = current.sources.iter().cloned().partition(is_replaced);
    let others = compile_active(&v1::PoliciesReply {
        sources,
        ..current.clone()
    })?;
    let mut warnings = approval_warnings(allow, &client, &subject, &others, (&scopes, &lifetimes)).await?;
    scopes.retain(|scope| !allow.is_implied(scope));
    warnings.extend(expiry::warnings(
        &others,
        &subject,
        (allow.action(), &scopes),
        expires_ms,
    )?);
    warnings.extend(Lifetimes::warning(allow, &subject, previous, is_outdated));
    if is_outdated && allow.for_people.is_some() {
        warnings.insert(format!(
            "below feature level {LIMITED_PERMITS_LEVEL}, people can also consent for a later agent with this name"
        ));
    }
    warnings.extend(
        replaced
            .iter()
            .flat_map(|previous| replacement_warnings(allow, &previous.text, &text)),
    );
    let policy_change = PolicyChange::new(&allow.policies, current, files)?;
    say(&policy_change.differences());
    for warning in warnings {
        say(&format!(
            "warning: {}",
            symbolon_cli_common::output::printable(&warning)
        ));
    }
    if allow.dry_run {
        return Ok(DONE);
    }
    policy_change.check_overwritable(GENERATED_HEADER)?;

    let operators = while_waiting("fetching operators", client.operators()).await?;
    let record = Record::new()
        .with("who", subject.identity.name)
        .with("policy", policy_change.paths())
        .with("expires", timestamp_json(expires_ms));
    let next = policy_change.next_step();
    let change = |payload| SignedChange {
        signatures_needed: operators.policy_signatures,
        success_message: format!(
            "{} may {} {} until {}{notes}",
            subject.display_name,
            allow.verb_forms().0,
            allow.describe_access(),
            format_utc_minute(expires_ms)
        ),
        record,
        next_step: next,
        payload,
    };
    policy_change
        .write_and_submit(async |payload| submit_or_save(&client, change(payload), &allow.saving, settings).await)
        .await
}

/// Returns warnings about what a policy file loses if `text` replaces its `previous` text.
fn replacement_warnings(allow: &Allow, previous: &str, text: &str) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    if previous.matches("forbid(").count() > text.matches("forbid(").count() && allow.if_approved_by.is_some() {
        warnings.insert(
            "other policies can now permit certificates without a host; add --cert to keep requiring an approval"
                .to_owned(),
        );
    }
    if allow.if_approved_by.is_none() && previous.contains("context.approvals") {
        warnings.insert(
            "this previously required an approval and no longer does; add --if-approved-by to keep the requirement"
                .to_owned(),
        );
    }
    if allow.for_people.is_none() && previous.contains(ACT_FOR) {
        warnings.insert("people can no longer let it act for them; add --for-people to keep that".to_owned());
    }
    warnings
}

/// Returns warnings about conflicts between the new policy and the approval requirements of the `others`.
async fn approval_warnings(
    allow: &Allow,
    client: &Client,
    subject: &Subject,
    others: &PolicySet,
    (scopes, lifetimes): (&[Scope], &Lifetimes),
) -> Result<BTreeSet<String>, Error> {
    // Jobs are not registered principals, and get no approvals.
    let Holder::Agent(holder) = &subject.holder else {
        return Ok(BTreeSet::new());
    };
    let review = ApprovalReview {
        policies: others,
        holder,
        action: allow.action(),
        scopes,
    };
    let mut warnings = match &allow.if_approved_by {
        Some(group) => {
            let principals = while_waiting("fetching principals", client.principals()).await?;
            return review.warnings_with_approval(group, &principals.principals);
        }
        None => review.warnings_without_approval()?,
    };
    if allow.is_for_certificates() {
        warnings.extend(review.warnings_about_lifetime(allow, lifetimes)?);
    }
    Ok(warnings)
}

/// Looks up the registered principal to which `symbolon allow` grants access, and returns it as the subject of the new
/// policy. The policy also names the principal's id, because a name can be reassigned.
async fn agent_subject(allow: &Allow, client: &Client) -> Result<Subject, Error> {
    let has_job_options = [&allow.branch, &allow.tag, &allow.environment]
        .into_iter()
        .any(Option::is_some);
    if has_job_options || !allow.claims.is_empty() || allow.also_by_outsiders {
        return Err(usage("these options are for jobs: name the platform and the job")
            .next("symbolon allow github:acme/shop --read PATH --expires 90d"));
    }
    let principal = find_principal(client, &allow.whom)
        .await
        .map_err(|error| match error.code {
            Code::NotFound => usage(error.message.clone())
                .next("symbolon agent list; a job is named with its platform, such as github:acme/shop"),
            _ => error,
        })?;

    let (scope, id_condition) = principal_scope(&principal)?;
    let id = hex::encode(&principal.id);
    Ok(Subject {
        display_name: allow.whom.clone(),
        label: principal.name.rsplit('/').next().unwrap_or_default().to_owned(),
        scope,
        conditions: vec![id_condition],
        job_id: None,
        holder: Holder::Agent(Box::new(principal.clone())),
        identity: SubjectClaims {
            name: principal.name,
            claims: vec![("id".to_owned(), id)],
        },
    })
}

/// Returns the scope clause and the condition with which a policy selects one registered principal.
pub(super) fn principal_scope(principal: &v1::Principal) -> Result<(String, String), Error> {
    let mut kind = PrincipalKind::from_number(principal.kind)
        .map_or("unknown", PrincipalKind::name)
        .to_owned();
    kind.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
    Ok((
        format!("principal == {kind}::{}", cedar_string(&principal.name)?),
        format!("principal.id == \"{}\"", hex::encode(&principal.id)),
    ))
}

impl Allow {
    /// Returns the action that the policy permits, and for which `--if-approved-by` requires an approval.
    fn action(&self) -> Action {
        if self.suspend.is_some() {
            Action::Suspend
        } else if self.read.is_empty() {
            Action::Issue
        } else {
            Action::Read
        }
    }

    fn is_for_certificates(&self) -> bool {
        self.cert || !self.hosts.is_empty()
    }

    /// Returns whether `scope` is in the policy only because the certificates for `--host` need it.
    fn is_implied(&self, scope: &Scope) -> bool {
        !self.cert && !self.hosts.is_empty() && scope.sample_path() == OWN_PATH
    }

    /// Returns the words for what the policy permits, as they follow "may" and as they follow a name.
    fn verb_forms(&self) -> (&'static str, &'static str) {
        match self.action() {
            Action::Read => ("read", "reads"),
            Action::Suspend => ("suspend the agents in", "suspends the agents in"),
            _ if self.is_for_certificates() => ("get certificates for", "gets certificates for"),
            _ => ("get tokens for", "gets tokens for"),
        }
    }

    fn describe_access(&self) -> String {
        let condition = self
            .if_approved_by
            .iter()
            .map(|group| format!(", if approved by {group},"));
        let own_name = Vec::from_iter(self.is_for_certificates().then(|| "its own name".to_owned()));
        [
            &self.read[..],
            &self.token,
            &own_name,
            &self.hosts,
            self.suspend.as_slice(),
        ]
        .concat()
        .join(", ")
            + &condition.collect::<String>()
    }

    /// Returns the arguments with which `symbolon allow` must be run again to renew the policy that this invocation
    /// creates.
    fn renewal_arguments(&self) -> String {
        let mut words = vec![self.whom.clone()];
        let options = [
            ("--branch", &self.branch),
            ("--tag", &self.tag),
            ("--if-approved-by", &self.if_approved_by),
            ("--for-people", &self.for_people),
            ("--environment", &self.environment),
            ("--suspend", &self.suspend),
        ];
        let options = options
            .into_iter()
            .filter_map(|(option, value)| Some((option, value.as_ref()?)));
        let claims = self.claims.iter().map(|claim| ("--claim", claim));
        let paths = self.read.iter().map(|path| ("--read", path));
        let audiences = self.token.iter().map(|audience| ("--token", audience));
        let hosts = self.hosts.iter().map(|host| ("--host", host));
        for (option, value) in options.chain(claims).chain(paths).chain(audiences).chain(hosts) {
            words.extend([option.to_owned(), value.clone()]);
        }
        if self.cert {
            words.push("--cert".to_owned());
        }
        if let Some(lifetime_s) = self.lifetime_s {
            words.extend(["--for".to_owned(), format!("{}m", lifetime_s / 60)]);
        }
        if self.secret {
            words.push("--secret".to_owned());
        }
        if self.also_by_outsiders {
            words.push("--also-by-outsiders".to_owned());
        }
        words.extend(["--expires".to_owned(), self.expires.to_string()]);
        symbolon_cli_common::output::printable(&shell_join(&words))
    }
}

/// Quotes text as a Cedar string. Fails if the text would need escaping.
fn cedar_string(text: &str) -> Result<String, Error> {
    match text.chars().any(|c| c.is_control() || matches!(c, '"' | '\\')) {
        true => Err(usage(format!(
            "{} cannot be used in a policy",
            symbolon_cli_common::output::printable(text)
        ))),
        false => Ok(format!("\"{text}\"")),
    }
}

/// Returns the policy subject for the jobs that `job_name` identifies at the OIDC issuer named `platform`.
async fn job_subject(allow: &Allow, client: &Client, platform: &str, job_name: &str) -> Result<Subject, Error> {
    if allow.if_approved_by.is_some() || allow.for_people.is_some() {
        return Err(
            usage("approvals are not available for jobs: use their provider's reviewers for environments")
                .next("--environment NAME"),
        );
    }
    let issuer: &v1::SetIssuer = &issuer::find(client, platform).await?.set.unwrap_or_default();
    let identity = while_waiting("looking up the job", resolve_subject(issuer, job_name)).await?;
    if !allow.also_by_outsiders {
        forks::check_excludes_forks(issuer, &allow.claims)?;
    }
    let in_group = |(claim, value): &(String, String)| {
        cedar_string(&group_name(&issuer.name, claim, value, allow.also_by_outsiders))
    };
    let (first, others) = identity.claims.split_first().ok_or_else(|| usage("no job specified"))?;
    let mut conditions = Vec::new();
    for other in others {
        conditions.push(format!("principal in Group::{}", in_group(other)?));
    }
    let mut add_condition = |claim: &str, operator: &str, value: &str| -> Result<(), Error> {
        let claim = cedar_string(claim)?;
        let value = cedar_string(value)?;
        conditions.push(format!(
            "principal.hasTag({claim}) && principal.getTag({claim}) {operator} {value}"
        ));
        Ok(())
    };

    let ref_claims = Platform::for_issuer(issuer).map_or(GITHUB_REF_CLAIMS, |platform| platform.ref_claims);
    for (option, name, claim) in [
        ("--branch", &allow.branch, ref_claims.branch),
        ("--tag", &allow.tag, ref_claims.tag),
        ("--environment", &allow.environment, ref_claims.environment),
    ] {
        let Some(name) = name else { continue };
        let Some((claim, prefix)) = claim else {
            let message = format!("tokens of {} have no claim for {option}", issuer.name);
            return Err(usage(message).next("name a claim that they have: --claim CLAIM=VALUE"));
        };
        let name = name.trim_start_matches(prefix);
        let operator = if name.contains('*') { "like" } else { "==" };
        add_condition(claim, operator, &format!("{prefix}{name}"))?;
    }
    for claim in &allow.claims {
        let (claim, value) = claim
            .split_once('=')
            .ok_or_else(|| usage("--claim expects CLAIM=VALUE").next("--claim actor=octocat"))?;
        let member = cedar_string(&format!("{claim}[{value}]"))?;
        let claim = cedar_string(claim)?;
        let value = cedar_string(value)?;
        conditions.push(format!(
            "(principal.hasTag({claim}) && principal.getTag({claim}) == {value} || principal.hasTag({member}))"
        ));
    }

    let display_name = format!("{platform}:{}", identity.name);
    let ids = identity.claims.iter().map(|(claim, value)| format!("{claim} {value}"));
    say(&format!("{display_name} is {}", Vec::from_iter(ids).join(", ")));
    let groups_of = |(claim, value): &(String, String)| {
        [false, true].map(|by_outsiders| group_name(&issuer.name, claim, value, by_outsiders))
    };
    Ok(Subject {
        label: display_name.clone(),
        display_name,
        scope: format!("principal is Job in Group::{}", in_group(first)?),
        conditions,
        job_id: tokens::job_id(issuer, &identity),
        holder: Holder::Jobs {
            groups: identity.claims.iter().flat_map(groups_of).collect(),
        },
        identity,
    })
}

/// Formats a time in UTC, to the minute.
fn format_utc_minute(ms: u64) -> String {
    let text = format_timestamp(ms);
    format!("{} UTC", text.get(..16).unwrap_or(&text).replace('T', " "))
}
