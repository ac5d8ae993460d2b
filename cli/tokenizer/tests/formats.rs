//! Files as people save them give the same stand-ins as clean ones, or an error.

use symbolon_tokenizer::{DEPTH_MAX, Error, Format, RECORD_BYTES_MAX, RecordReader, TokenizedFile, VALUES_MAX, python};

use crate::{Run, blank};

const RULES: &str = "id=person keep; name=name; dob=birthday; ward=keep";
const CLEAN: &str = "id,name,dob,ward\n12345,Zoë Müller,1980-05-15,Süd\n";

/// A function that saves a table in some form.
type Encoder<'a> = &'a dyn Fn(&str) -> Vec<u8>;

/// Tokenizes `input` in chunks of several sizes, and returns the result, which must not depend on them.
fn hide(input: &[u8], format: Option<Format>) -> Result<Vec<u8>, Error> {
    let whole = Run::new(RULES).stream(input, format, usize::MAX);
    for chunk_bytes in [1, 2, 7] {
        assert_eq!(
            Run::new(RULES).stream(input, format, chunk_bytes),
            whole,
            "chunks of {chunk_bytes}"
        );
    }
    whole
}

fn hide_text(input: &str) -> Result<String, Error> {
    hide(input.as_bytes(), None).map(|output| String::from_utf8(output).unwrap())
}

#[test]
fn a_table_is_written_back_with_its_separator_line_breaks_and_encoding() {
    let expected = hide_text(CLEAN).unwrap();
    assert_eq!(blank(&expected), "id,name,dob,ward\n12345,_,1980-02-02,Süd\n");
    let utf16 = |text: &str, to_bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>();
    let variants: [Encoder<'_>; 9] = [
        &|text| text.replace(',', ";").replace('\n', "\r\n").into(),
        &|text| text.replace(',', "\t").replace('\n', "\r").into(),
        &|text| format!("sep=^\n{}", text.replace(',', "^")).into(),
        &|text| format!("\u{feff}{text}").into(),
        &|text| {
            format!(
                "\"{}\"\n",
                text.trim_end().replace(',', "\",\"").replace('\n', "\"\n\"")
            )
            .into()
        },
        &|text| text.replace("id,name,dob", " ID ,Name,D.O.B.").into(),
        &|text| text.chars().map(|sign| sign as u8).collect(),
        &|text| utf16(&format!("\u{feff}{text}"), u16::to_le_bytes),
        &|text| utf16(text, u16::to_be_bytes),
    ];
    for (number, save) in variants.iter().enumerate() {
        assert_eq!(hide(&save(CLEAN), None), Ok(save(&expected)), "variant {number}");
    }
}

#[test]
fn titles_empty_rows_footers_and_stray_spaces_change_nothing() {
    let (header, row) = CLEAN.split_once('\n').unwrap();
    for input in [
        format!("\"Patients\" of Dr. Weiß\nname\n,,,\n\n{CLEAN}"),
        format!("{header}\n\n,,,\n{header}\n{row}(1 row)\n"),
        CLEAN.replace("Zoë Müller", " Zoe\u{308} Müller ").trim_end().to_owned(),
    ] {
        assert_eq!(hide_text(&input), hide_text(CLEAN), "{input}");
    }
}

#[test]
fn empty_cells_keep_their_quotes_and_removed_ones_have_none() {
    let output = hide_text("id,name,ward,note\n1,\"\",\"a\n\"\"b\"\"\",\"x\"\n2,,,\n").unwrap();
    assert_eq!(output, "id,name,ward,note\n1,\"\",\"a\n\"\"b\"\"\",\n2,,,\n");
}

#[test]
fn input_that_could_be_misread_is_refused() {
    let wrong_count = |line, found| Error::WrongCellCount {
        line,
        found,
        expected: 3,
    };
    let deep = "[".repeat(DEPTH_MAX + 1);
    for (input, expected) in [
        (&b"id,name,ward\n1,a,b\n2,Smith, John,\n"[..], wrong_count(3, 4)),
        (b"id,name,ward\n1;Smith;b\n", wrong_count(2, 1)),
        (b"id,name,ward\n1,a,\"b\n2,Smith,c\n", Error::MisplacedQuote(2)),
        (b"id,name,ward\n1,a,\"b\n2,\"Smith\",c\n", Error::MisplacedQuote(2)),
        (b"1,Smith,b\n", Error::NoHeader),
        (b"id,name,ward\n1,a,b\nid,unit,pat_name\n", Error::OtherHeader(3)),
        (b"id,name,ward\n1,a,b\nid,name,dob,ward\n", wrong_count(3, 4)),
        (
            b"id,name,ward\n1,a,b\nPatientID,Ward,Full Name\n",
            Error::OtherHeader(3),
        ),
        (b"id\tname\tward\n1\ta\t\"b\n2\tSmith\tc\"\n", Error::MisplacedQuote(2)),
        (b"id,name\n1,\x8d\xb2\x93\xa1\n", Error::UnknownEncoding),
        (b"id,name\n1,Zo\xc3\xab\n2,Zo\xeb\n", Error::MixedEncodings("UTF-8")),
        (b"{\"id\":1}\n{\"name\":\"Smith}\n{\"id\":3}\n", Error::InvalidJson(2)),
        (b"{\"id\":1}\nSmith", Error::InvalidJson(2)),
        (b"{\"id\":1", Error::InvalidJson(1)),
        (deep.as_bytes(), Error::TooDeep),
        (b"<Patient/>", Error::UnknownFormat("XML or HTML")),
        (b"\x89PNG\r\n\x1a\n\0\0", Error::UnknownFormat("binary data")),
    ] {
        assert_eq!(hide(input, None), Err(expected), "{}", String::from_utf8_lossy(input));
    }
}

#[test]
fn a_record_beyond_the_limit_is_refused_before_it_ends() {
    let input = format!("id,ward\n1,\"{}", "\n".repeat(100) + &"x".repeat(RECORD_BYTES_MAX));
    assert_eq!(
        Run::new(RULES).stream(input.as_bytes(), None, 1 << 20).err(),
        Some(Error::TooLarge)
    );
}

#[test]
fn json_keeps_its_lines_and_what_clients_expect_of_an_empty_page() {
    let input =
        "\u{feff}{\"data\":[],\"name\":null,\"x\":null}\r\n\r\n[{\"x\":1}] {\n\"ward\":[\"a\\\"}\",\"\\ud83d\"]}";
    let expected = "{\"data\":[],\"name\":null}\n[]\n{\n  \"ward\": [\n    \"a\\\"}\",\n    null\n  ]\n}\n";
    assert_eq!(hide_text(input).unwrap(), expected);
}

#[test]
fn events_lose_their_ids_and_comments() {
    let input = ": Smith\nevent: John Smith\n\nevent: update\r\nid: Smith\r\ndata: {\"name\":\r\ndata: \"Smith\"}\r\n\r\ndata: [DONE]\n\n";
    let output = String::from_utf8(hide(input.as_bytes(), Some(Format::Events)).unwrap()).unwrap();
    assert_eq!(
        blank(&output),
        ":\n\nevent: update\ndata: {\"name\":\"_\"}\n\ndata: [DONE]\n\n"
    );
    assert_eq!(
        hide(b"data: Smith\n\n", Some(Format::Events)),
        Err(Error::InvalidJson(1))
    );
}

#[test]
fn rows_in_pythons_notation_become_json() {
    let rows = r#"[{'a': datetime.date(1980, 5, 15), 'b': Decimal('61.5'), 'c': "O'B\xe9\n", 'd': (None, True, -1e3),
        'e': datetime.datetime(2026, 3, 1, 9, 5, tzinfo=zoneinfo.ZoneInfo(key='Etc/UTC')), 'f': UUID('0a'),
        'g': b'Smith', 'h': <memory at 0x7f>, 'i': datetime.timedelta(days=1), 'j': nan,
        'k': datetime.time(9, 5, tzinfo=datetime.timezone(datetime.timedelta(days=-1, seconds=81000)))}]"#;
    let expected = r#"[{"a":"1980-05-15","b":61.5,"c":"O'Bé\n","d":[null,true,-1e3],"e":"2026-03-01T09:05:00Z","f":"0a","g":null,"h":null,"i":"PT86400S","j":"NaN","k":"09:05:00-01:30"}]"#;
    assert_eq!(python::parse(rows).unwrap().to_json(), expected);
    let row = "{'p': 7, 'at': datetime.datetime(2026, 3, 1, 9, 5, tzinfo=ZoneInfo(key='Asia/Tokyo'))}";
    let shown = Run::new("p=person; at=date").hide(&python::parse(row).unwrap().to_json());
    assert!(shown.contains("T09:05:00[Asia/Tokyo]"), "{shown}");
    for text in ["No results", "[{'a': 'b}]", "[1] Smith", "{'a'}"] {
        assert_eq!(python::parse(text).err(), Some(Error::InvalidPython), "{text}");
    }
    assert_eq!(python::parse(&"[".repeat(10_000)).err(), Some(Error::TooDeep));
}

#[test]
fn a_row_of_values_that_matches_a_rule_is_not_written_back_as_a_header() {
    for (input, expected) in [
        ("name,John Smith\nward,3\n", "name,column 2\n_,\n"),
        ("ward,John Smith,123-45-6789,name\n", "ward,column 2,column 3,name\n"),
        ("p.ssn\tp.ward\n123-45-6789\t3\n", "column 1\tp.ward\n\t3\n"),
    ] {
        assert_eq!(blank(&hide_text(input).unwrap()), expected);
    }
    for input in ["1,John Smith,john@firma.co.id\n", "p.ssn^p.ward\n123-45-6789^3\n"] {
        assert_eq!(hide_text(input), Err(Error::NoHeader));
    }
}

#[test]
fn a_long_record_of_a_live_stream_is_read_as_soon_as_it_ends() {
    let value = format!("{{\"ward\":\"{}\"}}", "x".repeat(100_000));
    for (format, input) in [
        (Format::Json, format!("{value}\n")),
        (Format::Events, format!("data: {value}\r\n\r\n")),
    ] {
        let mut reader = RecordReader::new(Some(format));
        let read = |chunk: &&[u8]| {
            reader.push(chunk, false).unwrap();
            reader.next_record(&|_| 0).unwrap().is_some()
        };
        assert_eq!(input.as_bytes().chunks(10_000).filter(read).count(), 1);
    }
}

#[test]
fn a_second_header_is_followed_or_refused() {
    let rows = "1,Ada,3\n2,Bob,4\n3,Cy,5\n";
    let joined = "id,name,ward\n1,Ada,3\n\u{feff}Ward,ID,Name\n4,2,Bob\nid,name,ward\n3,Cy,5\n";
    assert_eq!(hide_text(joined), hide_text(&format!("id,name,ward\n{rows}")));
    assert_eq!(
        hide_text("id,name,ward\n1,Ada,3\nid,dob,name\n"),
        Err(Error::OtherHeader(3))
    );
    let output = hide_text("name,ward,21,22,23\nward,name,21,22,23\n3,Ada,,,\n").unwrap();
    assert!(output.ends_with(",3,,,\n"), "{output}");
    assert!(hide_text("id,name,ward\n1,Ada,name\n").unwrap().ends_with(",name\n"));
}

#[test]
fn a_heading_that_could_be_a_name_is_not_written_back() {
    let output = hide_text("id,ward,Doris Day,SMITH,\"WARD, JO\",blood_group,Blood Type\n").unwrap();
    assert_eq!(
        output,
        "id,ward,column 3,column 4,\"column 5\",blood_group,Blood Type\n"
    );
}

#[test]
fn a_record_with_too_many_values_is_refused() {
    let many = "1,".repeat(VALUES_MAX);
    for (input, expected) in [
        (format!("[{many}1]"), Error::TooManyValues),
        (format!("id,ward\n{many}"), Error::TooManyCells(2)),
    ] {
        assert_eq!(
            Run::new(RULES).stream(input.as_bytes(), None, usize::MAX),
            Err(expected)
        );
    }
    assert_eq!(python::parse(&format!("[{many}1]")).err(), Some(Error::TooManyValues));
}

#[test]
fn a_revealed_file_keeps_its_format_and_a_damaged_token_stays() {
    let values = [
        ("TKN-vmdinaeltzj6", "12345"),
        ("TKN-vmdinaeltzj6-fd6deq", "Ö, \"A\""),
        ("123456789012345", "12345"),
    ];
    let values = values.map(|(token, value)| (token.to_owned(), value.to_owned())).into();
    let reveal = |bytes: &[u8]| TokenizedFile::decode(bytes).unwrap().reveal(&values).unwrap().bytes;
    for (input, expected) in [
        (
            "TKN-vmdinaeltzj6 #-like TKN-vmdinaeltzj6-fd6d",
            "12345 Ö, \"A\"-like TKN-vmdinaeltzj6-fd6d",
        ),
        (
            "{\"id\":123456789012345,\"name\":\"#\"}",
            r#"{"id":12345,"name":"Ö, \"A\""}"#,
        ),
        ("name\r\n#\r\n", "name\r\n\"Ö, \"\"A\"\"\"\r\n"),
        ("Hello\nDear #\n", "Hello\nDear Ö, \"A\"\n"),
    ] {
        let input = input.replace('#', "TKN-vmdinaeltzj6-fd6deq");
        assert_eq!(reveal(input.as_bytes()), expected.as_bytes());
        let utf16 = |text: &str| {
            format!("\u{feff}{text}")
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect::<Vec<u8>>()
        };
        assert_eq!(reveal(&utf16(&input)), utf16(expected));
    }
}

#[test]
fn a_json_sequence_keeps_its_separators() {
    let sequence = "\x1e{\"ward\":1}\n\x1e{\"ward\":2}\n";
    assert_eq!(Run::new("ward=keep").hide(sequence), sequence);
}

#[test]
fn a_header_is_told_from_a_row_and_a_kept_column_from_its_namesake() {
    let mut run = Run::new("id=keep; name=name; diagnosis=keep; email=keep; type=keep; status=keep; Guardian?=keep");
    let exports = b"id,name,diagnosis\n1,Ada,E11\nid,icd10,full_name\n2,E11,Bob\n";
    assert!(run.stream(exports, None, usize::MAX).is_err());
    for table in [
        "email,type,status\nbob@example.org,member,active\n",
        "id,type,status\n1,type,status\n",
    ] {
        assert_eq!(run.hide(table), table);
    }
    assert_eq!(
        run.hide("id,Guardian?,Guardian\n1,yes,Maria\n"),
        "id,Guardian?,Guardian\n1,yes,\n"
    );
    let french = b"id,status\n1,\xab\xa0fatigu\xe9\xa0\xbb\xa0:\n";
    assert_eq!(run.stream(french, None, usize::MAX).unwrap(), french);
}

#[test]
fn reveal_quotes_only_the_cells_that_need_it_now() {
    let values = [("TKN-aaaaaaaaaaaa".to_owned(), "King, Bob".to_owned())].into();
    let file = TokenizedFile::decode(b"height,task\n5'11\",Call TKN-aaaaaaaaaaaa\n").unwrap();
    assert_eq!(
        file.reveal(&values).unwrap().bytes,
        b"height,task\n5'11\",\"Call King, Bob\"\n"
    );
}

#[test]
fn neither_another_export_nor_another_encoding_is_misread() {
    let mut run = Run::new("id=person; name=name; diagnosis=keep");
    let exports = b"id,name,a1,b1,c1\n1,A B,x,y,z\nid,name,a1,b1,c1,diagnosis\n3,E F,x,y,z,E11\n";
    assert!(run.stream(exports, None, usize::MAX).is_err());
    assert!(
        run.stream(b"id,name\n4,Micha\xb3 Wo\x9fniak\n", None, usize::MAX)
            .is_err()
    );
}

#[test]
fn decimal_commas_and_unusual_json_survive_a_reveal() {
    const TOKEN: &str = "TKN-vmdinaeltzj6-fd6deq";
    let values = [(TOKEN.to_owned(), "Meier, \"H\"".to_owned())].into();
    for (text, expected) in [
        (
            "Name;kg;m\n_;61,5;1,70\n",
            "Name;kg;m\n\"Meier, \"\"H\"\"\";61,5;1,70\n",
        ),
        ("\x1e[\"_\", NaN]", "\x1e[\"Meier, \\\"H\\\"\", NaN]"),
    ] {
        let file = symbolon_tokenizer::TokenizedFile::decode(text.replace('_', TOKEN).as_bytes()).unwrap();
        assert_eq!(file.reveal(&values).unwrap().bytes, expected.as_bytes());
    }
}

#[test]
fn a_quoted_cell_may_have_tabs_and_lines_that_are_no_rows() {
    let table = "ward\tid\n\"a\n\tb\tc\"\t\n";
    assert_eq!(hide_text(table).unwrap(), table);
}

#[test]
fn the_user_can_confirm_that_unusual_text_is_windows_1252() {
    let (table, mut reader) = (b"id,ward\n1,patient\xbfs wife\xbfs\n", RecordReader::new(None));
    assert_eq!(RecordReader::new(None).push(table, true), Err(Error::UnknownEncoding));
    reader.choose_encoding("latin1");
    assert_eq!(reader.push(table, true), Ok(()));
}

#[test]
fn a_single_value_is_refused_as_such() {
    assert_eq!(hide(b"true", Some(Format::Json)), Err(Error::SingleValue));
}

#[test]
fn the_markers_of_databases_stay_and_a_cut_or_compressed_file_is_refused() {
    let table = "id,until,street\n1,infinity,NULL\n";
    assert_eq!(Run::new("id=person keep; until=date; street=alias").hide(table), table);
    assert!(matches!(
        hide(b"id,ward\n1001,a\n10", None),
        Err(Error::WrongCellCount { .. })
    ));
    assert_eq!(
        hide(b"\x1f\x8b\x08\0", None),
        Err(Error::UnknownFormat("compressed with gzip"))
    );
}
