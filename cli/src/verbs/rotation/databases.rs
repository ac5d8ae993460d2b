//! `database add|list|remove`: manages the databases on which passwords are rotated and programs lease accounts.

use std::io::{IsTerminal, stdin};

use clap::{Args, Subcommand};
use symbolon_accounts::AccountError;
use symbolon_accounts::address::Address;
use symbolon_accounts::password::Password;
use symbolon_accounts::records::{self, DATABASES_FOLDER, Database};
use symbolon_accounts::server::log_in;
use symbolon_cli_common::failure::{DONE, Error, usage};
use symbolon_cli_common::marks::IMPORTED_FROM_KEY;
use symbolon_cli_common::output::{Record, printable, say, say_next};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, connect_without_deadline, secret_path};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::values::{self, HiddenPrompt, Source};
use symbolon_client::MetadataChange;
use symbolon_gateway::gateway_policy::GatewayPolicy;
use symbolon_gateway::records::{ClusterRecords, failed, from_account_error};
use symbolon_leases::roles::{Gateways, database_leases_path, parse_record};
use symbolon_wire::Code;
use symbolon_wire::path::Path;

use super::{all_rotations, publish_overdue};
use crate::verbs::gateway::permissions::{self, GatewayPolicyOptions};
use crate::verbs::lease::{drop_remaining_accounts, template_accounts};

#[derive(Debug, Subcommand)]
pub(crate) enum Databases {
    /// Add a database server, and create the account that manages its other accounts
    #[command(after_help = "Example:
  symbolon database add main postgres://admin@db.acme.example/shop --gateway gw-1
  symbolon database add orders mysql://admin@db.acme.example/orders      # or MariaDB
  symbolon database add cache rediss://admin@cache.acme.example          # or Valkey

The command prompts for the admin's password, and does not store it. Run it again to include
accounts that were created later. The admin need not be a superuser; docs/rotation.md lists the
privileges that it needs.")]
    Add(Add),
    /// List databases
    #[command(after_help = "Example:\n  symbolon database list")]
    List,
    /// Remove a database that no rotation or role uses
    #[command(after_help = "Example:\n  symbolon database remove main")]
    Remove {
        /// Name
        name: String,
        #[command(flatten)]
        signed: GatewayPolicyOptions,
    },
}

/// The metadata key for the id of the cluster that has replaced an imported managing password.
const PASSWORD_OWNER_KEY: &str = "password-owner";

/// The value of `--replica` that clears the list of replicas.
const NO_REPLICAS: &str = "none";

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Name for the database in Symbolon
    name: String,
    /// postgres://, mysql:// or rediss://, followed by ADMIN@HOST:PORT/DATABASE
    #[arg(value_name = "URL")]
    url: String,
    /// Gateway that serves this database; for a new gateway, an invitation is printed
    #[arg(long, value_parser = permissions::parse_name, value_name = "NAME")]
    gateway: Option<String>,
    /// Read replica whose sessions must be considered too (repeatable); `none` clears the list
    #[arg(long, value_name = "HOST:PORT")]
    replica: Vec<String>,
    /// Replace the managing account's password even if it was imported, which locks the other cluster out
    #[arg(long)]
    new_password: bool,
    /// The admin's password: @file, - for stdin, or nothing for a prompt
    // Our own code parses this: clap would quote it in its error, and it may be the password itself.
    #[arg(num_args = 0.., hide_possible_values = true)]
    password: Vec<String>,
    #[command(flatten)]
    signed: GatewayPolicyOptions,
}

/// Runs a subcommand of `database`.
pub(crate) async fn databases(verb: &Databases, settings: &Settings) -> Result<u8, Error> {
    match verb {
        Databases::Add(add) => self::add(add, settings).await,
        Databases::List => list(settings).await,
        Databases::Remove { name, signed } => remove(name, signed, settings).await,
    }
}

/// Runs `symbolon database add`, which registers a database for password rotation and leases.
async fn add(add: &Add, settings: &Settings) -> Result<u8, Error> {
    let source = Source::parse(&add.password)?;
    let (address, admin) = Address::parse(&add.url).map_err(from_account_error)?;
    let path = secret_path(&format!("{DATABASES_FOLDER}/{}", add.name))?;
    if add.gateway.is_some() && add.name.contains('/') {
        return Err(usage("the name of a gateway's database must not contain /").next("choose a name such as main"));
    }

    let cluster = ClusterRecords::new(connect_without_deadline(settings).await?);
    let rotations = if add.gateway.is_some() {
        all_rotations(&cluster).await?
    } else {
        Vec::new()
    };
    let assign = |rights: &mut GatewayPolicy| {
        if add.gateway.as_deref() == Some(rights.name()) {
            let database_rotations = rotations
                .iter()
                .filter(|(_, rotation)| rotation.by.database() == Some(&add.name));
            rights
                .rotations
                .extend(database_rotations.map(|(path, _)| (path.to_string(), add.name.clone())));
            rights.databases.insert(add.name.clone());
        }
    };
    let plan = add
        .signed
        .plan(&cluster.client, add.gateway.as_deref(), assign, settings)
        .await?;

    let password = read_admin_password(source.as_ref(), &admin)?;
    let replicas = add.replica.iter().filter(|replica| *replica != NO_REPLICAS);
    let replicas = replicas
        .map(|replica| address.replica_at(replica))
        .collect::<Result<Vec<_>, _>>();
    let replicas = replicas.map_err(from_account_error)?;
    let server = while_waiting("logging in", log_in(&address, &admin, &password)).await;
    let mut server = server.map_err(from_account_error)?;
    let version = server.version().await.map_err(from_account_error)?;
    server.check_can_create_accounts().await.map_err(from_account_error)?;
    // Rotations will need this lock later, so check now that it can be taken.
    server.lock(&admin).await.map_err(from_account_error)?;
    for replica in &replicas {
        let connection = while_waiting("logging in", log_in(replica, &admin, &password)).await;
        connection
            .map_err(|error| from_account_error(error).because("it is a replica of the server that you are adding"))?;
    }

    // Reuse the existing account, if there is one, so that none is left behind.
    let existing: Option<(u64, Database)> = match records::find(&cluster, path.as_str()).await.map_err(failed) {
        Err(error) if error.are_fragments_lost() => Some(find_earlier_record(&cluster, &path).await?.ok_or(error)?),
        result => result?,
    };
    let (previous_version, mut record) = match existing {
        Some((version, existing)) if existing.address == address => (Some(version), existing),
        Some((_, existing)) => {
            let message = format!("{} is {} already", add.name, existing.address);
            return Err(usage(message).next("choose another name"));
        }
        None => {
            let new_record = Database {
                address: address.clone(),
                user: format!("symbolon_{:08x}", rand::random::<u32>()),
                password: Password::random(),
                next: None,
                replicas: Vec::new(),
            };
            (None, new_record)
        }
    };
    if !add.replica.is_empty() {
        record.replicas = replicas;
    }
    if previous_version.is_some()
        && record.next.is_none()
        && !add.new_password
        && may_share_password(&cluster, &path).await?
    {
        // The stored password is set on the server again below, so it must still be the current one.
        if let Err(error) = log_in(&address, &record.user, &record.password).await {
            let is_outdated = error.is_login_failure();
            let error = from_account_error(error);
            return Err(match is_outdated {
                true => error.because("the managing account's imported password may have been replaced").next(
                    "if the other cluster still uses this database, repair it there, and import again; otherwise add --new-password",
                ),
                false => error,
            });
        }
        say(
            "note: the managing account keeps its password, because it was imported and the other cluster may still use it; \
             once that one is gone, add --new-password",
        );
        record.next = Some(Password::new(record.password.expose()));
    } else if add.new_password {
        record.next.take_if(|next| next.expose() == record.password.expose());
    }
    // Write the record first, so that it has the account's name and password whatever happens next. An earlier call may
    // have created the account with the stored password.
    let new_password = record.next.get_or_insert_with(Password::random);
    let new_password = Password::new(new_password.expose());
    write_database_record(&cluster, &path, &record, previous_version).await?;

    let leased_accounts = match template_accounts(&cluster, &add.name).await {
        // If a lease role cannot be read, it is unknown which memberships are needed, so all are kept.
        Err(error) if error.code == Code::Denied || error.are_fragments_lost() => None,
        result => Some(result?),
    };
    let setup = async {
        let accounts = server.set_up_manager(&record.user, &new_password).await?;
        if let Some(leased_accounts) = &leased_accounts {
            let dropped_memberships = server.leave_unused_roles(&record.user, leased_accounts).await?;
            if !dropped_memberships.is_empty() {
                let manager = &record.user;
                let names = printable(&dropped_memberships.join(", "));
                say(&format!(
                    "{manager} is no longer a member of accounts that it does not need: {names}"
                ));
            }
        }
        let mut manager = log_in(&address, &record.user, &new_password).await?;
        // An account that was dropped and recreated needs a new membership.
        for account in leased_accounts.iter().flatten() {
            if let Err(error) = manager.check_leasable(account).await {
                say(&format!(
                    "warning: {}",
                    printable(&from_account_error(error).in_one_line())
                ));
            }
        }
        Ok::<_, AccountError>(accounts)
    };
    let accounts = while_waiting("creating an account", setup)
        .await
        .map_err(from_account_error)?;
    (record.password, record.next) = (new_password, None);
    write_database_record(&cluster, &path, &record, None).await?;
    if add.new_password && may_share_password(&cluster, &path).await? {
        let set = [(
            PASSWORD_OWNER_KEY.to_owned(),
            cluster.client.roster().cluster.to_string(),
        )]
        .into();
        cluster
            .client
            .set_metadata(
                path.as_str(),
                &MetadataChange {
                    set,
                    ..MetadataChange::default()
                },
            )
            .await?;
    }

    if accounts.is_empty() {
        say("warning: there is no account that it may change yet; run this again once there is one");
    }
    let result = Record::new()
        .with("name", add.name.as_str())
        .with("server", format!("{version} at {address}"))
        .with("account", record.user)
        .with("may_change", accounts)
        .with(
            "replicas",
            record.replicas.iter().map(ToString::to_string).collect::<Vec<_>>(),
        );
    let (result, mut next) = plan.apply(&cluster.client, result).await?;
    settings.output.one(&result)?;
    if add.gateway.is_some() {
        write_gateways_record(&cluster, &add.name).await?;
        publish_overdue(&cluster).await?;
        next.push(format!(
            "for dynamic credentials: symbolon lease add {}/ROLE --like ACCOUNT",
            add.name
        ));
    }
    next.push(format!(
        "for password rotation: symbolon rotation add PATH --database {} --every 30d",
        add.name
    ));
    say_next(&next);
    Ok(DONE)
}

/// Returns the number of the latest version at `path`, whose fragments are lost, with the last record that can be read. All
/// versions since the database was added name the same managing account.
async fn find_earlier_record(cluster: &ClusterRecords, path: &Path) -> Result<Option<(u64, Database)>, Error> {
    let secret = cluster.client.metadata(path.as_str()).await?;
    for version in secret.versions.iter().rev().take_while(|version| !version.deleted) {
        let opened = match cluster
            .client
            .get(path.as_str(), Some(version.version), "repair after a restore")
            .await
        {
            Err(error) if error.are_fragments_lost() => continue,
            result => result?,
        };
        say(&format!(
            "warning: {path} continues from version {}, because the later ones are lost; check its replicas",
            version.version
        ));
        let record = parse_record(path.as_str(), &opened)?;
        // A pending password of that time may have been used, and replaced since.
        return Ok(Some((secret.latest, Database { next: None, ..record })));
    }
    Ok(None)
}

/// Returns whether the record at `path` is known to come from another cluster, which may still use its password.
async fn may_share_password(cluster: &ClusterRecords, path: &Path) -> Result<bool, Error> {
    let entries = match cluster.client.metadata(path.as_str()).await {
        Err(error) if error.code == Code::Denied => return Ok(false),
        result => result?.custom,
    };
    let own_id = cluster.client.roster().cluster.to_string();
    let is_replaced = entries
        .iter()
        .any(|entry| entry.key == PASSWORD_OWNER_KEY && entry.text == own_id);
    Ok(!is_replaced && entries.iter().any(|entry| entry.key == IMPORTED_FROM_KEY))
}

/// Creates or rewrites the list, stored in the cluster, in which the gateways of the database `name` register
/// themselves. Existing entries are kept. A gateway that is already running notices the write.
async fn write_gateways_record(cluster: &ClusterRecords, name: &str) -> Result<(), Error> {
    let path = database_leases_path(name);
    let (previous_version, existing): (_, Option<Gateways>) = match records::find(cluster, &path).await.map_err(failed)
    {
        // The gateways add themselves again.
        Err(error) if error.are_fragments_lost() => (None, None),
        result => result?.unzip(),
    };
    records::write(cluster, &path, &existing.unwrap_or_default(), previous_version)
        .await
        .map(drop)
        .map_err(failed)
}

/// Stores a database's settings (`record`) in the cluster at `path`. Fails if somebody else has changed them
/// concurrently.
async fn write_database_record(
    cluster: &ClusterRecords,
    path: &Path,
    record: &Database,
    previous_version: Option<u64>,
) -> Result<(), Error> {
    match records::write(cluster, path.as_str(), record, previous_version)
        .await
        .map_err(failed)?
    {
        true => Ok(()),
        false => Err(usage("somebody else is adding this database right now").next("run the command again")),
    }
}

/// Reads the admin's password from `source`, or prompts for it.
fn read_admin_password(source: Option<&Source>, admin: &str) -> Result<Password, Error> {
    if source.is_none() && stdin().is_terminal() {
        let input = HiddenPrompt::begin().ask(&format!("Password of {admin} (not shown): "))?;
        return Ok(Password::new(&input));
    }
    let bytes = values::read(source)?;
    let text = std::str::from_utf8(bytes.expose()).map_err(|_| usage("the password is not valid UTF-8"))?;
    Ok(Password::new(text.trim_end_matches(['\r', '\n'])))
}

/// Runs `symbolon database list`, which prints the databases that are registered for password rotation and leases.
async fn list(settings: &Settings) -> Result<u8, Error> {
    let cluster = ClusterRecords::new(connect(settings).await?);
    let (mut database_records, mut last_loss) = (Vec::new(), None);
    for path in while_waiting("listing", cluster.client.secrets_below(DATABASES_FOLDER)).await? {
        let name = path
            .as_str()
            .trim_start_matches(DATABASES_FOLDER)
            .trim_start_matches('/');
        // Removed records are still listed in their folder.
        let record = match records::find::<_, Database>(&cluster, path.as_str())
            .await
            .map_err(failed)
        {
            Err(error) if error.are_fragments_lost() => {
                last_loss
                    .replace(error)
                    .iter()
                    .for_each(symbolon_cli_common::failure::show);
                continue;
            }
            result => result?,
        };
        if let Some((_, database)) = record {
            database_records.push(
                Record::new()
                    .with("name", name)
                    .with("address", database.address.to_string())
                    .with("account", database.user),
            );
        }
    }
    settings
        .output
        .list(&database_records, "no databases yet: symbolon database add")?;
    last_loss.map_or(Ok(DONE), Err)
}

/// Runs `symbolon database remove`, which removes a database's stored settings and the gateways' access to them. Fails
/// if a password rotation still uses the database.
async fn remove(name: &str, signed: &GatewayPolicyOptions, settings: &Settings) -> Result<u8, Error> {
    let path = secret_path(&format!("{DATABASES_FOLDER}/{name}"))?;
    let cluster = ClusterRecords::new(connect_without_deadline(settings).await?);
    let database = records::read_database(&cluster, name).await.map_err(failed)?;
    if let Some((secret, _)) = all_rotations(&cluster)
        .await?
        .iter()
        .find(|(_, rotation)| rotation.by.database() == Some(name))
    {
        let error = usage(format!("the rotation of {secret} uses this database"));
        return Err(error.next(format!("symbolon rotation remove {secret}")));
    }
    let plan = signed
        .plan(
            &cluster.client,
            None,
            |rights| rights.databases.retain(|other| other != name),
            settings,
        )
        .await?;
    drop_remaining_accounts(&cluster, name, &database).await?;
    cluster.client.destroy(path.as_str(), &[]).await?;
    let (_, next) = plan.apply(&cluster.client, Record::new()).await?;
    say(&format!("removed database {name}; its account remains on the server"));
    say_next(&next);
    say(&format!(
        "  next     have its admin lock {}; dropping it may revoke permissions from the accounts that it created",
        database.user
    ));
    Ok(DONE)
}
