//! A revealed file stays valid in its format.

use symbolon_tokenizer::Markup::{Html, Markdown, Xml};
use symbolon_tokenizer::TokenizedFile;

#[test]
fn a_revealed_value_is_escaped_for_the_place_where_it_stands() {
    let values = [("TKN-aaaaaaaaaaaa".to_owned(), "O'Neil, A_B".to_owned())].into();
    for (markup, text, expected) in [
        (Some(Xml), "<![CDATA[#]]>#", "<![CDATA[O'Neil, A_B]]>O&#39;Neil, A_B"),
        (
            Some(Html),
            "<script>'#'</script>",
            r"<script>'O\u0027Neil, A_B'</script>",
        ),
        (
            None,
            "Call # today.\nWe need these.\nid,name,ward\n",
            "Call O'Neil, A_B today.\nWe need these.\nid,name,ward\n",
        ),
        (Some(Html), "<p title=#>", "<p title=O&#39;Neil,&#32;A_B>"),
        (Some(Markdown), "`#` #", r"`O'Neil, A_B` O'Neil, A_B"),
        (
            Some(Html),
            "<iframe srcdoc=\"#\">",
            r#"<iframe srcdoc="O&amp;#39;Neil, A_B">"#,
        ),
        (
            None,
            "Full name,Total cost\nMs #,5\n",
            "Full name,Total cost\n\"Ms O'Neil, A_B\",5\n",
        ),
        (
            None,
            "Report\nWard 3\nMarch 1, 2026\nname,code,cost\nMs #,E11,5\n",
            "Report\nWard 3\nMarch 1, 2026\nname,code,cost\n\"Ms O'Neil, A_B\",E11,5\n",
        ),
    ] {
        let mut file = TokenizedFile::decode(text.replace('#', "TKN-aaaaaaaaaaaa").as_bytes()).unwrap();
        file.markup = markup;
        assert_eq!(
            String::from_utf8(file.reveal(&values).unwrap().bytes).unwrap(),
            expected
        );
    }
}

#[test]
fn a_table_with_tabs_gets_no_quoting_that_it_did_not_have() {
    for (name, table, expected) in [
        (
            "Robert \"Bob\" Lee",
            "name\tcode\n#\tE11\n",
            "name\tcode\nRobert \"Bob\" Lee\tE11\n",
        ),
        (
            "Al \"B\"",
            "name\tcode\n#\t\"E11\"\n",
            "name\tcode\n\"Al \"\"B\"\"\"\t\"E11\"\n",
        ),
        (
            "\"B\" Lee",
            "name\tcode\n#\tE11\n",
            "name\tcode\n\"\"\"B\"\" Lee\"\tE11\n",
        ),
    ] {
        let values = [("TKN-aaaaaaaaaaaa".to_owned(), name.to_owned())].into();
        let file = TokenizedFile::decode(table.replace('#', "TKN-aaaaaaaaaaaa").as_bytes()).unwrap();
        assert_eq!(
            String::from_utf8(file.reveal(&values).unwrap().bytes).unwrap(),
            expected
        );
    }
}

#[test]
fn json_in_a_cell_or_in_a_code_block_stays_valid() {
    let token = "TKN-vmdinaeltzj6-fd6deq";
    let values = [(token.to_owned(), "Ann \"Nan\"\nSmith".to_owned())].into();
    let reveal = |text: String, markup| {
        let mut file = TokenizedFile::decode(text.as_bytes()).unwrap();
        file.markup = markup;
        String::from_utf8(file.reveal(&values).unwrap().bytes).unwrap()
    };
    assert_eq!(
        reveal(format!("id,payload\n1,\"{{\"\"a\"\":\"\"{token}\"\"}}\"\n"), None),
        ["id,payload\n", r#"1,"{""a"":""Ann \""Nan\""\nSmith""}""#, "\n"].concat()
    );
    assert_eq!(
        reveal(
            format!("See\n\n```json\n[\"{token}\"]\n```\n"),
            Some(symbolon_tokenizer::Markup::Markdown)
        ),
        ["See\n\n```json\n", r#"["Ann \"Nan\"\nSmith"]"#, "\n```\n"].concat()
    );
}

#[test]
fn a_revealed_value_neither_ends_a_comment_nor_loses_a_line_or_a_caret() {
    let values = [("TKN-aaaaaaaaaaaa".to_owned(), "A--B^C\nD".to_owned())].into();
    for (markup, text, expected) in [
        (Xml, "<!-- # -->", "<!-- A-&#45;B^C\nD -->"),
        (Xml, "<a b='#'/>", "<a b='A-&#45;B^C&#10;D'/>"),
        (Markdown, "Dear #", r"Dear A--B\^C<br>D"),
    ] {
        let mut file = TokenizedFile::decode(text.replace('#', "TKN-aaaaaaaaaaaa").as_bytes()).unwrap();
        file.markup = Some(markup);
        assert_eq!(file.reveal(&values).unwrap().bytes, expected.as_bytes());
    }
}
