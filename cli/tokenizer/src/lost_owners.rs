//! Finds the objects whose person is in a list, as in `{"identifiers": [{"mrn": 7}], "diagnosis": "B20"}`. If that list
//! only lost its item, the values beside it would still describe an erased person.

use crate::document::{MemberName, Part};
use crate::envelopes::{is_field_of_outcome, is_group_of_people, is_wrapper};
use crate::field_names::{embedded_subject, is_subject_of_record};
use crate::field_words::ends_with_word;
use crate::implied_owners::Evidence;
use crate::name_owners::is_role_at_work;
use crate::stand_ins::StandInWriter;

impl StandInWriter<'_> {
    /// Returns whether `part` is an object that would still describe a person whom one of its lists loses.
    pub(crate) fn has_lost_owner(&self, part: &Part) -> bool {
        matches!(part, Part::Object(members) if self.have_lost_owner(members))
    }

    /// Returns whether some key is missing, and one of `members` has records that remain.
    pub(crate) fn keep_some_records(&self, members: &[(MemberName, Part)]) -> bool {
        let remains = |(name, part): &(MemberName, Part)| {
            part.has_records()
                && !part.is_withheld(self.people)
                && !self.loses_its_people(name.printable().unwrap_or_default(), part)
        };
        self.lacks_key && members.iter().any(remains)
    }

    /// Returns whether some of an object's `members` have values that are nobody's, and the others lose their people.
    pub(crate) fn have_lost_owner(&self, members: &[(MemberName, Part)]) -> bool {
        if !self.lacks_key {
            return false;
        }
        let may_have_owner = |(name, part): &(MemberName, Part)| {
            !part.has_records() || name.printable().is_some_and(|name| !has_page(name))
        };
        // A list such as `identifiers` names the object's person, even if its visits or contacts name others.
        let loses_subject = |(name, part): &(MemberName, Part)| {
            let is_subject = |name: &&str| has_identifiers(name) || embedded_subject(name).is_some() && !has_page(name);
            let name = name.printable().filter(is_subject);
            name.is_some_and(|name| part.has_records() && self.loses_its_people(name, part))
        };
        let has_lost_subject = members.iter().any(loses_subject);
        let is_unowned = |position: usize, _| {
            self.fields.get(position).is_some_and(|field| {
                // Beside a person's identifiers, a `status` is theirs.
                let is_outcome = !has_lost_subject && is_field_of_outcome(&field.rule.field);
                field.person.is_none() && !field.is_fhir && !field.is_guarded && !field.describes_page() && !is_outcome
            })
        };
        let has_unowned_value =
            |part: &Part| !part.has_records() && part.has_field_outside(&|_| true, false, &is_unowned);
        (has_lost_subject || members.iter().all(may_have_owner) && self.lose_their_people(members))
            && members.iter().any(|(_, part)| has_unowned_value(part))
    }

    /// Returns whether one of a list's `items` is a withheld record, or is the only one with a person, as the section of a
    /// document can be.
    pub(crate) fn lack_their_person(&self, items: &[Part]) -> bool {
        let mut holders = items.iter().filter(|item| item.has_records());
        items
            .iter()
            .any(|item| matches!(item, Part::Record(..)) && item.is_withheld(self.people))
            || holders
                .next()
                .is_some_and(|only| holders.next().is_none() && only.is_withheld(self.people))
    }

    /// Returns whether `members` lose their `patient`, and the others are like its `author`.
    pub(crate) fn have_only_staff_left(&self, members: &[(MemberName, Part)]) -> bool {
        let is_lost = |(name, part): &(MemberName, Part)| {
            name.printable().is_some_and(is_subject_of_record) && part.is_withheld(self.people)
        };
        self.lacks_key
            && members.iter().any(is_lost)
            && members
                .iter()
                .all(|member| is_lost(member) || member.0.printable().is_some_and(is_role_at_work))
    }

    /// Returns whether `members` have records, all of which are in lists that lose them.
    fn lose_their_people(&self, members: &[(MemberName, Part)]) -> bool {
        let mut holders = members.iter().filter(|(_, part)| part.has_records()).peekable();
        holders.peek().is_some()
            && holders.all(|(name, part)| self.loses_its_people(name.printable().unwrap_or_default(), part))
    }

    fn loses_its_people(&self, name: &str, part: &Part) -> bool {
        match part {
            Part::Array {
                items,
                has_answers: false,
                ..
            } => {
                let is_lost = |item: &Part| item.is_withheld(self.people) || self.loses_its_people("", item);
                let mut records = items.iter().filter(|item| item.has_records());
                // One person can have several identifiers.
                match has_identifiers(name) {
                    true => records.any(is_lost),
                    false => records.all(is_lost),
                }
            }
            Part::Object(members) => self.lose_their_people(members),
            _ => false,
        }
    }
}

fn has_identifiers(name: &str) -> bool {
    name.eq_ignore_ascii_case("ids") || ends_with_word(name.trim_end_matches('s'), "identifier")
}

/// Returns whether a member of this `name` has the records of a page or a ward, which has only one person by chance.
fn has_page(name: &str) -> bool {
    is_wrapper(name) || is_group_of_people(name) || name == "hits" || Evidence::of_name(name) == Evidence::Things
}
