//! Leases on Redis and Valkey. The holder is stored as an ACL selector that allows nothing. Times are stored as
//! *marks*, which look like password hashes but match no password that anybody can find. The server rejects a whole
//! command that removes a missing hash, so a late command changes nothing once an account is locked.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use redis::cmd;

use super::{Redis, password_rule};
use crate::AccountError;
use crate::lease::{Account, Id, LeaseMetadata, Leases, NewLease, missing_account_error};

/// The hex digit that marks a fake password hash as a lease's expiry time. On Redis, a lease's times are stored among
/// the password hashes of its account.
const EXPIRY_MARK: char = 'e';
/// The hex digit that marks a fake password hash as the time at which a lease's account was locked. On Redis, a lease's
/// times are stored among the password hashes of its account.
const LOCKED_MARK: char = 'f';
/// The ACL rule that denies the admin commands, with which a lease could keep itself alive.
const DENY_ADMIN_COMMANDS: &str = "-@admin";

/// Returns the ACL rule that stores the time `at_s` in an account as a fake password hash (`operator` is `#`), or
/// removes it (`!`). `kind` says which time it is: [`EXPIRY_MARK`] or [`LOCKED_MARK`].
fn timestamp_rule(operator: char, kind: char, at_s: u64) -> String {
    format!("{operator}{kind}{at_s:063}")
}

fn stored_timestamps(rules: &[String], kind: char) -> impl Iterator<Item = u64> {
    rules
        .iter()
        .filter_map(move |rule| rule.strip_prefix('#')?.strip_prefix(kind)?.parse().ok())
}

#[async_trait]
impl Leases for Redis {
    async fn prepare(&mut self) -> Result<(), AccountError> {
        Ok(())
    }

    /// Always returns false, because a Redis lease never has admin permissions. It gets a copy of the given account's
    /// ACL rules without the admin commands.
    async fn has_admin_rights(&mut self, _: &str) -> Result<bool, AccountError> {
        Ok(false)
    }

    async fn check_leasable(&mut self, _: &str) -> Result<Vec<String>, AccountError> {
        Ok(Vec::new())
    }

    async fn leases(&mut self, id: Option<&Id>) -> Result<(u64, Vec<Account>), AccountError> {
        self.reconnect_to_primary().await?;
        let now_us = self
            .info()
            .await?
            .get("server_time_usec")
            .and_then(|time| time.parse::<u64>().ok());
        let no_time_error = || {
            AccountError::new(
                format!("{} does not report its time", self.address),
                "leases need Redis 7 or later, or Valkey",
            )
        };
        let now_s = now_us.ok_or_else(no_time_error)? / 1_000_000;
        let accounts = self.lease_rules(id).await?;
        let mut sessions = BTreeMap::<String, usize>::new();
        for user in self
            .clients()
            .await?
            .iter_mut()
            .filter_map(|client| client.remove("user"))
        {
            *sessions.entry(user).or_default() += 1;
        }
        let selector = format!("{}:", self.marker_rule());
        let account = |(name, rules): (String, Vec<String>)| {
            let holders: BTreeSet<&str> = rules.iter().filter_map(|rule| rule.strip_prefix(&selector)).collect();
            Some(Account {
                id: Id::from_account_name(&name, &self.user)?,
                sessions: sessions.get(&name).copied().unwrap_or_default(),
                name,
                is_unlocked: rules.iter().any(|rule| rule == "on"),
                metadata: LeaseMetadata {
                    // If two holders have requested the same name concurrently, it belongs to neither.
                    holder: holders.first().filter(|_| holders.len() == 1).map(ToString::to_string),
                    like: None,
                    end: stored_timestamps(&rules, EXPIRY_MARK).max(),
                    shut: stored_timestamps(&rules, LOCKED_MARK).min(),
                },
                now_s,
            })
        };
        Ok((now_s, accounts.into_iter().filter_map(account).collect()))
    }

    /// Creates the account disabled, without a password or permissions.
    async fn create(&mut self, new: &NewLease<'_>, end_s: u64) -> Result<(), AccountError> {
        self.permissions_of(new.like).await?;
        let rules = [timestamp_rule('#', EXPIRY_MARK, end_s), self.holder_rule(new)];
        self.query(
            cmd("ACL")
                .arg("SETUSER")
                .arg(new.id.account_name(&self.user))
                .arg(&rules),
        )
        .await
    }

    async fn grant_privileges(
        &mut self,
        account: &Account,
        new: &NewLease<'_>,
    ) -> Result<Vec<AccountError>, AccountError> {
        let end_s = account.metadata.end.unwrap_or_default();
        let mut rules = vec![
            timestamp_rule('!', EXPIRY_MARK, end_s),
            "reset".to_owned(),
            "on".to_owned(),
        ];
        rules.extend([
            timestamp_rule('#', EXPIRY_MARK, end_s),
            password_rule(new.password),
            self.holder_rule(new),
        ]);
        rules.extend(self.permissions_of(new.like).await?);
        self.apply_rules(account, &rules).await?;
        Ok(Vec::new())
    }

    async fn extend(&mut self, account: &Account, end_s: u64) -> Result<(), AccountError> {
        let remove_old_expiry = timestamp_rule('!', EXPIRY_MARK, account.metadata.end.unwrap_or_default());
        self.apply_rules(account, &[remove_old_expiry, timestamp_rule('#', EXPIRY_MARK, end_s)])
            .await
    }

    async fn lock_account(&mut self, account: &Account, at_s: u64) -> Result<(), AccountError> {
        let rules = [
            "off".to_owned(),
            "resetpass".to_owned(),
            timestamp_rule('#', LOCKED_MARK, at_s),
        ];
        self.apply_rules(account, &rules).await
    }

    async fn disconnect(&mut self, account: &Account) -> Result<(), AccountError> {
        self.query(cmd("CLIENT").arg("KILL").arg("USER").arg(&account.name))
            .await
    }

    async fn remove(&mut self, account: &Account) -> Result<(), AccountError> {
        let _: () = self.query(cmd("ACL").arg("DELUSER").arg(&account.name)).await?;
        self.persist_accounts().await
    }

    async fn sync_replicas(&mut self, id: Option<&Id>) -> Result<(), AccountError> {
        for mut replica in self.replicas().await? {
            // The replica is read first, so that a lease that is created in between is not mistaken for a removed one.
            let on_replica = replica.lease_rules(id).await?;
            let on_primary = self.lease_rules(id).await?;
            for name in on_replica.keys().filter(|name| !on_primary.contains_key(*name)) {
                let _: () = replica.query(cmd("ACL").arg("DELUSER").arg(name)).await?;
            }
            for (name, rules) in on_primary
                .iter()
                .filter(|(name, rules)| on_replica.get(*name) != Some(rules))
            {
                if stored_timestamps(rules, LOCKED_MARK).next().is_some() {
                    // Deleting the account also terminates its sessions.
                    let _: () = replica.query(cmd("ACL").arg("DELUSER").arg(name)).await?;
                }
                replica.replace_rules(name, rules).await?;
            }
            if on_replica != on_primary {
                replica.persist_accounts().await?;
            }
        }
        Ok(())
    }
}

impl Redis {
    /// Returns the ACL rules of the account of the lease `id`, or of all lease accounts if `id` is `None`, by account
    /// name.
    async fn lease_rules(&mut self, id: Option<&Id>) -> Result<BTreeMap<String, Vec<String>>, AccountError> {
        let mut accounts = self.accounts().await?;
        accounts.retain(|name, _| {
            Id::from_account_name(name, &self.user).is_some_and(|lease_id| id.is_none_or(|id| *id == lease_id))
        });
        Ok(accounts)
    }

    fn holder_rule(&self, new: &NewLease<'_>) -> String {
        format!("{}:{})", self.marker_rule(), new.holder.encode())
    }

    /// Returns the ACL rules that grant the permissions of the Redis account `template`, without the admin commands.
    async fn permissions_of(&mut self, template: &str) -> Result<Vec<String>, AccountError> {
        let rules = self
            .rules(template)
            .await?
            .ok_or_else(|| missing_account_error(&self.address, template))?;
        let mut permissions = Vec::new();
        for rule in rules
            .into_iter()
            .filter(|rule| super::is_permission_rule(rule) && !rule.is_empty())
        {
            // A selector ends with its commands.
            match rule.strip_suffix(')').filter(|_| rule.starts_with(['+', '-'])) {
                Some(last) => permissions.extend([last.to_owned(), format!("{DENY_ADMIN_COMMANDS})")]),
                None => permissions.push(rule),
            }
        }
        permissions.push(DENY_ADMIN_COMMANDS.to_owned());
        Ok(permissions)
    }

    async fn apply_rules(&mut self, account: &Account, rules: &[String]) -> Result<(), AccountError> {
        let _: () = self
            .query(cmd("ACL").arg("SETUSER").arg(&account.name).arg(rules))
            .await?;
        self.persist_accounts().await
    }
}
