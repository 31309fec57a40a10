// All sentences and messages of the web UI, and the formats of its times and numbers. Short labels, such as “Delete…” or the
// heads of a table, stay in the modules that show them.

const number_ = new Intl.NumberFormat('en');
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
  lost: 'connection lost',
  failing: 'no answer',
  readOnly: 'Read only',
  waiting: (/** @type {string} */ what) => `Still waiting for ${what} …`,
  age: (/** @type {string} */ age) => `This is ${age} old.`,
  lostLong: 'The agent does not answer. This page tries again by itself.',
  incomplete: 'The answer is incomplete.',
  unapplied: (/** @type {string} */ settings) => `Restart this agent to apply its changed settings: ${settings}`,
  failed: (/** @type {number} */ status) => `The agent answered with an error (${status}):`,
  busy: 'The agent allows no more connections from this computer (http_max_conns_per_client). This page tries again after 30 s.',
  noLeader: (/** @type {string} */ since) => (since ? `No leader since ${since}.` : 'No leader.'),
  leaderless: 'no leader',
  perhapsCutOff: 'Perhaps only this agent is cut off from the servers.',
  failedServers: (/** @type {string[]} */ names) => `Failed: ${names.join(', ')}.`,
  recover: 'How to recover',
  manual: 'Manual',
  noServers: 'This agent knows no servers. These are the nodes as gossip sees them:',
  noPath: (/** @type {string} */ dc) => `The datacenter ${dc} cannot be reached from here.`,
  forbidden: 'The token in use may not read this.',
  lacks: (/** @type {string} */ right) => `This needs a token with the right ${right}.`,
  remember: 'remember on this computer',
  notLoggedIn: 'Nobody is logged in: these pages only show what everybody may see.',
  unseen: 'The token in use may see nothing of this datacenter. Log in with another one.',
  logIn: 'ACLs are on: log in with a token’s secret.',
  badToken: 'No such token: its secret is wrong, or it has expired or was deleted. Log in with another one.',
  noAccess: 'no access',
  gone: (/** @type {string} */ what) => `${what} is not in the catalog any more, or never was.`,
  old: 'This agent has another version of these pages by now:',
  noPage: (/** @type {string} */ name) => LACKING[name] ?? `There is no page “${name}”.`,

  // All pages.
  unsaved: 'What you have typed is not saved. Leave it?',
  done: (/** @type {string} */ action) => `${action}: done`,
  copied: 'Copied',
  selected: 'Selected: copy it with the keyboard',
  shortcuts: [
    ['/', 'search in this page, or everywhere'],
    ['g then o', 'overview'],
    ['g then s', 'services'],
    ['g then n', 'nodes'],
    ['g then b', 'boards'],
    ['g then d', 'devices'],
    ['g then i', 'intentions'],
    ['g then k', 'keys'],
    ['↑ ↓', 'in a table: the row above or below'],
    ['?', 'these keys'],
  ],

  // Lists.
  example: 'Search, e.g. tag:v2 -status:passing',
  changed: (/** @type {number} */ count) => `${counted(count, 'change')}: show`,
  noMatch: 'Nothing matches this search.',
  noServices: 'No services are registered in this datacenter, or none that the token in use may see. This command registers one:',
  noBoards: 'No node of this datacenter is a board with the firmware of Lictor. This command gives one its settings:',
  noDevices: 'No device reports to a gateway of this datacenter. This command adds one that sleeps:',
  keysNotSearched: 'Keys were not searched: the token in use may not list them.',

  // The overview.
  groupBy: 'Group by',
  lastDay: 'Problems in the last 24 hours',
  quietDay: 'No node had a problem.',
  nodesThen: (/** @type {number} */ critical, /** @type {number} */ warning, /** @type {number} */ unknown) =>
    [critical && `${counted(critical, 'node')} critical`, warning && `${counted(warning, 'node')} with warnings`, unknown && `${counted(unknown, 'node')} unknown`].filter(Boolean).join(', ') || 'no problems',
  worst: (/** @type {string} */ time, /** @type {string} */ what) => `Most at ${time}: ${what}. Choose a time to see what happened.`,
  chooseTime: 'Time',
  noChangesThen: 'The changes until then are not kept any more.',
  allProblems: 'Show all',

  // Checks, services and nodes.
  partial: 'ACLs hide nodes or services from the token in use, and their problems, too.',
  noneSeen: 'No problem is known among what can be seen.',
  cluster: 'cluster',
  unknown: (/** @type {number} */ count) => `, ${number(count)} unknown`,
  allPass: 'All checks pass.',
  latest: (/** @type {number} */ shown, /** @type {number} */ all) => `The latest ${number(shown)} of ${counted(all, 'problem')}.`,
  healthy: (/** @type {number} */ healthy, /** @type {number} */ all) => `${number(healthy)} of ${number(all)} healthy`,
  warned: (/** @type {number} */ all) => `${number(all)} of ${number(all)} healthy, with a warning`,
  registered: 'since it was registered,',
  noReport: 'no report yet',
  notRun: 'has not run yet',
  dayAgo: '24 hours ago',
  unstable: (/** @type {number} */ count, /** @type {string} */ time) => `unstable: ${number(count)} changes in ${time}`,
  nodeFailed: 'does not answer',
  affected: (/** @type {number} */ services, /** @type {number} */ down) => `${counted(services, 'service')} affected${down ? `, ${down === services ? '' : `${number(down)} of them `}down` : ''}:`,
  others: (/** @type {number} */ count) => ` and ${number(count)} more`,
  cannotRegister: 'cannot register',
  outdatedNode: 'This node cannot register. Its services and its other checks may be missing or out of date.',
  lastKnown: 'last known',
  deadNode: 'This node does not answer. What its other checks say is what was last known.',
  onNodes: (/** @type {number} */ nodes) => `on ${counted(nodes, 'node')}`,
  versions: 'Versions of all agents:',
  behind: (/** @type {number} */ entries) => (entries > 0 ? `${number(entries)} ${entries === 1 ? 'entry' : 'entries'} behind` : 'up to date'),
  noQueries: 'There are no prepared queries that the token in use may see. A query finds the nearest healthy instances of a service, also in other datacenters.',
  nearest: (/** @type {number} */ count) => `the ${number(count)} nearest datacenters`,
  allSessions: 'Programs hold locks on keys with sessions.',
  noChanges: 'No check has changed yet.',
  noChecks: 'This node has no checks.',
  noHistory: 'The servers of this datacenter keep no history of checks, so nobody knows since when. Servers of Lictor do.',
  never: 'Its status has not changed since it was registered.',
  kept: '16 changes of each check are kept.',
  tolerance: (/** @type {number} */ servers) => (servers > 0 ? `${counted(servers, 'server')} may fail.` : 'No server may fail: without it there is no leader.'),
  unhealthy: (/** @type {string} */ time) => `unhealthy for ${time}`,
  late: (/** @type {string} */ time) => `last heard of the leader ${time} ago`,
  instanceOf: (/** @type {string} */ service) => `an instance of ${service}`,
  removeInstance: (/** @type {string} */ node, /** @type {string} */ id) => `${node} is not there any more. Shall ${id} go from the catalog?`,
  removeNode: (/** @type {string} */ node, /** @type {number} */ services) => `${node} is no member of this cluster. Shall it go from the catalog, with its ${counted(services, 'service')}?`,
  forceLeave: (/** @type {string} */ node) => `${node} does not answer. Shall the others take it for a node that has left?`,
  maintenance: 'Only the node itself takes this, on its own machine. Nobody is sent to its services then:',
  startMaintenance: 'Shall nobody be sent to this node’s services until you end its maintenance?',
  reason: 'Reason, which your colleagues see',
  endMaintenance: 'Shall others be sent to this node’s services again?',
  distance: (/** @type {string} */ time) => `${time} from this agent`,
  noSessions: 'No sessions.',
  endSession: (/** @type {string} */ session) => `Shall the session ${session} end? Whoever holds locks with it loses them.`,
  deletesKeys: 'its keys are deleted',
  releasesLocks: 'its locks are released',
  noTrips: 'Not known yet.',

  // Settings.
  open: 'ACLs are off: whoever reaches this port of the agent can read and change everything.',
  noToken: 'This page uses no token.',
  secret: 'Token’s secret',
  aboutAcls: 'How to turn ACLs on',
  hasToken: (/** @type {boolean} */ remembered) => `This page uses a token${remembered ? ', which is remembered on this computer' : ' until this tab is closed'}.`,
  oneKey: 'one-key shortcuts; “?” lists them',
  dashboard: 'Address of your own dashboard for a service, with {{Service.Name}} and {{Datacenter}}',

  // Keys.
  noKeys: 'The store has no keys, or none that the token in use may see. This command writes one:',
  emptyFolder: 'This folder has no keys that the token in use may see.',
  noAddress: 'HTTP cannot address it',
  picked: (/** @type {number} */ count) => `${number(count)} selected`,
  badName: 'A key needs a name without empty parts, and without “.” and “..” as parts.',
  saved: 'Saved.',
  deleted: 'Deleted.',
  deleteKey: (/** @type {string} */ key) => `Shall “${key}” be deleted?`,
  keyExists: (/** @type {string} */ key) => `“${key}” exists already.`,
  keyChanged: 'Somebody else has changed this key.',
  keyChangedMeanwhile: 'Somebody else has changed this key in the meantime.',
  keyDeleted: 'Somebody else has deleted this key.',
  valueChanged: 'The value has changed',
  notText: 'This value is no text, and cannot be edited here.',
  invisible: 'This value has invisible characters.',
  notJson: (/** @type {string} */ why) => `JSON: ${why}`,
  place: (/** @type {number} */ line, /** @type {number} */ column, /** @type {string} */ what) => `line ${line}, column ${column}: ${what}`,
  largeFlags: (/** @type {string} */ key) => `The flags of “${key}” are larger than browsers can count. Use lictor kv.`,

  // Several keys at once.
  isThere: (/** @type {string} */ key) => `“${key}” is there already`,
  isChanged: (/** @type {string} */ key) => `“${key}” has been changed by somebody else.`,
  isBad: (/** @type {string} */ key) => `“${key}” has empty parts, “.” or “..”: HTTP could not address it.`,
  isOwn: (/** @type {string} */ key) => `“${key}” is one of the keys themselves: choose another name.`,
  areLocked: (/** @type {number} */ count) => `${counted(count, 'key')} of these ${count === 1 ? 'is' : 'are'} locked. Locks cannot move.`,
  manyRequests: (/** @type {number} */ count) => `This takes ${count} requests, which are no one transaction: others may see a part of it, and if one fails, those before it stay done.`,
  partlyDone: (/** @type {string} */ why, /** @type {number} */ done, /** @type {number} */ all) => `${why}. ${done} of ${all} requests are done.`,
  typeToConfirm: (/** @type {string} */ word) => `Type “${word}” to confirm:`,
  deleteOne: (/** @type {string} */ key) => `Delete “${key}”?`,
  deleteMany: (/** @type {number} */ count, /** @type {string} */ folder) => `Delete ${counted(count, 'key')}${folder && ` below “${folder}”`}?`,
  noUndo: 'That cannot be undone.',
  keysDeleted: (/** @type {number} */ count) => `${counted(count, 'key')} deleted.`,
  keysExported: (/** @type {number} */ count) => `${counted(count, 'key')} exported`,
  keysWritten: (/** @type {number} */ count) => `${counted(count, 'key')} written`,
  replace: 'replace keys that are there already',
  exportFile: 'A file of “kv export”',
  importNames: 'Its keys are written under the names that they have there.',
  noJson: (/** @type {string} */ file, /** @type {string} */ why) => `${file} is no JSON: ${why}`,
  noExport: (/** @type {string} */ file) => `${file} is no export of keys: that is a list of objects with “key”, “flags” and “value”, the value in base64.`,

  // Intentions.
  meshOff: 'The service mesh is off in this datacenter, so intentions have no effect. This setting on all servers of the primary datacenter turns it on:',
  firstDecides: 'The first intention that fits a connection decides.',
  unnamed: (/** @type {boolean} */ allowed) => `Between services that no intention names, connections are ${allowed ? 'allowed' : 'denied'}.`,
  unknownDefault: 'Without one, the default applies, which this page could not find out.',
  noIntentions: 'There are no intentions that the token in use may see. This command lets web call db:',
  noIntentionsHere: 'No intention concerns this service.',
  mayCall: 'May one service call another?',
  decidedBy: 'This intention decides:',
  noRule: 'No intention fits, so the default applies.',
  unknownRule: 'This page could not find out which intention decides.',
  intentionGone: 'There is no such intention, or the token in use may not see it.',
  source: ['Source', 'The service that calls. * stands for all services.'],
  destination: ['Destination', 'The service that is called. * stands for all services.'],
  description: ['Description', 'Why this intention is there, for your colleagues.'],
  deleteIntention: (/** @type {string} */ name) => `Shall “${name}” be deleted? Then a weaker intention decides, or the default.`,

  // ACLs.
  aclsOff: 'ACLs are off in this datacenter: there are no tokens, policies and roles.',
  noAclPage: (/** @type {string} */ kind) => `There is no page for “${kind}”: lictor acl has commands for all of ACLs.`,
  asAnybody: 'This page uses no token: it shows what everybody may see.',
  noEntries: 'There are none that the token in use may see.',
  entryChanged: 'Somebody else has changed this in the meantime. Saving replaces that.',
  nameRule: 'Letters, digits, - and _',
  serviceIdentities: ['Services that it may register and find', 'One service per line. “web dc1,dc2” limits it to these datacenters.'],
  nodeIdentities: ['Nodes that it may register', 'One node per line, with its datacenter: n17 dc1'],
  datacenters: ['Datacenters', 'Names with commas between them. Empty means all.'],
  choose: 'choose…',
  isLocal: 'only valid in this datacenter',
  expires: 'Valid',
  lifetimes: { '': 'until it is deleted', '1h': 'for an hour', '8h': 'for 8 hours', '24h': 'for a day' },
  clone: 'Shall there be another token that may do the same?',
  cloneOf: (/** @type {string} */ name) => `Clone of ${name}`,
  deleteOwnToken: 'This is the token that this page uses. Delete it?',
  deleteEntry: (/** @type {string} */ name) => `Shall “${name}” be deleted? Whoever uses it loses what it allows.`,
  anonymous: 'What everybody may do who sends no token.',
  useToken: 'Shall this page use this token until the tab is closed?',
  inUse: 'in use by this page',
};
