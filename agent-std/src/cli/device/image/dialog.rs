//! Asks for what a board needs to join, if `device provision` gets no file.

use std::path::PathBuf;

use serde_json::json;

use super::settings::{self, Secrets};
use crate::cli::{
    ask::{choice, line, secret, valid},
    context::Context,
};

/// The user's answers, in the format of the files that `device provision` can read instead.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Answers {
    /// The settings in JSON.
    pub settings: String,
    /// The gossip key.
    pub keys: String,
    /// The password of the Wi-Fi network.
    pub wifi: String,
}

/// Asks for the settings, and for the secrets that `given` does not have. Asks again if an answer is not valid.
///
/// # Errors
/// The input has ended, or a secret in `given` is not valid.
pub fn settings(context: &mut Context<'_>, given: Secrets<'_>) -> Result<Answers, String> {
    // No answer can correct a secret from a file. So refuse it before the first question.
    settings::image(r#"{"wifi": "any"}"#, given)?;
    let mut answers = Answers { keys: given.keys.to_owned(), ..Answers::default() };
    let mut fields = json!({});
    valid(context, |context| {
        fields["name"] = json!(line(context, "Name of the board (Enter: derived from its hardware ID)")?);
        Ok(settings::image(&fields.to_string(), Secrets::default()).map(drop))
    })?;
    valid(context, |context| {
        let seeds = line(context, "Members to join, such as 192.168.1.10")?;
        let seeds: Vec<&str> = seeds.split([' ', ',']).filter(|seed| !seed.is_empty()).collect();
        fields["seeds"] = json!(seeds);
        if seeds.is_empty() {
            return Ok(Err("a board cannot find a cluster by itself: give the address of a server".to_owned()));
        }
        Ok(settings::image(&fields.to_string(), Secrets::default()).map(drop))
    })?;
    if answers.keys.is_empty() {
        valid(context, |context| {
            answers.keys = secret(context, "Gossip key (hidden; Enter: the cluster does not encrypt)")?;
            Ok(settings::image("{}", Secrets { keys: &answers.keys, ..Secrets::default() }).map(drop))
        })?;
    }
    valid(context, |context| {
        // A refused password must not stay if the next answer is that there is no network.
        answers.wifi = given.wifi.to_owned();
        fields["wifi"] = json!(line(context, "Wi-Fi network (Enter: the board has a cable)")?);
        if fields["wifi"] != "" && given.wifi.is_empty() {
            answers.wifi = secret(context, "Its password (hidden; Enter: it has none)")?;
        }
        Ok(settings::image(&fields.to_string(), Secrets { wifi: &answers.wifi, ..Secrets::default() }).map(drop))
    })?;
    answers.settings = fields.to_string();
    Ok(answers)
}

/// Returns the one of `ports` at which the board is. If there are several, asks which one it is.
///
/// # Errors
/// There is none, or the input has ended.
pub fn port(context: &mut Context<'_>, ports: &[PathBuf]) -> Result<String, String> {
    let chosen = match ports {
        [] => {
            return Err(
                "No serial port was found: connect the board, or write a file with -out. Emulated boards need -port"
                    .to_owned(),
            );
        }
        [one] => one,
        several => {
            let names: Vec<String> = several.iter().map(|port| port.display().to_string()).collect();
            &several[choice(context, "Number of the board's port", &names)?]
        }
    };
    context.complain(&format!("The board must be on {}", chosen.display()));
    Ok(chosen.display().to_string())
}

#[cfg(test)]
mod tests {
    use agent_base::product::Product;

    use super::*;

    const KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";

    /// Runs `ask` with a user who types `typed`. Returns its result, and what the user saw.
    fn with<T>(typed: &str, ask: impl FnOnce(&mut Context<'_>) -> T) -> (T, String) {
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let result = ask(&mut Context {
            product: Product::Lictor,
            input: &mut typed.as_bytes(),
            out: &mut out,
            err: &mut err,
            env: &|_| None,
            terminal: <_>::default(),
        });
        (result, String::from_utf8(err).unwrap())
    }

    #[test]
    fn wrong_answers_are_asked_for_again() {
        let typed = format!("north\n\n192.168.1.10, 192.168.1.11:8301\nYQ==\n{KEY}\nbarn\nhens\nbarn\ntwelve hens\n");
        let (answers, seen) = with(&typed, |context| settings(context, Secrets::default()));
        let answers = answers.unwrap();
        let fields: serde_json::Value = serde_json::from_str(&answers.settings).unwrap();
        assert_eq!(fields, json!({ "name": "north", "seeds": ["192.168.1.10", "192.168.1.11:8301"], "wifi": "barn" }));
        assert_eq!((answers.keys.as_str(), answers.wifi.as_str()), (KEY, "twelve hens"));
        for why in ["cannot find a cluster by itself", "16, 24 or 32 bytes", "has 8 to 64 bytes"] {
            assert!(seen.contains(why), "{why}: {seen}");
        }
    }

    #[test]
    fn a_refused_password_is_forgotten() {
        let (answers, _) = with("north\n10.0.0.1\n\nbarn\nhens\n\n", |context| settings(context, Secrets::default()));
        assert_eq!(answers.unwrap().wifi, "");
    }

    #[test]
    fn a_wrong_password_in_a_file_ends_the_dialog() {
        let given = Secrets { wifi: "hens", ..Secrets::default() };
        let (answers, seen) = with("north\n10.0.0.1\n\nbarn\n", |context| settings(context, given));
        assert!(answers.unwrap_err().contains("has 8 to 64 bytes"));
        assert_eq!(seen, "", "no question");
    }

    #[test]
    fn a_password_keeps_its_spaces() {
        for end in ["\n", "\r\n"] {
            let typed = ["north", "10.0.0.1", "", "barn", " twelve hens ", ""].join(end);
            let (answers, _) = with(&typed, |context| settings(context, Secrets::default()));
            assert_eq!(answers.unwrap().wifi, " twelve hens ");
        }
    }

    #[test]
    fn what_is_given_is_not_asked_for() {
        let given = Secrets { keys: KEY, ..Secrets::default() };
        let (answers, seen) = with("\n10.0.0.1\n\n", |context| settings(context, given));
        assert_eq!(answers.unwrap().keys, KEY);
        assert!(!seen.contains("Gossip key"), "{seen}");
        let (ended, _) = with("north\n", |context| settings(context, given));
        assert!(ended.unwrap_err().contains("has ended"));
        let (long, _) = with(&"x".repeat(2000), |context| settings(context, given));
        assert!(long.unwrap_err().contains("longer than 1024 bytes"));
    }

    #[test]
    fn of_several_ports_the_user_chooses_one() {
        let choose = |typed, ports: &[&str]| {
            let ports: Vec<PathBuf> = ports.iter().map(PathBuf::from).collect();
            with(typed, |context| port(context, &ports))
        };
        assert!(choose("", &[]).0.unwrap_err().starts_with("No serial port was found"));
        assert_eq!(choose("", &["ttyACM0"]).0, Ok("ttyACM0".to_owned()));
        let (chosen, seen) = choose("3\n2\n", &["ttyACM0", "ttyUSB0"]);
        assert_eq!(chosen, Ok("ttyUSB0".to_owned()));
        assert!(seen.contains("1  ") && seen.contains("from 1 to 2"), "{seen}");
    }
}
