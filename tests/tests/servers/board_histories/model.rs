//! What the user has done to each board, and the rules that follow from it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::Duration,
};

use agent_core::rand::Rng;
use agent_embedded::provision::{MoreSettings, Settings};
use agent_tests::{
    Result,
    cli::output,
    cluster::Cluster,
    http::{list, text},
    is_long,
    sim::model::seed_bytes,
    wait::{self, check},
};
use serde_json::Value;

use super::{
    desk::{self, End, Kill},
    hardware::Hardware,
};

const CABLE: &str = "-chip=STM32F767ZITx -address=0x8000 -timeout=90s";
/// Marks the commands during which a board listens for orders.
pub const AIR: &str = "-watch=0s";

/// What the user has named. After a command that was killed, a fact may have its old or its new value.
#[derive(Clone, Default)]
pub struct Facts {
    /// The empty text stands for no site.
    pub site: BTreeSet<String>,
    pub password: BTreeSet<String>,
    pub room: BTreeSet<String>,
    /// The services that the board must be allowed, and those that it may be.
    services: BTreeSet<String>,
    possible_services: BTreeSet<String>,
}

#[derive(Default)]
pub struct Board {
    pub name: &'static str,
    /// The hardware that is in service.
    pub hardware: Option<Hardware>,
    pub facts: Facts,
    /// All tokens that any hardware with this name has had.
    pub tokens: BTreeSet<String>,
    pub dead: BTreeSet<String>,
    /// Whether it was removed in the web UI, so that its record may not know.
    was_removed_in_ui: bool,
    /// Whether any board has had this name.
    was_added: bool,
    /// Whether its record may have settings as pending that it was flashed with. The user then passes `-pending`.
    pub has_pending: bool,
    /// The Wi-Fi passwords that it has rolled back, or that were only written to a file.
    pub rejected: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    Add,
    Set,
    Rotate,
    Replace,
}

pub struct User {
    pub cluster: Cluster,
    pub rng: Rng,
    pub step: usize,
    snapshots: Vec<String>,
    pub tables: Vec<String>,
    /// The files of the private keys, by their public halves.
    pub keys: BTreeMap<[u8; 32], String>,
}

/// Runs one history.
pub fn run(seed: u64, steps: usize) -> Result<()> {
    let cluster = desk::start()?;
    let mut user = User {
        cluster,
        rng: Rng::from_seed(&seed_bytes(seed, 0)),
        step: 0,
        snapshots: Vec::new(),
        tables: Vec::new(),
        keys: BTreeMap::new(),
    };
    user.make_key("release.key")?;
    user.cluster.run("device key -use=release.key")?;
    let mut boards = ["oven", "pump", "gate"].map(|name| Board { name, ..Board::default() });
    user.save_snapshot()?;
    for step in 1..=steps {
        user.step = step;
        let board = &mut boards[user.rng.below(3)];
        match user.rng.below(28) {
            0..2 => user.save_snapshot()?,
            2..5 => user.restore(&mut boards)?,
            5..7 => user.make_mistake(board)?,
            20..22 => user.save_table(&boards)?,
            22..24 => user.use_old_table(&mut boards)?,
            _ if board.hardware.is_none() => user.deliver(board, Task::Add)?,
            7..10 => user.deliver(board, Task::Set)?,
            10..12 => user.deliver(board, Task::Rotate)?,
            12..14 => user.deliver(board, Task::Replace)?,
            14..17 => user.change_rights(board)?,
            17..19 => user.remove(board)?,
            19 => user.remove_in_ui(board)?,
            24 => user.write_unused_file(board)?,
            25..27 => user.roll_back(board)?,
            _ => user.rotate_signing_key(board)?,
        }
        for board in &boards {
            user.check_dead(board)?;
            user.check_in_service(board)?;
        }
    }
    Ok(())
}

impl User {
    /// Adds or changes a board, in one of the ways that the commands offer.
    fn deliver(&mut self, board: &mut Board, task: Task) -> Result<()> {
        let name = board.name;
        let (mut flags, named) = self.draw_settings(task)?;
        if board.has_pending && task != Task::Add {
            flags += " -pending";
        }
        let air = board.hardware.as_ref().map(|hardware| self.air_flags(hardware)).unwrap_or_default();
        let (verb, flag) = match task {
            Task::Add => ("setup", ""),
            Task::Set => ("set", "-keep-token"),
            Task::Rotate => ("rotate", "-rotate"),
            Task::Replace => ("replace -force", "-replace -force"),
        };
        let is_same_hardware = matches!(task, Task::Set | Task::Rotate);
        let provision = format!("device provision -remote {flag} {flags} {name}");
        // Each order takes seconds, so the short form only has detours over the air.
        let lines = match self.rng.below(if is_same_hardware && is_long() { 10 } else { 6 }) {
            3..6 if !board.was_added => vec![format!("device provision {flags} {}", self.table_of(name)?)],
            0 if task != Task::Rotate => vec![format!("{provision} -out=flashed")],
            1 if task != Task::Rotate => vec![format!("device setup {flag} {CABLE} {flags} {name}")],
            2 if task == Task::Set || task == Task::Replace => {
                vec![format!("device {verb} {name} {flags} -out=flashed")]
            }
            6 | 7 => vec![format!("device {verb} {name} {flags} {air}")],
            8 | 9 => vec![format!("{provision} -out={name}.img"), format!("device configure {name}.img {air}")],
            _ => vec![format!("device {verb} {name} {flags} {CABLE}")],
        };
        if task == Task::Add {
            board.facts = Facts::default();
            board.was_removed_in_ui = false;
            board.was_added = true;
        }
        let is_by_file = task == Task::Set && lines[0].contains("-out=flashed");
        board.has_pending |= is_by_file;
        let old_key = board.hardware.as_ref().and_then(Hardware::key);
        board.facts.allow(&named);
        let mut hardware = if is_same_hardware { board.hardware.clone().unwrap() } else { Hardware::new(self.step) };
        let old_roles =
            board.hardware.as_ref().and_then(|old| Some(self.token(old.settings().token)?["Roles"].clone()));
        let mut earlier_tokens = board.tokens.clone();
        for line in &lines {
            let kill = self.draw_kill();
            let mut end = self.run_with(line, kill, board, &mut hardware)?;
            if end == End::Killed {
                if is_same_hardware {
                    board.hardware = Some(hardware.clone());
                }
                let is_flashed = !hardware.image.is_empty();
                let mut candidates = board.hardware.iter().chain(is_flashed.then_some(&hardware)).peekable();
                let is_served =
                    candidates.peek().is_none() || candidates.any(|one| self.token(one.settings().token).is_some());
                check(is_served, || format!("neither the old nor the new {name} has a valid token"))?;
                // The user may go on with something else, as long as the old hardware is in service.
                if (is_same_hardware || task == Task::Replace && !is_flashed) && self.rng.below(2) == 0 {
                    return Ok(());
                }
                if task == Task::Replace
                    && let Some(token) = self.token(board.hardware.as_ref().unwrap().settings().token)
                {
                    check(Some(&token["Roles"]) == old_roles.as_ref(), || format!("the old {name} has moved"))?;
                }
                earlier_tokens.clone_from(&board.tokens);
                end = self.run_with(line, None, board, &mut hardware)?;
            }
            check(end == End::Success, || format!("{line} has failed"))?;
        }
        self.connect(&mut hardware)?;
        board.facts.settle(&named);
        board.facts.check_image(&hardware.image)?;
        board.has_pending = is_by_file;
        // -pending would also bring the password of an earlier file, which no board has got.
        let has_other_password = is_by_file && named.password.is_empty() && self.has_pending_password(name)?;
        if has_other_password || is_by_file && self.rng.below(2) == 0 {
            check(self.run(&format!("device set {name} -flashed"))? == End::Success, || "-flashed has failed".into())?;
            board.has_pending = false;
        }
        let key = MoreSettings::decode(&hardware.image)?.update_keys[0];
        check(old_key.is_none_or(|old| old == key), || format!("{name} has got a retired update key"))?;
        if task == Task::Replace {
            check(!earlier_tokens.contains(hardware.settings().token), || format!("{name} has got a used token"))?;
        }
        if task != Task::Set {
            board.dead.extend(board.tokens.iter().filter(|token| *token != hardware.settings().token).cloned());
        }
        board.hardware = Some(hardware);
        Ok(())
    }

    /// Runs a command while `hardware` is on the cable, and listens for orders.
    pub fn run_with(&self, line: &str, kill: Option<Kill>, board: &mut Board, hardware: &mut Hardware) -> Result<End> {
        let flashed = self.cluster.path("flashed");
        let is_by_air = line.contains(AIR);
        let mut is_offline = is_by_air;
        let end = desk::run(&self.cluster, line, kill, || {
            if let Ok(image) = fs::read(&flashed) {
                fs::remove_file(&flashed).unwrap();
                hardware.image = image;
                board.tokens.insert(hardware.settings().token.to_owned());
                is_offline = true;
            }
            // New hardware registers again when the command has reset its node.
            let node = format!("/v1/catalog/node/{}", board.name);
            if is_offline || !hardware.image.is_empty() && self.cluster.get(&node).unwrap()["Node"]["ID"] == "" {
                is_offline = hardware.power_on(&self.cluster).is_err();
            }
            if is_by_air {
                hardware.obey(&self.cluster).unwrap();
                board.tokens.insert(hardware.settings().token.to_owned());
            }
        })?;
        hardware.trial = None;
        let mut passwords = std::mem::take(&mut hardware.tried);
        passwords.extend((!hardware.image.is_empty()).then(|| hardware.settings().wifi.password.to_owned()));
        check(passwords.iter().all(|password| !board.rejected.contains(password)), || {
            format!("{} was sent settings that it has rejected", board.name)
        })?;
        Ok(end)
    }

    fn change_rights(&mut self, board: &mut Board) -> Result<()> {
        let mut named = Facts::default();
        let flag = if self.rng.below(3) == 0 {
            named.services.insert(format!("door-{}", self.step));
            format!("-service=door-{}", self.step)
        } else {
            self.draw_site(&mut named)
        };
        board.facts.allow(&named);
        if self.attempt(&format!("device set {} {flag}", board.name))? == End::Success {
            board.facts.settle(&named);
        }
        Ok(())
    }

    fn remove(&mut self, board: &mut Board) -> Result<()> {
        let line = format!("device remove {}", board.name);
        if self.attempt(&line)? == End::Killed {
            // This fails if nothing was left to do.
            self.run(&line)?;
        }
        board.hardware = None;
        board.dead.clone_from(&board.tokens);
        Ok(())
    }

    fn remove_in_ui(&self, board: &mut Board) -> Result<()> {
        println!("{} is removed in the web UI", board.name);
        self.cluster.request("PUT", &format!("/v1/operator/board/remove/{}", board.name), "")?;
        board.hardware = None;
        board.dead.clone_from(&board.tokens);
        board.was_removed_in_ui = true;
        Ok(())
    }

    /// Runs a command that must fail, and must change nothing.
    fn make_mistake(&mut self, board: &Board) -> Result<()> {
        let name = board.name;
        let mut lines = vec![
            format!("device set {name} -no-site -service=web -node-meta=room:wrong -out=no/folder"),
            format!("device replace {name} -force -site=rival {CABLE}"),
            format!("device rotate {name} {CABLE}"),
            format!("device start {name}"),
            format!("device stop {name}"),
        ];
        if let Some(hardware) = &board.hardware {
            fs::write(self.cluster.path("shipped.img"), &hardware.image)?;
            lines.push(format!("device provision -remote -site=rival -out=shipped.img {name}"));
        } else {
            lines.push(format!("device restore {name}"));
            lines.push(format!("device setup {name} {CABLE}"));
        }
        let line = &lines[self.rng.below(lines.len())];
        fs::write(self.cluster.path("unplugged"), "")?;
        check(self.run(line)? == End::Failure, || format!("{line} has succeeded"))?;
        Ok(fs::remove_file(self.cluster.path("unplugged"))?)
    }

    fn save_snapshot(&mut self) -> Result<()> {
        let file = format!("{}.snap", self.step);
        self.run(&format!("snapshot save {file}"))?;
        self.snapshots.push(file);
        Ok(())
    }

    /// Restores any snapshot, and then the boards, as the manual says.
    fn restore(&mut self, boards: &mut [Board; 3]) -> Result<()> {
        let file = self.snapshots[self.rng.below(self.snapshots.len())].clone();
        let kind = self.rng.below(3);
        let has_lost_disks = kind == 0;
        if has_lost_disks {
            // These keys are all that a restore takes over from the servers' data.
            self.cluster.request("DELETE", "/v1/kv/lictor/revoked-boards/?recurse", "")?;
        }
        if kind == 1 {
            self.attempt(&format!("snapshot restore {file}"))?;
        } else {
            println!("{file} is restored on another computer. The disks were lost: {has_lost_disks}");
            let mut command = self.cluster.manager().command(&format!("snapshot restore ../{file}"));
            output(command.current_dir(self.cluster.path("cluster")))?;
        }
        for board in boards.iter_mut() {
            if !has_lost_disks {
                self.check_dead(board)?;
            }
            if board.hardware.is_some() && self.rng.below(10) == 0 {
                self.remove(board)?;
            }
        }
        let valid = |user: &User| {
            let tokens = boards.iter().flat_map(|board| &board.tokens);
            tokens.filter(|token| user.token(token).is_some()).collect::<BTreeSet<_>>()
        };
        let before = valid(self);
        self.run("device restore")?;
        check(valid(self).is_subset(&before), || "a token has returned although nobody was asked".into())?;
        for board in boards {
            if board.hardware.as_ref().is_some_and(|hardware| self.token(hardware.settings().token).is_some()) {
                self.check_in_service(board)?;
            }
            if let Some(hardware) = &mut board.hardware {
                let line = format!("device restore {}", board.name);
                if self.attempt(&line)? == End::Killed {
                    self.run(&line)?;
                }
                self.connect(hardware).map_err(|why| format!("{} is locked out: {why}", board.name))?;
            } else if board.was_removed_in_ui {
                // Without the servers' disks, only the user knows of that. Otherwise, only its node can be back.
                if !has_lost_disks {
                    self.check_dead(board)?;
                }
                self.run(&format!("device remove {}", board.name))?;
                board.was_removed_in_ui = false;
            } else {
                let node = self.cluster.get(&format!("/v1/catalog/node/{}", board.name))?;
                check(node.is_null(), || format!("a removed board has its node again: {node}"))?;
            }
        }
        Ok(())
    }

    /// A removed or replaced token never works again.
    fn check_dead(&self, board: &Board) -> Result<()> {
        check(board.dead.iter().all(|token| self.token(token).is_none()), || {
            format!("a dead token of {} works", board.name)
        })
    }

    /// A board in service is not locked out, and has the site and the services that the user has named.
    fn check_in_service(&self, Board { name, hardware, facts, .. }: &Board) -> Result<()> {
        let Some(hardware) = hardware else { return Ok(()) };
        let token = self.token(hardware.settings().token).ok_or_else(|| format!("{name} is locked out"))?;
        let roles: Vec<&str> = list(&token["Roles"]).iter().map(|role| text(role, "Name")).collect();
        let site: String = roles.iter().filter_map(|role| role.strip_prefix("lictor-site-")).collect();
        check(roles.contains(&"lictor-board") && facts.site.contains(&site), || {
            format!("{name} has {roles:?}, not {:?}", facts.site)
        })?;
        let policy = self.cluster.get(&format!("/v1/acl/policy/{}", text(&token["Policies"][0], "ID")))?;
        let rules = text(&policy, "Rules").lines();
        let services =
            rules.filter_map(|line| Some(line.strip_prefix("service \"")?.split('"').next()?.to_owned())).collect();
        check(facts.services.is_subset(&services) && services.is_subset(&facts.possible_services), || {
            format!("{name} may register {services:?}")
        })
    }

    /// Returns the flags of a task, and what they name.
    fn draw_settings(&mut self, task: Task) -> Result<(String, Facts)> {
        let mut flags = Vec::new();
        let mut named = Facts::default();
        let value = format!("of-step-{}", self.step);
        let [password, room, site] =
            [(); 3].map(|()| task == Task::Add || task != Task::Rotate && self.rng.below(3) == 0);
        if task == Task::Add {
            flags.push("-remote -heartbeat=15m -wifi=barn".to_owned());
            named.services.insert("thermo".to_owned());
        }
        if password {
            fs::write(self.cluster.path("password"), &value)?;
            flags.push("-wifi-password-file=password".to_owned());
            named.password.insert(value.clone());
        }
        if room {
            flags.push(format!("-node-meta=room:{value}"));
            named.room.insert(value);
        }
        if site {
            flags.push(self.draw_site(&mut named));
        }
        Ok((flags.join(" "), named))
    }

    fn draw_site(&mut self, named: &mut Facts) -> String {
        let site = ["acme", "bolt", ""][self.rng.below(3)];
        named.site.insert(site.to_owned());
        if site.is_empty() { "-no-site".to_owned() } else { format!("-site={site}") }
    }

    /// Most commands write few times, so small numbers are more likely.
    pub fn draw_kill(&mut self) -> Option<Kill> {
        let writes = [2, 5, 14][self.rng.below(3)];
        let kill = Kill { write: self.rng.below(writes), is_done: self.rng.below(2) == 0 };
        (self.rng.below(2) == 0).then_some(kill)
    }

    /// Runs a command that must succeed, unless it is killed.
    fn attempt(&mut self, line: &str) -> Result<End> {
        let kill = self.draw_kill();
        let end = desk::run(&self.cluster, line, kill, || ())?;
        check(end != End::Failure, || format!("{line} has failed")).map(|()| end)
    }

    pub fn run(&self, line: &str) -> Result<End> {
        desk::run(&self.cluster, line, None, || ())
    }

    /// The servers limit how often the node of a board may change.
    pub fn connect(&self, hardware: &mut Hardware) -> Result<()> {
        wait::until("the board to connect", Duration::from_secs(90), || hardware.power_on(&self.cluster))
    }

    pub fn token(&self, secret: &str) -> Option<Value> {
        let answer = self.cluster.server().http.with_token(secret).ask("/v1/acl/token/self").unwrap();
        (answer.status != 403).then(|| serde_json::from_str(&answer.body).unwrap())
    }
}

impl Facts {
    /// Notes what a command is about to change.
    fn allow(&mut self, named: &Facts) {
        self.site.extend(named.site.clone());
        self.password.extend(named.password.clone());
        self.room.extend(named.room.clone());
        self.possible_services.extend(named.services.clone());
    }

    /// Notes that the command has succeeded.
    fn settle(&mut self, named: &Facts) {
        for (own, named) in
            [(&mut self.site, &named.site), (&mut self.password, &named.password), (&mut self.room, &named.room)]
        {
            if !named.is_empty() {
                own.clone_from(named);
            }
        }
        self.services.extend(named.services.clone());
    }

    /// An image has all that the user has ever named.
    pub fn check_image(&self, image: &[u8]) -> Result<()> {
        let settings = Settings::decode(image)?;
        let has_room = settings.node_meta().any(|(key, room)| key == "room" && self.room.contains(room));
        let has_wifi = settings.wifi.name == "barn" && self.password.contains(settings.wifi.password);
        let is_remote = settings.ports.heartbeat_secs() == Some(900) && settings.keys.is_empty();
        let has_key = MoreSettings::decode(image)?.update_keys.len() == 1;
        check(has_room && has_wifi && is_remote && has_key, || {
            format!("the image has the room: {has_room}, Wi-Fi: {has_wifi}, the mode: {is_remote}, the key: {has_key}")
        })
    }
}
