//! A day of each reading, with a point per 10 minutes. Each server has its own copy, and only in memory.
//!
//! A point is the first value that the server has seen in its 10 minutes. If the reading was out of date then, or if the
//! server took no sample, it is a gap. All times are the machine's uptime, so a step of the wall clock changes nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use agent_base::{clock::millis, model::is_zero, name_case::fold};
use serde::Serialize;

use super::{MAX_READINGS, Reading, Readings, title};
use crate::{Health, ListingKind};

/// Time between two points.
pub const STEP: Duration = Duration::from_secs(600);
/// Number of points in a day.
const POINTS: usize = 144;
/// A point without a value. JSON has `null` for it.
const GAP: f32 = f32::NAN;

/// The plots of all nodes. A series has its whole size from its first point on.
#[derive(Default)]
pub struct Plots {
    /// By the name of the node in lower case. Each has at most [`MAX_READINGS`] series.
    nodes: BTreeMap<Box<str>, Vec<Series>>,
    /// The labels in use. Boards with the same firmware share theirs.
    labels: BTreeSet<Arc<Label>>,
    /// The step to which the last point of each series belongs.
    step: u64,
}

/// What describes a series.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Label {
    check: Box<str>,
    service: Box<str>,
    name: Box<str>,
    unit: Box<str>,
}

struct Series {
    label: Arc<Label>,
    /// The oldest comes first.
    points: [f32; POINTS],
}

/// The plots of one node, for the web UI.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodePlots<'a> {
    /// Milliseconds between two points.
    step: u64,
    /// Milliseconds since the time of the last point.
    age: u64,
    /// The current readings come first.
    plots: Vec<Plot<'a>>,
    /// See [`Readings::left_out`].
    #[serde(skip_serializing_if = "is_zero")]
    left_out: usize,
    /// See [`Readings::has_outdated`].
    #[serde(skip_serializing_if = "is_zero")]
    outdated: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Plot<'a> {
    check: &'a str,
    name: &'a str,
    title: &'a str,
    unit: &'a str,
    /// The value now. `None` if the reading is out of date or gone.
    value: Option<f64>,
    /// The oldest comes first. It is empty for a reading that is newer than the last sample.
    points: Vec<f32>,
}

impl Plots {
    /// Takes a sample of all readings at the uptime `now`, and forgets the nodes that `health` lacks. Further samples
    /// within the same step only add new readings.
    pub fn record(&mut self, now: Duration, health: &Health<'_>) {
        let steps = step_of(now).saturating_sub(self.step);
        self.step += steps;
        let mut former = std::mem::take(&mut self.nodes);
        for item in health.items(ListingKind::Nodes) {
            let key = fold(item.name);
            let (key, mut all) = former.remove_entry(&*key).unwrap_or_else(|| ((*key).into(), Vec::new()));
            all.iter_mut().for_each(|series| advance(&mut series.points, steps));
            let current = item.readings().current;
            for reading in &current {
                match all.iter_mut().find(|series| series.label.is_of(reading)) {
                    Some(series) if steps > 0 => series.set(self.label(reading), reading),
                    Some(_) => {}
                    None => {
                        // An allocator need not return spare capacity when the vector shrinks.
                        all.reserve_exact(1);
                        all.push(Series::new(self.label(reading), reading));
                    }
                }
            }
            trim(&mut all, &current);
            if !all.is_empty() {
                self.nodes.insert(key, all);
            }
        }
        drop(former);
        self.labels.retain(|label| Arc::strong_count(label) > 1);
    }

    /// Returns the plots of `node` at the uptime `now`. `readings` are those that the reader may see now. `sees` says
    /// whether the reader may see the checks of a service, or for the empty name those of the node.
    pub fn of<'a>(
        &'a self,
        node: &str,
        now: Duration,
        readings: &Readings<'a>,
        sees: impl Fn(&str) -> bool,
    ) -> NodePlots<'a> {
        let stored = self.nodes.get(&*fold(node)).map_or(&[][..], Vec::as_slice);
        let points = |series: &Series| {
            let mut points = series.points;
            advance(&mut points, step_of(now).saturating_sub(self.step));
            points.to_vec()
        };
        let mut plots = Vec::new();
        for reading in &readings.current {
            let Reading { check, name, unit, value, .. } = *reading;
            let points = stored.iter().find(|series| series.label.is_of(reading)).map(points).unwrap_or_default();
            plots.push(Plot { check, name, title: title(check, name), unit, value: Some(value), points });
        }
        for series in stored.iter().filter(|series| !series.is_among(&readings.current)) {
            let Label { check, service, name, unit } = &*series.label;
            let points = points(series);
            if sees(service) && last_value(&points).is_some() {
                plots.push(Plot { check, name, title: title(check, name), unit, value: None, points });
            }
        }
        let (step, left_out, outdated) = (millis(STEP), readings.left_out, readings.has_outdated);
        NodePlots { step, age: millis(now) % step, plots, left_out, outdated }
    }

    /// Returns the shared label of a reading.
    fn label(&mut self, Reading { check, service, name, unit, .. }: &Reading<'_>) -> Arc<Label> {
        let [check, service, name, unit] = [check, service, name, unit].map(|text| Box::from(*text));
        let label = Label { check, service, name, unit };
        self.labels.get(&label).cloned().unwrap_or_else(|| {
            let label = Arc::new(label);
            self.labels.insert(Arc::clone(&label));
            label
        })
    }
}

impl Label {
    /// The service counts, because it decides who may read the points. The unit may change, as in `1 door` and `2 doors`.
    fn is_of(&self, reading: &Reading<'_>) -> bool {
        (&*self.check, &*self.name, &*self.service) == (reading.check, reading.name, reading.service)
    }
}

impl Series {
    fn new(label: Arc<Label>, reading: &Reading<'_>) -> Self {
        let mut points = [GAP; POINTS];
        points[POINTS - 1] = reading.value as f32;
        Series { label, points }
    }

    /// Sets the last point.
    fn set(&mut self, label: Arc<Label>, reading: &Reading<'_>) {
        self.label = label;
        self.points[POINTS - 1] = reading.value as f32;
    }

    fn is_among(&self, readings: &[Reading<'_>]) -> bool {
        readings.iter().any(|reading| self.label.is_of(reading))
    }
}

fn step_of(uptime: Duration) -> u64 {
    uptime.as_secs() / STEP.as_secs()
}

/// Drops the oldest `steps` points, and appends as many gaps.
fn advance(points: &mut [f32; POINTS], steps: u64) {
    let steps = steps.min(POINTS as u64) as usize;
    points.copy_within(steps.., 0);
    points[POINTS - steps..].fill(GAP);
}

/// Returns the position of the newest point that is no gap.
fn last_value(points: &[f32]) -> Option<usize> {
    points.iter().rposition(|point| !point.is_nan())
}

/// Removes the series of a node that have only gaps. If there are still too many, those go that have ended first.
fn trim(all: &mut Vec<Series>, current: &[Reading<'_>]) {
    all.retain(|series| last_value(&series.points).is_some());
    while all.len() > MAX_READINGS {
        let ended = (0..all.len()).filter(|at| !all[*at].is_among(current));
        let first = ended.min_by_key(|at| last_value(&all[*at].points));
        all.remove(first.expect("at most `MAX_READINGS` series are current"));
    }
    all.shrink_to_fit();
}

#[cfg(test)]
mod tests {
    use agent_base::model::NodeInfo;
    use serde_json::{Value, json};

    use super::*;
    use crate::{NodeView, tests::node};

    fn board(name: &str, status: &str, output: &str) -> NodeInfo {
        let checks = [("serfHealth", "", status, ""), ("air", "thermo", "passing", output)];
        node(name, json!({"board": "pico-w"}), &["thermo"], &checks)
    }

    fn minutes(count: u64) -> Duration {
        Duration::from_secs(60 * count)
    }

    fn record(plots: &mut Plots, minute: u64, nodes: &[NodeInfo]) {
        let views: Vec<NodeView<'_>> = nodes.iter().map(Into::into).collect();
        plots.record(minutes(minute), &Health::new(&views, Vec::new(), false));
    }

    /// Returns the points of each plot of a node without current readings, from the first value on.
    fn points(plots: &Plots, name: &str, minute: u64) -> Value {
        let shown = plots.of(name, minutes(minute), &Readings::default(), |_| true);
        let known = |plot: &Plot<'_>| json!(Vec::from_iter(plot.points.iter().skip_while(|point| point.is_nan())));
        shown.plots.iter().map(|plot| (plot.title.to_owned(), known(plot))).collect()
    }

    #[test]
    fn times_without_a_current_value_are_gaps() {
        let mut plots = Plots::default();
        // The board is dead at minute 20, and the server takes no sample from 30 to 59.
        for (minute, status, output) in [
            (3, "passing", "t=1"),
            (4, "passing", "t=9 new=5"),
            (10, "passing", "t=2"),
            (20, "critical", "t=2"),
            (29, "passing", "t=9"),
            (60, "passing", "t=3"),
        ] {
            record(&mut plots, minute, &[board("Oven", status, output)]);
        }
        let expected = json!({
            "t": [1.0, 2.0, null, null, null, null, 3.0, null],
            "new": [5.0, null, null, null, null, null, null, null],
        });
        assert_eq!(points(&plots, "oven", 75), expected);
    }

    #[test]
    fn a_plot_covers_a_day() {
        let mut plots = Plots::default();
        for step in 0..200 {
            let output = if step == 0 { "t=0 once=1".to_owned() } else { format!("t={step}") };
            record(&mut plots, 10 * step, &[board("a", "passing", &output)]);
        }
        assert_eq!(points(&plots, "a", 1990), json!({"t": Vec::from_iter((56..200).map(f64::from))}));
        assert_eq!((plots.nodes["a"].capacity(), plots.labels.len()), (1, 1));
        assert_eq!(points(&plots, "a", 1990 + 1440), json!({}));
    }

    #[test]
    fn a_new_reading_has_its_value_before_any_sample() {
        let reading = Reading { check: "air", service: "", name: "value", value: 21.5, unit: "°C" };
        let readings = Readings { current: vec![reading], left_out: 2, has_outdated: false };
        let plot = json!({"Check": "air", "Name": "value", "Title": "air", "Unit": "°C", "Value": 21.5, "Points": []});
        assert_eq!(
            json!(Plots::default().of("a", minutes(13), &readings, |_| true)),
            json!({"Step": 600_000, "Age": 180_000, "Plots": [plot], "LeftOut": 2})
        );
    }

    #[test]
    fn former_points_need_the_right_to_read_their_service() {
        let mut plots = Plots::default();
        record(&mut plots, 0, &[board("a", "passing", "t=1")]);
        assert!(plots.of("a", minutes(0), &Readings::default(), |service| service != "thermo").plots.is_empty());
    }

    #[test]
    fn changing_names_cost_only_the_share_of_their_node_and_a_removal_frees_it() {
        let mut plots = Plots::default();
        for minute in 0..100 {
            let noise: String = (0..10).map(|at| format!(" n{minute}_{at}=1")).collect();
            let nodes = [board("hostile", "passing", &format!("t=1{noise}")), board("quiet", "passing", "t=2")];
            record(&mut plots, minute, &nodes);
            assert!(plots.nodes["hostile"].capacity() <= MAX_READINGS && plots.labels.len() <= MAX_READINGS);
        }
        assert_eq!(points(&plots, "hostile", 99)["t"], json!(vec![1.0; 10]));
        assert_eq!(points(&plots, "quiet", 99), json!({"t": vec![2.0; 10]}));
        record(&mut plots, 100, &[]);
        assert!(plots.nodes.is_empty() && plots.labels.is_empty());
    }
}
