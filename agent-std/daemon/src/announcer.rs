//! Publishes the problems of this agent in its gossip tags.
//!
//! All tags of a member share 512 bytes, so one [`Publisher`] writes them. Each task that detects problems has an
//! [`Announcer`]. If the tags do not fit, the least important announcements lose their details, such as the names of refused
//! services. Only if that is not enough are whole ones left out, and never before a less important one.

use agent_base::{log_seldom, member::MemberInfo, sync::lock};
use agent_core::{
    agent::{Command, CommandError},
    pool::MemberChange,
};
use agent_health::Announced;

use crate::driver::{AgentKind, Handle, Notice};

/// What the tasks of this agent announce. All handles of a pool share one.
pub(crate) struct Publisher {
    /// By the number of the [`Announcer`].
    wanted: Vec<Vec<Announced>>,
    /// The names of the tags that were written last.
    written: Vec<&'static str>,
    /// Whether `wanted` has changed since then.
    is_changed: bool,
}

/// The announcements of one task. They stay when it is dropped.
pub(crate) struct Announcer {
    handle: Handle<AgentKind>,
    number: usize,
}

impl Announcer {
    /// Creates one that announces nothing yet.
    pub fn new(handle: &Handle<AgentKind>) -> Self {
        let mut publisher = lock(&handle.publisher);
        publisher.wanted.push(Vec::new());
        Announcer { handle: handle.clone(), number: publisher.wanted.len() - 1 }
    }

    /// Returns the announcer that continues what [`Publisher::new`] got. Only the notifier uses it.
    pub fn of_delivery(handle: &Handle<AgentKind>) -> Self {
        Announcer { handle: handle.clone(), number: 0 }
    }

    /// Replaces what this task announces: an `Option`, or any list. It is cheap if nothing has changed. Returns false after
    /// an error, and the next call of any announcer tries again.
    pub async fn set(&self, announced: impl IntoIterator<Item = Announced>) -> bool {
        {
            let announced = Vec::from_iter(announced);
            let publisher = &mut *lock(&self.handle.publisher);
            publisher.is_changed |= publisher.wanted[self.number] != announced;
            publisher.wanted[self.number] = announced;
            if !publisher.is_changed {
                return true;
            }
        }
        let handle = self.handle.clone();
        let written = self.handle.with(move |agent, now| {
            let tags = MemberInfo::from(&agent.pool().local()).tags;
            lock(&handle.publisher).write(&tags, |tags| agent.command(now, Command::SetTags(tags)).map(drop))?;
            // The core only has events for other members, but a server reports its own problems, too.
            handle.publish(Notice::Member(MemberChange::Updated, MemberInfo::from(&agent.pool().local())));
            Ok::<_, CommandError>(())
        });
        let written = written.await;
        if let Ok(Err(error)) = written {
            log_seldom!(warn, "other members cannot be notified of this agent's problems: {error}");
        }
        written == Ok(Ok(()))
    }
}

impl Default for Publisher {
    fn default() -> Self {
        Publisher::new(None)
    }
}

impl Publisher {
    /// Creates one for a member that starts with the tags of `delivery`, see [`crate::tags::delivery`].
    pub fn new(delivery: Option<Announced>) -> Self {
        let written = delivery.iter().flat_map(Announced::tags).map(|(tag, _)| tag).collect();
        Publisher { wanted: vec![Vec::from_iter(delivery)], written, is_changed: false }
    }

    /// Replaces the announcements among the member's `current` tags. `set_tags` refuses tags that are too long as invalid.
    fn write(
        &mut self,
        current: &[(String, String)],
        mut set_tags: impl FnMut(&[(&str, &str)]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let others = current.iter().filter(|(tag, _)| !self.written.contains(&tag.as_str()));
        let others: Vec<_> = others.map(|(tag, value)| (tag.as_str(), value.as_str())).collect();
        let mut all = self.wanted.concat();
        all.sort();
        let (mut is_shortened, mut left_out) = (false, Vec::new());
        loop {
            let own: Vec<_> = all.iter().flat_map(Announced::tags).collect();
            let tags = others.iter().copied().chain(own.iter().map(|(tag, value)| (*tag, value.as_str())));
            match set_tags(&Vec::from_iter(tags)) {
                Ok(()) => {
                    self.written = own.iter().map(|(tag, _)| *tag).collect();
                    break;
                }
                Err(CommandError::Invalid(_)) if all.iter_mut().rev().any(Announced::shorten) => is_shortened = true,
                Err(CommandError::Invalid(_)) if !all.is_empty() => left_out.extend(all.pop()),
                Err(error) => return Err(error),
            }
        }
        self.is_changed = false;
        if !left_out.is_empty() {
            log::error!("the gossip tags are limited to 512 bytes, so other members do not learn of {left_out:?}");
        } else if is_shortened {
            log_seldom!(warn, "the gossip tags are limited to 512 bytes, so problems are announced with fewer details");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use agent_health::Denied;

    use super::*;

    /// Returns the tags after a write that has `room` bytes for names and values.
    fn write(publisher: &mut Publisher, current: &[(String, String)], room: usize) -> Vec<(String, String)> {
        let mut written = Vec::new();
        let set_tags = |tags: &[(&str, &str)]| {
            written = tags.iter().map(|(tag, value)| ((*tag).to_owned(), (*value).to_owned())).collect();
            let length: usize = tags.iter().map(|(tag, value)| tag.len() + value.len()).sum();
            if length <= room { Ok(()) } else { Err(CommandError::Invalid("too long")) }
        };
        publisher.write(current, set_tags).unwrap();
        written
    }

    #[test]
    fn details_give_way_to_critical_problems_and_return_when_there_is_room() {
        let denied = Denied::new(false, vec!["web".into(), "x".repeat(60)], Vec::new()).unwrap();
        let warnings = vec![Announced::BadConfig(Some("web.hcl".into())), Announced::Denied(denied)];
        let mut publisher = Publisher { wanted: vec![warnings, Vec::new()], ..Publisher::default() };
        let shown =
            |tags: &[(String, String)]| Vec::from_iter(tags.iter().map(|(tag, value)| format!("{tag}={value}")));
        let whole = write(&mut publisher, &[("dc".into(), "a".into())], 110);
        assert_eq!(shown(&whole)[2], "bad_config=web.hcl");

        publisher.wanted[1] = vec![Announced::DiskFull];
        let tags = write(&mut publisher, &whole, 110);
        assert_eq!(shown(&tags), ["dc=a", "disk_full=1", "acl_denied=service:web and 1 more", "bad_config=1"]);
        let tags = write(&mut publisher, &tags, 20);
        assert_eq!(shown(&tags), ["dc=a", "disk_full=1"]);

        publisher.wanted[1].clear();
        assert_eq!(write(&mut publisher, &tags, 110), whole);
    }
}
