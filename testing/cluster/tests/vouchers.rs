//! Tests each check of a voucher, with the receipts of real nodes.

use symbolon_client::voucher::{BadVoucher, Voucher};
use symbolon_client::{Client, Level, PutOptions};

use crate::common::start_cluster;

const ROLE: &str = "prod/orders";
const MARK: &str = "lease k3v7xw2mqa";

/// Requests a voucher and returns its parts as text. Each part holds one node's receipt and audit entry.
async fn voucher_parts(client: &Client, path: &str, words: &str, mark: &str) -> Vec<String> {
    let (_, voucher) = client.vouch(path, words, mark).await.unwrap();
    voucher.expose().split('~').map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voucher_proves_only_what_t_nodes_have_signed() {
    let run = start_cluster().await;
    for path in [ROLE, "prod/other"] {
        run.writer
            .put(
                path,
                b"{}",
                PutOptions {
                    level: Level::Full,
                    ..PutOptions::default()
                },
            )
            .await
            .unwrap();
    }
    let check = |parts: &[String]| run.operator.check(&Voucher::parse(&parts.join("~"))?, ROLE, MARK);
    let good = voucher_parts(&run.reader, ROLE, &"long ".repeat(100), MARK).await;
    assert_eq!(check(&good).unwrap().name, run.reader.identity().name());

    assert_eq!(check(&good[..1]), Err(BadVoucher::TooFew));
    assert_eq!(check(&[good[0].clone(), good[0].clone()]), Err(BadVoucher::TooFew));
    let other_role = voucher_parts(&run.reader, "prod/other", "", MARK).await;
    assert_eq!(check(&other_role), Err(BadVoucher::OtherPath));
    let other_lease = voucher_parts(&run.reader, ROLE, &format!("[{MARK}]"), "lease aaaaaaaaaa").await;
    assert_eq!(check(&other_lease), Err(BadVoucher::OtherPurpose));
    let other_holder = voucher_parts(&run.writer, ROLE, "", MARK).await;
    assert!(
        other_holder
            .into_iter()
            .any(|part| check(&[good[0].clone(), part]) == Err(BadVoucher::Mixed))
    );
    let changed = other_role.iter().zip(&good).map(|(signed, wanted)| {
        format!(
            "{}.{}",
            signed.split_once('.').unwrap().0,
            wanted.split_once('.').unwrap().1
        )
    });
    assert_eq!(check(&Vec::from_iter(changed)), Err(BadVoucher::Changed));

    // Changing a character never changes what the voucher proves.
    let (text, proven) = (good.join("~"), check(&good));
    let mut unsigned = 0;
    for offset in (0..text.len()).step_by(7) {
        let result = check(&[format!("{}M{}", &text[..offset], &text[offset + 1..])]);
        assert!(result.is_err() || result == proven, "{offset}");
        unsigned += usize::from(result == Err(BadVoucher::Unsigned));
    }
    assert!(unsigned > 0);
}

#[tokio::test]
async fn seeded_bugs_are_found() {
    let _permit = crate::common::CLUSTER_PERMITS.acquire().await.unwrap();
    symbolon_sabotage::caught_in(file!());
}
