//! The two Wi-Fi networks of a board: their passwords, and how a change treats them.
//!
//! A network is removed by its name, and not by its place, so that a repeated command cannot remove the remaining one.

use agent_core::agent::WIFI_KEY;
use serde::{Deserialize, Serialize};

use super::{Record, edit::Edit, registry::Registry};
use crate::cli::{
    context::Context,
    device::{error::Error, image::settings::Input},
};

/// Why a board that does not report its network gets no second one, and the remedy.
pub const IGNORES_SECOND: &str = "its firmware would not use a second Wi-Fi network. Update it to Lictor 0.5 or later; your \
    own firmware in Rust must also call wifi::stay_connected_to. Or leave that network out, with -unset=second_wifi";

/// The passwords of the first and the second network. That of an open or missing one is empty. There is no `Debug`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct Passwords {
    pub first: String,
    pub second: String,
}

/// The stored format of [`Passwords`].
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Stored {
    First(String),
    Both([String; 2]),
}

impl From<Stored> for Passwords {
    fn from(stored: Stored) -> Self {
        match stored {
            Stored::First(first) => Passwords { first, second: String::new() },
            Stored::Both([first, second]) => Passwords { first, second },
        }
    }
}

impl From<Passwords> for Stored {
    fn from(Passwords { first, second }: Passwords) -> Self {
        if second.is_empty() { Stored::First(first) } else { Stored::Both([first, second]) }
    }
}

impl Passwords {
    /// Returns the password of the `network`, if the `settings` that these belong to have it.
    pub fn of(&self, settings: &Input, network: &str) -> Option<&str> {
        match network {
            "" => None,
            _ if network == settings.wifi => Some(&self.first),
            _ if network == settings.second_wifi => Some(&self.second),
            _ => None,
        }
    }
}

impl Input {
    /// Returns the names of its Wi-Fi networks.
    pub fn networks(&self) -> impl Iterator<Item = &str> {
        [self.wifi.as_str(), self.second_wifi.as_str()].into_iter().filter(|name| !name.is_empty())
    }

    /// Removes one of two networks. The other one is then the first.
    pub(super) fn remove_network(&mut self, name: &str) -> Result<(), String> {
        if !self.networks().any(|own| own == name) {
            return Err(format!("-remove-wifi={name}: the board has no such network. `device show` lists them"));
        }
        if self.second_wifi.is_empty() {
            return Err(format!("-remove-wifi={name}: that is the board's only network. Add -second-wifi first"));
        }
        let second = std::mem::take(&mut self.second_wifi);
        if self.wifi == name {
            self.wifi = second;
        }
        Ok(())
    }
}

impl Edit {
    /// Whether a flag gives a network or a password.
    pub fn names_wifi(&self) -> bool {
        [&self.wifi, &self.wifi_password, &self.second_wifi, &self.second_wifi_password].iter().any(|it| it.is_some())
    }

    /// Returns the passwords for the settings `after` this edit. A network keeps the one that it had `before`, also in another
    /// place.
    pub fn passwords(&self, before: &Input, known: &Passwords, after: &Input) -> Result<Passwords, Error> {
        let first = match self.wifi_password.as_deref().or(known.of(before, &after.wifi)) {
            Some(password) => password,
            None if after.wifi.is_empty() => "",
            // A renamed network often keeps its password.
            None => &known.first,
        };
        let second = match self.second_wifi_password.as_deref().or(known.of(before, &after.second_wifi)) {
            Some(password) => password,
            None if after.second_wifi.is_empty() => "",
            // No trial would notice a wrong guess, because the first network works.
            None => {
                return Err(self.invalid(
                    "pass the password of the second Wi-Fi network with -second-wifi-password-file. For an open network, \
                     that file is empty",
                ));
            }
        };
        Ok(Passwords { first: first.to_owned(), second: second.to_owned() })
    }
}

impl Record {
    /// Returns the names of its Wi-Fi networks.
    pub fn networks(&self) -> impl Iterator<Item = &str> {
        self.settings.iter().flat_map(Input::networks)
    }

    /// Returns the password of one of them.
    pub fn password_of(&self, network: &str) -> Option<&str> {
        self.wifi_passwords.of(self.settings.as_ref()?, network)
    }
}

impl Registry {
    /// Whether a board has registered, but not as one whose firmware uses both networks of its settings.
    pub fn ignores_second_wifi(&self, name: &str) -> bool {
        self.nodes.has_registered(name) && self.nodes.meta(name, WIFI_KEY).is_none()
    }

    /// Refuses a new password for a first network that is not named, if the board uses its second one. The user probably means that
    /// one, and a trial would pass with its old password.
    pub(super) fn check_password_is_for_used_network(
        &self,
        edit: &Edit,
        before: &Record,
        planned: &Record,
    ) -> Result<(), Error> {
        let is_clear = edit.wifi.is_some() || edit.fields.contains_key("wifi") || edit.second_wifi_password.is_some();
        let (name, mut networks) = (&planned.name, planned.networks());
        if let (Some(first), Some(second)) = (networks.next(), networks.next())
            && edit.wifi_password.as_deref().is_some_and(|new| before.password_of(first) != Some(new))
            && !is_clear
            && self.nodes.meta(name, WIFI_KEY) == Some(second)
        {
            return Err(Error::OtherNetwork { name: name.clone(), first: first.to_owned(), second: second.to_owned() });
        }
        Ok(())
    }

    /// Warns if a board with two networks loses the one that it uses. Nothing shows that the other one works.
    pub(super) fn warn_of_lost_network(&self, context: &mut Context<'_>, before: &Record, planned: &Record) {
        let name = &before.name;
        let Some(used) = self.nodes.meta(name, WIFI_KEY) else { return };
        let is_lost = before.password_of(used).is_some() && planned.password_of(used).is_none();
        if is_lost && before.networks().count() == 2 {
            context.complain(&format!(
                "Warning: {name} uses the Wi-Fi network {used:?}, which this change removes. Its other network must lead to a \
                 server by now"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the networks and passwords of a board after an edit, such as `old:hens new:goats`.
    fn after(networks: [&str; 2], edit: Edit) -> Result<String, String> {
        let before = Input::parse(&json!({ "wifi": networks[0], "second_wifi": networks[1] }).to_string())?;
        let second = if networks[1].is_empty() { "" } else { "goats" };
        let known = Passwords { first: "hens".to_owned(), second: second.to_owned() };
        let after = edit.apply(&before).map_err(|error| error.to_string())?;
        let Passwords { first, second } = edit.passwords(&before, &known, &after).map_err(|error| error.to_string())?;
        Ok(format!("{}:{first} {}:{second}", after.wifi, after.second_wifi))
    }

    fn text(text: &str) -> Option<String> {
        Some(text.to_owned())
    }

    fn removal(network: &str) -> Edit {
        Edit { remove_wifi: text(network), ..Edit::default() }
    }

    #[test]
    fn a_network_keeps_its_password_in_any_place() {
        let added = Edit { second_wifi: text("next"), second_wifi_password: text("geese"), ..Edit::default() };
        for (edit, expected) in [
            (Edit::default(), "old:hens new:goats"),
            (removal("old"), "new:goats :"),
            (removal("new"), "old:hens :"),
            (Edit { unset: vec!["second-wifi".to_owned()], ..Edit::default() }, "old:hens :"),
            (Edit { wifi: text("new"), second_wifi: text("old"), ..Edit::default() }, "new:goats old:hens"),
            (Edit { second_wifi_password: text(""), ..Edit::default() }, "old:hens new:"),
            (Edit { remove_wifi: text("old"), ..added }, "new:goats next:geese"),
        ] {
            assert_eq!(after(["old", "new"], edit).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn no_board_loses_its_last_network_or_guesses_a_password() {
        for (edit, cause) in [
            (removal("new"), "only network"),
            (removal("old"), "no such network"),
            (removal(""), "no such network"),
            (Edit { second_wifi: text("next"), ..Edit::default() }, "-second-wifi-password-file"),
        ] {
            let error = after(["new", ""], edit).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn the_stored_format_stays() {
        for (stored, second) in [(r#""hens""#, ""), (r#"["hens","goats"]"#, "goats")] {
            let passwords: Passwords = serde_json::from_str(stored).unwrap();
            assert_eq!((passwords.first.as_str(), passwords.second.as_str()), ("hens", second));
            assert_eq!(serde_json::to_string(&passwords).unwrap(), stored);
        }
    }
}
