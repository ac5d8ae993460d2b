//! The dates that people write into notes move with their person's others.

use serde_json::json;
use symbolon_tokenizer::KeyVersion;

use crate::{Run, blank, rules};

#[test]
fn a_date_in_a_note_moves_in_any_usual_format_or_is_removed() {
    for (format, note, expected) in [
        (
            "",
            "seen March 4th, 2026, 4 Mar. 2026 and 04MAR2026",
            "seen DAY, DAY and DAY",
        ),
        ("", "4.3.2026, 2026/03/04 10:30, 2026年3月4日", "DAY, DAY 10:30, DAY"),
        ("", "on 03/04/2026.", "on [removed]."),
        ("MM/DD/YYYY", "on 03/04/2026 - 3/4/2026", "on DAY - DAY"),
        ("DD/MM/YY", "on 04/03/2026", "on DAY"),
        (
            "",
            "1-4 March 2026, March 1 to March 4, 2026",
            "1-4 [removed], March 1 to [removed]",
        ),
        ("", "scan_04.03.2026.pdf", "scan_[removed].pdf"),
        (
            "",
            "10:15 March 4,2026 U/S, Mar-04-2026, 2026-Mar-04",
            "10:15 DAY U/S, DAY, DAY",
        ),
        (
            "",
            "2026-3-4 or 4. 3. 2026; admitted 4\u{a0}March 2026",
            "DAY or DAY; admitted DAY",
        ),
        ("", "BP 120/80 and March 4, 2026", "BP 120/80 and DAY"),
        (
            "",
            "type 2 March 2019; HbA1c 9 Oct 2025, 7 Jan 2026",
            "type 2 [removed]; HbA1c 9 [removed], 7 [removed]",
        ),
        (
            "",
            "COVID-19 Dec 2021, pain 7/10 March 2026",
            "COVID-19 [removed], pain 7/10 [removed]",
        ),
        (
            "",
            "March 4, 2026 to March 18; 3/14/2026-3/18",
            "[removed] to March 18; [removed]-3/18",
        ),
        ("", "the 1st to the 3rd of March 2026", "the 1st to the [removed]"),
        (
            "",
            "14 Mar 1930 gave insulin; June 5, 2000 steps",
            "[removed] 1930 gave insulin; [removed], 2000 steps",
        ),
        (
            "",
            "last dose on 15 Mar 2030 hrs; weight on March 5, 2040 g",
            "last dose on [removed] 2030 hrs; weight on [removed], 2040 g",
        ),
        (
            "",
            "2 tablets until March the 4th, 2026 U/A; HbA1c 7.2 - 4.3.2026",
            "2 tablets until DAY U/A; HbA1c 7.2 - DAY",
        ),
        (
            "",
            "Pain score 7\nMarch 2026; Stay:10-14.03.2026",
            "Pain score 7\n[removed]; Stay:10-[removed]",
        ),
        ("", "MoCA scored 22 March 2026", "MoCA scored 22 [removed]"),
        (
            "",
            "1. March 2019 stroke\n2. May 2020 MI",
            "1. [removed] stroke\n2. [removed] MI",
        ),
        ("", "Intubated 4 March 2026 10:00 +0100", "Intubated DAY 09:00 +0000"),
        ("", "4.3.2026 ng tube", "DAY ng tube"),
        (
            "",
            "OP 4.3.2026, patch 04.03.2026, from 2026.3.4",
            "OP DAY, patch DAY, from [removed]",
        ),
        (
            "",
            "4.3.2026 06:00 +1200, 4.3.2026 08:00:00 -1000 mL",
            "DAY 06:00 +1200, DAY 08:00:00 -1000 mL",
        ),
        ("", "4.3.2026 08:00:00-10:30", "DAY 08:00:00-10:30"),
        ("", "sent on 4 Mar 2026 10:00:00 +0100", "sent on DAY 09:00:00 +0000"),
        ("", "heparin dec 5 2000 units", "heparin dec 5 2000 units"),
        (
            "",
            "born dec 5 1955; May 2 2000 mls",
            "born [removed] 1955; [removed] 2000 mls",
        ),
        (
            "",
            "reduced on 2026-03-04 to 1/2 tablet",
            "reduced on DAY to 1/2 tablet",
        ),
        ("", "May 1-2 2000 mg", "[removed] 2000 mg"),
        (
            "",
            "Stay March 14-18, 2026; Trisomy 21. June 2024",
            "Stay [removed]; Trisomy 21. [removed]",
        ),
        ("", "born May 15, 1980", "born _"),
        (
            "",
            "10/20/2000 mg, 1.4.3.2026, K 4.4 March 2026, 2 decades 2026, 3/4/26",
            "",
        ),
    ] {
        let mut run = Run::with_keys(
            rules(&format!(
                "id=person; name=name; dob=birthday; day=date {format}; note=text"
            )),
            false,
            KeyVersion::Two,
        );
        let record = json!({"id": 7, "name": "Ann May", "dob": "1980-05-15", "day": "2026-03-04", "note": note});
        let shown = run.json(&record);
        let expected = if expected.is_empty() { note } else { expected };
        assert_eq!(
            blank(shown["note"].as_str().unwrap()),
            expected.replace("DAY", shown["day"].as_str().unwrap())
        );
    }
}

#[test]
fn an_amount_after_a_date_or_a_clinical_word_is_never_a_false_number() {
    let mut run = Run::with_keys(rules("id=person; name=name; note=text"), false, KeyVersion::Two);
    for (note, ending) in [
        ("2026-03-14 06:00:00 +1200 mL", " 06:00:00 +1200 mL"),
        ("2026-03-14T08:00:00-10 units", "T08:00:00-10 units"),
        ("2026-03-14T08:00:00-09:30:00", "T08:00:00-09:30:00"),
        ("on 14 March 2000 U heparin", "[removed] 2000 U heparin"),
        ("earphones 250 500 1000", "earphones _"),
        ("Pt mobile, steps 450 800 1200", "steps _"),
        ("IgG (950) 700-1600 mg/dL", "IgG _ mg/dL"),
    ] {
        let shown = blank(
            run.json(&json!({"id": 7, "name": "Ann Lee", "note": note}))["note"]
                .as_str()
                .unwrap(),
        );
        assert!(shown.ends_with(ending) && !shown.contains("03-14"), "{shown}");
    }
}

#[test]
fn a_month_does_not_follow_a_death_in_any_format() {
    for (heading, format, month, death) in [
        ("DTHDTC", "", "2025-03", "2025-03-15"),
        ("death", "", "2026-02", "2026-03-01"),
        ("death", "", "2025-03", "15.03.2025"),
        ("death", "DD/MM/YYYY", "2025-03", "15/03/2025"),
    ] {
        let mut run = Run::with_keys(
            rules(&format!("id=person; found=date; {heading}=date {format}")),
            false,
            KeyVersion::Two,
        );
        for id in 1..200 {
            let shown = run.json(&json!({"id": id, "found": month, heading: death}));
            let day = shown[heading]
                .as_str()
                .unwrap()
                .rsplit(['.', '/'])
                .collect::<Vec<_>>()
                .join("-");
            assert!(shown["found"].as_str().unwrap() <= &day[..7], "{shown}");
        }
    }
}
