// Emulates the Wi-Fi chip CYW43439 for firmware with the crate `cyw43`: its bus, the memory to which its own firmware is
// loaded, and the messages that this firmware would exchange. One or two Wi-Fi networks are in reach, on the same cable.
// The chip accepts any firmware, and none of it runs.
//
// Nothing here knows how well a radio works: frames are sent and received without delay or loss.

/** What a transfer talks to. */
const [BUS, BACKPLANE, FRAMES] = [0, 1, 2];

// Registers of the bus, and bits in them.
const CONTROL = 0x00;
const INTERRUPT = 0x04;
const INTERRUPT_ENABLE = 0x06;
const STATUS = 0x08;
const TEST = 0x14;
/** Bytes that come before an answer of the backplane. */
const DELAY = 0x1d;
const WORDS_OF_32_BITS = 1;
const HAS_FRAME = 1 << 5;
const IS_READY = 1 << 5;
const FRAME_WAITS = 1 << 8;
const FRAME_LENGTH = 9;

// Registers of the backplane itself. All other addresses of it are in a window of the chip's memory.
const OWN = 0x10000;
const WINDOW = 0x1000a;
const CLOCK = 0x1000e;
const WINDOW_SIZE = 0x8000;
const ALP_REQUEST = 1 << 3;
const ALP_AVAILABLE = 1 << 6;
const HT_AVAILABLE = 1 << 7;

// The chip's memory.
const RAM = 512 << 10;
const CHIP_ID = 0x18000000;
/** Whether the chip's processor has a clock, and whether it is held in reset. */
const PROCESSOR_CLOCK = 0x18103408;
const PROCESSOR_RESET = 0x18103800;

// Kinds of frames on the bus, and the length of their headers.
const [COMMAND, EVENT, DATA] = [0, 1, 2];
const HEADER = 12;
const COMMAND_HEADER = 16;
const DATA_HEADER = 4;
/** How many frames the board may send before it hears from the chip again. */
const CREDIT = 8;
/** Frames for the board that the chip can hold. */
const ROOM = 32;

// Commands.
const SET_SSID = 26;
const DISASSOC = 52;
const GET_RSSI = 127;
const SET_WSEC = 134;
const GET_VAR = 262;
const SET_VAR = 263;
const SET_WSEC_PMK = 268;

/** Where the answer to a command says that the chip refuses it. The driver panics then. */
const REFUSED = 12;

// Events, each with the values of its fields that matter.
const WITHOUT = { flags: 0, status: 0, reason: 0 };
const FOUND = { ...WITHOUT, type: 3 }; // AUTH
const LINKED = { ...WITHOUT, type: 16, flags: 1 }; // LINK
const LOST = { ...WITHOUT, type: 16, reason: 1 };
const HAS_KEYS = { ...WITHOUT, type: 46, status: 6 }; // PSK_SUP
const WRONG_PASSWORD = { ...WITHOUT, type: 46, status: 8, reason: 15 };
const ASSOCIATED = { ...WITHOUT, type: 1 }; // JOIN
const JOINED = { ...WITHOUT, type: 0 }; // SET_SSID
const NO_NETWORK = { ...WITHOUT, type: 0, status: 3 };
/** Nanoseconds until the first event after a command to join, and between events. */
const [SEARCH, PAUSE] = [500e6, 5e6];

const view = (bytes) => new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
const text = (bytes) => Buffer.from(bytes).toString('latin1');

export class Cyw43439 {
  /** What a command to join has set. */
  #wanted = { isOpen: true, password: '' };
  #inReach = true;
  #second = { name: '', password: '' };
  /** Whether the last command to join was for the second network. */
  #isInSecond = false;
  /** Whether the first network passes frames on. */
  hasUplink = true;
  /** Events that have not been sent yet. */
  #events = [];

  /**
   * - `clock`: the emulation's.
   * - `mac`: the address that the chip has from its factory.
   * - `network`: the `name` and the `password` of the first network.
   * - `send`: gets each frame that leaves.
   * - `interrupt`: gets whether the chip asks for attention.
   */
  constructor({ clock, mac, network, send, interrupt }) {
    Object.assign(this, { mac, network, send, interrupt });
    this.next = clock.createAlarm(() => {
      const event = this.#events.shift();
      if (event.type === ASSOCIATED.type) this.isJoined = true;
      this.#push(EVENT, eventFrame(event, this.mac));
      if (this.#events.length) this.next.schedule(PAUSE);
    });
    this.reset();
  }

  reset() {
    this.bus = new Uint8Array(0x20);
    this.own = new Uint8Array(0x20);
    this.ram = new Uint8Array(RAM);
    /** All other memory, by address. */
    this.memory = new Map([[CHIP_ID, 0xaf], [CHIP_ID + 1, 0xa9], [PROCESSOR_RESET, 1]]);
    this.variables = new Map([['cur_etheraddr', this.mac]]);
    this.isRunning = false;
    this.isJoined = false;
    this.next.cancel();
    this.#events = [];
    /** Frames for the board. */
    this.frames = [];
    /** The number up to which the board may send, as it knows it. */
    this.limit = 1;
    this.#update();
  }

  /** The access point dismisses the station, which the driver does not notice: its link stays. */
  hang() {
    this.isJoined = false;
  }

  /** Whether the first network is in reach. */
  set hasLink(inReach) {
    if (!inReach && !this.#isInSecond) this.#lose();
    this.#inReach = inReach;
  }

  /** The `name` and the `password` of the second network. Without a name, there is none. */
  set second({ name, password }) {
    if (this.#isInSecond && (name !== this.#second.name || password !== this.#second.password)) this.#lose();
    this.#second = { name, password };
  }

  #lose() {
    if (this.isJoined) this.#happen([LOST], 0);
    this.isJoined = false;
  }

  get #passesFrames() {
    return this.isJoined && (this.#isInSecond || this.hasUplink);
  }

  /**
   * Takes the words of a transfer, and returns `length` words. The last one is the status. If `isMute` is set, it does not
   * answer at all.
   */
  exchange(words, length) {
    if (this.isMute) return Array(length).fill(0);
    // Until it is told otherwise, the chip has words of 16 bits, which arrive here in the wrong order.
    const isSwapped = !(this.bus[CONTROL] & WORDS_OF_32_BITS);
    const turn = (word) => (isSwapped ? (word << 16) | (word >>> 16) : word) >>> 0;
    const [command, ...data] = words.map(turn);
    const [isWrite, target] = [command >>> 31, (command >>> 28) & 3];
    const [address, size] = [(command >>> 11) & 0x1ffff, command & 0x7ff];

    const answer = new Uint32Array(length);
    if (isWrite) this.#write(target, address, new Uint8Array(Uint32Array.from(data).buffer).subarray(0, size));
    else {
      const start = target === BACKPLANE ? this.bus[DELAY] : 0;
      new Uint8Array(answer.buffer).set(this.#read(target, address, size), start);
    }
    this.#update();
    answer[length - 1] = this.#status;
    return Array.from(answer, turn);
  }

  get #status() {
    const [frame] = this.frames;
    return (this.isRunning ? IS_READY : 0) | (frame ? FRAME_WAITS | (frame.length << FRAME_LENGTH) : 0);
  }

  #update() {
    const registers = view(this.bus);
    registers.setUint32(TEST, 0xfeedbead, true);
    registers.setUint32(STATUS, this.#status, true);
    registers.setUint16(INTERRUPT, this.frames.length ? HAS_FRAME : 0, true);
    this.interrupt(!!(this.bus[INTERRUPT] & this.bus[INTERRUPT_ENABLE]));
  }

  #read(target, address, size) {
    if (target === BUS) return this.bus.subarray(address, address + size);
    if (target === FRAMES) return this.frames.shift() ?? [];
    return Uint8Array.from({ length: size }, (_, i) => this.#load(address + i));
  }

  #write(target, address, bytes) {
    if (target === BUS) this.bus.set(bytes, address);
    else if (target === FRAMES) this.#take(bytes);
    else {
      bytes.forEach((byte, i) => this.#store(address + i, byte));
      this.#start();
    }
  }

  /** The address in the chip's memory of one in the window. */
  #place(address) {
    const window = view(this.own).getUint32(WINDOW - 1 - OWN, true) & ~0xff;
    return (window + (address % WINDOW_SIZE)) >>> 0;
  }

  #load(address) {
    if (address === CLOCK) {
      const clock = this.own[CLOCK - OWN];
      return clock | (clock & ALP_REQUEST ? ALP_AVAILABLE : 0) | (this.isRunning ? HT_AVAILABLE : 0);
    }
    if (address >= OWN) return this.own[address - OWN];
    const place = this.#place(address);
    return place < RAM ? this.ram[place] : (this.memory.get(place) ?? 0);
  }

  #store(address, byte) {
    const place = this.#place(address);
    if (address >= OWN) this.own[address - OWN] = byte;
    else if (place < RAM) this.ram[place] = byte;
    else this.memory.set(place, byte);
  }

  /** Starts the chip's processor if it has everything. */
  #start() {
    if (this.isRunning || this.memory.get(PROCESSOR_CLOCK) !== 1 || this.memory.get(PROCESSOR_RESET)) return;
    // The last word is the number of words that describe the board, and the same number with all bits inverted.
    const [length, inverted] = [0, 2].map((at) => view(this.ram).getUint16(RAM - 4 + at, true));
    if (!this.ram.subarray(0, 16).some(Boolean) || !length || (length ^ inverted) !== 0xffff) {
      throw new Error('the CYW43439 starts without firmware or without a description of the board');
    }
    this.isRunning = true;
  }

  /** Takes a frame from the board. */
  #take(frame) {
    const header = view(frame);
    const length = header.getUint16(0, true);
    if ((length ^ header.getUint16(2, true)) !== 0xffff) throw new Error('the CYW43439 gets a frame with a wrong length');
    const [sequence, kind, start] = [frame[4], frame[5] & 0xf, frame[7]];
    this.sequence = sequence;
    const rest = frame.subarray(start, length);
    if (kind === COMMAND) this.#obey(rest);
    else if (kind === DATA && this.#passesFrames) this.send(rest.slice(DATA_HEADER + 4 * rest[3]));
    // A frame without content only tells how many more the board may send.
    if (((this.limit - sequence) & 0xff) <= CREDIT / 2) this.#push(DATA, []);
  }

  #push(kind, content) {
    const length = HEADER + content.length;
    const frame = new Uint8Array(length);
    this.limit = (this.sequence + 1 + CREDIT) & 0xff;
    frame.set([length & 0xff, length >> 8, ~length & 0xff, (~length >> 8) & 0xff, 0, kind, 0, HEADER, 0, this.limit]);
    frame.set(content, HEADER);
    this.frames.push(frame);
    this.#update();
  }

  #obey(request) {
    const answer = request.slice();
    const data = answer.subarray(COMMAND_HEADER);
    const number = view(request).getUint32(0, true);
    const word = data.length < 4 ? 0 : view(data).getUint32(0, true);
    if (number === GET_VAR || number === SET_VAR) {
      const end = data.indexOf(0);
      const name = text(data.subarray(0, end));
      if (number === SET_VAR) this.variables.set(name, data.slice(end + 1));
      else {
        data.fill(0);
        data.set((this.variables.get(name) ?? []).slice(0, data.length));
      }
    } else if (number === (this.isJoined ? SET_WSEC_PMK : GET_RSSI)) view(answer).setInt32(REFUSED, -1, true);
    else if (number === GET_RSSI) view(data).setInt32(0, -50, true);
    else if (number === SET_WSEC) this.#wanted.isOpen = word === 0;
    else if (number === SET_WSEC_PMK) this.#wanted.password = text(data.subarray(4, 4 + (word & 0xffff)));
    else if (number === SET_SSID) this.#join(text(data.subarray(4, 4 + word)));
    else if (number === DISASSOC) this.#lose();
    this.#push(COMMAND, answer);
  }

  #join(name) {
    const { isOpen, password } = this.#wanted;
    this.#isInSecond = name === this.#second.name;
    const network = this.#isInSecond ? this.#second : this.network;
    const isFound = this.#isInSecond || (this.#inReach && name === network.name);
    this.isJoined = false;
    if (!isFound || isOpen !== !network.password) this.#happen([NO_NETWORK], SEARCH);
    else if (isOpen) this.#happen([FOUND, LINKED, ASSOCIATED, JOINED], SEARCH);
    else if (password !== network.password) this.#happen([FOUND, LINKED, WRONG_PASSWORD], SEARCH);
    else this.#happen([FOUND, LINKED, HAS_KEYS, ASSOCIATED, JOINED], SEARCH);
  }

  /** Sends these events one after the other, and none of those before. */
  #happen(events, after) {
    this.#events = events.slice();
    this.next.schedule(after);
  }

  /** A frame arrives from the network. The chip drops it if it is for others or if there is no room. */
  receive(frame) {
    const isWanted = frame[0] & 1 || this.mac.every((byte, i) => byte === frame[i]);
    if (!this.#passesFrames || !isWanted || this.frames.length >= ROOM) return;
    this.#push(DATA, [0x20, 0, 0, 0, ...frame]);
  }
}

/** An event as the chip's firmware sends it: in an Ethernet frame of Broadcom's kind. */
function eventFrame({ type, flags, status, reason }, mac) {
  const frame = new Uint8Array(DATA_HEADER + 72);
  frame.set([0x20, 0, 0, 0, ...mac, ...mac, 0x88, 0x6c, 0x80, 0x01, 0, 62, 0, 0x00, 0x10, 0x18, 0, 1]);
  const message = view(frame.subarray(DATA_HEADER + 24));
  message.setUint16(0, 2);
  message.setUint16(2, flags);
  [type, status, reason].forEach((value, i) => message.setUint32(4 + 4 * i, value));
  return frame;
}
