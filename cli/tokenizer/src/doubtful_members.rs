//! Handles the members of which the rules do not say whether they describe a stored person.
//!
//! Either guess could be wrong: one shows an erased person, and the other removes somebody else's record. So a new rule
//! set removes such a member. In an earlier one it needs the person's key, and without that, the rest of the record stays.

use crate::document::{MemberName, Part};
use crate::envelopes::{is_field_of_outcome, is_group_of_people, is_type_of_other_range};
use crate::field_names::{embedded_subject, has_own_ids};
use crate::field_words::field_words;
use crate::implied_owners::Evidence;
use crate::json::Value;
use crate::notices::NoticeKind;
use crate::person_fields::PersonFields;
use crate::planner::{Place, Planner};
use crate::rules::normalize;

/// The words for the things in a record that have members or parents of their own, apart from wards and the like.
const ORGANIZATIONS: [&str; 8] = [
    "account",
    "company",
    "coverage",
    "employer",
    "insurance",
    "plan",
    "policy",
    "team",
];
/// The words for people that such things have too.
const PARTS_OF_THINGS: [&str; 5] = ["child", "children", "member", "parent", "partner"];
/// The most people who share a visit. A longer list is that of a ward.
const ATTENDEES_MAX: usize = 16;

/// Returns whether only its `name` suggests that a member of `parent` is one of the people, as with `owner` and
/// `ward.parent`. `is_record` says whether that parent is certainly somebody's record.
pub(crate) fn may_be_no_person(name: &str, parent: &str, is_record: bool) -> bool {
    match is_record {
        true => has_own_ids(name),
        false => {
            (has_own_ids(name) || PARTS_OF_THINGS.contains(&normalize(name).trim_end_matches('s')))
                && is_organization(parent)
        }
    }
}

fn is_organization(name: &str) -> bool {
    // A `treatment_plan` is none, and describes the people in it.
    let is_known = |word: &String| is_type_of_other_range(word) || ORGANIZATIONS.contains(&word.trim_end_matches('s'));
    let words = field_words(name);
    !words.is_empty() && words.iter().all(is_known)
}

/// The lengths of the planner's lists of people before an object.
pub(crate) struct PeopleCounts {
    people: usize,
    appearances: usize,
    shared_records: usize,
    list_members: usize,
}

impl Planner<'_> {
    /// Returns whether the object at `place` has such a name, and an `id` that nothing confirms as a stored person's.
    pub(crate) fn has_doubtful_id(&self, fields: &PersonFields<'_, '_>, place: Place<'_>) -> bool {
        place.may_be_no_person && fields.has_only_plain_id() && !fields.has_birthday && !fields.has_unclaimed_patient()
    }

    /// Returns whether the object at `place` is like an insurance, and would be somebody's only because of its `member`.
    pub(crate) fn has_doubtful_member(&self, members: &[(String, Value)], place: Place<'_>) -> bool {
        let objects = members.iter().filter(|(_, value)| value.is_object());
        let mut words = objects.filter_map(|(name, _)| embedded_subject(name));
        place.has_certain_person
            && words.next().is_some_and(|(word, _)| word == "member")
            && words.next().is_none()
            && is_organization(place.name)
            && self
                .rules
                .for_column("member.id")
                .is_some_and(|rule| rule.is_plain_person_id())
    }

    /// Returns whether an object with a list of people may be their visit. A session or a case can have a name too, so only
    /// its parent or its type can say that it is a ward.
    pub(crate) fn may_be_visit(
        &self,
        members: &[(String, Value)],
        fields: &PersonFields<'_, '_>,
        place: Place<'_>,
    ) -> bool {
        let is_ward = || {
            let is_type = |(name, _): &&(String, Value)| name == "type" || name == "__typename";
            let types = members.iter().filter(is_type).filter_map(|(_, value)| value.as_text());
            types.chain([place.name]).any(is_type_of_other_range) || self.is_request(Evidence::Staff)
        };
        fields.has_id
            && place.person.is_none()
            && self.keys.stores_people()
            && !fields.has_birthday
            && members.iter().any(|(name, _)| is_group_of_people(name))
            && (!fields.has_name || !fields.has_personal_name && !is_ward())
    }

    /// Removes a doubtful object with these `members`, and forgets the people whom it has added after the `counts`.
    pub(crate) fn remove_doubtful(
        &mut self,
        members: &[(String, Value)],
        place: Place<'_>,
        counts: PeopleCounts,
    ) -> Part {
        self.people.truncate(counts.people);
        self.appearances.truncate(counts.appearances);
        self.shared_records.truncate(counts.shared_records);
        self.list_members.truncate(counts.list_members);
        for (name, value) in members {
            self.note_removed_value(value, [name, ""], place.person);
        }
        let has_member = members.iter().any(|(name, _)| name == "member") && is_organization(place.name);
        let owner = if has_member { "member" } else { place.printable_name() };
        self.notices.add(NoticeKind::UndecidedId, &format!("{owner}.id"));
        self.notices.add_removed(place.printable_name());
        Part::Removed
    }

    /// Returns how many people have been noted so far.
    pub(crate) fn people_counts(&self) -> PeopleCounts {
        PeopleCounts {
            people: self.people.len(),
            appearances: self.appearances.len(),
            shared_records: self.shared_records.len(),
            list_members: self.list_members.len(),
        }
    }

    /// Makes the `members` that belong to nobody need the keys of the people who may have attended their visit.
    pub(crate) fn guard_members(&self, members: &mut [(MemberName, Part)], mut attendees: Vec<usize>) {
        attendees.dedup();
        if attendees.is_empty() || attendees.len() > ATTENDEES_MAX {
            return;
        }
        let describes_visit = |position: usize, _| {
            self.fields.get(position).is_some_and(|field| {
                field.person.is_none()
                    && !field.is_guarded
                    && !field.describes_page()
                    && !matches!(field.value.as_str(), "ok" | "success" | "true" if is_field_of_outcome(&field.rule.field))
            })
        };
        for (_, part) in members {
            if !part.has_records() && part.has_field_outside(&|_| true, false, &describes_visit) {
                let member = Part::record(attendees.iter().copied(), std::mem::replace(part, Part::Removed));
                *part = Part::Doubtful(Box::new(member));
            }
        }
    }
}
