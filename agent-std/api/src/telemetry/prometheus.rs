//! The text format of Prometheus.

use std::{
    collections::{BTreeMap, HashMap},
    fmt::Write as _,
};

use agent_base::{metrics::Number, number::Total};
use agent_health::metrics::escaped;

use super::{
    gauges::{self, Gauge},
    names::{Named, Names},
};

/// The quantiles that are shown.
const QUANTILES: [f64; 3] = [0.5, 0.9, 0.99];

/// Metrics that also have the names under which earlier versions showed them: `raft_commit_time` for `raft_commitTime`.
const RENAMED: [&str; 4] =
    ["raft_commitTime", "raft_leader_dispatchLog", "raft_leader_lastContact", "rpc_consistentRead"];

/// How the names of metrics are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Spelling {
    /// Consul's names, and those of earlier versions of Lictor where they differ.
    #[default]
    All,
    /// Only Consul's names.
    Consul,
    /// Names by the rules of Prometheus: lower case, and counters end in `_total`.
    Strict,
}

/// Writes all metrics. `before` has the times at the start of the last complete interval. Quantiles cover only what
/// was added since.
pub(super) fn render(
    gauges: &[Gauge],
    names: &Names,
    server: bool,
    before: &HashMap<usize, Total>,
    spelling: Spelling,
) -> String {
    let mut page = Page { spelling, families: BTreeMap::new() };
    for gauge in gauges {
        if let Some(named) = names.of_gauge(gauge.name) {
            page.add(&named, "gauge", gauge.help, &[("", "", gauge.value.unwrap_or(f64::NAN))]);
        }
    }
    crate::telemetry::all::each(server, |series| {
        let Some(named) = names.of_series(&series) else { return };
        match series.number {
            Number::Count(counter) => page.add(&named, "counter", series.help, &[("", "", counter.total() as f64)]),
            Number::Time(timing) => {
                let total = timing.total();
                let recent = before.get(&series.id).map_or_else(|| total.clone(), |before| total.since(before));
                let [half, most, all] = QUANTILES.map(|part| recent.quantile(part).unwrap_or(f64::NAN));
                let (sum, count) = (total.sum(), total.count() as f64);
                let lines =
                    [("", "0.5", half), ("", "0.9", most), ("", "0.99", all), ("_sum", "", sum), ("_count", "", count)];
                page.add(&named, "summary", series.help, &lines);
            }
        }
    });
    for (name, kind, help, value) in gauges::process() {
        page.families.insert(name.to_owned(), format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n"));
    }
    page.families.into_values().collect()
}

/// Metrics by name, so that each name has its header only once.
struct Page {
    spelling: Spelling,
    families: BTreeMap<String, String>,
}

impl Page {
    /// Adds a metric. Each line has an ending of the name, a quantile and a value.
    fn add(&mut self, named: &Named, kind: &str, help: &str, lines: &[(&str, &str, f64)]) {
        let name = valid(&named.name);
        match self.spelling {
            Spelling::Strict if kind == "counter" => {
                self.add_as(without_humps(&name).to_ascii_lowercase() + "_total", named, kind, help, lines);
            }
            Spelling::Strict => self.add_as(without_humps(&name).to_ascii_lowercase(), named, kind, help, lines),
            Spelling::All if RENAMED.iter().any(|renamed| name.ends_with(renamed)) => {
                self.add_as(without_humps(&name), named, kind, help, lines);
                self.add_as(name, named, kind, help, lines);
            }
            Spelling::All | Spelling::Consul => self.add_as(name, named, kind, help, lines),
        }
    }

    /// Adds a metric under this name.
    fn add_as(&mut self, name: String, named: &Named, kind: &str, help: &str, lines: &[(&str, &str, f64)]) {
        let family = self.families.entry(name.clone()).or_insert_with(|| {
            let help = help.replace('\\', "\\\\").replace('\n', "\\n");
            format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
        });
        for (ending, quantile, value) in lines {
            let own = named.labels.iter().map(|(label, text)| format!("{label}=\"{}\"", escaped(text)));
            let quantile = (!quantile.is_empty()).then(|| format!("quantile=\"{quantile}\""));
            let labels: Vec<String> = own.chain(quantile).collect();
            let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
            // Writing to a `String` cannot fail.
            let _ = writeln!(family, "{name}{ending}{labels} {value}");
        }
    }
}

/// A name that Prometheus accepts: letters, digits and `_`, not beginning with a digit.
fn valid(name: &str) -> String {
    let mut valid: String = name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    if valid.starts_with(|first: char| first.is_ascii_digit()) {
        valid.insert(0, '_');
    }
    valid
}

/// Replaces camel case: `raft_commitTime` becomes `raft_commit_time`. Other capital letters stay.
fn without_humps(name: &str) -> String {
    let mut out = String::with_capacity(name.len() + 8);
    let mut before = '_';
    for c in name.chars() {
        if c.is_ascii_uppercase() && before.is_ascii_lowercase() {
            out.extend(['_', c.to_ascii_lowercase()]);
        } else {
            out.push(c);
        }
        before = c;
    }
    out
}

#[cfg(test)]
mod tests {
    use agent_config::telemetry::Settings;

    use super::*;

    fn page(settings: &Settings, node: &str, spelling: Spelling) -> String {
        let gauges = [Gauge { name: "autopilot.healthy", help: "1 or 0.", value: None }];
        render(&gauges, &Names::new(settings, node), true, &HashMap::new(), spelling)
    }

    #[test]
    fn every_series_is_there_from_the_start() {
        let page = page(&Settings::default(), "n1", Spelling::Consul);
        for line in [
            "# HELP consul_raft_apply Commands that this server proposed as the leader.\n# TYPE consul_raft_apply counter\nconsul_raft_apply ",
            "# TYPE consul_raft_commitTime summary\nconsul_raft_commitTime{quantile=\"0.5\"} ",
            "\nconsul_raft_leader_lastContact_count ",
            "\nconsul_http_PUT_v1_kv___sum ",
            "\nconsul_autopilot_healthy NaN\n",
            "\nconsul_dns_domain_query_sum{node=\"n1\"} ",
            "\nprocess_cpu_seconds_total ",
        ] {
            assert!(page.contains(line), "{line}\n{page}");
        }
        let mut heads: Vec<&str> = page.lines().filter(|line| line.starts_with("# TYPE")).collect();
        let count = heads.len();
        heads.dedup();
        assert_eq!((heads.len(), page.matches("# HELP").count()), (count, count));
    }

    #[test]
    fn special_characters_are_escaped() {
        let settings = Settings { prefix: "9 my-app.ä".into(), ..Settings::default() };
        let page = page(&settings, "a\"b\\c\nd", Spelling::Consul);
        assert!(page.contains("\n_9_my_app___dns_ptr_query_count{node=\"a\\\"b\\\\c\\nd\"} "), "{page}");
    }

    #[test]
    fn names_are_consuls_and_earlier_ones_stay() {
        let page = page(&Settings::default(), "n1", Spelling::All);
        for line in [
            "# TYPE consul_raft_apply counter\nconsul_raft_apply ",
            "# TYPE consul_raft_commitTime summary\nconsul_raft_commitTime{quantile=\"0.5\"} ",
            "\nconsul_raft_commitTime_count ",
            "\nconsul_raft_commit_time_count ",
            "\nconsul_raft_leader_dispatch_log_count ",
            "\nconsul_raft_leader_last_contact_count ",
            "\nconsul_rpc_consistent_read_count ",
            "\nconsul_http_PUT_v1_kv___sum ",
        ] {
            assert!(page.contains(line), "{line}\n{page}");
        }
        assert!(!page.contains("Resolve_token"), "new metrics only have Consul's names");
    }

    #[test]
    fn names_can_be_prometheus_own() {
        let page = page(&Settings::default(), "n1", Spelling::Strict);
        for line in
            ["\nconsul_raft_commit_time_count ", "\nconsul_raft_apply_total ", "\nconsul_http_get_v1_kv___count "]
        {
            assert!(page.contains(line), "{line}\n{page}");
        }
    }
}
