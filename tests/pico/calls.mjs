// Follows the calls and returns of the processor, and so knows its true call stack.

/** @typedef {{returnAddress: number, sp: number}} Call */

/** Stands for the entry of an exception's handler. No instruction has this address. @type {Call} */
const HANDLER = { returnAddress: -1, sp: 0 };

export class CallStack {
  /** The calls that have not returned, each with the stack pointer of its caller. The innermost one is the last. @type {Call[]} */
  #calls = [];

  /**
   * Begins to follow `core`, which has not started yet.
   * @param {import('./types').Core} core
   * @param {import('./types').Symbols} symbols
   */
  constructor(core, symbols) {
    this.core = core;
    this.reset = Number(symbols.get('Reset')) & ~1;
    /** Whether the boot loader has started the firmware. */
    this.hasStarted = false;

    // In a long function, the compiler also jumps with BL. The address of a function is odd in the table of symbols.
    const functions = new Set(symbols.values());
    core.blTaken = (_, isIndirect) => {
      if (isIndirect || functions.has(core.PC | 1)) this.#calls.push({ returnAddress: core.LR - 1, sp: core.SP });
    };
    const enter = core.exceptionEntry.bind(core);
    core.exceptionEntry = (number) => {
      this.#calls.push(HANDLER);
      enter(number);
    };
    const leave = core.exceptionReturn.bind(core);
    core.exceptionReturn = (mode) => {
      this.#calls.length = this.#calls.lastIndexOf(HANDLER);
      leave(mode);
    };
  }

  /** Call it after each instruction. */
  update() {
    // At the start of a handler, rp2040js keeps the lowest bit of its vector.
    const address = this.core.PC & ~1;
    const call = this.#calls.at(-1);
    if (address === this.reset) {
      this.#calls = [];
      this.hasStarted = true;
    } else if (address === call?.returnAddress && this.core.SP >= call.sp) this.#calls.pop();
  }

  /** The return addresses, the innermost first. In a handler, they end with that handler. A tail call has none. */
  get callers() {
    const own = this.#calls.slice(this.#calls.lastIndexOf(HANDLER) + 1);
    return own.map((call) => call.returnAddress).reverse();
  }

  /**
   * Runs `work`, and then forgets the calls that it has made.
   * @template T
   * @param {() => T} work
   */
  excluding(work) {
    const calls = [...this.#calls];
    const result = work();
    this.#calls = calls;
    return result;
  }
}
