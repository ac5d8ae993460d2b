//! `lease add|roles|remove|list|revoke`: database accounts that exist only while a program runs.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use futures::future::join_all;
use symbolon_accounts::lease::{Holder, Id, LeaseSession, NewLease, SetRole};
use symbolon_accounts::password::Password;
use symbolon_accounts::records::{self, Database, find, read_database};
use symbolon_cli_common::confirmation;
use symbolon_cli_common::failure::{DONE, Error, show, usage};
use symbolon_cli_common::output::{Record, format_count, printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::connect_without_deadline;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::parse_duration;
use symbolon_client::Client;
use symbolon_gateway::limits::{TTL_S_MAX, TTL_S_MIN};
use symbolon_gateway::records::{ClusterRecords, failed, from_account_error};
use symbolon_leases::admin::{self as lease_admin, LeaseSummary};
use symbolon_leases::roles::{Gateways, LEASES, Role, RoleName, Verification, database_leases_path};
use symbolon_leases::tls::{to_pem, unverified_warning};
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalKind;

use super::access::readers;

#[derive(Debug, Subcommand)]
pub(crate) enum Leases {
    /// Create or change a role, whose leases get the permissions of an existing account
    #[command(after_help = "Example:\n  symbolon lease add main/orders --like orders\n  \
                            symbolon allow billing-bot --read leases/main/orders --expires 90d\n  \
                            symbolon run --lease DB=main/orders -- ./report\n\n\
                            The database needs a gateway: symbolon database add main … --gateway gw-1")]
    Add(Add),
    /// List roles and their gateways
    #[command(after_help = "Example:\n  symbolon lease roles")]
    Roles,
    /// Remove a role and revoke its leases
    #[command(after_help = "Example:\n  symbolon lease remove main/orders")]
    Remove {
        /// Database and role
        #[arg(value_name = "DATABASE/ROLE")]
        role: RoleName,
    },
    /// List leases, and their accounts whose removal has failed
    #[command(after_help = "Example:\n  symbolon lease list\n  symbolon lease list main --all")]
    List {
        /// List only the leases of this database
        database: Option<String>,
        /// Include leases that ended in the last few minutes
        #[arg(long)]
        all: bool,
    },
    /// Revoke a lease, and close its sessions
    #[command(
        after_help = "Example:\n  symbolon lease revoke k3v7xw2mqa\n  symbolon lease revoke main/orders      # all leases of this role\n\n\
                            The holder can request a new lease. To prevent that, run symbolon agent suspend."
    )]
    Revoke {
        /// Lease id, account name, or DATABASE/ROLE
        lease: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Name of the database from `database add`, and a name for the role
    #[arg(value_name = "DATABASE/ROLE")]
    role: RoleName,
    /// Existing account whose permissions the leases get
    #[arg(long, value_name = "ACCOUNT")]
    like: String,
    /// TTL of a lease after each renewal, from 30s to 24h
    #[arg(long = "for", value_parser = parse_duration, default_value = "15m", value_name = "TIME")]
    term: Duration,
    /// Address that programs connect to instead of the database, such as a connection pooler
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<String>,
    /// On PostgreSQL, when sessions switch to the --like role; such sessions cannot cancel their own queries
    #[arg(long, value_enum, default_value = "auto", value_name = "WHEN")]
    set_role: SetRoleChoice,
    /// Do not ask for confirmation, even if existing policies let non-operators use the role
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum SetRoleChoice {
    Auto,
    Always,
    Never,
}

/// Returns the settings with which programs verify a database's TLS certificate. They include the CAs that this machine
/// trusts in addition to, or instead of, the system's.
fn tls_verification() -> Result<Verification, Error> {
    let trusted = symbolon_http::trusted_certificates();
    let system = symbolon_http::system_certificates();
    let custom: Vec<&[u8]> = trusted
        .iter()
        .filter(|ca| !system.contains(ca))
        .map(AsRef::as_ref)
        .collect();
    Ok(Verification {
        only_ca: !custom.is_empty() && custom.len() == trusted.len(),
        ca: Some(to_pem(custom.into_iter())?).filter(|pem| !pem.is_empty()),
    })
}

/// Returns the existing database accounts that serve as templates for this database's leases. A lease role that was
/// added with `--like ACCOUNT` gives its leases the permissions of that account.
pub(super) async fn template_accounts(cluster: &ClusterRecords, database: &str) -> Result<Vec<String>, Error> {
    let roles = roles(cluster, &database_leases_path(database), Err).await?;
    Ok(roles.into_iter().map(|(_, role)| role.like).collect())
}

/// Runs a subcommand of `lease`.
pub(crate) async fn leases(verb: &Leases, settings: &Settings) -> Result<u8, Error> {
    let cluster = ClusterRecords::new(connect_without_deadline(settings).await?);
    match verb {
        Leases::Add(args) => add(&cluster, args).await,
        Leases::Roles => {
            let to_record = |(name, role): (RoleName, Role)| {
                let gateways = role
                    .gateways
                    .iter()
                    .map(|gateway| format!("{} at {}", gateway.name, gateway.url));
                Record::new()
                    .with("role", name.to_string())
                    .with("like", role.like)
                    .with("for", format_seconds(role.for_s))
                    .with("gateways", Vec::from_iter(gateways))
            };
            let mut last_loss = None;
            let roles = roles(&cluster, LEASES, |error| {
                last_loss.replace(error).iter().for_each(show);
                Ok(())
            })
            .await?;
            for warning in roles.iter().filter_map(|(name, role)| unverified_warning(name, role)) {
                say(&format!("warning: {}", printable(&warning)));
            }
            let records: Vec<Record> = roles.into_iter().map(to_record).collect();
            settings.output.list(&records, "no roles yet: symbolon lease add")?;
            last_loss.map_or(Ok(()), Err)
        }
        Leases::Remove { role } => remove(&cluster, role).await,
        Leases::List { database, all } => list(&cluster.client, database.as_deref(), *all, settings).await,
        Leases::Revoke { lease } => revoke(&cluster.client, lease).await,
    }?;
    Ok(DONE)
}

/// Runs `lease add`, which defines a lease role. Leases of that role get the permissions of an existing database
/// account.
async fn add(cluster: &ClusterRecords, args: &Add) -> Result<(), Error> {
    let name = &args.role;
    let path = args.role.path();
    let ttl_s = args.term.as_secs();
    if !(TTL_S_MIN..=TTL_S_MAX).contains(&ttl_s) {
        return Err(
            usage("--for must be between 30s and 24h").because("a program renews its lease for as long as it runs")
        );
    }

    let record = read_database(cluster, &name.database).await.map_err(failed)?;
    let gateways = find::<_, Gateways>(cluster, &database_leases_path(&name.database))
        .await
        .map_err(failed)?;
    let (_, Gateways { gateways, .. }) = gateways.ok_or_else(|| no_gateway_error(&name.database))?;
    let address = match &args.address {
        Some(text) => record.address.with_host_and_port(text),
        None => Some(record.address.clone()),
    };
    let address = address.ok_or_else(|| usage("--address must be HOST or HOST:PORT"))?;
    let role = Role {
        like: args.like.clone(),
        for_s: ttl_s,
        verification: address.tls.then(tls_verification).transpose()?,
        address,
        gateways,
        set_role: match args.set_role {
            SetRoleChoice::Auto => SetRole::Auto,
            SetRoleChoice::Always => SetRole::Always,
            SetRoleChoice::Never => SetRole::Never,
        },
    };
    for warning in while_waiting("testing an account", test_role(&cluster.client, name, &role, &record)).await? {
        say(&format!("warning: {}", printable(&warning)));
    }

    // Policies that were written for other secrets may cover this one.
    let mut users = readers(&cluster.client, &path).await?;
    users.retain(|(kind, _)| *kind != Some(PrincipalKind::Gateway));
    if !users.is_empty() {
        let names: Vec<&str> = users
            .iter()
            .take(20)
            .map(|(_, description)| description.as_str())
            .collect();
        let more_hint = if users.len() > names.len() {
            format!("\n  and more: symbolon access --path {path}")
        } else {
            String::new()
        };
        say(&format!(
            "these principals can use it immediately:\n  {}{more_hint}",
            names.join("\n  ")
        ));
    }
    if !args.yes && users.iter().any(|(kind, _)| *kind != Some(PrincipalKind::Operator)) {
        confirmation::confirm("Save this role?")?;
    }

    records::write(cluster, &path, &role, None).await.map_err(failed)?;
    say(&format!(
        "{name}: accounts with the permissions of {}, for {} after each renewal",
        args.like,
        format_seconds(ttl_s)
    ));
    if role.gateways.is_empty() {
        say("warning: no gateway serves it yet. On its machine: sudo symbolon gateway install");
    }
    say(&format!("  next     symbolon allow WHO --read {path} --expires 90d"));
    Ok(())
}

/// Tests a lease role (the permissions and TTL that its leases get) by creating a trial account on the database.
/// Returns warnings.
async fn test_role(client: &Client, name: &RoleName, role: &Role, record: &Database) -> Result<Vec<String>, Error> {
    let mut session = LeaseSession::log_in(&name.database, record, &record.address)
        .await
        .map_err(from_account_error)?;
    let trial_account = NewLease {
        id: &Id::random(),
        holder: &Holder {
            principal: client.identity().principal().to_string(),
            key: String::new(),
            role: name.role.clone(),
            name: "lease-add".to_owned(),
        },
        like: &role.like,
        password: &Password::random(),
        ttl_s: TTL_S_MIN,
        now_s: client.ask_the_time().await / 1000,
        options: role.options(),
    };
    session
        .test_role(&trial_account, &role.address)
        .await
        .map_err(from_account_error)
}

fn no_gateway_error(database: &str) -> Error {
    Error::new(
        Code::NotFound,
        format!("no gateway has a database {}", printable(database)),
    )
    .next("symbolon database add NAME URL --gateway gw-1")
}

/// Returns the lease roles that are stored below `folder`. A role defines the permissions, TTL and connection settings
/// of its leases. `on_loss` gets the error for each role whose fragments are lost.
async fn roles(
    cluster: &ClusterRecords,
    folder: &str,
    mut on_loss: impl FnMut(Error) -> Result<(), Error>,
) -> Result<Vec<(RoleName, Role)>, Error> {
    let mut roles = Vec::new();
    for path in while_waiting("listing", cluster.client.secrets_below(folder)).await? {
        if let Some(name) = path
            .as_str()
            .parse::<RoleName>()
            .ok()
            .filter(|name| name.path() == path.as_str())
        {
            match find(cluster, path.as_str()).await.map_err(failed) {
                Err(error) if error.are_fragments_lost() => on_loss(error.next(format!(
                    "symbolon lease add {name} again, or symbolon lease remove {name}"
                )))?,
                result => roles.extend(result?.map(|(_, role)| (name, role))),
            }
        }
    }
    Ok(roles)
}

fn no_role_error(role: &RoleName) -> Error {
    Error::new(Code::NotFound, format!("there is no role {role}")).next("symbolon lease roles")
}

/// Removes a lease role (the privileges and TTL that its leases get), and revokes the leases of that role.
async fn remove(cluster: &ClusterRecords, role: &RoleName) -> Result<(), Error> {
    match find::<_, Role>(cluster, &role.path()).await.map_err(failed) {
        Ok(None) => return Err(no_role_error(role)),
        Err(error) if !error.are_fragments_lost() => return Err(error),
        _ => {}
    }
    cluster.client.destroy(&role.path(), &[]).await?;
    say(&format!("{role} is removed"));
    if let Err(error) = revoke(&cluster.client, &role.to_string()).await
        && error.code != Code::NotFound
    {
        say(&format!(
            "warning: its leases stay valid until their TTL expires: {}",
            printable(&error.in_one_line())
        ));
    }
    Ok(())
}

/// Drops the remaining lease accounts of a database before it is removed, because nobody would drop them afterwards.
pub(super) async fn drop_remaining_accounts(
    cluster: &ClusterRecords,
    name: &str,
    record: &Database,
) -> Result<(), Error> {
    let path = database_leases_path(name);
    match find::<_, Gateways>(cluster, &path).await.map_err(failed) {
        Ok(Some(_)) => {}
        // The caller manages only rotations, or the secret at that path is unrelated.
        Err(error) if matches!(error.code, Code::Denied | Code::Local) => return Ok(()),
        result => return result.map(drop),
    }
    if let Some((role, _)) = roles(cluster, &path, Err).await?.first() {
        return Err(usage(format!("the database still has the lease role {role}"))
            .next(format!("symbolon lease remove {role}")));
    }
    let dropping = async {
        let mut session = LeaseSession::log_in(name, record, &record.address).await?;
        for account in session.list().await? {
            session.revoke(&account.id, None).await?;
            session.remove(&account.id, 0).await?;
        }
        session.sync_replicas().await
    };
    match while_waiting("dropping the last accounts", dropping).await {
        Err(error) if error.is_unreachable() || error.is_manager_login_rejected() => {
            say(&format!(
                "warning: accounts whose names begin with {}_ may remain: {}",
                record.user,
                printable(&error.summary())
            ));
        }
        result => result.map_err(from_account_error)?,
    }
    cluster.client.destroy(&path, &[]).await.map(drop)
}

/// Fetches the leases of one database or of all, each with the name of its database. Also returns the last failure;
/// earlier failures are printed. With `allow_stale`, a database that does not answer is not a failure, and its leases
/// are returned as last seen.
async fn fetch_leases(
    client: &Client,
    database: Option<&str>,
    allow_stale: bool,
) -> Result<(Vec<(String, LeaseSummary)>, Result<(), Error>), Error> {
    let names: Vec<String> = match database {
        Some(name) => vec![name.to_owned()],
        None => {
            let paths = while_waiting("listing", client.secrets_below(LEASES)).await?;
            paths
                .iter()
                .map(|path| path.split())
                .filter(|(folder, _)| *folder == LEASES)
                .map(|(_, name)| name.to_owned())
                .collect()
        }
    };
    let answers = while_waiting(
        "querying the gateways",
        join_all(names.iter().map(|name| lease_admin::list(client, name))),
    )
    .await;

    let (mut leases, mut failures) = (Vec::new(), Vec::new());
    for (name, answer) in names.into_iter().zip(answers) {
        match answer {
            Ok(lease_admin::LeaseListing { trouble: Some(reason), .. }) if !allow_stale => failures.push(
                Error::new(Code::Local, format!("cannot revoke leases of {name} right now"))
                    .because(reason)
                    .next("run this again once the database answers. Until then, symbolon agent suspend and symbolon lease remove prevent renewals"),
            ),
            Ok(listing) => {
                if let Some(reason) = listing.trouble {
                    say(&format!(
                        "warning: showing the last known leases of {name}: {}",
                        printable(&reason)
                    ));
                }
                leases.extend(listing.leases.into_iter().map(|lease| (name.clone(), lease)));
            }
            // Removed records are still listed in their folder.
            Err(error) if error.code == Code::NotFound => failures.extend(database.map(no_gateway_error)),
            Err(error) => failures.push(error.because(format!("the error is from database {name}"))),
        }
    }
    let last_failure = failures.pop().map_or(Ok(()), Err);
    failures.iter().for_each(show);
    leases
        .sort_by_cached_key(|(name, lease)| (name.clone(), lease.role.clone(), lease.holder.clone(), lease.id.clone()));
    Ok((leases, last_failure))
}

/// Runs `lease list`.
async fn list(client: &Client, database: Option<&str>, include_ended: bool, settings: &Settings) -> Result<(), Error> {
    let (mut leases, outcome) = fetch_leases(client, database, true).await?;
    leases.retain(|(_, lease)| include_ended || lease.left_s > 0 || lease.sessions > 0 || lease.stuck.is_some());
    let to_record = |(database, lease): (String, LeaseSummary)| {
        let sessions = format_count(lease.sessions, "session", "sessions");
        let state = match (&lease.stuck, lease.left_s, lease.sessions) {
            (Some(reason), 0, _) => format!("over, not dropped: {reason}"),
            (Some(reason), ..) => format!("not shut out: {reason}"),
            (None, 0, 0) => "over".to_owned(),
            (None, 0, _) => format!("over, {sessions}"),
            (None, left_s, _) => format!("ends in {}, {sessions}", format_seconds(left_s)),
        };
        let record = Record::new()
            .with("lease", lease.id)
            .with("role", format!("{database}/{}", lease.role))
            .with("for", lease.holder)
            .with("state", state);
        match settings.output.is_human_readable() {
            true => record,
            false => record
                .with("account", lease.account)
                .with("seconds_left", lease.left_s)
                .with("sessions", lease.sessions),
        }
    };
    if outcome.is_ok() || !leases.is_empty() {
        settings.output.list(
            &leases.into_iter().map(to_record).collect::<Vec<_>>(),
            "no program has a lease",
        )?;
    }
    outcome
}

/// Revokes the leases that `selector` names by lease id, account name or role.
async fn revoke(client: &Client, selector: &str) -> Result<(), Error> {
    let role = selector.parse::<RoleName>().ok();
    let (mut leases, mut outcome) =
        fetch_leases(client, role.as_ref().map(|role| role.database.as_str()), false).await?;
    leases.retain(|(_, lease)| match &role {
        Some(role) => lease.role == role.role && lease.left_s > 0,
        None => lease.id == selector || lease.account == selector,
    });
    if leases.is_empty() {
        outcome?;
        let not_found_error = || {
            Error::new(Code::NotFound, format!("there is no lease {}", printable(selector))).next("symbolon lease list")
        };
        let role = role.ok_or_else(not_found_error)?;
        // A mistyped role must not look like success. Not everybody who may revoke leases may read the role.
        if client
            .metadata(&role.path())
            .await
            .is_err_and(|error| error.code == Code::NotFound)
        {
            return Err(no_role_error(&role));
        }
        say(&format!("no program has a lease of {role}"));
        return Ok(());
    }
    outcome = Ok(());
    for (database, lease) in leases {
        match while_waiting("closing its sessions", lease_admin::revoke(client, &database, &lease)).await {
            Ok(()) => say(&printable(&format!(
                "revoked lease {} of {} and closed its sessions",
                lease.id, lease.holder
            ))),
            // The other leases may still be revoked.
            Err(error) if error.code == Code::Local => {
                outcome = Err(error.because(format!("failed to revoke lease {}", lease.id)))
            }
            Err(error) => return Err(error),
        }
    }
    outcome
}

/// Formats a duration as `45 s`, `12 min` or `3 h`.
fn format_seconds(seconds: u64) -> String {
    match seconds {
        0..100 => format!("{seconds} s"),
        100..7_200 => format!("{} min", (seconds + 30) / 60),
        _ => format!("{} h", (seconds + 1_800) / 3_600),
    }
}
