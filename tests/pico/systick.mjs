// Emulates the SysTick timer. That of rp2040js always counts cycles, and fires at once when firmware clears its counter.

/** The offsets of its registers, and the bits of the first one. */
const [CSR, RVR, CVR] = [0x10, 0x14, 0x18];
const [ENABLE, TICKINT, CLKSOURCE] = [1, 2, 4];
const RELOAD_BITS = 0xffffff;

/**
 * Returns how `chip` reads and writes each register. Enabling the timer begins a whole period, and the counter reads as 0.
 * @param {import('./types').Chip} chip
 * @returns {[number, {read: () => number, write: (value: number) => void}][]}
 */
export function sysTickRegisters(chip) {
  let [control, reload] = [0, 0];
  const alarm = chip.clock.createAlarm(() => {
    if (control & TICKINT) {
      chip.core.pendingSystick = true;
      chip.core.interruptsUpdated = true;
      if (chip.core.waiting && chip.core.checkForInterrupts()) chip.core.waiting = false;
    }
    restart();
  });
  function restart() {
    const tick = control & CLKSOURCE ? 1e9 / chip.clkSys : 1000;
    alarm.cancel();
    if (control & ENABLE && reload) alarm.schedule((reload + 1) * tick);
  }
  /** @param {number} value */
  function setControl(value) {
    const hasChanged = (control ^ value) & (ENABLE | CLKSOURCE);
    control = value & (ENABLE | TICKINT | CLKSOURCE);
    if (hasChanged) restart();
  }
  return [
    [CSR, { read: () => control, write: setControl }],
    [RVR, { read: () => reload, write: (value) => (reload = value & RELOAD_BITS) }],
    [CVR, { read: () => 0, write: restart }],
  ];
}
