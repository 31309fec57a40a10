//! Links from alerts to the pages of the web UI.

use agent_base::url::escape_query;

use super::{
    alert::{Alert, Message, Topic},
    format::Style,
};

/// Maximum length of a link in bytes. A longer one is replaced by that of the overview.
pub const MAX_LINK: usize = 250;
/// How the IDs of the checks begin that the web UI's form for watched addresses registers.
const WATCH_PREFIX: &str = "watch:";

impl Style {
    /// Returns the page that shows all alerts of a message. `None` without `lictor.ui_url`.
    pub fn link(&self, message: &Message) -> Option<String> {
        if message.topic == Topic::Test { self.page("alerts") } else { self.link_to(&message.alerts) }
    }

    /// Returns the page of their node if they have the same one, or else that of their service, or else the overview, where an
    /// offline site can be silenced. The node of a watched address only runs its check, so its service comes first.
    pub fn link_to(&self, alerts: &[Alert]) -> Option<String> {
        let shared = |prefix: &str, name: fn(&Alert) -> &str| {
            let first = name(alerts.first()?);
            // A name that was cut has no page, and browsers resolve dots.
            let has_page = !["", ".", ".."].contains(&first) && !first.ends_with('…');
            let is_shared = alerts.iter().all(|alert| name(alert) == first);
            (has_page && is_shared).then(|| format!("{prefix}{}", escape_query(first).replace('+', "%20")))
        };
        let page = shared("services/", |alert| if alert.check.starts_with(WATCH_PREFIX) { &alert.service } else { "" })
            .or_else(|| shared("nodes/", |alert| &alert.node))
            .or_else(|| shared("services/", |alert| &alert.service));
        page.and_then(|page| self.page(&page)).or_else(|| self.page("overview"))
    }

    fn page(&self, page: &str) -> Option<String> {
        Some(format!("{}{}/{page}", self.ui.as_ref()?, self.datacenter)).filter(|link| link.len() <= MAX_LINK)
    }
}

#[cfg(test)]
mod tests {
    use agent_base::clock::UnixTime;
    use agent_config::AlertFormat;
    use serde_json::Value;

    use super::{super::alertmanager::Clocks, *};

    const PAGES: &str = "https://lictor.example/ui/dc1/";

    fn style(format: AlertFormat) -> Style {
        Style { format, datacenter: "dc1".into(), ui: Some("https://lictor.example/ui/".into()) }
    }

    fn message(alerts: &[(&str, &str)]) -> Message {
        let alert = |(node, service): &(&str, &str)| Alert {
            node: (*node).into(),
            service: (*service).into(),
            ..<_>::default()
        };
        Message::new(Topic::Firing, alerts.iter().map(alert).collect(), 0)
    }

    #[test]
    fn a_message_links_to_the_page_that_has_all_its_alerts() {
        let long = "n".repeat(MAX_LINK);
        for (alerts, page) in [
            (&[("oven", "thermo"), ("oven", "")][..], "nodes/oven"),
            (&[("a", "web"), ("b", "web")], "services/web"),
            (&[("a", "web"), ("b", "")], "overview"),
            (&[("", "")], "overview"),
            (&[(&long, "")], "overview"),
            (&[("a/b c?\r\n<", "")], "nodes/a%2Fb%20c%3F%0D%0A%3C"),
        ] {
            assert_eq!(style(AlertFormat::Text).link(&message(alerts)), Some(format!("{PAGES}{page}")));
        }
    }

    #[test]
    fn a_watched_address_and_an_offline_site_open_the_page_that_silences_them() {
        let link = |alert| style(AlertFormat::Text).link_to(&[alert]);
        let watch = Alert { node: "s1".into(), service: "nas".into(), check: "watch:nas:1".into(), ..<_>::default() };
        assert_eq!(link(watch), Some(format!("{PAGES}services/nas")));
        let site = Alert { site: "north".into(), check: "site:north".into(), ..<_>::default() };
        assert_eq!(link(site), Some(format!("{PAGES}overview")));
    }

    #[test]
    fn each_format_has_the_link() {
        let link = format!("{PAGES}nodes/oven");
        let body = |format| style(format).body(&message(&[("oven", "")]), Clocks::same(UnixTime(0)));
        let json = |format| serde_json::from_str::<Value>(&body(format).text).unwrap();
        assert!(body(AlertFormat::Text).headers.contains(&("Click", link.clone())));
        assert_eq!(body(AlertFormat::Text).text.lines().nth(1), Some(&*link));
        assert_eq!(json(AlertFormat::Slack)["text"].as_str().unwrap().lines().nth(2), Some(&*link));
        assert_eq!(json(AlertFormat::Json)["url"], link);
        assert_eq!(json(AlertFormat::Json)["alerts"][0]["url"], link);
        assert_eq!(json(AlertFormat::Alertmanager)[0]["generatorURL"], link);
    }

    #[test]
    fn a_long_text_leaves_room_for_its_link() {
        let one = |number| Alert { node: "n".repeat(200), name: format!("check {number}"), ..Alert::default() };
        let message = Message::new(Topic::Missed, (0..500).map(one).collect(), 4);
        let text = style(AlertFormat::Text).body(&message, Clocks::same(UnixTime(0))).text;
        assert!(text.contains("/nodes/nnn"), "{text}");
        assert!(text.len() < 1950, "{text}");
    }
}
