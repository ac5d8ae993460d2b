//! Tests which people the requests of common APIs name.

use super::*;

#[test]
fn a_page_is_not_that_of_the_person_in_its_cursor_or_of_a_twin() {
    let (rules, mut ids) = (Rules::parse("[fields]\nid = 'person'").unwrap(), Vec::new());
    let body = Value::parse(r#"{"ExclusiveStartKey":{"patient_id":7},"page_token":{"patient_id":7}}"#).unwrap();
    in_json(&body, "/visits", &rules, &mut ids);
    in_path("/patients/8/clinical/visits", &rules, &mut ids);
    assert_eq!(ids, ["8"]);
    in_path("/patients/8/twin/visits", &rules, &mut ids);
    assert_eq!(ids, ["8", OTHER_PEOPLE]);
    in_json(
        &Value::parse(r#"{"startCursor":{"patient_id":9},"endkey":{"patient_id":7}}"#).unwrap(),
        "/visits",
        &rules,
        &mut ids,
    );
    assert_eq!(ids, ["8", OTHER_PEOPLE, "7"]);
}

#[test]
fn a_condition_holds_for_a_whole_response_only_if_nothing_stands_beside_it() {
    for (body, expected) in [
        (
            r#"{"requests":[{"sql":"SELECT * FROM v WHERE patient_id = 7"},{"sql":"SELECT * FROM v"}]}"#,
            "7 ",
        ),
        (r#"{"queries":[{"filter":"patient_id = 7"},{"q":"told"}]}"#, "7 "),
        (r#"{"where":[{"patient_id":7},{"ward":3}]}"#, "7 "),
        (r#"[{"patient_id":7},{"ward":3}]"#, "7 "),
        (r#"{"aggs":{"own":{"filter":{"term":{"patient_id":7}}}}}"#, "7 "),
        (r#"{"filterGroups":[{"filters":[{"patient_id":7},{"ward":3}]}]}"#, "7"),
        (r#"{"records":[{"patient_id":7,"a":1},{"patient_id":7,"a":2}]}"#, "7"),
        (
            r#"{"queries":[{"$filter":"patient_id eq 7"},{"$filter":"ward eq 3"}]}"#,
            "7 ",
        ),
        (r#"[{"$match":{"patient_id":7}},{"$limit":3}]"#, "7"),
        (r#"{"patient_id":7,"columns":[{"name":"a"},{"name":"b"}]}"#, "7"),
        (r#"{"sql":"SELECT Status FROM Case WHERE patient_id = 7"}"#, "7"),
    ] {
        let mut ids = Vec::new();
        in_json(&Value::parse(body).unwrap(), "/query", &Rules::default(), &mut ids);
        assert_eq!(ids.join(" "), expected, "{body}");
    }
}

#[test]
fn a_query_with_alternatives_selects_other_people_too() {
    for (query, expected) in [
        (r#"where=[{"patient_id":7},{"ward":3}]"#, "7 "),
        ("where[0][patient_id]=7&where[1][ward]=3", "7 "),
        ("filter[patient_id]=7&filter[OR][ward]=3", "7 "),
        ("patient_id=7&ward=3&mode=or", "7 "),
        ("patient_id=7&ward=3&match_any=true", "7 "),
        ("filter[patient_id]=7&filter[or][0][ward]=3&filter[or][1][ward]=4", "7"),
        (r#"where=[{"patient_id":7}]&state=OR"#, "7"),
    ] {
        let mut ids = Vec::new();
        in_form(query, "/visits", &Rules::default(), &mut ids);
        assert_eq!(ids.join(" "), expected, "{query}");
    }
}

#[test]
fn a_write_names_its_person_in_any_language() {
    let rules = Rules::parse("[fields]\nid = 'person'").unwrap();
    for (path, body) in [
        ("/sql", r#"{"sql":"DELETE FROM patients WHERE id = 7"}"#),
        ("/sql", r#"{"sql":"INSERT INTO visits (patient_id) VALUES (7)"}"#),
        ("/graphql", r#"{"query":"mutation { deletePatient(id: 7) }"}"#),
        ("fetch", r#"{"url":"https://clinic.example/patients/7/diagnosis"}"#),
        ("fetch", r#"{"where_clause":"patient_id = 7"}"#),
        ("fetch", r#"{"path":"/odata/Patients(ID=7,IsActiveEntity=true)"}"#),
        ("fetch", r#"{"path":"/sap/PatientSet(7)"}"#),
        ("fetch", r#"{"path":"/patient-records/7-ann-lee"}"#),
        ("fetch", r#"{"path":"/patient.php?pk=7"}"#),
        ("fetch", r#"{"path":"/Patients/Details/7"}"#),
        ("fetch", r#"{"path":"/patient/v1/getPatient/7"}"#),
        ("/rpc/diagnosis", r#"{"p_patient_id":7}"#),
        ("/patients/bulk_delete", r#"{"ids":[7]}"#),
        ("/visits", r#"{"relationships":{"patient":{"data":{"id":7}}}}"#),
    ] {
        let mut ids = Vec::new();
        in_json(&Value::parse(body).unwrap(), path, &rules, &mut ids);
        assert_eq!(ids.first().map(String::as_str), Some("7"), "{body}");
    }
}

#[test]
fn the_usual_ways_to_name_a_person_are_understood() {
    for (request, expected) in [
        ("/patients/7.json?page=2", "7"),
        ("/Patients('7')/Visits?", "7"),
        ("/Condition?subject:Patient=Patient/7,8", "7 8"),
        ("/visits?patient_id=in.(7,8)", "7 8"),
        ("/visits?filter[patient_id][$eq]=7&patient__id__in=8", "7 8"),
        ("/Visits?$filter=PatientId+eq+7", "7"),
        (
            "/visits?patient_ids[0]=7&q[patient_id_eq]=8&patient_id.equals=9",
            "7 8 9",
        ),
        (
            "/visits?$filter=PatientId+in+(7,8)+and+ward+eq+3&or=(patient_id.eq.9)",
            "7 8 9 ",
        ),
        (
            "/visits/by-patient/6/patients/by-id/7/Patients(Id=8)?patient__pk=9",
            "6 7 8 9",
        ),
        (
            "/visits?sysparm_query=patient_id=7^active=true&filter=patient_id||$eq||8",
            "7 8",
        ),
        ("/patients/count?", ""),
        ("/items?order[patient_id]=1", "1 "),
        ("/items?sort=patient_id:1&order[patient_id]=desc", ""),
        (r#"/visits?filter.patient_id=$eq:7&patient_id={"$eq":8}"#, "7 8"),
        (
            r#"/visits?$sort[patient_id]=1&filter={"order":"patient_id DESC","limit":10}"#,
            "",
        ),
        ("/visits?patient_id=7&ward=3&q[m]=or", "7 "),
        ("/visits?patient_id=7&ward=3&filter_type=OR", "7 "),
        ("/visits?patient_id=7&visit_type=OR&date_op=>=", "7"),
        ("/visits?patient_id=7&or=ward||$eq||3", "7 "),
        ("/patients/6;v=2/visits?patient_id=7|8", "6 7 8 7|8"),
        ("/patients/@ada/visits?", "@ada"),
        (
            "/db?sql=select+code+from+visits+where+cast(patient_id+as+text)='7'",
            "7 ",
        ),
        ("/patients/documents/7?", "7 "),
        ("/Visits?$filter=patient_id+eq+@p&@p=7", "7"),
        ("/Patients(@key)/Visits?@key='P7'", "P7"),
        ("/db.json?sql=select+code+from+visits+where+patient_id=:p&p=7", "7"),
        ("/db.json?sql=select+patient_id+from+visits+where+ward=3", ""),
        ("/patients/records/7/patients/ward/3?", "7"),
        ("/patients/show?id=7", "7"),
        ("/patients/7/children/8/visits?", "7 8 "),
        ("/patients/7/practitioners/8/visits?", "7 "),
        ("/patients/7/spouse/visits?", "7 "),
        ("/patients/7/siblings/visits?", "7 "),
        ("/patients/7/contacts/3/visits?", "7 3 "),
        ("/patients/7/pregnancies/3/encounters/3/observations?", "7"),
        ("/patients/7/children?", "7"),
        ("/patients/7/similar-cases?", "7 "),
        ("/patients/7/householdVisits?", "7 "),
        ("/patients/7/related/visits?", "7 "),
        ("/patients/7/linked-documents?", "7"),
        ("/patients/7/family-history?", "7"),
        ("/patients/7/doctor-visits?", "7"),
        ("/visits?select=id,patient(id)&patient.id=eq.7", "7 "),
        ("/visits?select=id,patient:patients(id)&patient.id=eq.7", "7 "),
        ("/visits?select=id,patient!inner(id)&patient.id=eq.7", "7"),
        ("/Visits?$apply=filter(patient_id+eq+7)", "7 "),
        ("/visits?formula={patient_id}=7&filter__patient_id__equal=8", "7 8 "),
        (r#"/visits?filter=[{"name":"patient_id","op":"eq","val":8}]"#, "8 "),
        ("/visits?fields=patient_id,icd10&patient_id__gt=7", ""),
        (
            "/visits?filter=equals(patientId,'7')&where=in(patient_id,(P8,P9))",
            "7 P8 P9",
        ),
        ("/visits?sysparm_query=patient_id=7^ORDERBYDESCday", "7"),
        (r#"/patients/6,7/visits?patient_id=["8"]&patient=all"#, "6 7 8 "),
        ("/notes?q=patient+65+years+in+pain", ""),
        ("/visits?filter=patient!='7'", ""),
        ("/visits?filter=patient_id>7", ""),
        ("/visits?patient_id!=7", "7 "),
        ("/visits?filter=patient=7||ward=3", "7 "),
        ("/visits?filter=!(patient=7)", "7 "),
        ("/visits?q=-patient_id:7", "7 "),
        ("/visits?q=patient_id:7+and+code:B20", "7 "),
        ("/visits?kuery=patient_id:7+and+code:B20", "7"),
        ("/visits?kuery=patient_id:7+and+code:B20+or+ward:3", "7 "),
        (r#"/visits?kuery=note:"x+and+patient_id:7+and+y""#, "7 "),
        ("/api/visits/_find?filter=code:B20+and+patient_id:7", "7"),
        ("/visits?filter=patient_id==7,ward==3", "7 "),
        ("/visits?sysparm_query=patient_id=7^ORward=3", "7 "),
        ("/visits?where=(patient_id,eq,7)~or(ward,eq,3)", "7 "),
        (
            "/visits?$filter=PatientId+eq+7+and+(a+eq+1+or+a+eq+2)+and+not+cancelled",
            "7",
        ),
        ("/visits?$filter=not+(PatientId+eq+7)", "7 "),
        ("/visits?$filter=not+(a+eq+1+and+PatientId+eq+7)", "7 "),
        ("/visits?and=(patient_id.eq.7,or(a.eq.1,a.eq.2))", "7"),
        (r#"/visits?filter={"patient_id":7,"$or":[{"a":1},{"a":2}]}"#, "7"),
        (r#"/visits?filter={"_or":[{"patient_id":{"_eq":7}},{"a":2}]}"#, "7 "),
        (
            "/patients/visits?patient_id=780123/3540&q=patient+with+a+rash",
            "780123/3540",
        ),
        (
            "/visits?patient=https://clinic.example/patients/7/&subject=Group/8",
            "7",
        ),
        ("/visits?$filter=PatientId+ne+7&patient_id=gt.8", ""),
        ("/visits?$filter=PatientId+eq+7+or+ward+eq+3", "7 "),
        ("/patients/7:export/patients/ldap:ada?", "7 ldap:ada"),
        ("/wards/7?id=7&patient.name=Ada", ""),
    ] {
        let ((path, query), mut ids) = (request.split_once('?').unwrap(), Vec::new());
        in_path(path, &Rules::default(), &mut ids);
        in_form(query, path, &Rules::default(), &mut ids);
        assert_eq!(ids.join(" "), expected, "{request}");
    }
}

#[test]
fn the_last_noun_of_a_path_or_a_tool_says_what_it_returns() {
    for subject in [
        "/v1/patients/7/visits/5",
        "/visits.json",
        "/patients/7/visits.csv",
        "/patients/7/VisitSet",
        "/collections/visits/records",
        "/patients/8/order/items",
        "/visits/patient",
        "/Visits(1)",
        "get_visit_history",
        "/patients/7/labs/hba1c",
        "get_discharge_summary",
        "getPatientVisits",
        "list_notes_for_patient",
    ] {
        assert!(evidence_for_owner(subject, true) == Some(Evidence::Things), "{subject}");
    }
    for subject in ["/patients/7", "/patients/7/children", "getPatientByMrn"] {
        assert!(evidence_for_owner(subject, true).is_none(), "{subject}");
    }
    for subject in ["/patients/7/summary", "/patients/7/hba1c", "/study/records"] {
        assert!(evidence_for_owner(subject, true) == Some(Evidence::Weak), "{subject}");
    }
    assert!(evidence_for_owner(&subject_of("/patient/records"), true) == Some(Evidence::Weak));
    for subject in [
        "/visits/ward/3",
        "/tables/visits/rows",
        "visits_findMany",
        "visit_finder",
    ] {
        assert!(
            evidence_for_owner(subject, false) == Some(Evidence::Things),
            "{subject}"
        );
    }
    assert!(evidence_for_owner("/patients/7/visits/1/attendees", true) == Some(Evidence::Weak));
    assert!(evidence_for_owner("/reports/top10", false) == Some(Evidence::Weak));
}

#[test]
fn a_user_is_not_the_patient_with_the_same_id() {
    let (rules, mut ids) = (Rules::parse("fields.patient_id = 'person'").unwrap(), Vec::new());
    in_path("/users/6/patients/7", &rules, &mut ids);
    in_path("/customers/4/patients/7", &rules, &mut ids);
    in_form(
        "user_id=8&client_id=app2&subject=fever",
        "/appointments",
        &rules,
        &mut ids,
    );
    assert_eq!(ids, ["7"]);
    in_path(
        "/residents/8/visits",
        &Rules::parse("fields.resident_id = 'person'").unwrap(),
        &mut ids,
    );
    assert_eq!(ids, ["7", "8"]);
}

#[test]
fn a_plain_id_is_a_person_s_only_for_a_tool_about_people() {
    for (tool, json, count) in [
        ("get_patient", r#"{"id": 7}"#, 1),
        ("getPatient", r#"{"where": {"id": {"in": [7, 8]}}}"#, 2),
        ("get_visits", r#"{"Patient": 7}"#, 1),
        ("get_patient", r#"{"params": {"id": 7}}"#, 1),
        ("/_search", r#"{"query": {"term": {"patient_id": {"value": 7}}}}"#, 1),
        ("get_patient_visit", r#"{"id": 7}"#, 0),
        (
            "get",
            r#"{"path": "/patients/7/visits", "$filter": "patient_id eq 8"}"#,
            2,
        ),
        ("find", r#"{"$or": [{"patient_id": 7}, {"ward": 3}]}"#, 2),
        ("find", r#"{"patient_id": {"value": 7, "matchMode": "notEquals"}}"#, 2),
        ("find", r#"{"order": {"patient_id": 1}}"#, 2),
        ("find", r#"{"exclude": {"patient_id": 7}}"#, 2),
        ("find", r#"{"after": {"patient_id": 7}}"#, 0),
        (
            "/$risk",
            r#"{"parameter": [{"valueReference": {"reference": "Patient/p2"}}]}"#,
            1,
        ),
        ("find", r#"{"patient_id": {"$oid": "5f1d"}}"#, 1),
        ("get_ward", r#"{"patient": {"id": 7}}"#, 1),
        ("/_search", r#"{"query": {"match": {"patient_id": {"query": "7"}}}}"#, 1),
        (
            "find",
            r#"{"operator": "OR", "filters": [{"patient_id": 7}, {"ward": 3}]}"#,
            2,
        ),
        ("/patients/_find", r#"{"selector": {"_id": "7"}}"#, 1),
        ("find", r#"{"collection": "patients", "filter": {"_id": "7"}}"#, 1),
        ("find", r#"{"collection": "visits", "filter": {"_id": "7"}}"#, 0),
        ("execute", r#"{"sql": "SELECT code FROM patients WHERE id = 7"}"#, 1),
        ("get_patient", r#"{"request": {"id": 7}}"#, 1),
    ] {
        let mut ids = Vec::new();
        let json = Value::parse(json).unwrap();
        in_json(&json, subject_of_call(tool, &json), &Rules::default(), &mut ids);
        assert_eq!(ids.len(), count, "{tool} {}", json.to_json());
    }
}

#[test]
fn a_condition_inside_a_computation_or_beside_a_flag_selects_others() {
    for (body, expected) in [
        (r#"{"sql":"SELECT * FROM v WHERE (v.patient_id = 7) AND a = 1"}"#, "7"),
        (
            r#"{"sql":"SELECT a FROM v WHERE id IN (SELECT id FROM v WHERE patient_id = 7)"}"#,
            "7 ",
        ),
        (r#"{"sql":"SELECT * FROM v WHERE (patient_id = 7) = 0"}"#, "7 "),
        (r#"{"sql":"SELECT * FROM v WHERE 2 + v.patient_id = 7"}"#, "7 "),
        (r#"{"sql":"SELECT * FROM v WHERE patient_id = 7 + 2"}"#, "7 "),
        (r#"{"patient_id":7,"include_family":true}"#, "7 "),
        (r#"{"patient_id":7,"omit":"true"}"#, "7 "),
        (r#"{"patient_id":["not in",[7]]}"#, " 7"),
        (r#"{"patient_id":7,"include_family_members":true}"#, "7 "),
        (r#"{"patient_id":7,"include_family_history":true}"#, "7"),
    ] {
        let mut ids = Vec::new();
        in_json(&Value::parse(body).unwrap(), "/query", &Rules::default(), &mut ids);
        assert_eq!(ids.join(" "), expected, "{body}");
    }
    assert!(
        selects_others("get_spouse_visits") && selects_others("get_similar_cases") && !selects_others("get_visits")
    );
}

#[test]
fn an_operator_in_a_path_or_beside_a_filter_can_select_other_people() {
    for (path, form, expected) in [
        ("/visits/search/findByPatientId", "patientId=7", "7"),
        ("/visits/search/findByPatientIdNot", "patientId=7", "7 "),
        ("/visits/search/findByPatientIdGreaterThan", "patientId=7", "7 "),
        ("/visits/search/findByPatientIdAndStatusNot", "patientId=7", "7"),
        ("/visits", "patient_id=7&satisfy=any", "7 "),
        ("/visits", "patient_id=7&or__status=open", "7 "),
        ("/visits", "patient_id=7&or_number=3", "7"),
        ("/visits", "patient_id=7&patient_id_operator=not_equal", "7 "),
        (
            "/visits",
            "patient_id=7&patient_id_op=eq&date_op=>=&patient_post_op=true",
            "7",
        ),
        (
            "/visits",
            "filter[patient_id][value]=7&filter[patient_id][operator]=<>",
            "7 ",
        ),
        ("/visits", "patient_id=7&rootJunction=OR", "7 "),
        ("/visits", "filter=patient_id=7 | status=done", "7 "),
    ] {
        let mut ids = Vec::new();
        in_form(form, path, &Rules::default(), &mut ids);
        assert_eq!(ids.join(" "), expected, "{path}?{form}");
    }
    let (rules, mut ids) = (Rules::parse("[fields]\nchart_no = 'person'").unwrap(), Vec::new());
    in_form(
        "chartNo=7",
        "/visits/search/findByStatusAndChartNoNot",
        &rules,
        &mut ids,
    );
    assert_eq!(ids, ["7", OTHER_PEOPLE]);
}

#[test]
fn a_node_of_relay_names_a_person_by_its_type() {
    for (type_name, is_named) in [("PatientNode", true), ("VisitNode", false)] {
        let body = format!(r#"{{"query":"{{ node(id: 8) {{ ... on {type_name} {{ code }} }} }}"}}"#);
        let mut ids = Vec::new();
        in_json(&Value::parse(&body).unwrap(), "/graphql", &Rules::default(), &mut ids);
        assert_eq!(ids.iter().any(|id| id == "8"), is_named, "{type_name}");
    }
}

#[test]
fn a_sign_or_a_neighbour_can_widen_a_condition_and_a_client_can_be_a_program() {
    let rules = Rules::parse("[fields]\npatient_id = 'person'").unwrap();
    for (body, expected) in [
        (r#"{"filter":{"!patient_id":7}}"#, "7 "),
        (r#"{"filter":{"patient_id !=":7}}"#, "7 "),
        (r#"{"where":{"patient_id":7},"orWhere":{"status":"done"}}"#, "7 "),
        (r#"{"filter":{"patient_id":{"value":7,"modifier":"NOT_EQUALS"}}}"#, "7 "),
        (r#"{"patient_id":7,"client":"web"}"#, "7"),
        (r#"{"client_id":"P1007"}"#, "P1007"),
    ] {
        let mut ids = Vec::new();
        in_json(&Value::parse(body).unwrap(), "/visits/search", &rules, &mut ids);
        assert_eq!(ids.join(" "), expected, "{body}");
    }
}

#[test]
fn a_patient_with_a_capital_letter_is_named_too() {
    for query in [
        "Patient=2",
        "filter[Patient][id]=2",
        "subject:Patient=2",
        "_filter=subject:Patient+eq+2",
    ] {
        let mut ids = Vec::new();
        in_form(query, "/visits", &Rules::default(), &mut ids);
        assert_eq!(ids.first().unwrap(), "2", "{query}");
    }
}

#[test]
fn a_parameter_or_a_condition_that_may_not_restrict_the_rows_makes_them_anybodys() {
    for (body, is_restricted) in [
        (
            r#"{"sql":"SELECT * FROM visits WHERE patient_id = :patient_id","params":{"patient_id":7}}"#,
            true,
        ),
        (
            r#"{"sql":"SELECT * FROM visits WHERE patient_id <> :patient_id","params":{"patient_id":7}}"#,
            false,
        ),
        (
            r#"{"query":"query($patientId: ID) { visits(but: $patientId) { id } }","variables":{"patientId":7}}"#,
            false,
        ),
        (r#"{"query":"fever","patient_id":7}"#, true),
        (r#"{"filter":"patient_id=7|code=B20"}"#, false),
    ] {
        let mut ids = Vec::new();
        in_json(&Value::parse(body).unwrap(), "/query", &Rules::default(), &mut ids);
        ids.sort();
        assert_eq!(ids.join(" "), if is_restricted { "7" } else { " 7" }, "{body}");
    }
}

#[test]
fn a_slug_a_table_of_rows_and_the_subject_of_an_operation_name_their_person() {
    let (rules, mut ids) = (Rules::default(), Vec::new());
    in_form("_filters=id:6", "/tables/patients/rows", &rules, &mut ids);
    let body = Value::parse(r#"{"parameter":[{"name":"subject","valueString":"Patient/7"}]}"#).unwrap();
    in_json(&body, "/$cql", &rules, &mut ids);
    in_path("/patients/8-boris/visits", &rules, &mut ids);
    assert_eq!(ids, ["6", "7", "8", "8-boris"]);
}
