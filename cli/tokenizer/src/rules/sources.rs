//! The table `[sources]`, in which the user states what each path and each tool returns, and where it names its person.
//! Without it, both are guessed from English words.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde::Deserialize;

use crate::escapes::unescape;

/// The part of a pattern that stands for a person's id.
const PERSON: &str = "{person}";

/// What the `id` of a record from a path or a tool identifies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SourceKind {
    /// A person.
    People,
    /// A visit, a drug or another thing that belongs to a person.
    Things,
    /// A doctor, a ward or anything else that belongs to none of the people.
    Nobody,
    /// Any of those, so that the words and the statements of the request decide.
    #[default]
    Any,
}

impl SourceKind {
    fn name(self) -> &'static str {
        match self {
            Self::People => "people",
            Self::Things => "things",
            Self::Nobody => "nobody",
            Self::Any => "any",
        }
    }
}

/// A segment of a path, the name of a tool or the value of a parameter, with at most one variable part.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Segment {
    Exact(String),
    Variable {
        prefix: String,
        suffix: String,
        is_person: bool,
    },
}

impl Segment {
    fn parse(text: &str) -> Result<Self, &'static str> {
        let is_person = text.contains(PERSON);
        let parts = text.split_once(if is_person { PERSON } else { "*" });
        let (prefix, suffix) = parts.unwrap_or((text, ""));
        if [prefix, suffix].iter().any(|part| part.contains(['*', '{', '}'])) {
            return Err("each part may have one * or one {person}, and only the last part of a path may be **");
        }
        Ok(match parts {
            Some(_) => Self::Variable {
                prefix: prefix.to_owned(),
                suffix: suffix.to_owned(),
                is_person,
            },
            None => Self::Exact(text.to_ascii_lowercase()),
        })
    }

    /// Returns the variable part of `text`, if that fits. It is empty for an exact segment.
    fn variable_part<'t>(&self, text: &'t str) -> Option<&'t str> {
        match self {
            Self::Exact(exact) => exact.eq_ignore_ascii_case(text).then_some(""),
            Self::Variable {
                prefix,
                suffix,
                is_person,
            } => {
                let part = text.strip_prefix(prefix)?.strip_suffix(suffix)?;
                Some(part).filter(|part| !is_person || !part.is_empty())
            }
        }
    }

    fn is_person(&self) -> bool {
        matches!(self, Self::Variable { is_person: true, .. })
    }

    /// Returns a value that is greater the fewer texts fit.
    fn precision(&self) -> (usize, bool) {
        match self {
            Self::Exact(_) => (usize::MAX, false),
            Self::Variable {
                prefix,
                suffix,
                is_person,
            } => (prefix.len() + suffix.len(), *is_person),
        }
    }
}

/// One entry, without its path.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Entry {
    /// The whole pattern, as the user wrote it.
    pattern: String,
    /// The only parameters that a request may have, or `None` for any.
    parameters: Option<BTreeMap<String, Segment>>,
    kind: SourceKind,
}

/// A path or a tool, with the entries that differ only in their parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    segments: Vec<Segment>,
    /// Whether any further segments may follow.
    is_open: bool,
    entries: Vec<Entry>,
}

/// The value of a parameter, of a member at the top of a JSON body, or of a tool's argument. A list gives one for each item.
pub struct Parameter {
    /// The name as the request has it.
    pub name: String,
    /// The value, unless it is an object or null.
    pub value: Option<String>,
}

/// What the entry that fits a request says about it.
pub struct StatedRequest<'r> {
    /// What it returns.
    pub kind: SourceKind,
    /// The ids in its parameters.
    pub people: Vec<&'r str>,
}

/// All entries of `[sources]`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sources(Vec<Source>);

impl Sources {
    pub(super) fn parse(table: BTreeMap<String, SourceKind>) -> Result<Self, String> {
        let mut sources = Self::default();
        for (pattern, kind) in table {
            let added = sources.add(&pattern, kind);
            added.map_err(|reason| format!("'{pattern}' under [sources] is not valid: {reason}"))?;
        }
        Ok(sources)
    }

    fn add(&mut self, pattern: &str, kind: SourceKind) -> Result<(), &'static str> {
        let (path, query) = pattern.split_once('?').unzip();
        let path = path.unwrap_or(pattern);
        if path.is_empty() || pattern.contains(' ') || path.contains('/') && !path.starts_with('/') {
            return Err("write a path such as /patients/{person}/visits, without a method or a host, or a tool's name");
        }
        let closed_path = path.strip_suffix("/**");
        let segments = segments_of(closed_path.unwrap_or(path)).map(|segment| Segment::parse(&unescape(segment)));
        let segments = segments.collect::<Result<Vec<_>, _>>()?;
        let parse_parameter = |parameter: &str| {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, "*"));
            match name.contains(['*', '{', '}']) {
                true => Err("write each parameter as page, status=open or patient={person}"),
                false => Ok((name.to_owned(), Segment::parse(value)?)),
            }
        };
        let parse_query = |query: &str| {
            let parameters = query.split('&').filter(|parameter| !parameter.is_empty());
            parameters.map(parse_parameter).collect()
        };
        if pattern.matches(PERSON).count() > 1 {
            return Err("it may have only one {person}");
        }
        let entry = Entry {
            pattern: pattern.to_owned(),
            parameters: query.map(parse_query).transpose()?,
            kind,
        };
        let is_open = closed_path.is_some();
        let has_same_path = |source: &&mut Source| source.segments == segments && source.is_open == is_open;
        match self.0.iter_mut().find(has_same_path) {
            Some(source) if source.entries.iter().any(|other| other.parameters == entry.parameters) => {
                return Err("another entry stands for the same requests");
            }
            Some(source) => source.entries.push(entry),
            None => self.0.push(Source {
                segments,
                is_open,
                entries: vec![entry],
            }),
        }
        Ok(())
    }

    /// Returns whether the rules state nothing, so that any request may pass.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the entries for a path or a tool. Of several patterns, the one that is more exact further left decides.
    pub fn find(&self, subject: &str) -> Option<&Source> {
        let fitting = self.0.iter().filter(|source| source.fits(subject));
        fitting.max_by_key(|source| {
            let precisions: Vec<_> = source.segments.iter().map(Segment::precision).collect();
            (precisions, !source.is_open)
        })
    }

    /// Returns the table as TOML, or nothing if it is empty. Earlier releases reject it.
    pub(super) fn to_toml(&self) -> String {
        let mut entries: Vec<&Entry> = self.0.iter().flat_map(|source| &source.entries).collect();
        entries.sort_by_key(|entry| &entry.pattern);
        let mut text = String::new();
        if !entries.is_empty() {
            text.push_str("\n# What each path and tool returns. Any other is refused.\n[sources]\n");
        }
        for entry in entries {
            let pattern = serde_json::Value::from(&*entry.pattern);
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{pattern} = \"{}\"", entry.kind.name());
        }
        text
    }
}

impl Source {
    fn fits(&self, subject: &str) -> bool {
        let mut texts = segments_of(subject);
        let mut segments = self.segments.iter();
        // A tool is no path, whose first segment is empty.
        let is_path = self.segments.first() == Some(&Segment::Exact(String::new()));
        is_path == subject.starts_with('/')
            && segments.all(|segment| texts.next().and_then(|text| segment.variable_part(text)).is_some())
            && (self.is_open || texts.next().is_none())
    }

    /// Returns the part of a fitting `path` that is in the place of `{person}`.
    pub fn person_in<'p>(&self, path: &'p str) -> Option<&'p str> {
        let mut pairs = self.segments.iter().zip(segments_of(path));
        let (segment, text) = pairs.find(|(segment, _)| segment.is_person())?;
        segment.variable_part(text)
    }

    /// Returns whether any entry has `{person}` in the parameter `name`.
    pub fn has_person_in(&self, name: &str) -> bool {
        let mut values = self
            .entries
            .iter()
            .filter_map(|entry| entry.parameters.as_ref()?.get(name));
        values.any(Segment::is_person)
    }

    /// Returns what the entry for these `parameters` says. One that finds a person comes first, and then the one with the most
    /// stated values.
    pub fn state<'r>(&self, parameters: &'r [Parameter]) -> Option<StatedRequest<'r>> {
        let fitting = self
            .entries
            .iter()
            .filter_map(|entry| Some((entry, entry.people_in(parameters)?)));
        let best = fitting.max_by_key(|(entry, people)| {
            let stated_count = entry.parameters.as_ref().map(|_| entry.needed_parameters().count());
            (!people.is_empty(), stated_count)
        });
        best.map(|(entry, people)| StatedRequest {
            kind: entry.kind,
            people,
        })
    }
}

impl Entry {
    /// Returns the ids in the place of `{person}`, if the `parameters` fit.
    fn people_in<'r>(&self, parameters: &'r [Parameter]) -> Option<Vec<&'r str>> {
        let Some(listed) = &self.parameters else {
            return Some(Vec::new());
        };
        let is_present = |name: &str| parameters.iter().any(|parameter| parameter.name == name);
        self.needed_parameters().all(is_present).then_some(())?;
        let mut people = Vec::new();
        for Parameter { name, value } in parameters {
            let segment = listed.get(name)?;
            if segment.precision() != (0, false) {
                let part = segment.variable_part(value.as_deref()?)?;
                people.extend(segment.is_person().then_some(part));
            }
        }
        Some(people)
    }

    /// Returns the names of the parameters whose values are stated.
    fn needed_parameters(&self) -> impl Iterator<Item = &str> {
        let parameters = self.parameters.iter().flatten();
        parameters.filter_map(|(name, value)| (value.precision() != (0, false)).then_some(name.as_str()))
    }
}

fn segments_of(path: &str) -> impl Iterator<Item = &str> {
    path.strip_suffix('/').unwrap_or(path).split('/')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rules;

    const RULES: &str = r#"
        [sources]
        "/" = "nobody"
        "/akten/{person}" = "people"
        "/akten/suche" = "people"
        "/akten/{person}/**" = "things"
        "/akten/{person}/aerzte" = "nobody"
        "/Akten({person})/Besuche" = "things"
        "/besuche?wer=eq.{person}&seite" = "things"
        "/tabelle?name=akten&seite" = "people"
        "/tabelle" = "any"
        "hole_*?wer={person}" = "things"
        "*" = "any"
        [fields]
    "#;

    /// Returns the kind and the people that the rules state for `address`.
    fn stated(rules: &Rules, address: &str) -> Option<String> {
        let (path, query) = address.split_once('?').unwrap_or((address, ""));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let as_parameter = |(name, value): (&str, &str)| Parameter {
            name: name.to_owned(),
            value: (value != "null").then(|| value.to_owned()),
        };
        let parameters: Vec<Parameter> = pairs.map(as_parameter).collect();
        let source = rules.sources.find(path)?;
        let request = source.state(&parameters)?;
        let words = [request.kind.name()].into_iter().chain(source.person_in(path));
        Some(words.chain(request.people).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn the_most_exact_entry_decides_and_any_other_request_has_none() {
        let rules = Rules::parse(RULES).unwrap();
        assert_eq!(Rules::parse(&rules.to_toml()).unwrap(), rules);
        for (address, expected) in [
            ("/", Some("nobody")),
            ("/akten/7/?x=1", Some("people 7")),
            ("/akten/suche", Some("people")),
            ("/akten/7/besuche/3", Some("things 7")),
            ("/akten/7/aerzte", Some("nobody 7")),
            ("/Akten(7)/Besuche", Some("things 7")),
            ("/besuche?wer=eq.7&wer=eq.8&seite=null", Some("things 7 8")),
            ("/tabelle?name=akten", Some("people")),
            ("/tabelle?name=besuche", Some("any")),
            ("/tabelle", Some("any")),
            ("hole_besuche?wer=7", Some("things 7")),
            ("sql", Some("any")),
            ("/akten", None),
            ("/besuche", None),
            ("/besuche?wer=neq.7", None),
            ("/besuche?wer=eq.7&oder=1", None),
            ("hole_besuche?wer=null", None),
        ] {
            assert_eq!(stated(&rules, address).as_deref(), expected, "{address}");
        }
    }

    #[test]
    fn a_mistaken_entry_is_rejected() {
        for (entry, expected) in [
            (r#""GET /a" = "people""#, "without a method"),
            (r#""https://a.example/b" = "people""#, "or a host"),
            (r#""/a/{id}" = "people""#, "one {person}"),
            (r#""/**/a" = "people""#, "only the last part"),
            (r#""/a/{person}?b={person}" = "people""#, "only one"),
            (r#""/a?{person}" = "people""#, "each parameter"),
            (r#""/a" = "persons""#, "`people`"),
            ("'/a' = 'people'\n'/a/' = 'things'", "another entry"),
        ] {
            let error = Rules::parse(&format!("[sources]\n{entry}\n[fields]")).unwrap_err();
            assert!(error.contains(expected), "{entry}: {error}");
        }
    }
}
