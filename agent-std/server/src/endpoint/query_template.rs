//! Templates of prepared queries. A template is one query that answers all names with the same prefix (http.md §9).
//!
//! Each text of the query's service may contain `${name.full}`, `${name.prefix}`, `${name.suffix}`, `${match(N)}` (a
//! group of the regular expression) and `${agent.segment}`. `$${` stands for `${`. Consul's language also has
//! functions. A query with anything that is not in this list is refused when it is stored, not when it is executed.

use agent_base::{
    effort,
    model::{PreparedQuery, ServiceQuery},
    pattern::Pattern,
};

/// The only kind of template.
const PREFIX_MATCH: &str = "name_prefix_match";
/// Maximum number of bytes that a name may put into a template, which may repeat it thousands of times.
const MAX_FILLED: usize = 64 << 10;

/// The values that a template can use for a name.
struct Named<'a> {
    full: &'a str,
    prefix: &'a str,
    segment: &'a str,
    groups: Vec<&'a str>,
    /// Bytes that have been filled in.
    filled: usize,
}

/// Checks the template of a query.
pub(super) async fn check(query: &PreparedQuery) -> Result<(), String> {
    if query.template.kind.is_empty() {
        return Ok(());
    }
    filled(query, &query.name, "").await.map(drop).map_err(|why| format!("failed compiling template: {why}"))
}

/// Returns the query with its template filled in for `name`. A query without a template stays as it is.
pub(super) async fn filled(query: &PreparedQuery, name: &str, segment: &str) -> Result<PreparedQuery, String> {
    let template = &query.template;
    if template.kind.is_empty() {
        return Ok(query.clone());
    }
    if template.kind != PREFIX_MATCH {
        return Err(format!("Bad Template.Type '{}'", template.kind));
    }
    let groups = if template.regexp.is_empty() { Vec::new() } else { Box::pin(groups(&template.regexp, name)).await? };
    let mut named = Named { full: name, prefix: &query.name, segment, groups, filled: 0 };
    let mut query = query.clone();
    texts(&mut query.service).try_for_each(|text| {
        *text = named.fill(text)?;
        Ok::<(), String>(())
    })?;
    if template.remove_empty_tags {
        query.service.tags.iter_mut().for_each(|tags| tags.retain(|tag| !tag.is_empty()));
    }
    Ok(query)
}

/// Returns the groups of `regexp` in `name`.
async fn groups<'a>(regexp: &str, name: &'a str) -> Result<Vec<&'a str>, String> {
    let found = effort::run(|mut effort| async move {
        let pattern = Pattern::with_groups(regexp, &mut effort).await.map_err(|why| format!("Bad Regexp: {why}"))?;
        Ok(pattern.groups(name, &mut effort).await)
    });
    found.await.map_err(|error| error.to_string())?
}

/// Returns all texts in which a template can be filled in.
fn texts(service: &mut ServiceQuery) -> impl Iterator<Item = &mut String> {
    let ServiceQuery { service, failover, ignore_check_ids, near, tags, node_meta, service_meta, .. } = service;
    let lists = [&mut failover.datacenters, ignore_check_ids, tags];
    let maps = [node_meta, service_meta];
    [service, near]
        .into_iter()
        .chain(failover.targets.iter_mut().flatten().map(|target| &mut target.datacenter))
        .chain(lists.into_iter().flatten().flatten())
        .chain(maps.into_iter().flatten().flat_map(|map| map.values_mut()))
}

impl<'a> Named<'a> {
    fn fill(&mut self, text: &str) -> Result<String, String> {
        let (mut out, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once("${") {
            if let Some(escaped) = before.strip_suffix('$') {
                out.push_str(escaped);
                out.push_str("${");
                rest = after;
                continue;
            }
            let (expression, after) = after.split_once('}').ok_or_else(|| format!("{text:?}: missing }}"))?;
            out.push_str(before);
            let value = self.value(expression.trim())?;
            self.filled += value.len();
            if self.filled > MAX_FILLED {
                return Err(format!("the name adds more than {} KiB to the template", MAX_FILLED >> 10));
            }
            out.push_str(value);
            rest = after;
        }
        out.push_str(rest);
        Ok(out)
    }

    fn value(&self, expression: &str) -> Result<&'a str, String> {
        let group = expression.strip_prefix("match(").and_then(|rest| rest.strip_suffix(')'));
        match (expression, group.map(str::trim).map(str::parse::<usize>)) {
            ("name.full", _) => Ok(self.full),
            ("name.prefix", _) => Ok(self.prefix),
            ("name.suffix", _) => Ok(self.full.get(self.prefix.len()..).unwrap_or_default()),
            ("agent.segment", _) => Ok(self.segment),
            // As in Consul, a group that does not exist is empty.
            (_, Some(Ok(number))) => Ok(self.groups.get(number).copied().unwrap_or_default()),
            _ => Err(format!(
                "${{{expression}}} is unknown; known are name.full, name.prefix, name.suffix, match(N) and \
                              agent.segment"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use agent_base::model::QueryTemplate;
    use proptest::prelude::*;

    use super::*;

    fn template(name: &str, regexp: &str, service: &str) -> PreparedQuery {
        let tags = Some(vec!["${match(1)}".to_owned(), "${match(9)}".to_owned()]);
        let template = QueryTemplate { kind: PREFIX_MATCH.into(), regexp: regexp.into(), remove_empty_tags: true };
        let service = ServiceQuery { service: service.into(), tags, ..ServiceQuery::default() };
        PreparedQuery { name: name.into(), template, service, ..PreparedQuery::default() }
    }

    #[tokio::test]
    async fn templates_use_the_parts_of_a_name() {
        let query = template("geo-", "^geo-(.*?)-([^-]+)$", "${match(2)}.${name.suffix}.${ name.prefix }$${x}");
        let filled = filled(&query, "geo-db-customer", "").await.unwrap();
        assert_eq!(filled.service.service, "customer.db-customer.geo-${x}");
        assert_eq!(filled.service.tags, Some(vec!["db".to_owned()]));
    }

    #[tokio::test]
    async fn a_template_cannot_multiply_a_name() {
        let query = template("", "", &"${name.full}".repeat(1000));
        assert!(filled(&query, "web", "").await.is_ok());
        let error = filled(&query, &"x".repeat(1000), "").await.unwrap_err();
        assert_eq!(error, "the name adds more than 64 KiB to the template");
    }

    #[tokio::test]
    async fn invalid_templates_are_refused_when_stored() {
        assert_eq!(check(&template("", "^(.*)$", "${name.full}")).await, Ok(()));
        for (query, why) in [
            (template("", "(", "x"), "failed compiling template: Bad Regexp"),
            (template("", "", "${name.full"), "missing }"),
            (template("", "", "${upper(name.full)}"), "is unknown"),
        ] {
            let error = check(&query).await.unwrap_err();
            assert!(error.contains(why), "{error}");
        }
        let mut other = template("", "", "x");
        other.template.kind = "x".into();
        assert_eq!(check(&other).await, Err("failed compiling template: Bad Template.Type 'x'".into()));
    }

    proptest! {
        #[test]
        fn no_text_causes_a_panic(text in "[$a-z{}().0-9 ]{0,30}", name in ".{0,10}") {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
            let _ = runtime.block_on(filled(&template("", "(a)(b)?", &text), &name, "s"));
        }
    }
}
