// Emulates the Ethernet chip W5500 for firmware that has its own TCP/IP stack: the common registers, socket 0 in MACRAW
// mode with all of the buffers, and the interrupt pin. Registers and commands have the names of the data sheet. Frames
// are sent and received without delay, so the timing differs from that of the real chip.

/** Bytes of the buffer in each direction. */
const BUFFER = 16 << 10;

/** Bytes of it that are free to send after a reset. */
const FREE = 2 << 10;

/** What the control byte of an SPI transfer selects. */
const [COMMON, SOCKET, TX, RX] = [0, 1, 2, 3];
/** It selects the registers of socket n by SOCKET + n * NEXT_SOCKET. */
const NEXT_SOCKET = 4;
/** Its bit for writing. */
const WRITE = 1 << 2;

// Common registers.
const MR = 0x00;
const SHAR = 0x09;
const SIMR = 0x18;
const PHYCFGR = 0x2e;
const VERSIONR = 0x39;

// Registers of socket 0.
const SN_MR = 0x00;
const SN_CR = 0x01;
const SN_IR = 0x02;
const SN_SR = 0x03;
const SN_TX_FSR = 0x20;
const SN_TX_RD = 0x22;
const SN_TX_WR = 0x24;
const SN_RX_RSR = 0x26;
const SN_RX_RD = 0x28;
const SN_RX_WR = 0x2a;
const SN_IMR = 0x2c;

// Commands, bits and values in them.
const RESET = 1 << 7;
const OPEN = 0x01;
const SEND = 0x20;
const RECV = 0x40;
const FILTER = 1 << 7;
const ASKS_RECV = 1 << 2;
const ASKS_SENDOK = 1 << 4;
const SOCK_MACRAW = 0x42;

export class W5500 {
  #hasLink = true;

  /** `send` gets each frame that leaves. `interrupt` gets whether the chip asks for attention. */
  constructor(send, interrupt) {
    this.send = send;
    this.interrupt = interrupt;
    this.reset();
  }

  reset() {
    this.blocks = [new Uint8Array(0x40), new Uint8Array(0x30), new Uint8Array(BUFFER), new Uint8Array(BUFFER)];
    // Firmware may write to the other sockets, to take their buffers away.
    for (let socket = 1; socket < 8; socket++) this.blocks[SOCKET + socket * NEXT_SOCKET] = new Uint8Array(0x30);
    this.pointers = new DataView(this.blocks[SOCKET].buffer);
    this.blocks[COMMON][VERSIONR] = 4;
    this.pointers.setUint16(SN_TX_FSR, FREE);
    this.position = 0;
    this.asks = undefined;
    this.#update();
  }

  /** Loses all registers, as after a static discharge. The link stays. */
  hang() {
    this.reset();
  }

  /** Whether the cable is plugged in. */
  set hasLink(hasLink) {
    this.#hasLink = hasLink;
    this.#update();
  }

  /** The select pin has changed, which begins or ends a transfer. */
  select() {
    this.position = 0;
  }

  /** Takes a byte of a transfer, and returns the byte that the chip sends at the same time. */
  exchange(byte) {
    const position = this.position++;
    if (position === 0) this.address = byte << 8;
    else if (position === 1) this.address |= byte;
    else if (position === 2) this.control = byte;
    else {
      const block = this.control >> 3;
      const memory = this.blocks[block];
      if (!memory) throw new Error(`the W5500's block ${block} is not emulated`);
      const at = (this.address + position - 3) % memory.length;
      if (!(this.control & WRITE)) return memory[at];
      if (block === COMMON || block === SOCKET) this.#write(block, at, byte);
      else memory[at] = byte;
    }
    return 0;
  }

  #write(block, at, byte) {
    if (block === COMMON && at === MR && byte & RESET) {
      const { position } = this;
      this.reset();
      this.position = position;
      return;
    }
    if (block === SOCKET && at === SN_CR) this.#command(byte);
    // A one clears the bit.
    else if (block === SOCKET && at === SN_IR) this.blocks[SOCKET][SN_IR] &= ~byte;
    else this.blocks[block][at] = byte;
    this.#update();
  }

  #command(command) {
    const { pointers } = this;
    const socket = this.blocks[SOCKET];
    if (command === OPEN) {
      socket[SN_SR] = SOCK_MACRAW;
      for (const pointer of [SN_TX_RD, SN_TX_WR, SN_RX_RSR, SN_RX_RD, SN_RX_WR]) pointers.setUint16(pointer, 0);
      pointers.setUint16(SN_TX_FSR, BUFFER);
    } else if (socket[SN_SR] !== SOCK_MACRAW) {
      // A closed socket does nothing.
    } else if (command === SEND) {
      const [start, end] = [pointers.getUint16(SN_TX_RD), pointers.getUint16(SN_TX_WR)];
      const frame = new Uint8Array((end - start) & 0xffff);
      for (let i = 0; i < frame.length; i++) frame[i] = this.blocks[TX][(start + i) % BUFFER];
      pointers.setUint16(SN_TX_RD, end);
      socket[SN_IR] |= ASKS_SENDOK;
      if (this.#hasLink) this.send(frame);
    } else if (command === RECV) {
      // Frames that are left do not make the chip ask again.
      pointers.setUint16(SN_RX_RSR, pointers.getUint16(SN_RX_WR) - pointers.getUint16(SN_RX_RD));
    } else {
      throw new Error(`the W5500's command ${command} is not emulated`);
    }
  }

  /** A frame arrives by the cable. The chip drops it if it is for others or if there is no room. */
  receive(frame) {
    const { pointers } = this;
    const socket = this.blocks[SOCKET];
    const own = this.blocks[COMMON].subarray(SHAR, SHAR + 6);
    const isWanted = !(socket[SN_MR] & FILTER) || frame[0] & 1 || own.every((byte, i) => byte === frame[i]);
    const [used, length] = [pointers.getUint16(SN_RX_RSR), frame.length + 2];
    if (!this.#hasLink || socket[SN_SR] !== SOCK_MACRAW || !isWanted || used + length > BUFFER) return;
    let end = pointers.getUint16(SN_RX_WR);
    for (const byte of [length >> 8, length & 0xff, ...frame]) this.blocks[RX][end++ % BUFFER] = byte;
    pointers.setUint16(SN_RX_WR, end);
    pointers.setUint16(SN_RX_RSR, used + length);
    socket[SN_IR] |= ASKS_RECV;
    this.#update();
  }

  #update() {
    const [common, socket] = this.blocks;
    common[PHYCFGR] = this.#hasLink ? 0xbf : 0xb8;
    const asks = !!(common[SIMR] & 1 && socket[SN_IR] & socket[SN_IMR]);
    if (asks !== this.asks) this.interrupt(asks);
    this.asks = asks;
  }
}
