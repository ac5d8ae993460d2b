//! Notes how a write selects its records. A name's token looks unique and a number's stand-in looks ordered, but their
//! values would select other records than the program means.

use std::sync::LazyLock;

use regex::{Captures, Regex};
use symbolon_tokenizer::field_names::{is_shared_by_people, precedes_person};
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{field_words, find_tokens, is_integer_stand_in, is_name_token};

use super::FieldChecker;
use crate::named_people::{compile, has_things, without_comments};
use crate::replaced_members::{has_id, has_method};
use crate::write_conditions::widens_selection;

/// What the conditions of a write have.
#[derive(Default)]
pub(crate) struct Selection {
    /// Whether its method, its path or its tool says that it deletes. All its values then select records.
    pub(crate) is_deletion: bool,
    /// Whether it ends with a word such as `visits` or `updateMany`, which reaches all records unless a key narrows it.
    is_for_many: bool,
    has_condition: bool,
    /// Whether the path or a condition has the key of a record, or a person's id.
    has_selecting_key: bool,
    /// Whether a negation or an alternative reaches other records than that key's.
    pub(crate) is_wide: bool,
    /// Whether a key stands among the other values.
    has_other_key: bool,
    /// Whether a condition has the token of a name or an address.
    has_name: bool,
    /// Whether that is all by which a request inside a batch selects.
    has_request_by_name: bool,
    /// Whether a condition compares a stand-in by its order.
    pub(crate) has_range: bool,
}

impl Selection {
    /// Returns whether other fields than ids select the records, so that those can be anybody's.
    pub(crate) fn lacks_key(&self) -> bool {
        self.is_wide || !self.has_selecting_key && (self.has_condition || self.is_for_many && !self.has_other_key)
    }

    /// Returns whether the write would reach its person's namesakes too.
    pub(crate) fn has_only_name(&self) -> bool {
        self.has_name && self.lacks_key() || self.has_request_by_name
    }

    /// Notes what the `path` of the write says, or the name of its tool. Unless it `is_certain_write`, it may create
    /// a record.
    pub(super) fn add_path(&mut self, path: &str, is_certain_write: bool) {
        let segments = || path.trim_end_matches('/').rsplit('/');
        let action = segments().next().unwrap_or_default();
        let has_word = |words: &[&str]| field_words(action).iter().any(|word| words.contains(&&**word));
        let has_id = |segment: &str| has_id(segment) && !is_name_token(segment) && path.starts_with('/');
        if self.is_deletion && segments().any(is_name_token) {
            (self.has_name, self.has_condition) = (true, true);
        }
        // The clinic in `/clinics/7/patients` has many.
        let is_key = |(id, name): (&str, &str)| {
            let is_stand_in = id.starts_with("TKN-") || is_integer_stand_in(id);
            has_id(id) && (has_things(name) || precedes_person(name) || is_stand_in && !is_shared_by_people(name))
        };
        self.has_selecting_key |= has_id(action) || segments().zip(segments().skip(1)).any(is_key);
        self.is_deletion |= has_word(&["cancel", "delete", "destroy", "erase", "purge", "remove"]);
        self.is_for_many |=
            has_word(&["all", "many"]) || is_certain_write && action.ends_with('s') && has_things(action);
    }
}

impl FieldChecker<'_> {
    /// Notes a `text` in `field`, which may select records. It `is_condition` if it has names and operators itself.
    pub(super) fn note_selecting_value(&mut self, field: &str, text: &str, is_condition: bool) {
        if !self.changes_selected_records() {
            return;
        }
        if is_condition {
            return self.note_condition(text, &with_blank_strings(text, false));
        }
        let names = || self.path.iter().flat_map(|name| name.split("__")).chain([field]);
        if !self.is_selecting() {
            self.found.selection.has_other_key |= names().any(|name| self.notes.is_key(name));
            return;
        }
        // A deletion can state its reason, and have the key of its record under any name.
        let is_plain_argument = !self.is_in_condition && !self.is_in_query;
        if is_plain_argument && self.has_note(field) {
            return;
        }
        let has_key = (text.contains(char::is_numeric) || self.has_stand_in(text))
            && names().any(|name| self.selects_one_person(name))
            || is_plain_argument
                && !is_name_token(text)
                && self.notes.was_shown_for_one_person(text)
                && !self.is_replaced(field);
        // A query can also have options.
        let has_condition = self.is_in_condition
            || self.found.selection.is_deletion
            || names().any(|name| self.tokenizer.rules().have_rule_for(name));
        self.found.selection.has_selecting_key |= has_key;
        self.found.selection.has_condition |= has_condition;
        self.note_stand_ins_in(text);
    }

    /// Notes the `members` of a condition that are like `"$gt": STAND-IN`, `id__lt=STAND-IN` or `id=neq.7`.
    pub(super) fn note_operators(&mut self, members: &[(String, Value)]) {
        if !self.is_selecting() || !self.changes_selected_records() {
            return;
        }
        self.note_operator_among(members.iter().map(|(_, value)| value));
        let is_range = |(name, value): &(String, Value)| is_ordering(name) && self.has_stand_in(&value.to_json());
        let has_key = members.iter().any(|(name, _)| self.selects_one_person(name));
        // Beside a key, `status=neq.done` only narrows the selection.
        let widens_key = |member @ (name, _): &(String, Value)| {
            let mut names = self.path.iter().map(String::as_str).chain(name.split("__"));
            let is_alternative = ["not", "or"]
                .iter()
                .any(|word| name.trim_start_matches(['$', '_']).eq_ignore_ascii_case(word));
            widens_selection(member) && (is_alternative && !has_key || names.any(|name| self.selects_one_person(name)))
        };
        let (has_range, is_wide) = (members.iter().any(is_range), members.iter().any(widens_key));
        self.found.selection.has_range |= has_range;
        self.found.selection.is_wide |= is_wide;
    }

    /// Notes the conditions of `text`, if that is a write in SQL, or a mutation in GraphQL.
    pub(super) fn note_conditions_of_statement(&mut self, text: &str) {
        static WRITE: LazyLock<Regex> =
            LazyLock::new(|| compile(r"(?i)(?:^|[;)])\s*(?:delete|insert|update)\s[^;]*?(?-u:\b)where(?-u:\b)([^;]*)"));
        static ARGUMENT: LazyLock<Regex> = LazyLock::new(|| compile(r"(?-u:\b)(?:where|filters?)\s*:\s*(\{)"));
        if self.restored.is_empty() || self.is_in_read || self.may_be_search {
            return;
        }
        let statement = without_comments(text);
        let is_mutation = statement.trim_start().starts_with("mutation");
        let code = with_blank_strings(&statement, is_mutation);
        let begins_with = |code: &str, word: &str| {
            code.trim_start()
                .get(..word.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(word))
        };
        // A join or a common table expression can select records too.
        if begins_with(&code, "delete") || begins_with(&code, "with") && WRITE.is_match(&code) {
            self.found.selection.has_condition = true;
            self.note_stand_ins_in(&statement);
        }
        let mut position = 0;
        while let Some(clause) = if is_mutation { &ARGUMENT } else { &WRITE }
            .captures_at(&code, position)
            .and_then(|parts| parts.get(1))
        {
            position = if is_mutation {
                end_of_object(&code, clause.start())
            } else {
                clause.end()
            };
            // An `INSERT` can check that nobody has the name yet.
            let start = code[..clause.start()].rfind(';').map_or(0, |end| end + 1);
            if !(begins_with(&code[start..], "insert") && begins_with(clause.as_str(), "not exists")) {
                self.note_condition(&statement[clause.start()..position], &code[clause.start()..position]);
            }
        }
    }

    /// Checks the query of a `request` inside a batch or a transaction, if that selects the records of a write.
    pub(super) fn check_inner_query(&mut self, request: &Value) {
        let address = ["url", "relative_url", "path"]
            .iter()
            .find_map(|name| request.member(name)?.as_text());
        let Some((_, query)) = address
            .and_then(|address| address.split_once('?'))
            .filter(|_| has_method(request, &["DELETE", "PATCH"]))
        else {
            return;
        };
        let parameters =
            form_urlencoded::parse(query.as_bytes()).map(|(name, text)| (name.into_owned(), Value::text(&*text)));
        // The keys in the other requests select nothing here.
        let own_selection = Selection {
            is_deletion: true,
            ..Selection::default()
        };
        let outer_selection = std::mem::replace(&mut self.found.selection, own_selection);
        let was_in_query = std::mem::replace(&mut self.is_in_query, true);
        self.check_member("", &Value::Object(parameters.collect()), true);
        self.is_in_query = was_in_query;
        let own_selection = std::mem::replace(&mut self.found.selection, outer_selection);
        self.found.selection.has_range |= own_selection.has_range;
        self.found.selection.has_request_by_name |= own_selection.has_only_name();
    }

    /// Notes `values` such as `["id", "<", STAND-IN]`, whose operator is one of them.
    pub(super) fn note_operator_among<'v>(&mut self, values: impl Iterator<Item = &'v Value> + Clone) {
        const OPERATOR_BYTES_MAX: usize = 24;
        let is_operator = |value: &Value| {
            value
                .as_text()
                .is_some_and(|text| text.len() <= OPERATOR_BYTES_MAX && is_ordering(text))
        };
        let is_stand_in = |value: &Value| matches!(value, Value::Scalar(text) if self.has_stand_in(text.as_str()));
        let (mut operators, mut operands) = (values.clone(), values);
        let has_range = self.is_selecting()
            && self.changes_selected_records()
            && operators.any(is_operator)
            && operands.any(is_stand_in);
        self.found.selection.has_range |= has_range;
    }

    fn is_selecting(&self) -> bool {
        self.is_in_condition
            || self.is_in_query
            || self.found.selection.is_deletion
            || self
                .path
                .first()
                .is_some_and(|name| name == "delete" || name == "conditions")
    }

    /// Returns whether the request is an update or a deletion. Any other POST with a condition is more likely a search.
    fn changes_selected_records(&self) -> bool {
        (self.found.may_update || self.found.is_certain_write || self.found.selection.is_deletion)
            && !self.is_in_read
            && !self.may_be_search
    }

    /// Returns whether a value of the field `name` selects the records of only one person.
    fn selects_one_person(&self, name: &str) -> bool {
        self.notes.is_key(name) || self.tokenizer.rules().name_person(name) || name == "identifier"
    }

    /// Notes a `condition`, which is `code` without its strings.
    fn note_condition(&mut self, condition: &str, code: &str) {
        static EQUALITY: LazyLock<Regex> = LazyLock::new(|| {
            compile(
                r#"(?i-u)(\w+)["`\]]?(?:\s*==?\s*(?:['\d$?:@%]|TKN|"(?u:[^"]*"(?:[^.]|$)))|\s+eq\s|\s+in\s*\(\s*['\d$?:]|\s*:\s*(?:["$\d]|\{\s*_?(?:eq|equals|in)\b))"#,
            )
        });
        static ALTERNATIVE: LazyLock<Regex> = LazyLock::new(|| compile(r"(?i-u)\b_?or\b"));
        // The keys in a subquery usually only join its tables, and alternatives in brackets do not widen the rest.
        static GROUP: LazyLock<Regex> = LazyLock::new(|| {
            let content = r"(?:[^()]|\([^()]*\))*";
            compile(&format!(r"(?i)\((?:\s*select\s|{content}\sor\s){content}\)"))
        });
        let code = GROUP.replace_all(code, "()");
        let has_key = EQUALITY
            .captures_iter(&code)
            .any(|parts| self.selects_one_person(&parts[1]));
        let selection = &mut self.found.selection;
        selection.has_condition = true;
        selection.has_selecting_key |= has_key;
        selection.is_wide |= ALTERNATIVE.is_match(&code);
        self.note_stand_ins_in(condition);
    }

    fn note_stand_ins_in(&mut self, condition: &str) {
        static BOUNDS: LazyLock<[Regex; 2]> = LazyLock::new(|| {
            [
                r#"(?i-u)(?:(?:^|(?u:[^<=@#>-]))[<>]=?|\bbetween|\bbtw?,|\.\.|(?-i:\sTO\s)|(?:\b|_)[gl](?:te?|e)[.:,=\s])\s*(?:cast\s*)?\(?['"]?([\w-]+)"#,
                r#"(?-u)([\w-]+)['"]?\s*(?:<[\s=\w]|>|TO\s)"#,
            ]
            .map(compile)
        });
        let mut bounds = BOUNDS.iter().flat_map(|bound| bound.captures_iter(condition));
        self.found.selection.has_range |= bounds.any(|parts| self.has_stand_in(&parts[1]));
        self.found.selection.has_name |= find_tokens(condition).any(|range| is_name_token(&condition[range]));
    }
}

/// Returns whether `name` is like `<=`, `$gt`, `id__lt` or `LessThan`.
fn is_ordering(name: &str) -> bool {
    const WORDS: [&str; 12] = [
        "between", "bt", "btw", "ge", "greater", "gt", "gte", "le", "less", "lt", "lte", "range",
    ];
    name.trim_end_matches('=').ends_with(['<', '>']) && !name.ends_with("<>")
        || field_words(name).iter().any(|word| WORDS.contains(&&**word))
}

/// Returns `code` with spaces inside its strings, so that all offsets stay. GraphQL `has_double_quotes`.
fn with_blank_strings(code: &str, has_double_quotes: bool) -> String {
    static STRINGS: LazyLock<[Regex; 2]> = LazyLock::new(|| [r"'[^']*'", r#""(?:[^"\\]|\\.)*""#].map(compile));
    let [single, double] = &*STRINGS;
    let blank = |string: &Captures<'_>| format!("{0}{1}{0}", &string[0][..1], " ".repeat(string[0].len() - 2));
    if has_double_quotes { double } else { single }
        .replace_all(code, blank)
        .into_owned()
}

/// Returns the offset after the object that begins at `start`.
fn end_of_object(code: &str, start: usize) -> usize {
    let mut depth = 0_usize;
    let length = code[start..].bytes().position(|byte| {
        depth = (depth + usize::from(byte == b'{')).saturating_sub(usize::from(byte == b'}'));
        depth == 0
    });
    length.map_or(code.len(), |length| start + length + 1)
}
