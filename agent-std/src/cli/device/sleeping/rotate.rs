//! `device rotate` for a device that sleeps: replaces its key, and keeps the rest of its record.

use agent_devices::Record;
use serde_json::json;

use super::{records, report};
use crate::cli::{
    client::Client,
    context::{Context, Outcome},
    device::error::Error,
    files,
};

/// Gives the device `name` a new key, and writes that to the file `out`.
pub fn run(context: &mut Context<'_>, client: &Client, name: &str, out: &str) -> Outcome {
    if files::previous(out).is_some_and(|bytes| !bytes.is_empty() && report::key(out, &bytes).is_err()) {
        return Err(Error::OtherFile { path: out.to_owned(), expected: "the key of a sleeping device" }.into());
    }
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
