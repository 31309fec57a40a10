//! `device rotate` for a device that sleeps: replaces its key, and keeps the rest of its record.

use agent_devices::{Record, is_name};
use agent_embedded::sleeping::Key;
use serde_json::json;

use super::{records, report};
use crate::cli::{
    client::Client,
    context::{Context, Outcome},
    device::error::Error,
    files,
};

/// Gives the device `name` a new key, and writes that to the file `out`.
pub fn run(context: &mut Context<'_>, client: &Client, name: &str, out: Option<&str>) -> Outcome {
    let known = if is_name(name) { records::read(client, name)?.record } else { None };
    let (_, record) = known.ok_or_else(|| Error::NoDevice(name.to_owned()))?;
    let out = out.filter(|out| !matches!(*out, "" | "-")).ok_or_else(|| Error::Sleeps(name.to_owned()))?;
    check_target(out, &record.key)?;
    let key = records::new_key()?;
    records::change(client, name, |known| {
        let (index, before) = known.record.ok_or_else(|| format!("{name} was removed while this command ran"))?;
        Ok(json!([records::store(name, &Record { key, ..before }, index)]))
    })?;
    files::write_private(out, &key)
        .map_err(|why| format!("{why}. The old key of {name} no longer works: repeat the command to get a new one"))?;
    context.say(&format!("The new key of {name} is in {out}. Gateways refuse its reports until it has that key"));
    Ok(())
}

/// Refuses a file that cannot be written, or that has anything but the `current` key. A gossip key looks the same.
fn check_target(path: &str, current: &Key) -> Result<(), Error> {
    if files::beginning(path).is_some_and(|bytes| !bytes.is_empty() && report::key(path, &bytes) != Ok(*current)) {
        return Err(Error::OtherFile { path: path.to_owned(), expected: "the current key of this device" });
    }
    Ok(files::check_writable(path)?)
}
