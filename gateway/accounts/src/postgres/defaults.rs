//! Makes the objects that a lease creates look as if its template account had created them. The template is the account
//! whose privileges the lease gets.

use std::collections::BTreeSet;

use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::Postgres;
use crate::AccountError;
use crate::lease::SetRole;

impl Postgres {
    /// Returns whether the sessions of a new lease should act as `template`, the account whose privileges the lease
    /// gets. They do so by switching their PostgreSQL role.
    pub(super) async fn should_switch_role(&self, template: &str, mode: SetRole) -> Result<bool, AccountError> {
        if mode != SetRole::Auto {
            return Ok(mode == SetRole::Always);
        }
        // The current user matters if it can create or owns objects, or if row security could distinguish it from its
        // members.
        let query = format!(
            "SELECT FROM pg_roles r WHERE rolname = {} AND (rolbypassrls OR rolcreatedb \
             OR has_database_privilege(r.oid, current_database(), 'CREATE') \
             OR EXISTS (SELECT FROM pg_namespace n WHERE has_schema_privilege(r.oid, n.oid, 'CREATE')) \
             OR EXISTS (SELECT FROM pg_shdepend WHERE refclassid = 'pg_authid'::regclass AND refobjid = r.oid AND deptype = 'o') \
             OR EXISTS (SELECT FROM pg_policy))",
            escape_literal(template)
        );
        Ok(!self.rows(&query).await?.is_empty())
    }

    /// Returns the statements that give a new account the default privileges of `template` in this database. They apply
    /// if a session does not act as `template`, as after `DISCARD ALL` on PostgreSQL 16.4.
    pub(super) async fn default_privilege_statements(
        &self,
        template: &str,
        account: &str,
    ) -> Result<String, AccountError> {
        let query = format!(
            "SELECT CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'FUNCTIONS' \
             WHEN 'T' THEN 'TYPES' WHEN 'n' THEN 'SCHEMAS' ELSE 'LARGE OBJECTS' END, n.nspname::text, \
             CASE WHEN a.grantee <> 0 THEN pg_get_userbyid(a.grantee)::text END, a.privilege_type, a.is_grantable \
             FROM pg_default_acl d LEFT JOIN pg_namespace n ON n.oid = d.defaclnamespace, aclexplode(d.defaclacl) a \
             WHERE d.defaclrole = to_regrole({})",
            escape_literal(&escape_identifier(template))
        );
        let account = escape_identifier(account);
        let alter = format!("ALTER DEFAULT PRIVILEGES FOR ROLE {account}");
        let mut revokes = BTreeSet::new();
        let mut grants = String::new();
        for row in self.rows(&query).await? {
            let (objects, privilege): (&str, &str) = (row.get(0), row.get(3));
            let schema = match row.get::<_, Option<&str>>(1) {
                Some(schema) => format!(" IN SCHEMA {}", escape_identifier(schema)),
                // An entry for all schemas replaces the built-in defaults, which let everybody run a new function.
                None => {
                    revokes.insert(format!("{alter} REVOKE ALL ON {objects} FROM PUBLIC; "));
                    String::new()
                }
            };
            let grantee = row
                .get::<_, Option<&str>>(2)
                .map_or("PUBLIC".to_owned(), escape_identifier);
            let option = if row.get(4) { " WITH GRANT OPTION" } else { "" };
            grants += &format!("{alter}{schema} GRANT {privilege} ON {objects} TO {grantee}{option}; ");
        }
        if grants.is_empty() {
            return Ok(grants);
        }
        let revokes: String = revokes.into_iter().collect();
        Ok(format!(
            "GRANT {account} TO CURRENT_USER; {revokes}{grants}REVOKE {account} FROM CURRENT_USER"
        ))
    }
}
