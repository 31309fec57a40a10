// Lets the firmware take hard faults at random instructions, and undoes each as soon as the firmware has written its report.
import { CallStack } from './calls.mjs';
import { WATCHDOG } from './chip.mjs';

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
   * Samples a `chip` that has not started yet. `random` returns a number from 0 to 1. `onSample` is called with the bytes of the
   * report, the address of the fault, and the true return addresses.
   */
  constructor({ chip, symbols, random, onSample }) {
    const { core } = chip;
    const stack = new CallStack(core, symbols);
    const execute = core.executeInstruction.bind(core);
    core.executeInstruction = () => {
      const cycles = execute();
      stack.update();
      if (stack.hasStarted && random() * this.gap < 1) {
        const report = stack.excluding(() => this.#reportOfFault(chip, execute));
        onSample(report, core.PC & ~1, stack.callers);
      }
      return cycles;
    };

    // The checksum of the code would take millions of instructions. So the handler reads that the code ends where it begins.
    const [start, end] = [symbols.get('__stext'), symbols.get('__etext')];
    core.readUint32 = (address) => {
      const word = chip.readUint32(address);
      return this.#isInFault && word === end ? start : word;
    };
  }

  /** Runs the handler of hard faults, and returns its report, or zeros. No time passes, and the chip is as before. */
  #reportOfFault(chip, execute) {
    const restore = save(chip);
    const report = Buffer.from(chip.sram.buffer, 0, REPORT_BYTES).fill(0);
    this.#isInFault = true;
    chip.core.exceptionEntry(HARD_FAULT);
    for (let step = 0; step < MAX_STEPS && report.readUInt32LE(0) === 0; step++) execute();
    this.#isInFault = false;
    const copy = Buffer.from(report);
    restore();
    return copy;
  }
}

/** Returns a function that undoes what the handler changes. */
function save({ core, sram, peripherals }) {
  const fields = { ...core };
  const arrays = [core.registers, sram, peripherals[WATCHDOG].scratchData];
  const copies = arrays.map((array) => array.slice());
  return () => {
    Object.assign(core, fields);
    arrays.forEach((array, index) => array.set(copies[index]));
  };
}
