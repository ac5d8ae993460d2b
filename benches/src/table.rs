//! Prints the results as a table.

use crate::load::LoadResult;
use crate::measure::UsageDelta;

/// A table of benchmark results, with one row for each load.
pub(crate) struct Table(comfy_table::Table);

impl Table {
    pub(crate) fn new() -> Self {
        let mut table = comfy_table::Table::new();
        table.load_style(comfy_table::presets::NOTHING);
        table.set_header([
            "operation",
            "in flight",
            "per second",
            "p50 ms",
            "p99 ms",
            "CPU-µs nodes",
            "CPU-µs client",
            "k instr. nodes",
            "syncs",
            "failed",
        ]);
        Self(table)
    }

    /// Adds the row for one load. Values that were not counted are shown as a dash.
    pub(crate) fn add(&mut self, operation: &str, in_flight: usize, result: &LoadResult, usage: &UsageDelta) {
        let per_operation = |total: f64| total / result.operations.max(1) as f64;
        let dash = || "–".to_owned();
        let instructions = usage
            .instructions
            .map(|count| format!("{:.1}", per_operation(count as f64) / 1000.0));
        self.0.add_row([
            operation.to_owned(),
            in_flight.to_string(),
            format!("{:.0}", result.per_second()),
            format!("{:.2}", result.p50_ms),
            format!("{:.2}", result.p99_ms),
            format!("{:.1}", per_operation(usage.nodes_us)),
            format!("{:.1}", per_operation(usage.client_us)),
            instructions.unwrap_or_else(dash),
            usage
                .syncs
                .map_or_else(dash, |syncs| format!("{:.2}", per_operation(syncs as f64))),
            result.failed.to_string(),
        ]);
    }

    pub(crate) fn print(&self) {
        println!("{}", self.0);
    }
}
