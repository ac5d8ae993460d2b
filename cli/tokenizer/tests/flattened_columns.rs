//! A table whose headings are paths is treated like the nested records from which it was made.

use symbolon_tokenizer::KeyVersion;

use crate::{Run, rules};

#[test]
fn the_id_of_a_user_or_a_visit_does_not_bring_an_erased_person_back() {
    for version in [KeyVersion::One, KeyVersion::Two] {
        let mut run = Run::with_keys(rules("id=person; name=name; dob=birthday; code=keep"), true, version);
        run.release("3");
        assert!(run.hide("id,dob,user.id,code\n3,1980-05-15,3,B20\n").contains("B20"));
        for column in [
            "hl7_patient_id",
            "users[0].id",
            "visits[0].id",
            "parent1_id",
            "insurance_1_member_id",
            "care_team.members.0.id",
            "visits.0.employee_id",
            "patient_id2",
            "patients.2023",
        ] {
            let table = format!("id,dob,{column},code\n3,1980-05-15,7,B20\n");
            assert!(run.hide(&table).contains("B20"), "{column}");
        }
        for table in [
            "id,dob,user.id,code\n7,1980-05-15,3,B20\n",
            "id,dob,member.id,code\n3,1980-05-15,7,B20\n",
            "id,dob,participant.id,code\n3,1980-05-15,7,B20\n",
            "id,participant.id,code\n3,7,B20\n",
            "id,patient_id/id,code\n3,7,B20\n",
            "id,patient_id.id,code\n3,7,B20\n",
            "id,Patient Id (Visits),code\n3,7,B20\n",
            "id,patient_nbr,code\n3,7,B20\n",
            "visit.id,name,code\n3,Ann,B20\n",
            "id,subject.reference,code\n3,Patient/7,B20\n",
            "id,relationships.patient.data.id,code\n3,7,B20\n",
            "id,patient_id.value,code\n3,7,B20\n",
            "id,patients.0.id,code\n3,7,B20\n",
            "id,patients[0].id,patients[1].id,code\n3,3,7,B20\n",
            "id,patients/1/id,code\n3,7,B20\n",
            "id,patient_ids.0,code\n3,7,B20\n",
            "id,patient2Id,code\n3,7,B20\n",
            "ID,PATIENTS.0.ID,CODE\n3,7,B20\n",
            "patient_id,patients_0_patient_id,code\n3,7,B20\n",
            "id,patients[0].info.patient_id,code\n3,7,B20\n",
            "id,patients[0].ids[0],code\n3,7,B20\n",
            "id,patient1_patient_id,code\n3,7,B20\n",
            "id,ward.patients[0].id[0],code\n3,7,B20\n",
            "id,patients[0],code\n3,7,B20\n",
            "id,persons[0].id,code\n3,7,B20\n",
            "id,members.0.id,code\n3,7,B20\n",
            "id,customers/data/1/id,code\n3,7,B20\n",
            "id,visits[0].patient.id,code\n3,7,B20\n",
            "id,dob,children[0].id,code\n3,1980-05-15,7,B20\n",
            "id,dob,children.0.id,code\n3,1980-05-15,7,B20\n",
        ] {
            assert!(!run.hide(table).contains("B20"), "{table}");
        }
    }
}

#[test]
fn the_name_of_a_ward_does_not_let_a_note_pass() {
    let mut run = Run::with_keys(rules("patient_id=person; name=name; note=text"), false, KeyVersion::Two);
    assert!(
        !run.hide("patient_id,ward.name,note\n1,North Wing,Ann Lee came\n")
            .contains("Lee")
    );
    assert!(
        run.hide("patient_id,patient.name,note\n1,Ann Lee,Ann Lee came\n")
            .contains("came")
    );
}

#[test]
fn the_rule_for_a_short_name_shows_no_identifier() {
    let mut run = Run::new("id=person; value=keep; N=keep");
    for column in [
        "S.S.N.",
        "emails.0.value",
        "phones.home.value",
        "identifiers.value",
        "national_id.value",
        "mother_name.value",
    ] {
        let shown = run.hide(&format!("id,hba1c.0.value,{column}\n1,7.1,secret\n"));
        assert!(shown.contains("7.1") && !shown.contains("secret"), "{shown}");
    }
}

#[test]
fn the_user_in_a_patients_own_row_is_not_the_patient() {
    let mut run = Run::with_keys(rules("id=person; name=name; dob=birthday"), false, KeyVersion::Two);
    let own = run.hide("id,name,dob\n1,Ann,1980-05-15\n");
    assert!(
        run.hide("id,name,dob,user.id\n1,Ann,1980-05-15,9\n")
            .contains(own.lines().last().unwrap())
    );
}
