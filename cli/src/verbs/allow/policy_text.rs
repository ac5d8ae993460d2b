//! Generates the Cedar file for `allow`.

use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::printable;
use symbolon_policy::Action;
use symbolon_wire::rights::ACT_FOR;

use super::certificates::Lifetimes;
use super::scope::Scope;
use super::{Allow, GENERATED_HEADER, Holder, Subject, format_utc_minute, suspension};

/// What a policy file says besides the options of the command.
pub(super) struct PolicyFile<'a> {
    pub(super) name: &'a str,
    pub(super) subject: &'a Subject,
    pub(super) resources: &'a [Scope],
    pub(super) expires_ms: u64,
    pub(super) lifetimes: Lifetimes,
    /// The id to which approvals and consents are limited, if the nodes can test it.
    pub(super) holder_id: Option<&'a str>,
}

impl PolicyFile<'_> {
    /// Returns the file's text.
    pub(super) fn text(&self, allow: &Allow) -> Result<String, Error> {
        let id = self.name.trim_end_matches(".cedar");
        let mut text = format!(
            "{GENERATED_HEADER}{}\n// {} {} {} until {}.\n",
            allow.renewal_arguments(),
            printable(&self.subject.identity.name),
            allow.verb_forms().1,
            allow.describe_access(),
            format_utc_minute(self.expires_ms)
        );
        if let Some(group) = &allow.suspend {
            return Ok(text + &suspension::policy(id, self.subject, group, &self.expiry())?);
        }
        for (number, resource) in self.resources.iter().enumerate() {
            let id = match number {
                0 => id.to_owned(),
                number => format!("{id}-{}", number + 1),
            };
            text += &self.policies_for(allow, &id, resource);
        }
        Ok(text)
    }

    /// Returns the policies for one resource. Their ids begin with `id`.
    fn policies_for(&self, allow: &Allow, id: &str, resource: &Scope) -> String {
        let action = allow.action().name();
        let browsing_actions: &[&str] = match allow.action() {
            Action::Read => &["list", "readMetadata"],
            _ => &[],
        };
        let Subject { scope, conditions, .. } = self.subject;
        let lifetime = self.lifetimes.annotation(resource);
        let mut text = String::new();
        if let Some(group) = &allow.for_people {
            text += &self.approvers_permit(&format!("{id}-consent"), group, ACT_FOR, resource);
        }
        let Some(group) = &allow.if_approved_by else {
            let actions = [&[action], browsing_actions].concat();
            return text + &self.permit((id, &lifetime), scope, &actions, resource, conditions);
        };
        let with_approval = [conditions, &["context.approvals >= 1".to_owned()][..]].concat();
        text += &self.permit((id, &lifetime), scope, &[action], resource, &with_approval);
        // This lets the agent request all secrets of a folder together.
        if !browsing_actions.is_empty() {
            text += &self.permit(
                (&format!("{id}-list"), ""),
                scope,
                browsing_actions,
                resource,
                conditions,
            );
        }
        text += &self.approvers_permit(&format!("{id}-approve"), group, action, resource);
        // Permits add up, so only a forbid keeps a wider policy from lifting the requirement. It does not expire, because
        // the wider policy would apply from that day on.
        if !allow.is_implied(resource) {
            // An agent that is invited again has another id, but its groups give it the same permits.
            let subject_conditions = match self.subject.holder {
                Holder::Agent(_) => &[][..],
                _ => conditions,
            };
            let conditions = [subject_conditions, &["context.approvals < 1".to_owned()]].concat();
            text += &format!(
                "@id(\"{id}-approval-required\")\nforbid(\n  {scope},\n  action == Action::\"{action}\",\n  {resource}\n) when {{\n  {}\n}};\n",
                conditions.join(" &&\n  ")
            );
        }
        text
    }

    /// Returns the policy that lets the people in `group` approve `action` for the subject.
    fn approvers_permit(&self, id: &str, group: &str, action: &str, resource: &Scope) -> String {
        let mut conditions = vec![
            format!("context.approvedAction == \"{action}\""),
            format!("context.holder == \"{}\"", printable(&self.subject.identity.name)),
        ];
        conditions.extend(self.holder_id.map(|id| format!("context.holderId == \"{id}\"")));
        let scope = format!("principal in Group::\"{group}\"");
        self.permit((id, ""), &scope, &["approve"], resource, &conditions)
    }

    fn permit(
        &self,
        (id, annotation): (&str, &str),
        scope: &str,
        actions: &[&str],
        resource: &Scope,
        conditions: &[String],
    ) -> String {
        let actions: Vec<String> = actions.iter().map(|action| format!("Action::\"{action}\"")).collect();
        let (actions, conditions) = (
            actions.join(", "),
            [conditions, &[self.expiry()]].concat().join(" &&\n  "),
        );
        format!(
            "@id(\"{id}\"){annotation}\npermit(\n  {scope},\n  action in [{actions}],\n  {resource}\n) when {{\n  {conditions}\n}};\n"
        )
    }

    fn expiry(&self) -> String {
        format!(
            "context.logTime < {} // {}",
            self.expires_ms,
            format_utc_minute(self.expires_ms)
        )
    }
}
