//! Files as people save them give the same stand-ins as clean ones, or an error.

use symbolon_tokenizer::{DEPTH_MAX, Error, Format, RECORD_BYTES_MAX, RecordReader, TokenizedFile, VALUES_MAX, python};

use crate::{Run, blank, rules};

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
fn a_row_of_types_is_dropped_below_each_header() {
    let export = "id,name,ward\nString,String,String\nab,Ann Lee,East\n";
    assert_eq!(hide_text(&export.repeat(2)).unwrap().lines().count(), 3);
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
    let expected = "{\"data\":[],\"name\":null}\n[null]\n{\n  \"ward\": [\n    \"a\\\"}\",\n    null\n  ]\n}\n";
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
    for text in ["No results", "[{'a': 'b}]", "[1] Smith", "{'a':}"] {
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
        ("TKN-vmdinaeltzj6-...", "TKN-vmdinaeltzj6-..."),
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

#[test]
fn the_times_of_databases_and_lab_systems_stay_while_their_dates_move() {
    for (kind, value, expected) in [
        ("date YYYYMMDD", "202603011030", "202505271030"),
        ("date DDMMMYYYY", "01MAR2026:10:30:00", "27May2025:10:30:00"),
        (
            "date DD-MMM-YY",
            "01-MAR-26 10.30.00.000000 AM",
            "27-May-25 10.30.00.000000 AM",
        ),
        ("date MM/DD/YYYY", "03/01/2026 1030", "05/27/2025 1030"),
        ("date", "Mar  1 2026 10:30AM", "May 27 2025 10:30AM"),
        ("date", "0000-00-00 00:00:00", "0000-00-00 00:00:00"),
    ] {
        let shown = Run::new(&format!("id=person keep; day={kind}")).hide(&format!("id,day\n12345,{value}\n"));
        assert_eq!(shown, format!("id,day\n12345,{expected}\n"));
    }
}

#[test]
fn ordinary_rows_are_neither_headers_nor_badly_quoted() {
    for table in [
        "user,type,status\nbmiller,employee,active\n",
        "user|type|status\n7|\"I feel dizzy\" per patient|x\n",
    ] {
        assert_eq!(Run::new("user=keep; type=keep; status=keep").hide(table), table);
    }
}

#[test]
fn a_kept_code_does_not_keep_a_postal_code() {
    let shown = Run::new("id=person keep; code=keep").hide("id,code,Zip.Code\n1,E11,02139\n");
    assert!(shown.ends_with("\n1,E11,\n"), "{shown}");
}

#[test]
fn a_single_row_stays_a_row_and_latin_unicode_is_not_taken_for_chinese() {
    let values = [("TKN-vmdinaeltzj6".to_owned(), "Lee, Ann".to_owned())].into();
    let file = TokenizedFile::decode(b"7,TKN-vmdinaeltzj6,B20\n").unwrap();
    assert_eq!(file.reveal(&values).unwrap().bytes, b"7,\"Lee, Ann\",B20\n");
    assert_eq!(
        TokenizedFile::decode_with("José".as_bytes(), Some("gbk"))
            .unwrap()
            .text(),
        "José"
    );
}

#[test]
fn python_s_json_keeps_its_flags_and_a_time_does_not_lose_its_zone() {
    let text = r#"[NaN, true, null, "\ud842\udfb7", datetime.time(9, 5, tzinfo=<UTC>), datetime.time(9, 5, tzinfo=tzoffset(None, 3600))]"#;
    assert_eq!(
        python::parse(text).unwrap().to_json(),
        r#"["NaN",true,null,"𠮷","09:05:00Z",null]"#
    );
}

#[test]
fn a_carriage_return_between_tabs_stays_in_its_cell_and_missing_values_stay_missing() {
    let rules = crate::rules("id=person keep; ward=keep; street=alias; seen=date unix-ms");
    let mut run = Run::with_keys(rules, false, symbolon_tokenizer::KeyVersion::Two);
    assert_eq!(
        run.hide("id\tstreet\tseen\tward\n1\tNA\t1772359200\ta\rb\n"),
        "id\tstreet\tseen\tward\n1\tNA\t\t\"a\rb\"\n"
    );
    assert_eq!(
        hide(b"PK\x03\x04\x90\x81", None),
        Err(Error::UnknownFormat("a ZIP archive or a workbook"))
    );
}

#[test]
fn reveal_finds_tokens_with_other_hyphens_and_refuses_a_table_that_it_would_break() {
    let values = [("TKN-vmdinaeltzj6".to_owned(), "7".to_owned())].into();
    let file = TokenizedFile::decode("TKN\u{2011}vmdinaeltzj6 and TKN-vmdinaeltzj6-\nfd6deq".as_bytes()).unwrap();
    assert_eq!(file.reveal(&values).unwrap().bytes, b"7 and TKN-vmdinaeltzj6-\nfd6deq");
    let mut file = TokenizedFile::decode(b"a,b\nTKN-vmdinaeltzj6,\"x\" y\n").unwrap();
    file.is_table = Some(true);
    assert!(matches!(file.reveal(&values), Err(Error::MisplacedQuote(2))));
}

#[test]
fn a_later_header_is_recognized_among_numbered_headings() {
    let table = "id,name,code,a,b\n1,Ann,E11,,\nid,code,name,phone1,phone2\n2,E11,Bo,,\n";
    let result = Run::new("id=person; name=name; code=keep").stream(table.as_bytes(), None, 1024);
    assert_eq!(result, Err(Error::OtherHeader(3)));
    let table = "id,name,a,b,c\n1,Ann,,,\nname,id,x1,x2,x3\nBo,2,,,\n";
    let result = Run::new("id=person keep; name=name").stream(table.as_bytes(), None, 1024);
    assert_eq!(result, Err(Error::OtherHeader(3)));
}

#[test]
fn a_token_is_a_string_for_mongodb_and_dynamodb() {
    let mut run = Run::with_keys(
        rules("id=person; visit=id; dose=keep"),
        false,
        symbolon_tokenizer::KeyVersion::Two,
    );
    let shown = run.hide(r#"{"id":{"$oid":"5f1d"},"visit":{"N":"7"},"dose":{"N":"5"}}"#);
    assert_eq!(blank(shown.trim()), r#"{"id":"_","visit":{"S":"_"},"dose":{"N":"5"}}"#);
}

#[test]
fn a_second_table_with_unknown_columns_is_refused() {
    let hide = |row: &str| {
        let table = format!("patient_id,diagnosis,status\n1,E11,open\n{row}\n");
        Run::new("patient_id=person; diagnosis=keep; status=keep").stream(table.as_bytes(), None, 1024)
    };
    for header in [
        "id,kin_name,kin_fon",
        "emp_no,a,b",
        "Ref,Next of kin,Relation",
        "kin_a,kin_b,id",
    ] {
        assert_eq!(hide(header), Err(Error::OtherHeader(3)), "{header}");
    }
    assert_eq!(hide("\nChart,Ward,Next of kin"), Err(Error::OtherHeader(4)));
    for row in ["no id,flu,open", "ann_lee,flu,ID"] {
        assert!(hide(row).is_ok(), "{row}");
    }
}

#[test]
fn a_broken_row_is_no_footer_however_the_input_arrives() {
    let table = format!("id,ward\n{}broken row\n2,b\n", "1,a\n".repeat(100_000));
    let result = Run::new("id=keep; ward=keep").stream(table.as_bytes(), None, table.len() - "2,b\n".len());
    assert!(matches!(result, Err(Error::WrongCellCount { found: 1, .. })));
}

#[test]
fn the_keys_of_a_map_stay_different() {
    let map = r#"{"a@b.example":{"ward":1},"A@B.example":{"ward":2}}"#;
    let shown: serde_json::Value = serde_json::from_str(&Run::new("ward=keep").hide(map)).unwrap();
    assert_eq!(shown.as_object().unwrap().len(), 2);
}

#[test]
fn the_lines_of_events_may_end_with_carriage_returns() {
    let events = "event: update\ndata: {\"id\":\"12345\"}\n\ndata: {\"ward\":3}\n\n";
    let expected = hide(events.as_bytes(), Some(Format::Events)).unwrap();
    for line_break in ["\r", "\r\n"] {
        let events = events.replace('\n', line_break);
        assert_eq!(hide(events.as_bytes(), Some(Format::Events)).unwrap(), expected);
    }
}

#[test]
fn a_revealed_value_is_escaped_for_its_markup() {
    use symbolon_tokenizer::{Markup, TokenizedFile};
    let token = "TKN-vmdinaeltzj6-fd6deq";
    let values = [(token.to_owned(), "<b> A|B\x0b& _C".to_owned())].into();
    for (markup, expected) in [
        (Markup::Html, "&lt;b&gt; A|B &amp; _C"),
        (Markup::Markdown, r"&lt;b> A\|B & \_C"),
    ] {
        let mut file = TokenizedFile::decode(token.as_bytes()).unwrap();
        file.markup = Some(markup);
        assert_eq!(file.reveal(&values).unwrap().bytes, expected.as_bytes());
    }
}

#[test]
fn markdown_shows_a_revealed_value_as_it_is() {
    use symbolon_tokenizer::{Markup, TokenizedFile};
    let token = "TKN-vmdinaeltzj6-fd6deq";
    let values = [(token.to_owned(), r#"1. "R&amp;D""#.to_owned())].into();
    let text = format!("- {token}\n\n    ```\n    {token}\n    ```\n");
    let mut file = TokenizedFile::decode(text.as_bytes()).unwrap();
    file.markup = Some(Markup::Markdown);
    assert_eq!(
        String::from_utf8(file.reveal(&values).unwrap().bytes).unwrap(),
        "- 1&#46; &quot;R&#38;amp;D&quot;\n\n    ```\n    1. \"R&amp;D\"\n    ```\n"
    );
}

#[test]
fn words_for_people_below_numbered_rows_are_another_header() {
    for header in ["Pt,Condition,Surname", "Acct,Dx,Pt Name", "Chart #,Dx,Guardian"] {
        let table = format!("id,name,ward\n1,Ann Lee,3\n{header}\n2,Flu,Doe\n");
        assert_eq!(hide_text(&table), Err(Error::OtherHeader(3)), "{header}");
    }
    assert!(hide_text("id,name,ward\n101,Ada,East\nWALKIN,Walk-in customer,West\n").is_ok());
}

#[test]
fn namesakes_stay_two_members_of_a_revealed_object() {
    let tokens = ["TKN-vmdinaeltzj6-fd6deq", "TKN-aaaaaaaaaaaa-fd6deq"];
    let values = tokens.map(|token| (token.to_owned(), "John Smith".to_owned())).into();
    let json = format!(r#"{{"Mr {}":1,"Mr {}":2}}"#, tokens[0], tokens[1]);
    let revealed = symbolon_tokenizer::TokenizedFile::decode(json.as_bytes())
        .unwrap()
        .reveal(&values)
        .unwrap();
    assert_eq!(
        blank(&String::from_utf8(revealed.bytes).unwrap()),
        r#"{"Mr John Smith":1,"Mr John Smith (_)":2}"#
    );
}

#[test]
fn dates_with_dots_count_as_swapped_in_both_directions() {
    for (kind, day) in [("date", "03.25.2026"), ("date MM.DD.YYYY", "25.03.2026")] {
        let mut run = Run::new(&format!("id=person; day={kind}"));
        run.hide(&format!("id,day\n1,{day}\n"));
        let (_, counts) = run.tokenizer.fields_with_wrong_forms().next().unwrap();
        assert_eq!(counts.swapped, 1, "{kind}");
    }
}

#[test]
fn quoted_cells_between_tabs_are_revealed_as_a_table() {
    let token = "TKN-vmdinaeltzj6-fd6deq";
    let values = [(token.to_owned(), "Robert \"Bob\"".to_owned())].into();
    let table = format!("\"id\"\t\"name\"\n\"1\"\t\"{token}\"\n");
    let file = symbolon_tokenizer::TokenizedFile::decode(table.as_bytes()).unwrap();
    assert_eq!(
        file.reveal(&values).unwrap().bytes,
        table.replace(token, "Robert \"\"Bob\"\"").as_bytes()
    );
}

#[test]
fn a_row_with_the_names_of_fields_does_not_replace_the_header() {
    let mut run = Run::new("patient_id=person; status=keep; active=keep");
    let output = run.stream(
        b"patient_id,field,new_value\n102,status,active\n101,name,Ann Lee\n",
        None,
        1024,
    );
    assert!(!output.is_ok_and(|output| String::from_utf8(output).unwrap().contains("Ann")));
}

#[test]
fn a_table_with_a_title_keeps_its_separator_when_it_is_revealed() {
    let token = "TKN-vmdinaeltzj6-fd6deq";
    let table = format!("Dosen, Mai\nname;dosis\n{token};1,5\n{token};2,5\n");
    let mut file = symbolon_tokenizer::TokenizedFile::decode(table.as_bytes()).unwrap();
    file.is_table = Some(true);
    let revealed = file
        .reveal(&[(token.to_owned(), "Smith, Ann".to_owned())].into())
        .unwrap();
    assert_eq!(revealed.bytes, table.replace(token, "Smith, Ann").as_bytes());
}

#[test]
fn a_heading_in_the_column_of_ids_begins_another_table() {
    for header in ["patient_id,phone1,x2y", "id,Phone 1,street2", "Dossier,Nom,Ville"] {
        let table = format!("patient_id,name,status\n1,Ann,ok\n{header}\n1,5550100,5550101\n");
        let result = Run::with_keys(
            rules("patient_id=person; name=name; status=keep"),
            false,
            symbolon_tokenizer::KeyVersion::Two,
        )
        .stream(table.as_bytes(), None, 1024);
        assert_eq!(result, Err(Error::OtherHeader(3)), "{header}");
    }
}

#[test]
fn a_name_with_an_underscore_is_no_heading() {
    let table = "id,status,Ann_Jones,name_Smith,Visit_Date,blood_type\n";
    let shown = Run::new("id=person; status=keep").hide(table);
    assert_eq!(shown, "id,status,column 3,column 4,Visit_Date,blood_type\n");
}

#[test]
fn dates_confirm_their_format_only_with_a_day_above_twelve() {
    for (day, is_confirmed) in [("02/04/2026", false), ("04/22/2026", true)] {
        let mut run = Run::new("id=person; day=date MM/DD/YYYY");
        run.hide(&format!("id,day\n1,25/03/2026\n1,{day}\n"));
        let (_, counts) = run.tokenizer.fields_with_wrong_forms().next().unwrap();
        assert_eq!((counts.swapped, counts.is_confirmed), (1, is_confirmed));
    }
}

#[test]
fn python_s_sets_and_wrappers_are_read() {
    let rows = "[RealDictRow({'a': {'x', 'y'}, 'b': np.int64(3)}), OrderedDict([('a', {})])]";
    let rows = symbolon_tokenizer::python::parse(rows).unwrap();
    assert_eq!(rows.to_json(), r#"[{"a":["x","y"],"b":3},{"a":{}}]"#);
    assert!(symbolon_tokenizer::python::parse("{'a', 'b': 1}").is_err());
}

#[test]
fn a_character_that_an_encoding_can_only_read_is_not_written() {
    let mut reader = symbolon_tokenizer::RecordReader::new(Some(Format::Csv));
    reader.choose_encoding("shift_jis");
    reader.push(b"id,code\n1,\xf0\x40\n", true).unwrap();
    assert_eq!(reader.check_encodable("1,\u{e000}\n"), Err(Error::Unencodable));
}

#[test]
fn a_value_that_ends_like_a_field_makes_no_header() {
    let mut reader = symbolon_tokenizer::RecordReader::new(None);
    reader
        .push(b"numero,prenom,rue\n1,Ann,x\n2,Ismail,Baker Street\n3,Bo,y\n", true)
        .unwrap();
    let header = reader
        .next_record(&symbolon_tokenizer::field_names::header_score)
        .unwrap();
    assert!(matches!(header, Some(symbolon_tokenizer::Record::Verbatim(text)) if text == "numero,prenom,rue\n"));
}

#[test]
fn a_revealed_value_fits_embedded_json_and_a_declared_encoding() {
    use symbolon_tokenizer::Markup::{Html, Xml};
    let values = [("TKN-aaaaaaaaaaaa".to_owned(), "é\"".to_owned())].into();
    for (markup, text, expected) in [
        (
            None,
            r#"{"a":"{\"b\":\"@\"}","c":"@"}"#,
            r#"{"a":"{\"b\":\"é\\\"\"}","c":"é\""}"#,
        ),
        (
            Some(Xml),
            "<?xml encoding='us-ascii'?>@",
            "<?xml encoding='us-ascii'?>&#233;&quot;",
        ),
        (Some(Html), r#"<a onclick="f('@')">"#, r#"<a onclick="f('é\u0022')">"#),
    ] {
        let mut file = TokenizedFile::decode(text.replace('@', "TKN-aaaaaaaaaaaa").as_bytes()).unwrap();
        file.markup = markup;
        assert_eq!(
            String::from_utf8(file.reveal(&values).unwrap().bytes).unwrap(),
            expected
        );
    }
}

#[test]
fn other_text_does_not_pass_as_a_kept_column() {
    let hide = |text: &str| Run::new("id=person; name=name; status=keep").stream(text.as_bytes(), None, 1024);
    for text in [
        "status:\n- Ann\n",
        "Dear Ann\nStatus\nAnn\n",
        "## Status\nAnn\n",
        "Status\na;b\nAnn;Ek\n",
    ] {
        assert_eq!(hide(text), Err(Error::NoHeader), "{text}");
    }
    assert_eq!(hide("status\r\r\nok\r\r\n").unwrap(), b"status\r\r\nok\r\r\n");
    assert_eq!(
        hide("id,name,status\n1,Ann,\"\n2,Bo,\"\n"),
        Err(Error::MisplacedQuote(2))
    );
    assert!(hide("id,name,status\n1,Ann,\"Seen\n2nd, calm, well\"\n").is_ok());
}

#[test]
fn a_table_inside_a_note_is_no_header() {
    let table = "id,note\n1,\"Problems\ncode\tday\tstatus\nE11\tMonday\topen\"\n";
    let mut run = Run::new("id=person keep; note=remove; code=keep; day=keep; status=keep");
    assert_eq!(run.hide(table), "id,note\n1,\n");
}

#[test]
fn namesakes_stay_apart_in_a_longer_key() {
    let values = ["TKN-aaaaaaaaaaaa", "TKN-bbbbbbbbbbbb"].map(|token| (token.to_owned(), "Lee".to_owned()));
    let file = TokenizedFile::decode(br#"{"TKN-aaaaaaaaaaaa sum":1,"TKN-bbbbbbbbbbbb sum":2}"#).unwrap();
    assert_eq!(
        file.reveal(&values.into()).unwrap().bytes,
        br#"{"Lee sum":1,"Lee (TKN-bbbbbbbbbbbb) sum":2}"#
    );
}

#[test]
fn a_list_in_a_cell_or_a_wrapped_token_is_not_misread_when_it_is_revealed() {
    let values = [("TKN-aaaaaaaaaaaa".to_owned(), "Lee, Ann".to_owned())].into();
    for (text, expected) in [
        (
            "ward,patients\n3,#;#;#\n4,#;#;#\n",
            "ward,patients\n3,\"Lee, Ann;Lee, Ann;Lee, Ann\"\n4,\"Lee, Ann;Lee, Ann;Lee, Ann\"\n",
        ),
        ("> Ms #-\n> fd6deq", "> Ms #-\n> fd6deq"),
    ] {
        let [text, expected] = [text, expected].map(|text| text.replace('#', "TKN-aaaaaaaaaaaa"));
        let mut file = symbolon_tokenizer::TokenizedFile::decode(text.as_bytes()).unwrap();
        file.is_table = Some(text.starts_with("ward"));
        assert_eq!(
            String::from_utf8(file.reveal(&values).unwrap().bytes).unwrap(),
            expected
        );
    }
}

#[test]
fn an_indented_paragraph_of_a_footnote_or_an_admonition_is_no_code() {
    use symbolon_tokenizer::{Markup, TokenizedFile};
    let token = "TKN-vmdinaeltzj6-fd6deq";
    let values = [(token.to_owned(), "<b>".to_owned())].into();
    for start in ["[^1]: Note", "!!! note"] {
        let mut file = TokenizedFile::decode(format!("{start}\n\n    {token}\n").as_bytes()).unwrap();
        file.markup = Some(Markup::Markdown);
        assert!(file.reveal(&values).unwrap().bytes.ends_with(b"&lt;b>\n"), "{start}");
    }
}

#[test]
fn a_token_that_an_email_has_wrapped_is_not_taken_for_the_id() {
    let values = [("TKN-vmdinaeltzj6".to_owned(), "600123".to_owned())].into();
    for text in ["TKN-vmdinaeltzj6-=\nfd6deq", "TKN-vmdinaeltzj6=\r\n-fd6deq"] {
        let file = symbolon_tokenizer::TokenizedFile::decode(text.as_bytes()).unwrap();
        assert_eq!(file.reveal(&values).unwrap().bytes, text.as_bytes());
    }
}

#[test]
fn a_quoted_note_may_end_with_a_dose_and_commas() {
    let table = "id,ward,note\n1,3,\"Prescribed:\n10mg,oral,daily\"\n";
    assert_eq!(Run::new("id=person keep; ward=keep; note=keep").hide(table), table);
}
