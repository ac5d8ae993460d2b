//! Keeps a year or a month in order with the days of its record, although it moves by whole months.

use crate::dates::Shift;
use crate::document::Field;
use crate::field_words::field_words;
use crate::json::Scalar;
use crate::keys::KeyVersion;
use crate::rules::Kind;
use crate::stand_ins::{NEIGHBOURS, StandInWriter};

/// The words in the names of the dates at which something begins.
const BEGINNINGS: [&str; 6] = ["start", "onset", "begin", "admi", "from", "since"];

impl<'a> StandInWriter<'a> {
    /// If the field at `position` is the year or the month of an event, returns the record's first ending in that period.
    /// It moves with that date, so that it does not follow the end.
    pub(crate) fn first_ending_within(&self, position: usize) -> Option<&'a Field> {
        let field = self.fields.get(position).filter(is_event)?;
        let period = Some(field.value.canonical()).filter(|text| matches!(text.len(), 4 | 7))?;
        if self.tokenizer.keys.version() == KeyVersion::One || !is_beginning(field) && is_ending(field) {
            return None;
        }
        let is_within = |other: &&Field| {
            let rest = other.value.canonical().strip_prefix(period);
            other.person == field.person && rest.is_some_and(|rest| rest.starts_with('-')) && is_ending(other)
        };
        self.events_near(position)
            .filter(is_within)
            .min_by_key(|other| other.value.canonical())
    }

    /// Returns `shown`, the stand-in for the field at `position`. If that is the month in which something began, an end on
    /// the first days of the next month can have moved further, and then its month takes that place.
    pub(crate) fn not_after_ending(&mut self, position: usize, shown: Scalar) -> Scalar {
        const MONTH_BYTES: usize = "2026-03".len();
        let is_month = |field: &&Field| field.value.canonical().len() == MONTH_BYTES && is_beginning(field);
        let field = self.fields.get(position).filter(is_event).filter(is_month);
        let Some(field) = field.filter(|_| self.tokenizer.keys.version() == KeyVersion::Two) else {
            return shown;
        };
        let is_later_ending = |other: &&Field| {
            let day = other.value.canonical();
            other.person == field.person
                && day.get(MONTH_BYTES..=MONTH_BYTES) == Some("-")
                && day > field.value.canonical()
                && is_ending(other)
        };
        let ending = self
            .events_near(position)
            .filter(is_later_ending)
            .min_by_key(|other| other.value.canonical());
        let moved = ending.and_then(|ending| self.stand_in(ending).ok());
        let month = moved.as_ref().and_then(|moved| moved.as_str().get(..MONTH_BYTES));
        match month.filter(|month| *month < shown.as_str()) {
            Some(month) => Scalar::Text(month.to_owned()),
            None => shown,
        }
    }

    fn events_near(&self, position: usize) -> impl Iterator<Item = &'a Field> + use<'a> {
        // A resource must get the same dates in a bundle as on its own.
        let resource = self
            .fields
            .get(position)
            .filter(|field| field.is_fhir)
            .map(|field| field.resource);
        let neighbours = self.fields.iter().skip(position.saturating_sub(NEIGHBOURS));
        let events = neighbours.take(2 * NEIGHBOURS).filter(is_event);
        events.filter(move |event| resource.is_none_or(|resource| event.resource == resource))
    }
}

fn is_event(field: &&Field) -> bool {
    field.kind == Kind::Date(Shift::Earlier) && field.rule.date_format.is_none()
}

fn is_beginning(field: &Field) -> bool {
    let name = field.rule.field.to_ascii_lowercase();
    BEGINNINGS.iter().any(|word| name.contains(word))
}

/// Returns whether `field` has the date at which something ends.
fn is_ending(field: &Field) -> bool {
    const ENDINGS: &str = "end stop death deceased died dod abate discharge terminat until exit left leav resol closed";
    let words = field_words(&field.rule.field);
    words
        .iter()
        .any(|word| ENDINGS.split(' ').any(|start| word.starts_with(start)))
}
