//! What the first pass knows about the surroundings of a value.

use std::sync::Arc;

use crate::envelopes::Failure;
use crate::fhir::FhirPlace;
use crate::field_names::looks_like_field_name;
use crate::json::is_identifier;
use crate::rules::Rule;
use crate::value_classes::ValueClass;

/// The place of a value in its document.
#[derive(Clone, Copy, Default)]
pub(crate) struct Place<'a> {
    pub(crate) name: &'a str,
    pub(crate) rule: Option<&'a Arc<Rule>>,
    pub(crate) person: Option<usize>,
    /// The person who stands beside the value in an enclosing object, as in `{"patient": {…}, "allergies": […]}`.
    pub(crate) neighbour: Option<usize>,
    pub(crate) is_fhir: bool,
    pub(crate) fhir: FhirPlace,
    /// Whether the value is a whole document, or an item of an array.
    pub(crate) is_item: bool,
    /// Whether this member is called `id`, and another one says whose record its object is.
    pub(crate) is_record_id: bool,
    /// Whether the value is in a list of people, with only wrappers such as `edges` and `node` in between.
    pub(crate) is_among_people: bool,
    /// Whether the value is in a member such as `visits`, with only such wrappers in between.
    pub(crate) is_among_things: bool,
    /// Whether that member is below a doctor, a ward or the like, so that its things can be anybody's.
    pub(crate) is_among_things_of_others: bool,
    /// Whether the value is in the record of a doctor or an institution, inside a person's.
    pub(crate) has_shared_dates: bool,
    /// Whether the member's name may be a value, as in a map from surnames to counts.
    pub(crate) may_be_value: bool,
    /// Whether the value stands beside a member such as `patients`.
    pub(crate) is_beside_people: bool,
    /// Whether it is inside an object whose `id` is nobody's, such as a ward.
    pub(crate) is_in_envelope: bool,
    /// Whether the value is a map that mostly has the keys of a map such as `patients` beside it.
    pub(crate) has_keys_of_people: bool,
    pub(crate) failure: Option<Failure>,
    /// Whether an enclosing object is certainly the record of its person.
    pub(crate) has_certain_person: bool,
    /// Whether the value is in a stored person's record, under a name that people and things can have.
    pub(crate) may_be_no_person: bool,
    /// Whether the value is in MongoDB's wrapper `$oid`.
    pub(crate) is_object_id: bool,
    /// Whether a link here leads to another page.
    pub(crate) is_page_link: bool,
    /// Whether the value stands beside the name or the birthday of its person.
    pub(crate) is_in_own_record: bool,
    /// Whether the value is the id or the name of an envelope, and so describes nobody.
    pub(crate) is_guarded: bool,
    /// Whether a name here is that of a thing or of another person, outside FHIR.
    pub(crate) has_other_name: bool,
    /// Whether a name here is that of a drug, or of a test or the like in a person's own record.
    pub(crate) names_thing: bool,
    /// Whether a name here is that of a record which is no person.
    pub(crate) is_name_of_record: bool,
    /// The class of a name here, if it is that of a place or a condition.
    pub(crate) thing_class: Option<ValueClass>,
    /// Whether the value is in a member such as `wards`, with only wrappers in between.
    pub(crate) is_among_wards: bool,
    /// Whether the value is in a member whose name a program learns if it is removed.
    pub(crate) has_named_parent: bool,
    /// The id of the patient to whom the enclosing FHIR reference leads.
    pub(crate) referenced_patient: Option<&'a str>,
}

impl Place<'_> {
    /// Returns the name of the member, unless that may be a value.
    pub(crate) fn printable_name(&self) -> &str {
        if is_identifier(self.name) && (!self.may_be_value || looks_like_field_name(self.name, false)) {
            self.name
        } else {
            "(unnamed)"
        }
    }
}
