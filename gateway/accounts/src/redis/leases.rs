//! Leases on Redis and Valkey. The holder is stored as a selector that allows nothing. Times are stored as *marks*,
//! which look like password hashes but match no password that anybody can find. The server rejects a whole command that
//! removes a missing hash, so a late command changes nothing once an account is locked.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use redis::cmd;

use super::{Redis, password_rule};
use crate::AccountError;
use crate::lease::{Account, Id, LeaseMetadata, Leases, New, no_account};

/// The first digits of the marks for the expiry time, and for the time at which the account was locked.
const EXPIRY_MARK: char = 'e';
const LOCKED_MARK: char = 'f';
/// The rule that denies the admin commands, with which a lease could keep itself alive.
const DENY_ADMIN_COMMANDS: &str = "-@admin";

/// Returns the rule that adds a mark (`#`) or removes it (`!`).
fn mark(operator: char, kind: char, at_s: u64) -> String {
    format!("{operator}{kind}{at_s:063}")
}

fn marked_times(rules: &[String], kind: char) -> impl Iterator<Item = u64> {
    rules
        .iter()
        .filter_map(move |rule| rule.strip_prefix('#')?.strip_prefix(kind)?.parse().ok())
}

#[async_trait]
impl Leases for Redis {
    async fn prepare(&mut self) -> Result<(), AccountError> {
        Ok(())
    }

    /// Returns false, because a lease gets a copy of the account's rules without the admin commands.
    async fn has_admin_rights(&mut self, _: &str) -> Result<bool, AccountError> {
        Ok(false)
    }

    async fn check_leasable(&mut self, _: &str) -> Result<Vec<String>, AccountError> {
        Ok(Vec::new())
    }

    async fn leases(&mut self, id: Option<&Id>) -> Result<(u64, Vec<Account>), AccountError> {
        self.go_to_primary().await?;
        let now_us = self
            .info()
            .await?
            .get("server_time_usec")
            .and_then(|time| time.parse::<u64>().ok());
        let no_time = || {
            AccountError::new(
                format!("{} does not tell its time", self.address),
                "leases need Redis 7 or later, or Valkey",
            )
        };
        let now_s = now_us.ok_or_else(no_time)? / 1_000_000;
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
        let selector = format!("{}:", self.mark());
        let account = |(name, rules): (String, Vec<String>)| {
            let holders: BTreeSet<&str> = rules.iter().filter_map(|rule| rule.strip_prefix(&selector)).collect();
            Some(Account {
                id: Id::of_account(&name, &self.user)?,
                sessions: sessions.get(&name).copied().unwrap_or_default(),
                name,
                is_open: rules.iter().any(|rule| rule == "on"),
                marks: LeaseMetadata {
                    // If two holders have requested the same name concurrently, it belongs to neither.
                    holder: holders.first().filter(|_| holders.len() == 1).map(ToString::to_string),
                    like: None,
                    end: marked_times(&rules, EXPIRY_MARK).max(),
                    shut: marked_times(&rules, LOCKED_MARK).min(),
                },
                now_s,
            })
        };
        Ok((now_s, accounts.into_iter().filter_map(account).collect()))
    }

    /// Creates the account disabled, without a password or permissions.
    async fn create(&mut self, new: &New<'_>, end_s: u64) -> Result<(), AccountError> {
        self.permissions_of(new.like).await?;
        let rules = [mark('#', EXPIRY_MARK, end_s), self.holder(new)];
        self.ask(cmd("ACL").arg("SETUSER").arg(new.id.account(&self.user)).arg(&rules))
            .await
    }

    async fn equip(&mut self, account: &Account, new: &New<'_>) -> Result<Vec<AccountError>, AccountError> {
        let end_s = account.marks.end.unwrap_or_default();
        let mut rules = vec![mark('!', EXPIRY_MARK, end_s), "reset".to_owned(), "on".to_owned()];
        rules.extend([
            mark('#', EXPIRY_MARK, end_s),
            password_rule(new.password),
            self.holder(new),
        ]);
        rules.extend(self.permissions_of(new.like).await?);
        self.apply_rules(account, &rules).await?;
        Ok(Vec::new())
    }

    async fn extend(&mut self, account: &Account, end_s: u64) -> Result<(), AccountError> {
        let old = mark('!', EXPIRY_MARK, account.marks.end.unwrap_or_default());
        self.apply_rules(account, &[old, mark('#', EXPIRY_MARK, end_s)]).await
    }

    async fn shut(&mut self, account: &Account, at_s: u64) -> Result<(), AccountError> {
        let rules = ["off".to_owned(), "resetpass".to_owned(), mark('#', LOCKED_MARK, at_s)];
        self.apply_rules(account, &rules).await
    }

    async fn kill(&mut self, account: &Account) -> Result<(), AccountError> {
        self.ask(cmd("CLIENT").arg("KILL").arg("USER").arg(&account.name)).await
    }

    async fn remove(&mut self, account: &Account) -> Result<(), AccountError> {
        let _: () = self.ask(cmd("ACL").arg("DELUSER").arg(&account.name)).await?;
        self.keep().await
    }

    async fn mirror(&mut self, id: Option<&Id>) -> Result<(), AccountError> {
        for mut replica in self.replicas().await? {
            // The replica is read first, so that a lease that is created in between is not mistaken for a removed one.
            let on_replica = replica.lease_rules(id).await?;
            let on_primary = self.lease_rules(id).await?;
            for name in on_replica.keys().filter(|name| !on_primary.contains_key(*name)) {
                let _: () = replica.ask(cmd("ACL").arg("DELUSER").arg(name)).await?;
            }
            for (name, rules) in on_primary
                .iter()
                .filter(|(name, rules)| on_replica.get(*name) != Some(rules))
            {
                if marked_times(rules, LOCKED_MARK).next().is_some() {
                    // This ends its sessions too.
                    let _: () = replica.ask(cmd("ACL").arg("DELUSER").arg(name)).await?;
                }
                replica.set(name, rules).await?;
            }
            if on_replica != on_primary {
                replica.keep().await?;
            }
        }
        Ok(())
    }
}

impl Redis {
    /// Returns the rules of one lease's account, or of all such accounts.
    async fn lease_rules(&mut self, id: Option<&Id>) -> Result<BTreeMap<String, Vec<String>>, AccountError> {
        let mut all = self.accounts().await?;
        all.retain(|name, _| {
            Id::of_account(name, &self.user).is_some_and(|lease_id| id.is_none_or(|id| *id == lease_id))
        });
        Ok(all)
    }

    fn holder(&self, new: &New<'_>) -> String {
        format!("{}:{})", self.mark(), new.holder.word())
    }

    /// Returns the rules that say what an account may do, without the admin commands.
    async fn permissions_of(&mut self, like: &str) -> Result<Vec<String>, AccountError> {
        let all = self.rules(like).await?.ok_or_else(|| no_account(&self.address, like))?;
        let mut rights = Vec::new();
        for rule in all
            .into_iter()
            .filter(|rule| super::is_permission_rule(rule) && !rule.is_empty())
        {
            // A selector ends with its commands.
            match rule.strip_suffix(')').filter(|_| rule.starts_with(['+', '-'])) {
                Some(last) => rights.extend([last.to_owned(), format!("{DENY_ADMIN_COMMANDS})")]),
                None => rights.push(rule),
            }
        }
        rights.push(DENY_ADMIN_COMMANDS.to_owned());
        Ok(rights)
    }

    async fn apply_rules(&mut self, account: &Account, rules: &[String]) -> Result<(), AccountError> {
        let _: () = self
            .ask(cmd("ACL").arg("SETUSER").arg(&account.name).arg(rules))
            .await?;
        self.keep().await
    }
}
