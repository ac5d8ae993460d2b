//! The list of certificates, which the pages about rotations and about an agent show.

use std::collections::BTreeSet;

use maud::{Html, html};

use crate::text;
use crate::view::{View, missing};
use crate::widgets::{Tone, paginate, pill, sentence, table};

/// Renders the unexpired certificates of `holder`, or of everybody. Overdue ones come first, then those that expire next.
pub(super) fn list(view: &View<'_>, holder: Option<&str>) -> Html {
    let snapshot = &view.snapshot;
    let Some(all) = snapshot.certificates.value() else {
        return sentence(missing("the certificates", "readPolicy", &snapshot.certificates));
    };
    let overdue = all.overdue(snapshot.now_ms);
    let overdue: BTreeSet<_> = overdue.iter().map(|(_, certificate)| &certificate.serial).collect();
    let mut certificates: Vec<_> = all.unexpired(snapshot.now_ms).collect();
    certificates.retain(|(certificate, _)| holder.is_none_or(|holder| holder == certificate.holder_name));
    certificates.sort_by_key(|(certificate, _)| (!overdue.contains(&certificate.serial), certificate.end_s));
    if certificates.is_empty() {
        return sentence("No unexpired certificate is on record.");
    }

    let (certificates, page_links) = paginate(&certificates, &view.url, "certificates");
    let headers =
        html! { th { "Holder" } th { "Hosts" } th { "State" } th { "Serial number" } th.number { "Expires" } };
    let rows = html! {
        @for (certificate, state) in certificates {
            @let end_ms = certificate.end_s.saturating_mul(1000);
            tr {
                td.wrap { (text::principal_link(&certificate.holder_name)) }
                td.wrap { (text::short(&certificate.hosts.join(", "))) }
                td {
                    @if overdue.contains(&certificate.serial) {
                        (pill(("Renewal overdue", Tone::Warning)))
                    } @else {
                        (pill((&text::capitalized(state), if *state == "valid" { Tone::Good } else { Tone::Bad })))
                    }
                }
                td { code { (text::short(&hex::encode(&certificate.serial))) } }
                td.number { (view.relative_time(end_ms)) small { (view.time(end_ms)) } }
            }
        }
    };
    html! { (table("certificates", headers, rows)) (page_links) }
}
