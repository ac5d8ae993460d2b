//! Lagrange interpolation, mostly at 0. Each coefficient costs an inversion, which takes longer than the rest of a combination.
//! The coefficients are public, so they are computed once per epoch, for every t-subset of the nodes (at most 35).
//!
//! `vsss-rs` repeats the inversions for each read and does not wipe its coefficients, so only tests use it, for
//! comparison.

use p256::{ProjectivePoint, Scalar, elliptic_curve::Field};
use zeroize::Zeroizing;

use super::Sharing;

/// The Lagrange coefficients λ_i for one set of indices and one point x: f(x) = Σ λ_i·f(i) for every f whose degree is
/// below the number of indices.
#[derive(Debug, Clone)]
pub struct Lagrange {
    indices: Vec<u16>,
    weights: Vec<Scalar>,
}

impl Lagrange {
    /// Computes the coefficients for f(0). `indices` must be distinct and not zero, as in every [`Sharing`].
    pub(crate) fn new(indices: Vec<u16>) -> Self {
        Self::at(indices, 0)
    }

    /// Computes the Lagrange coefficients that give a polynomial's value at `x` from its values at `indices`. `x` must
    /// not be one of `indices`.
    pub(crate) fn at(indices: Vec<u16>, x: u16) -> Self {
        let scalar = |index: u16| Scalar::from(u64::from(index));
        let weights = indices.iter().map(|&i| {
            let mut numerator = Scalar::ONE;
            let mut denominator = Scalar::ONE;
            for &j in indices.iter().filter(|&&j| j != i) {
                numerator *= scalar(j) - scalar(x);
                denominator *= scalar(j) - scalar(i);
            }
            #[expect(
                clippy::expect_used,
                reason = "a product of differences of distinct numbers far below q"
            )]
            let inverse = Option::<Scalar>::from(Field::invert(&denominator)).expect("an inverse");
            numerator * inverse
        });
        Self {
            weights: weights.collect(),
            indices,
        }
    }

    /// Returns the indices of the nodes whose shares these coefficients combine, in ascending order.
    #[must_use]
    pub fn indices(&self) -> &[u16] {
        &self.indices
    }

    /// Returns the Lagrange coefficient for node `index`, or `None` if that node is not among those whose fragments are
    /// being combined.
    pub(crate) fn coefficient(&self, index: u16) -> Option<Scalar> {
        let position = self.indices.iter().position(|other| *other == index)?;
        self.weights.get(position).copied()
    }

    /// Interpolates a polynomial f: computes f(x) from `values`, which are f(i) for each node index i. The point x and
    /// the order of the indices were fixed when `self` was created.
    pub(crate) fn combine(&self, values: &[Zeroizing<Scalar>]) -> Zeroizing<Scalar> {
        let mut sum = Zeroizing::new(Scalar::ZERO);
        for (lambda, value) in self.weights.iter().zip(values) {
            *sum += *lambda * **value;
        }
        sum
    }

    /// Interpolates a polynomial f on the elliptic curve: computes f(x)·P from the values f(i)·P, for some curve point
    /// P. x is the position for which these Lagrange coefficients were computed. `values` must be in the order of the
    /// node indices i.
    pub(crate) fn combine_points(&self, values: impl IntoIterator<Item = ProjectivePoint>) -> ProjectivePoint {
        let terms = self.weights.iter().zip(values);
        terms.map(|(lambda, value)| value * lambda).sum()
    }
}

/// A table of precomputed Lagrange coefficients for every subset of t nodes in one sharing.
#[derive(Debug, Clone)]
pub struct LagrangeTable {
    subsets: Vec<Lagrange>,
}

impl LagrangeTable {
    /// Computes the Lagrange coefficients for every subset of t nodes in `sharing`. This is done once per epoch, and
    /// takes under a millisecond for t = 4 and n = 7.
    #[must_use]
    pub fn new(sharing: &Sharing) -> Self {
        let subsets = subsets(sharing.indices(), usize::from(sharing.t()));
        Self {
            subsets: subsets.into_iter().map(Lagrange::new).collect(),
        }
    }

    /// Returns the Lagrange coefficients for combining the fragments of the nodes in `indices`, which must be in
    /// ascending order.
    #[must_use]
    pub fn get(&self, indices: &[u16]) -> Option<&Lagrange> {
        self.subsets.iter().find(|subset| subset.indices == indices)
    }

    /// Returns the node indices of every subset of t nodes. A reader tries the subsets one by one if fragments disagree
    /// and it cannot tell which is wrong.
    pub fn subsets(&self) -> impl Iterator<Item = &[u16]> {
        self.subsets.iter().map(Lagrange::indices)
    }
}

/// Returns every subset of `indices` with `count` elements; each is ascending, and the subsets are in lexicographic
/// order.
pub(super) fn subsets(indices: &[u16], count: usize) -> Vec<Vec<u16>> {
    if count == 0 {
        return vec![vec![]];
    }
    let mut result = Vec::new();
    let mut rest = indices;
    while let Some((first, tail)) = rest.split_first() {
        result.extend(
            subsets(tail, count - 1)
                .into_iter()
                .map(|tail| [&[*first], tail.as_slice()].concat()),
        );
        rest = tail;
    }
    result
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use vsss_rs::{IdentifierPrimeField, PrimeFieldShare, ReadableShareSet, Share};

    use super::*;
    use crate::dealing::scalar::{evaluate, parse};

    fn sharing(indices: Vec<u16>) -> Sharing {
        let n = u16::try_from(indices.len()).unwrap();
        Sharing::new(0, [0; 32], n, n / 2 + 1, indices).unwrap()
    }

    #[test]
    fn the_lagrange_table_has_exactly_the_t_subsets() {
        for (n, count) in [(3u16, 3), (5, 10), (7, 35)] {
            let table = LagrangeTable::new(&sharing((1..=n).collect()));
            assert_eq!(table.subsets().count(), count);
        }
        let table = LagrangeTable::new(&sharing(vec![1, 2, 3]));
        assert!(table.get(&[1, 3]).is_some());
        for invalid_subset in [&[3, 1][..], &[1, 1], &[0, 1], &[1], &[1, 2, 3], &[1, 4]] {
            assert!(table.get(invalid_subset).is_none(), "{invalid_subset:?}");
        }
    }

    proptest! {
        #[test]
        fn every_subset_finds_the_constant_term_and_vsss_rs_agrees(
            coefficients in proptest::collection::vec(
                any::<[u8; 32]>().prop_filter_map("below the order", |bytes| parse(&bytes)), 4),
            indices in proptest::collection::btree_set(1u16.., 7),
        ) {
            let table = LagrangeTable::new(&sharing(indices.into_iter().collect()));
            for subset in table.subsets() {
                let values: Vec<_> = subset.iter().map(|&i| evaluate(&coefficients, i)).collect();
                let combined = table.get(subset).unwrap().combine(&values);
                prop_assert_eq!(*combined, coefficients[0]);
                let vsss_shares: Vec<PrimeFieldShare<Scalar>> = subset
                    .iter()
                    .zip(&values)
                    .map(|(&i, value)| {
                        let index = IdentifierPrimeField(Scalar::from(u64::from(i)));
                        PrimeFieldShare::with_identifier_and_value(index, IdentifierPrimeField(**value))
                    })
                    .collect();
                prop_assert_eq!(vsss_shares.combine().unwrap().0, *combined);
            }
        }
    }
}
