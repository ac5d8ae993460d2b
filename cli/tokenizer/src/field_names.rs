//! What the name of a field says: whether it has a person, and which kind of value.

use crate::csv::KNOWN_COLUMN_SCORE;
use crate::envelopes::{is_named_thing, is_type_of_other_range};
use crate::field_words::field_words;
use crate::name_owners::has_other_owner;
use crate::person_fields::is_named_id;
use crate::rules::{Kind, Rule, normalize};

/// The words for people. A field of such a name, alone or followed by `id`, says whose record it is.
const PEOPLE: &str =
    "patient pat person customer client member employee emp user contact subject kunde kunden mrn bene subj usubj";
/// Those of these words that often mean something else, such as the clerk who entered a row, or a ticket's title.
pub(crate) const DOUBTFUL_PEOPLE: [&str; 3] = ["user", "contact", "subject"];
/// The words for the people who appear inside another person's record.
const RELATED_PEOPLE: &str = "spouse partner child children parent mother father guardian dependent dependant relative sibling brother sister twin familymember householdmember relatedpatient doctor physician nurse manager owner author";
/// Those of these words whose people have ids of their own.
const STAFF: [&str; 7] = [
    "doctor",
    "physician",
    "nurse",
    "accountmanager",
    "accountowner",
    "caremanager",
    "casemanager",
];
/// Words that are common in the headings of columns, and rare in people's names.
const HEADING_WORDS: &str = "age at by date day department doctor group id level month no nr of rate reason result room \
                             score time value ward year";
/// The beginnings that do not change what kind of personal value a field has.
const PERSONAL_PREFIXES: &str = "patient pat pt bene member customer client preferred legal";
/// The members of a person's record that have somebody else, with an id from another range.
const OTHER_ROLES: [&str; 3] = ["author", "user", "contact"];
/// Field names, and their kinds. The first entry that matches decides, and `*` matches anything.
const KINDS_BY_NAME: [(&str, &str); 8] = [
    (
        "birthday",
        "dob dateofbirth birthdate birthdatetime birthday born geburtsdatum geburtstag",
    ),
    (
        "keep",
        "object typename type status gender sex code diagnosis icd icd10 amount currency count total totalsize totalcount done \
         hasmore hasnext hasnextpage haspreviouspage page perpage pagesize pagenumber totalpages totalitems totalelements limit offset country state unit quantity weight gewicht height active livemode \
         paid category priority",
    ),
    (
        "name",
        "name first last middle maiden given family surname nickname firstname lastname middlename maidenname \
         givenname familyname fullname patientname customername displayname vorname nachname forename fname lname mname \
         forenames firstnames givennames middlenames namefirst namelast namemiddle firstnm lastnm middlenm",
    ),
    (
        "id",
        "*email emailaddress *mail username login passport drivers iban uuid guid encounter taxcode fiscalcode \
         *cursor *pagetoken nexttoken continuationtoken",
    ),
    (
        "alias",
        "*address *street streetaddress line1 line2 addressline1 addressline2 addline1 addline2 address1 address2 city zip zipcode postcode postalcode \
         birthplace strasse straße ort plz",
    ),
    (
        "number",
        "ssn *phone mobile fax telefon tel *number socialsecurity card",
    ),
    ("link", "*url link href next previous prev *nextlink *deltalink"),
    (
        "text",
        "note notes comment comments history description message summary text remarks bemerkung",
    ),
];

/// Rates a cell as a column's name, for [`RecordReader::next_record`](crate::RecordReader::next_record).
pub fn header_score(cell: &str) -> usize {
    let is_name = cell.contains(char::is_alphabetic) && !cell.contains([',', ';', '\t', '|', '@', '{']);
    let name = normalize(cell);
    let is_known = kind_by_name(&name).is_some() || names_person(&name) || name == "id";
    match is_name {
        // `12 Main Street` is a value.
        true if is_known && !(cell.starts_with(char::is_numeric) && name.ends_with("street")) => KNOWN_COLUMN_SCORE,
        true if cell.contains('_') => KNOWN_COLUMN_SCORE / 2,
        _ => usize::from(is_name),
    }
}

/// Returns whether `name` is written like the name of a field, and not like that of a person. `has_capitals` says whether
/// other fields are written in capitals.
pub(crate) fn looks_like_field_name(name: &str, has_capitals: bool) -> bool {
    let name = name.trim();
    let is_field_word = |word: &str| {
        let word = word.to_lowercase();
        kind_by_name(&word).is_some() || names_person(&word) || HEADING_WORDS.split(' ').any(|known| known == word)
    };
    let is_surname = |word: &str| ["day", "page", "ward"].contains(&&*word.to_lowercase());
    let words: Vec<&str> = name
        .split(|sign: char| !sign.is_alphabetic())
        .filter(|word| !word.is_empty())
        .collect();
    let is_one_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let mut without_particles = ["Mc", "Mac", "De", "Di", "La", "Le", "Van"]
        .iter()
        .filter_map(|start| name.strip_prefix(start));
    let stem = without_particles.find(|rest| rest.starts_with(char::is_uppercase));
    let has_inner_capital = stem.unwrap_or(name).chars().skip(1).any(char::is_uppercase);
    match words.as_slice() {
        words if words.iter().all(|word| is_field_word(word)) => true,
        _ if is_one_word && !name.contains(char::is_lowercase) => has_capitals || name.contains('_'),
        _ if is_one_word => name.starts_with(char::is_lowercase) || has_inner_capital || name.contains('_'),
        [_, last] => is_field_word(last) && !is_surname(last),
        _ => false,
    }
}

/// Returns whether the heading of a column is like `Ann Smith` or `12 Main Street`.
pub(crate) fn may_be_personal_heading(heading: &str) -> bool {
    const EVENT_WORDS: &str = "admission appointment death discharge due end entry exit expiry from on seen sent start to \
                               until up visit";
    let words: Vec<&str> = heading.split([' ', ',']).filter(|word| !word.is_empty()).collect();
    let is_name = |word: &&str| {
        let letters = normalize(word);
        let is_about_event =
            letters.len() > 5 && letters.ends_with("ed") || EVENT_WORDS.split(' ').any(|known| known == letters);
        word.starts_with(char::is_uppercase)
            && word.contains(char::is_lowercase)
            && !is_about_event
            && !looks_like_field_name(&letters.to_uppercase(), false)
    };
    match *words {
        [number, _, .., last] if number.parse::<u32>().is_ok() => last.eq_ignore_ascii_case("street"),
        _ => (2..=3).contains(&words.len()) && words.iter().all(is_name) && kind_by_name(&normalize(heading)).is_none(),
    }
}

/// Returns whether a field of dates is like `BENE_BIRTH_DT`, and unlike `birth_time` or `mother_dob`.
pub(crate) fn names_own_birthday(name: &str) -> bool {
    let words = field_words(name);
    let has = |wanted: &[&str]| words.iter().any(|word| wanted.contains(&word.as_str()));
    (has(&["dob"]) || has(&["birth"]) && has(&["date", "dt", "dttm", "day", "of"])) && !has_other_owner(name)
}

/// Returns the kind of personal value that the names of a field and of its parent suggest. The parent's name is empty if
/// that is the person's own object.
pub(crate) fn personal_kind([name, parent]: [&str; 2]) -> Option<Kind> {
    let (name, parent) = (normalize(name), normalize(parent));
    // FHIR's extensions name the type of their value.
    let parent = match parent.as_str() {
        "valueidentifier" => "identifier",
        "valuecontactpoint" => "telecom",
        "valueaddress" => "address",
        "valuehumanname" => "name",
        parent => parent,
    };
    let kind = match (name.as_str(), parent) {
        ("value", "identifier") => "id",
        ("value", "telecom") | ("line" | "text", "address") => "alias",
        ("text", "name") => "name",
        // A drug has a name too.
        ("name" | "first" | "last" | "middle" | "family", parent) if !matches!(parent, "" | "name") => return None,
        ("mrn", _) => "id",
        (name, _) => kind_by_name(name)?,
    };
    Kind::named(kind).filter(|kind| !matches!(kind, Kind::Keep | Kind::Link | Kind::Text))
}

/// Returns whether a field is named like a person's name or birthday. A `name`, a `first` or a `family` can be anything's.
pub fn suggests_identity(name: &str) -> bool {
    match personal_kind([name, ""]) {
        Some(Kind::Name) => normalize(name).ends_with("name") && !is_plain_name(name),
        kind => matches!(kind, Some(Kind::Date(_))),
    }
}

/// Returns the name of a field without the ending in `last_name2`, `Passport No`, `identifiers` or `addresses`.
pub(crate) fn stem_of(name: &str) -> &str {
    let name = name.trim_end_matches(char::is_numeric).trim_end_matches('.');
    let singular = name
        .strip_suffix("es")
        .filter(|stem| stem.ends_with("ss"))
        .or(name.strip_suffix('s'));
    let without_number = || {
        ["_no", " no", "No", "_NO", " NO"]
            .iter()
            .find_map(|end| name.strip_suffix(end))
    };
    singular.or_else(without_number).unwrap_or(name)
}

/// Returns the kind of personal value that a member such as `value`, `code` or `text` has under this `parent`.
pub(crate) fn kind_of_parent(parent: &str) -> Option<Kind> {
    let parent = normalize(parent);
    // Platelets have a number too, and results can be the first or the last.
    let is_ambiguous = |name: &str| {
        name.ends_with("number") && (name == "number" || !has_fixed_format(name))
            || ["first", "last", "middle", "given", "encounter"].contains(&name)
    };
    let mut names = [&*parent, stem_of(&parent)].into_iter();
    let is_document = |name: &str| {
        const DOCUMENTS: &str = "insurance licence license national passport policy record tax";
        let stem = ["id", "no", "number"].iter().find_map(|end| name.strip_suffix(end));
        stem.is_some_and(|stem| names_person(stem) || DOCUMENTS.split(' ').any(|word| stem.ends_with(word)))
    };
    names.find_map(|name| match name {
        "telecom" => Some(Kind::Alias),
        _ if name == "identifier" || is_document(name) => Some(Kind::Id),
        _ if name.strip_suffix("name").is_some_and(is_word_for_related_person) => Some(Kind::Name),
        _ => personal_kind([name, ""]).filter(|_| !is_ambiguous(name)),
    })
}

/// Returns whether a normalized `name` only says which of several addresses or numbers follows.
pub(crate) fn is_label_of_item(name: &str) -> bool {
    const LABELS: &str =
        "billing business cell default home main office other personal primary private secondary shipping work";
    name.bytes().all(|byte| byte.is_ascii_digit()) || LABELS.split(' ').any(|label| label == name)
}

/// Returns whether a normalized `parent` is an email or a card, whose `text` is more often a message than an identifier.
pub(crate) fn has_own_text(parent: &str) -> bool {
    ["mail", "card"]
        .iter()
        .any(|word| parent.trim_end_matches('s').ends_with(word))
}

/// Returns whether a field is called `name` or the like, which says nothing about what has that name.
pub(crate) fn is_plain_name(name: &str) -> bool {
    name == "name" || ["name", "displayname"].contains(&&*normalize(name))
}

/// Returns whether a field is called `full_name`. That suggests a person, unless its record is known to be a thing.
pub(crate) fn is_full_name(name: &str) -> bool {
    name.starts_with(['f', 'F']) && normalize(name) == "fullname"
}

/// Returns whether `rule` keeps the personal field `name` only because of its last word, as `code` does for `postal.code`.
pub(crate) fn is_kept_by_accident(name: &str, rule: &Rule) -> bool {
    let kind_of = |name: &str| kind_by_name(&normalize(name));
    // `Unit #` is a record number.
    let is_number = name.trim_end().ends_with('#') && !rule.field.ends_with('#');
    let is_code_of_person = || {
        let owners = ["insurance", "member", "nhs", "passport", "patient", "policy"];
        normalize(&rule.field) == "code"
            && normalize(name)
                .strip_suffix("code")
                .is_some_and(|owner| owners.contains(&owner))
    };
    rule.keeps_values()
        && kind_of(&rule.field) == Some("keep")
        && (is_number || is_code_of_person() || kind_of(name).is_some_and(|kind| kind != "keep"))
}

pub(crate) fn kind_by_name(name: &str) -> Option<&'static str> {
    kind_by_whole_name(name).or_else(|| {
        let mut rests = PERSONAL_PREFIXES
            .split(' ')
            .filter_map(|prefix| name.strip_prefix(prefix));
        rests.find_map(|rest| match rest {
            "mrn" => Some("id"),
            rest => kind_by_whole_name(rest).filter(|kind| !["keep", "link", "text"].contains(kind)),
        })
    })
}

fn kind_by_whole_name(name: &str) -> Option<&'static str> {
    let matches = |pattern: &str| {
        pattern
            .strip_prefix('*')
            .map_or(name == pattern, |end| name.ends_with(end))
    };
    let entry = KINDS_BY_NAME
        .iter()
        .find(|(_, patterns)| patterns.split_whitespace().any(matches));
    entry.map(|(kind, _)| *kind)
}

/// Returns whether a parameter, or the segment of a path, with this name is followed by a person's id.
pub fn precedes_person(name: &str) -> bool {
    let name = normalize(name);
    is_word_for_people(&name) || names_person(&name)
}

/// Returns whether a member of this name only selects records. A patient's `conditions` are stored.
pub fn has_conditions(name: &str) -> bool {
    ["where", "filter", "filters", "criteria", "selector", "query"].contains(&name.trim_start_matches('$'))
}

/// Returns whether an object under this name is the person whom the members beside it describe.
pub(crate) fn is_subject_of_record(name: &str) -> bool {
    let name = normalize(name);
    PEOPLE.split(' ').any(|word| word == name) && !DOUBTFUL_PEOPLE.contains(&&*name)
}

/// Returns the word for the person whom an API has embedded under this name, as in `patient`, `patients`, `Patient__r` or
/// `patientByPatientId`, and whether the object may be only an appendix with an id of its own, as `patient_details` may.
pub(crate) fn embedded_subject(name: &str) -> Option<(String, bool)> {
    // This runs for each member that is an object, so it avoids the cost of splitting most names.
    let start = name.trim_start_matches(|sign: char| !sign.is_alphanumeric()).get(..3)?;
    PEOPLE.split(' ').find(|word| word[..3].eq_ignore_ascii_case(start))?;
    if is_subject_of_record(name) {
        return Some((normalize(name), false));
    }
    let mut words = field_words(name).into_iter();
    let word = words.next()?.trim_end_matches('s').to_owned();
    let rest: Vec<String> = words.take_while(|word| word != "by").collect();
    let may_be_appendix = match rest.concat().as_str() {
        "" | "id" | "r" | "ref" | "obj" | "object" => false,
        "info" | "detail" | "details" | "data" | "record" | "summary" => true,
        _ => return None,
    };
    is_subject_of_record(&word).then_some((word, may_be_appendix))
}

/// Returns whether a person under this name is the one whom the object around them is about, if they have a birthday.
pub(crate) fn is_role_of_subject(name: &str) -> bool {
    const ROLES: &str = "applicant beneficiary claimant insured owner participant resident student subject";
    ROLES.split(' ').any(|role| role.eq_ignore_ascii_case(name))
}

/// Returns whether a field is like `student_id` or `resident_id`.
pub fn refers_to_subject(name: &str) -> bool {
    normalize(name).strip_suffix("id").is_some_and(is_role_of_subject)
}

/// Returns whether a list of this name has the people whom the object around it is about.
pub(crate) fn is_word_for_attendees(name: &str) -> bool {
    ["attendee", "participant", "subject"].contains(&normalize(name).trim_end_matches('s'))
}

/// Returns whether databases and queues use this word for any record, and not only for a patient's things.
pub fn is_word_for_any_record(name: &str) -> bool {
    const WORDS: [&str; 7] = ["result", "document", "event", "message", "report", "sample", "test"];
    WORDS
        .iter()
        .any(|word| name.trim_end_matches('s').eq_ignore_ascii_case(word))
}

/// Returns whether an object under this name is a person.
pub fn is_word_for_person(name: &str) -> bool {
    precedes_person(name) || is_word_for_related_person(&normalize(name))
}

/// Returns whether a normalized name is that of a person inside another one's record.
pub(crate) fn is_word_for_related_person(name: &str) -> bool {
    let singular = name.trim_end_matches('s');
    RELATED_PEOPLE.split(' ').any(|word| singular.ends_with(word))
}

/// Returns whether `name` is that of a person's relatives, who can have records of their own.
pub fn is_word_for_relative(name: &str) -> bool {
    is_word_for_related_person(&normalize(name)) && !has_own_ids(name)
}

/// Returns whether a field such as `mother_id` has the id of a relative.
pub fn refers_to_relative(field: &str) -> bool {
    is_foreign_key(field) && field_words(field).iter().any(|word| is_word_for_relative(word))
}

/// Returns whether programs check the form of the number in a field with this normalized name. Any other number gets a
/// token, because other digits could pass for a result or a drug's code, and would not join with a field called `…_id`.
pub(crate) fn has_fixed_format(name: &str) -> bool {
    const WORDS: &str = "phone telefon mobil fax contact ssn social account insurance nhs";
    // Platelets and cardiac results have numbers too.
    let stem = ["number", "no", "nr"].iter().find_map(|end| name.strip_suffix(end));
    let has_short_word = ["tel", "card"].iter().any(|word| stem.unwrap_or(name).ends_with(word));
    name == "number" || has_short_word || WORDS.split(' ').any(|word| name.contains(word))
}

pub(crate) fn is_other_role(name: &str) -> bool {
    OTHER_ROLES.contains(&normalize(name).trim_end_matches('s'))
}

/// Returns whether a field of this name refers to a record in another table.
pub fn is_foreign_key(name: &str) -> bool {
    let letters = normalize(name);
    let mut stems = ["number", "num", "key", "uuid", "mrn"]
        .iter()
        .filter_map(|end| letters.strip_suffix(end));
    let is_id = name.to_lowercase().ends_with("_id")
        || name.ends_with("Id")
        || letters.strip_prefix("id").is_some_and(is_subject_of_record)
        || name.ends_with("ID") && name.contains(char::is_lowercase);
    !is_named_id(name) && is_id || stems.any(|stem| stem == "medicalrecord" || is_subject_of_record(stem))
}

/// Returns whether the people under this name probably have ids from another range than the patients.
pub(crate) fn has_own_ids(name: &str) -> bool {
    is_word_for_staff(name)
        || is_other_role(name)
        || ["owner", "manager"].contains(&normalize(name).trim_end_matches('s'))
}

/// Returns whether a path, a tool or a member has doctors or nurses, and not `patients_by_doctor`.
pub fn has_only_staff(name: &str) -> bool {
    let is_about_others =
        |word: &String| ["by", "for", "of", "per", "with", "without"].contains(&&**word) || is_word_for_people(word);
    let words = field_words(name);
    let is_profession = |word: &String| {
        [
            "clinician",
            "dentist",
            "practitioner",
            "provider",
            "surgeon",
            "therapist",
        ]
        .contains(&word.trim_end_matches('s'))
    };
    (is_word_for_staff(name) || words.last().is_some_and(is_profession)) && !words.iter().any(is_about_others)
}

/// Returns whether `name` ends with a word for doctors or nurses.
pub fn is_word_for_staff(name: &str) -> bool {
    let name = normalize(name);
    STAFF.iter().any(|word| name.trim_end_matches('s').ends_with(word))
}

/// Returns whether the records of many people can refer to the same `noun`, as to a doctor, a ward or a kind of test.
pub fn is_shared_by_people(noun: &str) -> bool {
    const WORDS: &str = "bed building category city code floor insurer location payer room specialty status \
                         team type unit";
    let is_listed = |word: &String| WORDS.split(' ').any(|other| other == word) || is_type_of_other_range(word);
    is_type_of_other_range(noun) || is_named_thing(noun) || field_words(noun).last().is_some_and(is_listed)
}

/// Returns whether two person fields may number people differently, as `id` and `mrn` do, or `customer` and `employee`.
pub fn may_have_other_ids(first: &str, second: &str) -> bool {
    let kind_of_id = |name: &str| {
        let name = normalize(name);
        let is_record_number = name.contains("mrn");
        (
            is_record_number,
            !is_record_number && ["no", "nr", "nummer"].iter().any(|end| name.ends_with(end)),
        )
    };
    let kinds = kind_of_people(first).zip(kind_of_people(second));
    kind_of_id(first) != kind_of_id(second) || kinds.is_some_and(|(first, second)| first != second)
}

/// Returns the word for people with which the name of a person field begins.
pub(crate) fn kind_of_people(name: &str) -> Option<&'static str> {
    let name = normalize(name);
    let word = PEOPLE.split(' ').rfind(|word| name.starts_with(word))?;
    Some(match word {
        "mrn" | "pat" | "bene" => "patient",
        "subj" | "usubj" => "subject",
        "kunden" => "kunde",
        word => word,
    })
}

/// Returns whether `name` begins with a word for patients.
pub fn is_word_for_patient(name: &str) -> bool {
    kind_of_people(name) == Some("patient")
}

pub(crate) fn is_word_for_people(name: &str) -> bool {
    let singular = name.strip_suffix('s').unwrap_or(name);
    name == "people" || PEOPLE.split(' ').any(|word| word == name || word == singular)
}

pub(crate) fn names_person(name: &str) -> bool {
    let mut stems = ["", "id", "no", "nr", "nummer"]
        .into_iter()
        .filter_map(|suffix| name.strip_suffix(suffix));
    stems.any(|stem| PEOPLE.split(' ').any(|word| word == stem))
}
