//! Maps the commands of other tools to the equivalent Symbolon commands.

/// Returns an explanation and a next step if `words` are a known command of another tool.
pub(crate) fn suggest_equivalent(words: &[&str]) -> Option<(String, String)> {
    let (typed, foreign_verb) = match words {
        [noun @ ("kv" | "secret" | "secrets"), verb, ..] => (format!("{noun} {verb}"), *verb),
        [word, ..] => ((*word).to_owned(), *word),
        [] => return None,
    };
    let verb = match foreign_verb {
        "kv" | "secret" | "secrets" | "read" | "get" | "show" | "cat" | "fetch" | "reveal" => "get",
        "write" | "put" | "set" | "store" | "add" | "create" | "insert" => "put",
        "ls" | "list" => "list",
        "rm" | "del" | "delete" | "remove" => "delete",
        "undelete" | "restore" => "undelete",
        "destroy" | "purge" => "destroy",
        "versions" | "history" | "log" => "history",
        "watch" | "follow" | "subscribe" => "watch",
        "metadata" | "tag" | "annotate" => "metadata",
        "exec" | "env" => "run",
        "login" | "auth" | "token" => {
            let explanation = "there is no login: the registered identity file is enough".to_owned();
            let next = "symbolon identity new, or choose one with --identity FILE; symbolon identity show";
            return Some((explanation, next.to_owned()));
        }
        _ => return None,
    };
    Some((
        format!("the equivalent of '{typed}' in symbolon is '{verb}'"),
        format!("symbolon {verb} --help"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_of_other_tools_lead_to_our_verbs() {
        for (words, verb) in [
            (["read", "a/b"].as_slice(), "get"),
            (&["write", "a/b"], "put"),
            (&["rm", "a/b"], "delete"),
            (&["kv", "get", "a/b"], "get"),
            (&["kv", "put", "a/b"], "put"),
            (&["kv", "destroy", "a/b"], "destroy"),
            (&["secrets", "list"], "list"),
            (&["kv"], "get"),
        ] {
            let (_, next) = suggest_equivalent(words).unwrap();
            assert_eq!(next, format!("symbolon {verb} --help"), "{words:?}");
        }
        assert!(suggest_equivalent(&["login"]).unwrap().0.contains("there is no login"));
        assert_eq!(suggest_equivalent(&["shtatus"]), None);
    }
}
