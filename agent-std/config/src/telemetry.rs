//! The block `telemetry` of a configuration.

use agent_base::text::several;
use serde_json::{Map, Value};

use crate::{
    duration,
    schema::{
        Shape::{self, Block, Bool, Int, Text},
        ignored, key, settings,
    },
};

settings! {
    /// `telemetry`
    pub struct Telemetry {
        /// `host:port` of a statsd server.
        statsd_address: String;
        /// `host:port` of a statsite server.
        statsite_address: String;
        /// `host:port` or `unix:///path` of a Datadog agent.
        dogstatsd_addr: String;
        /// Tags of every line to the Datadog agent, as `key:value`.
        dogstatsd_tags: Vec<String>;
        /// A value above 0 enables `/v1/agent/metrics?format=prometheus`.
        prometheus_retention_time: String;
        /// The first part of all names.
        metrics_prefix: String = "consul".to_owned();
        /// Leave the host's name out of gauges.
        disable_hostname: bool;
        /// Whether metrics without a rule in `prefix_filter` are kept.
        filter_default: bool = true;
        /// Rules: `+prefix` keeps, `-prefix` drops.
        prefix_filter: Vec<String>;
    }
    // See `without_effect`.
    unused {
        ignored("circonus_api_app", Text),
        ignored("circonus_api_token", Text),
        ignored("circonus_api_url", Text),
        ignored("circonus_broker_id", Text),
        ignored("circonus_broker_select_tag", Text),
        ignored("circonus_check_display_name", Text),
        ignored("circonus_check_force_metric_activation", Text),
        ignored("circonus_check_id", Text),
        ignored("circonus_check_instance_id", Text),
        ignored("circonus_check_search_tag", Text),
        ignored("circonus_check_tags", Text),
        ignored("circonus_submission_interval", Text),
        ignored("circonus_submission_url", Text),
        // These are from later versions of Consul.
        ignored("disable_compat_1.9", Bool),
        ignored("disable_per_tenancy_usage_metrics", Bool),
        ignored("enable_host_metrics", Bool),
        ignored("retry_failed_connection", Bool),
        ignored("certificate", Block(&[
            key("enabled", Bool),
            key("cache_duration", Text),
            key("critical_threshold_days", Int),
            key("warning_threshold_days", Int),
            key("info_threshold_days", Int),
            key("exclude_auto_renewable", Shape::Value),
        ])),
    }
}

impl Telemetry {
    /// Checks the settings. `written` is the whole block.
    ///
    /// # Errors
    /// Consul's message about the first problem.
    pub fn resolve(&self, written: Option<&Value>) -> Result<Settings, String> {
        let given = |text: &String| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
        let retention = given(&self.prometheus_retention_time).map_or(Ok(std::time::Duration::ZERO), |text| {
            duration::parse(&text).map_err(|why| {
                several(&[format!("telemetry.prometheus_retention_time: invalid duration: {text:?}: {why}")])
            })
        })?;
        let mut warnings = Vec::new();
        let filter = Filter::new(self.filter_default, &self.prefix_filter, &mut warnings);
        warnings.extend(written.and_then(Value::as_object).map(without_effect).unwrap_or_default());
        Ok(Settings {
            statsd: given(&self.statsd_address),
            statsite: given(&self.statsite_address),
            dogstatsd: given(&self.dogstatsd_addr),
            dogstatsd_tags: self.dogstatsd_tags.clone(),
            prometheus: !retention.is_zero(),
            retention,
            prefix: self.metrics_prefix.clone(),
            hostname: !self.disable_hostname,
            filter,
            warnings,
        })
    }
}

/// Returns a warning for each setting that asks for something which this agent does not do.
fn without_effect(written: &Map<String, Value>) -> Vec<String> {
    let mut warnings = Vec::new();
    let is_on = |name: &str| written.get(name).and_then(Value::as_bool).unwrap_or(false);
    let circonus = written.iter().filter(|(name, _)| name.starts_with("circonus_"));
    let circonus: Vec<&str> = circonus
        .filter(|(_, value)| value.as_str().is_some_and(|text| !text.is_empty()))
        .map(|(name, _)| &**name)
        .collect();
    if let Some(first) = circonus.first() {
        warnings.push(format!(
            "telemetry.{first} has no effect: metrics are not sent to Circonus; use statsd_address, dogstatsd_addr or prometheus_retention_time"
        ));
    }
    if is_on("enable_host_metrics") {
        let text =
            "telemetry.enable_host_metrics has no effect: there are no metrics of the host, only of this process";
        warnings.push(text.to_owned());
    }
    if is_on("disable_compat_1.9") {
        let text = "telemetry.disable_compat_1.9 has no effect: metrics keep the names that they have in Consul 1.8";
        warnings.push(text.to_owned());
    }
    let certificate = written.get("certificate").and_then(Value::as_object);
    if certificate.is_some_and(|block| block.get("enabled") != Some(&Value::Bool(false)) && !block.is_empty()) {
        let text = "telemetry.certificate has no effect: `lictor status` reports certificates that expire soon";
        warnings.push(text.to_owned());
    }
    warnings
}

/// Where metrics go, and under which names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Address of a statsd server.
    pub statsd: Option<String>,
    /// Address of a statsite server.
    pub statsite: Option<String>,
    /// Address of a Datadog agent.
    pub dogstatsd: Option<String>,
    /// Tags of every line to the Datadog agent.
    pub dogstatsd_tags: Vec<String>,
    /// Whether `/v1/agent/metrics?format=prometheus` answers.
    pub prometheus: bool,
    /// `prometheus_retention_time`, which is only shown. All metrics stay until the agent stops.
    pub retention: std::time::Duration,
    /// The first part of all names. It may be empty.
    pub prefix: String,
    /// Whether names of gauges have the host's name after the prefix. This only applies where metrics leave the
    /// agent.
    pub hostname: bool,
    /// Which metrics are kept.
    pub filter: Filter,
    /// Warnings to log at the start.
    pub warnings: Vec<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Telemetry::default().resolve(None).expect("the defaults are valid")
    }
}

impl Settings {
    /// Whether the agent also provides metrics in another form than JSON.
    pub fn has_receiver(&self) -> bool {
        self.prometheus || self.statsd.is_some() || self.statsite.is_some() || self.dogstatsd.is_some()
    }
}

/// Which metrics are kept, by the beginnings of their names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    /// Whether metrics without a rule are kept.
    default: bool,
    rules: Vec<(String, bool)>,
}

impl Default for Filter {
    fn default() -> Self {
        Filter { default: true, rules: Vec::new() }
    }
}

impl Filter {
    fn new(default: bool, rules: &[String], warnings: &mut Vec<String>) -> Self {
        let mut kept = Vec::new();
        for rule in rules {
            match rule.split_at_checked(1) {
                Some(("+", prefix)) => kept.push((prefix.to_owned(), true)),
                Some(("-", prefix)) => kept.push((prefix.to_owned(), false)),
                _ if rule.is_empty() => warnings.push("Cannot have empty filter rule in prefix_filter".to_owned()),
                _ => warnings.push(format!("Filter rule must begin with either '+' or '-': {rule:?}")),
            }
        }
        Filter { default, rules: kept }
    }

    /// The beginnings of names for which there are rules that keep or drop the metric.
    pub fn prefixes(&self, is_kept: bool) -> impl Iterator<Item = &str> {
        self.rules.iter().filter(move |(_, keeps)| *keeps == is_kept).map(|(prefix, _)| prefix.as_str())
    }

    /// Whether the metric with this full name is kept. The longest matching rule decides. If two rules are the same
    /// except for the sign, the metric is dropped.
    pub fn keeps(&self, name: &str) -> bool {
        let rules = self.rules.iter().filter(|(prefix, _)| name.starts_with(prefix.as_str()));
        rules.max_by_key(|(prefix, keeps)| (prefix.len(), !keeps)).map_or(self.default, |(_, keeps)| *keeps)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        load::Loaded,
        schema::{Block as _, Spelling, check},
    };

    fn resolve(mut written: Value) -> Result<Settings, String> {
        let problems = check(Telemetry::KEYS, Spelling::File, &mut written);
        assert_eq!(problems, crate::schema::Problems::default());
        let keys = Loaded::from_json(json!({ "telemetry": written })).unwrap().keys;
        keys.telemetry.resolve(Some(&written))
    }

    #[test]
    fn nothing_written_is_the_default() {
        assert_eq!(resolve(json!({})), Ok(Settings::default()));
    }

    #[test]
    fn every_key_is_taken() {
        let settings = resolve(json!({
            "statsd_address": "127.0.0.1:8125", "statsite_address": "", "dogstatsd_addr": "dd:8125",
            "dogstatsd_tags": ["a:b"], "prometheus_retention_time": "24h", "metrics_prefix": "mine",
            "disable_hostname": true, "filter_default": false, "prefix_filter": ["+mine.raft", "", "x"],
            "retry_failed_connection": true, "disable_per_tenancy_usage_metrics": true,
        }));
        let settings = settings.unwrap();
        assert_eq!((settings.statsd.as_deref(), settings.statsite), (Some("127.0.0.1:8125"), None));
        assert!(settings.prometheus && !settings.hostname && settings.prefix == "mine");
        assert!(settings.filter.keeps("mine.raft.apply") && !settings.filter.keeps("mine.http"));
        // These are the messages of Consul 1.8.7.
        assert_eq!(
            settings.warnings,
            ["Cannot have empty filter rule in prefix_filter", "Filter rule must begin with either '+' or '-': \"x\"",]
        );
    }

    #[test]
    fn settings_without_effect_cause_one_warning() {
        let settings = resolve(json!({
            "circonus_api_token": "secret", "circonus_check_id": "1", "circonus_api_app": "",
            "enable_host_metrics": true, "disable_compat_1.9": true, "certificate": {"enabled": true},
        }));
        let warnings = settings.unwrap().warnings;
        let named: Vec<&str> = warnings.iter().map(|text| text.split(' ').next().unwrap()).collect();
        assert_eq!(
            named,
            [
                "telemetry.circonus_api_token",
                "telemetry.enable_host_metrics",
                "telemetry.disable_compat_1.9",
                "telemetry.certificate"
            ]
        );
        assert!(!warnings.concat().contains("secret"));
        let off = json!({"circonus_api_token": "", "enable_host_metrics": false, "certificate": {"enabled": false}});
        assert_eq!(resolve(off).unwrap().warnings, [""; 0]);
    }

    #[test]
    fn a_bad_duration_reads_as_in_consul() {
        let why = resolve(json!({"prometheus_retention_time": "soon"})).unwrap_err();
        assert!(why.contains("* telemetry.prometheus_retention_time: invalid duration: \"soon\": "), "{why}");
    }

    #[test]
    fn the_longest_rule_decides() {
        let rules = ["-consul", "+consul.raft", "-consul.raft.apply", "+consul.raft.apply"].map(str::to_owned);
        let filter = Filter::new(true, &rules, &mut Vec::new());
        let kept =
            ["consul.http", "consul.raft.last_index", "consul.raft.apply", "other"].map(|name| filter.keeps(name));
        assert_eq!(kept, [false, true, false, true]);
    }
}
