//! Keeps a year or a month in order with the days of its record, although it moves by whole months.

use crate::dates::{Shift, day_of};
use crate::document::Field;
use crate::field_words::field_words;
use crate::json::Scalar;
use crate::keys::KeyVersion;
use crate::notices::NoticeKind;
use crate::rules::Kind;
use crate::stand_ins::{NEIGHBOURS, StandInWriter};

/// The words in the names of the dates at which something begins.
const BEGINNINGS: [&str; 6] = ["start", "onset", "begin", "admi", "from", "since"];

impl<'a> StandInWriter<'a> {
    /// If the field at `position` is the year or the month of an event, and the record has an ending in that period, returns
    /// the period to which the first of those moves. Otherwise the event could follow the end.
    pub(crate) fn period_of_ending(&mut self, position: usize) -> Option<Result<Scalar, NoticeKind>> {
        let (field, period) = self.partial_event(position)?;
        let (ending, _) = self.first_ending(position, field, |day| day.starts_with(period))?;
        Some(
            self.moved_day(ending)
                .map(|day| Scalar::Text(day.chars().take(period.len()).collect())),
        )
    }

    /// Returns `shown`, the stand-in for the field at `position`. If that is the month of an event, an end on the first days
    /// of the next month can have moved further, and then its month takes that place.
    pub(crate) fn not_after_ending(&mut self, position: usize, shown: Scalar) -> Scalar {
        const MONTH_BYTES: usize = "2026-03".len();
        let event = self
            .partial_event(position)
            .filter(|(_, month)| month.len() == MONTH_BYTES);
        let ending = event.and_then(|(field, month)| {
            self.first_ending(position, field, |day| day.len() > MONTH_BYTES && day > month)
        });
        let moved = ending.and_then(|(ending, _)| self.moved_day(ending).ok());
        match moved
            .as_ref()
            .and_then(|day| day.get(..MONTH_BYTES))
            .filter(|month| *month < shown.as_str())
        {
            Some(month) => Scalar::Text(month.to_owned()),
            None => shown,
        }
    }

    /// Returns the field at `position` and its value, if that is the year or the month of an event other than an ending.
    fn partial_event(&self, position: usize) -> Option<(&'a Field, &'a str)> {
        let field = self.fields.get(position).filter(is_event)?;
        let period = Some(field.value.canonical()).filter(|text| matches!(text.len(), 4 | 7))?;
        let applies = self.tokenizer.keys.version() == KeyVersion::Two && field.rule.date_format.is_none();
        (applies && (is_beginning(field) || !is_ending(field))).then_some((field, period))
    }

    /// Returns the first ending of the person of `event` whose day or month `is_wanted`, with that in ISO's format.
    fn first_ending(
        &self,
        position: usize,
        event: &Field,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Option<(&'a Field, String)> {
        let endings = self
            .events_near(position)
            .filter(|other| other.person == event.person && is_ending(other));
        let days = endings.map(|ending| (ending, in_iso_format(ending.value.canonical(), ending)));
        let is_more_precise = |day: &str| day.len() > event.value.canonical().len();
        days.filter(|(_, day)| is_more_precise(day) && is_wanted(day))
            .min_by(|(_, first), (_, second)| first.cmp(second))
    }

    fn moved_day(&mut self, field: &'a Field) -> Result<String, NoticeKind> {
        self.stand_in(field).map(|date| in_iso_format(date.as_str(), field))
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
    field.kind == Kind::Date(Shift::Earlier)
}

/// Returns the day of a `date` in the format of `field`, or else the year or the month that it is.
fn in_iso_format(date: &str, field: &Field) -> String {
    day_of(date, field.rule.date_format.as_deref()).map_or_else(|| date.to_owned(), |day| day.to_string())
}

fn is_beginning(field: &Field) -> bool {
    let name = field.rule.field.to_ascii_lowercase();
    BEGINNINGS.iter().any(|word| name.contains(word))
}

/// Returns whether `field` has the date at which something ends.
fn is_ending(field: &Field) -> bool {
    const ENDINGS: &str =
        "end stop death deceased died dod dth expired abate disch terminat until exit left leav resol closed";
    let words = field_words(&field.rule.field);
    words
        .iter()
        .any(|word| ENDINGS.split(' ').any(|start| word.starts_with(start)))
}
