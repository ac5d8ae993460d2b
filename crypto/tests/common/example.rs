//! The worked examples of `docs/specs`: the lines between "```example" and "```". Each line has a name, two spaces or
//! more, and a value; a line that begins with a space continues the value above. A test reads its inputs from the
//! example and compares the results of the code with it. It fails if a result differs, or if an entry is never used.
#![allow(dead_code, unreachable_pub, reason = "each test binary uses its own part")]

use std::{cell::RefCell, collections::BTreeSet, fmt::Write};

/// Hex digits per line.
const WIDTH: usize = 64;

/// The worked example of one specification, with a record of which entries a test has used and which differ.
pub struct Example {
    entries: Vec<(String, String)>,
    used_names: RefCell<BTreeSet<String>>,
    mismatches: RefCell<String>,
}

impl Example {
    /// Parses the example in `document`, which must have exactly one.
    pub fn of(document: &str) -> Self {
        let blocks: Vec<&str> = document.split("```example\n").skip(1).collect();
        assert_eq!(blocks.len(), 1, "a specification has one example");
        let block = blocks[0].split("```").next().unwrap();
        let mut entries: Vec<(String, String)> = Vec::new();
        for line in block.lines().filter(|line| !line.is_empty()) {
            if line.starts_with(' ') {
                entries.last_mut().unwrap().1.push_str(line.trim());
            } else {
                let (name, value) = line.split_once("  ").unwrap();
                assert!(
                    entries.iter().all(|(earlier, _)| earlier != name),
                    "{name} stands twice"
                );
                entries.push((name.to_owned(), value.trim().to_owned()));
            }
        }
        Self {
            entries,
            used_names: RefCell::default(),
            mismatches: RefCell::default(),
        }
    }

    fn find(&self, name: &str) -> Option<&str> {
        self.used_names.borrow_mut().insert(name.to_owned());
        let entry = self.entries.iter().find(|(entry, _)| entry == name);
        entry.map(|(_, value)| value.as_str())
    }

    /// Returns the entry `name` as text.
    pub fn text(&self, name: &str) -> &str {
        self.find(name).unwrap_or_else(|| panic!("the example has no {name}"))
    }

    /// Returns the entry `name` as a number.
    pub fn number<N: std::str::FromStr>(&self, name: &str) -> N {
        let text = self.text(name);
        text.parse().unwrap_or_else(|_| panic!("{name} is {text}, no number"))
    }

    /// Returns the entry `name`, decoded from hex, as `N` bytes.
    pub fn array<const N: usize>(&self, name: &str) -> [u8; N] {
        let bytes = hex::decode(self.text(name)).unwrap_or_else(|_| panic!("{name} is no hex"));
        bytes.try_into().unwrap_or_else(|_| panic!("{name} has not {N} bytes"))
    }

    /// Compares a result of the code, as bytes, with the entry `name`.
    pub fn shows(&self, name: &str, bytes: impl AsRef<[u8]>) {
        self.shows_text(name, &hex::encode(bytes));
    }

    /// Compares a result of the code, as text or a number, with the entry `name`.
    pub fn shows_text(&self, name: &str, actual: &str) {
        if self.find(name) != Some(actual) {
            let mut mismatches = self.mismatches.borrow_mut();
            let digits: Vec<char> = actual.chars().collect();
            for (nth, line) in digits.chunks(WIDTH).enumerate() {
                let name = if nth == 0 { name } else { "" };
                writeln!(mismatches, "{name:<18}  {}", line.iter().collect::<String>()).unwrap();
            }
        }
    }

    /// Checks that the example of another document has the same value for `name`.
    pub fn agrees(&self, other: &Self, name: &str) {
        self.shows_text(name, other.text(name));
    }

    /// Fails unless all results matched the example and every entry was used.
    pub fn finish(self) {
        let mismatches = self.mismatches.into_inner();
        let used_names = self.used_names.into_inner();
        let unused: Vec<_> = self
            .entries
            .iter()
            .filter(|(name, _)| !used_names.contains(name))
            .collect();
        assert!(
            mismatches.is_empty(),
            "the document differs from what the code makes:\n{mismatches}"
        );
        assert!(unused.is_empty(), "nothing looks at {unused:?}");
    }
}
