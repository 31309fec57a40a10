// Lets the firmware take hard faults at random instructions, and undoes each as soon as the firmware has written its report.
import { CallStack } from './calls.mjs';

/** @typedef {import('./types').Chip} Chip */

/** The number of the exception. */
const HARD_FAULT = 3;
/** The size of the report, which is at the start of the RAM. Its first word is written last. */
const REPORT_BYTES = 188;
/** The handler needs a few thousand instructions, unless it waits for a lock that the faulted code was just taking. */
const MAX_STEPS = 100_000;

export class Sampler {
  /** Instructions between two faults, on average. */
  gap = Infinity;
  #isInFault = false;

  /**
   * @param {object} parts
   * @param {Chip} parts.chip It has not started yet.
   * @param {Uint32Array} parts.scratch The scratch registers of its watchdog.
   * @param {import('./types').Symbols} parts.symbols
   * @param {() => number} parts.random It returns a number from 0 to 1.
   * @param {(report: Uint8Array, address: number, trueCallers: number[]) => void} parts.onSample
   */
  constructor({ chip, scratch, symbols, random, onSample }) {
    const { core } = chip;
    const stack = new CallStack(core, symbols);
    const execute = core.executeInstruction.bind(core);
    core.executeInstruction = () => {
      const cycles = execute();
      stack.update();
      if (stack.hasStarted && random() * this.gap < 1) {
        const report = stack.excluding(() => this.#reportOfFault(chip, scratch, execute));
        onSample(report, core.PC & ~1, stack.callers);
      }
      return cycles;
    };

    // The checksum of the code would take millions of instructions. So the handler reads that the code ends where it begins.
    const [start, end] = [Number(symbols.get('__stext')), Number(symbols.get('__etext'))];
    core.readUint32 = (address) => {
      const word = chip.readUint32(address);
      return this.#isInFault && word === end ? start : word;
    };
  }

  /**
   * Runs the handler of hard faults, and returns its report, or zeros. No time passes, and the chip is as before.
   * @param {Chip} chip
   * @param {Uint32Array} scratch
   * @param {() => number} execute
   */
  #reportOfFault(chip, scratch, execute) {
    const restore = save(chip, scratch);
    const report = chip.sram.subarray(0, REPORT_BYTES).fill(0);
    const firstWord = new Uint32Array(report.buffer, 0, 1);
    this.#isInFault = true;
    chip.core.exceptionEntry(HARD_FAULT);
    for (let step = 0; step < MAX_STEPS && firstWord[0] === 0; step++) execute();
    this.#isInFault = false;
    const copy = report.slice();
    restore();
    return copy;
  }
}

/**
 * Returns a function that undoes what the handler changes.
 * @param {Chip} chip
 * @param {Uint32Array} scratch
 */
function save({ core, sram }, scratch) {
  const fields = { ...core };
  const arrays = [core.registers, sram, scratch];
  const copies = arrays.map((array) => array.slice());
  return () => {
    Object.assign(core, fields);
    arrays.forEach((array, index) => array.set(copies[index]));
  };
}
