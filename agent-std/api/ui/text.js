// All sentences and messages of the web UI, and the formats of its times and numbers. Short labels, such as “Delete…” or the
// heads of a table, stay in the modules that show them. `later/actions.js` has the texts of the actions that are loaded late.

const number_ = new Intl.NumberFormat('en');
/** Plots have the precision of a 32-bit float. */
const digits = new Intl.NumberFormat('en', { maximumSignificantDigits: 7, roundingPriority: 'morePrecision', maximumFractionDigits: 0 });
const clock = new Intl.DateTimeFormat(undefined, { hour: '2-digit', minute: '2-digit', second: '2-digit', hourCycle: 'h23' });
const day = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'medium', hourCycle: 'h23' });
const DAY = 86_400_000;

/** Invisible characters: control characters except line feed and tab, joiners, and those that change the direction of the text. */
const HIDDEN = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u2069\ufeff\ufff9-\ufffb]/g;

/** Replaces invisible characters by `\u{…}`. @param {string} text */
export function visible(text) {
  return text.replace(HIDDEN, (character) => `\\u{${character.charCodeAt(0).toString(16)}}`);
}

/** @param {number} value */
export const number = (value) => number_.format(value);

/** The value of a reading. @param {number} value @param {string} [unit] */
export const quantity = (value, unit) => `${digits.format(value)}${unit ? ` ${unit}` : ''}`;

/** A number with its noun in singular or plural. @param {number} count @param {string} noun */
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? '' : 's'}`;

/** A duration in at most two units. @param {number} milliseconds */
export function span(milliseconds) {
  const seconds = Math.max(0, Math.floor(milliseconds / 1000));
  /** @type {[number, string][]} */
  const parts = [
    [Math.floor(seconds / 86400), 'd'],
    [Math.floor(seconds / 3600) % 24, 'h'],
    [Math.floor(seconds / 60) % 60, 'min'],
    [seconds % 60, 's'],
  ];
  const first = parts.findIndex(([value]) => value > 0);
  if (first < 0) return 'now';
  // Minutes are shown without seconds, which would change all the time.
  const shown = parts.slice(first, first === 2 ? 3 : first + 2).filter(([value]) => value > 0);
  return shown.map(([value, unit]) => `${value} ${unit}`).join(' ');
}

/** The time of day, with the date if it was more than 12 hours ago. @param {number} at Unix milliseconds @param {number} now */
export const moment = (at, now) => (now - at < DAY / 2 ? clock : day).format(at);

/** Hour and minute. @param {number} at Unix milliseconds */
export const hour = (at) => clock.format(at).slice(0, 5);

/** Date and time. @param {number} at Unix milliseconds */
export const exact = (at) => day.format(at);

/** @param {number} seconds */
export const milliseconds = (seconds) => `${(seconds * 1000).toFixed(seconds < 0.01 ? 2 : 0)} ms`;

/** Titles of pages and tables, by their names in addresses and in the API. @type {Record<string, string>} */
export const titles = {
  overview: 'Overview',
  services: 'Services',
  nodes: 'Nodes',
  boards: 'Boards',
  devices: 'Devices',
  history: 'History',
  alerts: 'Alerts',
  watch: 'Watch a URL or port',
  intentions: 'Intentions',
  intention: 'Intention',
  kv: 'Keys',
  acls: 'ACLs',
  tokens: 'Tokens',
  token: 'Token',
  policies: 'Policies',
  policy: 'Policy',
  roles: 'Roles',
  role: 'Role',
  settings: 'Settings',
  search: 'Search everything',
  sessions: 'Sessions',
  queries: 'Prepared queries',
  maintenance: 'in maintenance',
};

/** Why there is no page for some addresses of Consul's web UI. @type {Record<string, string>} */
const LACKING = {
  peers: 'Lictor has no cluster peering.',
};

export const say = {
  // The connection to the agent, and its answers.
  live: 'live',
  polling: 'every 5 s',
  outOfDate: 'out of date',
  lost: 'connection lost',
  failing: 'request failed',
  readOnly: 'Read only',
  waiting: (/** @type {string} */ what) => `Still waiting for ${what} …`,
  age: (/** @type {string} */ age) => `Last updated ${age} ago.`,
  lostLong: 'The agent is not responding. This page retries automatically.',
  incomplete: 'The response is incomplete.',
  unapplied: (/** @type {string} */ settings) => `Restart this agent to apply its changed settings: ${settings}`,
  failed: (/** @type {number} */ status) => `The agent returned an error (${status}):`,
  busy: 'The agent allows no more connections from this computer (http_max_conns_per_client). This page retries in 30 s.',
  noLeader: (/** @type {string} */ since) => (since ? `No leader since ${since}.` : 'No leader.'),
  leaderless: 'no leader',
  perhapsCutOff: 'This agent may only have lost its connection to the servers.',
  failedServers: (/** @type {string[]} */ names) => `No answer: ${names.join(', ')}.`,
  recover: 'How to recover',
  manual: 'Manual',
  noServers: 'This agent knows no servers. These are the members that it sees in gossip:',
  noPath: (/** @type {string} */ dc) => `The datacenter ${dc} cannot be reached from here.`,
  forbidden: 'Permission denied: your token may not read this.',
  lacks: (/** @type {string} */ right) => `This needs a token with the permission ${right}.`,
  right: (/** @type {string} */ resource, name = '', access = 'write') => (resource === 'on_call' ? 'on_call:write or operator:write' : `${resource}:${access}${name && ` on ${name}`}`),
  remoteFrom: (/** @type {string} */ source) => `remote from ${source}`,
  remember: 'Remember on this device',
  notLoggedIn: 'You are not logged in, so you only see what the anonymous token may read.',
  unseen: 'Your token cannot read anything in this datacenter. Log in with another one.',
  logIn: 'ACLs are on: log in with the secret ID of a token.',
  badToken: 'No such token: its secret is wrong, or it has expired or was deleted. Log in with another one.',
  noAccess: 'no access',
  gone: (/** @type {string} */ what, hasAcls = false) => `${what} is not in the catalog${hasAcls ? ', or your token may not read it' : ''}.`,
  old: 'The agent has a different version of the web UI:',
  noPage: (/** @type {string} */ name) => LACKING[name] ?? `There is no page “${name}”.`,

  // All pages.
  unsaved: 'Discard your unsaved changes?',
  done: (/** @type {string} */ action) => `${action}: done`,
  /** The agent's advice for terminals, and what a page says instead. */
  advice: [['`lictor history` lists all, and `', '`'], ['remove it with `lictor device remove`', 'remove it on its page'], ['`lictor notify test` on that server', 'A test message from the page Alerts of that server']],
  copied: 'Copied',
  selected: 'Selected: copy it with the keyboard',
  shortcuts: [
    ['/', 'search in this page, or everywhere'],
    ['g then o', 'overview'],
    ['g then s', 'services'],
    ['g then n', 'nodes'],
    ['g then b', 'boards'],
    ['g then d', 'devices'],
    ['g then h', 'history'],
    ['g then a', 'alerts'],
    ['g then i', 'intentions'],
    ['g then k', 'keys'],
    ['↑ ↓', 'in a table: the row above or below'],
    ['?', 'this list'],
  ],

  // Lists.
  example: 'Search, e.g. -status:passing',
  changed: (/** @type {number} */ count) => `${counted(count, 'change')}: show`,
  noMatch: 'Nothing matches this search.',
  noServices: 'There are no services that your token can read. To register one:',
  noBoards: 'There are no boards in this datacenter. To provision one:',
  noDevices: 'There are no devices in this datacenter. To add a sleeping device:',
  keysNotSearched: 'Keys were not searched: your token may not list them.',

  // The overview.
  groupBy: 'Group by',
  lastDay: 'Problems in the last 24 hours',
  problemsSince: (/** @type {string} */ time) => `Problems since ${time}`,
  quietDay: 'No check has failed.',
  nodesThen: (/** @type {number} */ critical, /** @type {number} */ warning, /** @type {number} */ unknown) =>
    [critical && `${counted(critical, 'node')} critical`, warning && `${counted(warning, 'node')} with warnings`, unknown && `${counted(unknown, 'node')} unknown`].filter(Boolean).join(', ') || 'no problems',
  worst: (/** @type {string} */ time, /** @type {string} */ what) => `Peak at ${time}: ${what}. Select a time for details.`,
  chooseTime: 'Time',
  wholeHistory: 'Open the history',
  allProblems: 'Show all',

  // Checks, services and nodes.
  partial: 'ACLs hide some nodes or services from your token, including their problems.',
  noneSeen: 'No known problems, but this view is incomplete.',
  noneKnown: 'no known problems',
  cluster: 'cluster',
  unknown: (/** @type {number} */ count) => `, ${number(count)} unknown`,
  allPass: 'All checks pass.',
  latest: (/** @type {number} */ shown, /** @type {number} */ all) => `The latest ${number(shown)} of ${counted(all, 'problem')}.`,
  healthy: (/** @type {number} */ healthy, /** @type {number} */ all) => `${number(healthy)} of ${number(all)} healthy`,
  warned: (/** @type {number} */ all) => `${number(all)} of ${number(all)} healthy, with a warning`,
  registered: 'since registration,',
  noReport: 'no report yet',
  notRun: 'has not run yet',
  unstable: (/** @type {number} */ count, /** @type {string} */ time) => `unstable: ${number(count)} changes in ${time}`,
  nodeFailed: 'no answer',
  failedCause: 'The other members do not reach it. Check its power and its network.',
  affected: (/** @type {number} */ services, /** @type {number} */ down) => `${counted(services, 'service')} affected${down ? `, ${down === services ? '' : `${number(down)} of them `}down` : ''}:`,
  others: (/** @type {number} */ count) => ` and ${number(count)} more`,
  cannotRegister: 'cannot register',
  outdatedNode: 'This node cannot register. Its services and its other checks may be missing or out of date.',
  lastKnown: 'last known',
  deadNode: 'This node does not answer. Its other checks show their last known status.',
  onNodes: (/** @type {number} */ nodes) => `on ${counted(nodes, 'node')}`,
  versions: 'Agent versions:',
  heldBack: (/** @type {string} */ feature, /** @type {string} */ needs) => `To use ${feature}, these servers need ${needs}:`,
  behind: (/** @type {number} */ entries) => (entries > 0 ? `${number(entries)} ${entries === 1 ? 'entry' : 'entries'} behind` : 'up to date'),
  noQueries: 'There are no prepared queries that your token can read. A query finds the nearest healthy instances of a service, also in other datacenters.',
  nearest: (/** @type {number} */ count) => `the ${number(count)} nearest datacenters`,
  allSessions: 'Applications use sessions to hold locks on keys.',
  noChanges: 'No check has changed yet.',
  noChecks: 'This node has no checks.',
  noHistory: 'Check history is not available: only Lictor servers store it.',
  never: 'Its status has not changed since it was registered.',
  kept: 'The last 16 changes of each check are stored.',
  tolerance: (/** @type {number} */ servers) => (servers > 0 ? `The cluster tolerates the failure of ${counted(servers, 'server')}.` : 'The cluster cannot tolerate a server failure.'),
  unhealthy: (/** @type {string} */ time) => `unhealthy for ${time}`,
  instanceOf: (/** @type {string} */ service) => `an instance of ${service}`,
  removeInstance: (/** @type {string} */ node, /** @type {string} */ id) => `Deregister ${id}? Its node ${node} has no live agent.`,
  removeNode: (/** @type {string} */ node, /** @type {number} */ services) => `Remove ${node}${services ? ` and its ${counted(services, 'service')}` : ''} from the catalog?`,
  forceLeave: (/** @type {string} */ node) => `${node} does not answer. Mark it as having left the cluster?`,
  maintenance: 'Maintenance mode removes a node’s services from DNS. Run these commands on the node itself:',
  startMaintenance: 'Remove this node’s services from DNS and from queries for healthy instances until you end maintenance?',
  reason: 'Reason (optional)',
  endMaintenance: 'Return this node’s services to DNS and to queries for healthy instances?',
  distance: (/** @type {string} */ time) => `${time} from this agent`,
  noSessions: 'No sessions.',
  endSession: (/** @type {string} */ session) => `End the session ${session}? It loses all its locks.`,
  deletesKeys: 'its keys are deleted',
  releasesLocks: 'its locks are released',
  noTrips: 'Not known yet.',
  liveness: 'Agent liveness',
  noDns: 'none: this name is not valid in DNS',

  // History and silences.
  noHistoryYet: 'Nothing is recorded yet. The leader records a new node or service within seconds.',
  historyFailed: 'The history cannot be read:',
  noEvents: 'No problem, restart or OTA update is recorded.',
  completeSince: (/** @type {string} */ time) => `This history is complete since ${time}.`,
  moreHistory: (/** @type {number} */ count) => `These are the latest ${number(count)} entries. A shorter range shows earlier ones.`,
  days: (/** @type {number} */ days) => (days === 1 ? '24 hours' : `${days} days`),
  slices: /** @type {Record<string, string>} */ ({ d: 'down', w: 'with a problem', m: 'in maintenance', '?': 'unknown', u: 'up' }),
  allSites: 'All sites',
  noEntriesThen: 'Nothing is recorded that matches.',
  badRange: 'The range must end after it begins.',
  ofKnown: 'of the known time',
  parts: /** @type {Record<string, string>} */ ({ Up: 'up', Down: 'down', Planned: 'in maintenance', Unknown: 'unknown' }),
  soFar: (/** @type {string} */ time) => `${time} so far`,
  silenced: 'silenced',
  partlySilenced: 'partly silenced',
  silencedUntil: (/** @type {string} */ time) => `No alerts until ${time}.`,
  aboutSilence: 'A silence stops alerts. Statuses and DNS do not change, and a problem that outlasts it causes an alert.',
  theseChecks: (/** @type {number} */ count, /** @type {string} */ nodes) => `these ${count} checks on ${nodes}`,
  everywhere: (/** @type {string} */ what, /** @type {boolean} */ isOfService) => `${what}${isOfService ? ' on all nodes' : ''}, also those that are not in this row`,
  endSilence: (/** @type {string} */ what) => `Send alerts for ${what} again?`,
  /** The titles of problems whose kinds are spelled otherwise, as in `ProblemKind::title`. */
  kinds: new Map([['failed', 'no answer'], ['never-joined', 'never joined'], ['restarts', 'keeps restarting'], ['crash-loop', 'crash loop'], ['late', 'late heartbeat'], ['nat', 'NAT timeout'], ['unknown-boards', 'refused boards'], ['unheard', 'no gateway'], ['unchecked', 'not checked'], ['invalid-watch', 'invalid watch'], ['refused', 'token refused'], ['update', 'OTA update'], ['split', 'split cluster'], ['disk', 'disk full'], ['disk-failure', 'disk failure'], ['lost-data', 'lost data'], ['config', 'config file'], ['root', 'root certificate'], ['mesh', 'service mesh'], ['local-name', '.local name'], ['lan-port', 'LAN port'], ['broker', 'MQTT broker'], ['delivery', 'alert delivery']]),

  // Boards and devices.
  neverJoined: 'never joined',
  keepsRestarting: 'keeps restarting',
  logs: 'Only the ELF file of its firmware can decode a board’s log. This prints its latest lines, also those before its last restart:',
  watched: (/** @type {string} */ agent, /** @type {string} */ interval) => `${agent ? `The agent ${agent} checks` : 'The servers check'} this every ${interval.replace(/m0s$/, 'min').replace(/\d(?=[a-z])/, '$& ')}:`,
  noReading: 'Reading…',
  oldValues: 'The values below are the last known ones.',
  byCable: 'flashed by cable',
  missed: (/** @type {string} */ time) => `no report since ${time}`,
  updated: (/** @type {number} */ done, /** @type {number} */ all) => `${number(done)} of ${counted(all, 'board')} updated`,
  idle: ', none updating now',
  removeMqtt: 'Delete its discovery messages from the broker, and the gateway removes it. If no gateway is connected, also run:',
  removeSleeping: 'This command removes its node and revokes its key:',

  // Settings.
  open: 'ACLs are off: anyone who can reach this port can read and change everything.',
  noToken: 'This page uses no token.',
  secret: 'Secret ID',
  aboutAcls: 'How to enable ACLs',
  hasToken: (/** @type {boolean} */ remembered) => `This page uses a token${remembered ? ', which is remembered on this device' : ' until this tab is closed'}.`,
  oneKey: 'Single-key shortcuts (press ? for a list)',
  dashboard: 'Dashboard URL for services. It may contain {{Service.Name}} and {{Datacenter}}',

  // Keys.
  noKeys: 'There are no keys that your token can read.',
  emptyFolder: 'This folder has no keys that your token can read.',
  noAddress: 'not addressable over HTTP',
  picked: (/** @type {number} */ count) => `${number(count)} selected`,
  badName: 'A key needs a name without empty parts, and without “.” and “..” as parts.',
  saved: 'Saved.',
  deleted: 'Deleted.',
  deleteKey: (/** @type {string} */ key) => `Delete “${key}”?`,
  keyExists: (/** @type {string} */ key) => `“${key}” already exists.`,
  keyChanged: 'Someone else has changed this key.',
  keyChangedMeanwhile: 'Someone else changed this key while you were editing.',
  keyDeleted: 'Someone else has deleted this key.',
  valueChanged: 'The value has changed',
  notText: 'This value is not text, and cannot be edited here.',
  invisible: 'This value has invisible characters.',
  notJson: (/** @type {string} */ why) => `JSON: ${why}`,
  place: (/** @type {number} */ line, /** @type {number} */ column, /** @type {string} */ what) => `line ${line}, column ${column}: ${what}`,
  largeFlags: (/** @type {string} */ key) => `The flags of “${key}” are too large for a browser. Use lictor kv.`,

  // Several keys at once.
  isThere: (/** @type {string} */ key) => `“${key}” already exists`,
  isChanged: (/** @type {string} */ key) => `“${key}” has been changed by someone else.`,
  isBad: (/** @type {string} */ key) => `“${key}” has empty parts, “.” or “..”: it is not addressable over HTTP.`,
  isOwn: (/** @type {string} */ key) => `“${key}” is one of the selected keys: choose another name.`,
  areLocked: (/** @type {number} */ count) => `${counted(count, 'key')} of these ${count === 1 ? 'is' : 'are'} locked. Locks cannot move.`,
  manyRequests: (/** @type {number} */ count) => `This takes ${count} requests, so it is not atomic: others may see partial results, and if one request fails, earlier ones are not rolled back.`,
  partlyDone: (/** @type {string} */ why, /** @type {number} */ done, /** @type {number} */ all) => `${why}. ${done} of ${all} requests are done.`,
  typeToConfirm: (/** @type {string} */ word) => `Type “${word}” to confirm:`,
  deleteOne: (/** @type {string} */ key) => `Delete “${key}”?`,
  deleteMany: (/** @type {number} */ count, /** @type {string} */ folder) => `Delete ${counted(count, 'key')}${folder && ` below “${folder}”`}?`,
  noUndo: 'This cannot be undone.',
  keysDeleted: (/** @type {number} */ count) => `${counted(count, 'key')} deleted.`,
  keysExported: (/** @type {number} */ count) => `${counted(count, 'key')} exported`,
  keysWritten: (/** @type {number} */ count) => `${counted(count, 'key')} written`,
  replace: 'Overwrite existing keys',
  exportFile: 'File from “lictor kv export”',
  importNames: 'Keys are imported under their names in the file.',
  noJson: (/** @type {string} */ file, /** @type {string} */ why) => `${file} is not valid JSON: ${why}`,
  noExport: (/** @type {string} */ file) => `${file} is not a key export. Expected a list of objects with “key”, “flags” and “value”, the value in base64.`,

  // Intentions.
  meshOff: 'The service mesh is off in this datacenter, so intentions have no effect. This setting on all servers of the primary datacenter turns it on:',
  firstDecides: 'The first matching intention decides.',
  unnamed: (/** @type {boolean} */ allowed) => `If no intention matches, connections are ${allowed ? 'allowed' : 'denied'}.`,
  unknownDefault: 'Without one, the default applies, which could not be determined.',
  noIntentions: 'There are no intentions that your token can read. To allow web to call db:',
  noIntentionsHere: 'No intention applies to this service.',
  mayCall: 'May one service call another?',
  decidedBy: 'This intention decides:',
  noRule: 'No intention matches, so the default applies.',
  unknownRule: 'The deciding intention could not be determined.',
  intentionGone: 'There is no such intention, or your token cannot read it.',
  source: ['Source', 'The service that calls. * stands for all services.'],
  destination: ['Destination', 'The service that is called. * stands for all services.'],
  description: ['Description', 'Why this intention exists.'],
  deleteIntention: (/** @type {string} */ name) => `Delete “${name}”? The next matching intention or the default then applies.`,

  // ACLs.
  aclsOff: 'ACLs are off in this datacenter: there are no tokens, policies and roles.',
  noAclPage: (/** @type {string} */ kind) => `There is no page for “${kind}”: use the lictor acl commands.`,
  asAnybody: 'This page uses no token: it shows what the anonymous token may read.',
  noEntries: 'There are none that your token can read.',
  entryChanged: 'Someone else changed this while you were editing. Saving overwrites their changes.',
  nameRule: 'Letters, digits, - and _',
  serviceIdentities: ['Services that it may register and find', 'One service per line. “web dc1,dc2” limits it to these datacenters.'],
  nodeIdentities: ['Nodes that it may register', 'One node per line, with its datacenter: n17 dc1'],
  datacenters: ['Datacenters', 'Comma-separated names. Empty means all.'],
  choose: 'choose…',
  isLocal: 'only valid in this datacenter',
  expires: 'Valid',
  lifetimes: { '': 'until it is deleted', '1h': 'for an hour', '8h': 'for 8 hours', '24h': 'for a day' },
  clone: 'Create another token with the same permissions?',
  cloneOf: (/** @type {string} */ name) => `Clone of ${name}`,
  deleteOwnToken: 'This is the token that this page uses. Delete it?',
  deleteEntry: (/** @type {string} */ name) => `Delete “${name}”? Clients that use it lose this access.`,
  anonymous: 'Applies to requests without a token.',
  useToken: 'Use this token until you close the tab?',
  inUse: 'in use by this page',
};
