//! Handles the members of which the rules do not say whether they describe a stored person.
//!
//! Either guess could be wrong: one shows an erased person, and the other removes somebody else's record. So such a member
//! needs the person's key, and without it, the rest of the record stays.

use crate::document::{MemberName, Part};
use crate::field_names::{embedded_subject, has_own_ids};
use crate::json::Value;
use crate::person_fields::PersonFields;
use crate::planner::{Place, Planner};
use crate::rules::{Rules, normalize};

/// The words for people that wards, plans and companies have too.
const PARTS_OF_THINGS: [&str; 5] = ["child", "children", "member", "parent", "partner"];
/// The most people who share a visit. A longer list is that of a ward.
const ATTENDEES_MAX: usize = 16;

impl Planner<'_> {
    /// Returns whether only its name suggests that the object at `place`, inside somebody's record, is one of the people,
    /// as with `owner` and `ward.parent`.
    pub(crate) fn may_have_id_of_other_range(&self, fields: &PersonFields<'_, '_>, place: Place<'_>) -> bool {
        let is_part_of_thing =
            || !place.is_in_own_record && PARTS_OF_THINGS.contains(&normalize(place.name).trim_end_matches('s'));
        place.has_certain_person
            && !place.is_fhir
            && self.keys.stores_people()
            && fields.has_only_plain_id()
            && !fields.has_birthday
            && !fields.has_unclaimed_patient()
            && (has_own_ids(place.name) || is_part_of_thing())
    }

    /// Makes the `members` that belong to nobody need the keys of the people who may have attended their visit.
    pub(crate) fn guard_members(&self, members: &mut [(MemberName, Part)], attendees: &[usize]) {
        if attendees.is_empty() || attendees.len() > ATTENDEES_MAX {
            return;
        }
        let describes_visit = |position: usize, _| {
            let field = self.fields.get(position);
            field.is_some_and(|field| field.person.is_none() && !field.is_guarded && !field.describes_page())
        };
        for (_, part) in members {
            if !part.has_records() && part.has_field_outside(&|_| true, false, &describes_visit) {
                let member = Part::record(attendees.iter().copied(), std::mem::replace(part, Part::Removed));
                *part = Part::Doubtful(Box::new(member));
            }
        }
    }
}

/// Returns whether the only person among the `members` of an object is called `member`, and no rule confirms that.
pub(crate) fn has_only_unconfirmed_member(members: &[(String, Value)], rules: &Rules) -> bool {
    let objects = members.iter().filter(|(_, value)| value.is_object());
    let mut words = objects.filter_map(|(name, _)| embedded_subject(name));
    words.next().is_some_and(|(word, _)| word == "member")
        && words.next().is_none()
        && rules
            .for_column("member.id")
            .is_some_and(|rule| rule.is_plain_person_id())
}
