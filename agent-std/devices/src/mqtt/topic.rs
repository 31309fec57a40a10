//! Topic filters of MQTT, in which `+` stands for one level, and `#` for all that follow.

use std::collections::BTreeMap;

/// The longest topic that is used, in bytes.
pub(super) const MAX_TOPIC: usize = 1024;

/// Checks a topic filter. A broker ends the connection of a client that subscribes to an invalid one.
///
/// # Errors
/// What is wrong with it.
pub(super) fn check(filter: &str) -> Result<(), &'static str> {
    let is_noncharacter = |c: char| matches!(c, '\u{fdd0}'..='\u{fdef}') || u32::from(c) & 0xfffe == 0xfffe;
    let is_misplaced = |level: &str| level.len() > 1 && has_wildcard(level);
    match filter.len() {
        0 => Err("is empty"),
        length if length > MAX_TOPIC => Err("is too long"),
        _ if filter.chars().any(|c| c.is_control() || is_noncharacter(c)) => Err("has a control character"),
        _ if filter.split('/').any(is_misplaced) || filter.contains("#/") => Err("has a misplaced wildcard"),
        // mosquitto's limit.
        _ if filter.matches('/').count() >= 200 => Err("has too many levels"),
        _ => Ok(()),
    }
}

pub(super) fn has_wildcard(filter: &str) -> bool {
    filter.contains(['+', '#'])
}

/// Where filters have their wildcards, and how many do so. Many sensors have filters of the same shape, so the filters that may match a
/// topic are found without trying each.
#[derive(Default)]
pub(super) struct Shapes(BTreeMap<Vec<Level>, usize>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Word,
    Any,
    Rest,
}

impl Shapes {
    pub fn add(&mut self, filter: &str) {
        if has_wildcard(filter) {
            *self.0.entry(shape(filter)).or_default() += 1;
        }
    }

    pub fn remove(&mut self, filter: &str) {
        let shape = shape(filter);
        match self.0.get_mut(&shape) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(self.0.remove(&shape)),
        }
    }

    /// Returns the topic itself, and for each shape the filter that would match it.
    pub fn filters(&self, topic: &str) -> Vec<String> {
        let of_shape = |shape: &Vec<Level>| {
            let mut words = topic.split('/');
            let mut filter = Vec::new();
            for level in shape {
                filter.push(match level {
                    Level::Word => words.next()?,
                    Level::Any => words.next().map(|_| "+")?,
                    Level::Rest => {
                        words.by_ref().for_each(drop);
                        "#"
                    }
                });
            }
            words.next().is_none().then(|| filter.join("/"))
        };
        std::iter::once(topic.to_owned()).chain(self.0.keys().filter_map(of_shape)).collect()
    }
}

fn shape(filter: &str) -> Vec<Level> {
    let level = |level| match level {
        "+" => Level::Any,
        "#" => Level::Rest,
        _ => Level::Word,
    };
    filter.split('/').map(level).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn filters_match_as_in_the_library(filter in "([ab+]/){0,3}[ab+#]", topic in "([ab]?/){0,3}[ab]") {
            let mut shapes = Shapes::default();
            shapes.add(&filter);
            prop_assert_eq!(shapes.filters(&topic).contains(&filter), rumqttc::matches(&topic, &filter));
            shapes.remove(&filter);
            prop_assert_eq!(shapes.filters(&topic), [topic]);
        }

        #[test]
        fn filters_are_valid_as_in_the_library(filter in "[a/+#]{0,5}") {
            prop_assert_eq!(check(&filter).is_ok(), rumqttc::valid_filter(&filter));
        }
    }
}
