//! `device update`: brings a release to the boards of a kind, group by group. A board keeps it only if it is healthy.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};

use agent_base::{model::NodeInfo, site};
use agent_embedded::{
    report::BOARD,
    update::{Manifest, Order, RELEASE},
};
use agent_health::NodeKind;
use agent_rollout::{Baseline, Board, Boards, Goal, Plan, Rollout, Summary, Wanted};
use clap::ArgMatches;
use tokio::time::sleep;

use super::{
    backtraces::Failed,
    c_firmware::Sdk,
    fleet,
    next_release::{self, Unsigned},
    orders::{self, Cluster, Job, NoLock},
    releases::{self, Upload},
    rotations,
    sign::Release,
    stages,
};
use crate::cli::{
    CommandKind, Spec,
    client::ClientError,
    context::{Context, Failure, Outcome, single},
    device::{
        cluster::signing_key::SigningKey,
        error::Error,
        names,
        record::{access::Access, keys},
        symbols,
    },
    files::Files,
    flags,
    health::Snapshot,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device update",
    synopsis: "Updates the firmware of boards over the network (OTA)",
    usage: "[options] [FIRMWARE | FILE]",
    about: "Signs FIRMWARE with the cluster's key and the next release number, and rolls it out to all boards of its kind: first \
            to one, then to two, four and so on. FIRMWARE is the ELF file, or the directory that it was built into. \
            For firmware in C with its own slots, it is the .bin file. A FILE from \
            `{cmd} device sign` is signed already.\n\n\
            A board keeps the release only if it is a member, and all its services and checks \
            are there and no worse than before. Otherwise it rolls back. Boards that have kept it are watched until \
            the end: if one gets worse or crashes, the rollout stops.\n\n\
            If this command is stopped, boards on trial roll back as well. Start it again, and it continues.\n\n\
            A release that has reached all boards that were there is the wanted one for its kind. `{cmd} status` \
            shows boards that lag behind it, and -follow updates them.\n\n\
            The exit code is 0 if all boards have the release, and 1 if not. Then a line for each other board says \
            why, and a release that has crashed shows its backtrace.\n\n\
            $ {cmd} device update target/firmware/pico-w\n\
            $ {cmd} device update /usr/share/lictor/firmware\n\
            $ {cmd} device update -dry-run -pause=2h pico-w-17.update\n\
            $ {cmd} device update -follow",
    kind: CommandKind::Leaf {
        flags: |command| {
            let stages =
                stages::flags("How long a board must be healthy before it keeps the release. The default is 60s.");
            flags::http_and_server(command).args(stages).args(next_release::flags()).args([
                flags::text("cluster", "directory", "Use the management token and the signing key in this directory from `cluster create`."),
                flags::list("node", "name", {
                    "Only update this board, even if its release has a higher number. May be given several times."
                }),
                flags::list("node-meta", "key=value", "Only update boards with this metadata. May be given several times."),
                flags::text("site", "name", "Only update the boards of this site."),
                flags::switch("follow", {
                    "Keep running, and update boards as they return, until a rollout stops. Without an argument, bring each kind of \
                     board its wanted release."
                }),
            ])
        },
        run,
    },
    ours: true,
};

/// The longest file: both slots of the largest boards.
const MOST: u64 = 8 << 20;
/// Time between two looks for boards that have returned.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(4);

/// The boards that `-node`, `-site` and `-node-meta` select.
#[derive(Clone)]
struct Selection {
    names: BTreeSet<String>,
    /// Empty for all sites.
    site: String,
    meta: Vec<(String, String)>,
    /// The boards that had this metadata once. The release may change it.
    matched: BTreeSet<String>,
}

impl Selection {
    fn is_all(&self) -> bool {
        self.names.is_empty() && self.site.is_empty() && self.meta.is_empty()
    }

    fn has(&mut self, node: &NodeInfo) -> bool {
        let is_named = self.names.is_empty() || self.names.iter().any(|name| name.eq_ignore_ascii_case(&node.node));
        let is_there = site::is_selected(node.meta.as_ref(), &self.site);
        if is_named && is_there && self.meta.iter().all(|(key, value)| fleet::meta(node, key) == Some(value)) {
            self.matched.insert(node.node.clone());
        }
        self.matched.contains(&node.node)
    }
}

/// A release on its way to boards.
struct Update {
    manifest: [u8; Manifest::LEN],
    selection: Selection,
    plan: Plan,
    directory: Option<PathBuf>,
    /// Its ELF files, if the command was given them.
    programs: Vec<PathBuf>,
}

/// What the user has asked for, whichever the release is.
struct Request<'a> {
    selection: Selection,
    plan: Plan,
    /// The cluster directory, whose records get the next key of a release.
    directory: Option<&'a Path>,
}

impl Update {
    fn new(manifest: Manifest<'_>, request: &Request<'_>) -> Self {
        Update {
            manifest: *manifest.bytes(),
            selection: request.selection.clone(),
            plan: Plan { goal: Goal::Release(manifest.release()), ..request.plan.clone() },
            directory: request.directory.map(Path::to_owned),
            programs: Vec::new(),
        }
    }

    fn manifest(&self) -> Manifest<'_> {
        Manifest::read(&self.manifest).expect("it was read before")
    }

    /// Returns the boards of this kind that `is_wanted`.
    fn of_kind(kind: &str, snapshot: &Snapshot, mut is_wanted: impl FnMut(&NodeInfo) -> bool) -> Boards {
        let boards = snapshot.nodes.iter().filter(|node| NodeKind::of(&(*node).into()) == NodeKind::Board);
        let nodes = boards.filter(|node| fleet::meta(node, BOARD) == Some(kind) && is_wanted(node));
        nodes.map(|node| (node.node.clone(), fleet::board(node, snapshot.findings_of(&node.node)))).collect()
    }

    fn all_boards(&self, snapshot: &Snapshot) -> Boards {
        Self::of_kind(self.manifest().board(), snapshot, |_| true)
    }

    /// Returns the selected boards.
    ///
    /// # Errors
    /// There is none, or a name is not that of such a board.
    fn select(&mut self, snapshot: &Snapshot) -> Result<Boards, String> {
        let (all, selected) = (self.all_boards(snapshot), self.boards(snapshot));
        let kind = self.manifest().board();
        let is_known = |name: &&String| all.keys().any(|known| known.eq_ignore_ascii_case(name));
        if let Some(name) = self.selection.names.iter().find(|name| !is_known(name)) {
            return Err(format!("{name}: no {kind} has this name. `device list` shows all boards"));
        }
        match (all.len(), selected.len()) {
            (0, _) => Err(format!("No board is a {kind}, which this release is for. `device list` shows all boards")),
            (count, 0) if !self.selection.site.is_empty() => {
                Err(format!("-site and the other flags select none of the {count} boards of the kind {kind}"))
            }
            (count, 0) => Err(format!("-node-meta selects none of the {count} boards of the kind {kind}")),
            _ => Ok(selected),
        }
    }

    /// Runs one round. The command must have the lock.
    async fn round(
        &mut self,
        context: &mut Context<'_>,
        cluster: &mut Cluster,
        rollout: &mut Rollout,
    ) -> Result<Summary, Failure> {
        let mut summary = cluster.roll_out(context, self, rollout).await?;
        if summary.done > 0 && !rollout.is_stopped() {
            let concluded = async {
                let boards = self.all_boards(&cluster.snapshot().await?);
                let next = self.selection.is_all().then(|| Wanted::new(self.manifest(), self.plan.ignored.clone()));
                releases::conclude(cluster, self.manifest(), next, &boards).await
            };
            let failed = |error| format!("{}. Error storing it as the wanted release: {error}", summary.last_line);
            concluded.await.map_err(failed)?;
        }
        cluster.unlock().await;
        if summary.done > 0 {
            self.warn_of_signing_key(context);
        }
        if !summary.failed.is_empty() {
            let backtraces = self.backtraces(cluster, &summary.failed).await;
            summary.lines.extend(backtraces);
        }
        Ok(summary)
    }

    /// Returns the lines that say where the release has crashed on the `failed` boards.
    async fn backtraces(&self, cluster: &Cluster, failed: &[String]) -> Vec<String> {
        let Ok(snapshot) = cluster.snapshot().await else { return Vec::new() };
        let boards = Self::of_kind(self.manifest().board(), &snapshot, |node| failed.contains(&node.node));
        let has_panic = snapshot.nodes.iter().any(|node| failed.contains(&node.node) && fleet::has_panicked(node));
        let (release, directory) = (self.manifest().release(), self.directory.as_deref());
        Failed { release, boards, has_panic, programs: &self.programs, directory }.backtraces(cluster).await
    }

    /// Keeps the ELF files for `device crashes`.
    fn keep_programs(&self, context: &mut Context<'_>) {
        if let Some(directory) = &self.directory {
            symbols::keep(context, directory, self.manifest().board(), self.manifest().release(), &self.programs);
        }
    }

    /// Says so if the release has brought another key than the one that new boards get.
    fn warn_of_signing_key(&self, context: &mut Context<'_>) {
        let Some((next, directory)) = rotations::next_key(&self.manifest).zip(self.directory.as_ref()) else { return };
        if SigningKey::read(directory).is_ok_and(|key| key.is_some_and(|key| key.public != next)) {
            context.complain(&format!(
                "Warning: the cluster's signing key is not the one that these boards have now. If new boards are to get theirs, \
                 pass the next key to `{} device key -use`",
                context.product.command()
            ));
        }
    }
}

impl Job for Update {
    fn title(&self) -> String {
        format!("device update, {} for {}", self.plan.goal, self.manifest().board())
    }

    fn boards(&mut self, snapshot: &Snapshot) -> Boards {
        let kind = self.manifest().board().to_owned();
        Self::of_kind(&kind, snapshot, |node| self.selection.has(node))
    }

    fn resume(&mut self, snapshot: &Snapshot, baselines: &BTreeMap<String, Baseline>) {
        let boards = self.all_boards(snapshot).into_iter();
        let watched = boards.filter(|(name, board)| self.plan.must_watch(board, baselines.get(name)));
        self.selection.matched.extend(watched.map(|(name, _)| name));
    }

    fn order(&self, _: &str, attempt: u32, keep: bool) -> Vec<u8> {
        Order { keep, attempt, ticket: self.manifest() }.encode().to_vec()
    }

    fn note_kept(&self, name: &str, board: &Board) -> Result<(), Error> {
        match (&self.directory, &board.metadata, rotations::next_key(&self.manifest)) {
            (Some(directory), Some(metadata), Some(next)) => keys::note_rotation(directory, name, metadata, next),
            _ => Ok(()),
        }
    }
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let (args, follows) = (flags::values(matches, "args"), flags::is_on(matches, "follow"));
    let path = if follows && args.is_empty() { None } else { Some(single(&args, "Missing FIRMWARE argument")?) };
    if follows && flags::is_on(matches, "dry-run") {
        return Err(Failure::Usage("-dry-run needs FIRMWARE, and no -follow.".to_owned()));
    }
    let (names, meta) = (flags::values(matches, "node").into_iter().collect(), flags::node_meta(matches)?);
    let site = flags::site(matches)?.unwrap_or_default();
    let selection = Selection { names, site, meta, matched: BTreeSet::new() };
    let mut plan = stages::plan(matches, Goal::Release(0), "60s")?;
    plan.is_by_name = !selection.names.is_empty();
    plan.is_selection = !selection.is_all();
    let firmware = path.as_deref().filter(|path| next_release::is_firmware(path));
    let mut bytes = None;
    if firmware.is_none() {
        if let Some(path) = &path {
            let read = bytes.insert(Files::new(context.input).up_to(path, MOST)?);
            Release::read(read).map_err(|why| format!("Error in {path}: {why}"))?;
        }
        let for_signing = next_release::flags();
        let for_signing: Vec<&str> = for_signing.iter().map(|flag| flag.get_id().as_str()).collect();
        flags::refuse(matches, &for_signing, "is only for firmware that is not signed yet")?;
    }
    let access = Access::optional(context, matches)?;
    let request = Request { selection, plan, directory: access.directory.as_deref() };
    let unsigned = firmware.map(|path| Unsigned::read(context, matches, path, request.directory)).transpose()?;
    let interrupted = if follows { Ok(()) } else { Err("Interrupted before any order was given".into()) };
    orders::with_cluster(&access.client, interrupted, async |cluster| {
        let snapshot = cluster.whole_snapshot().await?;
        let programs = match &unsigned {
            Some(unsigned) => {
                let (signed, programs) = sign(context, cluster, &snapshot, unsigned, request.selection.clone()).await?;
                bytes = Some(signed);
                programs
            }
            None => path.as_deref().map(symbols::beside).unwrap_or_default(),
        };
        let mut followed = BTreeMap::new();
        if let Some(release) = bytes.as_deref().map(Release::read).transpose()? {
            let mut update = Update { programs, ..Update::new(release.ticket, &request) };
            let mut rollout = Rollout::new(update.plan.clone());
            let for_cable = need_cable(release, &snapshot, request.selection.clone());
            let selected = update.select(&snapshot).map_err(|why| [&[why][..], &for_cable].concat().join("\n"))?;
            for_cable.iter().for_each(|line| context.complain(&format!("Warning: {line}")));
            warn(context, matches, &selected, &update);
            if flags::is_on(matches, "dry-run") {
                compare(cluster, release, &update).await?;
                return cluster.preview(context, &mut update, &mut rollout).await;
            }
            cluster.lock_or_fail(context, &update).await?;
            store(cluster, release, &update).await?;
            update.keep_programs(context);
            let summary = update.round(context, cluster, &mut rollout).await?;
            if !follows {
                return orders::report(context, &summary);
            }
            report_round(context, &summary, &rollout)?;
            followed.insert(release.ticket.board().to_owned(), (update, rollout));
        }
        follow(context, cluster, followed, &request).await
    })
}

/// Returns the release of firmware that is not signed yet, and its ELF files.
async fn sign(
    context: &mut Context<'_>,
    cluster: &Cluster,
    snapshot: &Snapshot,
    unsigned: &Unsigned,
    mut selection: Selection,
) -> Result<(Vec<u8>, Vec<PathBuf>), String> {
    let selected = snapshot.nodes.iter().filter(|node| fleet::meta(node, RELEASE).is_some() && selection.has(node));
    let kind = unsigned.board(&selected.filter_map(|node| fleet::meta(node, BOARD)).collect())?;
    let (bytes, programs) = unsigned.sign(cluster, &kind, &Update::of_kind(&kind, snapshot, |_| true)).await?;
    context.say(&format!("This firmware is release {} for {kind}", Release::read(&bytes)?.ticket.release()));
    Ok((bytes, programs))
}

/// Writes a release to the store. The command must have the lock.
async fn store(cluster: &mut Cluster, release: Release<'_>, update: &Update) -> Result<(), String> {
    let failed = |error| format!("Error storing the release, which needs write access to lictor/firmware/: {error}");
    compare(cluster, release, update).await?.write(cluster).await.map_err(failed)?;
    let manifest = release.ticket;
    if manifest.next_key().is_some() {
        let key = rotations::store_key(manifest, update.plan.is_selection);
        cluster
            .write(&[orders::set(&key, manifest.bytes())])
            .await
            .map_err(|error| format!("Error writing {key}: {error}"))?;
    }
    Ok(())
}

/// Compares a release with the store and with the boards.
async fn compare<'a>(cluster: &Cluster, release: Release<'a>, update: &Update) -> Result<Upload<'a>, String> {
    let failed = |error: ClientError| format!("Error reading the stored releases: {error}");
    let (upload, snapshot) =
        (Upload::of(cluster, release).await.map_err(failed)?, cluster.snapshot().await.map_err(failed)?);
    upload.check_number(release.ticket, &update.all_boards(&snapshot)).map(|()| upload)
}

/// Names the selected boards that have the component of the release's SDK, but no updates. Their kind is not their product, so
/// they may be meant.
fn need_cable(release: Release<'_>, snapshot: &Snapshot, mut selection: Selection) -> Vec<String> {
    let Some(sdk) = release.images().next().and_then(Sdk::of) else { return Vec::new() };
    let lacks_updates = |node: &NodeInfo| {
        fleet::meta(node, RELEASE).is_none() && fleet::meta(node, BOARD).is_some_and(|kind| sdk.lacks_updates(kind))
    };
    let nodes = snapshot.nodes.iter().filter(|node| lacks_updates(node) && selection.has(node));
    let found: Vec<String> = nodes.map(|node| node.node.clone()).collect();
    if found.is_empty() {
        return Vec::new();
    }
    vec![format!("The firmware on {} takes no OTA updates. {}", names::some(&found), sdk.cable_advice())]
}

fn warn(context: &mut Context<'_>, matches: &ArgMatches, boards: &Boards, update: &Update) {
    stages::overruled(matches, &update.plan.limits, boards.len()).iter().for_each(|line| context.complain(line));
    let metadata = boards.values().filter_map(|board| board.metadata);
    let alone = metadata.filter(|it| it.everyday_key.is_some() && it.emergency_key.is_none()).count();
    if alone > 0 && update.manifest().next_key().is_some() {
        context.complain(&format!(
            "Warning: this release replaces the only key of {alone} boards. Without the next private key, they need a cable"
        ));
    }
}

/// Prints the summary of a round after which more may follow.
///
/// # Errors
/// The rollout has stopped.
fn report_round(context: &mut Context<'_>, summary: &Summary, rollout: &Rollout) -> Outcome {
    match orders::report(context, summary) {
        Err(_) if !rollout.is_stopped() => context.say(&summary.last_line),
        outcome => outcome?,
    }
    Ok(())
}

/// Updates boards as they return, until a rollout stops. It only holds the lock while it gives orders. `followed` has the release
/// of the FILE, if there is one. It gives way to a later one that is wanted.
async fn follow(
    context: &mut Context<'_>,
    cluster: &mut Cluster,
    mut followed: BTreeMap<String, (Update, Rollout)>,
    request: &Request<'_>,
) -> Outcome {
    let (only, mut is_failing, mut is_first) = (followed.keys().next().cloned(), false, true);
    if only.is_some() {
        context.say("Waiting for boards that lag");
    }
    loop {
        let read = async { Ok::<_, ClientError>((releases::wanted(cluster).await?, cluster.snapshot().await?)) };
        let (wanted, snapshot) = match read.await {
            Ok(both) => both,
            Err(error) if orders::is_final(&error) => return Err(format!("Error reading the catalog: {error}").into()),
            Err(error) => {
                if !std::mem::replace(&mut is_failing, true) {
                    context.complain(&format!("Warning: {error}. Trying again until the servers answer"));
                }
                sleep(FOLLOW_INTERVAL).await;
                continue;
            }
        };
        if std::mem::take(&mut is_failing) {
            context.say("The servers answer again");
        }
        fleet::check_rights(&snapshot)?;
        if only.is_none() {
            followed.retain(|kind, _| wanted.contains_key(kind));
        }
        for (kind, wanted) in wanted.iter().filter(|(kind, _)| only.as_ref().is_none_or(|only| only == *kind)) {
            let bytes = wanted.manifest();
            let manifest = bytes.as_ref().and_then(|bytes| Manifest::read(bytes));
            let manifest =
                manifest.ok_or_else(|| format!("The key {}{kind} is damaged: delete it", Wanted::prefix()))?;
            let is_next = |own: u32| if only.is_some() { wanted.release > own } else { wanted.release != own };
            if followed.get(kind).is_none_or(|(update, _)| is_next(update.manifest().release())) {
                let mut update = Update::new(manifest, request);
                update.plan.ignored.extend(wanted.ignored.iter().cloned());
                context.say(&format!("Waiting for boards of the kind {kind} that lack {}", update.plan.goal));
                let rollout = Rollout::new(update.plan.clone());
                followed.insert(kind.clone(), (update, rollout));
            }
        }
        if followed.is_empty() {
            return Err(format!(
                "No release is wanted: run `device update FIRMWARE` for all boards of a kind first. The token must be able to read {}",
                Wanted::prefix()
            )
            .into());
        }
        let mut selects_none = || followed.values_mut().all(|(update, _)| update.boards(&snapshot).is_empty());
        if std::mem::take(&mut is_first) && !request.selection.is_all() && selects_none() {
            return Err(
                "-node and -node-meta select no board with a wanted release. `device list` shows all boards".into()
            );
        }
        for (update, rollout) in followed.values_mut() {
            if !rollout.has_work(&update.boards(&snapshot)) {
                continue;
            }
            match cluster.lock(context, update.title()).await {
                Err(NoLock::Refused(why)) => return Err(why.into()),
                Err(NoLock::NotNow(why)) => context.complain(&format!("Warning: {why}. Trying again")),
                // The command that had the lock may have brought another release.
                Ok(()) if releases::wanted(cluster).await.is_ok_and(|now| now == wanted) => {
                    let summary = update.round(context, cluster, rollout).await?;
                    report_round(context, &summary, rollout)?;
                }
                Ok(()) => cluster.unlock().await,
            }
        }
        sleep(FOLLOW_INTERVAL).await;
    }
}
