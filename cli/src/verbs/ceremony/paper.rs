//! Paper backups of an unseal share: 24 words, the last of which includes a checksum, and a QR code of these words.

use std::io::{IsTerminal as _, Read as _};

use bip39::{Language, Mnemonic};
use qrcode::QrCode;
use qrcode::render::unicode::Dense1x2;
use symbolon_cli_common::failure::{DONE, Error, local, usage};
use symbolon_cli_common::output::{Record, say, write_all};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::unsealer;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::values::HiddenPrompt;
use symbolon_crypto::secret::Secret;
use symbolon_wire::unseal::Keys;
use zeroize::Zeroizing;

use super::{NodeUnsealState, join_holder_names_except};

/// The number of words in the paper backup of an operator's share of the unseal keys.
const SHARE_WORDS: usize = 24;
/// The maximum number of bytes that are read when an operator enters the paper backup of an unseal share.
const TEXT_BYTES_MAX: u64 = 4096;

/// Prints this operator's share of the newest unseal keys as words and a QR code. Fails unless standard output is a
/// terminal.
pub(super) async fn show(settings: &Settings) -> Result<u8, Error> {
    if !std::io::stdout().is_terminal() {
        return Err(usage("a share can be shown only on a terminal").next("symbolon ceremony share show"));
    }
    let unsealer = unsealer(settings).await?;
    let keys = newest_keys(&while_waiting("querying every node", unsealer.visit_all(None)).await)?;
    let share = unsealer
        .share(&keys)?
        .ok_or_else(|| no_share_error(&keys, unsealer.name(), false))?;
    let words = encode_as_words(&share.to_bytes())?;
    let numbered: Vec<String> = (1..)
        .zip(words.split(' '))
        .map(|(number, word): (usize, &str)| format!("{number:>2} {word:<10}"))
        .collect();
    let lines: Vec<String> = numbered.chunks(4).map(|line| line.join("  ")).collect();
    let code = QrCode::new(words.as_bytes()).map_err(|error| local(format!("the QR code: {error}")))?;
    let code = Zeroizing::new(code.render::<Dense1x2>().build());
    write_all(&format!("{}\n\n{}\n", lines.join("\n"), code.as_str()))?;
    say(&format!(
        "write the words down, and protect them like your identity: any {} of {} paper shares unseal every node\n\
         next: clear this terminal, then symbolon ceremony share check",
        keys.needed,
        keys.holders.len()
    ));
    Ok(DONE)
}

/// Reads the paper backup of a share of the unseal keys, which is a list of words. Prints which operator the share
/// belongs to.
pub(super) async fn check(settings: &Settings) -> Result<u8, Error> {
    let share = read_share()?;
    let unsealer = unsealer(settings).await?;
    let keys = newest_keys(&while_waiting("querying every node", unsealer.visit_all(None)).await)?;
    let matching_holder = keys.find_share(&share).and_then(|share| keys.holder(share.place()));
    let holder = matching_holder.ok_or_else(unknown_share_error)?;
    let record = Record::new()
        .with("operator", holder.name.as_str())
        .with("generation", keys.generation)
        .with("needed", format!("{} of {}", keys.needed, keys.holders.len()));
    settings.output.one(&record)?;
    Ok(DONE)
}

/// Returns the newest set of unseal keys that any node reports. These keys either unseal the nodes already, or will do
/// so once operators have confirmed them.
fn newest_keys(nodes: &[NodeUnsealState]) -> Result<Keys, Error> {
    let states = nodes.iter().filter_map(|(_, node)| node.as_ref().ok());
    let newest_keys = states
        .flat_map(|node| &node.keys)
        .max_by_key(|node_keys| node_keys.keys.generation);
    match (newest_keys, nodes.iter().find_map(|(_, node)| node.as_ref().err())) {
        (Some(newest_keys), _) => Ok(newest_keys.keys.clone()),
        (None, Some(error)) => Err(error.clone()),
        (None, None) => Err(usage("the nodes unseal with their HSM tokens alone").next("symbolon ceremony init FILE")),
    }
}

/// Returns the error for a paper backup whose words are valid, but are not a share of the nodes' unseal keys.
fn unknown_share_error() -> Error {
    usage("the words are valid, but match no share of the nodes' current unseal keys")
        .because("they may belong to earlier keys, or to another cluster")
        .next("symbolon ceremony share show")
}

/// Returns the error for an identity or a paper backup that holds no share of `keys`.
pub(super) fn no_share_error(keys: &Keys, name: &str, uses_paper: bool) -> Error {
    if uses_paper {
        return unknown_share_error()
            .next("use the paper share of the newest keys; an operator who has their identity does not need it");
    }
    if keys.holders.iter().any(|holder| holder.name == name) {
        return usage(format!(
            "the nodes' unseal keys belong to an earlier identity of {name}"
        ))
        .next("once the others have unsealed the nodes: symbolon ceremony rekey FILE, with all operators");
    }
    usage("this identity has no share of the nodes' unseal keys")
        .because(format!("the holders are {}", join_holder_names_except(keys, &[])))
        .next(
            "choose the identity of one of them with --identity; with a share on paper: symbolon ceremony unseal --paper\n\
             if you became an operator later: after unsealing, run symbolon ceremony rekey FILE, with all operators",
        )
}

/// Encodes an operator's share of the unseal keys as BIP-39 words, for a paper backup.
fn encode_as_words(share: &Secret<32>) -> Result<Zeroizing<String>, Error> {
    let mnemonic = Mnemonic::from_entropy_in(Language::English, share.expose());
    let mnemonic = mnemonic.map_err(|error| local(format!("the words: {error}")))?;
    Ok(Zeroizing::new(mnemonic.to_string()))
}

/// Reads an operator's share of the unseal keys from the words of its paper backup. They come from the terminal,
/// without echo, or else from standard input.
pub(super) fn read_share() -> Result<Secret<32>, Error> {
    let read_error = |error: std::io::Error| local(format!("cannot read the words: {error}"));
    let mut text = Zeroizing::new(String::with_capacity(TEXT_BYTES_MAX as usize));
    if std::io::stdin().is_terminal() {
        say(&format!(
            "type the {SHARE_WORDS} words; the first four letters of each are enough. They are not shown."
        ));
        let (hidden, mut count) = (HiddenPrompt::begin(), 0);
        while count < SHARE_WORDS {
            let line = hidden.ask(&format!("from word {}: ", count + 1))?;
            if line.trim().is_empty() {
                break;
            }
            text.push_str(&line);
            text.push(' ');
            count = text.split_whitespace().count();
        }
    } else {
        std::io::stdin()
            .take(TEXT_BYTES_MAX)
            .read_to_string(&mut text)
            .map_err(read_error)?;
    }
    parse(&text)
}

/// Parses the words of a paper backup into an operator's share of the unseal keys. Numbers and line breaks between the
/// words are ignored.
fn parse(text: &str) -> Result<Secret<32>, Error> {
    let list = Language::English.word_list();
    let mut phrase = Zeroizing::new(String::with_capacity(TEXT_BYTES_MAX as usize));
    let mut count = 0;
    let lower = Zeroizing::new(text.to_lowercase());
    for word in lower
        .split(|letter: char| !letter.is_alphabetic())
        .filter(|word| !word.is_empty())
    {
        count += 1;
        // The first four letters identify a word; shorter words must match exactly.
        let list_word = list.iter().find(|candidate| **candidate == word);
        let list_word = list_word.or_else(|| {
            list.iter()
                .find(|candidate| word.len() >= 4 && candidate.starts_with(word))
        });
        let Some(list_word) = list_word else {
            let suggestions: Vec<&str> = list
                .iter()
                .copied()
                .filter(|candidate| is_typo_of(candidate, word))
                .take(4)
                .collect();
            let error = usage(format!("word {count} is not in the list"));
            return Err(match suggestions.is_empty() {
                true => error.next("check the paper copy; each word has three to eight letters"),
                false => error.next(format!("it may be {}", suggestions.join(", or "))),
            });
        };
        phrase.push_str(list_word);
        phrase.push(' ');
    }
    if count != SHARE_WORDS {
        return Err(
            usage(format!("got {count} words, but a share has {SHARE_WORDS}")).next("type all of them, in order")
        );
    }
    let mnemonic = Mnemonic::parse_in_normalized(Language::English, phrase.trim_end());
    let mnemonic = mnemonic.map_err(|_| {
        usage("checksum mismatch: a word is wrong, or two words are swapped")
            .next("compare each word with the paper copy")
    })?;
    let (bytes, length) = mnemonic.to_entropy_array();
    let bytes = Zeroizing::new(bytes);
    Secret::copy_from(bytes.get(..length).unwrap_or_default()).map_err(|error| local(error.to_string()))
}

/// Returns whether the words differ by one omitted, added or changed letter, or by two swapped adjacent letters.
fn is_typo_of(known: &str, word: &str) -> bool {
    let (known, word) = (known.as_bytes(), word.as_bytes());
    let prefix_length = known.iter().zip(word).take_while(|(a, b)| a == b).count();
    let known = known.get(prefix_length..).unwrap_or_default();
    let word = word.get(prefix_length..).unwrap_or_default();
    let after = |text: &[u8], count: usize| text.get(count..).unwrap_or_default().to_vec();
    after(known, 1) == after(word, 1)
        || after(known, 1) == word
        || known == after(word, 1)
        || (after(known, 2) == after(word, 2) && known.first() == word.get(1) && known.get(1) == word.first())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share() -> Secret<32> {
        Secret::fill(|bytes| (1..).zip(bytes).for_each(|(number, byte)| *byte = number))
    }

    #[test]
    fn words_come_back_however_they_stand_on_paper() {
        let words = encode_as_words(&share()).unwrap();
        assert_eq!(words.split(' ').count(), SHARE_WORDS);
        let abbreviations: Vec<&str> = words.split(' ').map(|word| &word[..word.len().min(4)]).collect();
        let numbered: Vec<String> = (1..)
            .zip(words.split(' '))
            .map(|(n, word)| format!("{n:>2} {word}\r\n"))
            .collect();
        for text in [
            words.to_string(),
            words.to_uppercase(),
            abbreviations.join("\n"),
            numbered.concat(),
        ] {
            assert!(parse(&text).unwrap().ct_eq(&share()), "{text}");
        }
    }

    #[test]
    fn a_wrong_word_is_named_with_what_it_may_be() {
        let words = encode_as_words(&share()).unwrap();
        let mut list: Vec<&str> = words.split(' ').collect();
        list[6] = "abandno";
        let error = parse(&list.join(" ")).unwrap_err();
        assert_eq!(error.message, "word 7 is not in the list");
        assert_eq!(error.next.as_deref(), Some("it may be abandon"));
        list.truncate(6);
        assert!(parse(&list.join(" ")).unwrap_err().message.contains("6 words"));
    }

    #[test]
    fn two_words_that_changed_places_are_noticed() {
        let words = encode_as_words(&share()).unwrap();
        let mut list: Vec<&str> = words.split(' ').collect();
        list.swap(0, 1);
        assert!(
            parse(&list.join(" "))
                .unwrap_err()
                .message
                .contains("checksum mismatch")
        );
    }
}
