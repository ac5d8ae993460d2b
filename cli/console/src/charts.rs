//! Draws charts as SVG. The content security policy forbids `style` attributes, so sizes are part of the paths.

use maud::{Html, html};
use symbolon_monitor::activity::Counts;

/// The height of a bar chart, in the units of its view box.
const HEIGHT: u64 = 60;
/// The distance between the left edges of two bars.
const BAR_STEP: usize = 9;
const BAR_WIDTH: usize = 7;
/// The minimum height of a bar, so that a single request stays visible beside thousands.
const BAR_HEIGHT_MIN: u64 = 4;

/// Draws one bar for each count, with the denied requests on top of the others.
pub(crate) fn bars(class: &str, label: &str, counts: &[Counts]) -> Html {
    let highest = counts.iter().map(|count| count.requests).max().unwrap_or(0).max(1);
    let height_of = |count: u64| match count {
        0 => 0,
        count => (count.saturating_mul(HEIGHT - BAR_HEIGHT_MIN) / highest).max(BAR_HEIGHT_MIN),
    };
    let [mut allowed, mut denied, mut idle] = [const { String::new() }; 3];
    for (position, count) in counts.iter().enumerate() {
        let draw = |path: &mut String, bottom: u64, height: u64| {
            if height > 0 {
                let left = position * BAR_STEP;
                path.push_str(&format!("M{left} {bottom}h{BAR_WIDTH}v-{height}h-{BAR_WIDTH}z"));
            }
        };
        let allowed_height = height_of(count.requests.saturating_sub(count.denied));
        draw(&mut allowed, HEIGHT, allowed_height);
        draw(&mut denied, HEIGHT - allowed_height, height_of(count.denied));
        draw(&mut idle, HEIGHT, if count.requests == 0 { BAR_HEIGHT_MIN } else { 0 });
    }
    html! {
        svg class=(class) viewBox={ "0 0 " (counts.len() * BAR_STEP) " " (HEIGHT) } preserveAspectRatio="none"
            role="img" aria-label=(label) {
            path.allowed d=(allowed) {}
            path.denied d=(denied) {}
            path.idle d=(idle) {}
        }
    }
}

/// Draws a ring with one segment for each node. `shares` tells how complete each node is, from 0 to 1.
pub(crate) fn ring(shares: &[f64], serving_count: usize) -> Html {
    const GAP_DEGREES: f64 = 8.0;
    let step = 360.0 / shares.len().max(1) as f64;
    let segment = |class: &str, position: usize, share: f64| {
        let length = format!("{:.1} 360", (step - GAP_DEGREES) * share);
        let rotation = format!("rotate({:.1} 52 52)", position as f64 * step - 90.0 + GAP_DEGREES / 2.0);
        html! { circle class=(class) cx="52" cy="52" r="47" pathLength="360" stroke-dasharray=(length) transform=(rotation) {} }
    };
    let serving = format!("{serving_count} of {}", shares.len());
    html! {
        svg.ring viewBox="0 0 104 104" role="img" aria-label={ (serving) " nodes are serving" } {
            @for (position, share) in shares.iter().enumerate() {
                @if *share >= 1.0 {
                    (segment("whole", position, 1.0))
                } @else {
                    (segment("idle", position, 1.0))
                    (segment("part", position, *share))
                }
            }
            text x="52" y="52" { (serving) }
            text x="52" y="68" { "serving" }
        }
    }
}
