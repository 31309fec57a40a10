//! `device rotate` for a device that sleeps: replaces its key, and keeps the rest of its record.

use agent_devices::Record;
use serde_json::json;

use super::{key_file, records};
use crate::cli::{
    client::Client,
    context::{Context, Outcome},
    files,
};

/// Gives the device `name` a new key, and writes that to the file `out`.
pub fn run(context: &mut Context<'_>, client: &Client, name: &str, out: &str) -> Outcome {
    let key = records::new_key()?;
    records::change(client, name, |known| {
        let (index, before) = known.record.ok_or_else(|| format!("{name} was removed while this command ran"))?;
        key_file::check(out, Some(&before.key)).map_err(|error| error.to_string())?;
        Ok(json!([records::store(name, &Record { key, ..before }, index)]))
    })?;
    files::write_private(out, &key)
        .map_err(|why| format!("{why}. The old key of {name} no longer works: repeat the command to get a new one"))?;
    context.say(&format!("The new key of {name} is in {out}. Gateways refuse its reports until it has that key"));
    Ok(())
}
