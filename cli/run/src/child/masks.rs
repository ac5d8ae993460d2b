//! The values that are masked in a command's output: its secrets, which stay the same, and its tokens and its
//! certificate's key, which are renewed while it runs.

use std::sync::Arc;

use arc_swap::ArcSwap;
use symbolon_proxy::mask::{Mask, MaskedValues, Stream};
use zeroize::Zeroizing;

/// A set of masked values that can be replaced while output is being copied.
pub(crate) type ReplaceableValues = Arc<ArcSwap<MaskedValues>>;

/// The values to mask in all output streams of a command.
#[derive(Clone)]
pub(crate) struct Masks {
    secrets: Arc<MaskedValues>,
    renewed: Vec<ReplaceableValues>,
}

impl Masks {
    pub(crate) fn new(secrets: MaskedValues, renewed: impl IntoIterator<Item = ReplaceableValues>) -> Self {
        Self {
            secrets: Arc::new(secrets),
            renewed: renewed.into_iter().collect(),
        }
    }

    /// Returns a new filter. Each output stream needs its own.
    pub(super) fn filter(&self) -> MaskFilter {
        let to_pass = |values: &ReplaceableValues| Pass {
            values: Arc::clone(values),
            stream: values.load_full().stream(Mask::Short),
            output: Zeroizing::default(),
        };
        MaskFilter {
            secrets: self.secrets.stream(Mask::Short),
            passes: self.renewed.iter().map(to_pass).collect(),
        }
    }
}

/// Masks first the renewed values in one stream, and then the secrets. A renewal therefore never interrupts the search for
/// a secret. The methods are those of [`Stream`].
pub(super) struct MaskFilter {
    secrets: Stream,
    passes: Vec<Pass>,
}

/// Masks one set of renewed values.
struct Pass {
    values: ReplaceableValues,
    stream: Stream,
    /// The input of the next pass.
    output: Zeroizing<Vec<u8>>,
}

impl Pass {
    fn push(&mut self, input: &[u8]) {
        self.output.clear();
        self.stream.switch_to(&self.values.load(), &mut self.output);
        self.stream.push(input, &mut self.output);
    }
}

impl MaskFilter {
    pub(super) fn push(&mut self, input: &[u8], out: &mut Vec<u8>) {
        let mut input = input;
        for pass in &mut self.passes {
            pass.push(input);
            input = &pass.output;
        }
        self.secrets.push(input, out);
    }

    pub(super) fn pause(&mut self, out: &mut Vec<u8>) {
        let mut input: &[u8] = &[];
        for pass in &mut self.passes {
            pass.push(input);
            pass.stream.pause(&mut pass.output);
            input = &pass.output;
        }
        self.secrets.push(input, out);
        self.secrets.pause(out);
    }

    pub(super) fn finish(mut self, out: &mut Vec<u8>) {
        let mut input = Zeroizing::<Vec<u8>>::default();
        for mut pass in self.passes {
            pass.push(&input);
            pass.stream.finish(&mut pass.output);
            input = pass.output;
        }
        self.secrets.push(&input, out);
        self.secrets.finish(out);
    }

    pub(super) fn has_masked(&self) -> bool {
        self.secrets.has_masked() || self.passes.iter().any(|pass| pass.stream.has_masked())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(texts: &[&str]) -> MaskedValues {
        MaskedValues::new(texts.iter().map(|text| text.as_bytes())).0
    }

    #[test]
    fn values_that_are_split_across_a_renewal_are_masked() {
        for (before, after) in [
            ("a first-to", "ken b"),
            ("a hunter2", "hunter2 b"),
            ("a ", "second-token b"),
        ] {
            let tokens = Arc::new(ArcSwap::from_pointee(values(&["first-token"])));
            let mut filter = Masks::new(values(&["hunter2hunter2"]), Some(Arc::clone(&tokens))).filter();
            let mut output = Vec::new();
            filter.push(before.as_bytes(), &mut output);
            tokens.store(Arc::new(values(&["first-token", "second-token"])));
            filter.push(after.as_bytes(), &mut output);
            assert!(filter.has_masked());
            filter.finish(&mut output);
            assert_eq!(String::from_utf8(output).unwrap(), "a *** b");
        }
    }
}
