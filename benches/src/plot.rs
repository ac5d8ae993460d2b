//! Plots the results of the base benchmark: throughput and latency against the number of operations in flight.

use crate::load::LoadResult;
use plotters::coord::Shift;
use plotters::prelude::*;
use std::path::Path;

const SIZE: (u32, u32) = (900, 400);
const COLOURS: [RGBColor; 5] = [
    RGBColor(0x1f, 0x6f, 0xb5),
    RGBColor(0x8f, 0xc1, 0xe8),
    RGBColor(0xc8, 0x55, 0x1b),
    RGBColor(0xf0, 0xb0, 0x80),
    RGBColor(0x77, 0x77, 0x77),
];

/// The measurements of one operation, which are drawn as one line.
pub(crate) struct Series {
    name: &'static str,
    points: Vec<Point>,
}

struct Point {
    in_flight: usize,
    per_second: f64,
    p50_ms: f64,
}

/// The measurements to plot, with one series for each operation.
#[derive(Default)]
pub(crate) struct Plot(Vec<Series>);

impl Plot {
    pub(crate) fn add(&mut self, name: &'static str, in_flight: usize, result: &LoadResult) {
        let point = Point {
            in_flight,
            per_second: result.per_second(),
            p50_ms: result.p50_ms,
        };
        match self.0.iter_mut().find(|series| series.name == name) {
            Some(series) => series.points.push(point),
            None => self.0.push(Series {
                name,
                points: vec![point],
            }),
        }
    }

    /// Draws the throughput panel and the latency panel into an SVG file.
    pub(crate) fn draw(&self, file: &Path) -> Result<(), PlotError> {
        let area = SVGBackend::new(file, SIZE).into_drawing_area();
        area.fill(&WHITE).map_err(drawing_error)?;
        let (left, right) = area.split_horizontally(50.percent_width());
        self.draw_panel(&left, "operations a second", |point| point.per_second)?;
        self.draw_panel(&right, "latency, p50, ms", |point| point.p50_ms)?;
        area.present().map_err(drawing_error)
    }

    fn draw_panel(
        &self,
        area: &DrawingArea<SVGBackend<'_>, Shift>,
        caption: &str,
        y_value: fn(&Point) -> f64,
    ) -> Result<(), PlotError> {
        let points = || self.0.iter().flat_map(|series| &series.points);
        let (y_min, y_max) = bounds(points().map(y_value))?;
        let (x_min, x_max) = bounds(points().map(|point| point.in_flight as f64))?;
        let mut chart = ChartBuilder::on(area)
            .caption(caption, ("sans-serif", 16))
            .margin(12)
            .x_label_area_size(40)
            .y_label_area_size(56)
            .build_cartesian_2d((x_min..x_max).log_scale(), (y_min..y_max).log_scale())
            .map_err(drawing_error)?;
        chart
            .configure_mesh()
            .x_desc("in flight")
            .light_line_style(WHITE)
            .bold_line_style(RGBColor(0xdd, 0xdd, 0xdd))
            .x_label_formatter(&axis_label)
            .y_label_formatter(&axis_label)
            .draw()
            .map_err(drawing_error)?;
        for (series, colour) in self.0.iter().zip(COLOURS.iter().cycle()) {
            let line = series
                .points
                .iter()
                .map(|point| (point.in_flight as f64, y_value(point)));
            let style = colour.stroke_width(2);
            chart
                .draw_series(LineSeries::new(line, style).point_size(3))
                .map_err(drawing_error)?
                .label(series.name)
                .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], style));
        }
        chart
            .configure_series_labels()
            .position(SeriesLabelPosition::LowerRight)
            .background_style(WHITE.mix(0.8))
            .draw()
            .map_err(drawing_error)
    }
}

/// An error that prevents the plot from being drawn.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PlotError {
    #[error("the plot cannot be drawn: {0}")]
    Drawing(String),
    #[error("the plot has no figures")]
    Empty,
}

fn drawing_error(error: impl std::error::Error) -> PlotError {
    PlotError::Drawing(error.to_string())
}

/// Returns an axis range that covers all positive `values`, with some margin.
fn bounds(values: impl Iterator<Item = f64>) -> Result<(f64, f64), PlotError> {
    let range = values
        .filter(|value| *value > 0.0)
        .fold(None, |range: Option<(f64, f64)>, value| {
            Some(range.map_or((value, value), |(low, high)| (low.min(value), high.max(value))))
        });
    range.map(|(low, high)| (low * 0.7, high * 1.6)).ok_or(PlotError::Empty)
}

/// Returns the axis label for `value`. The label is empty unless the leading digit is 1, 2 or 5, because more labels
/// would overlap.
fn axis_label(value: &f64) -> String {
    let label = if *value >= 1.0 {
        format!("{value:.0}")
    } else {
        format!("{value}")
    };
    let leading = label.chars().find(|digit| ('1'..='9').contains(digit));
    match leading {
        Some('1' | '2' | '5') => label,
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_operation_is_in_both_panels_and_nothing_measured_draws_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("plot.svg");
        let mut plot = Plot::default();
        assert!(matches!(plot.draw(&file), Err(PlotError::Empty)));
        for (name, in_flight, operations) in [("read", 1, 1_000), ("read", 64, 8_000), ("write", 1, 400)] {
            let result = LoadResult {
                operations,
                failed: 0,
                seconds: 1.0,
                p50_ms: 2.5,
                p99_ms: 9.0,
                worst_ms: 20.0,
            };
            plot.add(name, in_flight, &result);
        }
        plot.draw(&file).unwrap();
        let svg = std::fs::read_to_string(&file).unwrap();
        for name in ["read", "write"] {
            assert_eq!(svg.matches(&format!("\n{name}\n")).count(), 2, "{name}");
        }
        assert!(svg.contains("in flight"), "axes are named");
    }
}
