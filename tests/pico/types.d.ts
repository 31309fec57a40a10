// The parts of rp2040js that the type-checked modules use. Its own types hide those that they replace.

export interface Core {
  PC: number;
  LR: number;
  SP: number;
  registers: Uint32Array;
  pendingSystick: boolean;
  interruptsUpdated: boolean;
  waiting: boolean;
  blTaken(core: Core, isIndirect: boolean): void;
  checkForInterrupts(): boolean;
  exceptionEntry(number: number): void;
  exceptionReturn(mode: number): void;
  executeInstruction(): number;
  readUint32(address: number): number;
}

export interface Chip {
  core: Core;
  sram: Uint8Array;
  clkSys: number;
  clock: { createAlarm(onFired: () => void): { schedule(nanoseconds: number): void; cancel(): void } };
  readUint32(address: number): number;
}

/** The address of each symbol of the firmware. */
export type Symbols = Map<string, number>;
