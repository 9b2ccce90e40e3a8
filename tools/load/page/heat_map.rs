//! Plots how many replies had which latency at which time.
//!
//! Invariant: the maps of a page have the same axes and shades, and a single reply is dark enough to be seen.

use std::collections::BTreeMap;

use plotters::style::RGBColor;

use super::axes::{Axis, latency_label};
use super::canvas::{Plotted, measured, plot};
use super::over_time::{annotate, spans, time};
use crate::load::sheet::Sheet;
use crate::readable::count;
use crate::report::{BANDS_PER_DECADE, Phase};

const COLUMNS_MAX: usize = 120;
/// Maximum number of maps on a page.
const MAPS_MAX: usize = 8;

/// The replies of one span of time and one band of latencies.
struct Cell {
    /// Milliseconds and microseconds.
    corners: [(f64, f64); 2],
    replies: u64,
}

pub(super) fn draw(plotted: &[Plotted<'_>], sheet: &mut Sheet) {
    let maps: Vec<_> =
        measured(plotted).take(MAPS_MAX).map(|(result, phase)| (result, cells(phase))).collect();
    let all = || maps.iter().flat_map(|(_, cells)| cells);
    let most = all().map(|cell| cell.replies).max().unwrap_or(0);
    let latencies = Axis::logarithmic(all().flat_map(|cell| cell.corners.map(|(_, us)| us)), latency_label);
    for (result, cells) in maps.iter().filter(|(_, cells)| !cells.is_empty()) {
        let title =
            if plotted.len() > 1 { format!("Heat map: {}", result.name) } else { "Heat map".to_owned() };
        sheet.figure(&title, "The number of replies by their time and latency.", || {
            plot(time(plotted)?, latencies.clone()?, |canvas| {
                cells.iter().for_each(|cell| canvas.area(shade(cell.replies, most), cell.corners));
                for replies in (0..=most.max(1).ilog10()).map(|exponent| 10_u64.pow(exponent)) {
                    canvas.name(shade(replies, most), &count(replies));
                }
                annotate(std::slice::from_ref(*result), canvas);
            })
        });
    }
}

fn cells(phase: &Phase) -> Vec<Cell> {
    let ratio = 10_f64.powf(1.0 / BANDS_PER_DECADE);
    let mut cells = Vec::new();
    for (start_ms, end_ms, slices) in spans(phase, COLUMNS_MAX) {
        let mut column = BTreeMap::<u64, u64>::new();
        for (up_to_ns, replies) in slices.iter().flat_map(|slice| &slice.samples_up_to_ns) {
            let sum = column.entry(*up_to_ns).or_default();
            *sum = sum.saturating_add(*replies);
        }
        cells.extend(column.into_iter().map(|(up_to_ns, replies)| {
            let up_to_us = up_to_ns as f64 / 1e3;
            Cell { corners: [(start_ms, up_to_us), (end_ms, up_to_us / ratio)], replies }
        }));
    }
    cells
}

/// From light to dark blue, on a logarithmic scale.
fn shade(replies: u64, most: u64) -> RGBColor {
    let share = (replies as f64).ln() / (most.max(2) as f64).ln();
    let between = |light: f64, dark: f64| (light + (dark - light) * share) as u8;
    RGBColor(between(176.0, 8.0), between(210.0, 40.0), between(235.0, 100.0))
}
