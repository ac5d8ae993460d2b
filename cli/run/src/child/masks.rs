//! The values that are masked in a command's output: its secrets, which stay the same, and its tokens, which are renewed
//! while it runs.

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
    tokens: Option<ReplaceableValues>,
}

impl Masks {
    pub(crate) fn new(secrets: MaskedValues, tokens: Option<ReplaceableValues>) -> Self {
        Self {
            secrets: Arc::new(secrets),
            tokens,
        }
    }

    /// Returns a new filter. Each output stream needs its own.
    pub(super) fn filter(&self) -> MaskFilter {
        let token_filter = |tokens: &ReplaceableValues| (Arc::clone(tokens), tokens.load_full().stream(Mask::Short));
        MaskFilter {
            secrets: self.secrets.stream(Mask::Short),
            tokens: self.tokens.as_ref().map(token_filter),
            without_tokens: Zeroizing::default(),
        }
    }
}

/// Masks first the tokens in one stream, and then the secrets. A renewal therefore never interrupts the search for a
/// secret. The methods are those of [`Stream`].
pub(super) struct MaskFilter {
    secrets: Stream,
    tokens: Option<(ReplaceableValues, Stream)>,
    /// The output of the first pass, which is the input of the second.
    without_tokens: Zeroizing<Vec<u8>>,
}

impl MaskFilter {
    pub(super) fn push(&mut self, input: &[u8], out: &mut Vec<u8>) {
        let Some((tokens, stream)) = &mut self.tokens else {
            return self.secrets.push(input, out);
        };
        self.without_tokens.clear();
        stream.switch_to(&tokens.load(), &mut self.without_tokens);
        stream.push(input, &mut self.without_tokens);
        self.secrets.push(&self.without_tokens, out);
    }

    pub(super) fn pause(&mut self, out: &mut Vec<u8>) {
        if let Some((_, stream)) = &mut self.tokens {
            self.without_tokens.clear();
            stream.pause(&mut self.without_tokens);
            self.secrets.push(&self.without_tokens, out);
        }
        self.secrets.pause(out);
    }

    pub(super) fn finish(mut self, out: &mut Vec<u8>) {
        if let Some((_, stream)) = self.tokens {
            self.without_tokens.clear();
            stream.finish(&mut self.without_tokens);
            self.secrets.push(&self.without_tokens, out);
        }
        self.secrets.finish(out);
    }

    pub(super) fn has_masked(&self) -> bool {
        self.secrets.has_masked() || self.tokens.as_ref().is_some_and(|(_, stream)| stream.has_masked())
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
