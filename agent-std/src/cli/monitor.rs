//! `monitor`: prints the agent's log while it is written.

use std::ops::ControlFlow;

use agent_base::os::command_signals::Signals;
use clap::ArgMatches;

use super::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Failure, Outcome},
    flags,
};

pub(super) const SPEC: Spec = Spec {
    path: "monitor",
    synopsis: "Stream logs from a {Name} agent",
    usage: "[options]",
    about: "Shows the last lines of an agent's log, and then every new one, until it is interrupted. The level may be finer than \
            the agent's own.",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http(command).args([
                flags::switch("log-json", "One JSON object a line."),
                flags::text("log-level", "string", "trace, debug, info, warn or err. The default is info."),
            ])
        },
        run,
    },
    ours: false,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let client = Client::connect(context, matches)?;
    let mut query = vec![("loglevel", flags::value(matches, "log-level").unwrap_or("INFO"))];
    if flags::is_on(matches, "log-json") {
        query.push(("logjson", "true"));
    }
    client.run(async |remote| {
        let mut signals = Signals::listen().map_err(|error| error.to_string())?;
        let out = &mut *context.out;
        let log = remote.follow("/v1/agent/monitor", &query, |lines| {
            match out.write_all(lines).and_then(|()| out.flush()) {
                Ok(()) => ControlFlow::Continue(()),
                // The reader has closed the pipe, so it needs no more output.
                Err(_) => ControlFlow::Break(()),
            }
        });
        let ended = tokio::select! {
            ended = log => ended,
            () = signals.stop() => return Ok(()),
        };
        if ended.map_err(|error| format!("Error starting monitor: {error}"))?.is_break() {
            return Ok(());
        }
        context.say("\nRemote side ended the monitor! This usually means that the\nremote side has exited or crashed.");
        Err(Failure::Code(1))
    })
}
