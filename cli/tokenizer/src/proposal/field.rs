//! Guesses the kind of one field of a sample, from its name and its values.

use super::{Guess, Sample, SampleField, VALUES_MAX, WORDS_WITH_ID};
use crate::common_days::CommonDay;
use crate::date_guess::guess_date;
use crate::dates::day_of;
use crate::field_names::{
    has_fixed_format, has_own_text, is_foreign_key, is_kept_by_accident, is_word_for_people, is_word_for_relative,
    is_word_for_staff, kind_by_name, kind_of_parent, may_be_personal_heading, names_own_birthday, names_person,
};
use crate::field_words::field_words;
use crate::flattened_columns::is_id_of_role;
use crate::known_person::is_code_or_date;
use crate::numbers::digits_of;
use crate::ordinary_words::is_answer;
use crate::person_fields::{is_named_id, key_of_reference};
use crate::person_ids::usual_spelling;
use crate::rules::{FieldPath, Kind, Rule, Rules, normalize};

impl SampleField {
    /// Returns the rule that applies to this field.
    pub fn rule<'r>(&self, rules: &'r Rules) -> Option<&'r Rule> {
        if self.is_column {
            return rules.for_column(&self.name).map(AsRef::as_ref);
        }
        let mut path = FieldPath::default();
        self.parents.iter().chain([&self.name]).for_each(|name| path.push(name));
        rules.for_path(&path).map(AsRef::as_ref)
    }

    /// Returns whether `rule` removes an object around this field.
    pub fn is_removed_with_parent(&self, rule: &Rule, rules: &Rules) -> bool {
        let mut path = FieldPath::default();
        let has_rule = |name: &String| {
            path.push(name);
            rules.for_path(&path).is_some_and(|other| other.field == rule.field)
        };
        rule.kind == Kind::Remove && self.parents.iter().any(has_rule)
    }

    /// Returns the field's name, after that of its parent.
    pub fn qualified_name(&self) -> String {
        let parent = self.parents.last().filter(|parent| *parent != "*");
        parent.map_or_else(|| self.name.clone(), |parent| format!("{parent}.{}", self.name))
    }

    /// Returns the first value of this field in `other`, which is the same sample after tokenization.
    pub fn value_in<'s>(&self, other: &'s Sample) -> Option<&'s str> {
        let namesakes = || other.fields.iter().filter(|field| field.name == self.name);
        let field = namesakes()
            .find(|field| field.parents == self.parents)
            .or_else(|| namesakes().next())?;
        field.values.first().map(String::as_str)
    }

    /// Returns whether the field is taken to say whose record it is.
    pub fn is_person(&self) -> bool {
        self.is_person
    }

    /// Returns whether the field is the id of somebody such as a doctor or an author inside a record.
    pub fn is_id_of_staff(&self) -> bool {
        let is_staff = self.has_other_role || self.parents.last().is_some_and(|name| is_word_for_staff(name));
        let is_column_of_role =
            self.is_column && self.name.to_lowercase().ends_with(".id") && is_id_of_role(&self.name);
        !self.is_person && (is_named_id(&self.name) && is_staff || is_column_of_role)
    }

    /// Returns whether the field is like `manager_id` or `mother_id`, and so may have the id of another of the people.
    pub fn may_refer_to_other_person(&self) -> bool {
        let words = field_words(&self.name);
        let is_role = |word: &String| ["manager", "supervisor"].contains(&&**word) || is_word_for_relative(word);
        words.len() > 1 && words.first().is_some_and(is_role) && is_foreign_key(&self.name)
    }

    /// Returns whether `rule` keeps this personal field only because of its last word, as `code` does for `postal.code`.
    pub fn is_kept_by_accident(&self, rule: &Rule) -> bool {
        is_kept_by_accident(&self.qualified_name(), rule)
    }

    /// Notes that a record has `id` in this field, and these names and birthdays.
    pub(super) fn note_person(&mut self, id: &str, description: String) {
        let [same, other] = &mut self.repetitions;
        let is_within =
            |part: &str, whole: &str| part.split(' ').all(|word| whole.split(' ').any(|other| other == word));
        match self.people.get(id) {
            _ if id.is_empty() || description.is_empty() => {}
            // Only one of two tables may have the birthday.
            Some(first) if is_within(first, &description) || is_within(&description, first) => *same += 1,
            Some(first) => {
                *other += 1;
                // A typing error or a marriage changes only one of them.
                let new_words = || description.split(' ').filter(|word| !is_within(word, first));
                self.has_shared_id |= new_words().any(|word| word.contains(char::is_numeric))
                    && new_words().any(|word| !word.contains(char::is_numeric));
            }
            None if self.people.len() < VALUES_MAX => drop(self.people.insert(id.to_owned(), description)),
            None => {}
        }
    }

    /// Returns whether the sample has a value for this field.
    pub fn has_values(&self) -> bool {
        !self.values.is_empty()
    }

    /// Returns whether most values of this field have two words without digits, as a name does.
    pub fn has_names(&self) -> bool {
        let is_word = |word: &&str| word.contains(char::is_alphabetic) && !word.contains(char::is_numeric);
        self.mostly(|value| value.split([' ', ',', '^']).filter(is_word).nth(1).is_some())
    }

    /// Returns whether this field has only numbers and the `other` one has none, or the reverse. A link can have a number.
    pub fn has_other_form_than(&self, other: &Self) -> bool {
        let has_no_number = |field: &Self| {
            let mut values = field.values.iter();
            values.all(|value| {
                value.contains(char::is_alphabetic)
                    && usual_spelling(value).is_none_or(|id| id.contains(char::is_alphabetic))
            })
        };
        self.has_values()
            && other.has_values()
            && (self.has_only_integers() && has_no_number(other) || other.has_only_integers() && has_no_number(self))
    }

    /// Returns whether all values of this field consist of digits.
    pub fn has_only_integers(&self) -> bool {
        self.values
            .iter()
            .all(|value| value.bytes().all(|byte| byte.is_ascii_digit()))
    }

    /// Returns whether most records have the same day in a field whose normalized `name` says that a program has set it.
    /// `guess` has the format of its dates.
    fn has_day_of_export(&self, name: &str, guess: &Guess) -> bool {
        const WORDS: &str = "asof batch census creat etl export extract generat import ingest insert load modified process \
                             refresh report retriev run snapshot sync update valid";
        let kind = match guess {
            Guess::Unknown => None,
            Guess::Kind(kind) => Some(kind),
            Guess::Ambiguous(kinds) => kinds.first(),
        };
        let format = kind.and_then(|kind| kind.strip_prefix("date "));
        let mut days = CommonDay::default();
        for day in self.values.iter().filter_map(|value| day_of(value, format)) {
            days.add(day);
        }
        // Rails gives this day to a time without one.
        let is_only_time = |value: &String| value.starts_with("2000-01-01T");
        name.contains("time") && self.has_values() && self.values.iter().all(is_only_time)
            || WORDS.split(' ').any(|word| name.contains(word)) && days.is_shared()
    }

    /// Returns whether the field is like `dob.date`, as PHP writes it.
    pub(super) fn is_wrapped_birthday(&self) -> bool {
        let is_birthday = |parent: &String| kind_by_name(&normalize(parent)) == Some("birthday");
        self.parents.last().is_some_and(is_birthday)
            && ["date", "value", "iso", "string"].contains(&&*normalize(&self.name))
    }

    pub(super) fn mostly(&self, is_match: impl Fn(&str) -> bool) -> bool {
        2 * self.values.iter().filter(|value| is_match(value)).count() > self.values.len()
    }

    pub(super) fn guess(&self) -> Guess {
        // A rule would store such a heading, and let it pass.
        if self.is_column && may_be_personal_heading(&self.name) {
            return Guess::Unknown;
        }
        let name = normalize(&self.name);
        let is_number = |value: &str| {
            !value.contains(char::is_alphabetic) && (5..20).contains(&digits_of(value).trim_start_matches('0').len())
        };
        let is_decimal = |value: &str| value.contains('.') && crate::json::is_number(value);
        let last_word_is = |words: &[&str]| {
            let separated = self
                .name
                .split(|sign: char| !sign.is_alphanumeric())
                .rfind(|word| word.len() > 1);
            let last = separated.unwrap_or_default();
            words
                .iter()
                .any(|word| last.eq_ignore_ascii_case(word) || last.ends_with(word))
                && !WORDS_WITH_ID.iter().any(|end| last.ends_with(end))
        };
        // The `code` in `postal.code` is not kept like a diagnosis.
        let with_parent = self
            .parents
            .last()
            .and_then(|parent| kind_by_name(&(normalize(parent) + &name)));
        let kind = match kind_by_name(&name).map(|kind| with_parent.filter(|_| kind == "keep").unwrap_or(kind)) {
            _ if self.is_person && (self.is_rival || key_of_reference(&self.name).is_some()) => "person",
            // Such a rule would show `ssn.code` or `address.text`.
            Some("keep" | "text")
                if matches!(&*name, "code" | "text" | "description" | "unit")
                    && self.parents.last().is_some_and(|parent| {
                        kind_of_parent(parent).is_some() && !has_own_text(&normalize(parent))
                    }) =>
            {
                return Guess::Unknown;
            }
            None if self.is_wrapped_birthday() => {
                return guess_date("birthday", &self.name, &self.values).unwrap_or(Guess::Unknown);
            }
            // A `birth_day` can stand beside a `birth_month`.
            Some("birthday") if self.mostly(|value| value.len() <= 2) => return Guess::Unknown,
            Some("birthday") => {
                return guess_date("birthday", &self.name, &self.values).unwrap_or(Guess::Kind("birthday".to_owned()));
            }
            // A link keeps its host, which can be a name.
            Some("link") if ["website", "homepage", "blog"].iter().any(|word| name.contains(word)) => "id",
            // A page has links and a number under names that a person's fields have too.
            Some("name") if self.mostly(|value| value.starts_with('/') || value.contains("://")) => "link",
            Some("number")
                if name == "number"
                    && (self.parents.is_empty() && self.values == ["0"] || self.parents == ["page"]) =>
            {
                return Guess::Unknown;
            }
            // Other digits would pass for a real result.
            Some("number") if name.ends_with("asnumber") || self.mostly(is_decimal) => return Guess::Unknown,
            // These are also ways to pay.
            Some("number") if ["card", "mobile"].contains(&&*name) && self.mostly(|value| value.len() < 7) => {
                return Guess::Unknown;
            }
            Some("id") if name.ends_with("mail") && self.mostly(is_answer) => return Guess::Unknown,
            Some("id") if name == "encounter" && self.mostly(|value| !value.contains(char::is_numeric)) => {
                return Guess::Unknown;
            }
            Some("number") if self.has_values() && !self.mostly(is_number) || !has_fixed_format(&name) => "id",
            // A cursor can have the id of the last person on its page.
            Some("keep")
                if matches!(&*name, "offset" | "page") && self.mostly(|value| value.contains(char::is_alphabetic)) =>
            {
                "id"
            }
            // `PA_ID` is not `paid`.
            Some("keep") if name == "paid" && field_words(&self.name).len() > 1 => "id",
            Some("keep") if self.mostly(|value| value.contains('@')) || self.name.ends_with('#') => "id",
            // A column `paid` can have the day. Beside moved dates, it would reveal the shift.
            Some("keep")
                if matches!(&*name, "paid" | "done" | "active")
                    && self.mostly(|value| value.len() >= "20260301".len())
                    && let Some(guess) = guess_date("date", "date", &self.values) =>
            {
                // A bare number can be an amount too.
                return if self.has_only_integers() {
                    Guess::Unknown
                } else {
                    guess
                };
            }
            Some("keep")
                if self.mostly(|value| value.len() >= "1/1/2026".len() && value.contains(['-', '/', '.', ' ']))
                    && let Some(guess) = guess_date("date", &self.name, &self.values) =>
            {
                return guess;
            }
            // A drug was given, or a visit was the first.
            Some("name") if self.is_column && self.mostly(is_answer) => return Guess::Unknown,
            Some("name") if name == "given" && self.values.iter().any(|value| value.eq_ignore_ascii_case("yes")) => {
                return Guess::Unknown;
            }
            // A vaccine was given on that day, and a pedigree numbers its families.
            Some("name") if self.mostly(is_code_or_date) => {
                return guess_date("date", &self.name, &self.values).unwrap_or(Guess::Kind("id".to_owned()));
            }
            Some(kind) => kind,
            None if self.is_person => "person",
            None if is_word_for_people(&name) && self.mostly(is_answer) => return Guess::Unknown,
            None if name == "subject" && !self.mostly(|value| value.contains(char::is_numeric)) => {
                return Guess::Unknown;
            }
            None if names_person(&name) && self.mostly(|value| !value.contains(' ')) => "id",
            None if name == "patient" && self.has_values() => "name",
            None if last_word_is(&["Id", "ID"]) => "id",
            None if last_word_is(&["No", "Nr"]) && self.mostly(is_number) => match has_fixed_format(&name) {
                true => "number",
                false => "id",
            },
            None if !self.has_values() && name.ends_with("date") && !matches!(&*name, "mandate" | "candidate") => {
                "date"
            }
            None if names_own_birthday(&self.name)
                && let Some(guess) = guess_date("birthday", &self.name, &self.values) =>
            {
                return guess;
            }
            None => {
                // The day of an export would reveal how far each person's dates are moved.
                return guess_date("date", &self.name, &self.values)
                    .filter(|guess| !self.has_day_of_export(&name, guess))
                    .unwrap_or(Guess::Unknown);
            }
        };
        Guess::Kind(kind.to_owned())
    }
}
