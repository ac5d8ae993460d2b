use rand_chacha::{ChaCha20Rng, rand_core::SeedableRng};

use super::*;
use crate::{
    Hash,
    provider::Portable,
    sign::{SigningKey, VerifyingKey},
};

const CEREMONY: Hash = [7; 32];
const CLUSTER: [u8; 16] = [1; 16];

struct Holders {
    rng: ChaCha20Rng,
    keys: Vec<SigningKey>,
    dealings: Vec<Dealing>,
}

fn ceremony(needed: u16, count: u16) -> Holders {
    let mut rng = ChaCha20Rng::seed_from_u64(u64::from(needed * 100 + count));
    let keys: Vec<SigningKey> = (0..count).map(|_| SigningKey::generate(&mut rng)).collect();
    let public: Vec<VerifyingKey> = keys.iter().map(|key| key.verifying_key().clone()).collect();
    let dealings = (1..=count)
        .map(|dealer| {
            let dealing = Dealing::deal(&mut rng, &Portable, &CEREMONY, dealer, needed, &public).unwrap();
            dealing.check(&CEREMONY, dealer, needed, public.len()).unwrap();
            dealing
        })
        .collect();
    Holders { rng, keys, dealings }
}

impl Holders {
    fn share(&self, place: u16) -> Share {
        let key = &self.keys[usize::from(place) - 1];
        Share::collect(&Portable, key, &CEREMONY, place, &self.dealings).unwrap()
    }

    /// Computes a node's key from the parts of the holders with the indices `places`. Each part is verified as the node
    /// would verify it.
    fn key(&mut self, node: &NodePoint, places: &[u16]) -> Secret<32> {
        let parts: Vec<(u16, Part)> = places
            .iter()
            .map(|&place| {
                let part_bytes = self.share(place).part(&mut self.rng, node).to_bytes();
                let holder_public_share = public_share(&self.dealings, place).unwrap();
                (place, Part::check(&part_bytes, node, &holder_public_share).unwrap())
            })
            .collect();
        let parts: Vec<(u16, &Part)> = parts.iter().map(|(place, part)| (*place, part)).collect();
        combine(node, &parts)
    }
}

fn node(index: u16, generation: u64) -> NodePoint {
    NodePoint::new(&CLUSTER, index, &[u8::try_from(index).unwrap(); 32], generation)
}

#[test]
fn two_of_three_holders_give_the_key_and_one_cannot() {
    let mut holders = ceremony(2, 3);
    let node = node(1, 1);
    let key = holders.key(&node, &[1, 2]);
    assert!(key.ct_eq(&holders.key(&node, &[1, 3])));
    assert!(key.ct_eq(&holders.key(&node, &[2, 3])));
    for place in 1..=3 {
        assert!(
            !key.ct_eq(&holders.key(&node, &[place])),
            "holder {place} alone has the key"
        );
    }
}

#[test]
fn each_node_and_generation_has_a_key_of_its_own() {
    let mut holders = ceremony(3, 5);
    let key = holders.key(&node(1, 1), &[1, 3, 5]);
    assert!(key.ct_eq(&holders.key(&node(1, 1), &[2, 3, 4])));
    assert!(!key.ct_eq(&holders.key(&node(2, 1), &[1, 3, 5])));
    assert!(!key.ct_eq(&holders.key(&node(1, 2), &[1, 3, 5])));
}

#[test]
fn a_part_counts_only_at_its_node_and_only_for_its_holder() {
    let mut holders = ceremony(2, 3);
    let part_bytes = holders.share(1).part(&mut holders.rng, &node(1, 1)).to_bytes();
    let public_share_of = |place| public_share(&holders.dealings, place).unwrap();
    assert!(Part::check(&part_bytes, &node(1, 1), &public_share_of(1)).is_ok());
    assert_eq!(
        Part::check(&part_bytes, &node(2, 1), &public_share_of(1)).unwrap_err(),
        WrongPart
    );
    assert_eq!(
        Part::check(&part_bytes, &node(1, 2), &public_share_of(1)).unwrap_err(),
        WrongPart
    );
    assert_eq!(
        Part::check(&part_bytes, &node(1, 1), &public_share_of(2)).unwrap_err(),
        WrongPart
    );
    for byte in [1, 40, 90] {
        let corrupted = Secret::fill(|bytes: &mut [u8; 97]| {
            bytes.copy_from_slice(part_bytes.expose());
            bytes[byte] ^= 1;
        });
        assert_eq!(
            Part::check(&corrupted, &node(1, 1), &public_share_of(1)).unwrap_err(),
            WrongPart,
            "byte {byte}"
        );
    }
}

#[test]
fn a_dealer_who_deals_a_wrong_number_is_named() {
    let mut holders = ceremony(2, 3);
    let other = ceremony(2, 4);
    // The second dealer publishes the commitments of another ceremony, which do not match the numbers that it sealed.
    holders.dealings[1].commitments = other.dealings[1].commitments.clone();
    let error = Share::collect(&Portable, &holders.keys[2], &CEREMONY, 3, &holders.dealings).unwrap_err();
    assert_eq!(error, WrongShare { dealer: 2 });
}

#[test]
fn a_dealing_without_proof_of_knowledge_is_refused() {
    let mut holders = ceremony(2, 2);
    // The second dealer subtracts the first dealer's commitment from its own, so that the sum would be a number that it
    // knows.
    let target = ProjectivePoint::GENERATOR * Scalar::from(5u64);
    let rogue_commitment = target - parse_point(&holders.dealings[0].commitments[0]).unwrap();
    holders.dealings[1].commitments[0] = encode_point(&rogue_commitment);
    assert_eq!(
        holders.dealings[1].check(&CEREMONY, 2, 2, 2).unwrap_err(),
        BadDealing::Knowledge
    );
}

#[test]
fn sealed_numbers_open_for_their_holder_and_ceremony_only() {
    let holders = ceremony(2, 3);
    let collect = |key: usize, ceremony: &Hash, place| {
        Share::collect(&Portable, &holders.keys[key], ceremony, place, &holders.dealings).map(|share| share.place())
    };
    assert_eq!(collect(0, &CEREMONY, 1), Ok(1));
    assert_eq!(collect(0, &CEREMONY, 2), Err(WrongShare { dealer: 1 }));
    assert_eq!(collect(0, &[8; 32], 1), Err(WrongShare { dealer: 1 }));
}

#[test]
fn only_a_valid_share_on_paper_is_recognised() {
    let holders = ceremony(2, 3);
    let bytes = holders.share(2).to_bytes();
    assert_eq!(Share::find(&bytes, &holders.dealings, 3).unwrap().place(), 2);
    assert!(Share::find(&bytes, &ceremony(2, 4).dealings, 4).is_none());
    assert!(Share::find(&Secret::fill(|bytes| bytes[31] = 1), &holders.dealings, 3).is_none());
}

#[test]
fn a_node_s_drawn_point_gives_its_key_without_holders_and_with_enough_of_them() {
    let mut holders = ceremony(2, 3);
    let public = public_key(&holders.dealings).unwrap();
    let (drawn, key) = node(1, 1).draw(&mut holders.rng, &public).unwrap();
    let point = node(1, 1).drawn(&drawn).unwrap();
    assert!(key.ct_eq(&holders.key(&point, &[1, 2])));
    assert!(key.ct_eq(&holders.key(&point, &[3, 2])));
    assert!(!key.ct_eq(&holders.key(&point, &[3])));
    assert!(!key.ct_eq(&holders.key(&node(1, 1), &[1, 2])));
}

#[test]
fn a_node_cannot_pass_another_point_off_as_drawn() {
    let mut holders = ceremony(2, 3);
    let public = public_key(&holders.dealings).unwrap();
    let (drawn, _) = node(1, 1).draw(&mut holders.rng, &public).unwrap();
    assert!(node(2, 1).drawn(&drawn).is_none(), "another node's");
    assert!(node(1, 2).drawn(&drawn).is_none(), "of another generation");
    let mut forged_point = drawn;
    forged_point[..33].copy_from_slice(&encode_point(&node(2, 1).point));
    assert!(
        node(1, 1).drawn(&forged_point).is_none(),
        "the point of which parts open node 2"
    );
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
